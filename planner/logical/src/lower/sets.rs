//! Functions that return sets. Each set is an array that is unnested, except for a series of constants, which streams.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{NullHandling, ScalarValue, UnnestOptions};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Unnest, lit};
use meridian_hyperfunctions::numerics::{UNLIMITED, narrowed};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::SpecialFunction;
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind};
use meridian_planner_binder::types::ExprType;
use meridian_proto::types::{NUMERIC_DIGITS_MAX, NUMERIC_UNLIMITED};

use super::{LoweredExpr, LoweredQuery, QueryLowering, Result};
use crate::functions::series::series_table;
use crate::functions::series_list::series_list;

/// Most steps of nested sets in one plan. The time of planning grows with the square of their number.
const STEPS_MAX: usize = 16;

impl QueryLowering<'_> {
    /// Expands the sets that these expressions need. Sets of one step are zipped, after the sets in their arguments.
    pub(super) fn expand_sets<'e>(
        &mut self,
        mut plan: LogicalPlan,
        query: &'e BoundQuery,
        exprs: impl IntoIterator<Item = &'e tree::BoundExpr>,
    ) -> Result<LogicalPlan> {
        if query.sets.is_empty() {
            return Ok(plan);
        }
        let mut steps: Vec<Vec<usize>> = Vec::new();
        for expr in exprs {
            self.note_sets(query, expr, &mut steps);
        }
        let mut unread = if steps.len() > STEPS_MAX { count_readers(query) } else { Vec::new() };
        for (number, step) in (1_usize..).zip(steps) {
            let calls: Vec<_> = step.iter().map(|index| &query.sets[*index]).collect();
            let rows = self.side_by_side(plan, &calls, false)?;
            self.frame().sets.extend(step.into_iter().zip(rows.columns));
            plan = rows.plan;
            if !unread.is_empty() {
                plan = self.without_consumed_sets(plan, &calls, &mut unread)?;
                if number.is_multiple_of(STEPS_MAX) && self.stands_alone(&plan)? {
                    plan = self.buffered(plan, Self::subplan_table)?;
                }
            }
        }
        Ok(plan)
    }

    /// Drops the columns of the sets whose last readers are these calls.
    fn without_consumed_sets(
        &mut self,
        plan: LogicalPlan,
        calls: &[&tree::BoundExpr],
        unread: &mut [usize],
    ) -> Result<LogicalPlan> {
        let mut items: Vec<Expr> = plan.schema().columns().into_iter().map(Expr::Column).collect();
        for index in calls.iter().copied().flat_map(sets_in) {
            unread[index] -= 1;
            if let (0, Some(consumed)) = (unread[index], self.frame().sets.get(&index)) {
                items.retain(|item| *item != consumed.expr);
            }
        }
        super::projected(plan, items)
    }

    /// Adds the open sets of an expression to their steps, and returns the number of steps that it needs.
    fn note_sets(&mut self, query: &BoundQuery, expr: &tree::BoundExpr, steps: &mut Vec<Vec<usize>>) -> usize {
        let frame = self.frame();
        match expr.node {
            _ if frame.computed.iter().any(|(known, _)| known == expr) => 0,
            ExprKind::Set(index) if frame.sets.contains_key(&index) => 0,
            ExprKind::Set(index) => {
                let step = self.note_sets(query, &query.sets[index], steps);
                steps.resize(steps.len().max(step + 1), Vec::new());
                if !steps[step].contains(&index) {
                    steps[step].push(index);
                }
                step + 1
            }
            _ => expr.operands().into_iter().map(|operand| self.note_sets(query, operand, steps)).max().unwrap_or(0),
        }
    }

    /// For each row of `input`, the rows of the calls side by side. Returns one value for each call, then their number.
    pub(super) fn side_by_side(
        &mut self,
        mut input: LogicalPlan,
        calls: &[&tree::BoundExpr],
        is_numbered: bool,
    ) -> Result<LoweredQuery> {
        if let ([only], LogicalPlan::EmptyRelation(_)) = (calls, &input)
            && let Some(rows) = self.streamed_series(only, is_numbered)?
        {
            return Ok(rows);
        }
        let (mut arrays, mut widths) = (Vec::new(), Vec::new());
        for expr in calls {
            let call = match &expr.node {
                ExprKind::Call(call) if call.function.returns_set => call,
                // In ROWS FROM, any other function is a set of one row.
                _ => {
                    let value = self.value(expr)?;
                    arrays.push(self.kernel("make_array", vec![value])?);
                    widths.push(1);
                    continue;
                }
            };
            let mut values = self.values(&call.arguments)?;
            // Each column of a set of records may read the arguments.
            for value in values
                .iter_mut()
                .filter(|value| matches!(expr.value_type, ExprType::Record(_)) && value.expr.is_volatile())
            {
                let mut rows = self.extend(input, "argument", vec![value.clone()])?;
                (input, *value) = (rows.plan, rows.columns.remove(0));
            }
            let columns = self.apply(call, values, &expr.value_type)?;
            widths.push(columns.len());
            for array in columns {
                arrays.push(if self.streams_rows { self.interleave(call, array)? } else { array });
            }
        }
        let count = arrays.len();
        let LoweredQuery { mut plan, columns: mut arrays } = self.extend(input, "set", arrays)?;
        if is_numbered {
            let places =
                arrays.iter().map(|array| self.kernel("array_places", vec![array.clone()])).collect::<Result<_>>()?;
            let numbered = self.extend(plan, "ordinality", places)?;
            plan = numbered.plan;
            arrays.extend(numbered.columns);
        }
        let names: Vec<_> = arrays.iter().filter_map(|array| array.expr.try_as_col().cloned()).collect();
        let options = UnnestOptions { null_handling: NullHandling::Drop, recursions: Vec::new() };
        let plan = LogicalPlan::Unnest(Unnest::try_new(Arc::new(plan), names.clone(), options)?);
        let element = |(name, array): (_, &LoweredExpr)| self.column(name, array.element().clone());
        let mut elements: Vec<LoweredExpr> = names.into_iter().zip(&arrays).map(element).collect();
        let (places, mut columns) = (elements.split_off(count), Vec::new());
        for width in widths {
            let mut fields: Vec<LoweredExpr> = elements.drain(..width).collect();
            columns.push(if width == 1 { fields.remove(0) } else { self.row(lit(true), fields)? });
        }
        if is_numbered {
            columns.push(self.kernel("greatest", places)?);
        }
        Ok(LoweredQuery { plan, columns })
    }

    fn streamed_series(&mut self, expr: &tree::BoundExpr, is_numbered: bool) -> Result<Option<LoweredQuery>> {
        let ExprKind::Call(call) = &expr.node else { return Ok(None) };
        if call.function.special() != Some(SpecialFunction::Series) {
            return Ok(None);
        }
        if self.statement.generic.is_some() {
            return Err(SqlError::unsupported("the plan generates a series"));
        }
        let values = self.values(&call.arguments)?;
        let values = self.bounds_of_series(values, &expr.value_type)?;
        let Some(bounds) = values.iter().map(|value| value.literal().cloned()).collect::<Option<Vec<ScalarValue>>>()
        else {
            return Ok(None);
        };
        let table = series_table(&bounds, is_numbered, &self.statement.environment.format)?;
        let plan = LogicalPlanBuilder::scan(self.qualifier("series"), provider_as_source(table), None)?.build()?;
        Ok(Some(LoweredQuery { columns: self.columns_of(&Arc::clone(plan.schema())), plan }))
    }

    pub(super) fn series(&mut self, values: Vec<LoweredExpr>, value_type: &ExprType) -> Result<LoweredExpr> {
        let bounds = self.bounds_of_series(values, value_type)?;
        self.invoke(&series_list(&self.statement.environment.format), bounds)
    }

    /// The bounds and the step, as literals where they are constant. Numerics become decimals of one scale.
    fn bounds_of_series(&mut self, values: Vec<LoweredExpr>, value_type: &ExprType) -> Result<Vec<LoweredExpr>> {
        let values: Vec<LoweredExpr> = values.into_iter().map(|value| self.folded(value)).collect();
        if *value_type != ExprType::Numeric {
            return Ok(values);
        }
        let narrow = |value: LoweredExpr| value.literal().and_then(narrowed).map_or(value, LoweredExpr::constant);
        let values: Vec<LoweredExpr> = values.into_iter().map(narrow).collect();
        let scale = |value: &LoweredExpr| match value.data_type {
            DataType::Decimal128(_, scale) => scale,
            UNLIMITED if !value.is_null() => NUMERIC_UNLIMITED.1,
            _ => 0,
        };
        let common = DataType::Decimal128(NUMERIC_DIGITS_MAX, values.iter().map(scale).max().unwrap_or(0));
        values.into_iter().map(|value| self.represent(value, &common)).collect()
    }

    /// The functions of one item of FROM, above the one row of `input`.
    pub(super) fn functions(
        &mut self,
        input: LogicalPlan,
        calls: &[tree::BoundExpr],
        is_numbered: bool,
    ) -> Result<LoweredQuery> {
        let is_set = |call: &tree::BoundExpr| matches!(&call.node, ExprKind::Call(call) if call.function.returns_set);
        let LoweredQuery { plan, columns: mut results } = match calls {
            [only] if !is_set(only) => {
                let value = self.value(only)?;
                let mut rows = self.extend(input, "result", vec![value])?;
                rows.columns.extend(is_numbered.then(|| LoweredExpr::constant(1_i64)));
                rows
            }
            _ => self.side_by_side(input, &calls.iter().collect::<Vec<_>>(), is_numbered)?,
        };
        let (number, mut columns) = (results.pop_if(|_| is_numbered), Vec::new());
        for (result, call) in results.into_iter().zip(calls) {
            match &call.value_type {
                ExprType::Record(record) => {
                    for position in 0..record.fields.len() {
                        columns.push(self.field(result.clone(), position)?);
                    }
                }
                _ => columns.push(result),
            }
        }
        columns.extend(number);
        Ok(LoweredQuery { plan, columns })
    }
}

/// Whether an expression of a query has a set.
pub(super) fn has_set(expr: &tree::BoundExpr) -> bool {
    expr.any(&mut |part, depth| depth == 0 && matches!(part.node, ExprKind::Set(_)))
}

/// For each set of a query, the number of expressions that read it.
fn count_readers(query: &BoundQuery) -> Vec<usize> {
    let mut counts = vec![0; query.sets.len()];
    query.expressions().into_iter().flat_map(sets_in).for_each(|index| counts[index] += 1);
    counts
}

fn sets_in(expr: &tree::BoundExpr) -> impl Iterator<Item = usize> {
    expr.own_parts().filter_map(|part| if let ExprKind::Set(index) = part.node { Some(index) } else { None })
}
