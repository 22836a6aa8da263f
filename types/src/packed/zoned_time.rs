//! time with time zone. Two values are equal only if their zones are, too.
//!
//! ```text
//! | microseconds since midnight in UTC: 8 bytes | seconds west of UTC: 4 bytes |
//! ```
//!
//! Both numbers are big endian, with their sign bits inverted. The first may lie outside of the day.

use super::{of_sorted_bytes, sorted_bytes};
use crate::time::{US_PER_DAY, US_PER_SECOND};

/// PostgreSQL's limit for the offset of a zone, exclusive.
const OFFSET_LIMIT_S: u32 = 16 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZonedTime {
    /// Up to and including 24:00.
    pub local_us: i64,
    pub east_s: i32,
}

impl ZonedTime {
    /// The time of day at a point in time, or at any other distance from a midnight in UTC.
    #[must_use]
    pub fn of_utc(utc_us: i64, east_s: i32) -> Self {
        let local_us = utc_us.rem_euclid(US_PER_DAY) + i64::from(east_s) * US_PER_SECOND;
        Self { local_us: local_us.rem_euclid(US_PER_DAY), east_s }
    }

    #[must_use]
    pub fn has_valid_zone(self) -> bool {
        self.east_s.unsigned_abs() < OFFSET_LIMIT_S
    }

    #[must_use]
    pub fn utc_us(self) -> i64 {
        self.local_us - i64::from(self.east_s) * US_PER_SECOND
    }

    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [&sorted_bytes(self.utc_us())[..], &(self.east_s.wrapping_neg() ^ i32::MIN).to_be_bytes()].concat()
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (utc, west) = bytes.split_first_chunk()?;
        let east_s = (i32::from_be_bytes(west.try_into().ok()?) ^ i32::MIN).checked_neg()?;
        let local_us = of_sorted_bytes(*utc).checked_add(i64::from(east_s) * US_PER_SECOND)?;
        (0..=US_PER_DAY).contains(&local_us).then_some(Self { local_us, east_s })
    }
}
