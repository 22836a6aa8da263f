//! Gives single rows to the filters and select lists whose calls must keep step with those of other operators. A row
//! then passes all of them, and a LIMIT, before the next row begins. `lower/side_effects.rs` marks such calls.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Filter, LogicalPlan};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::filter::FilterExec;
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

use super::barrier::SecurityBarrier;
use super::guards::may_fail;
use super::partial_functions::is_partial;
use super::sorted_inputs::with_deferred_errors;
use crate::functions::closure::needs_single_rows;
use crate::serial::{SerialBatching, SerialExec, SerialNode};

pub(crate) fn split_batches(plan: LogicalPlan, returns_single_rows: bool) -> Result<LogicalPlan> {
    let split = plan.transform_up(|node| match node {
        LogicalPlan::Filter(filter) if needs_single_rows(&filter.predicate) => {
            split_filter(filter).map(Transformed::yes)
        }
        LogicalPlan::Projection(ref list) if list.expr.iter().any(needs_single_rows) => {
            node.map_children(|input| Ok(Transformed::yes(single_rows(input))))
        }
        node if batching_of(&node) == Some(SerialBatching::Unchanged)
            && node.inputs().into_iter().any(has_single_rows) =>
        {
            Ok(Transformed::yes(single_rows(node)))
        }
        LogicalPlan::Unnest(ref sets) if returns_single_rows && has_single_rows(&sets.input) => {
            Ok(Transformed::yes(single_rows(node)))
        }
        node if is_streaming(&node) => Ok(Transformed::no(node)),
        node => node.map_children(|input| Ok(Transformed::yes(gathered(input)))),
    });
    split.data().map(|plan| if returns_single_rows { plan } else { gathered(plan) })
}

/// Terms that need not wait for a volatile one still filter whole batches, on the shards.
fn split_filter(filter: Filter) -> Result<LogicalPlan> {
    let mut is_after_call = false;
    let (late, early): (Vec<_>, Vec<_>) = split_conjunction_owned(filter.predicate).into_iter().partition(|term| {
        is_after_call |= term.is_volatile();
        is_after_call && may_fail(term, filter.input.schema())
    });
    let filtered = |input, terms: Vec<_>| match conjunction(terms) {
        Some(predicate) => LogicalPlan::Filter(Filter::new(predicate, Arc::new(input))),
        None => input,
    };
    let defers_errors = early.iter().any(is_partial);
    let batches = filtered(Arc::unwrap_or_clone(filter.input), early);
    Ok(filtered(single_rows(if defers_errors { with_deferred_errors(batches)? } else { batches }), late))
}

fn single_rows(plan: LogicalPlan) -> LogicalPlan {
    if has_single_rows(&plan) { plan } else { SerialNode::rebatch(plan, SerialBatching::SingleRows) }
}

/// An operator that buffers rows would be charged a whole batch for each slice of it.
fn gathered(plan: LogicalPlan) -> LogicalPlan {
    if has_single_rows(&plan) { SerialNode::rebatch(plan, SerialBatching::Gathered) } else { plan }
}

fn has_single_rows(mut plan: &LogicalPlan) -> bool {
    while is_streaming(plan) {
        plan = plan.inputs()[0];
    }
    batching_of(plan) == Some(SerialBatching::SingleRows)
}

fn batching_of(plan: &LogicalPlan) -> Option<SerialBatching> {
    let LogicalPlan::Extension(extension) = plan else { return None };
    extension.node.as_any().downcast_ref::<SerialNode>().map(|serial| serial.batching)
}

fn is_streaming(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Filter, Limit, Projection, SubqueryAlias};
    matches!(plan, Projection(_) | Filter(_) | SubqueryAlias(_) | Limit(_)) || SecurityBarrier::of(plan).is_some()
}

/// Keeps filters from collecting single rows into batches.
#[derive(Debug)]
pub(super) struct UnbufferedFilters;

impl PhysicalOptimizerRule for UnbufferedFilters {
    fn name(&self) -> &'static str {
        "unbuffered_filters"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        // The operators between a split and its gathering have one input each, so the walk meets them in a row.
        let mut has_single_rows = false;
        let unbuffered = plan.transform_up(|node| {
            if let Some(serial) = node.downcast_ref::<SerialExec>() {
                has_single_rows = serial.batching == SerialBatching::SingleRows;
            }
            Ok(match node.downcast_ref::<FilterExec>().filter(|_| has_single_rows) {
                Some(filter) => Transformed::yes(Arc::new(filter.with_batch_size(1)?) as ExecPlanRef),
                None => Transformed::no(node),
            })
        });
        unbuffered.data()
    }
}
