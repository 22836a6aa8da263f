//! The order in which rules change a lowered plan.

use std::sync::Arc;

use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{Analyzer, AnalyzerRule};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::{checkpoint, interruptible};

use crate::expansion::check_casts;
use crate::rules::awaited_sorts::project_awaited_keys;
use crate::rules::barrier::without_idle_barriers;
use crate::rules::column_copies::limit_equivalences;
use crate::rules::decorrelate::DecorrelateSubqueries;
use crate::rules::effects::obey_conditions;
use crate::rules::guards::guard_plan;
use crate::rules::lateral_sets::LateralSets;
use crate::rules::long_lists::{halve_long_lists, without_long_lists};
use crate::rules::nested_cases::split_cases_of_plan;
use crate::rules::null_keys::with_null_keys;
use crate::rules::row_by_row::split_batches;
use crate::rules::serial_unions::order_unions;
use crate::rules::subqueries::SingleRows;
use crate::rules::wide_outputs::without_wide_outputs;

/// The kinds of calls in a plan that need passes of their own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpecialCalls {
    pub are_awaited: bool,
    pub need_single_rows: bool,
    /// Whether such rows also leave the plan one by one.
    pub stream_rows: bool,
    pub have_policies: bool,
    /// Whether the calls of subplans get growing batches.
    pub grow_batches: bool,
}

pub(crate) fn join_subqueries(
    plan: LogicalPlan,
    base: &SessionState,
    environment: &StatementEnvironment,
) -> Result<LogicalPlan, SqlError> {
    let has_as_of_joins = ["meridian.enable_leaves", "meridian.enable_join_pushdown"]
        .iter()
        .all(|name| environment.settings().is_on(name));
    let rules: Vec<Arc<dyn AnalyzerRule + Send + Sync>> =
        vec![Arc::new(LateralSets), Arc::new(SingleRows), Arc::new(DecorrelateSubqueries { has_as_of_joins })];
    Ok(Analyzer::with_rules(rules).execute_and_check(plan, base.config_options(), |_, _| checkpoint())?)
}

pub(crate) fn optimize(plan: LogicalPlan, base: &SessionState, calls: SpecialCalls) -> Result<LogicalPlan, SqlError> {
    let optimize = |plan| without_wide_outputs(plan, |plan| base.optimizer().optimize(plan, base, |_, _| {}));
    let plan = interruptible(|| Ok(without_long_lists(plan, base, optimize)?))?;
    check_casts(&plan)?;
    let plan = if calls.have_policies { without_idle_barriers(plan, false)?.data } else { plan };
    let plan = order_unions(project_awaited_keys(with_null_keys(plan, base)?)?)?;
    let plan = if calls.need_single_rows { split_batches(plan, calls.stream_rows)? } else { plan };
    let plan = halve_long_lists(guard_plan(plan)?)?;
    let plan = interruptible(|| Ok(split_cases_of_plan(plan, base)?))?;
    Ok(limit_equivalences(if calls.are_awaited { obey_conditions(plan)? } else { plan })?)
}
