//! Dates as people write them. PostgreSQL's parser also takes `1.2.3` and `now`, so a value must first look like one.

use std::borrow::Cow;
use std::io::Write;

use arrow::temporal_conversions::timestamp_us_to_datetime;
use chrono::{Month, TimeDelta, Weekday};
use meridian_pgtypes::TimeZone;
use meridian_pgtypes::date_style::DateOrder;

use super::machine_times::MachineTime;
use super::numbers::{parse, split_digits, split_plain, to_plain, write_number};
use super::options::EpochUnit;

pub(super) const DATE_ORDERS: [DateOrder; 3] = [DateOrder::Mdy, DateOrder::Dmy, DateOrder::Ymd];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// JavaScript writes the longest dates, with the whole name of their zone.
const DATE_BYTES_MAX: usize = 96;
/// Days since 1899-12-30 that may be a spreadsheet's dates: from 1970 to 2064.
pub(super) const LIKELY_SPREADSHEET_DAYS: std::ops::Range<i64> = 25_569..60_000;
/// The years of two digits that are as likely to lie in one century as in the other.
pub(super) const UNCLEAR_YEARS: std::ops::Range<u16> = 40..70;
/// Seconds since 1970 that count as times when nobody says so: from 1990 to 2100.
const LIKELY_SECONDS: std::ops::Range<f64> = 631e6..4102e6;

pub(super) enum DateShape<'a> {
    /// The year comes first, or the month is a word.
    Unambiguous,
    /// Three numbers, and the rest of the value.
    Numbers([&'a [u8]; 3], &'a [u8]),
}

impl<'a> DateShape<'a> {
    pub(super) fn of(value: &'a [u8]) -> Option<Self> {
        let is_other = || names_month(value) || MachineTime::of(value).is_some();
        Self::of_numbers(value).or_else(|| is_other().then_some(Self::Unambiguous))
    }

    fn of_numbers(value: &'a [u8]) -> Option<Self> {
        let (first, rest) = split_digits(value);
        if first.len() == 8 && matches!(rest, [b'T' | b' ', ..]) {
            return Some(Self::Unambiguous);
        }
        let (separator, rest) = rest.split_first().filter(|(separator, _)| b"-/.".contains(separator))?;
        let (second, rest) = split_digits(rest);
        let (third, rest) = split_digits(rest.strip_prefix(&[*separator])?);
        match (first.len(), second.len(), third.len(), separator) {
            _ if !matches!(rest, [] | [b' ' | b'T' | b',', ..]) => None,
            (4, 1 | 2, 1 | 2, _) => Some(Self::Unambiguous),
            (1 | 2, 1 | 2, 4, _) | (1 | 2, 1 | 2, 2, b'/') | (2, 2, 2, _) => {
                Some(Self::Numbers([first, second, third], rest))
            }
            _ => None,
        }
    }
}

/// Whether a value has the form `2024-01-31 10:00:00`, with at most a fraction and an offset after it.
#[inline]
pub(super) fn is_iso(value: &[u8]) -> bool {
    let [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', _, _, b':', _, _, b':', _, _, rest @ ..] = value
    else {
        return false;
    };
    rest.iter().all(|byte| matches!(byte, b'0'..=b':' | b'.' | b'+' | b'-' | b'Z'))
}

/// Whether `value` is the valid time `known` with another valid clock of at most six decimals.
#[inline]
pub(super) fn is_same_iso_day(value: &[u8], known: &[u8]) -> bool {
    let (Some((day, clock)), Some((known_day, known_clock))) =
        (value.split_first_chunk::<{ "2024-01-31 ".len() }>(), known.split_first_chunk())
    else {
        return false;
    };
    let is_iso_day = matches!(day, [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T']);
    day == known_day && is_iso_day && after_clock(clock).is_some_and(|zone| after_clock(known_clock) == Some(zone))
}

/// The offset that follows a clock like `23:59:59.123456`, which may be empty.
#[inline]
fn after_clock(value: &[u8]) -> Option<&[u8]> {
    let ([b'0' | b'1', b'0'..=b'9', rest @ ..] | [b'2', b'0'..=b'3', rest @ ..]) = value else { return None };
    let [b':', b'0'..=b'5', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9', rest @ ..] = rest else { return None };
    let zone = match rest.strip_prefix(b".").map(split_digits) {
        Some((fraction, zone)) => (1..=6).contains(&fraction.len()).then_some(zone)?,
        None => rest,
    };
    matches!(zone, [] | [b'Z'] | [b'+' | b'-', _, _] | [b'+' | b'-', _, _, b':', _, _]).then_some(zone)
}

/// Rewrites the spellings of times that PostgreSQL's parser rejects, or reads otherwise than their writers mean.
pub(super) fn respelled(value: &[u8], order: Option<DateOrder>) -> Cow<'_, [u8]> {
    let mut value = Cow::Borrowed(value);
    if is_iso(&value) {
        return value;
    }
    if let Some(time) = MachineTime::of(&value) {
        return Cow::Owned(time.to_iso());
    }
    let length = value.len();
    if value.iter().any(|byte| *byte == b',' || byte.is_ascii_alphabetic() && !b"TZ".contains(byte)) {
        respell_words(value.to_mut(), order);
    } else if let Some(space) =
        [6, 9].into_iter().filter_map(|tail| length.checked_sub(tail)).find(|at| value[*at] == b' ')
        && value[space + 1..].chunks(3).all(|part| matches!(part, [b'0'..=b'9', _, b'.'] | [b'0'..=b'9', _]))
    {
        // `31.01.2024 10.30`
        value.to_mut()[space..].iter_mut().filter(|byte| **byte == b'.').for_each(|byte| *byte = b':');
    }
    value
}

fn respell_words(value: &mut Vec<u8>, order: Option<DateOrder>) {
    // `24-Jan-05` begins with the day, unless the user says otherwise.
    if let [b'0'..=b'9', b'0'..=b'9', b'-' | b'/' | b' ', b'A'..=b'z', _, _, _, b'0'..=b'9', b'0'..=b'9', rest @ ..] =
        &value[..]
        && matches!(rest, [] | [b' ', ..])
        && order == Some(DateOrder::Ymd)
    {
        value.swap(0, 7);
        value.swap(1, 8);
    }
    // `10/Oct/2000:13:55:36`, as in the logs of web servers.
    if let [_, _, b'/', _, _, _, b'/', _, _, _, _, colon @ b':', ..] = &mut value[..] {
        *colon = b' ';
    }
    // `31-JAN-24 10.30.00.000000 AM`, as Oracle writes it.
    if let [_, _, b'-', b'A'..=b'Z', _, _, b'-', _, _, b' ', _, _, first @ b'.', _, _, second @ b'.', ..] =
        &mut value[..]
    {
        *first = b':';
        *second = b':';
    }
    // `+01:00[Europe/Paris]` and `+0100 [Europe/Paris]`, as Java writes them.
    let is_bracketed = |part: &[u8]| {
        matches!(
            part,
            [b'+' | b'-', _, _, b':', _, _, b'['] | [b'+' | b'-', b'0' | b'1', _, _, _, b' ', b'['] | [.., b'Z', b'[']
        )
    };
    if let Some(at) = value.windows(7).position(is_bracketed)
        && value.ends_with(b"]")
    {
        let length = value[..at + 6].trim_ascii_end().len();
        value.truncate(length);
    }
    // `10:00:00,123`
    let is_fraction = |part: &[u8]| matches!(part, [b':', _, _, b':', _, _, b',', b'0'..=b'9']);
    if let Some(at) = value.windows(8).position(is_fraction) {
        value[at + 6] = b'.';
    }
    // By POSIX's rule `UTC+2` lies west of Greenwich.
    let is_offset = |part: &[u8]| {
        [b"UTC", b"GMT"].iter().any(|zone| part[..3].eq_ignore_ascii_case(*zone)) && b"+-".contains(&part[3])
    };
    if let Some(at) = value.windows(4).position(is_offset).filter(|at| !value[..*at].ends_with(b"/")) {
        value.drain(at..at + 3);
    }
    // The name after the offset, as in `+0100 CET` and `+0100 (Central European Time)`.
    let is_named =
        |part: &[u8]| matches!(part, [b' ', b'+' | b'-', b'0' | b'1', _, _, b'0' | b'5', b' ', b'A'..=b'Z' | b'(']);
    if let Some(at) = value.windows(8).position(is_named).filter(|at| !value[at + 7..].starts_with(b"BC")) {
        value.truncate(at + 6);
    }
}

/// Whether a value ends like `08:00 - 09:00`, or like `08:00-09:00` with an end soon after the start.
pub(super) fn is_period(value: &[u8]) -> bool {
    const MINUTES_MAX: u16 = 120;
    let minutes = |clock: &[u8]| match clock {
        [.., a, b, b':', c, d] => Some(parse::<u16>(&[*a, *b])? * 60 + parse::<u16>(&[*c, *d])?),
        _ => None,
    };
    match value {
        [start @ .., b' ', b'-', b' ', _, _, b':', _, _] => minutes(start).is_some(),
        [.., b' ', _, _, b':', _, _, b'-', _, _, b':', _, _] => {
            let (start, end) = (minutes(&value[..value.len() - "-00:00".len()]), minutes(value));
            start.zip(end).is_some_and(|(start, end)| (start + 1..=start + MINUTES_MAX).contains(&end))
        }
        _ => false,
    }
}

/// Whether a date with the name of a month has a year of two digits.
pub(super) fn lacks_century(value: &[u8]) -> bool {
    split_digits(value).0.len() < 4 && value.split(|byte| !byte.is_ascii_digit()).all(|digits| digits.len() != 4)
}

/// Appends the date with its year first. Years of two digits lie from 1970 to 2069, as in PostgreSQL.
pub(super) fn write_reordered([a, b, c]: [&[u8]; 3], rest: &[u8], order: DateOrder, out: &mut Vec<u8>) {
    let (year, month, day) = match order {
        DateOrder::Mdy => (c, a, b),
        DateOrder::Dmy => (c, b, a),
        DateOrder::Ymd => (a, b, c),
    };
    let century: &[u8] = match year {
        [b'0'..=b'6', _] => b"20",
        [_, _] => b"19",
        _ => b"",
    };
    let dash = |part: &[u8]| if part.len() == 1 { &b"-0"[..] } else { b"-" };
    for part in [century, year, dash(month), month, dash(day), day, rest] {
        out.extend_from_slice(part);
    }
}

/// The place of a year of two digits within a date.
pub(super) fn find_short_year(value: &[u8], order: Option<DateOrder>) -> Option<usize> {
    let mut numbers =
        (0..value.len()).filter(|at| value[*at].is_ascii_digit() && (*at == 0 || !value[at - 1].is_ascii_digit()));
    let at = match DateShape::of(value)? {
        DateShape::Numbers(..) => numbers.nth(if order? == DateOrder::Ymd { 0 } else { 2 })?,
        DateShape::Unambiguous if lacks_century(value) => numbers.nth(1)?,
        DateShape::Unambiguous => return None,
    };
    let (digits, rest) = split_digits(&value[at..]);
    (digits.len() == 2 && !rest.starts_with(b":")).then_some(at)
}

/// Whether digits are a time like 20240131 or 202401311200. Earlier years of ten digits would be today's epoch times.
pub(super) fn is_compact(value: &[u8]) -> bool {
    let year_min = if value.len() == 8 { 1700 } else { 1900 };
    let is_within = |(digits, (min, max)): (&[u8], (u16, u16))| {
        parse::<u16>(digits).is_some_and(|number| (min..=max).contains(&number))
    };
    matches!(value.len(), 8 | 10 | 12 | 14)
        && split_digits(value).1.is_empty()
        && is_within((&value[..4], (year_min, 2100)))
        && value[4..].chunks(2).zip([(1, 12), (1, 31), (0, 23), (0, 59), (0, 59)]).all(is_within)
}

/// Appends a value that [`is_compact`] accepts.
pub(super) fn write_compact(value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&value[..4]);
    for (digits, separator) in value[4..].chunks(2).zip(b"-- ::") {
        out.push(*separator);
        out.extend_from_slice(digits);
    }
    if value.len() == 10 {
        out.extend_from_slice(b":00");
    }
}

/// Whether more follows the date.
pub(super) fn has_clock(value: &[u8]) -> bool {
    value.contains(&b':') || number_count(value) > 3 || (value.len() > 8 && split_digits(value).0.len() == 8)
}

pub(super) fn has_zone(value: &[u8]) -> bool {
    let is_of_zone = |byte: &u8| b"+-".contains(byte) || (byte.is_ascii_alphabetic() && !b"AaPpMm".contains(byte));
    from_clock(value).split(|byte| *byte == b' ').any(|word| word.iter().any(is_of_zone) && !is_of_date(word))
}

/// The end of a time, from within its clock on. The clock of `20240131T100000Z` has no colon.
fn from_clock(value: &[u8]) -> &[u8] {
    let date_length = value.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'/' | b'.')).count();
    match &value[date_length..] {
        [b'T' | b' ', clock @ ..] if date_length >= 8 && clock.first().is_some_and(u8::is_ascii_digit) => clock,
        _ => &value[value.iter().position(|byte| *byte == b':').unwrap_or(value.len())..],
    }
}

/// Whether the letters of a word name a month or a day of the week, as they may after a clock.
fn is_of_date(word: &[u8]) -> bool {
    let mut names = word.split(|byte| !byte.is_ascii_alphabetic()).filter(|name| !name.is_empty());
    names.next().is_some_and(|name| parse::<Month>(name).is_some() || parse::<Weekday>(name).is_some())
}

/// Spells an offset of whole minutes, such as `-04:00`.
pub(super) fn spell_offset(east_s: i32) -> String {
    let minutes = east_s.unsigned_abs() / 60;
    format!("{}{:02}:{:02}", if east_s < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
}

/// Whether a zone like `IST` follows the clock.
pub(super) fn has_abbreviation(value: &[u8]) -> bool {
    let mut words = value.split(|byte| *byte == b' ').skip_while(|word| !word.contains(&b':'));
    words.any(|word| word.len() > 2 && word.iter().all(u8::is_ascii_uppercase) && !matches!(word, b"UTC" | b"GMT"))
}

/// Replaces an abbreviation that several zones share by the offset that `zone` has. `None` if it stays ambiguous.
pub(super) fn with_shared_zone<'a>(value: &'a [u8], zone: &TimeZone) -> Option<Cow<'a, [u8]>> {
    /// January and July of 2024, in seconds since 1970.
    const SEASONS_S: [i64; 2] = [1_705_000_000, 1_721_000_000];
    let Some(at) = value.windows(4).position(|part| part == b" IST" || part == b" CST") else {
        return Some(Cow::Borrowed(value));
    };
    let (before, name, after) = (&value[..at], &value[at + 1..at + 4], &value[at + 4..]);

    let offsets_s = SEASONS_S.map(|utc_s| i64::from(zone.rules().offset_s_at(utc_s)));
    let offset: &[u8] = match (name, offsets_s) {
        (b"IST", [19_800, _]) => b" +05:30",
        (b"IST", [7200, _]) => b" +02:00",
        (b"IST", [0 | 3600, 3600]) => b" +01:00",
        (b"IST", _) => return None,
        (_, [28_800, _]) => b" +08:00",
        _ => return Some(Cow::Borrowed(value)),
    };
    Some(Cow::Owned([before, offset, after].concat()))
}

/// Whether an array or a range has a date whose order the server would have to guess.
pub(super) fn has_unordered_date(value: &[u8]) -> bool {
    let mut parts = value.split(|byte| b"{}[](),\"".contains(byte));
    parts.any(|part| matches!(DateShape::of(part.trim_ascii()), Some(DateShape::Numbers(..))))
}

/// `9:30` could as well be a duration or a score.
pub(super) fn is_time_of_day(value: &[u8]) -> bool {
    matches!(value, [_, _, b':', _, _] | [_, _, b':', _, _, b':', ..] | [_, b':', _, _, b':', ..]) && !has_zone(value)
}

/// Whether a value is a number, a date or a time of day.
pub(super) fn is_typed(value: &[u8]) -> bool {
    b".,".iter().any(|mark| write_number(value, *mark, &mut Vec::new()).is_some())
        || DateShape::of(value).is_some()
        || (is_time_of_day(value) && value[0].is_ascii_digit())
}

impl EpochUnit {
    pub(super) fn of_range(min: f64, max: f64) -> Option<Self> {
        let fits =
            |unit: &Self| [min, max].iter().all(|count| LIKELY_SECONDS.contains(&(count * unit.ns() as f64 / 1e9)));
        [Self::Seconds, Self::Milliseconds, Self::Microseconds, Self::Nanoseconds].into_iter().find(fits)
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Seconds => "seconds since 1970",
            Self::Milliseconds => "milliseconds since 1970",
            Self::Microseconds => "microseconds since 1970",
            Self::Nanoseconds => "nanoseconds since 1970",
            Self::SpreadsheetDays => "days of a spreadsheet",
        }
    }

    #[must_use]
    pub fn ns(self) -> i128 {
        match self {
            Self::Seconds => 1_000_000_000,
            Self::Milliseconds => 1_000_000,
            Self::Microseconds => 1000,
            Self::Nanoseconds => 1,
            Self::SpreadsheetDays => 86_400_000_000_000,
        }
    }

    /// Appends the time that a number in SQL's spelling stands for.
    pub(super) fn write_time(self, number: &[u8], keeps_nanos: bool, out: &mut Vec<u8>) -> Option<()> {
        let ns = self.count_ns(number)?;
        let (us, nanos, zone) = match self {
            Self::SpreadsheetDays => (round_spreadsheet_ns(ns - 25_569 * self.ns(), number) / 1000, 0, ""),
            _ if keeps_nanos => (ns.div_euclid(1000), ns.rem_euclid(1000), "Z"),
            _ => ((ns + 500).div_euclid(1000), 0, "Z"),
        };
        let time = timestamp_us_to_datetime(us.try_into().ok()?)?;
        let time = time.checked_add_signed(TimeDelta::nanoseconds(nanos.try_into().ok()?))?;
        write!(out, "{time}{zone}").ok()
    }

    /// The nanoseconds in a number of this unit. A float would lose the last digits of `1700000000.123456789`.
    pub(super) fn count_ns(self, number: &[u8]) -> Option<i128> {
        /// More decimals could overflow the product below.
        const DECIMALS_MAX: usize = 18;
        let Some((whole, fraction)) = split_plain(number) else { return self.count_ns(&to_plain(number)?) };

        let decimals = &fraction[..fraction.len().min(DECIMALS_MAX)];
        let whole_ns = i128::from(parse::<u64>(whole)?) * self.ns();
        let fraction_ns = parse::<i128>(decimals).unwrap_or(0) * self.ns() / 10i128.pow(decimals.len() as u32);
        Some(if number.starts_with(b"-") { -(whole_ns + fraction_ns) } else { whole_ns + fraction_ns })
    }
}

/// A fraction of a day only comes close to its time. That is a whole second if the decimals of `number` allow it, and
/// else a millisecond, the finest unit of spreadsheets.
fn round_spreadsheet_ns(ns: i128, number: &[u8]) -> i128 {
    let round = |unit_ns: i128| (ns + unit_ns / 2).div_euclid(unit_ns) * unit_ns;
    let decimals = split_plain(number).map_or(0, |(_, fraction)| fraction.len().min(18) as u32);
    let error_ns = EpochUnit::SpreadsheetDays.ns() / 10i128.pow(decimals);
    let second_ns = round(1_000_000_000);
    if (ns - second_ns).abs() <= error_ns { second_ns } else { round(1_000_000) }
}

#[inline]
fn number_count(value: &[u8]) -> usize {
    let step = |(count, follows_digit): (usize, bool), byte: &u8| {
        (count + usize::from(byte.is_ascii_digit() & !follows_digit), byte.is_ascii_digit())
    };
    value.iter().fold((0, false), step).0
}

#[inline]
pub(super) fn names_month(value: &[u8]) -> bool {
    let begins = |month: &str, word: &[u8]| {
        month.as_bytes().get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    let is_month = |word: &[u8]| word.len() >= 3 && MONTHS.iter().any(|month| begins(month, word));
    value.len() <= DATE_BYTES_MAX
        && number_count(value) >= 2
        && value.split(|byte| !byte.is_ascii_alphabetic()).any(is_month)
}
