//! SQL's value types, independent of the catalog and of the messages between nodes. `types` and `modifier` describe
//! a column's type. `numeric` and `packed` hold values as byte strings. `calendar`, `time` and `zone` have the
//! arithmetic of times. `collation` has the order and the letters of strings. `sqlstate` names the codes of errors.
//! `slices` measures and cuts columns of values. `arrays` has the dimensions of SQL's arrays.
//!
//! Modules in order; each uses only those above it.

pub mod bytea;
pub mod calendar;
pub mod time;
pub mod sqlstate;
pub mod nan;
pub mod numeric;
pub mod collation;
pub mod packed;
pub mod types;
pub mod modifier;
pub mod zone;
pub mod slices;
pub mod arrays;

pub use time::{TimeRange, TimeUs};
pub use types::{FIRST_OID, SqlType};
