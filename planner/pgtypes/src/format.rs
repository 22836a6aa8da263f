//! The session settings for writing values and for reading ambiguous ones.

use meridian_proto::zone::TimeZone;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::date_style::DateStyle;
use crate::interval_style::IntervalStyle;

/// The session settings that determine the form of values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatSettings {
    pub time_zone: TimeZone,
    pub date_style: DateStyle,
    pub interval_style: IntervalStyle,
    /// Above 0: the shortest text that is read back as the same float. Otherwise the number of digits relative to 15 (6
    /// for real).
    pub extra_float_digits: i32,
    pub bytea_output: ByteaOutput,
    /// Start of the transaction in microseconds since 1970, to which `now` and `today` refer. `None` for the wall
    /// clock.
    pub now_us: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ByteaOutput {
    #[default]
    Hex,
    Escape,
}

/// PostgreSQL's defaults, in UTC.
impl Default for FormatSettings {
    fn default() -> Self {
        Self {
            time_zone: TimeZone::utc(),
            date_style: DateStyle::default(),
            interval_style: IntervalStyle::default(),
            extra_float_digits: 1,
            bytea_output: ByteaOutput::Hex,
            now_us: None,
        }
    }
}

impl FormatSettings {
    pub(crate) fn now_us(&self) -> i64 {
        self.now_us.unwrap_or_else(|| {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            i64::try_from(since.as_micros()).unwrap_or(i64::MAX - 1)
        })
    }
}
