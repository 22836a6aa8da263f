//! Rules on physical plans, one in each file. They run after all of DataFusion's rules.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;

mod series_length;
mod scan_strategy;
pub mod cte_inputs;
mod cte_schemas;
pub mod first_rows;
mod merge_sorted;
pub mod push_down;
mod hidden_order;
pub(crate) mod needs;
pub(crate) mod slot_keys;
mod numbered_rows;
pub mod series_joins;
pub(crate) mod whole_slots;
mod top_buckets;
mod window_order;

/// Applies all rules. `leaves` allows operators and leaves of our own in place of DataFusion's and the plain scan.
pub fn distribute(plan: Arc<dyn ExecutionPlan>, leaves: bool) -> Result<Arc<dyn ExecutionPlan>> {
    let plan = cte_schemas::relabel(series_joins::place_as_of_joins(plan)?)?;
    let plan = if leaves { first_rows::first_rows(plan)? } else { plan };
    cte_inputs::prepare_bodies(after_push_down(push_down::push_down(plan)?)?)
}

/// Applies the rules that depend on the operators within fragments.
pub fn after_push_down(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    // Merging also sorts results that have no ORDER BY, and that order need not be kept.
    let has_hidden_order = hidden_order::has_hidden_order(&plan);
    let plan = numbered_rows::drop_late_rows(plan)?;
    let plan = merge_sorted::merge_sorted(top_buckets::top_buckets(plan)?)?;
    window_order::restore(whole_slots::finish_on_shards(plan, has_hidden_order)?)
}
