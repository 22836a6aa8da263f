//! The properties that all values of a column share. Dates are tried with COPY's own parser.

use std::collections::BTreeSet;

use arrow::array::{Array, AsArray};
use arrow::compute::{max, min};
use arrow::datatypes::TimestampMicrosecondType;
use meridian_pgtypes::ColumnBuilder;
use meridian_pgtypes::date_style::DateOrder;
use meridian_proto::SqlType;

use super::dates::{
    DATE_ORDERS, DateShape, has_abbreviation, has_clock, has_zone, is_compact, is_iso, is_period, is_time_of_day,
    lacks_century, respelled, write_reordered,
};
use super::numbers::{
    NumberKind, is_address, is_code, is_kept_by_float, is_printed_float, is_special, parse, split_digits, split_plain,
    write_number,
};
use super::options::{LoadOptions, is_missing, show_value};
use super::record::CellKind;

pub(super) const DECIMAL_MARKS: [u8; 2] = *b".,";
/// [`PossibleReadings::excluded`] once the decimal mark is known to be a point.
pub(super) const COMMA_EXCLUDED: u8 = 0b10;
/// A float8 keeps every number of this length.
const SHORT_BYTES_MAX: usize = 15;
/// Parsed values that a column holds before they are dropped.
const HELD_VALUES_MAX: usize = 4096;
/// The digits of the seconds since 1970.
const EPOCH_DIGITS: usize = 10;
/// Most offsets of one column: those of winter and of summer.
const OFFSETS_MAX: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueClass {
    Boolean,
    Number,
    /// A string of JSON or Parquet that spells a number.
    QuotedNumber,
    Date,
    Time,
    Uuid,
    Nested,
    Code,
    Text,
}

/// A trait of a value's spelling that decides its column's type, or that the user should hear of.
#[derive(Clone, Copy)]
pub(super) enum ValueSpelling {
    Clock,
    Zone,
    NoZone,
    /// A time that may be finer than microseconds: it has more than six decimals, or an exponent.
    Nanoseconds,
    /// A date with more than nine decimals.
    BeyondNanoseconds,
    /// A time of Parquet that is no whole number of microseconds.
    StoredNanoseconds,
    /// Such a time of the type INT96, whose nanoseconds cannot be read.
    Int96Nanoseconds,
    ShortYear,
    /// A number that is no time like 20240131.
    NotCompact,
    /// A number with more than a minus and a point, or a date that is not in ISO's form.
    NotPlain,
    /// `(5)` or `5-`.
    AccountantMinus,
    Trimmed,
    /// `IST`, which stands for several zones.
    Abbreviation,
    /// `1,234`, `1.234` and `1 234`.
    GroupedByComma,
    GroupedByPoint,
    GroupedOtherwise,
    /// `t` and `f`, which are PostgreSQL's booleans, and any other text.
    TrueLetter,
    FalseLetter,
    OtherText,
    /// Two dates that differ.
    SeveralDates,
    /// Two long numbers that differ, as the seconds since 1970 of a short file do only in their fractions.
    SeveralCounts,
}

#[derive(Clone)]
pub(super) struct ExampleValue {
    pub line: u64,
    pub value: String,
}

/// The readings that values with several spellings allow: decimal marks, or orders of dates.
#[derive(Default)]
pub(super) struct PossibleReadings {
    /// A bit for each reading that some value excludes.
    pub excluded: u8,
    /// The first value that depends on the reading.
    pub first: Option<ExampleValue>,
    /// The value that excluded the last reading.
    pub conflict: Option<ExampleValue>,
}

#[derive(Default)]
pub(super) struct ColumnProfile {
    /// Each class that occurs, with its count and its first value.
    pub classes: Vec<(ValueClass, u64, ExampleValue)>,
    /// Markers such as `NA`.
    pub markers: BTreeSet<Vec<u8>>,
    pub marks: PossibleReadings,
    pub orders: PossibleReadings,
    /// A bit for each [`NumberKind`], by decimal mark.
    pub number_kinds: [u8; 2],
    /// Least and greatest integer part.
    pub number_range: Option<(i64, i64)>,
    /// Earliest and latest time, to within a day.
    pub time_range_us: Option<(i64, i64)>,
    /// A bit for each first number of the dates like `01/02/2024`, and one for each second number.
    pub date_parts: [u32; 2],
    /// The first value like `08:00-09:00`, whose end can be read as a zone.
    pub first_period: Option<ExampleValue>,
    /// The first number like `+49` or `12E3`, which may be a code.
    pub first_possible_code: Option<ExampleValue>,
    /// A bit for each [`ValueSpelling`].
    spellings: u32,
    /// Number of the values like `08:00-09:00`, and their first few different ends.
    periods: (u64, BTreeSet<Vec<u8>>),
    times: Option<ColumnBuilder>,
    clocks: Option<ColumnBuilder>,
    /// The last date that was parsed. The rows of one moment often follow one another.
    pub last_date: Vec<u8>,
    scratch: Vec<u8>,
}

impl ColumnProfile {
    pub(super) fn add(&mut self, value: &[u8], kind: CellKind, line: u64, options: &LoadOptions) {
        self.add_spelling(ValueSpelling::Trimmed, kind == CellKind::Trimmed);
        if kind == CellKind::Null || value.is_empty() || options.is_null(value) {
            return;
        }
        if !value[0].is_ascii_digit() && is_missing(value) {
            if !self.markers.contains(value) {
                self.markers.insert(value.to_vec());
            }
            return;
        }
        let class = self.classify(value.trim_ascii(), kind, line, options);
        let letter = match (value, kind) {
            (b"t", CellKind::Untyped) => ValueSpelling::TrueLetter,
            (b"f", CellKind::Untyped) => ValueSpelling::FalseLetter,
            _ => ValueSpelling::OtherText,
        };
        self.add_spelling(letter, class == ValueClass::Text);
        let is_plain = match class {
            ValueClass::Number => split_plain(value).is_some(),
            ValueClass::Date => is_iso(value),
            _ => value.trim_ascii().len() == value.len(),
        };
        self.add_spelling(ValueSpelling::NotPlain, !is_plain);
        if class == ValueClass::Number && value.len() > EPOCH_DIGITS && !self.has_spelling(ValueSpelling::SeveralCounts)
        {
            let differs = self.first_number().is_some_and(|first| first.value.trim_matches('"').as_bytes() != value);
            self.add_spelling(ValueSpelling::SeveralCounts, differs);
        }
        match self.classes.iter_mut().find(|(known, ..)| *known == class) {
            Some((_, count, _)) => *count += 1,
            None => self.classes.push((class, 1, ExampleValue { line, value: show_value(value) })),
        }
    }

    pub(super) fn finish(&mut self) {
        if let Some(mut times) = self.times.take() {
            self.add_times(&times.finish());
        }
        self.clocks = None;
    }

    pub(super) fn add_times(&mut self, times: &dyn Array) {
        let times = times.as_primitive::<TimestampMicrosecondType>();
        [min(times), max(times)].into_iter().flatten().for_each(|us| widen(&mut self.time_range_us, us));
    }

    pub(super) fn value_count(&self) -> u64 {
        self.classes.iter().map(|(_, count, _)| count).sum()
    }

    pub(super) fn has(&self, class: ValueClass) -> bool {
        self.classes.iter().any(|(known, ..)| *known == class)
    }

    /// Whether all values are times, among which those like `03:00-05:00` end with the column's offset.
    pub(super) fn has_offsets_like_periods(&self) -> bool {
        let (period_count, ends) = &self.periods;
        let fits = |(class, count, _): &(ValueClass, u64, ExampleValue)| match class {
            ValueClass::Text => count == period_count,
            other => *other == ValueClass::Date && !self.has_spelling(ValueSpelling::NoZone),
        };
        let has_offsets = ends.len() <= OFFSETS_MAX && ends.iter().all(|end| end.starts_with(b"-"));
        has_offsets && self.classes.len() == 2 && self.classes.iter().all(fits)
    }

    /// Whether the values are `t` and `f`. One of the two alone may be a code.
    pub(super) fn has_boolean_letters(&self) -> bool {
        self.has_spelling(ValueSpelling::TrueLetter)
            && self.has_spelling(ValueSpelling::FalseLetter)
            && !self.has_spelling(ValueSpelling::OtherText)
    }

    /// Whether some number may have a fraction.
    pub(super) fn has_fractions(&self) -> bool {
        self.marks.first.is_some() || self.has_spelling(ValueSpelling::Nanoseconds)
    }

    /// The first number, whether or not it is a string.
    pub(super) fn first_number(&self) -> Option<&ExampleValue> {
        let is_number = |class: ValueClass| matches!(class, ValueClass::Number | ValueClass::QuotedNumber);
        // The infinities are times as well.
        let is_infinite = |first: &ExampleValue| first.value.ends_with("infinity\"");
        self.classes.iter().find(|(class, _, first)| is_number(*class) && !is_infinite(first)).map(|(.., first)| first)
    }

    /// Whether the column's own values leave more than one decimal mark or order of dates.
    pub(super) fn is_ambiguous(&self) -> bool {
        let is_open = |readings: &PossibleReadings, count: usize| {
            readings.first.is_some() && count - readings.excluded.count_ones() as usize > 1
        };
        is_open(&self.marks, DECIMAL_MARKS.len()) || is_open(&self.orders, DATE_ORDERS.len())
    }

    /// All that inference reads, but for the range of times.
    #[cfg(test)]
    pub(super) fn outline(&self) -> String {
        let classes = self.classes.iter().map(|(class, count, first)| (*class as u8, count, first.line));
        let readings =
            [&self.marks, &self.orders].map(|choice| (choice.excluded, choice.first.as_ref().map(|first| first.line)));
        let numbers = (self.number_kinds, self.number_range);
        format!("{:?}", (classes.collect::<Vec<_>>(), &self.markers, readings, numbers, self.spellings))
    }

    pub(super) fn has_spelling(&self, spelling: ValueSpelling) -> bool {
        self.spellings & (1 << spelling as u8) != 0
    }

    pub(super) fn add_spelling(&mut self, spelling: ValueSpelling, occurs: bool) {
        self.spellings |= u32::from(occurs) << spelling as u8;
    }

    fn classify(&mut self, value: &[u8], kind: CellKind, line: u64, options: &LoadOptions) -> ValueClass {
        match kind {
            CellKind::JsonNested => ValueClass::Nested,
            _ if !value.is_empty() && value == self.last_date => ValueClass::Date,
            CellKind::Untyped | CellKind::Trimmed if self.try_number(value, line) => {
                if is_code(value) {
                    ValueClass::Code
                } else {
                    ValueClass::Number
                }
            }
            CellKind::Untyped | CellKind::Trimmed
                if value.eq_ignore_ascii_case(b"true") || value.eq_ignore_ascii_case(b"false") =>
            {
                ValueClass::Boolean
            }
            CellKind::String if self.try_number(value, line) => ValueClass::QuotedNumber,
            _ if value.len() < 5 => ValueClass::Text,
            _ if is_period(value) => {
                self.first_period.get_or_insert_with(|| ExampleValue { line, value: show_value(value) });
                self.periods.0 += 1;
                if self.periods.1.len() <= OFFSETS_MAX {
                    self.periods.1.insert(value[value.len() - "-00:00".len()..].to_vec());
                }
                ValueClass::Text
            }
            _ if self.try_date(value, line, options) => {
                self.add_spelling(ValueSpelling::SeveralDates, !self.last_date.is_empty());
                self.last_date.clear();
                self.last_date.extend_from_slice(value);
                ValueClass::Date
            }
            _ if is_time_of_day(value) && self.parses_as_time(value, options) => {
                self.add_spelling(ValueSpelling::Nanoseconds, has_nanoseconds(value));
                ValueClass::Time
            }
            _ if is_uuid(value) => ValueClass::Uuid,
            _ => ValueClass::Text,
        }
    }

    #[inline]
    fn try_number(&mut self, value: &[u8], line: u64) -> bool {
        let is_word = value.first().is_some_and(u8::is_ascii_alphabetic) && !is_special(value);
        !is_word && (self.try_plain_number(value) || self.try_spelled_number(value, line))
    }

    /// The fast path, for a number that can add nothing to the profile but its kind and its size.
    #[inline]
    fn try_plain_number(&mut self, value: &[u8]) -> bool {
        let Some((whole, fraction)) = split_plain(value).filter(|_| self.has_spelling(ValueSpelling::NotCompact))
        else {
            return false;
        };
        let digit_count = if whole == b"0" { 0 } else { whole.len() } + fraction.len();
        if whole.len() > SHORT_BYTES_MAX {
            return false;
        } else if fraction.is_empty() {
            self.number_kinds.iter_mut().for_each(|kinds| *kinds |= 1 << NumberKind::Integer as u8);
        } else if self.marks.excluded == COMMA_EXCLUDED && (digit_count <= SHORT_BYTES_MAX || is_printed_float(value)) {
            self.number_kinds[0] |= 1 << NumberKind::Float as u8;
            self.add_spelling(ValueSpelling::Nanoseconds, fraction.len() > 6);
        } else {
            return false;
        }
        let size = whole.iter().fold(0, |size, digit| size * 10 + i64::from(digit - b'0'));
        widen(&mut self.number_range, if value[0] == b'-' { -size } else { size });
        true
    }

    fn try_spelled_number(&mut self, value: &[u8], line: u64) -> bool {
        let unsigned = value.strip_prefix(b"-").unwrap_or(value);
        let (digits, rest) = split_digits(unsigned);
        let is_short = !digits.is_empty() && value.len() <= SHORT_BYTES_MAX;
        let kinds = match rest {
            [] if is_short => [Some(NumberKind::Integer); 2],
            [b'.', fraction @ ..] if is_short && fraction.len() != 3 && split_digits(fraction).1.is_empty() => {
                [Some(NumberKind::Float), None]
            }
            _ => DECIMAL_MARKS.map(|mark| {
                self.scratch.clear();
                let kind = write_number(value, mark, &mut self.scratch)?;
                let is_tried = kind == NumberKind::Float && !is_short;
                Some(if is_tried && !is_kept_by_float(&self.scratch) { NumberKind::Numeric } else { kind })
            }),
        };
        if kinds == [None; 2] || (kinds[0].is_none() && is_address(value)) {
            return false;
        }
        if !self.has_spelling(ValueSpelling::NotCompact) {
            self.add_spelling(ValueSpelling::NotCompact, !is_compact(value));
        }
        self.add_spelling(ValueSpelling::AccountantMinus, matches!(rest, [.., b')' | b'-']));
        let has_plus = value[0] == b'+' && split_digits(&value[1..]).1.is_empty();
        if has_plus || matches!(rest, [b'e' | b'E', b'0'..=b'9', ..]) {
            self.first_possible_code.get_or_insert_with(|| ExampleValue { line, value: show_value(value) });
        }
        let has_negative_power = rest.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"e-"));
        self.add_spelling(ValueSpelling::Nanoseconds, has_negative_power || rest.len() > ".123456".len());
        match rest {
            [b',', ..] => self.add_spelling(ValueSpelling::GroupedByComma, true),
            [b'.', ..] => self.add_spelling(ValueSpelling::GroupedByPoint, kinds[1].is_some()),
            [b' ' | b'\'' | 0xc2 | 0xe2, ..] => self.add_spelling(ValueSpelling::GroupedOtherwise, !digits.is_empty()),
            _ => {}
        }
        if rest.iter().any(|byte| DECIMAL_MARKS.contains(byte)) {
            self.marks.add(kinds.map(|kind| kind.is_some()), value, line);
        }
        for (seen, kind) in self.number_kinds.iter_mut().zip(kinds) {
            *seen |= kind.map_or(0, |kind| 1 << kind as u8);
        }
        let whole = match is_short && !rest.iter().any(u8::is_ascii_alphabetic) && unsigned.len() == value.len() {
            true => digits.iter().fold(0, |whole, digit| whole * 10 + i64::from(digit - b'0')),
            false => parse::<f64>(value).or_else(|| parse(digits)).unwrap_or(0.0) as i64,
        };
        widen(&mut self.number_range, whole);
        true
    }

    fn try_date(&mut self, value: &[u8], line: u64, options: &LoadOptions) -> bool {
        if DateShape::of(value).is_none() {
            return false;
        }
        let value = &*respelled(value, options.date_order);
        let Some(shape) = DateShape::of(value) else { return false };
        let times = self.times.get_or_insert_with(|| ColumnBuilder::new(&SqlType::Timestamptz, 0));
        let is_date = match shape {
            DateShape::Unambiguous => {
                let is_date = times.push_text(value, &options.format).is_ok();
                self.spellings |= u32::from(is_date && lacks_century(value)) << ValueSpelling::ShortYear as u8;
                is_date
            }
            DateShape::Numbers(parts, rest) => {
                let fits = DATE_ORDERS.map(|order| {
                    self.scratch.clear();
                    write_reordered(parts, rest, order, &mut self.scratch);
                    (order != DateOrder::Ymd || (parts[0].len(), parts[2].len()) == (2, 2))
                        && times.push_text(&self.scratch, &options.format).is_ok()
                });
                if fits.contains(&true) {
                    self.orders.add(fits, value, line);
                    for (seen, part) in self.date_parts.iter_mut().zip(parts) {
                        *seen |= 1u32 << parse::<u32>(part).filter(|number| *number < u32::BITS).unwrap_or(0);
                    }
                    self.spellings |= u32::from(parts[2].len() == 2) << ValueSpelling::ShortYear as u8;
                }
                fits.contains(&true)
            }
        };
        if times.len() >= HELD_VALUES_MAX {
            self.finish();
        }
        if is_date {
            self.add_spelling(ValueSpelling::Clock, has_clock(value));
            self.add_spelling(ValueSpelling::Abbreviation, has_abbreviation(value));
            self.add_spelling(if has_zone(value) { ValueSpelling::Zone } else { ValueSpelling::NoZone }, true);
            self.add_spelling(ValueSpelling::Nanoseconds, has_nanoseconds(value));
            self.add_spelling(ValueSpelling::BeyondNanoseconds, count_fraction_digits(value) > 9);
        }
        is_date
    }

    fn parses_as_time(&mut self, value: &[u8], options: &LoadOptions) -> bool {
        self.clocks.take_if(|clocks| clocks.len() >= HELD_VALUES_MAX);
        self.clocks
            .get_or_insert_with(|| ColumnBuilder::new(&SqlType::Time, 0))
            .push_text(value, &options.format)
            .is_ok()
    }
}

impl PossibleReadings {
    fn add<const COUNT: usize>(&mut self, fits: [bool; COUNT], value: &[u8], line: u64) {
        let example = || ExampleValue { line, value: show_value(value) };
        self.first.get_or_insert_with(example);
        self.excluded |= (0..COUNT).fold(0, |bits, index| bits | (u8::from(!fits[index]) << index));
        if self.excluded.count_ones() as usize == COUNT {
            self.conflict.get_or_insert_with(example);
        }
    }
}

fn has_nanoseconds(time: &[u8]) -> bool {
    count_fraction_digits(time) > 6
}

fn count_fraction_digits(time: &[u8]) -> usize {
    time.split(|byte| *byte == b'.').skip(1).map(|part| split_digits(part).0.len()).max().unwrap_or(0)
}

#[inline]
pub(super) fn widen(range: &mut Option<(i64, i64)>, value: i64) {
    *range = Some(range.map_or((value, value), |(min, max)| (min.min(value), max.max(value))));
}

#[inline]
pub(super) fn is_uuid(value: &[u8]) -> bool {
    let fits = |(at, byte): (usize, &u8)| {
        if matches!(at, 8 | 13 | 18 | 23) { *byte == b'-' } else { byte.is_ascii_hexdigit() }
    };
    value.len() == 36 && value.iter().enumerate().all(fits)
}
