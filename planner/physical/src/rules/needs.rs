//! The order and partitions that operators rely on. DataFusion has fitted these to one another before
//! our rules run, so a rule that replaces a part must give back those that are needed.

use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::UnKnownColumn;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, Partitioning};
use meridian_fragment::TreeWalk;

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Clone, Copy)]
pub(crate) struct InputRequirements {
    /// Whether an operator may rely on the order of the rows.
    pub order: bool,
    /// Whether an operator may rely on the number of partitions, and on the keys that each has.
    pub partitions: bool,
    /// Whether a limit may end the statement after the first rows.
    pub first_rows: bool,
}

impl InputRequirements {
    /// The needs of unknown operators.
    pub(crate) const ALL: Self = Self { order: true, partitions: true, first_rows: false };

    pub(crate) fn of_result(plan: &Plan) -> Self {
        Self { order: true, partitions: plan.output_partitioning().partition_count() == 1, first_rows: false }
    }

    /// The needs of the inputs of an operator that has these.
    pub(crate) fn below(self, plan: &Plan) -> Self {
        if let Some(sort) = plan.downcast_ref::<SortExec>() {
            return Self {
                order: false,
                partitions: self.partitions || !sort.preserve_partitioning(),
                first_rows: false,
            };
        }
        if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
            let is_sorted = !matches!(aggregate.group_clustering_mode(), GroupClusteringMode::None);
            return Self {
                order: is_sorted || !ignores_order(aggregate),
                partitions: self.partitions || *aggregate.mode() != AggregateMode::Partial,
                first_rows: self.first_rows && is_sorted,
            };
        }
        let (order, partitions) = match plan.name() {
            "ProjectionExec" | "FilterExec" | "CooperativeExec" | "LocalLimitExec" => (self.order, self.partitions),
            "RepartitionExec" => (self.order, false),
            "CoalescePartitionsExec" | "SpillingJoinExec" => (false, false),
            "SortPreservingMergeExec" => (true, false),
            "HashJoinExec" => (self.order, true),
            _ => (true, true),
        };
        let is_limit = plan.fetch().is_some();
        Self { order: order || is_limit, partitions, first_rows: self.first_rows || is_limit }
    }

    /// The order of `plan`, if it is needed.
    pub(crate) fn order_of(self, plan: &Plan) -> Option<&LexOrdering> {
        plan.output_ordering().filter(|_| self.order)
    }

    /// `new`, with the order and the partitions of `old` as far as they are needed.
    pub(crate) fn restore(self, old: &Plan, mut new: Plan) -> Result<Plan> {
        let (order, partitions) = (self.order_of(old), old.output_partitioning());
        let (count, new_count) = (partitions.partition_count(), new.output_partitioning().partition_count());
        let spread = match partitions {
            _ if !self.partitions || count == 1 => None,
            Partitioning::Hash(keys, _) if keys.iter().all(is_known) => Some(partitions.clone()),
            _ => (count != new_count).then_some(Partitioning::RoundRobinBatch(count)),
        };
        let is_spread = spread.is_some();
        if let Some(spread) = spread {
            new = Arc::new(RepartitionExec::try_new(new, spread)?);
        }
        if let Some(order) = order
            && (is_spread || !new.equivalence_properties().ordering_satisfy(order.iter().cloned())?)
        {
            let sort = SortExec::new(order.clone(), new).with_preserve_partitioning(true);
            new = Arc::new(sort.with_fetch(old.fetch()));
        }
        // The first rows of a single partition are the first of all, whereas each shard returns its own.
        let is_one = count == 1 && (self.partitions || old.fetch().is_some());
        Ok(match order.or(old.fetch().and(old.output_ordering())) {
            _ if !is_one || new_count == 1 => new,
            Some(order) => Arc::new(SortPreservingMergeExec::new(order.clone(), new).with_fetch(old.fetch())),
            None => Arc::new(CoalescePartitionsExec::new(new)),
        })
    }
}

/// Whether no function of an aggregate shows the order of its rows, as a list of their values would.
pub(crate) fn ignores_order(aggregate: &AggregateExec) -> bool {
    !aggregate.aggr_expr().iter().any(|function| shows_order(function))
}

pub(crate) fn shows_order(function: &AggregateFunctionExpr) -> bool {
    let is_of_numbers = |states: Vec<FieldRef>| states.iter().all(|state| state.data_type().is_numeric());
    let is_unordered = matches!(function.fun().name(), "count" | "sum" | "avg" | "min" | "max")
        || function.state_fields().is_ok_and(is_of_numbers);
    !function.order_bys().is_empty() || !is_unordered
}

/// Whether a key of partitions can be computed. A projection may have dropped its column.
fn is_known(key: &Arc<dyn PhysicalExpr>) -> bool {
    !key.exists(|part| Ok(part.is::<UnKnownColumn>())).unwrap_or(true)
}
