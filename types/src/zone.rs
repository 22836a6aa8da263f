//! Time zones: PostgreSQL's names for them, and conversions between UTC and local time. Every node computes local times
//! here, by the rules of [`ZoneDatabase`]. Arrow and DataFusion only ever see UTC, since they have rules of their own.

mod database;
mod posix_rules;

use jiff::Timestamp;

pub use database::{NamedZone, ZoneDatabase};

const US_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// Greatest offset in hours. PostgreSQL rejects a week or more.
const OFFSET_HOURS_MAX: i32 = 24 * 7 - 1;

/// The rules of a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZoneRules {
    Named(&'static NamedZone),
    /// Seconds east of UTC.
    Fixed(i32),
}

/// A zone with the name under which `SET TIME ZONE` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeZone {
    rules: ZoneRules,
    name: String,
}

impl ZoneRules {
    pub const UTC: Self = Self::Fixed(0);

    /// Parses a zone as in AT TIME ZONE: a name in any case, or a POSIX offset. Those count **west** of Greenwich, so
    /// `-05:30` is India. `None` if there is no such zone.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("z") {
            return Some(Self::UTC);
        }
        // Gap filling takes a zone or a number in the same place, so mere digits are no zone.
        let is_number = text.starts_with(|first: char| first.is_ascii_digit());
        named(text).map(|(_, zone)| zone).or_else(|| posix(text).filter(|_| !is_number))
    }

    #[must_use]
    pub fn is_utc(self) -> bool {
        self == Self::UTC
    }

    /// Local time, as microseconds since 1970-01-01 00:00 in the zone. Infinities stay; `None` if it is out of range.
    #[must_use]
    #[inline]
    pub fn to_local(self, utc_us: i64) -> Option<i64> {
        shift(utc_us, self.offset_s_at(utc_us.div_euclid(US_PER_SECOND)))
    }

    /// The point in time of a local time, by [`Self::offset_s_at_local`]. Infinities stay; `None` if out of range.
    #[must_use]
    #[inline]
    pub fn to_utc(self, local_us: i64) -> Option<i64> {
        shift(local_us, -self.offset_s_at_local(local_us.div_euclid(US_PER_SECOND)))
    }

    /// Seconds east of UTC at a moment in seconds since 1970.
    #[must_use]
    #[inline]
    pub fn offset_s_at(self, utc_s: i64) -> i32 {
        match self {
            Self::Fixed(east_s) => east_s,
            Self::Named(named) => named.rules.to_offset(equivalent_moment(utc_s)).seconds(),
        }
    }

    /// Seconds east of UTC at a local time, given in seconds since 1970.
    ///
    /// A time that a clock change skips uses the offset before the change. A time that occurs twice uses the offset
    /// after it (PostgreSQL's `DetermineTimeZoneOffset`).
    #[must_use]
    pub fn offset_s_at_local(self, local_s: i64) -> i32 {
        let before = self.offset_s_at(local_s - SECONDS_PER_DAY);
        let after = self.offset_s_at(local_s + SECONDS_PER_DAY);
        if before == after || self.offset_s_at(local_s - i64::from(after)) == after { after } else { before }
    }

    /// The abbreviation at a moment, such as `CET` or `+0545`. A fixed offset is written as `+05:45`.
    #[must_use]
    pub fn abbreviation_at(self, utc_s: i64) -> String {
        match self {
            Self::Named(named) => named.rules.to_offset_info(equivalent_moment(utc_s)).abbreviation().to_owned(),
            Self::Fixed(0) => "UTC".to_owned(),
            Self::Fixed(east_s) => offset_text(east_s),
        }
    }

    #[must_use]
    pub fn is_summer_time_at(self, utc_s: i64) -> bool {
        matches!(self, Self::Named(named) if named.rules.to_offset_info(equivalent_moment(utc_s)).dst().is_dst())
    }
}

impl TimeZone {
    #[must_use]
    pub fn utc() -> Self {
        Self { rules: ZoneRules::UTC, name: "UTC".to_owned() }
    }

    /// A zone with a fixed offset of `east_s` seconds east of UTC, and PostgreSQL's name for it: `<+02>-02`.
    #[must_use]
    pub fn fixed(east_s: i32) -> Self {
        Self { rules: ZoneRules::Fixed(east_s), name: format!("<{}>{}", offset_text(east_s), offset_text(-east_s)) }
    }

    /// Parses a value of `SET TIME ZONE`. This is a name of the tz database in any case (`Europe/Berlin`), hours east
    /// of UTC (`+2`, `-5.5`), or a POSIX form. POSIX forms count hours **west** (`UTC+3`, `<+02>-02`, and therefore
    /// also `+05:30`).
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(hours) = text.parse::<f64>() {
            let seconds = (hours * 3600.0).trunc();
            let limit = f64::from(OFFSET_HOURS_MAX * 3600);
            return (seconds.abs() <= limit).then(|| Self::fixed(seconds as i32));
        }
        Self::of_name(text)
    }

    /// Parses a name of the tz database or a POSIX form.
    #[must_use]
    pub fn of_name(text: &str) -> Option<Self> {
        match named(text) {
            Some((name, rules)) => Some(Self { rules, name: name.to_owned() }),
            None => Some(Self { rules: posix(text)?, name: text.to_ascii_uppercase() }),
        }
    }

    /// The name that `SHOW timezone` returns.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    #[inline]
    pub fn rules(&self) -> ZoneRules {
        self.rules
    }

    /// Seconds east of UTC, if the zone's offset never changes.
    #[must_use]
    #[inline]
    pub fn fixed_offset_s(&self) -> Option<i32> {
        match self.rules {
            ZoneRules::Fixed(east_s) => Some(east_s),
            ZoneRules::Named(_) => None,
        }
    }

    /// The abbreviation after a time in styles other than ISO: `CET`, or the `+02` of `<+02>-02`.
    #[must_use]
    pub fn abbreviation_at(&self, utc_s: i64) -> String {
        let ZoneRules::Fixed(_) = self.rules else { return self.rules.abbreviation_at(utc_s) };
        let name = self.name.strip_prefix("Etc/").unwrap_or(&self.name);
        match name.strip_prefix('<').and_then(|quoted| quoted.split_once('>')) {
            Some((letters, _)) => letters.to_owned(),
            None => name.chars().take_while(char::is_ascii_alphabetic).collect(),
        }
    }

    /// The offset for a whole local day. `None` if there may be a clock change close to it.
    #[must_use]
    pub fn offset_s_of_day(&self, days: i64) -> Option<i32> {
        let noon = days.checked_mul(SECONDS_PER_DAY)? + SECONDS_PER_DAY / 2;
        let offsets = [-2, -1, 0, 1, 2].map(|day| self.rules.offset_s_at(noon + day * SECONDS_PER_DAY));
        offsets.iter().all(|offset| *offset == offsets[0]).then_some(offsets[0])
    }

    /// Converts UTC to this zone's local time. A result that is out of range becomes infinite.
    #[must_use]
    pub fn to_local_us(&self, utc_us: i64) -> i64 {
        self.rules.to_local(utc_us).unwrap_or(if utc_us < 0 { i64::MIN } else { i64::MAX })
    }

    /// Converts this zone's local time to UTC by [`ZoneRules::to_utc`]. A result that is out of range becomes infinite.
    #[must_use]
    pub fn to_utc_us(&self, local_us: i64) -> i64 {
        self.rules.to_utc(local_us).unwrap_or(if local_us < 0 { i64::MIN } else { i64::MAX })
    }
}

/// A zone of the database, with its own spelling of the name.
fn named(text: &str) -> Option<(&'static str, ZoneRules)> {
    match ["UTC", "Etc/UTC"].into_iter().find(|name| name.eq_ignore_ascii_case(text)) {
        Some(name) => Some((name, ZoneRules::UTC)),
        None => ZoneDatabase::get().find(text).map(|named| (named.name.as_str(), ZoneRules::Named(named))),
    }
}

fn posix(text: &str) -> Option<ZoneRules> {
    if text.contains(',') {
        return posix_rules::find(text).map(ZoneRules::Named);
    }
    let rest = if let Some(quoted) = text.strip_prefix('<') {
        quoted.split_once('>')?.1
    } else {
        text.trim_start_matches(|c: char| c.is_ascii_alphabetic())
    };
    let (sign, digits) = match rest.as_bytes().first()? {
        b'-' => (1, &rest[1..]),
        b'+' => (-1, &rest[1..]),
        _ => (-1, rest),
    };
    Some(ZoneRules::Fixed(sign * clock_seconds(digits)?))
}

/// Seconds in `h[h][:mm[:ss]]`.
fn clock_seconds(text: &str) -> Option<i32> {
    let mut seconds = 0;
    let mut parts = text.split(':');
    for (unit, limit) in [(3600, OFFSET_HOURS_MAX), (60, 59), (1, 59)] {
        let Some(part) = parts.next() else { break };
        if part.is_empty() || part.len() > 3 || !part.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let value = part.parse::<i32>().ok()?;
        if value > limit {
            return None;
        }
        seconds += value * unit;
    }
    parts.next().is_none().then_some(seconds)
}

/// `+hh[:mm[:ss]]`.
fn offset_text(seconds: i32) -> String {
    let (sign, size) = (if seconds < 0 { '-' } else { '+' }, seconds.unsigned_abs());
    match (size / 3600, size / 60 % 60, size % 60) {
        (hours, 0, 0) => format!("{sign}{hours:02}"),
        (hours, minutes, 0) => format!("{sign}{hours:02}:{minutes:02}"),
        (hours, minutes, seconds) => format!("{sign}{hours:02}:{minutes:02}:{seconds:02}"),
    }
}

#[inline]
fn shift(us: i64, seconds: i32) -> Option<i64> {
    if us == i64::MIN || us == i64::MAX { Some(us) } else { us.checked_add(i64::from(seconds) * US_PER_SECOND) }
}

/// A moment with the same clock rules, within the years that jiff has. A zone's last rules hold for ever, and the
/// calendar repeats after 400 years, weekdays included.
#[inline]
fn equivalent_moment(utc_s: i64) -> Timestamp {
    const CYCLE_S: i64 = 146_097 * SECONDS_PER_DAY;
    /// The year 8370, long after every listed clock change.
    const FOLDED_FROM_S: i64 = 16 * CYCLE_S;
    let second = if utc_s < FOLDED_FROM_S { utc_s } else { FOLDED_FROM_S + utc_s % CYCLE_S };
    Timestamp::from_second(second).unwrap_or(Timestamp::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar;

    fn at(zone: &TimeZone, year: i64, month: u32, day: u32, hour: i64) -> i32 {
        zone.rules().offset_s_at(calendar::days_of(year, month, day) * SECONDS_PER_DAY + hour * 3600)
    }

    #[test]
    fn zones_are_named_as_postgresql_names_them() {
        for (text, name, east_s) in [
            ("utc", "UTC", 0),
            ("+2", "<+02>-02", 7200),
            ("-3", "<-03>+03", -10_800),
            ("5.5", "<+05:30>-05:30", 19_800),
            ("0", "<+00>+00", 0),
            ("UTC+3", "UTC+3", -10_800),
            ("foo-5:30", "FOO-5:30", 19_800),
            ("<+02>-02", "<+02>-02", 7200),
            ("+05:30", "+05:30", -19_800),
        ] {
            let zone = TimeZone::parse(text).unwrap_or_else(|| panic!("{text}"));
            assert_eq!((zone.name(), zone.rules().offset_s_at(0)), (name, east_s), "{text}");
        }
        assert_eq!(TimeZone::parse("europe/berlin").map(|z| z.name().to_owned()).as_deref(), Some("Europe/Berlin"));
        for text in ["PST", "Z", " UTC", "UTC+0530", "200", "", "ABC", "nan", "<x", "é+1"] {
            assert_eq!(TimeZone::parse(text), None, "{text}");
        }
    }

    #[test]
    fn clock_changes_are_seen_in_every_century() {
        let berlin = TimeZone::parse("Europe/Berlin").expect("zone");
        assert_eq!(at(&berlin, 2024, 1, 15, 0), 3600);
        assert_eq!(at(&berlin, 2024, 7, 15, 0), 7200);
        assert_eq!(at(&berlin, 2500, 7, 15, 0), 7200);
        assert_eq!(at(&berlin, 290_000, 7, 15, 0), 7200);
        assert_eq!(at(&berlin, -20_000, 7, 15, 0), 3208);
        assert_eq!(at(&berlin, 290_000, 1, 15, 0), 3600);
        assert_eq!(at(&berlin, -3000, 1, 15, 0), 3208);
    }

    #[test]
    fn gaps_use_the_old_offset_and_overlaps_the_new() {
        let york = TimeZone::parse("America/New_York").expect("zone");
        let local = |month, day, us_of_day: i64| calendar::days_of(2024, month, day) * 86_400_000_000 + us_of_day;
        let half_past = |hour: i64| (hour * 60 + 30) * 60 * US_PER_SECOND;
        assert_eq!(york.to_utc_us(local(3, 10, half_past(2))), local(3, 10, half_past(7)));
        assert_eq!(york.to_utc_us(local(11, 3, half_past(1))), local(11, 3, half_past(6)));
        assert_eq!(york.to_utc_us(local(7, 4, half_past(1))), local(7, 4, half_past(5)));
        assert_eq!(york.to_local_us(i64::MAX), i64::MAX);
    }

    #[test]
    fn zones_of_functions_are_names_or_offsets() {
        assert!(ZoneRules::parse("utc").is_some_and(ZoneRules::is_utc));
        assert_eq!(ZoneRules::parse("-05:30"), Some(ZoneRules::Fixed(19_800)));
        assert_eq!(ZoneRules::parse("UTC+8"), Some(ZoneRules::Fixed(-28_800)));
        for text in ["Mars/Olympus", "+999", "12", "localtime", "../zoneinfo/UTC", "tzdata.zi", "right/UTC"] {
            assert_eq!(ZoneRules::parse(text), None, "{text}");
        }
    }
}
