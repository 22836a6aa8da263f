//! The parameters of an INSERT's VALUES, as values of their columns. Most have their column's type and need no plan.
//! The others get the binder's cast, once for all parameters of a type.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::Schema;
use datafusion::common::{DFSchema, ScalarValue};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::{needs_type, without_type};
use meridian_planner_binder::binder::ClauseKind;
use meridian_proto::SqlType;
use meridian_proto::schema::Column;
use sqlparser::ast;

use crate::functions::convert::cast_value;
use crate::plan::{AssignmentContext, StatementPlanner};

/// The name of the column that has the parameters of one type.
const GIVEN: &str = "parameter";

/// A parameter as a value of a type; `None` if it needs [`StatementPlanner::assign_parameters`].
pub fn without_cast(
    value: &ScalarValue,
    wanted: &SqlType,
    format: &FormatSettings,
) -> Result<Option<ScalarValue>, SqlError> {
    use SqlType::{Bool, Float8, Int2, Int4, Int8, Jsonb, Text};
    // Drivers declare the smallest type that holds an integer.
    Ok(Some(match (value, wanted) {
        (ScalarValue::Int16(value), Int4) => ScalarValue::Int32(value.map(Into::into)),
        (ScalarValue::Int16(value), Int8) => ScalarValue::Int64(value.map(Into::into)),
        (ScalarValue::Int32(value), Int8) => ScalarValue::Int64(value.map(Into::into)),
        (ScalarValue::Int16(value), Float8) => ScalarValue::Float64(value.map(Into::into)),
        _ if value.is_null() => ScalarValue::try_from(&wanted.arrow())?,
        _ if let Some((value, given)) = without_type(value) => return Ok((given == *wanted).then_some(value)),
        _ if wanted.record().is_some() => cast_value(value, wanted, format)?,
        // A jsonb has the Arrow type of a text, which may be no JSON at all.
        _ if value.data_type() == wanted.arrow() && !needs_type(wanted) && *wanted.innermost() != Jsonb => {
            value.clone()
        }
        // A text is read like a literal. PostgreSQL assigns no integer to a boolean, but 0.1.0 does.
        _ => match (SqlType::of_arrow(&value.data_type()), wanted) {
            (Some(given), _) if *given.innermost() == Text => cast_value(value, wanted, format)?,
            (Some(Int2 | Int4 | Int8), Bool) | (Some(Bool), Int2 | Int4 | Int8) => cast_value(value, wanted, format)?,
            _ => return Ok(None),
        },
    }))
}

impl StatementPlanner<'_> {
    /// Assigns parameters of one type to a column. `written` is one of them as the statement has it, with its cast.
    pub fn assign_parameters(
        &self,
        values: Vec<ScalarValue>,
        written: Option<ast::Expr>,
        column: &Column,
    ) -> Result<ArrayRef, SqlError> {
        let named = values.first().and_then(without_type).map(|(_, given)| given);
        let bare = values.into_iter().map(|value| without_type(&value).map_or(value, |(bare, _)| bare));
        let values = ScalarValue::iter_to_array(bare)?;
        let given = named.or_else(|| SqlType::of_arrow(values.data_type()));
        let given = given.ok_or_else(|| SqlError::unsupported(format!("parameters of type {}", values.data_type())))?;
        let schema = Arc::new(Schema::new(vec![given.field(GIVEN, true)]));
        let rows = RecordBatch::try_new(Arc::clone(&schema), vec![arrow::compute::cast(&values, &given.arrow())?])?;
        let mut value = ast::Expr::Identifier(GIVEN.into());
        if let Some(mut cast) = written
            && let ast::Expr::Cast { expr, kind: _, data_type: _, format: _ } = &mut cast
        {
            **expr = value;
            value = cast;
        }
        let schema = Arc::new(DFSchema::try_from(schema)?);
        let assigned = self.value(&value, &schema, AssignmentContext::to(ClauseKind::Values, &[column]))?;
        Ok(self.compile(assigned.expr, &schema)?.evaluate(&rows)?.into_array(rows.num_rows())?)
    }
}
