//! Gap filling: adds a row for each bucket that a group does not have. The input is sorted by group and time, so that
//! one batch is held at a time, however long the range is.

mod filling;
mod steps;
mod columns;
mod filler;
mod operator;
pub(crate) mod message;

pub use filling::{FillBound, FillLookup, FillMethod, GapFillSpec};
pub use operator::{GapFillExec, GapFillSettings};
