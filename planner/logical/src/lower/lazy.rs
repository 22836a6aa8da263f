//! Lazy plans, for a statement whose ordinary plan has failed on a value. They evaluate a partial function as late as
//! PostgreSQL does. Their subqueries are in `subplans`, and the columns of their views in `pull_up`.
//!
//! A statement with side effects may be unable to run twice, and gets a cautious plan at once. That plan is lazy only
//! around partial functions. If known to run only once, it is also lazy around values that may overflow.

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, LogicalPlanBuilder, Operator, lit};
use meridian_fragment::TreeWalk;
use meridian_planner_base::evaluation::PlanHazards;
use meridian_planner_binder::deeper;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::{BoundQuery, ExprKind, RelationSource};

use super::subqueries::{is_correlated, scalar};
use super::value::joined;
use super::{LoweredQuery, QueryLowering, Result, filtered, one_row};
use crate::rules::barrier::SecurityBarrier;
use crate::rules::decorrelate::has_subquery;
use crate::rules::excluded_rows::AvoidableErrors;
use crate::rules::partial_functions::{
    has_fallible_row_function, has_partial_condition, has_partial_row_function, is_fallible, is_partial,
    is_partial_node,
};

impl QueryLowering<'_> {
    pub(crate) fn hazards(&self, plan: &LogicalPlan) -> Result<PlanHazards> {
        let (mut may_fail, mut has_join, mut has_limit, mut has_cte, mut may_sort) =
            (false, false, false, false, false);
        plan.apply(|node| {
            may_fail = may_fail || is_partial_node(node);
            match node {
                LogicalPlan::Join(join) => {
                    (has_join, may_fail) = (true, may_fail || join.filter.iter().any(is_partial))
                }
                LogicalPlan::Limit(_) => has_limit = true,
                LogicalPlan::MaterializedCte(_) => has_cte = true,
                LogicalPlan::Sort(_)
                | LogicalPlan::Window(_)
                | LogicalPlan::Distinct(_)
                | LogicalPlan::Aggregate(_) => may_sort = true,
                _ => {}
            }
            Ok(TreeNodeRecursion::Continue)
        })?;

        let reaches_excluded_rows = self.has_subqueries || has_cte || has_join && has_limit;
        let avoidable = if reaches_excluded_rows { AvoidableErrors::of(plan) } else { AvoidableErrors::default() };
        Ok(PlanHazards {
            is_speculative: self.is_speculative || may_fail && avoidable.has_partial_function,
            may_overflow: self.may_overflow || avoidable.may_overflow,
            fails_in_batches: may_fail && !may_sort,
            has_effects: self.has_effects,
            may_vary: self.may_vary,
            is_volatile: self.is_volatile,
        })
    }

    /// A cursor's first plan is cautious, so it calls subplans as a lazy one does.
    pub(super) fn calls_subplans_for_batches(&self) -> bool {
        let is_cursor = self.statement.environment.evaluation.get().stops_early;
        !self.streams_rows && (self.is_lazy || is_cursor)
    }

    /// Whether there may be no later plan to make up for an error that this one raises on an excluded row.
    pub(super) fn is_last_attempt(&self) -> bool {
        self.is_lazy || self.is_cautious || self.has_effects || self.runs_once
    }

    /// A cursor cannot make its volatile calls again, and an earlier part may have made one that no rollback undoes.
    pub(super) fn forbids_second_attempt(&self, statement: &BoundQuery) -> bool {
        let evaluation = &self.statement.environment.evaluation;
        statement.volatility == Volatility::Effects && StateAccess::has_irreversible_call(statement)
            || self.is_volatile && evaluation.get().stops_early
            || !self.stored.parts.is_empty() && !evaluation.is_reversible()
    }

    /// Whether the last attempt must not run a plan before its rows are needed.
    pub(super) fn may_fail_early(&self, plan: &LogicalPlan) -> bool {
        has_partial_row_function(plan) || self.runs_once && has_fallible_row_function(plan)
    }

    /// Whether the partial terms of a join's condition wait for the joined rows.
    pub(super) fn filters_joins_late(&self) -> bool {
        self.is_lazy || self.is_last_attempt() && self.is_below_limit()
    }

    fn is_below_limit(&self) -> bool {
        self.frames.iter().any(|frame| frame.stops_early)
    }

    /// Takes out the terms of WHERE that may fail on the rows which PostgreSQL's index scan would never reach.
    pub(super) fn postpone_terms(&mut self, query: &BoundQuery, terms: &mut Vec<Expr>) {
        let becomes_subplan = self.is_lazy
            || self.runs_once
                && query.volatility < Volatility::Volatile
                && query.limit.iter().all(|limit| limit.is_constant());
        if !self.follows_index(query) || is_correlated(query) && !becomes_subplan {
            return;
        }
        self.is_speculative |= terms.iter().any(is_partial);
        self.may_overflow |= terms.iter().any(is_fallible);
        // Late terms cost a sort of the whole table, so they wait for a second attempt if there can be one.
        if self.is_lazy || self.runs_once {
            self.frame().terms_after_sort.splice(..0, terms.extract_if(.., |term| is_fallible(term)));
        }
    }

    /// Whether a query asks for the first rows of one table, by a column of an index or of a hypertable.
    pub(super) fn follows_index(&self, query: &BoundQuery) -> bool {
        query.limit.is_some() && query.order.first().is_some_and(|first| self.is_indexed(query, first.by))
    }

    /// Whether a target is such a column, also through the views that PostgreSQL merges into their reader.
    fn is_indexed(&self, query: &BoundQuery, target: usize) -> bool {
        let ([relation], Some(ExprKind::Column(key))) =
            (query.relations.as_slice(), query.targets.get(target).map(|value| &value.node))
        else {
            return false;
        };
        let has_index = match &relation.source {
            RelationSource::Table { table, .. } => {
                table.is_hypertable
                    || table.key.contains(&key.position)
                    || self.catalog().facts(&table.name).indexed.contains(&key.position)
            }
            RelationSource::Query(inner) | RelationSource::View { query: inner, is_barrier: false, .. } => {
                inner.limit.is_none()
                    && inner.offset.is_none()
                    && inner.volatility < Volatility::Volatile
                    && deeper(|| self.is_indexed(inner, key.position))
            }
            _ => false,
        };
        has_index
            && query.groups.is_none()
            && query.distinct.is_none()
            && query.windows.is_empty()
            && query.sets.is_empty()
            && query.order.iter().all(|order| matches!(query.targets[order.by].node, ExprKind::Column(_)))
    }

    /// Keeps the joins of a later branch of a union from running before a limit has asked for their rows.
    pub(super) fn lazy_branch(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let waits = (self.is_lazy || self.is_last_attempt() && self.is_below_limit() && self.may_fail_early(&plan))
            && plan.exists(|node| Ok(matches!(node, LogicalPlan::Join(_))))?
            && self.stands_alone(&plan)?;
        if waits { self.buffered(plan, Self::subplan_table) } else { Ok(plan) }
    }

    /// Evaluates a LATERAL query with a limit as a scalar subquery: for its only row, or for the array of its rows.
    pub(super) fn lazy_first_rows(&mut self, rows: LoweredQuery, query: &BoundQuery) -> Result<LoweredQuery> {
        let Some(limit) = query.limit.as_ref().filter(|limit| self.is_last_attempt() && limit.is_constant()) else {
            return Ok(rows);
        };
        let limit = self.value(limit)?;
        let is_single = self.folded(limit).literal() == Some(&ScalarValue::Int64(Some(1))) && !query.with_ties;
        if rows.columns.is_empty()
            || !self.names_outer_columns(&rows.plan)
            || !(self.is_lazy || has_partial_condition(&rows.plan) || self.runs_once && self.may_fail_early(&rows.plan))
        {
            return Ok(rows);
        }
        self.has_subqueries = true;
        let width = rows.columns.len();
        let record = self.row(lit(true), rows.columns)?;
        let records = self.project(rows.plan, vec![("row", record)])?;
        let first = if is_single { scalar(records) } else { self.array_of_rows(records, Vec::new())? };
        let first = self.place_subquery(first, query)?;
        let LoweredQuery { mut plan, mut columns } = self.extend(one_row(), "row", vec![first])?;
        if let Some(array) = columns[0].expr.try_as_col().filter(|_| !is_single).cloned() {
            plan = LogicalPlanBuilder::from(plan).unnest_column(array.clone())?.build()?;
            columns[0] = self.column(array, columns[0].element().clone());
        }
        let fields = (0..width).map(|position| self.field(columns[0].clone(), position)).collect::<Result<_>>()?;
        Ok(LoweredQuery { plan: filtered(plan, columns[0].expr.clone().is_not_null())?, columns: fields })
    }
}

/// Takes out the partial terms of a join's condition, except for possible keys.
pub(super) fn take_late_terms(terms: &mut Vec<Expr>) -> Vec<Expr> {
    let may_be_key = |term: &Expr| match term {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            left.any_column_refs() && right.any_column_refs()
        }
        _ => false,
    };
    terms
        .extract_if(.., |term| is_fallible(term) && !term.is_volatile() && !has_subquery(term) && !may_be_key(term))
        .collect()
}

/// A filter that no rule moves into the plan.
pub(super) fn filter_late(plan: LogicalPlan, terms: Vec<Expr>) -> Result<LogicalPlan> {
    if terms.is_empty() { Ok(plan) } else { filtered(SecurityBarrier::above(plan), joined(terms, Operator::And)) }
}
