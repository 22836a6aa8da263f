//! A fragment as an object, for data nodes in the gateway's own process.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;

use crate::walk::TreeWalk;

/// A fragment that several shards may execute at the same time, and again.
pub struct SharedFragment(Arc<dyn ExecutionPlan>);

impl SharedFragment {
    /// Shares a plan; `None` if a part of it can be executed only once. A sort with a limit is such a part, since it
    /// keeps the bound that it found.
    #[must_use]
    pub fn of(plan: &Arc<dyn ExecutionPlan>) -> Option<Self> {
        let has_sort = plan.exists(|node| Ok(node.is::<SortExec>())).unwrap_or(true);
        (!has_sort).then(|| Self(Arc::clone(plan)))
    }

    #[must_use]
    pub fn plan(&self) -> &Arc<dyn ExecutionPlan> {
        &self.0
    }
}
