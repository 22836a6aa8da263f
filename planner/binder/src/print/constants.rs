//! Constants and the names of types, written so that every session reads them alike.

use std::sync::Arc;

use arrow::array::{AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::common::utils::SingleRowListArrayBuilder;
use meridian_pgtypes::{FormatSettings, from_text, to_text};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SourceLocation;
use meridian_proto::SqlType;

use super::{PrintStyle, UNPRINTABLE, path};
use crate::tree::{BoundExpr, BoundQuery, ExprKind};
use crate::types::{ExprType, Typmod};

/// The places of the literals that were read as times, dates or composites, each with a text that depends on no
/// setting.
#[must_use]
pub fn time_constants(query: &BoundQuery) -> Vec<(SourceLocation, String)> {
    let mut found = Vec::new();
    query.any(&mut |part, _| {
        // The cast to a typmod has the place of its literal.
        let constant = if let ExprKind::Cast(inner, _) = &part.node { inner.as_ref() } else { part };
        if let ExprKind::Constant(value) = &constant.node
            && let element_type = constant.value_type.innermost()
            && (matches!(element_type, ExprType::Timestamptz | ExprType::Timestamp | ExprType::Date | ExprType::Time)
                || element_type.has_times())
        {
            found.extend(constant.place.or(part.place).zip(text_of(value, constant)));
        } else if let ExprKind::Constant(value) = &constant.node
            && *constant.value_type.innermost() == ExprType::Interval
        {
            // IntervalStyle decides only how far a minus reaches.
            found.extend(constant.place.or(part.place).zip(text_of(value, constant).filter(|text| text.contains('-'))));
        } else if let ExprKind::Constant(ScalarValue::Utf8(text)) = &constant.node
            && part.value_type.composite().is_some()
            && constant.place.is_none()
        {
            found.extend(part.place.zip(text.clone()));
        }
        false
    });
    found
}

/// The positions and values of the literals that name a relation. Only the plan looks these names up.
#[must_use]
pub fn relation_constants(query: &BoundQuery) -> Vec<(SourceLocation, String)> {
    let mut found = Vec::new();
    query.any(&mut |part, _| {
        let named = match &part.node {
            // A text with a place of its own is a written `::text`, which asks for a late lookup.
            ExprKind::Cast(text, _)
                if part.value_type == ExprType::Catalog(CatalogType::Regclass) && text.place.is_none() =>
            {
                part.place.map(|place| (place, text.as_ref()))
            }
            ExprKind::Call(call) if matches!(call.function.name.as_str(), "nextval" | "currval" | "setval") => {
                let text = call.arguments.first().filter(|_| call.function.schema.is_none());
                text.and_then(|text| Some((text.place?, text)))
            }
            _ => None,
        };
        if let Some((place, BoundExpr { node: ExprKind::Constant(ScalarValue::Utf8(Some(text))), .. })) = named {
            found.push((place, text.clone()));
        }
        false
    });
    found
}

/// The places of the literals of `regtype` and its kin, and of their arrays, each with the names that `qualify` gives.
/// A single `regclass` is among the [`relation_constants`].
#[must_use]
pub fn qualified_names(
    query: &BoundQuery,
    qualify: impl Fn(CatalogType, &str) -> Option<String>,
) -> Vec<(SourceLocation, String)> {
    let mut found = Vec::new();
    query.any(&mut |part, _| {
        if let ExprKind::Cast(literal, _) = &part.node
            && let ExprKind::Constant(ScalarValue::Utf8(Some(text))) = &literal.node
            && literal.place.is_none()
            && let ExprType::Catalog(named) = *part.value_type.innermost()
            && named.is_named()
        {
            let qualified = match part.value_type.element() {
                Some(_) => replace_elements(text, |name| qualify(named, name)),
                None if named == CatalogType::Regclass => None,
                None => qualify(named, text),
            };
            found.extend(part.place.zip(qualified));
        }
        false
    });
    found
}

/// ALTER TYPE ... RENAME VALUE.
#[derive(Clone, Copy)]
pub struct LabelRename<'a> {
    /// OID of the enum type.
    pub oid: u32,
    pub from: &'a str,
    pub to: &'a str,
}

/// The places of the literals that have a renamed label, alone or in an array, each with its new text.
#[must_use]
pub fn renamed_labels(query: &BoundQuery, rename: LabelRename<'_>) -> Vec<(SourceLocation, String)> {
    let mut found = Vec::new();
    query.any(&mut |part, _| {
        let constant = if let ExprKind::Cast(inner, _) = &part.node { inner.as_ref() } else { part };
        let has_type = |value: &BoundExpr| {
            matches!(value.value_type.innermost(), ExprType::Enum(enum_type) if enum_type.oid == rename.oid)
        };
        if let ExprKind::Constant(ScalarValue::Utf8(Some(text))) = &constant.node
            && has_type(part)
            && let Some(place) = constant.place.or(part.place)
        {
            if part.value_type.element().is_some() {
                found.extend(with_element_renamed(text, rename).map(|array| (place, array)));
            } else if text == rename.from {
                found.push((place, rename.to.to_owned()));
            }
        }
        false
    });
    found
}

/// `None` if the array lacks the label.
fn with_element_renamed(array: &str, rename: LabelRename<'_>) -> Option<String> {
    replace_elements(array, |label| (label == rename.from).then(|| rename.to.to_owned()))
}

/// The text of an array with some other elements. `None` if `replace` has returned none.
fn replace_elements(array: &str, replace: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (sql_type, format) = (SqlType::Array(Box::new(SqlType::Text)), FormatSettings::default());
    let list = from_text(&sql_type, array.as_bytes(), &format).ok()?;
    // The shape stays, since the NULLs stay where they are.
    let elements = list.as_list_opt::<i32>()?.values().as_string_opt::<i32>()?;
    let new: Vec<Option<String>> = elements.iter().map(|element| replace(element?)).collect();
    if new.iter().all(Option::is_none) {
        return None;
    }

    let replaced: StringArray = new.iter().zip(elements).map(|(new, old)| new.as_deref().or(old)).collect();
    let replaced = SingleRowListArrayBuilder::new(Arc::new(replaced)).build_list_scalar();
    to_text(&sql_type, &replaced.to_array().ok()?, 0, &format)
}

/// The types of a query's columns, by names that depend on no search path.
#[must_use]
pub fn column_types(query: &BoundQuery) -> Vec<String> {
    query.columns().iter().map(|column| name_of(&column.value_type, None)).collect()
}

pub(super) fn constant(value: &ScalarValue, expr: &BoundExpr, style: PrintStyle) -> String {
    if value.is_null() {
        return format!("NULL::{}", type_name(expr));
    }
    let Some(text) = text_of(value, expr) else { return UNPRINTABLE.to_owned() };
    let is_digits = text.bytes().all(|letter| letter.is_ascii_digit() || letter == b'.');
    match (&expr.value_type, value) {
        (ExprType::Bool, ScalarValue::Boolean(Some(flag))) => flag.to_string(),
        (ExprType::Int4, _) if is_digits => text,
        (ExprType::Numeric, _) if is_digits && text.contains('.') && expr.typmod.is_none() => text,
        // Without its name, the type can be renamed.
        (ExprType::Enum(_), _) if style == PrintStyle::Terse => quoted(&text),
        _ => format!("{}::{}", quoted(&text), type_name(expr)),
    }
}

pub(super) fn text_of(value: &ScalarValue, expr: &BoundExpr) -> Option<String> {
    let typmod = match value {
        ScalarValue::Utf8(text) if expr.value_type != ExprType::Numeric => return text.clone(),
        ScalarValue::UInt32(oid) => return oid.map(|oid| oid.to_string()),
        _ => match value.data_type() {
            DataType::Decimal128(all, scale) => Some(Typmod::Digits(all, scale)),
            _ => expr.typmod,
        },
    };
    to_text(&expr.value_type.sql_type(typmod), &value.to_array().ok()?, 0, &FormatSettings::default())
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(super) fn type_name(expr: &BoundExpr) -> String {
    name_of(&expr.value_type, expr.typmod)
}

pub(super) fn name_of(value_type: &ExprType, typmod: Option<Typmod>) -> String {
    match value_type {
        ExprType::Array(element) => format!("{}[]", name_of(element, typmod).trim_end_matches("[]")),
        ExprType::Char if typmod.is_none() => "bpchar".to_owned(),
        ExprType::Summary(summary) => summary.path(),
        ExprType::Enum(enum_type) => path(Some(&enum_type.namespace), &enum_type.name),
        ExprType::Record(record) if let Some(name) = &record.name => path(name.schema.as_deref(), &name.name),
        other => other.shown(typmod),
    }
}
