//! A fragment as an object, for data nodes in the gateway's own process.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};

use crate::join::ExecPlanRef;

/// A fragment that several shards may execute at the same time, and again.
pub struct SharedFragment(ExecPlanRef);

impl SharedFragment {
    #[must_use]
    pub fn of(plan: &ExecPlanRef) -> Self {
        Self(Arc::clone(plan))
    }

    /// The plan for one execution. It has sorts of its own, since a sort with a limit keeps the bound that it found.
    pub fn instantiate(&self) -> Result<ExecPlanRef> {
        with_new_sorts(&self.0)
    }
}

fn with_new_sorts(plan: &ExecPlanRef) -> Result<ExecPlanRef> {
    let mut inputs = plan.children().into_iter().map(with_new_sorts).collect::<Result<Vec<_>>>()?;
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        return Ok(Arc::new(SortExec::new(sort.expr().clone(), inputs.remove(0)).with_fetch(sort.fetch())));
    }
    if inputs.iter().zip(plan.children()).all(|(new, old)| Arc::ptr_eq(new, old)) {
        return Ok(Arc::clone(plan));
    }
    Arc::clone(plan).replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
}
