//! Casts with PostgreSQL's results and errors.

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, Operator};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{self, ExprKind};
use meridian_planner_binder::types::{CITEXT, ExprType, TypeCategory, Typmod};
use meridian_proto::packed::PackedType;
use meridian_proto::types::UTC;

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::simplified;

impl QueryLowering<'_> {
    pub(super) fn cast(
        &mut self,
        value: LoweredExpr,
        from: DeclaredType<'_>,
        to: DeclaredType<'_>,
    ) -> Result<LoweredExpr> {
        use ExprType::{Bool, Char, Date, Interval, Jsonb, Numeric, Record, Time, Timestamp, Timestamptz, Unknown};
        let is_number = |value_type: &ExprType| value_type.category() == TypeCategory::Number && !value_type.is_oid();
        if value.is_null() {
            return LoweredExpr::null(&to.arrow());
        }
        if from.value_type == to.value_type && (from.typmod == to.typmod || to.typmod.is_none()) {
            return Ok(value);
        }
        if *from.value_type == CITEXT {
            let text = self.kernel("citext_text", vec![value])?;
            return self.cast(text, DeclaredType::TEXT, to);
        }
        if *to.value_type == CITEXT {
            let text = self.cast(value, from, DeclaredType::TEXT)?;
            return self.input(text, to);
        }

        let converted = match (from.value_type, to.value_type) {
            (from, _)
                if is_number(from) && is_number(to.value_type) && !matches!(to.typmod, Some(Typmod::Modifier(_))) =>
            {
                return self.cast_number(value, to);
            }
            (from, Numeric) if is_number(from) => {
                let number = self.cast_number(value, DeclaredType::plain(&Numeric))?;
                self.represent(number, &UNLIMITED)?
            }
            (Record(from), Record(to)) => return self.cast_record(value, from, to),
            _ if from.element().is_some() && to.element().is_some() => return self.cast_array(value, from, to),
            (same, other) if same == other => value,
            (ExprType::Summary(_), ExprType::Bytea) | (ExprType::Bytea, ExprType::Summary(_)) => value,
            // A char(n) loses its padding. A boolean is spelled out, unlike in its text form.
            (Bool | Char, other) if other.is_string() => return self.input(value.arrow_cast(&DataType::Utf8), to),
            // An inet shows its mask here, unlike in its text form.
            (ExprType::Packed(PackedType::Inet), ExprType::Text | ExprType::Varchar | Char) => {
                let text = self.kernel("inet_text", vec![value])?;
                return self.input(text, to);
            }
            (_, other) if other.is_string() => {
                let text = self.output(value, from)?;
                return self.input(text, to);
            }
            (ExprType::Packed(PackedType::Inet), ExprType::Packed(PackedType::Cidr)) => {
                self.kernel("inet_network", vec![value])?
            }
            (ExprType::Packed(_), ExprType::Packed(packed)) if packed.range().is_some() => {
                self.kernel("multirange_of", vec![value])?
            }
            (ExprType::Int4 | ExprType::Int8, bits) if bits.is_bits() => {
                let length = if let Some(Typmod::Length(length)) = to.typmod { length } else { 1 };
                let length = LoweredExpr::constant(length.cast_signed());
                return self.kernel("bits_of_integer", vec![value, length]);
            }
            (bits, ExprType::Int4) if bits.is_bits() => self.kernel("bits_to_integer", vec![value])?,
            (bits, ExprType::Int8) if bits.is_bits() => self.kernel("bits_to_bigint", vec![value])?,
            (ExprType::Packed(PackedType::Timetz), Time) => self.kernel("timetz_local", vec![value])?,
            (Timestamptz, ExprType::Packed(PackedType::Timetz)) => {
                self.kernel("timetz_at", vec![value, LoweredExpr::constant(self.zone())])?
            }
            (Time, ExprType::Packed(PackedType::Timetz)) => {
                return self.output(value, from).and_then(|text| self.input(text, to));
            }
            (Jsonb | ExprType::Json, number) if is_number(number) => {
                let number = self.input(value, DeclaredType::plain(&Numeric))?;
                return self.cast(number, DeclaredType::plain(&Numeric), to);
            }
            (other, _) if *other == Unknown || value.data_type == DataType::Utf8 => return self.input(value, to),
            // Its input function rejects a wrong length with a user's error, which Arrow does not.
            (ExprType::Bytea, ExprType::Uuid) => {
                let digits = self.kernel("encode", vec![value, LoweredExpr::constant("hex")])?;
                return self.input(digits, to);
            }
            (_, Jsonb) => return self.cast(value, from, DeclaredType::TEXT).and_then(|text| self.input(text, to)),
            (_, ExprType::Array(_)) => self.kernel("make_array", vec![value])?,
            (Timestamptz, Timestamp | Date | Time) => {
                let local = self.in_zone(value)?;
                return self.cast(local, DeclaredType::plain(&Timestamp), to);
            }
            (Timestamp, Timestamptz) => self.in_zone(value)?,
            (Timestamp, Date) => self.kernel("timestamp_to_date", vec![value])?,
            (Date, Timestamp | Timestamptz) => {
                let midnight = self.kernel("date_to_timestamp", vec![value])?;
                return self.cast(midnight, DeclaredType::plain(&Timestamp), to);
            }
            (Time, Interval) => {
                let length = value.arrow_cast(&DataType::Int64).arrow_cast(&DataType::Duration(TimeUnit::Microsecond));
                length.arrow_cast(&to.arrow())
            }
            (Interval, Time) => {
                let midnight = LoweredExpr::constant(ScalarValue::Time64Microsecond(Some(0)));
                self.kernel("time_of_day_add", vec![midnight, value])?
            }
            // An integer and an OID have the same 32 bits.
            (ExprType::Int2 | ExprType::Int4, oid) if oid.is_oid() => {
                let bits = LoweredExpr::constant(i64::from(u32::MAX));
                self.folded_if_known(value.arrow_cast(&DataType::Int64).with(Operator::BitwiseAnd, bits))
                    .arrow_cast(&to.arrow())
            }
            (_, Numeric) => return self.cast_number(value.arrow_cast(&DataType::Int64), to),
            _ => value.arrow_cast(&to.arrow()),
        };
        self.limited(converted, to)
    }

    /// Whether the optimizer would report the error of a cast of a constant, even if no row needs its value.
    pub(super) fn fails_while_planning(&self, cast: &LoweredExpr) -> bool {
        matches!(cast.expr, Expr::Cast(_))
            && simplified(self.statement.base, cast.expr.clone(), &Arc::new(DFSchema::empty())).is_err()
    }

    /// Converts between a point in time and the session's local time.
    pub(super) fn in_zone(&mut self, time: LoweredExpr) -> Result<LoweredExpr> {
        self.kernel("timezone", vec![LoweredExpr::constant(self.zone()), time])
    }

    pub(super) fn zone(&self) -> String {
        self.statement.environment.zone().unwrap_or_else(|| UTC.to_owned())
    }

    fn cast_array(&mut self, array: LoweredExpr, from: DeclaredType<'_>, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let (Some(from), Some(element)) = (from.element(), to.element()) else { return Ok(array) };
        // An array of the catalogs' vectors keeps them, whatever the cast's type says.
        let element = if from.element().is_some() && element.element().is_none() { to } else { element };
        if from.value_type.is_integer() && (element.value_type.is_integer() || *element.value_type == ExprType::Float8)
        {
            return Ok(array.arrow_cast(&DataType::new_list(element.arrow(), true)));
        }
        let cast = self.each(array, |lowering, value| lowering.cast(value, from, element))?;
        Ok(self.folded_if_known(cast))
    }

    /// Holds a value as another Arrow type.
    pub(super) fn represent(&mut self, value: LoweredExpr, to: &DataType) -> Result<LoweredExpr> {
        let is_exact =
            |data_type: &DataType| data_type.is_integer() || matches!(*data_type, DataType::Decimal128(..) | UNLIMITED);
        match (&value.data_type, to) {
            (from, _) if from == to => Ok(value),
            _ if value.is_null() => LoweredExpr::null(to),
            (from, &UNLIMITED) if is_exact(from) => self.kernel("numeric_value", vec![value]),
            (DataType::List(from), DataType::List(item)) if from.data_type() != item.data_type() => {
                let array = self.each(value, |lowering, element| lowering.represent(element, item.data_type()))?;
                Ok(self.folded_if_known(array.arrow_cast(to)))
            }
            (DataType::Struct(_), DataType::Struct(wanted)) => self.with_fields(value, |lowering, is_there, fields| {
                let held = |(value, field): (LoweredExpr, &arrow::datatypes::FieldRef)| {
                    lowering.represent(value, field.data_type())
                };
                let fields = fields.into_iter().zip(wanted).map(held).collect::<Result<_>>()?;
                lowering.row(is_there, fields)
            }),
            (from, _) if from.is_integer() && is_exact(to) => Ok(value.arrow_cast(to)),
            (from, _) => {
                let typmod =
                    if let DataType::Decimal128(all, scale) = to { Some(Typmod::Digits(*all, *scale)) } else { None };
                let (source_type, wanted) = (ExprType::of_arrow(from), ExprType::of_arrow(to));
                if source_type.arrow(None) != *from && !matches!(from, DataType::Decimal128(..)) {
                    return Ok(value.arrow_cast(to));
                }
                Ok(self
                    .cast(value, DeclaredType::plain(&source_type), DeclaredType { value_type: &wanted, typmod })?
                    .arrow_cast(to))
            }
        }
    }

    /// Holds a kernel's result as values of its SQL type are held.
    pub(super) fn conform(&mut self, value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        let value = self.stacked(value, value_type)?;
        let wanted = held_like(value_type, &value.data_type);
        self.represent(value, &wanted)
    }
}

/// Whether a number, when cast to the type `to`, is the same for all rows.
pub(super) fn is_constant_number(value: &tree::BoundExpr, to: &ExprType) -> bool {
    let needs_row = |part: &tree::BoundExpr| {
        part.level().is_some()
            || matches!(
                part.node,
                ExprKind::Subquery(..) | ExprKind::Set(_) | ExprKind::Window(_) | ExprKind::Grouping(_)
            )
    };
    [&value.value_type, to].iter().all(|expr_type| expr_type.category() == TypeCategory::Number)
        && !value.any(&mut |part, _| needs_row(part))
        && value.volatility() < Volatility::Volatile
}

/// Like [`is_constant_number`], for a number that PostgreSQL computes only when it has a row.
pub(super) fn is_stable_constant(value: &tree::BoundExpr, to: &ExprType) -> bool {
    is_constant_number(value, to) && value.volatility() == Volatility::Stable
}

/// The Arrow type for a SQL type that is nearest to `found`.
fn held_like(value_type: &ExprType, found: &DataType) -> DataType {
    match (value_type, found) {
        (ExprType::Numeric, DataType::Decimal128(..)) | (ExprType::Unknown | ExprType::Foreign(_), _) => found.clone(),
        (ExprType::Numeric, integer) if integer.is_integer() => DataType::Decimal128(20, 0),
        (ExprType::Array(element), DataType::List(item)) => {
            DataType::new_list(held_like(element, item.data_type()), true)
        }
        (ExprType::Record(record), DataType::Struct(fields)) => {
            let held =
                record.fields.iter().zip(fields).map(|(field, found)| held_like(&field.value_type, found.data_type()));
            meridian_planner_binder::types::record_of(held)
        }
        _ => value_type.arrow(None),
    }
}
