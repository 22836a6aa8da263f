//! Turns subqueries that name columns of the query around them (correlated subqueries) into joins.
//!
//! DataFusion does that for plain subqueries (`plain`). All others are converted in one general way. First the rows
//! that a subquery refers to are computed once (`outer_rows`). Then the subquery is evaluated for all values at once
//! that its outer columns have in those rows (`push`). Last, its rows are joined to the outer rows by these values.
//! This rewrite is right for every subquery whose operators `push` knows, and takes one more join than `plain`.
//! A subquery for the nearest row in time becomes an as-of join instead (`nearest`).

mod scope;
mod early_filters;
mod outer_rows;
pub(crate) mod unread_columns;
mod as_of;
mod nearest;
mod early_limits;
mod plain;
mod push;
mod results;
mod branches;
mod wide_lists;

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, JoinConstraint, JoinType, NullEquality, Result, ScalarValue};
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Projection, lit, when};
use datafusion::optimizer::{AnalyzerRule, ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::supervision::checkpoint;

pub(crate) use self::as_of::{AsOfJoin, filter_outer_rows};
pub(crate) use self::branches::has_guarded_operand;
use self::branches::{BranchPlanner, has_conditional_subquery};
pub(crate) use self::early_filters::filter_early;
use self::early_filters::{has_partial_subquery, has_volatile_subquery};
use self::early_limits::limit_early;
use self::nearest::{as_columns, beside_columns, join_nearest};
use self::outer_rows::{NameGenerator, OuterRows};
use self::plain::{AllowedCorrelation, is_left_to_datafusion, is_plain};
use self::push::{CorrelationDomain, named};
use self::results::SubqueryResults;
use self::scope::{CHAINED_SUBQUERIES_MAX, OuterColumn, as_outer, has_many_subqueries, has_varying_copies};
pub(crate) use self::scope::{
    has_deep_subquery, has_subquery, nests_deeper_than, outer_columns, subquery_of, subquery_plan_mut,
};
use self::wide_lists::join_in_groups;
use super::effects::is_volatile;
use super::partial_functions::{has_partial, is_partial};

/// Runs after all other analyzer rules, so that the types of its joins are final.
#[derive(Debug)]
pub(crate) struct DecorrelateSubqueries {
    pub has_as_of_joins: bool,
}

impl AnalyzerRule for DecorrelateSubqueries {
    fn name(&self) -> &str {
        "subqueries_as_joins"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        if !may_change(&plan)? {
            return Ok(plan);
        }
        let plan = Walk { names: NameGenerator::default(), has_as_of_joins: self.has_as_of_joins }
            .plan(limit_early(filter_early(plan)?)?)?;
        plan.transform_up_nested(|plan| Transformed::yes(plan).map_data(LogicalPlan::recompute_schema)).data()
    }
}

/// Runs after expressions were simplified, since a false condition takes the outer columns beside it away.
#[derive(Debug)]
pub(crate) struct IdleLaterals;

impl OptimizerRule for IdleLaterals {
    fn name(&self) -> &str {
        "idle_laterals"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // The walk also visits the subqueries of expressions, which have this marker too, but are not inputs.
        if !plan.inputs().into_iter().any(|input| matches!(input, LogicalPlan::Subquery(_))) {
            return Ok(Transformed::no(plan));
        }
        plan.map_children(|input| {
            let input = without_idle_lateral(input)?;
            let is_changed = !matches!(input, LogicalPlan::Subquery(_));
            Ok(Transformed::new_transformed(input, is_changed))
        })
    }
}

/// Whether a plan has subqueries, in expressions or after LATERAL.
fn may_change(plan: &LogicalPlan) -> Result<bool> {
    let mut found = false;
    plan.apply(|node| {
        found |= matches!(node, LogicalPlan::Subquery(_));
        node.apply_exprs(|expr| {
            found |= has_subquery(expr);
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

struct Walk {
    names: NameGenerator,
    has_as_of_joins: bool,
}

impl Walk {
    fn plan(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        checkpoint();
        let plan = self.node(plan)?;
        // A subquery that is left to DataFusion may read a view whose own subqueries are not plain.
        let plan = plan.map_nested(|subquery| self.plan(subquery).map(Transformed::yes))?;
        plan.data.map_children(|child| self.plan(without_idle_lateral(child)?).map(Transformed::yes)).data()
    }

    /// Replaces the subqueries of this operator that are not plain. Operators below it are unchanged.
    fn node(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        if let LogicalPlan::Join(join) = plan {
            return self.join(join);
        }
        let (mut has_any, mut is_nested) = (false, false);
        plan.apply_exprs(|expr| {
            has_any |= has_subquery(expr);
            is_nested |= expr.exists(|expr| Ok(operand_of(expr).is_some_and(has_subquery)))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        match plan {
            plan if !has_any => Ok(plan),
            plan if let Some(grouped) = self.in_groups(&plan)? => Ok(grouped),
            LogicalPlan::Filter(filter)
                if split_conjunction(&filter.predicate).into_iter().any(has_conditional_subquery) =>
            {
                let (late, early): (Vec<_>, Vec<_>) =
                    split_conjunction_owned(filter.predicate).into_iter().partition(has_conditional_subquery);
                self.branches(filtered(filtered(Arc::unwrap_or_clone(filter.input), early)?, late)?)
            }
            LogicalPlan::Projection(_)
            | LogicalPlan::Aggregate(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Distinct(_)
                if plan.expressions().iter().any(has_conditional_subquery) =>
            {
                self.branches(plan)
            }
            plan if is_nested => self.lift(plan, |expr| operand_of(expr).is_some_and(has_subquery)),
            LogicalPlan::Filter(_) | LogicalPlan::Projection(_) if has_varying_copies(&plan)? => {
                self.lift(subqueries_last(plan)?, |_| false)
            }
            LogicalPlan::Filter(filter) => self.filter(filter),
            LogicalPlan::Projection(projection) => self.projection(projection),
            LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) | LogicalPlan::Window(_) | LogicalPlan::Distinct(_) => {
                self.lift(plan, |_| false)
            }
            plan => Ok(plan),
        }
    }

    /// The plan for an operator with very many subqueries; `None` for any other.
    fn in_groups(&self, plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
        match plan {
            _ if !has_many_subqueries(plan)? => Ok(None),
            LogicalPlan::Filter(_) | LogicalPlan::Projection(_) => {
                join_in_groups(&subqueries_last(plan.clone())?, &self.names)
            }
            _ => Ok(None),
        }
    }

    /// Replaces all subqueries of an operator with one input, of which some run only under a condition.
    fn branches(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let schema = Arc::clone(plan.schema());
        let mut planner = BranchPlanner::new(plan.inputs()[0].clone(), &self.names, self.has_as_of_joins);
        let plan = with_exprs(plan, &mut |expr| planner.replace(expr))?;
        let plan = plan.map_children(|_| Ok(Transformed::yes(std::mem::take(&mut planner.input))))?;
        select(plan.data.recompute_schema()?, &schema)
    }

    /// Moves subqueries into a projection below the operator. Where `goes_inside` is true for an expression, the
    /// expression itself stays, and only the subqueries of its operands move.
    fn lift(&self, plan: LogicalPlan, goes_inside: impl Fn(&Expr) -> bool) -> Result<LogicalPlan> {
        let schema = Arc::clone(plan.schema());
        let mut lifted = Vec::new();
        let plan = with_exprs(plan, &mut |expr| self.take_subqueries(expr, &goes_inside, &mut lifted))?;
        let plan = plan.map_children(|input| beside_columns(input, lifted.clone()).map(Transformed::yes))?;
        select(plan.data.recompute_schema()?, &schema)
    }

    fn take_subqueries(
        &self,
        expr: Expr,
        goes_inside: &impl Fn(&Expr) -> bool,
        lifted: &mut Vec<Expr>,
    ) -> Result<Expr> {
        let taken = expr.transform_down(|expr| {
            if subquery_of(&expr).is_none() || goes_inside(&expr) {
                return Ok(Transformed::no(expr));
            }
            let known = lifted.iter().find_map(|item| match item {
                Expr::Alias(alias) if *alias.expr == expr => Some(alias.name.clone()),
                _ => None,
            });
            let name = known.unwrap_or_else(|| {
                let name = self.names.next("value");
                lifted.push(expr.alias(&name));
                name
            });
            Ok(Transformed::new(Expr::Column(Column::new_unqualified(name)), true, TreeNodeRecursion::Jump))
        });
        taken.data()
    }

    fn filter(&self, filter: Filter) -> Result<LogicalPlan> {
        let schema = Arc::clone(filter.input.schema());
        let (mut ours, mut others, mut simple) = (Vec::new(), Vec::new(), Vec::new());
        let may_fail = has_partial_subquery(&filter.predicate);
        for term in split_conjunction_owned(filter.predicate.clone()) {
            let terms = match (has_subquery(&term), is_ours(&term)?) {
                (_, true) => &mut ours,
                (true, false) if may_fail && ours.is_empty() => &mut simple,
                (true, false) => &mut others,
                (false, false) => &mut simple,
            };
            terms.push(term);
        }
        if ours.is_empty() {
            return Ok(LogicalPlan::Filter(filter));
        }
        // Simple conditions come first, so that subqueries are not evaluated for rows that those drop.
        let input = filtered(Arc::unwrap_or_clone(filter.input), simple)?;
        let rows = outer_rows_of(input, &ours, &self.names)?;
        let rows = rows.copied_if(ours.iter().any(has_partial_subquery))?;
        let mut results = SubqueryResults::new(&rows, self.has_as_of_joins);
        for term in ours {
            others.push(results.condition(term)?);
        }
        let plan = select(filtered(results.finish(), others)?, &schema)?;
        rows.finish(plan)
    }

    fn projection(&self, projection: Projection) -> Result<LogicalPlan> {
        let mut ours = false;
        for expr in &projection.expr {
            ours |= is_ours(expr)?;
        }
        if !ours {
            return Ok(LogicalPlan::Projection(projection));
        }
        let rows = outer_rows_of(Arc::unwrap_or_clone(projection.input), &projection.expr, &self.names)?;
        let rows = rows.copied_if(projection.expr.iter().any(has_partial_subquery))?;
        let mut results = SubqueryResults::new(&rows, self.has_as_of_joins);
        let exprs = projection.expr.into_iter().map(|expr| results.value(expr)).collect::<Result<Vec<_>>>()?;
        let columns = named(exprs, &projection.schema).collect::<Vec<_>>();
        let plan = LogicalPlanBuilder::from(results.finish()).project(columns)?.build()?;
        rows.finish(plan)
    }

    fn join(&self, join: Join) -> Result<LogicalPlan> {
        if join.filter.as_ref().is_some_and(has_subquery) {
            return self.join_with_subqueries(join);
        }
        let columns = outer_columns(&join.right)?;
        if columns.is_empty() {
            return Ok(LogicalPlan::Join(join));
        }
        let is_volatile = is_volatile(&join.right);
        if !is_volatile && is_plain(&join.right, AllowedCorrelation::Any)? {
            return Ok(self.select_after_join(&join)?.unwrap_or(LogicalPlan::Join(join)));
        }
        if let Some(plan) = self.as_of_join(&join)? {
            return Ok(plan);
        }
        // LATERAL: the right side is a subquery that returns rows.
        let schema = Arc::clone(&join.schema);
        let rows = OuterRows::new(Arc::unwrap_or_clone(join.left), &columns, is_volatile, &self.names)?;
        let rows = rows.copied_if(has_partial(&join.right))?;
        let domain = CorrelationDomain::new(&rows, &join.right, self.has_as_of_joins)?;
        let pushed = domain.push(&join.right)?;
        let equal = join.on.into_iter().map(|(left, right)| left.eq(right));
        let conditions = domain.matches_rows(&domain.outer_keys(), &pushed).into_iter().chain(equal).chain(join.filter);
        let joined = LogicalPlanBuilder::from(rows.scan()).join_on(pushed.plan, join.join_type, conditions)?.build()?;
        let plan = select(joined, &schema)?;
        rows.finish(plan)
    }

    /// A plain LATERAL join whose select list has a partial function, with that list above the join; else `None`.
    fn select_after_join(&self, join: &Join) -> Result<Option<LogicalPlan>> {
        let mut side = join.right.as_ref();
        while matches!(side, LogicalPlan::SubqueryAlias(_) | LogicalPlan::Subquery(_)) {
            side = side.inputs()[0];
        }
        let LogicalPlan::Projection(list) = side else { return Ok(None) };
        let LogicalPlan::Filter(filter) = list.input.as_ref() else { return Ok(None) };
        let terms: Vec<Expr> = join.filter.iter().filter(|term| **term != lit(true)).cloned().collect();
        let is_outer = join.join_type == JoinType::Left && terms.is_empty();
        let fits = (is_outer || join.join_type == JoinType::Inner)
            && join.on.is_empty()
            && list.expr.iter().any(is_partial)
            && outer_columns(&filter.input)?.is_empty()
            && outer_columns(side)?.iter().all(|(column, _)| join.left.schema().has_column(column));
        if !fits {
            return Ok(None);
        }
        let mut rows = LogicalPlan::clone(&filter.input);
        let mut values: Vec<Expr> = list.expr.iter().cloned().map(Expr::unalias).collect();
        if is_outer {
            let mark = self.names.next("row");
            rows = beside_columns(rows, vec![lit(true).alias(&mark)])?;
            let is_matched = Expr::Column(Column::new_unqualified(mark));
            values = values.into_iter().map(|value| when(is_matched.clone(), value).end()).collect::<Result<_>>()?;
        }
        let condition = Some(as_columns(filter.predicate.clone())?);
        let joined = rejoined(LogicalPlan::clone(&join.left), rows, Vec::new(), condition, join.join_type)?;
        let columns = join.left.schema().columns().into_iter().map(Expr::Column).chain(values).collect();
        let columns = named(columns, &join.schema).collect::<Vec<_>>();
        filtered(LogicalPlanBuilder::from(joined).project(columns)?.build()?, terms).map(Some)
    }

    /// A LATERAL join with the nearest row in time; `None` for any other.
    fn as_of_join(&self, join: &Join) -> Result<Option<LogicalPlan>> {
        let is_true = |term: &Expr| matches!(term, Expr::Literal(ScalarValue::Boolean(Some(true)), _));
        let equal = join.on.iter().map(|(left, right)| left.clone().eq(right.clone()));
        let terms: Vec<Expr> = equal.chain(join.filter.clone()).filter(|term| !is_true(term)).collect();
        let fits = join.join_type == JoinType::Inner || join.join_type == JoinType::Left && terms.is_empty();
        if !self.has_as_of_joins || !fits {
            return Ok(None);
        }
        let Some((joined, values)) = join_nearest(&join.left, &join.right, join.join_type, &self.names)? else {
            return Ok(None);
        };
        let columns = join.left.schema().columns().into_iter().map(Expr::Column).chain(values).collect();
        let columns = named(columns, &join.schema).collect::<Vec<_>>();
        filtered(LogicalPlanBuilder::from(joined).project(columns)?.build()?, terms).map(Some)
    }

    /// Conditions of an inner join can be checked after it. Conditions of an outer join decide which rows have
    /// partners. So their subqueries are evaluated first, on the side whose columns they name.
    fn join_with_subqueries(&self, join: Join) -> Result<LogicalPlan> {
        let Some(condition) = join.filter else { return Ok(LogicalPlan::Join(join)) };
        let schema = Arc::clone(&join.schema);
        let (left, right) = (Arc::unwrap_or_clone(join.left), Arc::unwrap_or_clone(join.right));
        if join.join_type == JoinType::Inner {
            let joined = rejoined(left, right, join.on, None, JoinType::Inner)?;
            return self.node(LogicalPlan::Filter(Filter::try_new(condition, Arc::new(joined))?));
        }
        if join.join_type == JoinType::Left && !outer_columns(&right)?.is_empty() {
            // A LATERAL side sees the left row, so it can check the condition itself.
            let right = filtered(right, vec![as_outer(condition, left.schema())?])?;
            return self.node(rejoined(left, right, join.on, None, JoinType::Left)?);
        }
        let (mut of_left, mut of_right, mut names_both) = (Vec::new(), Vec::new(), false);
        let lifted = condition.clone().transform_down(|expr| {
            if subquery_of(&expr).is_none() {
                return Ok(Transformed::no(expr));
            }
            let columns = columns_of_all(std::slice::from_ref(&expr), &schema)?;
            let is_in = |schema: &DFSchema| columns.iter().all(|(column, _)| schema.has_column(column));
            let side = if is_in(left.schema()) { &mut of_left } else { &mut of_right };
            names_both |= !is_in(left.schema()) && !is_in(right.schema());
            let name = self.names.next("value");
            side.push(expr.alias(&name));
            Ok(Transformed::new(Expr::Column(Column::new_unqualified(name)), true, TreeNodeRecursion::Jump))
        })?;
        if names_both || split_conjunction(&condition).into_iter().any(has_conditional_subquery) {
            return self.join_by_partners(left, right, join.on, condition, join.join_type, &schema);
        }
        let (left, right) = (beside_columns(left, of_left)?, beside_columns(right, of_right)?);
        select(rejoined(left, right, join.on, Some(lifted.data), join.join_type)?, &schema)
    }

    /// An outer join whose condition has subqueries about rows of both sides. Rows are numbered, and an inner join
    /// finds the numbers of the partners.
    fn join_by_partners(
        &self,
        left: LogicalPlan,
        right: LogicalPlan,
        on: Vec<(Expr, Expr)>,
        condition: Expr,
        join_type: JoinType,
        schema: &DFSchema,
    ) -> Result<LogicalPlan> {
        let (left, left_number) = OuterRows::numbered(left, &self.names)?;
        let (right, right_number) = OuterRows::numbered(right, &self.names)?;
        let (of_left, of_right) = (self.names.next("left"), self.names.next("right"));
        let partners = rejoined(left.read(), right.read(), on, None, JoinType::Inner)?;
        let numbers =
            [Expr::Column(left_number.clone()).alias(&of_left), Expr::Column(right_number.clone()).alias(&of_right)];
        let partners = LogicalPlanBuilder::from(partners).filter(condition)?.project(numbers)?;
        let same =
            |number: Column, partner: String| Expr::Column(number).eq(Expr::Column(Column::new_unqualified(partner)));
        let keeps_right = matches!(join_type, JoinType::Right | JoinType::Full);
        let inner_type = if keeps_right { JoinType::Right } else { JoinType::Inner };
        let partners = partners.join_on(right.read(), inner_type, [same(right_number, of_right)])?.build()?;
        let joined =
            LogicalPlanBuilder::from(left.read()).join_on(partners, join_type, [same(left_number, of_left)])?;
        right.finish(left.finish(select(joined.build()?, schema)?)?)
    }
}

/// Changes an operator's expressions, which keep their names. They may read columns that its input does not have yet.
fn with_exprs(plan: LogicalPlan, change: &mut dyn FnMut(Expr) -> Result<Expr>) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&plan);
    let mut change = |expr: Expr| -> Result<Expr> { Ok(names.save(&expr).restore(change(expr)?)) };
    match plan {
        // DataFusion's walk would derive a projection's schema at once.
        LogicalPlan::Projection(mut projection) => {
            projection.expr = projection.expr.into_iter().map(change).collect::<Result<_>>()?;
            Ok(LogicalPlan::Projection(projection))
        }
        plan => plan.map_exprs(|expr| change(expr).map(Transformed::yes)).data(),
    }
}

/// Splits a filter, so that its subqueries run only for the rows that pass its plain terms and its first semi joins.
fn subqueries_last(plan: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Filter(filter) = plan else { return Ok(plan) };
    let (mut late, mut early) = (Vec::new(), Vec::new());
    for term in split_conjunction_owned(filter.predicate) {
        let is_semi_join = subquery_of(&term).is_some() && !matches!(term, Expr::ScalarSubquery(_));
        let is_guard = is_semi_join && late.is_empty() && early.len() < CHAINED_SUBQUERIES_MAX / 2;
        if is_guard || !has_subquery(&term) { early.push(term) } else { late.push(term) }
    }
    filtered(filtered(Arc::unwrap_or_clone(filter.input), early)?, late)
}

/// Removes the LATERAL marker from a subquery that names no outer column. DataFusion would leave it in the plan.
fn without_idle_lateral(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        LogicalPlan::Subquery(lateral) if outer_columns(&lateral.subquery)?.is_empty() => {
            Ok(Arc::unwrap_or_clone(lateral.subquery))
        }
        plan => Ok(plan),
    }
}

fn rejoined(
    left: LogicalPlan,
    right: LogicalPlan,
    on: Vec<(Expr, Expr)>,
    filter: Option<Expr>,
    join_type: JoinType,
) -> Result<LogicalPlan> {
    let equality = NullEquality::NullEqualsNothing;
    let (left, right) = (Arc::new(left), Arc::new(right));
    Ok(LogicalPlan::Join(Join::try_new(left, right, on, filter, join_type, JoinConstraint::On, equality, false)?))
}

/// The expression that is compared with a subquery's rows.
fn operand_of(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::InSubquery(InSubquery { expr, .. }) | Expr::SetComparison(SetComparison { expr, .. }) => Some(expr),
        _ => None,
    }
}

fn is_ours(expr: &Expr) -> Result<bool> {
    expr.exists(|expr| Ok(!is_left_to_datafusion(expr)?))
}

fn outer_rows_of<'n>(input: LogicalPlan, exprs: &[Expr], names: &'n NameGenerator) -> Result<OuterRows<'n>> {
    let columns = columns_of_all(exprs, input.schema())?;
    OuterRows::new(input, &columns, !columns.is_empty() && exprs.iter().any(has_volatile_subquery), names)
}

/// The columns that the subqueries of these expressions need: columns that they name, and columns that their rows are
/// compared with. `schema` describes the input of the expressions.
fn columns_of_all(exprs: &[Expr], schema: &DFSchema) -> Result<Vec<OuterColumn>> {
    let mut columns: Vec<OuterColumn> = Vec::new();
    for expr in exprs {
        expr.apply(|expr| {
            if let Some(subquery) = subquery_of(expr) {
                columns.extend(outer_columns(&subquery.subquery)?);
            }
            for column in operand_of(expr).into_iter().flat_map(Expr::column_refs) {
                columns.push((column.clone(), Arc::clone(schema.field_from_column(column)?)));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(columns)
}

fn filtered(plan: LogicalPlan, terms: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(terms) {
        Some(predicate) => Ok(LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(plan))?)),
        None => Ok(plan),
    }
}

/// Reduces the plan's output to the columns of `schema`.
fn select(plan: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
    let columns = schema.iter().map(|field| Expr::Column(Column::from(field))).collect::<Vec<_>>();
    LogicalPlanBuilder::from(plan).project(columns)?.build()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::DataType;
    use datafusion::common::{DataFusionError, Result};
    use datafusion::prelude::{col, dataframe, in_subquery, out_ref_col};

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let related = dataframe!("k" => [1])?.filter(col("k").eq(out_ref_col(DataType::Int32, "j")))?;
        let first = related.select([col("k")])?.limit(0, Some(1))?.into_unoptimized_plan();
        let query = dataframe!("j" => [1])?.filter(in_subquery(col("j"), Arc::new(first)))?;

        let error = query.create_physical_plan().await.expect_err("a limit is decorrelated: leave more to DataFusion");
        assert!(matches!(error.find_root(), DataFusionError::NotImplemented(_)), "{error}");
        Ok(())
    }
}
