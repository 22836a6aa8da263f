//! PostgreSQL's formats of values, to and from Arrow.
//!
//! Each SQL type has a text and a binary form, and clients send and expect both. [`builder::ColumnBuilder`] reads
//! values into Arrow arrays. [`encoder::ValueEncoder`] writes them from Arrow arrays, with a single enum match per
//! value. [`copy`] combines values into COPY's three formats. Output, accepted input and errors are those of PostgreSQL
//! 15.
//!
//! Modules in order; each uses only those above it.

pub mod calendar;
pub mod error;

mod abbreviations;
pub mod date_style;
mod interval_style;
pub mod encoding;

pub mod format;

mod types;
mod datetime;

pub mod encoder;
pub mod builder;
pub mod records;

pub mod data_row;

pub mod copy;

#[doc(hidden)]
pub mod arbitrary;

pub use abbreviations::DynamicAbbreviation;
pub use arrow::datatypes::IntervalMonthDayNano;
pub use builder::{ColumnBuilder, from_binary, from_text};
pub use data_row::{ColumnWriter, DataRowWriter};
pub use date_style::DateStyle;
pub use datetime::{parse_interval, with_fields};
pub use encoder::ValueEncoder;
pub use encoding::TextEncoding;
pub use error::ValueError;
pub use format::{ByteaOutput, FormatSettings};
pub use interval_style::IntervalStyle;
pub use meridian_proto::zone::TimeZone;
pub use records::to_text;
pub use types::array::{parse as split_array, write_binary_head as write_array_head};
pub use types::bits::check_length as check_bit_length;
pub use types::jsonb::write_string as write_json_string;
pub use types::numeric::rescale as rescale_numeric;
pub use types::record::parse as split_record;
pub use types::string::fit_length;
