//! Writes year, era and time of day, the parts that all styles of dates and times share.

use bytes::BufMut;

use crate::calendar::US_PER_SECOND;
use crate::types::integer::{write_two, write_u64};

/// Writes a year without its era. Returns whether it is before Christ.
pub(super) fn write_year(year: i64, out: &mut impl BufMut) -> bool {
    let shown = if year > 0 { year } else { 1 - year }.unsigned_abs();
    if shown < 10_000 {
        write_two((shown / 100) as u32, out);
        write_two((shown % 100) as u32, out);
    } else {
        write_u64(shown, out);
    }
    year <= 0
}

pub(super) fn write_era(is_bc: bool, out: &mut impl BufMut) {
    if is_bc {
        out.put_slice(b" BC");
    }
}

/// Writes a time of day, up to 24:00.
pub(crate) fn write_time(us: i64, out: &mut impl BufMut) {
    let seconds = us / US_PER_SECOND;
    write_two((seconds / 3600) as u32, out);
    out.put_u8(b':');
    write_two((seconds / 60 % 60) as u32, out);
    out.put_u8(b':');
    write_two((seconds % 60) as u32, out);
    write_fraction(us % US_PER_SECOND, out);
}

pub(super) fn write_fraction(us: i64, out: &mut impl BufMut) {
    if us == 0 {
        return;
    }
    let mut digits = [b'.'; 7];
    let (mut rest, mut end) = (us, 7);
    for place in (1..7).rev() {
        digits[place] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    while digits[end - 1] == b'0' {
        end -= 1;
    }
    out.put_slice(&digits[..end]);
}
