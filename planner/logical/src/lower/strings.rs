//! The text forms of values.

use std::sync::Arc;

use arrow::datatypes::DataType;
use meridian_fragment::TextInput;
use meridian_hyperfunctions::modifiers::round_time;
use meridian_hyperfunctions::texts::{cast_text, pad_char};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::{BIT, ExprType, Typmod};
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::convert::{from_text, to_text};
use crate::functions::enums::enum_in;
use crate::functions::identifiers::{OidDirection, identify};

impl QueryLowering<'_> {
    /// The text that a client sees for a value.
    pub(super) fn output(&mut self, value: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        let default = self.writes_default_format.then(Arc::default);
        let format = default.as_ref().unwrap_or(&self.statement.environment.format);
        Ok(match (from.value_type, from.element()) {
            _ if value.is_null() => LoweredExpr::null(&DataType::Utf8)?,
            (ExprType::Char, _) => padded(value, from),
            _ if value.data_type == DataType::Utf8 => value,
            _ if from.is_plain() => LoweredExpr::text(to_text(value.expr, from.held_as(&value.data_type), format)),
            (ExprType::Catalog(catalog_type), _) if catalog_type.is_written_out() => {
                LoweredExpr::text(identify(self.catalog().objects(), OidDirection::Write, *catalog_type, value.expr))
            }
            (ExprType::Record(record), _) => self.write_record(value, record)?,
            (_, Some(_)) => {
                let texts = self.outputs(value, from)?;
                let held = SqlType::of_arrow(&texts.data_type).unwrap_or(SqlType::Text);
                LoweredExpr::text(to_text(texts.expr, held, format))
            }
            (ExprType::Foreign(_), _) => return Err(SqlError::unsupported("a result has a type that SQL cannot show")),
            _ => value.arrow_cast(&DataType::Utf8),
        })
    }

    /// The text that stands for a value in a summary. Sessions with other settings read and compare it.
    pub(super) fn summary_text(&mut self, value: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        let outer = std::mem::replace(&mut self.writes_default_format, true);
        let text = self.cast(value, from, DeclaredType::TEXT);
        self.writes_default_format = outer;
        text
    }

    /// An array's elements in text form.
    pub(super) fn outputs(&mut self, array: LoweredExpr, from: DeclaredType<'_>) -> Result<LoweredExpr> {
        match from.element() {
            Some(element) if element.element().is_some() && !matches!(element.value_type, ExprType::Catalog(_)) => {
                self.each(array, |lowering, inner| lowering.outputs(inner, element))
            }
            Some(element) => self.each(array, |lowering, value| lowering.output(value, element)),
            None => self.output(array, from),
        }
    }

    /// Reads a text as a value of a type.
    pub(super) fn input(&mut self, text: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let outer = self.reads_literal;
        self.reads_literal |= text.literal().is_some();
        let value = self.read_text(text, to);
        self.reads_literal = outer;
        value
    }

    fn read_text(&mut self, text: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let format = &self.statement.environment.format;
        let read = |text: LoweredExpr, sql_type: SqlType| LoweredExpr {
            data_type: sql_type.arrow(),
            expr: match TextInput::find(&sql_type) {
                Some(input) => input.call(vec![text.expr]),
                None => from_text(text.expr, sql_type, format),
            },
        };
        let value = match (to.value_type, to.element()) {
            (ExprType::Text | ExprType::Varchar | ExprType::Unknown, _) => text,
            (ExprType::Char, _) if to.typmod.is_none() => self.kernel("rtrim", vec![text])?,
            (ExprType::Char, _) => text,
            (ExprType::Enum(enum_type), _) => LoweredExpr::text(enum_in(enum_type, text.expr)),
            (ExprType::Record(record), _) => self.read_record(text, record)?,
            (ExprType::Catalog(CatalogType::Char), _) => self.kernel("left", vec![text, LoweredExpr::constant(1)])?,
            (ExprType::Catalog(CatalogType::Name), _) => LoweredExpr::text(round_time(text.expr, TypeModifier::Name)),
            (ExprType::Catalog(catalog_type), None) if catalog_type.is_named() => {
                let is_allowed = text.literal().is_some() || self.reads_result;
                let direction = if is_allowed { OidDirection::Read } else { OidDirection::CheckedRead };
                let objects = self.catalog().objects();
                let objects = if self.reads_literal { objects } else { objects.in_session().unwrap_or(objects) };
                LoweredExpr::new(identify(objects, direction, *catalog_type, text.expr), catalog_type.arrow())
            }
            (ExprType::Catalog(catalog_type), None) if catalog_type.arrow() == DataType::Utf8 => text,
            (ExprType::Catalog(catalog_type), None) => read(text, SqlType::Int8).arrow_cast(&catalog_type.arrow()),
            (ExprType::Catalog(_), Some(element)) => {
                let parts = self.kernel("string_to_array", vec![text, LoweredExpr::constant(" ")])?;
                self.each(parts, |lowering, part| lowering.input(part, element))?
            }
            (_, Some(element)) if !to.is_plain() || element.arrow() == DataType::Utf8 || to.typmod.is_some() => {
                let texts = read(text, SqlType::Array(Box::new(SqlType::Text)));
                return self.each(texts, |lowering, part| lowering.input(part, element));
            }
            // A cast changes the length of a bit string, which the reader of a column would reject.
            (bits, None) if bits.is_bits() => read(text, bits.sql_type(None)),
            _ => read(text, to.value_type.sql_type(to.typmod)),
        };
        self.limited(value, to)
    }

    /// Brings a text or a bit string to its length, or rounds a time or a numeric to its digits.
    pub(super) fn limited(&mut self, value: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let expr = match to.typmod {
            Some(Typmod::Length(length)) if to.value_type.is_bits() => {
                let kernel = if *to.value_type == BIT { "bits_resize" } else { "bits_cut" };
                return self.kernel(kernel, vec![value, LoweredExpr::constant(length.cast_signed())]);
            }
            Some(Typmod::Length(_)) => cast_text(value.expr, &to.value_type.sql_type(to.typmod)),
            Some(Typmod::Modifier(modifier)) => round_time(value.expr, modifier),
            _ => value.expr,
        };
        Ok(LoweredExpr { expr, ..value })
    }
}

/// A char(n) with the spaces at its end, which its held form lacks.
pub(super) fn padded(value: LoweredExpr, declared: DeclaredType<'_>) -> LoweredExpr {
    match (declared.value_type, declared.typmod) {
        (ExprType::Char, Some(Typmod::Length(length))) => LoweredExpr::text(pad_char(value.expr, length)),
        _ => value,
    }
}
