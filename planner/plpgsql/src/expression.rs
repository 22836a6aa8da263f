//! An expression without a table, over the variables of a statement and any further inputs.

use std::sync::{Arc, OnceLock};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::row_statements::ignores_timing;
use meridian_planner_binder::tree::{BoundExpr, ExprKind};
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::routines::datum::DatumType;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INTERNAL_ERROR};

use crate::frame::CallFrame;
use crate::plain::{PlainType, PlainValue};
use crate::plain_expression::PlainExpression;
use crate::scalar::Scalar;
use crate::scope::StatementScope;

pub(crate) struct CompiledExpression {
    pub result: DatumType,
    /// Whether the expression may be evaluated while earlier writes are deferred.
    pub ignores_timing: bool,
    /// Whether the expression serves later statements too, apart from its kernels.
    pub is_lasting: bool,
    row: OutputQuery,
    input: SchemaRef,
    plain: Option<PlainExpression>,
    /// The kernels, once a value has needed them; `None` within if the expression needs a statement.
    kernels: OnceLock<Option<Arc<dyn PhysicalExpr>>>,
}

/// The inputs of an expression for one row.
#[derive(Clone, Copy)]
pub(crate) struct RowInputs<'a> {
    pub scope: &'a StatementScope,
    pub frame: &'a CallFrame,
    /// The values after the variables.
    pub further: &'a [Scalar],
}

impl CompiledExpression {
    pub(crate) fn new(row: OutputQuery, input: SchemaRef, result: DatumType, planning: &StatementPlanner<'_>) -> Self {
        let value = &row.query.targets[0];
        let plain = PlainExpression::compile(value, planning);
        let is_lasting = value.volatility() == Volatility::Immutable && !value.own_parts().any(may_name_present_time);
        Self { result, ignores_timing: ignores_timing(value), is_lasting, plain, row, input, kernels: OnceLock::new() }
    }

    pub(crate) fn of_value(value: &BoundExpr, input: &SchemaRef, planning: &StatementPlanner<'_>) -> Self {
        let row = OutputQuery::of_value(value.clone(), input.fields().len());
        Self::new(row, Arc::clone(input), DatumType::of_bound(&value.value_type, value.typmod), planning)
    }

    /// The kernels may hold parts of their statement.
    pub(crate) fn drop_kernels(&mut self) {
        self.kernels.take();
    }

    /// The result as an operand; `None` if it needs the kernels.
    pub(crate) fn evaluate_plain(&self, inputs: RowInputs<'_>) -> Option<PlainValue> {
        self.plain.as_ref()?.evaluate(&|index| inputs.get(index))
    }

    /// `None` if the result needs the kernels.
    pub(crate) fn evaluate_scalar(&self, inputs: RowInputs<'_>) -> Option<Scalar> {
        if let Some(result) = PlainType::of(&self.result)
            && let Some(value) = self.evaluate_plain(inputs)
        {
            return Some(Scalar::Plain(result, value));
        }
        let ExprKind::Column(column) = &self.row.query.targets[0].node else { return None };
        inputs.get(column.position).filter(|value| value.has_type(&self.result)).cloned()
    }

    /// Whether the kernels can compute the result. `compile` is called the first time.
    pub(crate) fn has_kernels(
        &self,
        compile: impl FnOnce(&OutputQuery, &Arc<DFSchema>) -> Option<Vec<Arc<dyn PhysicalExpr>>>,
    ) -> bool {
        let compile = || compile(&self.row, &Arc::new(DFSchema::try_from(Arc::clone(&self.input)).ok()?))?.pop();
        self.kernels.get_or_init(compile).is_some()
    }

    /// The results for inputs with `rows` values each, with structs for records. `None` if they need a statement.
    pub(crate) fn evaluate_batch(&self, inputs: RowInputs<'_>, rows: usize) -> Result<Option<ArrayRef>, SqlError> {
        let Some(Some(kernels)) = self.kernels.get() else { return Ok(None) };
        let mut columns = inputs.scope.values(inputs.frame)?;
        columns.extend(inputs.further.iter().map(|value| value.to_datum().values));
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.input), columns, &options)?;

        match kernels.evaluate(&batch).map_err(SqlError::from) {
            // Some functions take only constants for some of their arguments.
            Err(error) if [INTERNAL_ERROR, FEATURE_NOT_SUPPORTED].contains(&error.sqlstate.as_str()) => Ok(None),
            values => Ok(Some(values?.into_array(rows)?)),
        }
    }
}

impl<'a> RowInputs<'a> {
    pub(crate) fn of_variables(scope: &'a StatementScope, frame: &'a CallFrame) -> Self {
        Self { scope, frame, further: &[] }
    }

    /// `None` for the marker of a record.
    pub(crate) fn get(self, index: usize) -> Option<&'a Scalar> {
        match index.checked_sub(self.scope.count()) {
            Some(further) => self.further.get(further),
            None => self.scope.value(self.frame, index),
        }
    }
}

/// Whether a part is a constant that may have been read from a word such as `now` or `today`.
fn may_name_present_time(part: &BoundExpr) -> bool {
    use ExprType::{Bool, Char, Float4, Float8, Int2, Int4, Int8, Interval, Jsonb, Numeric, Text, Varchar};
    let is_timeless = matches!(
        part.value_type,
        Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Numeric | Text | Varchar | Char | Interval | Jsonb
    );
    matches!(part.node, ExprKind::Constant(_)) && !is_timeless && !part.is_null()
}
