//! Literals and parameters. A quoted literal is read once, as the type that its context gives it.

use arrow::array::ArrayRef;
use datafusion::common::ScalarValue;
use meridian_hyperfunctions::numerics::narrowed;
use meridian_pgtypes::{DynamicAbbreviation, FormatSettings, from_text, with_fields};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_base::typed_values::without_type;
use meridian_planner_syntax::types::modifier;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;
use meridian_proto::modifier::{IntervalFieldSet, TypeModifier};
use meridian_proto::sqlstate::{INVALID_TEXT_REPRESENTATION, UNDEFINED_PARAMETER};
use meridian_proto::zone::ZoneRules;
use sqlparser::ast::{self, Value};

use super::errors::{foreign_syntax, syntax};
use super::{Binder, QueryParameter};
use crate::Result;
use crate::casts::CastContext;
use crate::tree::{BoundExpr, ColumnRef, ExprKind};
use crate::types::{BIT, BoundField, ExprType, OID, Typmod};

/// Most parameters of a statement. The protocol counts them with 16 bits.
pub(super) const PARAMETERS_MAX: usize = 65_535;

pub(super) fn literal(text: impl Into<String>) -> BoundExpr {
    BoundExpr::new(ExprKind::Literal(Some(text.into())), ExprType::Unknown)
}

pub(super) fn null() -> BoundExpr {
    BoundExpr::new(ExprKind::Literal(None), ExprType::Unknown)
}

pub(super) fn integer(number: i32) -> BoundExpr {
    BoundExpr::new(ExprKind::Constant(number.into()), ExprType::Int4)
}

impl Binder<'_> {
    pub(super) fn value(&mut self, value: &Value, place: Option<SourceLocation>) -> Result<BoundExpr> {
        Ok(match value {
            Value::Number(digits, _) => self.number(&digits.replace('_', ""))?,
            Value::SingleQuotedString(text)
            | Value::EscapedStringLiteral(text)
            | Value::UnicodeStringLiteral(text)
            | Value::NationalStringLiteral(text) => literal(text),
            Value::DollarQuotedString(text) => literal(&text.value),
            Value::Boolean(flag) => BoundExpr::new(ExprKind::Constant((*flag).into()), ExprType::Bool),
            Value::Null => null(),
            Value::Placeholder(name) => self.parameter(name, place)?,
            Value::SingleQuotedByteStringLiteral(digits) => {
                self.read_literal(Some(format!("b{digits}")), &BIT, None)?
            }
            Value::HexStringLiteral(digits) => self.read_literal(Some(format!("x{digits}")), &BIT, None)?,
            other => return Err(foreign_syntax(other)),
        })
    }

    /// A number is an integer if it fits, else a bigint, else a numeric.
    pub(super) fn number(&self, digits: &str) -> Result<BoundExpr> {
        if let Ok(number) = digits.parse() {
            return Ok(integer(number));
        }
        match digits.parse::<i64>() {
            Ok(number) => Ok(BoundExpr::new(ExprKind::Constant(number.into()), ExprType::Int8)),
            Err(_) => self.read_literal(Some(digits.to_owned()), &ExprType::Numeric, None),
        }
    }

    fn parameter(&mut self, name: &str, place: Option<SourceLocation>) -> Result<BoundExpr> {
        let missing = || SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter {name}"));
        let Some(digits) = name.strip_prefix('$').filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()))
        else {
            return Err(syntax(format!("syntax error at or near \"{name}\"")));
        };
        let index = digits.parse::<usize>().ok().and_then(|number| number.checked_sub(1)).ok_or_else(missing)?;
        if self.is_in_function {
            let field = self.levels[0].query.relations[0].columns.get(index).ok_or_else(missing)?;
            let column = ColumnRef { up: self.levels.len() - 1, relation: 0, position: index };
            return Ok(BoundExpr { node: ExprKind::Column(column), ..BoundExpr::column(0, index, field) });
        }
        if self.parameters.may_grow && (self.parameters.all.len()..PARAMETERS_MAX).contains(&index) {
            self.parameters.all.resize(index + 1, QueryParameter::Open);
        }

        let parameter = self.parameters.all.get(index).ok_or_else(missing)?;
        if matches!(parameter, QueryParameter::OpenString | QueryParameter::Value(ScalarValue::Utf8(_))) {
            self.parameters.string_places.extend(place.map(|place| (place, index)));
        }
        Ok(match parameter {
            QueryParameter::Open | QueryParameter::OpenString => {
                BoundExpr::new(ExprKind::Parameter(index), ExprType::Unknown)
            }
            QueryParameter::Value(text @ ScalarValue::Utf8(_)) if self.parameters.texts.contains(&index) => {
                BoundExpr::new(ExprKind::Constant(text.clone()), ExprType::Text)
            }
            QueryParameter::Typed(parameter_type) => BoundExpr::new(ExprKind::Parameter(index), parameter_type.clone()),
            QueryParameter::Value(ScalarValue::Utf8(text)) => {
                BoundExpr::new(ExprKind::Literal(text.clone()), ExprType::Unknown)
            }
            QueryParameter::Value(ScalarValue::Null) => null(),
            QueryParameter::Value(value) if let Some((value, value_type)) = without_type(value) => {
                BoundExpr::new(ExprKind::Constant(value), ExprType::of_sql(&value_type).0)
            }
            QueryParameter::Value(value) => {
                BoundExpr::new(ExprKind::Constant(value.clone()), ExprType::of_arrow(&value.data_type()))
            }
        })
    }

    /// Reads a literal as a value of a type. The result may still lack the typmod.
    pub(super) fn read_literal(
        &self,
        text: Option<String>,
        to: &ExprType,
        typmod: Option<Typmod>,
    ) -> Result<BoundExpr> {
        let constant = |value: ScalarValue| Ok(BoundExpr::new(ExprKind::Constant(value), to.clone()));
        let Some(text) = text else { return constant(ScalarValue::try_from(&to.arrow(None))?) };
        match to {
            ExprType::Text | ExprType::Varchar | ExprType::Catalog(CatalogType::NodeTree) => constant(text.into()),
            ExprType::Catalog(CatalogType::Name) => constant(cut_name(&text).into()),
            // Values of char(n) are held without the spaces at their end.
            ExprType::Char => constant(text.trim_end_matches(' ').into()),
            ExprType::Catalog(CatalogType::Char) => constant(text.chars().take(1).collect::<String>().into()),
            ExprType::Enum(enum_type) => enum_type.check_label(&text).and_then(|()| constant(text.into())),
            other if *other == OID => constant(ScalarValue::UInt32(Some(read_oid(&text)?))),
            ExprType::Record(record) if record.name.is_none() && record.fields.is_empty() => {
                Err(SqlError::unsupported("input of anonymous composite types is not implemented"))
            }
            other
                if matches!(
                    other.innermost(),
                    ExprType::Catalog(_) | ExprType::Enum(_) | ExprType::Record(_) | ExprType::Char
                ) || matches!(other, ExprType::Catalog(_)) =>
            {
                let text = match to.composite() {
                    Some(_) => {
                        let sql_type = to.sql_type(None);
                        let value = self.read_text(&sql_type, &text)?;
                        meridian_pgtypes::to_text(&sql_type, &value, 0, &meridian_pgtypes::FormatSettings::default())
                            .unwrap_or(text)
                    }
                    None => text,
                };
                // Objects are looked up by the plan, which sees those of its own transaction.
                let text = Box::new(BoundExpr::new(ExprKind::Constant(text.into()), ExprType::Text));
                Ok(BoundExpr::new(ExprKind::Cast(text, CastContext::Explicit), to.clone()))
            }
            _ => {
                let digits = typmod.filter(|typmod| matches!(typmod, Typmod::Digits(..)));
                let text = if let Some(Typmod::Modifier(modifier)) = typmod {
                    with_fields(&text, modifier)
                } else {
                    text.as_str().into()
                };
                let literal_type = to.element().map_or_else(|| to.clone(), |_| to.innermost().clone().array());
                let sql_type = literal_type.sql_type(digits);
                let value = ScalarValue::try_from_array(&self.read_text(&sql_type, &text)?, 0)?;
                let value = if sql_type == SqlType::Numeric(None) { narrowed(&value).unwrap_or(value) } else { value };
                Ok(BoundExpr { typmod: digits, ..BoundExpr::new(ExprKind::Constant(value), literal_type) })
            }
        }
    }

    /// A cached statement must have no literal whose value follows the clock, such as `'today'`.
    fn read_text(&self, sql_type: &SqlType, text: &str) -> Result<ArrayRef> {
        let value = from_text(sql_type, text.as_bytes(), self.format)?;
        let at_epoch =
            || from_text(sql_type, text.as_bytes(), &FormatSettings { now_us: Some(0), ..self.format.clone() });
        if self.catalog.is_generic() && *at_epoch()? != *value {
            return Err(SqlError::unsupported("a literal reads the clock"));
        }
        Ok(value)
    }

    /// The offset of a literal such as `'PST'`, which names no zone of the tz database.
    pub(super) fn abbreviated(&self, zone: &BoundExpr) -> Option<BoundExpr> {
        let ExprKind::Literal(Some(name)) = &zone.node else { return None };
        let time_at = |suffix: &str| match self.read_literal(
            Some(format!("1970-01-01 00:00 {suffix}")),
            &ExprType::Timestamptz,
            None,
        ) {
            Ok(BoundExpr { node: ExprKind::Constant(ScalarValue::TimestampMicrosecond(us, _)), .. }) => us,
            _ => None,
        };
        // Other words of a time, such as `pm`, leave room for a zone after them.
        let is_word = !name.is_empty() && name.bytes().all(|letter| letter.is_ascii_alphabetic());
        if !is_word || ZoneRules::parse(name).is_some() || time_at(&format!("{name} +00")).is_some() {
            return None;
        }
        let east_ns = match DynamicAbbreviation::find(name) {
            Some(shifting) => i64::from(shifting.today_east_s) * 1_000_000_000,
            None => time_at(name)?.checked_mul(-1000)?,
        };
        Some(BoundExpr::new(ExprKind::Constant(ScalarValue::new_interval_mdn(0, 0, east_ns)), ExprType::Interval))
    }

    /// `INTERVAL '90' MINUTE`
    pub(super) fn interval(&mut self, interval: &ast::Interval) -> Result<BoundExpr> {
        let ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision } =
            interval;
        let fields = match (leading_field, last_field) {
            (None, _) => None,
            (Some(first), None) => Some(first.to_string()),
            (Some(first), Some(last)) => Some(format!("{first} to {last}")),
        };
        let invalid = || syntax(format!("syntax error in {interval}"));
        let fields = fields.map(|name| IntervalFieldSet::parse(&name).ok_or_else(invalid)).transpose()?;
        // The tree has the digits with the first or the last field. Only seconds can have them.
        let precision = fractional_seconds_precision.or(*leading_precision);
        let modifier = match (fields, modifier(&ast::DataType::Interval { fields: None, precision })?) {
            (None, modifier) => modifier,
            (fields, Some(TypeModifier::Interval { digits, .. })) => Some(TypeModifier::Interval { fields, digits }),
            (fields, _) => Some(TypeModifier::Interval { fields, digits: None }),
        };
        let value = match value.as_ref() {
            ast::Expr::Value(ast::ValueWithSpan { value: Value::Number(digits, _), span: _ }) => literal(digits),
            other => self.expr(other)?,
        };
        self.cast(
            value,
            &BoundField { typmod: modifier.map(Typmod::Modifier), ..BoundField::new("", ExprType::Interval) },
        )
    }
}

/// A negative number is an OID, too.
fn read_oid(text: &str) -> Result<u32> {
    let digits = text.trim();
    let invalid =
        || SqlError::new(INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type oid: \"{text}\""));
    digits.parse().or_else(|_| digits.parse().map(i32::cast_unsigned)).map_err(|_| invalid())
}
