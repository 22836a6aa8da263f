//! Type modifiers, the parts of a column's type beyond its representation: the digits of `timestamp(3)`, the fields of
//! `interval day to second`, the limits of `numeric(50,2)`, or the name, enum or domain that it is. Arrow's types and
//! the formats on disk do not have this. A value is rounded or cut when it is converted to such a type, as PostgreSQL
//! does (`AdjustTimestampForTypmod` and similar functions).

use std::borrow::Cow;

use arrow::datatypes::{Field, IntervalMonthDayNano};

use crate::packed::PackedType;
use crate::time::POSTGRES_EPOCH_US;
pub use crate::types::ARRAY_OID_BIT;
use crate::types::{NUMERIC_DIGITS_MAX, SQL_TYPE_KEY, SqlType};

/// Key of the Arrow field metadata that holds a type modifier.
pub const MODIFIER_KEY: &str = "meridian.modifier";
/// Key of the Arrow field metadata that holds the OID of a column's domain.
pub const DOMAIN_KEY: &str = "meridian.domain";

/// Most bytes of a name.
pub const NAME_BYTES_MAX: usize = 63;
/// Most digits of a second's fraction.
pub const DIGITS_MAX: u8 = 6;

const US_PER_HOUR: i64 = 3_600_000_000;
const US_PER_MINUTE: i64 = 60_000_000;
/// PostgreSQL's values for unlimited fields and unlimited digits.
const ALL_FIELDS: i32 = 0x7fff;
const ALL_DIGITS: i32 = 0xffff;
/// OID of the type `name`, which stands for its modifier in the catalog.
const NAME_OID: i32 = 19;
/// The bits of a numeric's `atttypmod` that hold its scale, and the number that PostgreSQL adds to the whole.
const SCALE_BITS: i32 = 0x7ff;
const HEADER: i32 = 4;

/// The values that a column takes, among those of the type in which they are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TypeModifier {
    /// Digits of the second's fraction: `timestamp(p)`, `time(p)`.
    Digits(u8),
    /// Labels of an enum type, or strings of a composite type. The OID is that of the column's type, so for arrays it
    /// has [`ARRAY_OID_BIT`].
    UserType(u32),
    /// Strings of the type `name`.
    Name,
    /// Limits that no decimal of 128 bits has.
    Numeric {
        precision: u16,
        scale: i16,
    },
    /// A domain, or with [`ARRAY_OID_BIT`] an array of one. The other fields tell the modifier of its base type,
    /// which [`Self::base`] returns.
    Domain {
        oid: u32,
        typmod: Option<i32>,
        type_oid: Option<u32>,
    },
    Interval {
        fields: Option<IntervalFieldSet>,
        digits: Option<u8>,
    },
}

/// Fields of an interval, from the largest to the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IntervalFieldSet {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    YearToMonth,
    DayToHour,
    DayToMinute,
    DayToSecond,
    HourToMinute,
    HourToSecond,
    MinuteToSecond,
}

use IntervalFieldSet::{
    Day, DayToHour, DayToMinute, DayToSecond, Hour, HourToMinute, HourToSecond, Minute, MinuteToSecond, Month, Second,
    Year, YearToMonth,
};

/// Name and PostgreSQL's bits of each set of fields.
const FIELDS: [(IntervalFieldSet, &str, i32); 13] = [
    (Year, "year", 1 << 2),
    (Month, "month", 1 << 1),
    (Day, "day", 1 << 3),
    (Hour, "hour", 1 << 10),
    (Minute, "minute", 1 << 11),
    (Second, "second", 1 << 12),
    (YearToMonth, "year to month", 1 << 2 | 1 << 1),
    (DayToHour, "day to hour", 1 << 3 | 1 << 10),
    (DayToMinute, "day to minute", 1 << 3 | 1 << 10 | 1 << 11),
    (DayToSecond, "day to second", 1 << 3 | 1 << 10 | 1 << 11 | 1 << 12),
    (HourToMinute, "hour to minute", 1 << 10 | 1 << 11),
    (HourToSecond, "hour to second", 1 << 10 | 1 << 11 | 1 << 12),
    (MinuteToSecond, "minute to second", 1 << 11 | 1 << 12),
];

impl IntervalFieldSet {
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        FIELDS.iter().find(|(_, known, _)| name.eq_ignore_ascii_case(known)).map(|(fields, ..)| *fields)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        self.entry().1
    }

    fn entry(self) -> (Self, &'static str, i32) {
        FIELDS[self as usize]
    }

    /// The unit of a number without one: the smallest field.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Year => "year",
            Month | YearToMonth => "month",
            Day => "day",
            Hour | DayToHour => "hour",
            Minute | DayToMinute | HourToMinute => "minute",
            Second | DayToSecond | HourToSecond | MinuteToSecond => "second",
        }
    }

    /// The interval without the fields that are smaller than these.
    fn cut(self, interval: IntervalMonthDayNano) -> IntervalMonthDayNano {
        let IntervalMonthDayNano { months, days, nanoseconds } = interval;
        let time = |us: i64| nanoseconds / (us * 1000) * (us * 1000);
        let (months, days, nanoseconds) = match self {
            Year => (months / 12 * 12, 0, 0),
            Month | YearToMonth => (months, 0, 0),
            Day => (months, days, 0),
            Hour | DayToHour => (months, days, time(US_PER_HOUR)),
            Minute | DayToMinute | HourToMinute => (months, days, time(US_PER_MINUTE)),
            Second | DayToSecond | HourToSecond | MinuteToSecond => (months, days, nanoseconds),
        };
        IntervalMonthDayNano { months, days, nanoseconds }
    }
}

impl TypeModifier {
    /// The modifier of a column whose type is a domain.
    #[must_use]
    pub fn of_domain(oid: u32, base: Option<Self>) -> Self {
        let typmod = base.map(Self::typmod).filter(|typmod| *typmod >= 0);
        Self::Domain { oid, typmod, type_oid: base.and_then(Self::type_oid) }
    }

    /// The modifier of a numeric; `None` if a decimal holds its values.
    #[must_use]
    pub fn of_numeric(precision: u16, scale: i16) -> Option<Self> {
        let is_decimal = precision <= NUMERIC_DIGITS_MAX.into() && (0..=precision.cast_signed()).contains(&scale);
        (!is_decimal).then_some(Self::Numeric { precision, scale })
    }

    /// The modifier without the domain.
    #[must_use]
    pub fn base(self, sql_type: &SqlType) -> Option<Self> {
        if let Self::Domain { typmod, .. } = self { Self::of_typmod(sql_type, typmod?) } else { Some(self) }
    }

    #[must_use]
    pub fn domain_oid(self) -> Option<u32> {
        if let Self::Domain { oid, .. } = self { Some(oid) } else { None }
    }

    /// PostgreSQL's `atttypmod`. The catalog stores this number, so names and enums have their OIDs for one.
    #[must_use]
    pub fn typmod(self) -> i32 {
        match self {
            Self::Digits(digits) => digits.into(),
            Self::UserType(oid) => oid.cast_signed(),
            Self::Name => NAME_OID,
            Self::Numeric { precision, scale } => {
                ((i32::from(precision) << 16) | (i32::from(scale) & SCALE_BITS)) + HEADER
            }
            Self::Domain { typmod, .. } => typmod.unwrap_or(-1),
            Self::Interval { fields, digits } => {
                let fields = fields.map_or(ALL_FIELDS, |fields| fields.entry().2);
                (fields << 16) | digits.map_or(ALL_DIGITS, i32::from)
            }
        }
    }

    /// The modifier of a type with this `atttypmod`; `None` if it is invalid.
    #[must_use]
    pub fn of_typmod(sql_type: &SqlType, typmod: i32) -> Option<Self> {
        let digits = |digits: i32| u8::try_from(digits).ok().filter(|digits| *digits <= DIGITS_MAX);
        match sql_type {
            SqlType::Numeric(None) if typmod >= HEADER => {
                let (precision, scale) = numeric_limits(typmod);
                Self::of_numeric(precision, scale)
            }
            SqlType::Array(element) if element.stored() == SqlType::Text => Self::of_typmod(&SqlType::Text, typmod),
            SqlType::Record(_) => Self::of_typmod(&SqlType::Text, typmod),
            SqlType::Text if typmod == NAME_OID => Some(Self::Name),
            SqlType::Timestamp | SqlType::Timestamptz | SqlType::Time | SqlType::Packed(PackedType::Timetz) => {
                digits(typmod).map(Self::Digits)
            }
            SqlType::Text => u32::try_from(typmod).ok().filter(|oid| *oid >= crate::FIRST_OID).map(Self::UserType),
            SqlType::Interval => {
                let (bits, rest) = (typmod >> 16, typmod & ALL_DIGITS);
                let found = FIELDS.iter().find(|(.., known)| *known == bits).map(|(fields, ..)| *fields);
                if found.is_none() && bits != ALL_FIELDS {
                    return None;
                }
                let digits = if rest == ALL_DIGITS { None } else { Some(digits(rest)?) };
                Some(Self::Interval { fields: found, digits })
            }
            _ => None,
        }
    }

    /// The name of the type with its modifier, as PostgreSQL's `format_type` returns it.
    #[must_use]
    pub fn type_name(self, sql_type: &SqlType) -> String {
        let name = sql_type.to_string();
        match self {
            Self::UserType(_) => name,
            Self::Name => name.replace("text", "name"),
            Self::Numeric { precision, scale } => format!("{name}({precision},{scale})"),
            Self::Domain { .. } => self.base(sql_type).map_or(name, |base| base.type_name(sql_type)),
            Self::Digits(digits) => match name.split_once(' ') {
                Some((base, rest)) => format!("{base}({digits}) {rest}"),
                None => format!("{name}({digits})"),
            },
            Self::Interval { fields, digits } => {
                let fields = fields.map_or(String::new(), |fields| format!(" {}", fields.name()));
                let digits = digits.map_or(String::new(), |digits| format!("({digits})"));
                format!("{name}{fields}{digits}")
            }
        }
    }

    /// The field with this modifier in its metadata.
    #[must_use]
    pub fn mark(self, field: Field) -> Field {
        let sql_type = SqlType::of_field(&field).unwrap_or(SqlType::Text);
        let metadata = match self.base(&sql_type) {
            Some(Self::Name) => field.metadata().clone().with(SQL_TYPE_KEY, Self::Name.type_name(&sql_type)),
            Some(base) => field.metadata().clone().with(MODIFIER_KEY, base.typmod().to_string()),
            None => field.metadata().clone(),
        };
        let metadata =
            self.domain_oid().into_iter().fold(metadata, |known, oid| known.with(DOMAIN_KEY, oid.to_string()));
        field.with_metadata(metadata)
    }

    /// The modifier in a field's metadata. For a domain it is that of the base type.
    #[must_use]
    pub fn of_field(field: &Field) -> Option<Self> {
        let typmod = field.metadata().get(MODIFIER_KEY)?.parse().ok()?;
        Self::of_typmod(&SqlType::of_field(field)?, typmod)
    }

    /// OID of the enum or composite type, or of its arrays.
    #[must_use]
    pub fn type_oid(self) -> Option<u32> {
        match self {
            Self::UserType(oid) => Some(oid),
            Self::Domain { type_oid, .. } => type_oid,
            _ => None,
        }
    }

    fn digits(self) -> Option<u8> {
        match self {
            Self::Digits(digits) => Some(digits),
            Self::Interval { digits, .. } => digits,
            _ => None,
        }
    }

    /// Rounds a timestamp to the modifier's digits; infinities stay. Halves are rounded away from PostgreSQL's epoch,
    /// the year 2000.
    #[must_use]
    pub fn round_timestamp(self, us: i64) -> Option<i64> {
        let Some(digits) = self.digits() else { return Some(us) };
        if us == i64::MIN || us == i64::MAX {
            return Some(us);
        }
        round(us.checked_sub(POSTGRES_EPOCH_US)?, digits)?.checked_add(POSTGRES_EPOCH_US)
    }

    /// Rounds a time of day to the modifier's digits.
    #[must_use]
    pub fn round_time(self, us: i64) -> Option<i64> {
        self.digits().map_or(Some(us), |digits| round(us, digits))
    }

    /// Rounds an interval, and cuts off the fields that the modifier leaves out.
    #[must_use]
    pub fn round_interval(self, interval: IntervalMonthDayNano) -> Option<IntervalMonthDayNano> {
        let cut = match self {
            Self::Interval { fields: Some(fields), .. } => fields.cut(interval),
            _ => interval,
        };
        let Some(digits) = self.digits() else { return Some(cut) };
        let nanoseconds = round(cut.nanoseconds / 1000, digits)?.checked_mul(1000)?;
        Some(IntervalMonthDayNano { nanoseconds, ..cut })
    }

    /// The text of an interval. A number without a unit gets the modifier's unit.
    #[must_use]
    pub fn with_unit<'a>(self, text: &'a str) -> Cow<'a, str> {
        match self {
            Self::Interval { fields: Some(fields), .. } if text.trim().parse::<f64>().is_ok() => {
                Cow::Owned(format!("{text} {}", fields.unit()))
            }
            _ => Cow::Borrowed(text),
        }
    }
}

/// Precision and scale in the `atttypmod` of a numeric.
#[must_use]
pub fn numeric_limits(typmod: i32) -> (u16, i16) {
    let packed = typmod - HEADER;
    // The scale has 11 bits, the highest of which is its sign.
    ((packed >> 16) as u16, ((packed << 5) as i16) >> 5)
}

/// A text as a name, which is cut silently.
#[must_use]
pub fn cut_name(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}

/// To the nearest, halves away from zero.
fn round(us: i64, digits: u8) -> Option<i64> {
    let unit = 10_i64.pow(u32::from(DIGITS_MAX.saturating_sub(digits)));
    let half = unit / 2;
    Some(if us >= 0 {
        us.checked_add(half)? / unit * unit
    } else {
        -(us.checked_neg()?.checked_add(half)? / unit * unit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(fields: Option<IntervalFieldSet>, digits: Option<u8>) -> TypeModifier {
        TypeModifier::Interval { fields, digits }
    }

    #[test]
    fn modifiers_are_postgresqls_numbers() {
        let check = |sql_type: &SqlType, modifier: TypeModifier, typmod: i32, name: &str| {
            assert_eq!((modifier.typmod(), modifier.type_name(sql_type).as_str()), (typmod, name));
            assert_eq!(TypeModifier::of_typmod(sql_type, typmod), Some(modifier));
            assert_eq!(TypeModifier::of_field(&modifier.mark(sql_type.field("c", true))), Some(modifier));
        };
        check(&SqlType::Timestamp, TypeModifier::Digits(3), 3, "timestamp(3) without time zone");
        check(&SqlType::Timestamptz, TypeModifier::Digits(6), 6, "timestamp(6) with time zone");
        check(&SqlType::Time, TypeModifier::Digits(0), 0, "time(0) without time zone");
        check(&SqlType::Interval, interval(None, Some(3)), 2_147_418_115, "interval(3)");
        check(&SqlType::Interval, interval(Some(YearToMonth), None), 458_751, "interval year to month");
        check(&SqlType::Interval, interval(Some(DayToSecond), Some(2)), 470_286_338, "interval day to second(2)");
        check(&SqlType::Numeric(None), TypeModifier::Numeric { precision: 50, scale: 2 }, 3_276_806, "numeric(50,2)");
        check(&SqlType::Numeric(None), TypeModifier::Numeric { precision: 2, scale: -3 }, 133_121, "numeric(2,-3)");
        for (fields, name, _) in FIELDS {
            assert_eq!((IntervalFieldSet::parse(name), fields.entry().0), (Some(fields), fields), "{name}");
        }
        assert_eq!(TypeModifier::of_typmod(&SqlType::Timestamp, 7), None);
        assert_eq!(TypeModifier::of_typmod(&SqlType::Text, 3), None);
    }

    #[test]
    fn times_are_rounded_away_from_the_year_2000() {
        let check = |digits, us: i64, expected: i64| {
            let rounded = TypeModifier::Digits(digits).round_timestamp(us + POSTGRES_EPOCH_US);
            assert_eq!(rounded, Some(expected + POSTGRES_EPOCH_US), "{us} to {digits} digits");
        };
        check(3, 1_234_500, 1_235_000);
        check(3, 1_234_499, 1_234_000);
        check(0, -500_000, -1_000_000);
        check(6, 123_457, 123_457);
        assert_eq!(TypeModifier::Digits(0).round_timestamp(i64::MAX), Some(i64::MAX));
        assert_eq!(TypeModifier::Digits(1).round_time(86_399_960_000), Some(86_400_000_000));
    }

    #[test]
    fn intervals_are_truncated_to_their_fields() {
        let ns = |hours: i64, minutes: i64, us: i64| ((hours * 60 + minutes) * 60_000_000 + us) * 1000;
        let whole = IntervalMonthDayNano::new(14, 3, ns(4, 5, 6_789_123));
        let check = |modifier: TypeModifier, months, days, nanoseconds| {
            let expected = IntervalMonthDayNano::new(months, days, nanoseconds);
            assert_eq!(modifier.round_interval(whole), Some(expected), "{modifier:?}");
        };
        check(interval(Some(Year), None), 12, 0, 0);
        check(interval(Some(YearToMonth), None), 14, 0, 0);
        check(interval(Some(Day), None), 14, 3, 0);
        check(interval(Some(DayToHour), None), 14, 3, ns(4, 0, 0));
        check(interval(Some(HourToMinute), None), 14, 3, ns(4, 5, 0));
        check(interval(Some(Second), Some(1)), 14, 3, ns(4, 5, 6_800_000));
        check(interval(None, Some(0)), 14, 3, ns(4, 5, 7_000_000));
        assert_eq!(interval(Some(HourToMinute), None).with_unit("90"), "90 minute");
        assert_eq!(interval(Some(HourToMinute), None).with_unit("1:30"), "1:30");
    }
}
