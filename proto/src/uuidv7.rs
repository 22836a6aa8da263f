//! The times of UUIDs of version 7, for hypertables whose time column is a uuid. The time is that of the first 48 bits,
//! which count milliseconds (RFC 9562, section 5.7). A greater uuid never has an earlier time. But many uuids share a
//! time, so times can only rule rows out: they never decide order or equality.

use crate::sqlstate::INVALID_PARAMETER_VALUE;
use crate::{Rejection, TimeUs};

/// Position of the lowest bit of the milliseconds.
const MILLISECONDS_AT: u32 = 80;
const MILLISECONDS_MAX: i64 = (1 << 48) - 1;
/// The bits of the version and the variant, and their values in version 7.
const KIND_MASK: u128 = (0xf << 76) | (0b11 << 62);
const KIND: u128 = (7 << 76) | (0b10 << 62);

/// A uuid of any version. Its order is that of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uuid(pub u128);

impl Uuid {
    /// `None` unless there are 16 bytes.
    #[must_use]
    pub fn of_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(u128::from_be_bytes).map(Self)
    }

    #[must_use]
    pub fn bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The least uuid whose time is not before `time`. After all times it is the greatest uuid, which has no version.
    #[must_use]
    pub fn least_at(time: TimeUs) -> Self {
        let milliseconds = time.0.max(0).saturating_add(999) / 1000;
        Self(if milliseconds > MILLISECONDS_MAX { u128::MAX } else { (milliseconds as u128) << MILLISECONDS_AT })
    }

    /// The greatest uuid whose time is not after `time`. Before all times it is the least uuid, which has no version.
    #[must_use]
    pub fn greatest_at(time: TimeUs) -> Self {
        match Self::least_at(TimeUs(time.0.saturating_add(1))) {
            Self(u128::MAX) => Self(u128::MAX),
            Self(next) => Self(next.saturating_sub(1)),
        }
    }

    /// The time in the first bits, whatever the version.
    #[must_use]
    pub fn time(self) -> TimeUs {
        TimeUs((self.0 >> MILLISECONDS_AT) as i64 * 1000)
    }

    /// The latest time of the uuids of version 7 that are not greater than this one.
    #[must_use]
    pub fn time_upto(self) -> TimeUs {
        let is_before_all = self.0 % (1 << MILLISECONDS_AT) < KIND;
        TimeUs(self.time().0 - if is_before_all { 1000 } else { 0 })
    }

    /// The time of a row that has this uuid in its time column.
    ///
    /// # Errors
    /// 22023 for another version, whose first bits would scatter rows over countless chunks.
    pub fn checked_time(self, column: &str) -> Result<TimeUs, Rejection> {
        if self.0 & KIND_MASK == KIND {
            return Ok(self.time());
        }
        let digits = format!("{:032x}", self.0);
        let text = [0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]).join("-");
        let message = format!("{text} in the time column \"{column}\" is not a version 7 UUID");
        Err(Rejection::Statement { sqlstate: INVALID_PARAMETER_VALUE.to_owned(), message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 9562, appendix A.6.
    const EXAMPLE: Uuid = Uuid(0x017f22e2_79b0_7cc3_98c4_dc0c0c07398f);
    const TIME: TimeUs = TimeUs(1_645_557_742_000_000);

    #[test]
    fn a_uuid_lies_between_the_ends_of_its_millisecond() {
        assert_eq!(EXAMPLE.checked_time("id").unwrap(), TIME);
        assert!(Uuid::least_at(TIME) < EXAMPLE && EXAMPLE < Uuid::greatest_at(TIME));
        assert!(Uuid::greatest_at(TimeUs(TIME.0 - 1)) < EXAMPLE && EXAMPLE < Uuid::least_at(TimeUs(TIME.0 + 1)));
        assert_eq!((Uuid::least_at(TIME).time(), Uuid::greatest_at(TIME).time()), (TIME, TIME));
    }

    #[test]
    fn times_beyond_all_uuids_give_the_outermost() {
        for end in [Uuid::least_at, Uuid::greatest_at] {
            assert_eq!((end(TimeUs::NEG_INFINITY), end(TimeUs::INFINITY)), (Uuid(0), Uuid(u128::MAX)));
        }
    }

    #[test]
    fn below_the_first_uuid_of_a_millisecond_all_are_earlier() {
        let first = Uuid::least_at(TIME).0 | KIND;
        assert_eq!((Uuid(first).time_upto(), Uuid(first - 1).time_upto()), (TIME, TimeUs(TIME.0 - 1000)));
    }

    #[test]
    fn other_versions_and_variants_have_no_time() {
        for other in [EXAMPLE.0 ^ (3 << 76), EXAMPLE.0 ^ (1 << 63), 0, u128::MAX] {
            assert!(Uuid(other).checked_time("id").is_err());
        }
    }
}
