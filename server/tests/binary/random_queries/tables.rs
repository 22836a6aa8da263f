//! The small tables of random queries and changes: equal names everywhere, few different values, many NULLs.

use super::choices::RandomChoices;
use super::kinds::RandomType::{self, *};
use super::kinds::TYPES;

/// A statement that prepares the tables, and the servers that run it.
pub enum SetupStatement {
    All(String),
    Meridian(String),
    /// Meridian in the layouts with compressed chunks.
    Compressed(String),
    Postgres(String),
}

impl SetupStatement {
    pub fn compress(table: &str, segment_by: &str) -> [Self; 2] {
        let options = format!("timescaledb.compress, timescaledb.compress_segmentby = '{segment_by}'");
        [
            Self::Compressed(format!("ALTER TABLE {table} SET ({options})")),
            Self::Compressed(format!("SELECT compress_chunk(c) FROM show_chunks('{table}') c")),
        ]
    }
}

pub type TableFixture = (&'static str, &'static [(&'static str, RandomType)]);

/// The table whose `id` is a primary key.
pub const KEYED: &str = "g";

/// The columns of each table. A table that begins with `at` becomes a hypertable.
#[rustfmt::skip]
pub const TABLES: [TableFixture; 7] = [
    ("a", &[("id", Int), ("k", Int), ("v", Int), ("s", Text), ("n", Numeric)]),
    ("b", &[("id", Int), ("k", Int), ("v", Int), ("s", Text), ("f", Float)]),
    ("c", &[("k", Int), ("w", Int), ("ok", Bool), ("d", Date), ("n", Numeric)]),
    ("m", &[("at", Time), ("k", Int), ("v", Int), ("s", Text), ("f", Float)]),
    ("e", &[
        ("at", Time), ("k", Int), ("v", Small), ("w", Big), ("f", Real), ("n", Unlimited), ("s", Varchar), ("p", Char),
        ("l", Local), ("t", Clock), ("i", Interval), ("y", Bytes), ("j", Json), ("r", Ints), ("u", Uuid),
    ]),
    ("x", &[
        ("at", Time), ("k", Int), ("v", Natural), ("s", Label), ("n", Wide), ("p", Name), ("z", Zoned), ("ip", Inet),
        ("net", Cidr), ("ir", IntRange), ("nr", NumRange), ("dr", DateRange), ("tr", TimeRange), ("o", Mood),
        ("os", Moods), ("doc", Document),
    ]),
    (KEYED, &[("id", Int), ("k", Int), ("s", Text), ("d", Date)]),
];

const ROWS: usize = 9;

/// Statements that make the tables and fill them.
pub fn setup() -> Vec<SetupStatement> {
    let mut choices = RandomChoices::random(15);
    let mut steps: Vec<_> = TYPES.iter().map(|statement| SetupStatement::All((*statement).to_owned())).collect();
    for (table, columns) in TABLES {
        let declared = |(name, kind): &(&str, RandomType)| match (table, *name) {
            (_, "at") => "at timestamptz NOT NULL".to_owned(),
            (KEYED, "id") => "id int PRIMARY KEY".to_owned(),
            (KEYED, "s") => "s text DEFAULT 'ab'".to_owned(),
            _ => format!("{name} {}", kind.name()),
        };
        let declared: Vec<_> = columns.iter().map(declared).collect();
        steps.push(SetupStatement::All(format!("CREATE TABLE {table} ({})", declared.join(", "))));
        let is_hypertable = columns[0].0 == "at";
        if is_hypertable {
            steps.push(SetupStatement::Meridian(format!("SELECT create_hypertable('{table}', 'at', 'k', 4)")));
        }
        let rows: Vec<_> = (0..ROWS).map(|number| row((table, columns), number, &mut choices)).collect();
        steps.push(SetupStatement::All(format!("INSERT INTO {table} VALUES {}", rows.join(", "))));
        if is_hypertable {
            steps.extend(SetupStatement::compress(table, "k"));
        }
    }
    steps
}

fn row((table, columns): TableFixture, number: usize, choices: &mut RandomChoices) -> String {
    let value = |(name, kind): &(&str, RandomType)| match (table, *name) {
        (KEYED, "id") => number.to_string(),
        _ if *kind != Time && choices.chance(25) => "NULL".to_owned(),
        _ => kind.literal(choices),
    };
    format!("({})", columns.iter().map(value).collect::<Vec<_>>().join(", "))
}
