//! The tables that random queries read: equal names everywhere, few different values, NULL in every column.

use super::choices::Choices;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Int,
    Text,
    Numeric,
    Float,
    Bool,
    Date,
    Time,
    Small,
    Big,
    Real,
    Unlimited,
    Varchar,
    Char,
    Local,
    Clock,
    Interval,
    Bytes,
    Json,
    Ints,
    Uuid,
}

impl Kind {
    const COMMON: [Self; 7] = [Self::Int, Self::Text, Self::Numeric, Self::Float, Self::Bool, Self::Date, Self::Time];
    const RARE: [Self; 13] = [
        Self::Small,
        Self::Big,
        Self::Real,
        Self::Unlimited,
        Self::Varchar,
        Self::Char,
        Self::Local,
        Self::Clock,
        Self::Interval,
        Self::Bytes,
        Self::Json,
        Self::Ints,
        Self::Uuid,
    ];

    /// Mostly a kind that several tables have, so that columns meet.
    pub fn pick(choices: &mut Choices) -> Self {
        if choices.chance(20) { *choices.one_of(&Self::RARE) } else { *choices.one_of(&Self::COMMON) }
    }

    /// Whether PostgreSQL has `min` and `max` of the kind.
    pub fn has_extremes(self) -> bool {
        !matches!(self, Self::Bool | Self::Bytes | Self::Json | Self::Uuid)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Text => "text",
            Self::Numeric => "numeric(8,2)",
            Self::Float => "float8",
            Self::Bool => "boolean",
            Self::Date => "date",
            Self::Time => "timestamptz",
            Self::Small => "smallint",
            Self::Big => "bigint",
            Self::Real => "real",
            Self::Unlimited => "numeric",
            Self::Varchar => "varchar(4)",
            Self::Char => "char(3)",
            Self::Local => "timestamp",
            Self::Clock => "time",
            Self::Interval => "interval",
            Self::Bytes => "bytea",
            Self::Json => "jsonb",
            Self::Ints => "int[]",
            Self::Uuid => "uuid",
        }
    }

    /// Some of few values, so that they meet.
    pub fn literal(self, choices: &mut Choices) -> String {
        let number = choices.pick(5);
        let cast = |texts: [&str; 5]| format!("'{}'::{}", texts[number], self.name());
        match self {
            Self::Int => number.to_string(),
            Self::Text => format!("'{}'", ["a", "b", "ab", "", "B"][number]),
            Self::Numeric => ["1.50", "2", "0.25", "10", "-1.5"][number].to_owned(),
            Self::Float => format!("{}::float8", ["1", "0.5", "2.25", "0", "-4"][number]),
            Self::Bool => ["true", "false"][number % 2].to_owned(),
            Self::Date => format!("'2024-01-0{}'::date", number + 1),
            Self::Time => format!("'2024-01-0{} 12:00:00+00'::timestamptz", number + 1),
            Self::Small => cast(["0", "1", "2", "-3", "100"]),
            Self::Big => cast(["0", "1", "2", "-3", "5000000000"]),
            Self::Real => cast(["1", "0.5", "2.25", "0", "-4"]),
            Self::Unlimited => cast(["1.50", "2", "0.30000000000000004", "1e40", "-1.5"]),
            Self::Varchar => cast(["a", "b", "ab", "", "B"]),
            Self::Char => cast(["a", "b", "ab", "", "B"]),
            Self::Local => {
                cast(["2024-01-01", "2024-01-01 12:00", "2024-02-29", "1999-12-31 23:59:59.5", "2024-01-02"])
            }
            Self::Clock => cast(["00:00", "12:00", "12:00:00.5", "23:59", "06:30"]),
            Self::Interval => cast(["1 day", "25 hours", "-1 hour", "1 month", "31 days"]),
            Self::Bytes => cast(["\\x", "\\x00", "\\x61", "\\xff", "\\x6162"]),
            Self::Json => cast(["9", "10", "{\"a\":1}", "[1,2]", "null"]),
            Self::Ints => cast(["{}", "{1}", "{1,2}", "{2,1}", "{0,4,4}"]),
            Self::Uuid => format!("'{:x}0000000-0000-0000-0000-000000000001'::uuid", number * 3),
        }
    }
}

/// The columns of each table. A table that begins with `at` becomes a hypertable.
pub const TABLES: [(&str, &[(&str, Kind)]); 5] = [
    ("a", &[("id", Kind::Int), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("n", Kind::Numeric)]),
    ("b", &[("id", Kind::Int), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("f", Kind::Float)]),
    ("c", &[("k", Kind::Int), ("w", Kind::Int), ("ok", Kind::Bool), ("d", Kind::Date), ("n", Kind::Numeric)]),
    ("m", &[("at", Kind::Time), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("f", Kind::Float)]),
    (
        "e",
        &[
            ("at", Kind::Time),
            ("k", Kind::Int),
            ("v", Kind::Small),
            ("w", Kind::Big),
            ("f", Kind::Real),
            ("n", Kind::Unlimited),
            ("s", Kind::Varchar),
            ("p", Kind::Char),
            ("l", Kind::Local),
            ("t", Kind::Clock),
            ("i", Kind::Interval),
            ("y", Kind::Bytes),
            ("j", Kind::Json),
            ("r", Kind::Ints),
            ("u", Kind::Uuid),
        ],
    ),
];

const ROWS: usize = 9;

/// Statements that make the tables and fill them.
pub fn statements() -> Vec<String> {
    let mut choices = Choices::random(15);
    let mut statements = Vec::new();
    for (table, columns) in TABLES {
        let declared = |(name, kind): &(&str, Kind)| {
            let not_null = if *kind == Kind::Time { " NOT NULL" } else { "" };
            format!("{name} {}{not_null}", kind.name())
        };
        let declared: Vec<_> = columns.iter().map(declared).collect();
        statements.push(format!("CREATE TABLE {table} ({})", declared.join(", ")));
        for _ in 0..ROWS {
            let value = |(_, kind): &(&str, Kind)| {
                let is_null = *kind != Kind::Time && choices.chance(25);
                if is_null { "NULL".to_owned() } else { kind.literal(&mut choices) }
            };
            let values: Vec<_> = columns.iter().map(value).collect();
            statements.push(format!("INSERT INTO {table} VALUES ({})", values.join(", ")));
        }
    }
    statements
}
