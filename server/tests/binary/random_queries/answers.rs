//! The same statement put to Meridian and to PostgreSQL.

use std::fmt;

use super::tables::statements;
use crate::common::{Node, Postgres, Sql, sqlstate_of};

/// PostgreSQL gives up on a query after this time: it tells nothing.
const PATIENCE: &str = "500ms";
/// Much more, since the machine may be busy.
const OUR_PATIENCE: &str = "20s";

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

/// Errors inside of DataFusion 56 that a few queries in a thousand meet. They are counted, since no statement of ours
/// avoids them: columns of equal names below a group, and batches whose fields differ in what is noted on them.
const KNOWN_ERRORS: [&str; 2] =
    ["does not match with the projection expression", "LogicalBatch input batches must have the same schema"];

/// What became of the queries without a difference.
#[derive(Default)]
pub struct Counts {
    alike: usize,
    unsupported: usize,
    known: usize,
    invalid: usize,
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.alike += other.alike;
        self.unsupported += other.unsupported;
        self.known += other.known;
        self.invalid += other.invalid;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { alike, unsupported, known, invalid } = self;
        write!(f, "{alike} answered alike, {unsupported} not supported, {known} known errors, ")?;
        write!(f, "{invalid} that PostgreSQL does not answer in time or at all")
    }
}

pub struct Servers {
    node: Node,
    server: Postgres,
}

impl Servers {
    /// Both with the same tables.
    pub async fn start() -> Self {
        let (node, server) = (Node::start(), Postgres::start());
        let (ours, theirs) = (node.connect().await, server.connect().await);
        for sql in [&ours, &theirs] {
            sql.run("SET timezone = 'UTC'").await;
        }
        for statement in statements() {
            ours.run(&statement).await;
            theirs.run(&statement).await;
            if statement.starts_with("CREATE TABLE m ") {
                ours.run("SELECT create_hypertable('m', 'at', chunk_time_interval => interval '2 days')").await;
            }
        }
        Self { node, server }
    }

    pub async fn connect(&self) -> Both<'_> {
        let theirs = self.server.connect().await;
        theirs.run(&format!("SET timezone = 'UTC'; SET statement_timeout = '{PATIENCE}'")).await;
        Both { node: &self.node, ours: connect(&self.node).await, theirs, counts: Counts::default() }
    }

    pub fn assert_no_panic(&self) {
        self.node.assert_no_panic();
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
    /// `None`: both answer alike, or PostgreSQL has no answer, or we say that a form is not supported.
    pub async fn difference(&mut self, sql: &str) -> Option<Difference> {
        let Ok(expected) = answer(&self.theirs, sql).await else {
            self.counts.invalid += 1;
            return None;
        };
        let seen = answer(&self.ours, sql).await;
        if self.ours.client.is_closed() {
            self.ours = connect(self.node).await;
        }
        let is_known = |message: &str| KNOWN_ERRORS.iter().any(|known| message.contains(known));
        match &seen {
            Ok(rows) if *rows == expected => self.counts.alike += 1,
            Err((state, _)) if state == "0A000" => self.counts.unsupported += 1,
            Err((_, message)) if is_known(message) => self.counts.known += 1,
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
