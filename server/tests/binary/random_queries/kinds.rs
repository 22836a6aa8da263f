//! The types of random expressions. Each has few values, so that they meet. Floats are sums of powers of two, so that
//! their sums do not depend on the order of the rows.

use super::choices::RandomChoices;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RandomType {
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
    Wide,
    Name,
    Zoned,
    Inet,
    Cidr,
    IntRange,
    NumRange,
    DateRange,
    TimeRange,
    Mood,
    Moods,
    Natural,
    Label,
    /// A json. It has no equality, so only functions read it.
    Document,
}

/// The types that the tables need beside the built-in ones.
pub const TYPES: [&str; 3] = [
    "CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad')",
    "CREATE DOMAIN natural_number AS int CHECK (VALUE >= 0)",
    "CREATE DOMAIN short_text AS text CHECK (length(VALUE) < 20)",
];

impl RandomType {
    const COMMON: [Self; 7] = [Self::Int, Self::Text, Self::Numeric, Self::Float, Self::Bool, Self::Date, Self::Time];
    #[rustfmt::skip]
    const RARE: [Self; 26] = [
        Self::Small, Self::Big, Self::Real, Self::Unlimited, Self::Varchar, Self::Char, Self::Local, Self::Clock,
        Self::Interval, Self::Bytes, Self::Json, Self::Ints, Self::Uuid, Self::Wide, Self::Name, Self::Zoned,
        Self::Inet, Self::Cidr, Self::IntRange, Self::NumRange, Self::DateRange, Self::TimeRange, Self::Mood,
        Self::Moods, Self::Natural, Self::Label,
    ];
    /// Kinds that compare with one another. The common type of two is the later one.
    #[rustfmt::skip]
    const FAMILIES: [&[Self]; 4] = [
        &[
            Self::Small, Self::Natural, Self::Int, Self::Big, Self::Numeric, Self::Wide, Self::Unlimited, Self::Real,
            Self::Float,
        ],
        &[Self::Char, Self::Varchar, Self::Name, Self::Label, Self::Text],
        &[Self::Date, Self::Local, Self::Time],
        &[Self::Cidr, Self::Inet],
    ];

    /// Mostly a kind that several tables have, so that columns meet.
    pub fn pick(choices: &mut RandomChoices) -> Self {
        if choices.chance(35) { *choices.one_of(&Self::RARE) } else { *choices.one_of(&Self::COMMON) }
    }

    fn family(self) -> &'static [Self] {
        Self::FAMILIES.into_iter().find(|family| family.contains(&self)).unwrap_or_default()
    }

    /// The kind itself, or sometimes another that it compares with.
    pub fn relative(self, choices: &mut RandomChoices) -> Self {
        if !self.family().is_empty() && choices.chance(30) { *choices.one_of(self.family()) } else { self }
    }

    /// The kind itself, or sometimes another that becomes this one without loss.
    pub fn narrower(self, choices: &mut RandomChoices) -> Self {
        let kinds: &[Self] = match self {
            Self::Int => &[Self::Small, Self::Natural],
            Self::Big | Self::Numeric | Self::Real => &[Self::Int, Self::Small],
            Self::Unlimited | Self::Wide => &[Self::Int, Self::Big, Self::Numeric],
            Self::Float => &[Self::Int, Self::Numeric, Self::Real],
            Self::Text => &[Self::Varchar, Self::Label],
            Self::Local => &[Self::Date],
            Self::Time => &[Self::Date, Self::Local],
            Self::Inet => &[Self::Cidr],
            _ => return self,
        };
        if choices.chance(30) { *choices.one_of(kinds) } else { self }
    }

    /// The kind of a column that USING merges of two, if they compare.
    pub fn common(self, other: Self) -> Option<Self> {
        if self == other {
            return (self != Self::Document).then_some(self);
        }
        let place = |kind: Self| self.family().iter().position(|member| *member == kind);
        Some(if place(self)? < place(other)? { other } else { self })
    }

    /// Whether PostgreSQL has `min` and `max` of the kind.
    pub fn has_extremes(self) -> bool {
        let is_range = self.element().is_some();
        !is_range && !matches!(self, Self::Bool | Self::Bytes | Self::Json | Self::Uuid | Self::Document)
    }

    /// The kind of a range's bounds.
    pub fn element(self) -> Option<Self> {
        match self {
            Self::IntRange => Some(Self::Int),
            Self::NumRange => Some(Self::Unlimited),
            Self::DateRange => Some(Self::Date),
            Self::TimeRange => Some(Self::Time),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        self.name_and_texts().0
    }

    /// A value with its type.
    pub fn literal(self, choices: &mut RandomChoices) -> String {
        let (name, texts) = self.name_and_texts();
        let text = *choices.one_of(&texts);
        match self {
            Self::Int | Self::Numeric | Self::Bool => text.to_owned(),
            Self::Text => format!("'{text}'"),
            Self::Time => format!("'{text}+00'::{name}"),
            _ => format!("'{text}'::{name}"),
        }
    }

    /// A value in quotes, whose context gives it a type. A time is in the session's zone.
    pub fn bare_literal(self, choices: &mut RandomChoices) -> String {
        format!("'{}'", choices.one_of(&self.name_and_texts().1))
    }

    #[rustfmt::skip]
    fn name_and_texts(self) -> (&'static str, [&'static str; 5]) {
        const TEXTS: [&str; 5] = ["a", "b", "ab", "", "B"];
        const FLOATS: [&str; 5] = ["1", "0.5", "2.25", "0", "-4"];
        match self {
            Self::Int => ("int", ["0", "1", "2", "3", "4"]),
            Self::Text => ("text", TEXTS),
            Self::Numeric => ("numeric(8,2)", ["1.50", "2.0", "0.25", "10.0", "-1.5"]),
            Self::Float => ("float8", FLOATS),
            Self::Bool => ("boolean", ["true", "false", "true", "false", "true"]),
            Self::Date => ("date", ["2024-01-01", "2024-01-02", "2024-01-03", "2024-01-04", "2024-01-05"]),
            Self::Time => ("timestamptz", [
                "2024-01-01 12:00", "2024-01-02 12:00", "2024-01-03 12:00", "2024-01-04 12:00", "2024-01-05 12:00",
            ]),
            Self::Small => ("smallint", ["0", "1", "2", "-3", "100"]),
            Self::Big => ("bigint", ["0", "1", "2", "-3", "5000000000"]),
            Self::Real => ("real", FLOATS),
            Self::Unlimited => ("numeric", ["1.50", "2", "0.30000000000000004", "1e40", "-1.5"]),
            Self::Varchar => ("varchar(4)", TEXTS),
            Self::Char => ("char(3)", TEXTS),
            Self::Local => ("timestamp", [
                "2024-01-01", "2024-01-01 12:00", "2024-02-29", "1999-12-31 23:59:59.5", "2024-01-02",
            ]),
            Self::Clock => ("time", ["00:00", "12:00", "12:00:00.5", "23:59", "06:30"]),
            Self::Interval => ("interval", ["1 day", "25 hours", "-1 hour", "1 month", "31 days"]),
            Self::Bytes => ("bytea", ["\\x", "\\x00", "\\x61", "\\xff", "\\x6162"]),
            Self::Json => ("jsonb", ["9", "10", "{\"a\":1}", "[1,2]", "null"]),
            Self::Ints => ("int[]", ["{}", "{1}", "{1,2}", "{2,1}", "{0,4,4}"]),
            Self::Uuid => ("uuid", [
                "00000000-0000-0000-0000-000000000001", "30000000-0000-0000-0000-000000000001",
                "60000000-0000-0000-0000-000000000001", "90000000-0000-0000-0000-000000000001",
                "c0000000-0000-0000-0000-000000000001",
            ]),
            Self::Wide => ("numeric(50,4)", ["1.5", "2", "0.0625", "1e40", "-3"]),
            Self::Name => ("name", TEXTS),
            Self::Zoned => ("timetz", ["12:00+00", "13:00+01", "00:00-08", "23:59:59.5+05:30", "06:30+00"]),
            Self::Inet => ("inet", ["10.1.2.3", "10.1.2.3/8", "10.0.0.0/8", "2001:db8::1", "192.0.2.7/24"]),
            Self::Cidr => ("cidr", ["10.0.0.0/8", "10.1.0.0/16", "192.0.2.0/24", "2001:db8::/32", "10.1.2.3/32"]),
            Self::IntRange => ("int4range", ["[1,3)", "empty", "(,2]", "[2,4]", "(0,3)"]),
            Self::NumRange => ("numrange", ["[0.5,2)", "empty", "(,2]", "[2,10]", "(0.5,)"]),
            Self::DateRange => ("daterange", [
                "[2024-01-01,2024-01-03)", "empty", "(,2024-01-02]", "[2024-01-03,2024-01-05]", "(,)",
            ]),
            Self::TimeRange => ("tstzrange", [
                "[2024-01-01,2024-01-03)", "empty", "(,2024-01-02 12:00]", "[2024-01-02 12:00,2024-01-05]", "(,)",
            ]),
            Self::Mood => ("mood", ["sad", "ok", "glad", "ok", "glad"]),
            Self::Moods => ("mood[]", ["{}", "{sad}", "{glad,sad}", "{ok,NULL}", "{sad,ok}"]),
            Self::Natural => ("natural_number", ["0", "1", "2", "3", "100"]),
            Self::Label => ("short_text", TEXTS),
            Self::Document => ("json", ["{\"a\": 1,  \"a\":2}", "[1, 2]", "null", "{\"b\":0, \"a\":\"b\"}", "9"]),
        }
    }
}
