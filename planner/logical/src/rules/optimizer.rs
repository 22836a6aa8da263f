//! The rules that optimize a plan: DataFusion's, with ours where those give wrong results. Each passes a checkpoint.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::common_subexpr_eliminate::CommonSubexprEliminate;
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::eliminate_duplicated_expr::EliminateDuplicatedExpr;
use datafusion::optimizer::eliminate_join::EliminateJoin;
use datafusion::optimizer::push_down_limit::PushDownLimit;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::aggregate_statistics::AggregateStatistics;
use datafusion::physical_optimizer::filter_pushdown::FilterPushdown;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_optimizer::topk_aggregation::TopKAggregation;
use datafusion::physical_optimizer::{PhysicalOptimizerContext, PhysicalOptimizerRule};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::remove_unnecessary_projections;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::errors::external;
use meridian_planner_base::supervision::{checkpoint, interruptible};

use super::bare_columns::BareColumns;
use super::decorrelate::IdleLaterals;
use super::decorrelate::unread_columns::UnreadOuterColumns;
use super::dependencies::guard_of;
use super::empty_batches::SkipEmptyBatches;
use super::group_conditions::FilterPushDown;
use super::late_projections::{computes_earlier, has_indivisible_join, hides_join_order};
use super::local_groups::LocalGroups;
use super::long_chains::SimplifyBalanced;
use super::long_lists::ShowLists;
use super::lost_orders::RestoredOrders;
use super::nested_aggregates::has_filter_over_aggregate;
use super::null_keys::StrictKeys;
use super::row_by_row::UnbufferedFilters;
use super::signed_zeros::SignedZeros;
use super::sorted_inputs::SpillingSorts;
use super::timestamp_collisions::TimestampCollisionGuard;
use crate::expansion::{multiplies_conditions, multiplies_sort_keys};

/// Largest limit for which an aggregate keeps only its best groups. DataFusion allocates ten entries for each of them
/// in advance, outside of the memory pool.
const TOP_GROUPS_MAX: usize = 10_000;

type Plan = Arc<dyn ExecutionPlan>;
type Rule = Arc<dyn OptimizerRule + Send + Sync>;
pub type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

pub(crate) fn optimizer_rules() -> Vec<Rule> {
    let ours: [Rule; 7] = [
        Arc::new(SimplifyBalanced::default()),
        Arc::new(TimestampCollisionGuard(Arc::new(CommonSubexprEliminate::new()))),
        Arc::new(TimestampCollisionGuard(Arc::new(EliminateDuplicatedExpr::new()))),
        Arc::new(JoinElimination::default()),
        Arc::new(LimitPushDown::default()),
        Arc::new(FilterPushDown::default()),
        Arc::new(StrictKeys::default()),
    ];
    let mut rules = Vec::new();
    for rule in Optimizer::new().rules {
        rules.extend(guard_of(rule.name()));
        rules.extend((rule.name() == DecorrelateLateralJoin::new().name()).then(|| Arc::new(IdleLaterals) as Rule));
        let pushes_filters = rule.name() == FilterPushDown::default().name();
        rules.push(ours.iter().find(|own| own.name() == rule.name()).map_or(rule, Arc::clone));
        rules.extend(pushes_filters.then(|| Arc::new(BareColumns) as Rule));
    }
    rules.push(Arc::new(UnreadOuterColumns));
    rules.push(Arc::new(SignedZeros));
    rules.into_iter().map(|rule| Arc::new(CheckedRule(rule)) as Rule).collect()
}

pub(crate) fn physical_rules(joins: PhysicalRule) -> Vec<PhysicalRule> {
    let mut rules = PhysicalOptimizer::new().rules;
    let selection = JoinSelection::new();
    let place = rules.iter().position(|rule| rule.name() == selection.name()).unwrap_or(0);
    rules[place] = joins;
    rules.push(Arc::new(RestoredOrders));
    rules.push(Arc::new(LocalGroups));
    rules.push(Arc::new(SkipEmptyBatches));
    rules.push(Arc::new(UnbufferedFilters));
    rules.push(Arc::new(SpillingSorts));
    rules.push(Arc::new(ShowLists));
    rules.into_iter().map(|rule| Arc::new(CheckedRule(rule)) as PhysicalRule).collect()
}

/// DataFusion's rule, once no LATERAL subquery is left. It does not see the columns that such a subquery reads, and
/// would drop their side of a join.
#[derive(Debug, Default)]
struct JoinElimination(EliminateJoin);

impl OptimizerRule for JoinElimination {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let search = plan.apply_nested(|node| {
            let is_lateral = node.inputs().into_iter().any(|input| matches!(input, LogicalPlan::Subquery(_)));
            Ok(if is_lateral { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        if search == TreeNodeRecursion::Stop { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

/// DataFusion's rule, except for sorts whose keys it would expand without bounds in search of a join.
#[derive(Debug, Default)]
struct LimitPushDown(PushDownLimit);

impl OptimizerRule for LimitPushDown {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if multiplies_sort_keys(&plan) { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

#[derive(Debug)]
struct CheckedRule<R>(R);

impl OptimizerRule for CheckedRule<Rule> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        checkpoint();
        self.0.rewrite(plan, config)
    }
}

impl CheckedRule<PhysicalRule> {
    fn run(&self, plan: Plan, optimize: impl FnOnce(Plan) -> Result<Plan>) -> Result<Plan> {
        interruptible(|| Ok(())).map_err(external)?;
        let rule: &dyn std::any::Any = self.0.as_ref();
        let has_large_limit = |node: &Plan| Ok(node.fetch().is_some_and(|rows| rows > TOP_GROUPS_MAX));
        if rule.is::<FilterPushdown>() && multiplies_conditions(plan.as_ref())
            || rule.is::<TopKAggregation>() && plan.exists(has_large_limit)?
            || rule.is::<AggregateStatistics>() && has_filter_over_aggregate(&plan)?
        {
            return Ok(plan);
        }
        let optimized = if rule.is::<ProjectionPushdown>() && has_indivisible_join(&plan)? {
            Arc::clone(&plan).transform_down(remove_unnecessary_projections)?.data
        } else {
            optimize(Arc::clone(&plan))?
        };
        let is_too_early = || computes_earlier(&plan, &optimized) || hides_join_order(&plan, &optimized);
        Ok(if rule.is::<ProjectionPushdown>() && is_too_early() { plan } else { optimized })
    }
}

impl PhysicalOptimizerRule for CheckedRule<PhysicalRule> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }

    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        self.run(plan, |plan| self.0.optimize(plan, config))
    }

    fn optimize_with_context(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        context: &dyn PhysicalOptimizerContext,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.run(plan, |plan| self.0.optimize_with_context(plan, context))
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::DataType;
    use datafusion::common::Spans;
    use datafusion::logical_expr::{Expr, LogicalPlanBuilder, Subquery};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::prelude::{JoinType, col, dataframe, out_ref_col};

    use super::*;

    #[test]
    fn datafusion_still_needs_joins_kept_for_laterals() -> Result<()> {
        let joined = dataframe!("k" => [1])?.join(dataframe!("j" => [1])?, JoinType::Left, &["k"], &["j"], None)?;
        let outer = out_ref_col(DataType::Int32, "j");
        let reader = LogicalPlanBuilder::empty(true).project([outer.clone().alias("x")])?.build()?;
        let lateral = Subquery { subquery: Arc::new(reader), outer_ref_columns: vec![outer], spans: Spans::new() };
        let plan = LogicalPlanBuilder::from(joined.into_unoptimized_plan())
            .cross_join(LogicalPlan::Subquery(lateral))?
            .aggregate([col("k"), col("x")], Vec::<Expr>::new())?
            .build()?;

        let rewritten = EliminateJoin::new().rewrite(plan, &OptimizerContext::new())?.data;
        let is_left_join =
            |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::Join(join) if join.join_type == JoinType::Left));
        assert!(!rewritten.exists(is_left_join)?, "the side with `j` stays: delete `JoinElimination`");
        Ok(())
    }
}
