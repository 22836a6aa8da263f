//! The state of a COPY FROM between its batches.

use meridian_planner_syntax::statement::CopyFrom;
use meridian_planner_write::parts::writer::CopyWriter;

use super::saved::RollbackPoint;

pub(crate) struct CopyState {
    pub rows: CopyWriter,
    pub statement: Box<CopyFrom>,
    /// The point before the work of the COPY's triggers; `None` if none can fire.
    pub before_triggers: Option<Box<RollbackPoint>>,
}
