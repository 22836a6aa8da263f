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
}

impl Kind {
    pub const ALL: [Self; 7] = [Self::Int, Self::Text, Self::Numeric, Self::Float, Self::Bool, Self::Date, Self::Time];

    pub fn name(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Text => "text",
            Self::Numeric => "numeric(8,2)",
            Self::Float => "float8",
            Self::Bool => "boolean",
            Self::Date => "date",
            Self::Time => "timestamptz",
        }
    }

    /// Some of few values, so that they meet.
    pub fn literal(self, choices: &mut Choices) -> String {
        let number = choices.pick(5);
        match self {
            Self::Int => number.to_string(),
            Self::Text => format!("'{}'", ["a", "b", "ab", "", "B"][number]),
            Self::Numeric => ["1.50", "2", "0.25", "10", "-1.5"][number].to_owned(),
            Self::Float => format!("{}::float8", ["1", "0.5", "2.25", "0", "-4"][number]),
            Self::Bool => ["true", "false"][number % 2].to_owned(),
            Self::Date => format!("'2024-01-0{}'::date", number + 1),
            Self::Time => format!("'2024-01-0{} 12:00:00+00'::timestamptz", number + 1),
        }
    }
}

/// The columns of each table; the last one becomes a hypertable.
pub const TABLES: [(&str, &[(&str, Kind)]); 4] = [
    ("a", &[("id", Kind::Int), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("n", Kind::Numeric)]),
    ("b", &[("id", Kind::Int), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("f", Kind::Float)]),
    ("c", &[("k", Kind::Int), ("w", Kind::Int), ("ok", Kind::Bool), ("d", Kind::Date), ("n", Kind::Numeric)]),
    ("m", &[("at", Kind::Time), ("k", Kind::Int), ("v", Kind::Int), ("s", Kind::Text), ("f", Kind::Float)]),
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
