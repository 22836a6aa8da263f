//! Decides which parts of a query become subplans. Ordinary queries have none.
//!
//! | part | reason |
//! |---|---|
//! | every few levels of a deep nest | the optimizer's time grows faster than the depth of a plan |
//! | a subquery that reads or changes the state that other calls use | a join would run before or after all of them |
//! | an uncorrelated volatile subquery of a recursive term | a join would run again in each step |
//! | a subquery that may fail, in a very long OR | each join would repeat all conditions before it |
//! | a subquery beside a side effect, below LIMIT or OFFSET | the effect would come before the join and the limit |
//! | a correlated subquery with FOR UPDATE | a join would lock rows beyond its limit |
//! | an uncorrelated subquery that locks rows within the plan | a join would run in an excluded branch |
//! | an uncorrelated subquery between such locks and a LIMIT | a join would lock all rows |
//! | in a lazy plan, each subquery | a join evaluates it for excluded rows |
//! | in a cautious plan, a correlated subquery that may fail | the same |
//! | without a second attempt, a subquery in a branch whose operand may overflow | the same |

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::common::Column;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::provider_as_source;
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{
    Expr, ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, MaterializedCtePlan, ScalarUDF, WindowFrame, lit,
};
use meridian_fragment::PlanWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::deeper;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind};

use super::{LoweredExpr, QueryLowering, Result, lost, projected};
use crate::expansion::{check_size, too_complex};
use crate::rules::decorrelate::{nests_deeper_than, outer_columns, subquery_of, subquery_plan_mut};
use crate::rules::effects::is_volatile;
use crate::rules::partial_functions::{has_partial, is_fallible};
use crate::rules::sorted_inputs::{is_sorted, keep_sort};
use crate::subplan::{SubplanCall, SubplanCallOptions, SubplanContext, SubplanTable};

/// Most levels of subqueries in expressions that are always planned together.
const JOINED_LEVELS_MAX: usize = 8;
/// Levels of each subplan in a deeper nest. DataFusion's checks double with each level that it sees.
const SUBPLAN_LEVELS: usize = 3;
/// Most levels of views, CTEs and subqueries in FROM in one plan. No condition prunes below a cut, so it is rare.
const DERIVED_LEVELS_MAX: usize = 64;
/// Most subqueries of an OR that may fail and still become joins.
const GUARDED_JOINS_MAX: usize = 32;
/// Most levels of a nest that cannot be cut.
const UNCUT_LEVELS_MAX: usize = 128;

impl QueryLowering<'_> {
    /// Makes a subplan of the subquery expression for `query`, if it needs one.
    pub(super) fn place_subquery(&mut self, value: LoweredExpr, query: &BoundQuery) -> Result<LoweredExpr> {
        let plan = Arc::clone(&subquery_of(&value.expr).ok_or_else(|| lost("a subquery"))?.subquery);
        let levels_max = JOINED_LEVELS_MAX.saturating_sub(self.subquery_depth).max(SUBPLAN_LEVELS - 1);
        let is_deep = nests_deeper_than(&value.expr, levels_max);
        let is_interleaved =
            self.streams_rows || self.locks_rows(query) || !self.interleaved_accesses(query).is_empty();
        let is_lazy = self.is_lazy || self.is_last_attempt() && self.may_fail_as_join(&plan)?;
        let may_lock =
            self.has_row_locks && query.volatility >= Volatility::Volatile && outer_columns(&plan)?.is_empty();
        let is_on_demand = is_interleaved
            || may_lock && self.frame().is_in_target
            || is_lazy
            || self.runs_once && self.frame().is_in_branch && is_fallible(&value.expr) && !is_volatile(&plan)
            || self.locks_single_rows && !may_lock && self.frame().stops_early && outer_columns(&plan)?.is_empty()
            || self.frame().limits_effects
                && self.frame().is_in_target
                && (self.frame().skips_rows || !outer_columns(&plan)?.is_empty())
            || self.frame().is_in_long_or && has_partial(&plan)
            || is_deep && query.volatility == Volatility::Effects;
        let is_repeated = self.recursion_depth > 0 && query.volatility >= Volatility::Volatile;
        if !(is_deep || is_on_demand || is_repeated || may_lock) {
            return Ok(value);
        }
        if self.reads_outer_buffer(&plan)? {
            return if nests_deeper_than(&value.expr, UNCUT_LEVELS_MAX) { Err(too_deep()) } else { Ok(value) };
        }
        let is_correlated = !outer_columns(&plan)?.is_empty();
        let value = if is_correlated { value } else { self.with_stored_rows(value)? };
        if !(is_on_demand || is_deep && is_correlated) {
            return Ok(value);
        }
        let call = self.subplan_call(value, is_lazy)?;
        if is_interleaved { self.on_single_rows(call) } else { Ok(call) }
    }

    /// An uncorrelated subquery in a condition stays a join, where it can prune.
    fn may_fail_as_join(&mut self, plan: &LogicalPlan) -> Result<bool> {
        if self.frame().is_in_limit {
            return Ok(!is_volatile(plan));
        }
        Ok(self.may_fail_early(plan) && (self.frame().is_in_target || !outer_columns(plan)?.is_empty()))
    }

    /// The terms of an OR.
    pub(super) fn alternatives(&mut self, terms: &[tree::BoundExpr]) -> Result<Vec<LoweredExpr>> {
        let has_subquery =
            |term: &&tree::BoundExpr| term.own_parts().any(|part| matches!(part.node, ExprKind::Subquery(..)));
        let outer = self.frame().is_in_long_or;
        self.frame().is_in_long_or |=
            terms.len() > GUARDED_JOINS_MAX && terms.iter().filter(has_subquery).count() > GUARDED_JOINS_MAX;
        let values = self.values(terms);
        self.frame().is_in_long_or = outer;
        values
    }

    /// Cuts a deep nest of relations.
    pub(super) fn bound_depth(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let levels = if self.relations > DERIVED_LEVELS_MAX { derived_levels(&plan) } else { 0 };
        match levels {
            ..DERIVED_LEVELS_MAX => Ok(plan),
            // A cut computes its columns also for the rows that outer conditions exclude.
            _ if self.is_lazy && levels < UNCUT_LEVELS_MAX => Ok(plan),
            _ if self.stands_alone(&plan)? => self.buffered(plan, Self::subplan_table),
            // A chain of CTEs is as deep, but is no nest.
            _ if levels > UNCUT_LEVELS_MAX && self.frames.len() > UNCUT_LEVELS_MAX => Err(too_deep()),
            _ => Ok(plan),
        }
    }

    pub(super) fn stands_alone(&self, plan: &LogicalPlan) -> Result<bool> {
        Ok(!self.reads_outer_buffer(plan)? && outer_columns(plan)?.is_empty())
    }

    /// The reader of the buffer that `store` makes for a plan. Buffers keep no order, so sorted rows are numbered.
    pub(super) fn buffered(
        &mut self,
        plan: LogicalPlan,
        store: impl FnOnce(&mut Self, LogicalPlan) -> Result<LogicalPlan>,
    ) -> Result<LogicalPlan> {
        if !is_sorted(&plan) {
            return store(self, plan);
        }
        let columns: Vec<Expr> = plan.schema().columns().into_iter().map(Expr::Column).collect();
        let position = self.name("position");
        let number = row_number().window_frame(WindowFrame::new(None)).build()?.alias(&position);
        let reader = store(self, LogicalPlanBuilder::from(keep_sort(plan)?).window([number])?.build()?)?;
        let order = Expr::Column(Column::new_unqualified(position)).sort(true, false);
        projected(LogicalPlanBuilder::from(reader).sort([order])?.build()?, columns)
    }

    /// A scan with the columns of the plan.
    pub(super) fn subplan_table(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let (columns, context) = (plan.schema().columns(), self.subplan_context(&plan)?);
        let table = provider_as_source(Arc::new(SubplanTable::new(plan, context)));
        let scan = LogicalPlanBuilder::scan(self.qualifier("subplan"), table, None)?.build()?;
        let stored = scan.schema().columns().into_iter().map(Expr::Column);
        projected(
            scan,
            stored.zip(columns).map(|(item, column)| item.alias_qualified(column.relation, column.name)).collect(),
        )
    }

    fn with_stored_rows(&mut self, mut value: LoweredExpr) -> Result<LoweredExpr> {
        let rows_needed = match value.expr {
            Expr::Exists(_) => Some(1),
            Expr::ScalarSubquery(_) => Some(2),
            _ => None,
        };
        let plan = subquery_plan_mut(&mut value.expr).ok_or_else(|| lost("a subquery"))?;
        let rows = LogicalPlanBuilder::from(Arc::clone(plan));
        let rows = if rows_needed.is_some() { rows.limit(0, rows_needed)? } else { rows };
        *plan = Arc::new(self.subplan_table(rows.build()?)?);
        Ok(value)
    }

    fn subplan_call(
        &mut self,
        LoweredExpr { expr: mut body, data_type }: LoweredExpr,
        is_lazy: bool,
    ) -> Result<LoweredExpr> {
        let plan = Arc::clone(&subquery_of(&body).ok_or_else(|| lost("a subquery"))?.subquery);
        let (mut inputs, mut arguments) = (Vec::new(), vec![lit(true)]);
        for (column, field) in outer_columns(&plan)? {
            inputs.push(column.clone());
            let is_own = self.outer_depths.borrow().get(&column) == Some(&self.depth);
            arguments.push(if is_own { Expr::Column(column) } else { Expr::OuterReferenceColumn(field, column) });
        }
        if let Expr::InSubquery(InSubquery { expr, .. }) | Expr::SetComparison(SetComparison { expr, .. }) = &mut body {
            let operands = match (plan.schema().fields().len(), expr.as_mut()) {
                (2.., Expr::ScalarFunction(row)) => row.args.as_mut_slice(),
                (_, operand) => std::slice::from_mut(operand),
            };
            for operand in operands {
                let input = Column::new_unqualified(self.name("operand"));
                arguments.push(std::mem::replace(operand, Expr::Column(input.clone())));
                inputs.push(input);
            }
        }
        let is_foldable = is_lazy && self.frame().is_in_limit;
        let options = SubplanCallOptions { is_volatile: is_volatile(&plan), is_lazy, is_foldable };
        let (name, context) = (self.name("subplan"), self.subplan_context(&plan)?);
        let call = SubplanCall::new(name, body, inputs, data_type.clone(), options, context);
        Ok(LoweredExpr::new(ScalarUDF::from(call).call(arguments), data_type))
    }

    pub(super) fn subplan_context(&mut self, plan: &LogicalPlan) -> Result<SubplanContext> {
        check_size(plan)?;
        self.is_speculative = true;
        let runner = self.statement.relations.subplan_runner();
        let runner = runner.ok_or_else(|| SqlError::unsupported("a subquery is planned while the statement runs"))?;
        Ok(SubplanContext { runner, environment: Arc::clone(self.statement.environment), calls: self.special_calls() })
    }

    /// Whether a plan reads a work table or a materialized CTE of the plan around it.
    fn reads_outer_buffer(&self, plan: &LogicalPlan) -> Result<bool> {
        let mut own_ctes = HashSet::new();
        let work_tables = || self.frames.iter().flat_map(|frame| frame.work_tables.values());
        let search = plan.apply_nested(|node| {
            if let LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) = node {
                own_ctes.insert(cte.id);
            }
            let is_outer = match node {
                LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)) => !own_ctes.contains(&scan.id),
                LogicalPlan::TableScan(_) => self.recursion_depth > 0 && work_tables().any(|table| table == node),
                _ => false,
            };
            Ok(if is_outer { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        Ok(search == TreeNodeRecursion::Stop)
    }
}

fn derived_levels(plan: &LogicalPlan) -> usize {
    let below = deeper(|| plan.inputs().into_iter().map(derived_levels).max().unwrap_or(0));
    below + usize::from(matches!(plan, LogicalPlan::SubqueryAlias(_)))
}

fn too_deep() -> SqlError {
    too_complex(format!(
        "Subqueries that share outer rows or a stored CTE nest at most {UNCUT_LEVELS_MAX} levels deep."
    ))
    .into()
}
