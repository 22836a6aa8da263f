//! Casts with PostgreSQL's results and errors.

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, Operator};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{self, Node};
use meridian_planner_binder::types::{Category, Type, Typmod};
use meridian_proto::packed::Packed;
use meridian_proto::types::UTC;

use super::texts::limited;
use super::value::Typed;
use super::{Lowering, Result, Value};
use crate::functions::simplified;

impl Lowering<'_> {
    pub(super) fn cast(&mut self, value: Value, from: Typed<'_>, to: Typed<'_>) -> Result<Value> {
        use Type::{Bool, Char, Date, Interval, Jsonb, Numeric, Record, Time, Timestamp, Timestamptz, Unknown};
        let is_number = |of: &Type| of.category() == Category::Number && !of.is_oid();
        if value.is_null() {
            return Value::null(&to.arrow());
        }
        if from.of == to.of && (from.typmod == to.typmod || to.typmod.is_none()) {
            return Ok(value);
        }
        let converted = match (from.of, to.of) {
            (from, _) if is_number(from) && is_number(to.of) && !matches!(to.typmod, Some(Typmod::Modifier(_))) => {
                return self.cast_number(value, to);
            }
            (from, Numeric) if is_number(from) => {
                let number = self.cast_number(value, Typed::plain(&Numeric))?;
                self.represent(number, &UNLIMITED)?
            }
            (Record(from), Record(to)) => return self.cast_record(value, from, to),
            _ if from.element().is_some() && to.element().is_some() => return self.cast_array(value, from, to),
            (same, other) if same == other => value,
            (Type::Summary(_), Type::Bytea) | (Type::Bytea, Type::Summary(_)) => value,
            // A char(n) loses its padding. A boolean is spelled out, unlike in its text form.
            (Bool | Char, other) if other.is_string() => return self.input(value.arrow_cast(&DataType::Utf8), to),
            // An inet shows its mask here, unlike in its text form.
            (Type::Packed(Packed::Inet), Type::Text | Type::Varchar | Char) => {
                let text = self.kernel("inet_text", vec![value])?;
                return self.input(text, to);
            }
            (_, other) if other.is_string() => {
                let text = self.output(value, from)?;
                return self.input(text, to);
            }
            (Type::Packed(Packed::Inet), Type::Packed(Packed::Cidr)) => self.kernel("inet_network", vec![value])?,
            (Type::Packed(_), Type::Packed(of)) if of.range().is_some() => self.kernel("multirange_of", vec![value])?,
            (Type::Packed(Packed::Timetz), Time) => self.kernel("timetz_local", vec![value])?,
            (Timestamptz, Type::Packed(Packed::Timetz)) => {
                self.kernel("timetz_at", vec![value, Value::constant(self.zone())])?
            }
            (Time, Type::Packed(Packed::Timetz)) => {
                return self.output(value, from).and_then(|text| self.input(text, to));
            }
            (Jsonb | Type::Json, number) if is_number(number) => {
                let number = self.input(value, Typed::plain(&Numeric))?;
                return self.cast(number, Typed::plain(&Numeric), to);
            }
            (other, _) if *other == Unknown || value.data_type == DataType::Utf8 => return self.input(value, to),
            // Its input function rejects a wrong length with a user's error, which Arrow does not.
            (Type::Bytea, Type::Uuid) => {
                let digits = self.kernel("encode", vec![value, Value::constant("hex")])?;
                return self.input(digits, to);
            }
            (_, Jsonb) => return self.cast(value, from, Typed::TEXT).and_then(|text| self.input(text, to)),
            (_, Type::Array(_)) => self.kernel("make_array", vec![value])?,
            (Timestamptz, Timestamp | Date | Time) => {
                let local = self.in_zone(value)?;
                return self.cast(local, Typed::plain(&Timestamp), to);
            }
            (Timestamp, Timestamptz) => self.in_zone(value)?,
            (Timestamp, Date) => self.kernel("timestamp_to_date", vec![value])?,
            (Date, Timestamp | Timestamptz) => {
                let midnight = self.kernel("date_to_timestamp", vec![value])?;
                return self.cast(midnight, Typed::plain(&Timestamp), to);
            }
            (Time, Interval) => {
                let length = value.arrow_cast(&DataType::Int64).arrow_cast(&DataType::Duration(TimeUnit::Microsecond));
                length.arrow_cast(&to.arrow())
            }
            (Interval, Time) => Value::constant(ScalarValue::Time64Microsecond(Some(0))).with(Operator::Plus, value),
            // An integer and an OID have the same 32 bits.
            (Type::Int2 | Type::Int4, oid) if oid.is_oid() => {
                let bits = Value::constant(i64::from(u32::MAX));
                self.folded(value.arrow_cast(&DataType::Int64).with(Operator::BitwiseAnd, bits)).arrow_cast(&to.arrow())
            }
            (_, Numeric) => return self.cast_number(value.arrow_cast(&DataType::Int64), to),
            _ => value.arrow_cast(&to.arrow()),
        };
        Ok(limited(converted, to))
    }

    /// Whether the optimizer would report the error of a cast of a constant, even if no row needs its value.
    pub(super) fn fails_while_planning(&self, cast: &Value) -> bool {
        matches!(cast.expr, Expr::Cast(_))
            && simplified(self.statement.base, cast.expr.clone(), &Arc::new(DFSchema::empty())).is_err()
    }

    /// Converts between a point in time and the session's local time.
    pub(super) fn in_zone(&mut self, time: Value) -> Result<Value> {
        self.kernel("timezone", vec![Value::constant(self.zone()), time])
    }

    pub(super) fn zone(&self) -> String {
        self.statement.environment.zone().unwrap_or_else(|| UTC.to_owned())
    }

    fn cast_array(&mut self, array: Value, from: Typed<'_>, to: Typed<'_>) -> Result<Value> {
        let (Some(from), Some(element)) = (from.element(), to.element()) else { return Ok(array) };
        // An array keeps its dimensions, whatever the cast's type says.
        let element = if from.element().is_some() && element.element().is_none() { to } else { element };
        if from.of.is_integer() && (element.of.is_integer() || *element.of == Type::Float8) {
            return Ok(array.arrow_cast(&DataType::new_list(element.arrow(), true)));
        }
        let cast = self.each(array, |lowering, value| lowering.cast(value, from, element))?;
        Ok(self.folded(cast))
    }

    /// Holds a value as another Arrow type.
    pub(super) fn represent(&mut self, value: Value, to: &DataType) -> Result<Value> {
        let is_exact = |of: &DataType| of.is_integer() || matches!(*of, DataType::Decimal128(..) | UNLIMITED);
        match (&value.data_type, to) {
            (from, _) if from == to => Ok(value),
            _ if value.is_null() => Value::null(to),
            (from, &UNLIMITED) if is_exact(from) => self.kernel("numeric_value", vec![value]),
            (DataType::List(from), DataType::List(item)) if from.data_type() != item.data_type() => {
                let array = self.each(value, |lowering, element| lowering.represent(element, item.data_type()))?;
                Ok(self.folded(array.arrow_cast(to)))
            }
            (DataType::Struct(_), DataType::Struct(wanted)) => self.with_fields(value, |lowering, is_there, fields| {
                let held =
                    |(value, field): (Value, &arrow::datatypes::FieldRef)| lowering.represent(value, field.data_type());
                let fields = fields.into_iter().zip(wanted).map(held).collect::<Result<_>>()?;
                lowering.row(is_there, fields)
            }),
            (from, _) if from.is_integer() && is_exact(to) => Ok(value.arrow_cast(to)),
            (from, _) => {
                let typmod =
                    if let DataType::Decimal128(all, scale) = to { Some(Typmod::Digits(*all, *scale)) } else { None };
                let (of, wanted) = (Type::of_arrow(from), Type::of_arrow(to));
                if of.arrow(None) != *from && !matches!(from, DataType::Decimal128(..)) {
                    return Ok(value.arrow_cast(to));
                }
                Ok(self.cast(value, Typed::plain(&of), Typed { of: &wanted, typmod })?.arrow_cast(to))
            }
        }
    }

    /// Holds a kernel's result as values of its SQL type are held.
    pub(super) fn conform(&mut self, value: Value, of: &Type) -> Result<Value> {
        let wanted = held_like(of, &value.data_type);
        self.represent(value, &wanted)
    }
}

/// Whether a number, when cast to the type `to`, is the same for all rows.
pub(super) fn is_constant_number(value: &tree::Expr, to: &Type) -> bool {
    let needs_row = |part: &tree::Expr| {
        part.level().is_some()
            || matches!(part.node, Node::Subquery(..) | Node::Set(_) | Node::Window(_) | Node::Grouping(_))
    };
    [&value.of, to].iter().all(|of| of.category() == Category::Number)
        && !value.any(&mut |part, _| needs_row(part))
        && value.volatility() < Volatility::Volatile
}

/// Like [`is_constant_number`], for a number that PostgreSQL computes only when it has a row.
pub(super) fn is_stable_constant(value: &tree::Expr, to: &Type) -> bool {
    is_constant_number(value, to) && value.volatility() == Volatility::Stable
}

/// The Arrow type for a SQL type that is nearest to `found`.
fn held_like(of: &Type, found: &DataType) -> DataType {
    match (of, found) {
        (Type::Numeric, DataType::Decimal128(..)) | (Type::Unknown | Type::Foreign(_), _) => found.clone(),
        (Type::Numeric, integer) if integer.is_integer() => DataType::Decimal128(20, 0),
        (Type::Array(element), DataType::List(item)) => DataType::new_list(held_like(element, item.data_type()), true),
        (Type::Record(record), DataType::Struct(fields)) => {
            let held = record.fields.iter().zip(fields).map(|(field, found)| held_like(&field.of, found.data_type()));
            meridian_planner_binder::types::record_of(held)
        }
        _ => of.arrow(None),
    }
}
