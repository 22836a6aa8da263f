//! The interface through which EXPLAIN ANALYZE learns the plans of a running write.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use meridian_planner_base::error::SqlError;

use crate::plan::WritePlan;

pub trait WriteObserver {
    /// Whether EXPLAIN ANALYZE runs the statement.
    fn is_measured(&self) -> bool;

    /// Whether the statement is under EXPLAIN, with or without ANALYZE.
    fn is_explained(&self) -> bool;

    /// Notes that planning has ended.
    fn note_planned(&mut self);

    /// Returns the plan to run in place of this one.
    fn note_query(&mut self, plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>, SqlError>;

    /// Notes the plan of an INSERT or a MERGE.
    fn note_write(&mut self, plan: WritePlan);

    fn note_change(&mut self, plan: ChangePlan);

    /// Notes that the last operation was the main one.
    fn note_main(&mut self);
}

/// The plan of an UPDATE or DELETE.
pub struct ChangePlan {
    /// The query for the rows to change.
    pub rows: Arc<dyn ExecutionPlan>,
    /// The queries whose rows are broadcast.
    pub sides: Vec<Arc<dyn ExecutionPlan>>,
    pub write: WritePlan,
}
