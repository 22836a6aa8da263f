//! Parses literals of date, time, timestamp and timestamptz.

use super::fast::{self, DayCache};
use super::fields::{self, DateTimeFields, SpecialTime};
use super::{DateTimeError, tokens};
use crate::calendar::{
    DATE_DAYS_MAX, DATE_INFINITY, DATE_NEG_INFINITY, DAYS_MIN, TIMESTAMP_INFINITY, TIMESTAMP_MAX_US, TIMESTAMP_MIN_US,
    TIMESTAMP_NEG_INFINITY, US_PER_SECOND,
};
use crate::error::{ValueError, lossy};
use crate::format::FormatSettings;
use meridian_proto::packed::zoned_time::ZonedTime;
use meridian_proto::sqlstate::DATETIME_FIELD_OVERFLOW;
use meridian_proto::time::US_PER_DAY;

/// Parses a timestamptz, in microseconds since 1970 in UTC.
#[inline]
pub(crate) fn parse_timestamptz(
    input: &[u8],
    format: &FormatSettings,
    cache: &mut DayCache,
) -> Result<i64, ValueError> {
    match fast::read(input, cache) {
        Some(iso) => {
            let east_s = iso.east_s.unwrap_or_else(|| cache.offset_s(iso.local_us, &format.time_zone));
            Ok(iso.local_us - i64::from(east_s) * US_PER_SECOND)
        }
        None => timestamptz_slow(input, format),
    }
}

/// Parses a timestamp, in microseconds since 1970 in local time. A zone in the literal is ignored.
#[inline]
pub(crate) fn parse_timestamp(input: &[u8], format: &FormatSettings, cache: &mut DayCache) -> Result<i64, ValueError> {
    match fast::read(input, cache) {
        Some(iso) => Ok(iso.local_us),
        None => timestamp_slow(input, format),
    }
}

#[cold]
fn timestamptz_slow(input: &[u8], format: &FormatSettings) -> Result<i64, ValueError> {
    const TYPE: &str = "timestamp with time zone";
    let fields = read(input, format).map_err(|fault| fault.into_error(TYPE, input))?;
    if let Some(special) = fields.special {
        return Ok(special_us(special));
    }

    // The local time may lie outside of the range where the time in UTC does not.
    let utc_us = local_us(&fields).and_then(|local_us| {
        let east_s = fields.offset_s(local_us, &format.time_zone);
        local_us.checked_sub(i64::from(east_s) * US_PER_SECOND)
    });
    in_range(utc_us, input)
}

#[cold]
fn timestamp_slow(input: &[u8], format: &FormatSettings) -> Result<i64, ValueError> {
    let fields = read(input, format).map_err(|fault| fault.into_error("timestamp", input))?;
    match fields.special {
        Some(special) => Ok(special_us(special)),
        None => in_range(local_us(&fields), input),
    }
}

fn read(input: &[u8], format: &FormatSettings) -> Result<DateTimeFields, DateTimeError> {
    fields::decode(&tokens::split(input)?, format)
}

fn special_us(special: SpecialTime) -> i64 {
    match special {
        SpecialTime::Epoch => 0,
        SpecialTime::Infinity => TIMESTAMP_INFINITY,
        SpecialTime::NegInfinity => TIMESTAMP_NEG_INFINITY,
    }
}

fn local_us(fields: &DateTimeFields) -> Option<i64> {
    fields.days().checked_mul(US_PER_DAY)?.checked_add(fields.time_us())
}

fn in_range(us: Option<i64>, input: &[u8]) -> Result<i64, ValueError> {
    us.filter(|us| (TIMESTAMP_MIN_US..=TIMESTAMP_MAX_US).contains(us)).ok_or_else(|| {
        ValueError::new(DATETIME_FIELD_OVERFLOW, format!("timestamp out of range: \"{}\"", lossy(input)))
    })
}

/// Parses a date, in days since 1970. A time in the literal is ignored.
pub(crate) fn parse_date(input: &[u8], format: &FormatSettings, cache: &mut DayCache) -> Result<i32, ValueError> {
    if let Some(days) = fast::read_date(input, cache) {
        return Ok(days);
    }
    let fields = read(input, format).map_err(|fault| fault.into_error("date", input))?;
    match fields.special {
        Some(SpecialTime::Epoch) => return Ok(0),
        Some(SpecialTime::Infinity) => return Ok(DATE_INFINITY),
        Some(SpecialTime::NegInfinity) => return Ok(DATE_NEG_INFINITY),
        None => {}
    }
    let days = fields.days();
    let days = i32::try_from(days).ok().filter(|_| (DAYS_MIN..=DATE_DAYS_MAX).contains(&days));
    days.ok_or_else(|| ValueError::new(DATETIME_FIELD_OVERFLOW, format!("date out of range: \"{}\"", lossy(input))))
}

/// Parses a time, in microseconds since midnight, up to and including 24:00. A zone in the literal is ignored.
pub(crate) fn parse_time(input: &[u8], format: &FormatSettings) -> Result<i64, ValueError> {
    if let Some(us) = fast::read_time(input) {
        return Ok(us);
    }
    let fields = tokens::split(input).and_then(|tokens| fields::decode_time(&tokens, format));
    fields.map(|fields| fields.time_us()).map_err(|fault| fault.into_error("time", input))
}

/// Parses a time with a zone. Without a date, the session's zone has the offset of today at that time.
pub(crate) fn parse_timetz(input: &[u8], format: &FormatSettings) -> Result<ZonedTime, ValueError> {
    let rejected = |fault: DateTimeError| fault.into_error("time with time zone", input);
    let fields = tokens::split(input).and_then(|tokens| fields::decode_time(&tokens, format)).map_err(rejected)?;
    let today = || format.time_zone.to_local_us(format.now_us()).div_euclid(US_PER_DAY);
    let (days, local_us) = (if fields.month == 0 { today() } else { fields.days() }, fields.time_us());
    let east_s = fields.offset_s(days.saturating_mul(US_PER_DAY).saturating_add(local_us), &format.time_zone);
    Some(ZonedTime { local_us, east_s })
        .filter(|time| time.has_valid_zone())
        .ok_or_else(|| rejected(DateTimeError::Displacement))
}
