//! Moves large joins, groups, windows and sorts from the gateway to all data nodes (R72).
//!
//! `place` finds the largest parts of a plan that are worth it by their `sizes`. `spread` rebuilds such a part as the
//! operators of one lane, with a shuffle wherever rows must meet. A `gather` takes the part's place. It cuts these
//! operators into `stages`, and on each data node `lanes` runs them. The lanes of an INSERT end in a `sink`.
//!
//! Modules in order; each uses only those above it.

mod input;
mod messages;
mod sink;
mod lanes;
mod nodes;
mod sizes;
mod orders;
mod spread;
mod stages;
mod gather;
mod place;

use meridian_planner_base::settings::SessionSettings;
pub use meridian_planner_exchange::RoleLimit;

pub(crate) use self::gather::GatherExec;
pub(crate) use self::input::{InputKind, StageInputExec};
pub use self::lanes::stage_service;
pub use self::nodes::can_shuffle;
pub use self::place::reads_many_rows;
pub(crate) use self::place::{may_spread, pick_left_rows_max, shuffled, shuffled_into};
pub use self::sink::{RowSink, next_portions};
pub(crate) use self::sink::{with_portion_column, without_portions};
pub use self::sizes::await_statistics;
pub(crate) use self::stages::PlannedStage;

/// The number of rows above which work is shuffled; `None` if the session has turned shuffles off.
#[must_use]
pub fn threshold_of(settings: &SessionSettings) -> Option<usize> {
    settings.is_on("meridian.enable_shuffle").then(|| settings.number("meridian.shuffle_threshold") as usize)
}
