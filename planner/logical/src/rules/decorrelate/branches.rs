//! Subqueries with partial functions in the branches of CASE, AND and OR. Each subquery of such an expression becomes a
//! column of the operator's input, from left to right, and is evaluated only for the rows that take its branch.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result, internal_err};
use datafusion::logical_expr::{BinaryExpr, Case, Expr, LogicalPlan, LogicalPlanBuilder, Operator, lit, when};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;

use super::early_filters::{has_partial_subquery, has_volatile_subquery};
use super::nearest::beside_columns;
use super::outer_rows::{NameGenerator, OuterRows};
use super::results::SubqueryResults;
use super::scope::{has_subquery, outer_columns, subquery_of, subquery_plan_mut};
use super::{operand_of, outer_rows_of, select};
use crate::functions::closure::inlined_call;
use crate::rules::barrier::SecurityBarrier;
use crate::rules::partial_functions::is_partial_node;

pub(super) fn has_conditional_subquery(expr: &Expr) -> bool {
    has_partial_subquery(expr) && expr.exists(|part| Ok(has_guarded_operand(part))).unwrap_or(false)
        || expr.exists(|part| Ok(operand_of(part).is_some_and(Expr::is_volatile))).unwrap_or(false)
}

/// Whether the expression's own operator keeps some rows away from a subquery that may fail.
pub(crate) fn has_guarded_operand(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, right, .. }) => has_partial_subquery(right),
        Expr::Case(case) => {
            let parts = case.when_then_expr.iter().flat_map(|(when, then)| [when, then]).chain(&case.else_expr);
            // COALESCE repeats its first argument, which every row needs.
            let is_repeated = |part: &Expr| matches!(case.when_then_expr[0].0.as_ref(), Expr::IsNotNull(tested) if tested.as_ref() == part);
            parts.skip(1).any(|part| has_partial_subquery(part) && (!is_repeated(part) || has_volatile_subquery(part)))
        }
        Expr::ScalarFunction(call) if call.args.iter().skip(1).any(has_partial_subquery) => {
            inlined_call(call, &lit(true)).is_some_and(|body| has_conditional_subquery(&body))
        }
        _ => false,
    }
}

pub(super) struct BranchPlanner<'a> {
    /// The operator's input, with the results so far.
    pub input: LogicalPlan,
    names: &'a NameGenerator,
    has_as_of_joins: bool,
    /// Conditions under which the expression at hand is evaluated, the outermost first.
    path: Vec<Expr>,
    /// Each subquery so far, with its path and its column.
    known: Vec<(Expr, Vec<Expr>, Expr)>,
}

impl<'a> BranchPlanner<'a> {
    pub(super) fn new(input: LogicalPlan, names: &'a NameGenerator, has_as_of_joins: bool) -> Self {
        Self { input, names, has_as_of_joins, path: Vec::new(), known: Vec::new() }
    }

    /// The expression with columns in place of its subqueries.
    pub(super) fn replace(&mut self, expr: Expr) -> Result<Expr> {
        if !has_subquery(&expr) {
            return Ok(expr);
        }
        let depth = self.path.len();
        let replaced = deeper(|| match expr {
            Expr::Case(case) => self.case(case),
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                let left = self.repeatable(*left)?;
                let is_open = if op == Operator::And { Expr::is_not_false } else { Expr::is_not_true };
                self.path.push(is_open(left.clone()));
                Ok(Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(self.replace(*right)?))))
            }
            Expr::ScalarFunction(mut call) if has_guarded_operand(&expr) => {
                let shared = self.replace(std::mem::take(&mut call.args[0]))?;
                let Some(body) = inlined_call(&call, &self.computed_once(shared)?) else {
                    return internal_err!("a closure has no body");
                };
                self.replace(body)
            }
            expr if subquery_of(&expr).is_some() => {
                let expr = expr.map_children(|operand| self.repeatable(operand).map(Transformed::yes))?.data;
                self.column_for(expr)
            }
            expr => expr.map_children(|operand| self.replace(operand).map(Transformed::yes)).data(),
        });
        self.path.truncate(depth);
        replaced
    }

    /// Like [`Self::replace`], for a value that the plan reads several times. A volatile one becomes a column.
    fn repeatable(&mut self, expr: Expr) -> Result<Expr> {
        let expr = self.replace(expr)?;
        if expr.is_volatile() { self.computed_once(expr) } else { Ok(expr) }
    }

    fn computed_once(&mut self, mut expr: Expr) -> Result<Expr> {
        if let Some(guard) = self.guard() {
            expr = when(guard, expr).end()?;
        }
        let name = self.names.next("value");
        self.input = beside_columns(std::mem::take(&mut self.input), vec![expr.alias(&name)])?;
        Ok(Expr::Column(Column::new_unqualified(name)))
    }

    fn guard(&self) -> Option<Expr> {
        self.path.iter().cloned().reduce(Expr::and)
    }

    fn case(&mut self, case: Case) -> Result<Expr> {
        let operand = case.expr.map(|operand| self.repeatable(*operand)).transpose()?;
        let mut branches = Vec::with_capacity(case.when_then_expr.len());
        for (when, then) in case.when_then_expr {
            let when = self.repeatable(*when)?;
            let is_taken = operand.iter().cloned().fold(when.clone(), Expr::eq);
            self.path.push(is_taken.clone());
            branches.push((Box::new(when), Box::new(self.replace(*then)?)));
            self.path.pop();
            self.path.push(is_taken.is_not_true());
        }
        let otherwise = case.else_expr.map(|otherwise| self.replace(*otherwise)).transpose()?;
        Ok(Expr::Case(Case::new(operand.map(Box::new), branches, otherwise.map(Box::new))))
    }

    fn column_for(&mut self, subquery: Expr) -> Result<Expr> {
        let known = self.known.iter().find(|(known, path, _)| *known == subquery && self.path.starts_with(path));
        if let Some((.., column)) = known {
            return Ok(column.clone());
        }
        let name = self.names.next("value");
        let column = Expr::Column(Column::new_unqualified(&name));
        self.known.push((subquery.clone(), self.path.clone(), column.clone()));
        let input = std::mem::take(&mut self.input);
        self.input = match self.guard().filter(|_| has_partial_subquery(&subquery)) {
            Some(guard) => self.guarded(input, subquery, guard, name)?,
            None => beside_columns(input, vec![subquery.alias(name)])?,
        };
        Ok(column)
    }

    fn guarded(&self, input: LogicalPlan, mut expr: Expr, guard: Expr, name: String) -> Result<LogicalPlan> {
        let mut items: Vec<Expr> = input.schema().columns().into_iter().map(Expr::Column).collect();
        let rows = outer_rows_of(input, std::slice::from_ref(&expr), self.names)?.copied_if(true)?.with_guard(guard);
        let mut results = SubqueryResults::new(&rows, self.has_as_of_joins);
        match subquery_plan_mut(&mut expr) {
            Some(plan) if outer_columns(plan)?.is_empty() => *plan = Arc::new(gated(LogicalPlan::clone(plan), &rows)?),
            _ => expr = results.result_of(expr)?,
        }
        items.push(expr.alias(name));
        let plan = LogicalPlanBuilder::from(results.finish()).project(items)?.build()?;
        rows.finish(plan)
    }
}

/// An uncorrelated plan whose partial functions get no rows unless an outer row takes the branch.
fn gated(plan: LogicalPlan, rows: &OuterRows<'_>) -> Result<LogicalPlan> {
    if matches!(plan, LogicalPlan::RecursiveQuery(_) | LogicalPlan::Subquery(_)) {
        return Ok(plan);
    }
    // Behind a gate, a condition could no longer be the key of a join.
    let is_join_condition =
        matches!(&plan, LogicalPlan::Filter(filter) if matches!(*filter.input, LogicalPlan::Join(_)));
    let needs_gate = is_partial_node(&plan) && !is_join_condition;
    let gate = |input: LogicalPlan| {
        let input = deeper(|| gated(input, rows))?;
        if !needs_gate {
            return Ok(Transformed::yes(input));
        }
        let schema = Arc::clone(input.schema());
        let first = LogicalPlanBuilder::from(rows.read()).limit(0, Some(1))?;
        let joined = first.project([lit(true).alias(rows.names.next("taken"))])?.cross_join(input)?.build()?;
        Ok(Transformed::yes(SecurityBarrier::above(select(joined, &schema)?)))
    };
    plan.map_children(gate).data()
}
