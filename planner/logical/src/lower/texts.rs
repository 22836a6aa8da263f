//! The text forms of values.

use std::sync::Arc;

use arrow::datatypes::DataType;
use meridian_hyperfunctions::modifiers::round_time;
use meridian_hyperfunctions::texts::{cast_text, pad_char};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::{Type, Typmod};
use meridian_proto::SqlType;
use meridian_proto::modifier::Modifier;

use super::value::Typed;
use super::{Lowering, Result, Value};
use crate::functions::convert::{from_text, to_text};
use crate::functions::enums::enum_in;
use crate::functions::identifiers::{Direction, identify};

impl Lowering<'_> {
    /// The text that a client sees for a value.
    pub(super) fn output(&mut self, value: Value, from: Typed<'_>) -> Result<Value> {
        let default = self.writes_default_format.then(Arc::default);
        let format = default.as_ref().unwrap_or(&self.statement.environment.format);
        Ok(match (from.of, from.element()) {
            _ if value.is_null() => Value::null(&DataType::Utf8)?,
            (Type::Char, _) => padded(value, from),
            _ if value.data_type == DataType::Utf8 => value,
            _ if from.is_plain() => Value::text(to_text(value.expr, from.held_as(&value.data_type), format)),
            (Type::Catalog(of), _) if of.is_written_out() => {
                Value::text(identify(self.catalog().objects(), Direction::Write, *of, value.expr))
            }
            (Type::Record(record), _) => self.write_record(value, record)?,
            (_, Some(_)) => {
                let texts = self.outputs(value, from)?;
                let held = SqlType::of_arrow(&texts.data_type).unwrap_or(SqlType::Text);
                Value::text(to_text(texts.expr, held, format))
            }
            (Type::Foreign(_), _) => return Err(SqlError::unsupported("a result has a type that SQL cannot show")),
            _ => value.arrow_cast(&DataType::Utf8),
        })
    }

    /// The text that stands for a value in a summary. Sessions with other settings read and compare it.
    pub(super) fn summary_text(&mut self, value: Value, from: Typed<'_>) -> Result<Value> {
        let outer = std::mem::replace(&mut self.writes_default_format, true);
        let text = self.cast(value, from, Typed::TEXT);
        self.writes_default_format = outer;
        text
    }

    /// An array's elements in text form.
    pub(super) fn outputs(&mut self, array: Value, from: Typed<'_>) -> Result<Value> {
        match from.element() {
            Some(element) if element.element().is_some() && !matches!(element.of, Type::Catalog(_)) => {
                self.each(array, |lowering, inner| lowering.outputs(inner, element))
            }
            Some(element) => self.each(array, |lowering, value| lowering.output(value, element)),
            None => self.output(array, from),
        }
    }

    /// Reads a text as a value of a type.
    pub(super) fn input(&mut self, text: Value, to: Typed<'_>) -> Result<Value> {
        let format = &self.statement.environment.format;
        let read = |text: Value, of: SqlType| Value { data_type: of.arrow(), expr: from_text(text.expr, of, format) };
        let value = match (to.of, to.element()) {
            (Type::Text | Type::Varchar | Type::Unknown, _) => text,
            (Type::Char, _) if to.typmod.is_none() => self.kernel("rtrim", vec![text])?,
            (Type::Char, _) => text,
            (Type::Enum(of), _) => Value::text(enum_in(of, text.expr)),
            (Type::Record(record), _) => self.read_record(text, record)?,
            (Type::Catalog(CatalogType::Char), _) => self.kernel("left", vec![text, Value::constant(1)])?,
            (Type::Catalog(CatalogType::Name), _) => Value::text(round_time(text.expr, Modifier::Name)),
            (Type::Catalog(of), None) if of.is_named() => {
                let direction = if text.literal().is_some() { Direction::Read } else { Direction::CheckedRead };
                Value::new(identify(self.catalog().objects(), direction, *of, text.expr), of.arrow())
            }
            (Type::Catalog(of), None) if of.arrow() == DataType::Utf8 => text,
            (Type::Catalog(of), None) => read(text, SqlType::Int8).arrow_cast(&of.arrow()),
            (Type::Catalog(_), Some(element)) => {
                let parts = self.kernel("string_to_array", vec![text, Value::constant(" ")])?;
                self.each(parts, |lowering, part| lowering.input(part, element))?
            }
            (_, Some(element)) if !to.is_plain() || element.arrow() == DataType::Utf8 || to.typmod.is_some() => {
                let texts = read(text, SqlType::Array(Box::new(SqlType::Text)));
                return self.each(texts, |lowering, part| lowering.input(part, element));
            }
            _ => read(text, to.of.sql_type(to.typmod)),
        };
        Ok(limited(value, to))
    }
}

/// A char(n) with the spaces at its end, which its held form lacks.
pub(super) fn padded(value: Value, of: Typed<'_>) -> Value {
    match (of.of, of.typmod) {
        (Type::Char, Some(Typmod::Length(length))) => Value::text(pad_char(value.expr, length)),
        _ => value,
    }
}

/// Cuts a text to its length, or rounds a time or a numeric to its digits.
pub(super) fn limited(value: Value, to: Typed<'_>) -> Value {
    let expr = match to.typmod {
        Some(Typmod::Length(_)) => cast_text(value.expr, &to.of.sql_type(to.typmod)),
        Some(Typmod::Modifier(modifier)) => round_time(value.expr, modifier),
        _ => value.expr,
    };
    Value { expr, ..value }
}
