//! The times by which a table is divided into ranges, as numbers: integers, or microseconds since 1970.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime};

const DAY_US: i64 = 86_400_000_000;
const MILLISECOND_US: i64 = 1000;
/// The digits after the time in the least uuid of version 7. TimescaleDB rejects a comparison with any other version.
const LEAST_UUID_END: &str = "70008000000000000000";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeKind {
    Integer,
    Date,
    Timestamp,
    Timestamptz,
    /// A uuid begins with 12 digits of milliseconds.
    Uuid,
}

impl TimeKind {
    pub fn of_type(name: &str) -> Option<Self> {
        match name {
            "smallint" | "integer" | "bigint" => Some(Self::Integer),
            "date" => Some(Self::Date),
            "timestamp without time zone" => Some(Self::Timestamp),
            "timestamp with time zone" => Some(Self::Timestamptz),
            "uuid" => Some(Self::Uuid),
            _ => None,
        }
    }

    /// Reads a value in ISO style and UTC. NULL and times outside of the years 1 to 9999 lie beyond all borders.
    pub fn parse(self, text: &str) -> i64 {
        let parsed = match self {
            Self::Integer => text.parse().ok(),
            Self::Uuid => text.get(..13).and_then(|digits| i64::from_str_radix(&digits.replace('-', ""), 16).ok()),
            Self::Date => text.parse::<NaiveDate>().ok().map(|date| microseconds(date.into())),
            Self::Timestamp | Self::Timestamptz => {
                NaiveDateTime::parse_from_str(text.trim_end_matches("+00"), "%Y-%m-%d %H:%M:%S%.f")
                    .ok()
                    .map(microseconds)
            }
        };
        match parsed {
            Some(milliseconds) if self == Self::Uuid => milliseconds * MILLISECOND_US,
            Some(time) => time,
            None if text.starts_with(['-', '\\']) || text.ends_with("BC") => i64::MIN,
            None => i64::MAX,
        }
    }

    /// The last time up to this one that the type has.
    pub fn round_down(self, time: i64) -> i64 {
        if self == Self::Date { time.saturating_sub(time.rem_euclid(DAY_US)) } else { time }
    }

    pub fn round_up(self, time: i64) -> i64 {
        if self == Self::Date { self.round_down(time.saturating_add(DAY_US - 1)) } else { time }
    }

    /// The constant for both ends; `None` for a time that the type cannot tell from its neighbours.
    pub fn literal(self, time: i64) -> Option<String> {
        let moment = DateTime::from_timestamp_micros(time).filter(|moment| (1..=9999).contains(&moment.year()));
        match self {
            Self::Integer => (time != i64::MIN && time != i64::MAX).then(|| time.to_string()),
            Self::Date if time % DAY_US == 0 => Some(format!("'{}'::date", moment?.date_naive())),
            Self::Timestamp => Some(format!("'{}'::timestamp", moment?.naive_utc())),
            Self::Timestamptz => Some(format!("'{}+00'::timestamptz", moment?.naive_utc())),
            Self::Uuid if time % MILLISECOND_US == 0 && time >= 0 && moment.is_some() => {
                Some(format!("'{:012x}{LEAST_UUID_END}'::uuid", time / MILLISECOND_US))
            }
            Self::Date | Self::Uuid => None,
        }
    }
}

fn microseconds(moment: NaiveDateTime) -> i64 {
    moment.and_utc().timestamp_micros()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_ordered_as_in_sql() {
        for (kind, text, time) in [
            (TimeKind::Timestamptz, "1970-01-01 00:00:10.5+00", 10_500_000),
            (TimeKind::Timestamptz, "1970-01-01 00:00:00+00", 0),
            (TimeKind::Timestamptz, "0044-03-15 00:00:00+00 BC", i64::MIN),
            (TimeKind::Timestamp, "1969-12-31 23:59:59", -1_000_000),
            (TimeKind::Timestamp, "-infinity", i64::MIN),
            (TimeKind::Timestamp, "12000-01-01 00:00:00", i64::MAX),
            (TimeKind::Date, "1970-01-02", DAY_US),
            (TimeKind::Date, "infinity", i64::MAX),
            (TimeKind::Integer, "-7", -7),
            (TimeKind::Integer, "\\N", i64::MIN),
            (TimeKind::Uuid, "00000000-0010-7000-8000-000000000000", 16_000),
        ] {
            assert_eq!(kind.parse(text), time, "{text}");
        }
    }

    #[test]
    fn only_exact_times_are_borders() {
        assert_eq!(TimeKind::Timestamptz.literal(1).unwrap(), "'1970-01-01 00:00:00.000001+00'::timestamptz");
        assert_eq!(TimeKind::Uuid.literal(16_000).unwrap(), "'00000000001070008000000000000000'::uuid");
        assert_eq!(TimeKind::Date.literal(DAY_US / 2), None);
        assert_eq!(TimeKind::Timestamp.literal(i64::MAX), None);
    }
}
