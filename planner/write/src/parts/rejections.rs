//! Errors of single rows, which a loader may skip.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::RAISE_EXCEPTION;

/// A skipped row, by its position in the batch.
pub type RejectedPoint = (usize, SqlError);

/// Whether an error is a data exception, a violated constraint, or raised by a trigger.
#[must_use]
pub fn is_about_row(error: &SqlError) -> bool {
    error.sqlstate.starts_with("22") || error.sqlstate.starts_with("23") || error.sqlstate == RAISE_EXCEPTION
}
