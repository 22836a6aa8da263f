//! Finds the values that the types of their columns would round, or deprive of their zone. Each stops the load, unless
//! `--allow` names that loss.

use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use meridian_pgtypes::from_text;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;

use super::conversion::{ColumnConversion, parse_local_us};
use super::dates::has_zone;
use super::file::FileColumn;
use super::nanoseconds::may_have_nanos;
use super::numbers::{NumberKind, count_decimals, is_kept_by_float, is_kept_by_real, parse, split_digits};
use super::options::{AllowedLoss, EpochUnit, LoadOptions, bad_file, show_value};
use super::profile::ValueSpelling;
use super::rows::FileCopy;
use super::target::TargetColumn;

/// The decimals of a second that SQL's times have.
const TIME_DECIMALS: i32 = 6;
/// The decimals of a second that a time keeps together with its column of nanoseconds.
const NANOS_DECIMALS: i32 = 9;

/// A limit of a type that the values of a column may exceed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TypeLimit {
    Real,
    Double,
    /// Decimals of a number.
    Scale(i32),
    /// Decimals of a second.
    Fraction(i32),
    /// Whole nanoseconds of a count since 1970.
    Count(EpochUnit),
    /// The microseconds of `--time-expression`, whose result replaces the column.
    Replaced,
    NoZone,
}

struct ColumnCheck<'a> {
    target: &'a TargetColumn,
    limit: TypeLimit,
    /// A conversion that keeps all digits of the file.
    exact: ColumnConversion,
}

/// Reads the file once more, but only if its profiles leave a loss open. `computed` is the column that
/// `--time-expression` fills.
pub(super) fn check_losses(
    copy: &FileCopy,
    computed: Option<&TargetColumn>,
    options: &LoadOptions,
) -> Result<(), SqlError> {
    let mut checks = Vec::new();
    for (column, conversion) in copy.file.columns.iter().zip(&copy.conversions) {
        if !options.allows(AllowedLoss::Rounding) {
            check_stored_nanos(copy, column)?;
        }
        let is_replaced = computed.is_some_and(|time| time.is_instant() && time.name == conversion.target.name);
        let limits = [
            find_nanos_limit(column, conversion),
            find_digit_limit(column, conversion),
            find_zone_limit(column, conversion),
            is_replaced.then_some(TypeLimit::Replaced),
        ];
        for limit in limits.into_iter().flatten().filter(|limit| !options.allows(limit.loss())) {
            let exact = keep_digits(column, conversion, limit);
            checks.push(ColumnCheck { target: &conversion.target, limit, exact });
        }
    }
    if checks.is_empty() {
        return Ok(());
    }

    let conversions: Vec<_> = checks.iter().map(|check| &check.exact).collect();
    let mut value = Vec::new();
    copy.for_cells(&conversions, options, |_, record| {
        for ColumnCheck { target, limit, exact } in &checks {
            value.clear();
            // The load itself reports an invalid value.
            if exact.write(exact.cell(record), options, &mut value) == Ok(true) && limit.changes(&value, options) {
                let reason = limit.explain(target, exact.cell(record).0);
                return Err(copy.file.bad_value(record.line, &target.name, &reason));
            }
        }
        Ok(true)
    })
}

/// The limit of times that are too fine even for a column of nanoseconds.
fn find_nanos_limit(column: &FileColumn, conversion: &ColumnConversion) -> Option<TypeLimit> {
    let profile = &column.profile;
    if conversion.target.is_instant() && profile.has_spelling(ValueSpelling::BeyondNanoseconds) {
        return Some(TypeLimit::Fraction(NANOS_DECIMALS));
    }
    let has_fine_fractions = profile.has_fractions() && may_have_nanos(column, conversion);
    if has_fine_fractions { conversion.epoch.map(TypeLimit::Count) } else { None }
}

fn find_digit_limit(column: &FileColumn, conversion: &ColumnConversion) -> Option<TypeLimit> {
    let target = &conversion.target;
    let own = column.declared.as_ref().map(SqlType::innermost);
    let is_array = matches!(target.sql_type, SqlType::Array(_));
    let long_kinds = (1 << NumberKind::WideInteger as u8) | (1 << NumberKind::Numeric as u8);
    let has_long_numbers = column.profile.number_kinds.iter().any(|kinds| kinds & long_kinds != 0);

    match (target.sql_type.innermost(), own) {
        (SqlType::Float4, Some(SqlType::Float4 | SqlType::Int2)) => None,
        (SqlType::Float4, _) => Some(TypeLimit::Real),
        (SqlType::Float8, Some(SqlType::Int8 | SqlType::Numeric(_) | SqlType::Text)) => Some(TypeLimit::Double),
        (SqlType::Float8, None) if has_long_numbers || is_array => Some(TypeLimit::Double),
        (wanted @ SqlType::Numeric(Some(_)), Some(own)) if wanted == own => None,
        (SqlType::Numeric(_), _) => target.decimals().map(TypeLimit::Scale),
        (wanted, _) if wanted.arrow().is_temporal() && *wanted != SqlType::Date && conversion.nanos.is_none() => {
            // No profile knows the digits within the text of an array or an interval.
            let is_unseen = own.is_none_or(|own| *own == SqlType::Text) && (is_array || *wanted == SqlType::Interval);
            let may_be_finer = is_unseen
                || own == Some(&SqlType::Text) && *wanted == SqlType::Time
                || may_have_nanos(column, conversion);
            target.decimals().or(may_be_finer.then_some(TIME_DECIMALS)).map(TypeLimit::Fraction)
        }
        _ => None,
    }
}

/// The instants of Parquet and counts since 1970 enter a timestamp in UTC, which loses nothing.
fn find_zone_limit(column: &FileColumn, conversion: &ColumnConversion) -> Option<TypeLimit> {
    let has_zones = !conversion.is_verbatim && column.profile.has_spelling(ValueSpelling::Zone);
    (has_zones && conversion.target.sql_type == SqlType::Timestamp).then_some(TypeLimit::NoZone)
}

/// Only Parquet's plain timestamps can be read with their nanoseconds, so the others have no line.
fn check_stored_nanos(copy: &FileCopy, column: &FileColumn) -> Result<(), SqlError> {
    let has = |spelling| column.profile.has_spelling(spelling);
    let is_unreadable =
        has(ValueSpelling::Int96Nanoseconds) || has(ValueSpelling::StoredNanoseconds) && !is_timestamp(column);
    if !is_unreadable {
        return Ok(());
    }
    Err(bad_file(format!(
        "{}, column {}: its times would be rounded to microseconds: use {}",
        copy.file.input.name,
        column.name,
        AllowedLoss::Rounding.flag()
    )))
}

fn keep_digits(column: &FileColumn, conversion: &ColumnConversion, limit: TypeLimit) -> ColumnConversion {
    let mut exact = conversion.clone();
    if let TypeLimit::Count(_) = limit {
        exact.target.sql_type = SqlType::Numeric(None);
    }
    if conversion.is_verbatim
        && let Some(own) = &column.declared
    {
        exact.target.sql_type = own.clone();
    }
    if !conversion.is_verbatim || is_timestamp(column) {
        exact.nanos = Some(TargetColumn::new("", SqlType::Int2));
    }
    exact
}

fn is_timestamp(column: &FileColumn) -> bool {
    matches!(column.declared, Some(SqlType::Timestamp | SqlType::Timestamptz))
}

impl TypeLimit {
    fn loss(self) -> AllowedLoss {
        if self == Self::NoZone { AllowedLoss::DroppedZones } else { AllowedLoss::Rounding }
    }

    /// `value` has SQL's spelling, and may be an array.
    fn changes(self, value: &[u8], options: &LoadOptions) -> bool {
        let mut numbers = value.split(|byte| b"{},\" ".contains(byte));
        match self {
            Self::Real => !numbers.all(is_kept_by_real),
            Self::Double => !numbers.all(is_kept_by_float),
            Self::Scale(scale) => numbers.any(|number| count_decimals(number).is_some_and(|count| count > scale)),
            Self::Fraction(decimals) => value.split(|byte| *byte == b':').skip(1).any(|part| {
                let fraction = split_digits(part).1.strip_prefix(b".").unwrap_or_default();
                split_digits(fraction).0.iter().skip(decimals.unsigned_abs() as usize).any(|digit| *digit != b'0')
            }),
            Self::Count(unit) => count_decimals(value).is_some_and(|count| count > unit.ns().ilog10() as i32),
            Self::Replaced => is_finer_than_microseconds(value),
            Self::NoZone => has_zone(value) && parse_instant_us(value, options) != parse_local_us(value, options),
        }
    }

    fn explain(self, target: &TargetColumn, value: &[u8]) -> String {
        let TargetColumn { name, declared, .. } = target;
        let value = show_value(value);
        let flag = self.loss().flag();
        match self {
            Self::NoZone => format!("type {declared} would drop the zone of {value}: use timestamptz, or {flag}"),
            Self::Fraction(NANOS_DECIMALS) | Self::Count(_) => {
                format!("{value} has digits beyond nanoseconds: give the column the type text, or use {flag}")
            }
            Self::Replaced => {
                format!("--time-expression would round {value}: leave out --time to keep the column, or use {flag}")
            }
            Self::Fraction(TIME_DECIMALS) if target.is_instant() && !target.has_modifier => {
                format!("{value} would be rounded to microseconds: add a column {name}_nanos smallint, or use {flag}")
            }
            _ => format!("type {declared} would round {value}: use another type, or {flag}"),
        }
    }
}

/// Whether a time in any spelling has more than six decimals, or is a count since 1970 with a part of a microsecond.
fn is_finer_than_microseconds(time: &[u8]) -> bool {
    if let Some(unit) = parse::<f64>(time).and_then(|count| EpochUnit::of_range(count, count))
        && unit.count_ns(time).is_some_and(|ns| ns % 1000 != 0)
    {
        return true;
    }
    let mut fractions = time.split(|byte| b".,".contains(byte)).skip(1).map(|part| split_digits(part).0);
    fractions.any(|decimals| decimals.iter().skip(TIME_DECIMALS as usize).any(|digit| *digit != b'0'))
}

fn parse_instant_us(time: &[u8], options: &LoadOptions) -> Option<i64> {
    let times = from_text(&SqlType::Timestamptz, time, &options.format).ok()?;
    Some(times.as_primitive::<TimestampMicrosecondType>().value(0))
}
