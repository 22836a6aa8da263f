//! Which part of a plan runs where. A `table` is scanned by a `remote_scan` over the chunks that `prune` leaves, and
//! `rules` move operators into its fragment. Large parts of the rest become the stages of a `shuffle`. `explain` prints
//! the result. This crate knows no SQL text.
//!
//! Modules in order; each uses only those above it.

pub mod operators;
pub mod prune;
mod gathered;
mod wide_limits;
mod later_schemas;
mod waves;
pub mod source;
pub mod query_source;
pub mod statistics;
mod yielding;
pub mod remote_scan;
pub mod keyed;
pub mod maintenance;
pub mod analyze;
pub mod table;
pub mod keyed_join;
pub mod side;
mod dense_keys;
mod sort_merge;
mod spilling_join;
mod order_numbers;
mod range_index;
mod range_join;
pub mod estimate;
pub mod aggregates;
pub mod rules;
pub mod latest_time;
pub mod time_selection;
pub mod look_up;
pub mod rounds;
mod long_top;
mod number_sort;
mod run_merge;
mod subtotals;
mod many_groups;
pub mod heavy;
pub mod shuffle;
mod timing;
pub mod joins;
pub mod explain;
pub mod strings;
