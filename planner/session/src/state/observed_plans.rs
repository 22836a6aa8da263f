//! The plans that a statement records for EXPLAIN while it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use datafusion::physical_plan::ExecutionPlan;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::explain::{CacheUse, OperatorActuals};
use meridian_planner_physical::joins::measured;
use meridian_planner_write::host::{ChangePlan, WriteObserver};
use meridian_planner_write::plan::WritePlan;
use tokio::time::Instant;

pub(crate) type SharedPlan = Arc<dyn ExecutionPlan>;

/// A statement, or one of its parts.
pub(crate) enum ExplainedPart {
    Query(SharedPlan),
    /// A query whose rows are sent to all shards.
    Broadcast(SharedPlan),
    /// A query with FOR UPDATE or FOR SHARE.
    Locked(SharedPlan),
    /// The number of rows of VALUES.
    Values(usize),
    Write(ExplainedWrite),
    /// The main operation, and the parts that write or lock rows.
    Steps(Box<ExplainedPart>, Vec<ExplainedPart>),
}

pub(crate) struct ExplainedWrite {
    pub operation: &'static str,
    pub table: String,
    pub details: Vec<(&'static str, String)>,
    pub sources: Vec<ExplainedPart>,
    pub actual: Option<OperatorActuals>,
}

/// The queries that a statement under EXPLAIN ANALYZE has started, in their order.
#[derive(Default)]
pub(crate) struct ObservedPlans {
    /// `None` for any other statement.
    pub plans: Option<Vec<SharedPlan>>,
    pub first_started: Option<Instant>,
    /// The plan of the running UPDATE or DELETE.
    pub change: Option<ChangePlan>,
    /// The plan of the running INSERT or MERGE.
    pub write: Option<WritePlan>,
    /// The finished operations, the main one first.
    pub operations: Vec<ExplainedPart>,
    /// Whether the statement is under EXPLAIN, with or without ANALYZE.
    pub is_explained: bool,
    /// `None` unless the statement is under EXPLAIN.
    pub cache_report: Option<Arc<CacheReport>>,
}

/// The answers of the plan cache for the queries of a statement.
#[derive(Default)]
pub(crate) struct CacheReport {
    has_hit: AtomicBool,
    has_miss: AtomicBool,
    /// The first reason for which a plan is not cached.
    pub refusal: OnceLock<String>,
}

impl CacheReport {
    pub fn note_lookup(&self, is_hit: bool) {
        let flag = if is_hit { &self.has_hit } else { &self.has_miss };
        flag.store(true, Ordering::Relaxed);
    }

    pub fn sum_up(&self) -> CacheUse {
        if self.has_miss.load(Ordering::Relaxed) || self.refusal.get().is_some() {
            CacheUse::Miss
        } else if self.has_hit.load(Ordering::Relaxed) {
            CacheUse::Hit
        } else {
            CacheUse::Unused
        }
    }
}

impl WriteObserver for ObservedPlans {
    fn is_measured(&self) -> bool {
        self.plans.is_some()
    }

    fn is_explained(&self) -> bool {
        self.is_explained
    }

    fn note_planned(&mut self) {
        if self.is_measured() {
            self.first_started.get_or_insert_with(Instant::now);
        }
    }

    fn note_query(&mut self, plan: SharedPlan) -> Result<SharedPlan, SqlError> {
        let Some(plans) = &mut self.plans else { return Ok(plan) };
        self.first_started.get_or_insert_with(Instant::now);
        let plan = measured(&plan)?;
        plans.push(Arc::clone(&plan));
        Ok(plan)
    }

    /// Only an operation's first plan counts, since each INSERT of a MERGE has one of its own.
    fn note_write(&mut self, plan: WritePlan) {
        if self.is_measured() {
            self.write.get_or_insert(plan);
        }
    }

    fn note_change(&mut self, plan: ChangePlan) {
        self.change = self.is_measured().then_some(plan);
    }

    fn note_main(&mut self) {
        if !self.operations.is_empty() {
            self.operations.rotate_right(1);
        }
    }
}
