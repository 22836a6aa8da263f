//! IntervalStyle: the forms in which intervals are written
//! (<https://www.postgresql.org/docs/15/datatype-datetime.html#DATATYPE-INTERVAL-OUTPUT>).

use std::borrow::Cow;

use arrow::datatypes::IntervalMonthDayNano;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IntervalStyle {
    /// `1 year 2 mons 3 days 04:05:06`
    #[default]
    Postgres,
    /// `@ 1 year 2 mons 3 days 4 hours 5 mins 6 secs`
    Verbose,
    /// `+1-2 +3 +4:05:06`
    SqlStandard,
    /// `P1Y2M3DT4H5M6S`
    Iso8601,
}

/// Years, months, days, hours, minutes and microseconds.
type Parts = [i64; 6];
const MICROSECONDS: usize = 5;

impl IntervalStyle {
    /// The values of the setting, in the order of the variants.
    pub const NAMES: &[&str] = &["postgres", "postgres_verbose", "sql_standard", "iso_8601"];

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Postgres, Self::Verbose, Self::SqlStandard, Self::Iso8601];
        all.into_iter().find(|style| Self::NAMES[*style as usize] == name)
    }

    /// `None` in the default style, which has a faster writer.
    #[must_use]
    pub fn text(self, interval: IntervalMonthDayNano) -> Option<String> {
        let (months, us) = (i64::from(interval.months), interval.nanoseconds / 1000);
        let minutes = us / 60_000_000;
        let parts = [months / 12, months % 12, interval.days.into(), minutes / 60, minutes % 60, us % 60_000_000];
        Some(match self {
            Self::Postgres => return None,
            Self::Verbose => verbose(parts),
            Self::SqlStandard => sql_standard(parts),
            Self::Iso8601 => iso_8601(parts),
        })
    }

    /// A literal with a sign for each number that needs one. In the SQL standard a sole minus at the start is that of
    /// all numbers.
    #[must_use]
    pub fn with_signs(self, text: &str) -> Cow<'_, str> {
        let words = || text.split_whitespace();
        let is_signed = |word: &str| word.starts_with(['+', '-']);
        if self != Self::SqlStandard || !text.trim_start().starts_with('-') || words().skip(1).any(is_signed) {
            return text.into();
        }
        let sign =
            |word: &str| if word.starts_with(|first: char| first.is_ascii_digit() || first == '.') { "-" } else { "" };
        let unsigned = text.trim_start()[1..].split_whitespace();
        unsigned.map(|word| format!("{}{word}", sign(word))).collect::<Vec<_>>().join(" ").into()
    }
}

/// One part. Microseconds are written as seconds.
fn amount(place: usize, value: i64) -> String {
    if place != MICROSECONDS {
        return value.to_string();
    }
    let (sign, size) = (if value < 0 { "-" } else { "" }, value.unsigned_abs());
    let text = format!("{sign}{}.{:06}", size / 1_000_000, size % 1_000_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// The first part is positive, and `ago` negates all.
fn verbose(parts: Parts) -> String {
    let Some(sign) = parts.iter().map(|part| part.signum()).find(|sign| *sign != 0) else { return "@ 0".to_owned() };
    let mut text = "@".to_owned();
    for (place, unit) in ["year", "mon", "day", "hour", "min", "sec"].into_iter().enumerate() {
        let amount = amount(place, parts[place] * sign);
        let is_one = amount == "1" || (place == MICROSECONDS && amount == "-1");
        text.extend((parts[place] != 0).then(|| format!(" {amount} {unit}{}", if is_one { "" } else { "s" })));
    }
    text + if sign < 0 { " ago" } else { "" }
}

/// The standard has one sign, and either years and months or the smaller parts. Other intervals get three signs.
fn sql_standard(parts: Parts) -> String {
    let [years, months, days, hours, minutes, us] = parts.map(i64::abs);
    let zero = if us < 10_000_000 { "0" } else { "" };
    let clock = format!("{hours}:{minutes:02}:{zero}{}", amount(MICROSECONDS, us));
    let [of_months, of_days, of_clock] = [0..2, 2..3, 3..6].map(|places| parts[places].iter().sum::<i64>().signum());
    let sign = |number: i64| if number < 0 { "-" } else { "+" };
    let minus = if of_months + of_days + of_clock < 0 { "-" } else { "" };
    match (of_months, of_days, of_clock) {
        (0, 0, 0) => "0".to_owned(),
        (_, 0, 0) => format!("{minus}{years}-{months}"),
        (0, 0, _) => format!("{minus}{clock}"),
        (0, ..) if of_days != -of_clock => format!("{minus}{days} {clock}"),
        _ => format!("{}{years}-{months} {}{days} {}{clock}", sign(of_months), sign(of_days), sign(of_clock)),
    }
}

fn iso_8601(parts: Parts) -> String {
    let written = |places: std::ops::Range<usize>| {
        let given = places.filter(|place| parts[*place] != 0);
        given.map(|place| amount(place, parts[place]) + &"YMDHMS"[place..=place]).collect::<String>()
    };
    match (written(0..3), written(3..6)) {
        (date, time) if !time.is_empty() => format!("P{date}T{time}"),
        (date, _) if !date.is_empty() => format!("P{date}"),
        _ => "PT0S".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_interval;

    #[test]
    fn each_style_round_trips() {
        for (literal, texts) in [
            ("0", ["@ 0", "0", "PT0S"]),
            ("-3 days -01:00:01", ["@ 3 days 1 hour 1 sec ago", "-3 1:00:01", "P-3DT-1H-1S"]),
            ("1 mon -0.5 s", ["@ 1 mon -0.5 secs", "+0-1 +0 -0:00:00.5", "P1MT-0.5S"]),
            ("-14 mons", ["@ 1 year 2 mons ago", "-1-2", "P-1Y-2M"]),
        ] {
            let interval = parse_interval(literal).unwrap();
            for (name, text) in IntervalStyle::NAMES[1..].iter().zip(texts) {
                let style = IntervalStyle::parse(name).unwrap();
                assert_eq!(style.text(interval).unwrap(), text);
                assert_eq!(parse_interval(&style.with_signs(text)).unwrap(), interval, "{text}");
            }
        }
    }
}
