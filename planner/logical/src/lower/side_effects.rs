//! DataFusion evaluates one call for a whole batch, and then the next. Calls that can observe one another's side
//! effects are compiled into one function instead, which evaluates them row by row and from left to right.
//! Such calls in different clauses are marked, so that their operators get one row at a time.

use datafusion::logical_expr::{LogicalPlan, Operator, lit};
use meridian_planner_binder::late_values::add_volatile_routines;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind, ResolvedCall, SublinkKind};

use super::value::joined;
use super::{LoweredExpr, QueryLowering, Result};

impl QueryLowering<'_> {
    /// Decides which calls of a whole statement get one row at a time.
    pub(super) fn find_interleaved_calls(&mut self, statement: &BoundQuery) {
        self.interleaved = StateAccess::across_clauses(statement);
        if self.streams_rows {
            self.interleaved.extend(StateAccess::all_within(statement));
        }
        if self.interleaved.contains(&StateAccess::Anything) {
            let acts = |routine: &String| self.statement.relations.has_visible_effects(routine);
            self.has_acting_routine = self.streams_rows || statement.all_volatile_routines().iter().any(acts);
        }

        self.ignores_order = self.has_only_observing_calls(statement);
        if self.ignores_order {
            self.interleaved.clear();
        }
    }

    /// Whether the only volatile calls are those of routines that change nothing, and nothing ends before a call.
    fn has_only_observing_calls(&self, statement: &BoundQuery) -> bool {
        if self.streams_rows || StateAccess::all_within(statement) != [StateAccess::Anything] {
            return false;
        }
        let mut has_limit = false;
        statement.visit(&mut |query| has_limit |= query.limit.is_some() && query.order.is_empty());
        let has_test = statement.any(&mut |part, _| match &part.node {
            ExprKind::Subquery(SublinkKind::Exists, query) => query.volatility == Volatility::Effects,
            _ => false,
        });

        let acts = |routine: &String| self.statement.relations.has_visible_effects(routine);
        !has_limit && !has_test && !statement.all_volatile_routines().iter().any(acts)
    }

    /// Whether the select list itself has a call whose effect shows.
    pub(super) fn has_acting_target(&self, query: &BoundQuery) -> bool {
        query.volatility == Volatility::Effects && query.targets.iter().any(|target| self.acts(target))
    }

    /// Whether an expression has a call whose effect shows, outside of its subqueries.
    pub(super) fn acts(&self, expr: &tree::BoundExpr) -> bool {
        StateAccess::within(expr).into_iter().any(|access| match access {
            StateAccess::Anything => {
                let mut routines = Vec::new();
                add_volatile_routines(expr, &mut routines);
                routines.iter().any(|routine| self.statement.relations.has_visible_effects(routine))
            }
            StateAccess::ReadSequence | StateAccess::ReadSetting | StateAccess::ReadClock => false,
            _ => true,
        })
    }

    /// Computes the targets whose calls interfere. Their `values` then read a column of the returned plan.
    pub(super) fn order_effects(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        values: &mut [LoweredExpr],
    ) -> Result<LogicalPlan> {
        if query.volatility < Volatility::Volatile {
            return Ok(plan);
        }
        let (mut positions, mut all) = (Vec::new(), Vec::new());
        for (position, target) in query.targets.iter().enumerate().take(values.len()) {
            let accesses = self.accesses(target);
            positions.extend((!accesses.is_empty()).then_some(position));
            all.extend(accesses);
        }
        if !StateAccess::interfere(&all) {
            return Ok(plan);
        }
        let record = self.row(lit(true), positions.iter().map(|position| values[*position].clone()).collect())?;
        let record = self.row_by_row(record)?;
        let rows = self.extend(plan, "calls", vec![record])?;
        for (field, position) in positions.into_iter().enumerate() {
            values[position] = self.field(rows.columns[0].clone(), field)?;
        }
        Ok(rows.plan)
    }

    /// The accesses of an expression, with those of its subqueries that run in step with it.
    fn accesses(&self, expr: &tree::BoundExpr) -> Vec<StateAccess> {
        if self.ignores_order {
            return Vec::new();
        }
        let mut found = StateAccess::within(expr);
        if !self.interleaved.is_empty() {
            for part in expr.own_parts() {
                if let ExprKind::Subquery(_, query) = &part.node {
                    found.extend(self.interleaved_accesses(query));
                }
            }
        }
        found
    }

    /// The accesses of a subquery that must keep step with other operators.
    pub(super) fn interleaved_accesses(&self, query: &BoundQuery) -> Vec<StateAccess> {
        let mut found = Vec::new();
        if self.has_interleaved_state() {
            query.any(&mut |part, _| {
                if let ExprKind::Call(call) = &part.node {
                    found.extend(StateAccess::of_call(call).filter(|access| self.interleaved.contains(access)));
                }
                false
            });
        }
        found
    }

    /// Routines are volatile by default, so their calls alone are not worth a subplan for each row.
    pub(super) fn has_interleaved_state(&self) -> bool {
        self.has_acting_routine || self.interleaved.iter().any(|access| *access != StateAccess::Anything)
    }

    /// Marks the value of a call that must keep step with other operators.
    pub(super) fn interleave(&mut self, call: &ResolvedCall, value: LoweredExpr) -> Result<LoweredExpr> {
        let is_marked = self.interleaved.iter().any(|access| StateAccess::of_call(call).as_ref() == Some(access));
        if is_marked { self.on_single_rows(value) } else { Ok(value) }
    }

    /// Like [`Self::value`], for a condition whose terms the optimizer may part.
    pub(super) fn ordered_condition(&mut self, condition: &tree::BoundExpr) -> Result<LoweredExpr> {
        let terms = condition.terms();
        if !terms.iter().any(|term| StateAccess::interfere(&self.accesses(term))) {
            return self.value(condition);
        }
        let terms = terms.into_iter().map(|term| Ok(self.ordered_value(term)?.expr));
        Ok(LoweredExpr::flag(joined(terms.collect::<Result<_>>()?, Operator::And)))
    }

    /// Like [`Self::value`], for a term of WHERE or an argument of an aggregate.
    pub(super) fn ordered_value(&mut self, expr: &tree::BoundExpr) -> Result<LoweredExpr> {
        let value = self.value(expr)?;
        if StateAccess::interfere(&self.accesses(expr)) { self.row_by_row(value) } else { Ok(value) }
    }
}
