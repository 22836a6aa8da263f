//! Functions of dates, times and intervals.
//!
//! Modules in order; each uses only those above it.

pub mod intervals;
pub mod ages;
pub mod dates;
mod units;
pub mod parts;
pub mod make;
pub mod modifiers;
pub mod overlaps;
pub mod times;
pub mod truncate;
