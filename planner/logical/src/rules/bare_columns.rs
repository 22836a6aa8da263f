//! Turns a comparison of a function of a time into one of the column itself, which can prune and needs no conversion
//! of each row. `time::date = '2024-03-01'` becomes a range of `time`, and a date is compared with a date.
//!
//! The constant may be a plan parameter, so a function computes the bound. A bound that no value satisfies is NULL.
//! Therefore only conditions are changed in which NULL counts as false: those of a filter, within AND and OR.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_hyperfunctions::steps::{Side, TimeSteps};
use meridian_planner_binder::deeper;

use crate::functions::time_bound::time_bound;

/// Most values of an IN list that become a range each. Each row is compared with all ranges.
const RANGES_MAX: usize = 32;

/// Must follow the rule that pushes filters down. Only then does a condition on a view's column show its function.
#[derive(Debug)]
pub(crate) struct BareColumns;

impl OptimizerRule for BareColumns {
    fn name(&self) -> &'static str {
        "bare_columns"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match plan {
            LogicalPlan::Filter(filter) => {
                let type_of = |column: &Column| Expr::Column(column.clone()).get_type(filter.input.schema()).ok();
                Ok(match (Conditions { type_of: &type_of, only_prunes: false }).bare(&filter.predicate) {
                    Some(bare) => Transformed::yes(LogicalPlan::Filter(Filter::new(bare, filter.input))),
                    None => Transformed::no(LogicalPlan::Filter(filter)),
                })
            }
            // The filters of a scan only prune, so they may let more rows pass than the condition does.
            LogicalPlan::TableScan(mut scan) if !scan.filters.is_empty() => {
                let schema = scan.source.schema();
                let type_of = |column: &Column| Some(schema.field_with_name(&column.name).ok()?.data_type().clone());
                let conditions = Conditions { type_of: &type_of, only_prunes: true };
                let bare: Vec<Expr> = scan.filters.iter().filter_map(|filter| conditions.bare(filter)).collect();
                let count = scan.filters.len();
                for condition in bare.into_iter().flat_map(split_conjunction_owned) {
                    if !scan.filters.contains(&condition) {
                        scan.filters.push(condition);
                    }
                }
                let has_changed = scan.filters.len() > count;
                Ok(Transformed::new_transformed(LogicalPlan::TableScan(scan), has_changed))
            }
            plan => Ok(Transformed::no(plan)),
        }
    }
}

/// Whether an expression only rounds or shifts a time column, so that its comparisons can become those of the column.
pub(super) fn is_step_of_time(expr: &Expr, schema: &DFSchema) -> bool {
    let type_of = |column: &Column| Expr::Column(column.clone()).get_type(schema).ok();
    Conditions { type_of: &type_of, only_prunes: true }.steps_of(expr).is_some()
}

/// A condition on bare columns that follows from this one, and may let more rows pass.
pub(super) fn implied_range(condition: &Expr, schema: &DFSchema) -> Option<Expr> {
    let type_of = |column: &Column| Expr::Column(column.clone()).get_type(schema).ok();
    Conditions { type_of: &type_of, only_prunes: true }.bare(condition)
}

struct Conditions<'a> {
    type_of: &'a dyn Fn(&Column) -> Option<DataType>,
    /// Whether a condition may become true for more rows.
    only_prunes: bool,
}

impl Conditions<'_> {
    /// The condition over bare columns; `None` if nothing changes.
    fn bare(&self, condition: &Expr) -> Option<Expr> {
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                let (bare_left, bare_right) = deeper(|| (self.bare(left), self.bare(right)));
                let or_old = |bare: Option<Expr>, old: &Expr| bare.unwrap_or_else(|| old.clone());
                (bare_left.is_some() || bare_right.is_some())
                    .then(|| binary_expr(or_old(bare_left, left), *op, or_old(bare_right, right)))
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                self.comparison(left, *op, right).or_else(|| self.comparison(right, op.swap()?, left))
            }
            Expr::InList(list) if !list.negated && list.list.len() <= RANGES_MAX => {
                let ranges = list.list.iter().map(|value| self.comparison(&list.expr, Operator::Eq, value));
                ranges.collect::<Option<Vec<_>>>()?.into_iter().reduce(Expr::or)
            }
            _ => None,
        }
    }

    fn comparison(&self, call: &Expr, op: Operator, value: &Expr) -> Option<Expr> {
        if !matches!(call, Expr::ScalarFunction(_)) {
            return None;
        }
        let (column, steps) = self.steps_of(call).filter(|(_, steps)| self.only_prunes || steps.is_exact())?;
        if value.any_column_refs() || value.contains_outer() || value.is_volatile() {
            return None;
        }
        let end = |side| match value.as_literal() {
            Some(value) => lit(steps.bound(side, value)),
            None => time_bound(steps.clone(), side).call(vec![value.clone()]),
        };
        let within = |side: Side| {
            binary_expr(column.clone(), if side.is_lower_bound() { Operator::GtEq } else { Operator::LtEq }, end(side))
        };
        Some(match op {
            Operator::Lt => within(Side::Below),
            Operator::LtEq => within(Side::AtMost),
            Operator::GtEq => within(Side::AtLeast),
            Operator::Gt => within(Side::Above),
            Operator::Eq => within(Side::AtLeast).and(within(Side::AtMost)),
            Operator::NotEq => within(Side::Below).or(within(Side::Above)),
            _ => return None,
        })
    }

    /// The column below calls that keep its order, and the steps of these calls.
    fn steps_of<'e>(&self, expr: &'e Expr) -> Option<(&'e Expr, TimeSteps)> {
        match expr {
            Expr::Column(column) => Some((expr, TimeSteps::of(&(self.type_of)(column)?)?)),
            Expr::ScalarFunction(call) => {
                let time = call.args.iter().find(|argument| argument.as_literal().is_none())?;
                let (column, steps) = deeper(|| self.steps_of(time))?;
                let arguments: Vec<_> = call.args.iter().map(Expr::as_literal).collect();
                Some((column, steps.then(&call.func, &arguments)?))
            }
            _ => None,
        }
    }
}
