//! Operators with very many subqueries. In a chain of joins each one carries the columns of all before it, so planning
//! takes cubic time. Here the outer rows are numbered and stored, and small groups of subqueries read them. The groups'
//! results meet in a balanced tree of joins by that number.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::{Case, Expr, LogicalPlan, Projection, lit};
use meridian_fragment::TreeWalk;

use super::branches::has_guarded_operand;
use super::early_filters::has_volatile_subquery;
use super::nearest::beside_columns;
use super::outer_rows::{NameGenerator, OuterRows};
use super::scope::{CHAINED_SUBQUERIES_MAX, has_subquery, subquery_of};
use super::{rejoined, select, with_exprs};

/// Subqueries of one group. The time of planning a chain of this length is still nearly linear.
const GROUP_SIZE: usize = 4;

/// The values that are computed below the operator.
struct LiftedValues<'a> {
    names: &'a NameGenerator,
    /// Expressions with subqueries.
    values: Vec<Expr>,
    /// For each CASE with guarded subqueries, the number of the branch that a row takes.
    choices: Vec<Expr>,
}

/// An operator with one input, over the results of its subqueries. `None` unless many are independent of one another.
pub(super) fn join_in_groups(plan: &LogicalPlan, names: &NameGenerator) -> Result<Option<LogicalPlan>> {
    let mut lifted = LiftedValues { names, values: Vec::new(), choices: Vec::new() };
    let operator = with_exprs(plan.clone(), &mut |expr| lifted.replace(expr))?;
    let is_volatile = |value: &Expr| value.is_volatile() || has_volatile_subquery(value);
    if lifted.values.len() <= CHAINED_SUBQUERIES_MAX || lifted.values.iter().chain(&lifted.choices).any(is_volatile) {
        return Ok(None);
    }
    let (rows, number) = OuterRows::numbered(beside_columns(plan.inputs()[0].clone(), lifted.choices)?, names)?;
    let number = Expr::Column(number);
    let (results, key) = results_of(lifted.values, &rows, &number)?;
    let mut joined = rejoined(rows.scan(), results, vec![(number, key)], None, JoinType::Left)?;
    let operator = operator.map_children(|_| Ok(Transformed::yes(std::mem::take(&mut joined))))?;
    rows.finish(select(operator.data.recompute_schema()?, plan.schema())?).map(Some)
}

/// The values for each outer row, and the column with that row's number.
fn results_of(mut values: Vec<Expr>, rows: &OuterRows<'_>, number: &Expr) -> Result<(LogicalPlan, Expr)> {
    if values.len() <= GROUP_SIZE {
        let key = add_column(number.clone(), &mut values, rows.names);
        return Ok((LogicalPlan::Projection(Projection::try_new(values, Arc::new(rows.read()))?), key));
    }
    let later = values.split_off(values.len() / 2);
    let ((left, key), (right, right_key)) = (results_of(values, rows, number)?, results_of(later, rows, number)?);
    // The optimizer would turn inner joins into a chain again.
    Ok((rejoined(left, right, vec![(key.clone(), right_key)], None, JoinType::Left)?, key))
}

impl LiftedValues<'_> {
    fn replace(&mut self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_down(|part| {
            let replacement = match part {
                part if subquery_of(&part).is_none() && !has_guarded_operand(&part) => {
                    return Ok(Transformed::no(part));
                }
                Expr::Case(case) if !has_deciding_subquery(&case) => self.by_branch(case),
                part => add_column(part, &mut self.values, self.names),
            };
            Ok(Transformed::new(replacement, true, TreeNodeRecursion::Jump))
        });
        replaced.data()
    }

    /// Guards each result by the number of its branch, in place of all conditions before it.
    fn by_branch(&mut self, case: Case) -> Expr {
        let numbers = || (0_i32..).map(|number| Box::new(lit(number)));
        let (conditions, results): (Vec<_>, Vec<_>) = case.when_then_expr.into_iter().unzip();
        let otherwise = numbers().nth(conditions.len());
        let choice = Case::new(case.expr, conditions.into_iter().zip(numbers()).collect(), otherwise);
        let choice = add_column(Expr::Case(choice), &mut self.choices, self.names);
        let mut branches: Vec<_> = numbers().zip(results.into_iter().chain(case.else_expr)).collect();
        for (number, result) in branches.iter_mut().filter(|(_, result)| has_subquery(result)) {
            let guarded = (Box::new(choice.clone().eq(Expr::clone(number))), std::mem::take(result));
            **result = add_column(Expr::Case(Case::new(None, vec![guarded], None)), &mut self.values, self.names);
        }
        Expr::Case(Case::new(Some(Box::new(choice)), branches, None))
    }
}

fn has_deciding_subquery(case: &Case) -> bool {
    case.expr.iter().chain(case.when_then_expr.iter().map(|(when, _)| when)).any(|part| has_subquery(part))
}

fn add_column(value: Expr, list: &mut Vec<Expr>, names: &NameGenerator) -> Expr {
    let name = names.next("value");
    list.push(value.alias(&name));
    Expr::Column(Column::new_unqualified(name))
}
