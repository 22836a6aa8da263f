//! Dates, times, timestamps and intervals in text and binary form.
//!
//! Parsing follows "Date/Time Input Interpretation" in PostgreSQL's manual (appendix B). A literal is split into
//! tokens. The meaning of each token depends on those before it, and at the end the parts must be complete. Nearly all
//! input has the ISO form, which [`fast`] parses directly.

mod fast;
mod words;
mod tokens;
mod fields;
mod interval_parts;
mod iso_interval;
mod interval;
mod read;
mod written_parts;
mod styled;
mod write;

pub(crate) use fast::DayCache;
pub use interval::{parse_interval, with_fields};

pub(crate) use read::{parse_date, parse_time, parse_timestamp, parse_timestamptz, parse_timetz};
pub(crate) use write::{
    RecentHour, interval_us, write_date, write_interval, write_offset, write_timestamp, write_timestamptz,
};
pub(crate) use written_parts::write_time;

use meridian_proto::sqlstate::{
    DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, INVALID_DATETIME_FORMAT, INVALID_PARAMETER_VALUE,
    INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
};

use crate::error::{ValueError, lossy};

/// Why a literal is rejected. With the type and the literal it becomes a [`ValueError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DateTimeError {
    Syntax,
    Overflow,
    /// Month or day out of range. They may be in another order than DateStyle says.
    MonthOrDay,
    Displacement,
    /// The name of a zone that does not exist.
    Zone(String),
}

impl DateTimeError {
    pub(crate) fn into_error(self, type_name: &str, input: &[u8]) -> ValueError {
        let input = lossy(input);
        let overflow = |code| ValueError::new(code, format!("date/time field value out of range: \"{input}\""));
        match self {
            Self::Syntax => ValueError::new(
                INVALID_DATETIME_FORMAT,
                format!("invalid input syntax for type {type_name}: \"{input}\""),
            ),
            Self::Overflow if type_name == "interval" => {
                ValueError::new(INTERVAL_FIELD_OVERFLOW, format!("interval field value out of range: \"{input}\""))
            }
            Self::Overflow => overflow(DATETIME_FIELD_OVERFLOW),
            Self::MonthOrDay => {
                overflow(DATETIME_FIELD_OVERFLOW).with_hint("Perhaps you need a different \"datestyle\" setting.")
            }
            Self::Displacement => ValueError::new(
                INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{input}\""),
            ),
            Self::Zone(name) => {
                ValueError::new(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"))
            }
        }
    }
}
