//! The same statement put to Meridian and to PostgreSQL.

use std::fmt;

use super::tables::{TABLES, statements};
use crate::common::{Cluster, Node, Postgres, Sql, sqlstate_of};

/// PostgreSQL gives up on a query after this time: it tells nothing.
const PATIENCE: &str = "5s";
/// Much more, since the machine may be busy.
const OUR_PATIENCE: &str = "60s";

/// What a server answered: its rows without their order, or an SQLSTATE and a message.
type Answer = Result<Vec<String>, (String, String)>;

pub struct Difference {
    pub sql: String,
    expected: Vec<String>,
    seen: Answer,
}

impl Difference {
    /// Whether both are wrong rows, or the same error.
    pub fn is_like(&self, other: &Self) -> bool {
        match (&self.seen, &other.seen) {
            (Ok(_), Ok(_)) => true,
            (Err((state, _)), Err((other, _))) => state == other,
            _ => false,
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.sql)?;
        writeln!(f, "  expected {:?}", self.expected)?;
        match &self.seen {
            Ok(rows) => write!(f, "  seen     {rows:?}"),
            Err((state, message)) => write!(f, "  seen     {state} {message}"),
        }
    }
}

/// What became of the queries without a difference.
#[derive(Default)]
pub struct Counts {
    alike: usize,
    pub invalid: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { alike, invalid } = self;
        write!(f, "{alike} answered alike, {invalid} that PostgreSQL does not answer in time or at all")
    }
}

/// Meridian as one node and as three data nodes, each with fresh and with compressed chunks, and PostgreSQL.
pub struct Servers {
    nodes: [Node; 2],
    clusters: [Cluster; 2],
    server: Postgres,
}

pub const LAYOUTS: [&str; 4] =
    ["one node, fresh", "one node, compressed", "three nodes, fresh", "three nodes, compressed"];

impl Servers {
    /// All with the same tables.
    pub async fn start() -> Self {
        let (nodes, clusters) = ([Node::start(), Node::start()], [Cluster::start(1, 3), Cluster::start(1, 3)]);
        let servers = Self { nodes, clusters, server: Postgres::start() };
        servers.server.connect().await.run(&(statements().join(";") + "; ANALYZE")).await;
        for (layout, name) in LAYOUTS.iter().enumerate() {
            fill(&connect(servers.gateway(layout)).await, name.ends_with("compressed")).await;
        }
        servers
    }

    fn gateway(&self, layout: usize) -> &Node {
        self.nodes.get(layout).unwrap_or_else(|| &self.clusters[layout - self.nodes.len()].access[0])
    }

    pub async fn connect(&self, layout: usize) -> Both<'_> {
        let (node, theirs) = (self.gateway(layout), self.server.connect().await);
        theirs.run(&format!("SET timezone = 'UTC'; SET jit = off; SET statement_timeout = '{PATIENCE}'")).await;
        Both { node, ours: connect(node).await, theirs, counts: Counts::default() }
    }

    pub fn assert_no_panic(&mut self) {
        self.nodes.iter().for_each(Node::assert_no_panic);
        self.clusters.iter_mut().for_each(Cluster::assert_no_panic);
    }
}

async fn fill(sql: &Sql, is_compressed: bool) {
    let hypertables = TABLES.iter().filter(|(_, columns)| columns[0].0 == "at").map(|(table, _)| table);
    for statement in statements() {
        sql.run(&statement).await;
        for table in hypertables.clone().filter(|table| statement.starts_with(&format!("CREATE TABLE {table} "))) {
            sql.run(&format!("SELECT create_hypertable('{table}', 'at', 'k', 4)")).await;
        }
    }
    for table in hypertables.filter(|_| is_compressed) {
        sql.run(&format!("ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'k')")).await;
        sql.run(&format!("SELECT compress_chunk(c) FROM show_chunks('{table}') c")).await;
    }
}

/// A connection to each.
pub struct Both<'a> {
    node: &'a Node,
    ours: Sql,
    theirs: Sql,
    pub counts: Counts,
}

impl Both<'_> {
    /// `None`: both answer alike, or PostgreSQL has no answer.
    pub async fn difference(&mut self, sql: &str) -> Option<Difference> {
        let Ok(expected) = answer(&self.theirs, sql).await else {
            self.counts.invalid += 1;
            return None;
        };
        let seen = answer(&self.ours, sql).await;
        if self.ours.client.is_closed() {
            self.ours = connect(self.node).await;
        }
        match &seen {
            Ok(rows) if *rows == expected => self.counts.alike += 1,
            _ => return Some(Difference { sql: sql.to_owned(), expected, seen }),
        }
        None
    }
}

async fn connect(node: &Node) -> Sql {
    let sql = node.connect().await;
    sql.run(&format!("SET timezone = 'UTC'; SET statement_timeout = '{OUR_PATIENCE}'")).await;
    sql
}

async fn answer(sql: &Sql, text: &str) -> Answer {
    match sql.try_rows(text).await {
        Ok(rows) => {
            let mut rows: Vec<_> = rows.iter().map(|row| comparable(row)).collect();
            rows.sort_unstable();
            Ok(rows)
        }
        Err(error) => {
            let message = error.as_db_error().map_or_else(|| error.to_string(), |db| db.message().to_owned());
            Err((sqlstate_of(&error), message))
        }
    }
}

/// Numbers may have other zeros at their ends.
fn comparable(row: &str) -> String {
    let cell = |cell: &str| match cell.parse::<f64>() {
        Ok(number) => number.to_string(),
        Err(_) => cell.to_owned(),
    };
    row.split('|').map(cell).collect::<Vec<_>>().join("|")
}
