//! Values of any type as json. PostgreSQL spaces the text differently in each function, and clients see that.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree;
use meridian_planner_binder::types::ExprType;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use super::value::{DeclaredType, LoweredExpr};
use super::{QueryLowering, Result};
use crate::functions::json::to_json;

/// The text between two members of an object, that after a key, and that within the braces.
pub(super) type JsonSpacing = [&'static str; 3];

pub(super) const BUILT: JsonSpacing = [", ", " : ", ""];
pub(super) const AGGREGATED: JsonSpacing = [", ", " : ", " "];
const LINE_BREAK: &str = "\n ";

impl QueryLowering<'_> {
    /// `to_json`. Where `is_pretty` holds, each element or field has a line of its own.
    pub(super) fn verbatim(
        &mut self,
        value: LoweredExpr,
        from: DeclaredType<'_>,
        is_pretty: Option<LoweredExpr>,
    ) -> Result<LoweredExpr> {
        let comma = match is_pretty {
            Some(flag) => {
                let plain = LoweredExpr::constant(",").when(!flag.expr.clone(), None);
                LoweredExpr::constant(format!(",{LINE_BREAK}")).when(flag.expr, Some(plain))
            }
            None => LoweredExpr::constant(","),
        };
        match (from.value_type, from.element()) {
            _ if value.is_null() => LoweredExpr::null(&DataType::Utf8),
            (ExprType::Json | ExprType::Jsonb, _) => Ok(value),
            (ExprType::Record(record), _) => self.with_fields(value, |lowering, is_there, fields| {
                let key = |name: &str| LoweredExpr::constant(serde_json::Value::from(name).to_string());
                let keys = lowering.string_array(record.fields.iter().map(|field| key(&field.name)).collect())?;
                let values = fields.into_iter().zip(&record.fields);
                let values = values.map(|(value, field)| lowering.verbatim(value, field.into(), None));
                let values = values.collect::<Result<_>>()?;
                let values = lowering.string_array(values)?;
                let arguments = vec![keys, values, comma, LoweredExpr::constant(":"), LoweredExpr::constant("")];
                Ok(lowering.kernel("verbatim_object", arguments)?.when(is_there, None))
            }),
            (_, Some(element)) => {
                let elements = self.each(value, |lowering, value| lowering.verbatim(value, element, None))?;
                self.kernel("verbatim_array", vec![elements, comma, LoweredExpr::constant("")])
            }
            _ if from.is_plain() => {
                let format = &self.statement.environment.format;
                Ok(LoweredExpr::text(to_json(value.expr, from.held_as(&value.data_type), SqlType::Json, format)))
            }
            _ => {
                let text = self.output(value, from)?;
                self.verbatim(text, DeclaredType::TEXT, None)
            }
        }
    }

    pub(super) fn verbatim_key(&mut self, value: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        if matches!(from.value_type, ExprType::Array(_) | ExprType::Record(_) | ExprType::Json) {
            let message = "key value must be scalar, not array, composite, or json";
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
        // Released versions take the text of a jsonb for a key.
        self.verbatim(value, if *from.value_type == ExprType::Jsonb { DeclaredType::TEXT } else { from }, None)
    }

    /// `json_build_array`
    pub(super) fn verbatim_array(
        &mut self,
        values: Vec<LoweredExpr>,
        arguments: &[tree::BoundExpr],
    ) -> Result<LoweredExpr> {
        let elements =
            values.into_iter().zip(arguments).map(|(value, argument)| self.verbatim(value, argument.into(), None));
        let elements = elements.collect::<Result<_>>()?;
        let elements = self.string_array(elements)?;
        self.kernel("verbatim_array", vec![elements, LoweredExpr::constant(", "), LoweredExpr::constant("")])
    }

    /// An object of keys and values in turn.
    pub(super) fn verbatim_object(
        &mut self,
        all: Vec<LoweredExpr>,
        arguments: &[tree::BoundExpr],
        spacing: JsonSpacing,
    ) -> Result<LoweredExpr> {
        if !all.len().is_multiple_of(2) {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "argument list must have even number of elements"));
        }
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        for (value, argument) in all.into_iter().zip(arguments) {
            match keys.len() == values.len() {
                true => keys.push(self.verbatim_key(value, argument.into())?),
                false => values.push(self.verbatim(value, argument.into(), None)?),
            }
        }
        let lists = [self.string_array(keys)?, self.string_array(values)?];
        self.object_of_lists(lists, spacing)
    }

    pub(super) fn object_of_lists(&mut self, lists: [LoweredExpr; 2], spacing: JsonSpacing) -> Result<LoweredExpr> {
        self.kernel("verbatim_object", lists.into_iter().chain(spacing.map(LoweredExpr::constant)).collect())
    }

    /// `json_agg`, from the array of its values.
    pub(super) fn verbatim_list(&mut self, array: LoweredExpr, element: DeclaredType<'_>) -> Result<LoweredExpr> {
        let has_lines = element.element().is_some() || matches!(element.value_type, ExprType::Record(_));
        let elements = self.each(array, |lowering, value| lowering.verbatim(value, element, None))?;
        let line_break = LoweredExpr::constant(if has_lines { LINE_BREAK } else { "" });
        self.kernel("verbatim_array", vec![elements, LoweredExpr::constant(", "), line_break])
    }

    fn string_array(&mut self, values: Vec<LoweredExpr>) -> Result<LoweredExpr> {
        match values.iter().map(|value| value.literal().cloned()).collect::<Option<Vec<_>>>() {
            Some(all) => {
                Ok(LoweredExpr::constant(ScalarValue::List(ScalarValue::new_list(&all, &DataType::Utf8, true))))
            }
            None => self.kernel("make_array", values),
        }
    }
}
