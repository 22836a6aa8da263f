//! Writes dates and timestamps in the styles of DateStyle other than ISO.

use bytes::BufMut;
use meridian_proto::time::US_PER_DAY;

use super::written_parts::{write_era, write_time, write_year};
use crate::calendar;
use crate::date_style::{DateForm, DateStyle};
use crate::types::integer::write_two;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// Weekdays, beginning with that of 1 January 1970.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
/// Most letters of a zone's abbreviation that are written.
const ZONE_LETTERS_MAX: usize = 10;

/// Writes a date without a time.
pub(super) fn write_date(days: i64, style: DateStyle, out: &mut impl BufMut) {
    let is_bc = write_numbers(days, style, out);
    write_era(is_bc, out);
}

/// Writes a local time. `zone`: the abbreviation after a timestamptz.
pub(super) fn write_timestamp(local_us: i128, zone: Option<&str>, style: DateStyle, out: &mut impl BufMut) {
    let us_per_day = i128::from(US_PER_DAY);
    // The number of days fits an i64 for any `i64` of microseconds with an offset.
    let (days, us_of_day) = (local_us.div_euclid(us_per_day) as i64, local_us.rem_euclid(us_per_day) as i64);
    let is_bc = if style.form == DateForm::Postgres {
        write_words(days, style, out);
        write_time(us_of_day, out);
        out.put_u8(b' ');
        write_year(calendar::date_of(days).0, out)
    } else {
        let is_bc = write_numbers(days, style, out);
        out.put_u8(b' ');
        write_time(us_of_day, out);
        is_bc
    };
    if let Some(zone) = zone {
        out.put_u8(b' ');
        out.put_slice(&zone.as_bytes()[..zone.len().min(ZONE_LETTERS_MAX)]);
    }
    write_era(is_bc, out);
}

/// Writes a date in numbers, such as `31/12/2024`. Returns whether the year is before Christ.
fn write_numbers(days: i64, style: DateStyle, out: &mut impl BufMut) -> bool {
    let (year, month, day) = calendar::date_of(days);
    let (mark, is_day_first) = match style.form {
        DateForm::German => (b'.', true),
        DateForm::Sql => (b'/', style.is_day_first()),
        DateForm::Postgres | DateForm::Iso => (b'-', style.is_day_first()),
    };
    let (first, second) = if is_day_first { (day, month) } else { (month, day) };
    write_two(first, out);
    out.put_u8(mark);
    write_two(second, out);
    out.put_u8(mark);
    write_year(year, out)
}

/// Writes `Tue Dec 31 `.
fn write_words(days: i64, style: DateStyle, out: &mut impl BufMut) {
    let (_, month, day) = calendar::date_of(days);
    out.put_slice(WEEKDAYS[days.rem_euclid(7) as usize].as_bytes());
    out.put_u8(b' ');
    let month = MONTHS[month as usize - 1].as_bytes();
    if style.is_day_first() {
        write_two(day, out);
        out.put_u8(b' ');
        out.put_slice(month);
    } else {
        out.put_slice(month);
        out.put_u8(b' ');
        write_two(day, out);
    }
    out.put_u8(b' ');
}
