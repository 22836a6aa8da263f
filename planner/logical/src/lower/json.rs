//! Values of any type as jsonb, and records with the fields of a json or a jsonb.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree;
use meridian_planner_binder::types::{BoundRecord, ExprType};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INVALID_PARAMETER_VALUE};

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::json::to_json;

impl QueryLowering<'_> {
    pub(super) fn json_of(&mut self, value: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        let format = &self.statement.environment.format;
        match (from.value_type, from.element()) {
            _ if value.is_null() => LoweredExpr::null(&DataType::Utf8),
            (ExprType::Jsonb, _) => Ok(value),
            _ if from.is_plain() => {
                Ok(LoweredExpr::text(to_json(value.expr, from.held_as(&value.data_type), SqlType::Jsonb, format)))
            }
            (ExprType::Record(record), _) => self.with_fields(value, |lowering, is_there, fields| {
                let mut members = Vec::with_capacity(2 * fields.len());
                for (value, field) in fields.into_iter().zip(&record.fields) {
                    members
                        .extend([LoweredExpr::constant(field.name.as_str()), lowering.json_of(value, field.into())?]);
                }
                Ok(lowering.kernel("jsonb_build_object", members)?.when(is_there, None))
            }),
            (_, Some(element)) => {
                let elements = self.each(value, |lowering, value| lowering.json_of(value, element))?;
                Ok(LoweredExpr::text(to_json(
                    elements.expr,
                    SqlType::Array(Box::new(SqlType::Jsonb)),
                    SqlType::Jsonb,
                    format,
                )))
            }
            _ => {
                let text = self.output(value, from)?;
                self.json_of(text, DeclaredType::TEXT)
            }
        }
    }

    /// `jsonb_build_array`, or `jsonb_build_object`, whose keys are strings.
    pub(super) fn build_json(
        &mut self,
        values: Vec<LoweredExpr>,
        arguments: &[tree::BoundExpr],
        is_object: bool,
    ) -> Result<LoweredExpr> {
        let mut members = Vec::with_capacity(values.len());
        for (place, (value, argument)) in values.into_iter().zip(arguments).enumerate() {
            members.push(match is_object && place % 2 == 0 {
                true => self.json_key(value, argument.into())?,
                false => self.json_of(value, argument.into())?,
            });
        }
        self.kernel(if is_object { "jsonb_build_object" } else { "jsonb_build_array" }, members)
    }

    pub(super) fn json_key(&mut self, value: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        if matches!(from.value_type, ExprType::Array(_) | ExprType::Record(_)) {
            let message = "key value must be scalar, not array, composite, or json";
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
        self.cast(value, from, DeclaredType::TEXT)
    }

    /// A record with the fields of a JSON object. `base` has the values of those that the object lacks.
    pub(super) fn record_of_json(
        &mut self,
        json: LoweredExpr,
        is_jsonb: bool,
        base: Option<&LoweredExpr>,
        value_type: &ExprType,
    ) -> Result<LoweredExpr> {
        let ExprType::Record(record) = value_type else {
            return Err(SqlError::new(DATATYPE_MISMATCH, "the first argument must be a row type"));
        };
        if record.fields.is_empty() {
            return Err(SqlError::unsupported("could not determine row type for a record without fields"));
        }
        self.once(json, |lowering, json| {
            lowering.populate(&json, is_jsonb, base.filter(|base| !base.is_null()), record)
        })
    }

    fn populate(
        &mut self,
        json: &LoweredExpr,
        is_jsonb: bool,
        base: Option<&LoweredExpr>,
        record: &BoundRecord,
    ) -> Result<LoweredExpr> {
        let mut fields = Vec::with_capacity(record.fields.len());
        for (position, field) in record.fields.iter().enumerate() {
            let key = LoweredExpr::constant(field.name.as_str());
            let member = self.kernel(if is_jsonb { "json_get" } else { "verbatim_get" }, vec![json.clone(), key])?;
            let is_given = member.expr.clone().is_not_null();
            let kept = base.map(|base| self.field(base.clone(), position)).transpose()?;
            let mut value = self.value_of_json(member, is_jsonb, kept.as_ref(), field.into())?;
            if let Some(kept) = kept {
                let kept = self.represent(kept, &value.data_type)?;
                value = value.when(is_given, Some(kept));
            }
            fields.push(value);
        }
        // The keys of anything but an object are an error. Unlike an OR, the comparison always asks for them.
        let is_other = self.kernel("jsonb_typeof", vec![json.clone()])?.expr.not_eq(lit("object"));
        let keys = self.kernel("verbatim_keys", vec![json.clone().when(is_other, None)])?;
        let is_object = keys.expr.is_null();
        let is_there = if base.is_some() { is_object } else { is_object.eq(json.expr.clone().is_not_null()) };
        self.row(is_there, fields)
    }

    /// A record takes the fields that its object lacks from `base`.
    fn value_of_json(
        &mut self,
        json: LoweredExpr,
        is_jsonb: bool,
        base: Option<&LoweredExpr>,
        to: DeclaredType<'_>,
    ) -> Result<LoweredExpr> {
        let kind = self.kernel("jsonb_typeof", vec![json.clone()])?.expr;
        let is = |name: &str| kind.clone().eq(lit(name));
        let no_path = LoweredExpr::constant(ScalarValue::List(ScalarValue::new_list(&[], &DataType::Utf8, true)));
        let text = self.kernel("verbatim_get_text", vec![json.clone(), no_path])?;
        match (to.value_type, to.element()) {
            (ExprType::Json | ExprType::Jsonb, _) => self.input(json.when(!is("null"), None), to),
            (ExprType::Record(_), _) => {
                let has_members = (!is("null")).and(!is("string"));
                let object = json.when(has_members.clone(), None);
                let filled = self.record_of_json(object, is_jsonb, base, to.value_type)?;

                let read = self.input(text.when(is("string"), None), to)?;
                let read = self.represent(read, &filled.data_type)?;
                Ok(filled.when(has_members, Some(read)))
            }
            (_, Some(element)) => {
                let elements = self.kernel("verbatim_nested_elements", vec![json])?;
                let listed =
                    self.each(elements, |lowering, member| lowering.value_of_json(member, is_jsonb, None, element))?;
                let read = self.input(text, to)?;
                let read = self.represent(read, &listed.data_type)?;
                Ok(listed.when(is("array"), Some(read)))
            }
            _ => self.read_field(text, to),
        }
    }
}
