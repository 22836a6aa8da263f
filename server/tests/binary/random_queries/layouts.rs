//! The ways in which Meridian holds the tables. Each layout has its own nodes, and its own database in PostgreSQL, so
//! that the writes of one wait for no other.

use std::cell::Cell;
use std::time::Duration;

use meridian_proto::sqlstate;

use super::answers::{TrialAnswer, TrialDifference};
use super::choices::RandomChoices;
use super::tables::SetupStatement;
use super::trial::RandomTrial;
use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, error_of};

/// Every join is also answered by a session with this setting.
const WITHOUT_PUSHDOWN: &str = "SET meridian.enable_join_pushdown = off";
/// PostgreSQL gives up on a query after this time: it tells nothing.
const PATIENCE: &str = "5s";
/// Much more, since the machine may be busy.
const OUR_PATIENCE: &str = "60s";
/// A transaction that writes to a moving chunk may end with 40001, and a client then runs it again.
const ATTEMPTS_MAX: usize = 5;
/// The time that a chunk stays away from its slot, and the time until the next one leaves.
const MOVE_PAUSE: Duration = Duration::from_millis(100);

pub struct TrialLayout {
    pub name: &'static str,
    is_cluster: bool,
    is_compressed: bool,
    is_shuffled: bool,
    pub is_moving: bool,
}

const FRESH: TrialLayout = TrialLayout {
    name: "one node, fresh",
    is_cluster: false,
    is_compressed: false,
    is_shuffled: false,
    is_moving: false,
};

pub const LAYOUTS: [TrialLayout; 6] = [
    FRESH,
    TrialLayout { name: "one node, compressed", is_compressed: true, ..FRESH },
    TrialLayout { name: "three nodes, fresh", is_cluster: true, ..FRESH },
    TrialLayout { name: "three nodes, compressed", is_cluster: true, is_compressed: true, ..FRESH },
    TrialLayout { name: "three nodes, shuffled", is_cluster: true, is_shuffled: true, ..FRESH },
    TrialLayout { name: "three nodes, moving", is_cluster: true, is_compressed: true, is_moving: true, ..FRESH },
];

enum Nodes {
    One(Box<ServerNode>),
    Three(ServerCluster),
}

impl Nodes {
    /// The gateway first.
    fn all(&mut self) -> Vec<&mut ServerNode> {
        match self {
            Self::One(node) => vec![node],
            Self::Three(cluster) => cluster.nodes().collect(),
        }
    }
}

pub enum TrialVerdict {
    Alike {
        has_rows: bool,
    },
    RejectedAlike,
    /// PostgreSQL has no answer in time, or an error that tells nothing.
    Unjudged {
        state: String,
        message: String,
    },
    Differs(Box<TrialDifference>),
}

/// One layout of Meridian beside PostgreSQL.
pub struct ServerPair {
    pub layout: &'static TrialLayout,
    ours: SqlClient,
    without_pushdown: SqlClient,
    theirs: SqlClient,
    nodes: Nodes,
}

impl ServerPair {
    /// Every layout, with the same tables.
    pub async fn start_all(
        layouts: &'static [TrialLayout],
        postgres: &PostgresServer,
        setup: &[SetupStatement],
    ) -> Vec<Self> {
        let template = postgres.connect().await;
        for step in setup {
            if let SetupStatement::All(statement) | SetupStatement::Postgres(statement) = step {
                template.run(statement).await;
            }
        }
        template.run("ANALYZE").await;
        let mut all = Vec::new();
        for (number, layout) in layouts.iter().enumerate() {
            template.run(&format!("CREATE DATABASE layout{number} TEMPLATE postgres")).await;
            let theirs = SqlClient::connect_to(postgres.port(), &format!("layout{number}")).await;
            theirs.run(&format!("SET timezone = 'UTC'; SET jit = off; SET statement_timeout = '{PATIENCE}'")).await;
            let mut nodes = if layout.is_shuffled {
                Nodes::Three(ServerCluster::start_shuffling(&[]).await)
            } else if layout.is_cluster {
                Nodes::Three(ServerCluster::start(1, 3))
            } else {
                Nodes::One(Box::new(ServerNode::start()))
            };
            let (ours, without_pushdown) = sessions(nodes.all()[0]).await;
            all.push(Self { layout, ours, without_pushdown, theirs, nodes });
        }
        futures::future::join_all(all.iter().map(|both| both.fill(setup))).await;
        all
    }

    async fn fill(&self, setup: &[SetupStatement]) {
        for step in setup {
            match step {
                SetupStatement::All(statement) | SetupStatement::Meridian(statement) => self.ours.run(statement).await,
                SetupStatement::Compressed(statement) if self.layout.is_compressed => self.ours.run(statement).await,
                SetupStatement::Compressed(_) | SetupStatement::Postgres(_) => {}
            }
        }
    }

    pub fn port(&mut self) -> u16 {
        self.nodes.all()[0].sql_port()
    }

    pub async fn judge(&mut self, trial: &RandomTrial) -> TrialVerdict {
        let expected = TrialAnswer::of(&self.theirs, trial).await;
        if let TrialAnswer::Error { state, message } = &expected
            && !expected.is_binding()
        {
            return TrialVerdict::Unjudged { state: state.clone(), message: message.clone() };
        }
        let mut place = self.layout.name.to_owned();
        let mut seen = self.answer(&self.ours, trial).await;
        if trial.is_join && expected.is_met_by(&seen) {
            place = format!("{place}, only after {WITHOUT_PUSHDOWN}");
            seen = self.answer(&self.without_pushdown, trial).await;
        }
        // PostgreSQL lets the WHERE of DO UPDATE read a hidden row, and skip it.
        let has_upsert_condition =
            |text: &String| text.split_once(" DO UPDATE ").is_some_and(|(_, rest)| rest.contains(" WHERE "));
        if let TrialAnswer::Error { state, message } = &seen
            && expected.state().is_none()
            && message.contains("(USING expression)")
            && trial.statements.iter().any(has_upsert_condition)
        {
            return TrialVerdict::Unjudged { state: state.clone(), message: message.clone() };
        }
        if seen.state().is_some() {
            place += &self.revive().await;
        }
        match &expected {
            _ if !expected.is_met_by(&seen) => {
                TrialVerdict::Differs(Box::new(TrialDifference { trial: trial.clone(), place, expected, seen }))
            }
            TrialAnswer::Lines(lines) => {
                TrialVerdict::Alike { has_rows: lines.iter().any(|line| !line.ends_with(" rows)")) }
            }
            TrialAnswer::Error { .. } => TrialVerdict::RejectedAlike,
        }
    }

    async fn answer(&self, sql: &SqlClient, trial: &RandomTrial) -> TrialAnswer {
        let may_conflict = self.layout.is_moving && trial.undo.is_some();
        for _ in 1..ATTEMPTS_MAX {
            let answer = TrialAnswer::of(sql, trial).await;
            if !may_conflict || answer.state() != Some(sqlstate::SERIALIZATION_FAILURE) {
                return answer;
            }
        }
        TrialAnswer::of(sql, trial).await
    }

    /// Starts the nodes that have ended and names them, so that a long run outlives a crash.
    async fn revive(&mut self) -> String {
        let mut ended = String::new();
        for node in self.nodes.all() {
            if !node.is_running() {
                ended += &format!(", where {} ended", node.name());
                node.kill();
                node.run();
                node.wait_ready();
            }
        }
        if self.ours.client.is_closed() || self.without_pushdown.client.is_closed() {
            (self.ours, self.without_pushdown) = sessions(self.nodes.all()[0]).await;
        }
        ended
    }

    pub fn assert_no_panic(&mut self) {
        self.nodes.all().into_iter().for_each(|node| node.assert_no_panic());
        if let (Nodes::Three(cluster), true) = (&self.nodes, self.layout.is_shuffled) {
            cluster.assert_no_shuffle_failed();
        }
    }
}

async fn sessions(gateway: &ServerNode) -> (SqlClient, SqlClient) {
    let (usual, without_pushdown) = (gateway.connect().await, gateway.connect().await);
    let settings = format!("SET timezone = 'UTC'; SET statement_timeout = '{OUR_PATIENCE}'");
    usual.run(&settings).await;
    without_pushdown.run(&format!("{settings}; {WITHOUT_PUSHDOWN}")).await;
    (usual, without_pushdown)
}

/// Moves one chunk after another to the next data node and back, so that its slot is split at times and whole at
/// others. Returns the number of moves.
pub async fn move_chunks(port: u16, is_over: &Cell<bool>) -> usize {
    let (mut sql, mut choices, mut moves) = (SqlClient::connect(port).await, RandomChoices::random(3), 0);
    let of_hypertables = "meridian_information.placement JOIN timescaledb_information.chunks USING (chunk_name)";
    let chunks = sql.rows(&format!("SELECT chunk_name, primary_node FROM {of_hypertables}")).await;
    while !is_over.get() {
        let (chunk, home) = choices.one_of(&chunks).split_once('|').expect("two columns");
        let away = if home == "dn1" {
            "dn2"
        } else if home == "dn2" {
            "dn3"
        } else {
            "dn1"
        };
        for (from, to) in [(home, away), (away, home)] {
            let call = format!("CALL move_chunk('_timescaledb_internal.{chunk}', '{from}', '{to}')");
            match sql.client.batch_execute(&call).await {
                Ok(()) => moves += 1,
                Err(_) if sql.client.is_closed() => sql = SqlClient::connect(port).await,
                Err(error) => println!("{call}: {}", error_of(&error)),
            }
            tokio::time::sleep(MOVE_PAUSE).await;
        }
    }
    moves
}
