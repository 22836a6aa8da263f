//! Turns a join with a single row into constants. A scalar subquery, or a row that was found by its key, then gives
//! the plan that the same query has with the values written out.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::{JoinSide, JoinType, Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_expr::simplifier::PhysicalExprSimplifier;
use datafusion::physical_expr::utils::conjunction_opt;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::KeyFilter;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, column, position_of, substituted};
use meridian_proto::rows::batch_bytes;

use super::restrict::filtered;

/// Size up to which a row becomes constants. A constant is copied for each batch, and may be repeated for each row.
const ROW_BYTES_MAX: usize = 4096;

/// Values over a plan, each a column or a constant. They are computed as late as possible.
pub(super) struct WithConstants {
    input: ExecPlanRef,
    values: Vec<JoinExprRef>,
}

impl WithConstants {
    /// The join of `left` with `right`; `None` unless `left` is one row and no right row must stay without it.
    pub(super) fn of(join: &InMemoryJoin, left: &RecordBatch, right: &ExecPlanRef) -> Result<Option<Self>> {
        let schema = right.schema();
        let is_unconditional = join.on.is_empty() && join.filter.is_none();
        let selects = matches!(join.kind, JoinType::Inner | JoinType::RightSemi) && !join.nulls_equal;
        let is_exact =
            |(_, key): &(_, JoinExprRef)| key.data_type(&schema).is_ok_and(|data_type| KeyFilter::takes(&data_type));
        let is_row = left.num_rows() == 1 && batch_bytes(left) <= ROW_BYTES_MAX;
        if !(is_row && (selects || (join.kind == JoinType::Right && is_unconditional)) && join.on.iter().all(is_exact))
        {
            return Ok(None);
        }
        let Ok(constants) = (0..left.num_columns()).map(|at| constant(left, at)).collect::<Result<Vec<_>>>() else {
            return Ok(None);
        };
        let value = |output: &ColumnIndex| match output.side {
            JoinSide::Left => Arc::clone(&constants[output.index]),
            JoinSide::Right | JoinSide::None => column(&schema, output.index),
        };
        let mut conditions: Vec<JoinExprRef> = Vec::new();
        for (known, key) in &join.on {
            let known = substituted(known, &|at| Arc::clone(&constants[at]))?;
            conditions.push(Arc::new(BinaryExpr::new(Arc::clone(key), Operator::Eq, known)));
        }
        let values = join.columns(left.schema_ref(), &schema).iter().map(value).collect();
        let joined = Self { input: Arc::clone(right), values };
        match conjunction_opt(conditions.into_iter().chain(join.filter_over(value)?)) {
            Some(condition) => joined.filtered(condition).map(Some),
            None => Ok(Some(joined)),
        }
    }

    /// Puts `plan`, the operator directly above, on top. `Err`: the constants can rise no further.
    pub(super) fn below(self, plan: &ExecPlanRef) -> Result<std::result::Result<Self, ExecPlanRef>> {
        if let Some(filter) = plan.downcast_ref::<FilterExec>().filter(|_| plan.fetch().is_none()) {
            let condition = self.inlined(filter.predicate())?;
            let kept = |projection: &[usize]| projection.iter().map(|at| Arc::clone(&self.values[*at])).collect();
            let values = filter.projection().as_deref().map_or_else(|| self.values.clone(), kept);
            return Self { values, ..self }.filtered(condition).map(Ok);
        }
        let Some(projection) = plan.downcast_ref::<ProjectionExec>() else {
            return super::over(plan, vec![self.like(plan.children()[0])?]).map(Err);
        };
        let values: Vec<_> = projection
            .expr()
            .iter()
            .map(|projected| self.simplified(self.inlined(&projected.expr)?))
            .collect::<Result<_>>()?;
        let are_plain = values.iter().all(|value| position_of(value).is_some() || value.is::<Literal>());
        let projected = Self { values, ..self };
        if are_plain { Ok(Ok(projected)) } else { projected.like(plan).map(Err) }
    }

    /// The values as a plan with the names of `model`.
    pub(super) fn like(self, model: &ExecPlanRef) -> Result<ExecPlanRef> {
        let names: Vec<_> = model.schema().fields().iter().map(|field| field.name().clone()).collect();
        Ok(Arc::new(ProjectionExec::try_new(self.values.into_iter().zip(names), self.input)?))
    }

    fn filtered(self, condition: JoinExprRef) -> Result<Self> {
        let condition = self.simplified(condition)?;
        Ok(Self { input: filtered(self.input, condition)?, values: self.values })
    }

    fn inlined(&self, expr: &JoinExprRef) -> Result<JoinExprRef> {
        substituted(expr, &|at| Arc::clone(&self.values[at]))
    }

    fn simplified(&self, expr: JoinExprRef) -> Result<JoinExprRef> {
        PhysicalExprSimplifier::new(&self.input.schema()).simplify(expr)
    }
}

fn constant(row: &RecordBatch, position: usize) -> Result<JoinExprRef> {
    let field = row.schema_ref().field(position);
    let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(field));
    Ok(Arc::new(Literal::new_with_metadata(ScalarValue::try_from_array(row.column(position), 0)?, metadata)))
}
