//! Values of any type as json. PostgreSQL spaces the text differently in each function, and clients see that.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree;
use meridian_planner_binder::types::Type;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use super::value::{Typed, Value};
use super::{Lowering, Result};
use crate::functions::json::to_json;

/// The text between two members of an object, that after a key, and that within the braces.
pub(super) type Spacing = [&'static str; 3];

pub(super) const BUILT: Spacing = [", ", " : ", ""];
pub(super) const AGGREGATED: Spacing = [", ", " : ", " "];
const LINE_BREAK: &str = "\n ";

impl Lowering<'_> {
    /// `to_json`. Where `is_pretty` holds, each element or field has a line of its own.
    pub(super) fn verbatim(&mut self, value: Value, from: Typed<'_>, is_pretty: Option<Value>) -> Result<Value> {
        let comma = match is_pretty {
            Some(flag) => {
                let plain = Value::constant(",").when(!flag.expr.clone(), None);
                Value::constant(format!(",{LINE_BREAK}")).when(flag.expr, Some(plain))
            }
            None => Value::constant(","),
        };
        match (from.of, from.element()) {
            _ if value.is_null() => Value::null(&DataType::Utf8),
            (Type::Json | Type::Jsonb, _) => Ok(value),
            (Type::Record(record), _) => self.with_fields(value, |lowering, is_there, fields| {
                let key = |name: &str| Value::constant(serde_json::Value::from(name).to_string());
                let keys = lowering.texts(record.fields.iter().map(|field| key(&field.name)).collect())?;
                let values = fields.into_iter().zip(&record.fields);
                let values = values.map(|(value, field)| lowering.verbatim(value, field.into(), None));
                let values = values.collect::<Result<_>>()?;
                let values = lowering.texts(values)?;
                let arguments = vec![keys, values, comma, Value::constant(":"), Value::constant("")];
                Ok(lowering.kernel("verbatim_object", arguments)?.when(is_there, None))
            }),
            (_, Some(element)) => {
                let elements = self.each(value, |lowering, value| lowering.verbatim(value, element, None))?;
                self.kernel("verbatim_array", vec![elements, comma, Value::constant("")])
            }
            _ if from.is_plain() => {
                let format = &self.statement.environment.format;
                Ok(Value::text(to_json(value.expr, from.held_as(&value.data_type), SqlType::Json, format)))
            }
            _ => {
                let text = self.output(value, from)?;
                self.verbatim(text, Typed::TEXT, None)
            }
        }
    }

    pub(super) fn verbatim_key(&mut self, value: Value, from: Typed<'_>) -> Result<Value> {
        if matches!(from.of, Type::Array(_) | Type::Record(_) | Type::Json) {
            let message = "key value must be scalar, not array, composite, or json";
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
        // Released versions take the text of a jsonb for a key.
        self.verbatim(value, if *from.of == Type::Jsonb { Typed::TEXT } else { from }, None)
    }

    /// `json_build_array`
    pub(super) fn verbatim_array(&mut self, values: Vec<Value>, arguments: &[tree::Expr]) -> Result<Value> {
        let elements = values.into_iter().zip(arguments).map(|(value, of)| self.verbatim(value, of.into(), None));
        let elements = elements.collect::<Result<_>>()?;
        let elements = self.texts(elements)?;
        self.kernel("verbatim_array", vec![elements, Value::constant(", "), Value::constant("")])
    }

    /// An object of keys and values in turn.
    pub(super) fn verbatim_object(
        &mut self,
        all: Vec<Value>,
        arguments: &[tree::Expr],
        spacing: Spacing,
    ) -> Result<Value> {
        if !all.len().is_multiple_of(2) {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "argument list must have even number of elements"));
        }
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        for (value, of) in all.into_iter().zip(arguments) {
            match keys.len() == values.len() {
                true => keys.push(self.verbatim_key(value, of.into())?),
                false => values.push(self.verbatim(value, of.into(), None)?),
            }
        }
        let lists = [self.texts(keys)?, self.texts(values)?];
        self.object_of_lists(lists, spacing)
    }

    pub(super) fn object_of_lists(&mut self, lists: [Value; 2], spacing: Spacing) -> Result<Value> {
        self.kernel("verbatim_object", lists.into_iter().chain(spacing.map(Value::constant)).collect())
    }

    /// `json_agg`, from the array of its values.
    pub(super) fn verbatim_list(&mut self, array: Value, element: Typed<'_>) -> Result<Value> {
        let has_lines = element.element().is_some() || matches!(element.of, Type::Record(_));
        let elements = self.each(array, |lowering, value| lowering.verbatim(value, element, None))?;
        let line_break = Value::constant(if has_lines { LINE_BREAK } else { "" });
        self.kernel("verbatim_array", vec![elements, Value::constant(", "), line_break])
    }

    fn texts(&mut self, values: Vec<Value>) -> Result<Value> {
        match values.iter().map(|value| value.literal().cloned()).collect::<Option<Vec<_>>>() {
            Some(all) => Ok(Value::constant(ScalarValue::List(ScalarValue::new_list(&all, &DataType::Utf8, true)))),
            None => self.kernel("make_array", values),
        }
    }
}
