//! Values may be equal although their bytes differ: the intervals `1 mon` and `30 days`, the jsonb `1` and `1.0`, the
//! numerics `1.5` and `1.50`, the citexts `a` and `A`, zero and minus zero, and arrays and records of these. Enums have
//! an order of their own. All of them are compared, grouped and sorted by keys.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::{Case, InList};
use datafusion::logical_expr::{Expr, Operator, SortExpr, binary_expr, lit};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_binder::registry::ComparisonOp;
use meridian_planner_binder::tree::OrderKey;
use meridian_planner_binder::types::{EnumType, ExprType};
use meridian_proto::packed::PackedType;

use super::numbers::as_decimals;
use super::value::DeclaredType;
use super::value::{flat_case, joined};
use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::records::row_key;
use crate::rules::partial_functions::is_partial;

/// The use of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyPurpose {
    /// The comparisons `=` and `<>`, which take both zeros for equal themselves.
    Equality,
    /// Groups, partitions and DISTINCT.
    Hash,
    /// Sorts, and the other comparisons.
    Order,
    /// A part of the key of an array or a record. It does not depend on how the value is held.
    Part,
}

impl KeyPurpose {
    /// The use for a value whose key becomes a part of a row's key.
    pub(super) fn within_row(value_type: &ExprType) -> Self {
        if matches!(value_type, ExprType::Array(_)) { Self::Order } else { Self::Part }
    }
}

impl QueryLowering<'_> {
    pub(super) fn key(&mut self, value: LoweredExpr, value_type: &ExprType, usage: KeyPurpose) -> Result<LoweredExpr> {
        match value_type {
            ExprType::Interval => self.kernel("interval_order", vec![value]),
            ExprType::Jsonb => self.kernel("jsonb_order", vec![value]),
            // A json has no equality. Released versions compared the results of its functions as jsonb.
            ExprType::Json => self
                .input(value, DeclaredType::plain(&ExprType::Jsonb))
                .and_then(|jsonb| self.key(jsonb, &ExprType::Jsonb, usage)),
            ExprType::Packed(PackedType::NumRange | PackedType::NumMultirange) => self.kernel("range_key", vec![value]),
            ExprType::Packed(PackedType::Citext) => self.citext_key(value, usage),
            ExprType::Numeric if value.data_type == UNLIMITED || usage == KeyPurpose::Part => {
                self.kernel("numeric_key", vec![value])
            }
            ExprType::Float4 | ExprType::Float8 if matches!(usage, KeyPurpose::Hash | KeyPurpose::Part) => {
                // Adding zero turns minus zero into zero.
                let zero = LoweredExpr::constant(ScalarValue::new_zero(&value.data_type)?);
                Ok(value.with(Operator::Plus, zero))
            }
            ExprType::Enum(enum_type) if !matches!(usage, KeyPurpose::Equality | KeyPurpose::Hash) => {
                Ok(rank(value, enum_type))
            }
            ExprType::Record(record) => self.with_fields(value, |lowering, is_there, fields| {
                let keys = fields.into_iter().zip(&record.fields).map(|(value, field)| {
                    lowering.key(value, &field.value_type, KeyPurpose::within_row(&field.value_type))
                });
                let keys = keys.collect::<Result<Vec<_>>>()?;
                lowering.invoke(&row_key(), [vec![LoweredExpr::flag(is_there)], keys].concat())
            }),
            ExprType::Array(element) => {
                let keys = match element.as_ref() {
                    ExprType::Numeric => self.kernel("numeric_keys", vec![value])?,
                    ExprType::Enum(_) if matches!(usage, KeyPurpose::Equality | KeyPurpose::Hash) => value,
                    _ => self.each(value, |lowering, value| lowering.key(value, element, KeyPurpose::Part))?,
                };
                // Arrow's comparisons put a NULL element before the others, and know no dimensions.
                if usage == KeyPurpose::Order { self.kernel("array_order", vec![keys]) } else { Ok(keys) }
            }
            _ => Ok(value),
        }
    }

    /// A citext is ordered as its lower case is in the database's collation.
    fn citext_key(&mut self, value: LoweredExpr, usage: KeyPurpose) -> Result<LoweredExpr> {
        let lower = self.kernel("citext_key", vec![value])?;
        if matches!(usage, KeyPurpose::Equality | KeyPurpose::Hash) {
            return Ok(lower);
        }

        let collation = self.catalog().default_collation();
        match collation.as_ref().and_then(|collation| collation.order()) {
            Some(tag) => self.kernel("collation_key", vec![lower, LoweredExpr::constant(tag)]),
            None => Ok(lower),
        }
    }

    /// The value with the position of each enum label in its place, also within arrays.
    pub(super) fn ranks(&mut self, value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        self.map_enums(value, value_type, rank)
    }

    /// The reverse of [`Self::ranks`].
    pub(super) fn labels(&mut self, ranks: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        self.map_enums(ranks, value_type, label)
    }

    fn map_enums(
        &mut self,
        value: LoweredExpr,
        value_type: &ExprType,
        map: fn(LoweredExpr, &EnumType) -> LoweredExpr,
    ) -> Result<LoweredExpr> {
        match (value_type.element(), value_type.innermost()) {
            (Some(element), ExprType::Enum(_)) => {
                self.each(value, |lowering, value| lowering.map_enums(value, element, map))
            }
            (None, ExprType::Enum(enum_type)) => Ok(map(value, enum_type)),
            _ => Ok(value),
        }
    }

    /// A byte string that sorts as the value does.
    pub(super) fn bytes_of(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        self.once(value, |lowering, value| {
            lowering.invoke(&row_key(), vec![LoweredExpr::flag(value.expr.clone().is_not_null()), value])
        })
    }

    /// The keys of one Arrow type by which values of a type are compared with one another.
    pub(super) fn keys(
        &mut self,
        values: Vec<LoweredExpr>,
        value_type: &ExprType,
        usage: KeyPurpose,
    ) -> Result<Vec<LoweredExpr>> {
        if *value_type == ExprType::Numeric {
            let key = |value| self.key(value, value_type, KeyPurpose::Part);
            return as_decimals(&values).map_or_else(|| values.into_iter().map(key).collect(), Ok);
        }
        if value_type.is_integer() || value_type.is_float() {
            let widest = values.iter().map(|value| value.data_type.clone()).max_by_key(DataType::primitive_width);
            let widest = widest.unwrap_or(DataType::Null);
            return values.into_iter().map(|value| self.key(value.arrow_cast(&widest), value_type, usage)).collect();
        }
        values.into_iter().map(|value| self.key(value, value_type, usage)).collect()
    }

    pub(super) fn compare(
        &mut self,
        op: Operator,
        left: LoweredExpr,
        right: LoweredExpr,
        value_type: &ExprType,
    ) -> Result<LoweredExpr> {
        let orders = matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
        let keys =
            self.keys(vec![left, right], value_type, if orders { KeyPurpose::Order } else { KeyPurpose::Equality })?;
        let [left, right] = <[LoweredExpr; 2]>::try_from(keys).map_err(|_| super::lost("an operand"))?;
        Ok(LoweredExpr::flag(binary_expr(left.expr, op, right.expr)))
    }

    /// `values[0] IN (values[1], ...)`
    pub(super) fn is_among(
        &mut self,
        values: Vec<LoweredExpr>,
        value_type: &ExprType,
        negated: bool,
    ) -> Result<LoweredExpr> {
        /// Most values that are compared one by one because any of them may be a zero, or fail.
        const COMPARED_MAX: usize = 64;
        let mut list = self.keys(values, value_type, KeyPurpose::Equality)?;
        let value = list.remove(0);
        let is_compared =
            |item: &LoweredExpr| item.literal().is_none() && (value_type.is_float() || is_partial(&item.expr));
        if list.len() <= COMPARED_MAX && list.iter().any(is_compared) {
            return self.once(value, |_, value| {
                let found =
                    joined(list.into_iter().map(|item| value.expr.clone().eq(item.expr)).collect(), Operator::Or);
                Ok(LoweredExpr::flag(if negated { !found } else { found }))
            });
        }
        if value_type.is_float() {
            // A list finds values by their bits.
            let zero = ScalarValue::new_zero(&value.data_type)?;
            let zeros = [zero.arithmetic_negate()?, zero];
            if list.iter().any(|item| item.literal().is_some_and(|item| zeros.contains(item))) {
                list.extend(zeros.map(LoweredExpr::constant));
            }
        }
        let list = list.into_iter().map(|item| item.expr).collect();
        Ok(LoweredExpr::flag(Expr::InList(InList::new(Box::new(value.expr), list, negated))))
    }

    /// One key of a list. Both zeros are equal, which shows only where further keys follow.
    pub(super) fn sort_among<T>(
        &mut self,
        value: LoweredExpr,
        value_type: &ExprType,
        order: &OrderKey<T>,
        all: &[OrderKey<T>],
    ) -> Result<SortExpr> {
        let is_last = all.last().is_some_and(|last| std::ptr::eq(last, order));
        let value =
            if value_type.is_float() && !is_last { self.key(value, value_type, KeyPurpose::Hash)? } else { value };
        self.sort(value, value_type, order)
    }

    pub(super) fn sort<T>(
        &mut self,
        value: LoweredExpr,
        value_type: &ExprType,
        order: &OrderKey<T>,
    ) -> Result<SortExpr> {
        Ok(self.key(value, value_type, KeyPurpose::Order)?.expr.sort(!order.is_descending, order.nulls_first))
    }
}

/// Compares two rows by the keys of their fields. In an order, the first pair that is unequal or has a NULL decides.
pub(super) fn compare_fields(mut pairs: Vec<(Expr, Expr)>, comparison: ComparisonOp) -> Expr {
    let compared = |(left, right)| binary_expr(left, operator_of(comparison), right);
    if !comparison.orders() || pairs.len() < 2 {
        let op = if comparison == ComparisonOp::NotEq { Operator::Or } else { Operator::And };
        return joined(pairs.into_iter().map(compared).collect(), op);
    }
    let last = pairs.pop().map(compared);
    let branch =
        |pair: (Expr, Expr)| (Box::new(pair.0.clone().eq(pair.1.clone()).is_not_true()), Box::new(compared(pair)));
    flat_case(None, pairs.into_iter().map(branch).collect(), last)
}

pub(super) fn operator_of(comparison: ComparisonOp) -> Operator {
    match comparison {
        ComparisonOp::Eq => Operator::Eq,
        ComparisonOp::NotEq => Operator::NotEq,
        ComparisonOp::Lt => Operator::Lt,
        ComparisonOp::LtEq => Operator::LtEq,
        ComparisonOp::Gt => Operator::Gt,
        ComparisonOp::GtEq => Operator::GtEq,
    }
}

/// The position of an enum's label. Data nodes evaluate it without knowing the type.
pub(super) fn rank(value: LoweredExpr, enum_type: &EnumType) -> LoweredExpr {
    let arms = (0_i32..).zip(&enum_type.labels).map(|(place, label)| (Box::new(lit(label)), Box::new(lit(place))));
    mapped(value, arms.collect(), DataType::Int32)
}

pub(super) fn label(place: LoweredExpr, enum_type: &EnumType) -> LoweredExpr {
    let arms = (0_i32..).zip(&enum_type.labels).map(|(place, label)| (Box::new(lit(place)), Box::new(lit(label))));
    mapped(place, arms.collect(), DataType::Utf8)
}

fn mapped(value: LoweredExpr, arms: Vec<(Box<Expr>, Box<Expr>)>, data_type: DataType) -> LoweredExpr {
    if arms.is_empty() {
        return value.arrow_cast(&data_type);
    }
    LoweredExpr::new(Expr::Case(Case::new(Some(Box::new(value.expr)), arms, None)), data_type)
}
