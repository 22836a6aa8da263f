//! The type that prepares writes, and hands them to their executor.

use meridian_planner_write::executors::WriteExecutor;

use crate::session::Session;

/// Takes a session's writes in the forms in which clients send them: as syntax, as bytes, or as a COPY.
pub struct DmlExecutor<'s> {
    pub(super) session: &'s mut Session,
}

impl Session {
    pub fn dml(&mut self) -> DmlExecutor<'_> {
        DmlExecutor { session: self }
    }

    /// The executor of bound writes, with this session as its host.
    pub(crate) fn write_executor(&mut self) -> WriteExecutor<'_> {
        WriteExecutor::new(self)
    }
}
