//! Literals and parameters. A quoted literal is read once, as the type that its context gives it.

use arrow::array::ArrayRef;
use datafusion::common::ScalarValue;
use meridian_hyperfunctions::numerics::narrowed;
use meridian_pgtypes::{Format, Shifting, from_text, with_fields};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::without_type;
use meridian_planner_syntax::types::modifier;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;
use meridian_proto::modifier::{Fields, Modifier};
use meridian_proto::sqlstate::{INVALID_TEXT_REPRESENTATION, UNDEFINED_PARAMETER};
use meridian_proto::zone::Zone;
use sqlparser::ast::{self, Value};

use super::errors::{foreign_syntax, syntax};
use super::{Binder, Parameter};
use crate::Result;
use crate::casts::Context;
use crate::tree::{ColumnRef, Expr, Node};
use crate::types::{Field, OID, Type, Typmod};

/// Most parameters of a statement. The protocol counts them with 16 bits.
pub(super) const PARAMETERS_MAX: usize = 65_535;

pub(super) fn literal(text: impl Into<String>) -> Expr {
    Expr::new(Node::Literal(Some(text.into())), Type::Unknown)
}

pub(super) fn null() -> Expr {
    Expr::new(Node::Literal(None), Type::Unknown)
}

pub(super) fn integer(number: i32) -> Expr {
    Expr::new(Node::Constant(number.into()), Type::Int4)
}

impl Binder<'_> {
    pub(super) fn value(&mut self, value: &Value) -> Result<Expr> {
        Ok(match value {
            Value::Number(digits, _) => self.number(&digits.replace('_', ""))?,
            Value::SingleQuotedString(text)
            | Value::EscapedStringLiteral(text)
            | Value::UnicodeStringLiteral(text)
            | Value::NationalStringLiteral(text) => literal(text),
            Value::DollarQuotedString(text) => literal(&text.value),
            Value::Boolean(flag) => Expr::new(Node::Constant((*flag).into()), Type::Bool),
            Value::Null => null(),
            Value::Placeholder(name) => self.parameter(name)?,
            Value::SingleQuotedByteStringLiteral(_) | Value::HexStringLiteral(_) => {
                return Err(SqlError::unsupported("bit string literals are not supported"));
            }
            other => return Err(foreign_syntax(other)),
        })
    }

    /// A number is an integer if it fits, else a bigint, else a numeric.
    pub(super) fn number(&self, digits: &str) -> Result<Expr> {
        if let Ok(number) = digits.parse() {
            return Ok(integer(number));
        }
        match digits.parse::<i64>() {
            Ok(number) => Ok(Expr::new(Node::Constant(number.into()), Type::Int8)),
            Err(_) => self.read_literal(Some(digits.to_owned()), &Type::Numeric, None),
        }
    }

    fn parameter(&mut self, name: &str) -> Result<Expr> {
        let missing = || SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter {name}"));
        let Some(digits) = name.strip_prefix('$').filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()))
        else {
            return Err(syntax(format!("syntax error at or near \"{name}\"")));
        };
        let index = digits.parse::<usize>().ok().and_then(|number| number.checked_sub(1)).ok_or_else(missing)?;
        if self.is_in_function {
            let field = self.levels[0].query.relations[0].columns.get(index).ok_or_else(missing)?;
            let column = ColumnRef { up: self.levels.len() - 1, relation: 0, position: index };
            return Ok(Expr { node: Node::Column(column), ..Expr::column(0, index, field) });
        }
        if self.parameters.may_grow && (self.parameters.all.len()..PARAMETERS_MAX).contains(&index) {
            self.parameters.all.resize(index + 1, Parameter::Open);
        }
        Ok(match self.parameters.all.get(index).ok_or_else(missing)? {
            Parameter::Open => Expr::new(Node::Parameter(index), Type::Unknown),
            Parameter::Typed(of) => Expr::new(Node::Parameter(index), of.clone()),
            Parameter::Value(ScalarValue::Utf8(text)) => Expr::new(Node::Literal(text.clone()), Type::Unknown),
            Parameter::Value(ScalarValue::Null) => null(),
            Parameter::Value(value) if let Some((value, of)) = without_type(value) => {
                Expr::new(Node::Constant(value), Type::of_sql(&of).0)
            }
            Parameter::Value(value) => Expr::new(Node::Constant(value.clone()), Type::of_arrow(&value.data_type())),
        })
    }

    /// Reads a literal as a value of a type. The result may still lack the typmod.
    pub(super) fn read_literal(&self, text: Option<String>, to: &Type, typmod: Option<Typmod>) -> Result<Expr> {
        let constant = |value: ScalarValue| Ok(Expr::new(Node::Constant(value), to.clone()));
        let Some(text) = text else { return constant(ScalarValue::try_from(&to.arrow(None))?) };
        match to {
            Type::Text | Type::Varchar | Type::Catalog(CatalogType::NodeTree) => constant(text.into()),
            Type::Catalog(CatalogType::Name) => constant(cut_name(&text).into()),
            // Values of char(n) are held without the spaces at their end.
            Type::Char => constant(text.trim_end_matches(' ').into()),
            Type::Catalog(CatalogType::Char) => constant(text.chars().take(1).collect::<String>().into()),
            Type::Enum(of) => of.check_label(&text).and_then(|()| constant(text.into())),
            of if *of == OID => constant(ScalarValue::UInt32(Some(read_oid(&text)?))),
            Type::Record(record) if record.name.is_none() && record.fields.is_empty() => {
                Err(SqlError::unsupported("input of anonymous composite types is not implemented"))
            }
            of if matches!(of.innermost(), Type::Catalog(_) | Type::Enum(_) | Type::Record(_) | Type::Char)
                || matches!(of, Type::Catalog(_)) =>
            {
                let text = match to.composite() {
                    Some(_) => {
                        let of = to.sql_type(None);
                        let value = self.read_text(&of, &text)?;
                        meridian_pgtypes::to_text(&of, &value, 0, &meridian_pgtypes::Format::default()).unwrap_or(text)
                    }
                    None => text,
                };
                // Objects are looked up by the plan, which sees those of its own transaction.
                let text = Box::new(Expr::new(Node::Constant(text.into()), Type::Text));
                Ok(Expr::new(Node::Cast(text, Context::Explicit), to.clone()))
            }
            _ => {
                let digits = typmod.filter(|typmod| matches!(typmod, Typmod::Digits(..)));
                let text = if let Some(Typmod::Modifier(modifier)) = typmod {
                    with_fields(&text, modifier)
                } else {
                    text.as_str().into()
                };
                let of = to.element().map_or_else(|| to.clone(), |_| to.innermost().clone().array());
                let sql_type = of.sql_type(digits);
                let value = ScalarValue::try_from_array(&self.read_text(&sql_type, &text)?, 0)?;
                let value = if sql_type == SqlType::Numeric(None) { narrowed(&value).unwrap_or(value) } else { value };
                Ok(Expr { typmod: digits, ..Expr::new(Node::Constant(value), of) })
            }
        }
    }

    /// A cached statement must have no literal whose value follows the clock, such as `'today'`.
    fn read_text(&self, sql_type: &SqlType, text: &str) -> Result<ArrayRef> {
        let value = from_text(sql_type, text.as_bytes(), self.format)?;
        let at_epoch = || from_text(sql_type, text.as_bytes(), &Format { now_us: Some(0), ..self.format.clone() });
        if self.catalog.is_generic() && *at_epoch()? != *value {
            return Err(SqlError::unsupported("a literal that reads the clock is not cached"));
        }
        Ok(value)
    }

    /// The offset of a literal such as `'PST'`, which names no zone of the tz database.
    pub(super) fn abbreviated(&self, zone: &Expr) -> Option<Expr> {
        let Node::Literal(Some(name)) = &zone.node else { return None };
        let time_at = |suffix: &str| match self.read_literal(
            Some(format!("1970-01-01 00:00 {suffix}")),
            &Type::Timestamptz,
            None,
        ) {
            Ok(Expr { node: Node::Constant(ScalarValue::TimestampMicrosecond(us, _)), .. }) => us,
            _ => None,
        };
        // Other words of a time, such as `pm`, leave room for a zone after them.
        let is_word = !name.is_empty() && name.bytes().all(|letter| letter.is_ascii_alphabetic());
        if !is_word || Zone::parse(name).is_some() || time_at(&format!("{name} +00")).is_some() {
            return None;
        }
        let east_ns = match Shifting::find(name) {
            Some(shifting) => i64::from(shifting.today_east_s) * 1_000_000_000,
            None => time_at(name)?.checked_mul(-1000)?,
        };
        Some(Expr::new(Node::Constant(ScalarValue::new_interval_mdn(0, 0, east_ns)), Type::Interval))
    }

    /// `INTERVAL '90' MINUTE`
    pub(super) fn interval(&mut self, interval: &ast::Interval) -> Result<Expr> {
        let ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision } =
            interval;
        let fields = match (leading_field, last_field) {
            (None, _) => None,
            (Some(first), None) => Some(first.to_string()),
            (Some(first), Some(last)) => Some(format!("{first} to {last}")),
        };
        let invalid = || syntax(format!("syntax error in {interval}"));
        let fields = fields.map(|name| Fields::parse(&name).ok_or_else(invalid)).transpose()?;
        // sqlparser stores the digits with the first or the last field. Only seconds can have them.
        let precision = fractional_seconds_precision.or(*leading_precision);
        let modifier = match (fields, modifier(&ast::DataType::Interval { fields: None, precision })?) {
            (None, modifier) => modifier,
            (fields, Some(Modifier::Interval { digits, .. })) => Some(Modifier::Interval { fields, digits }),
            (fields, _) => Some(Modifier::Interval { fields, digits: None }),
        };
        let value = match value.as_ref() {
            ast::Expr::Value(ast::ValueWithSpan { value: Value::Number(digits, _), span: _ }) => literal(digits),
            other => self.expr(other)?,
        };
        self.cast(value, &Field { typmod: modifier.map(Typmod::Modifier), ..Field::new("", Type::Interval) })
    }
}

/// A negative number is an OID, too.
fn read_oid(text: &str) -> Result<u32> {
    let digits = text.trim();
    let invalid =
        || SqlError::new(INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type oid: \"{text}\""));
    digits.parse().or_else(|_| digits.parse().map(i32::cast_unsigned)).map_err(|_| invalid())
}
