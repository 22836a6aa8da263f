//! Ranges (<https://www.postgresql.org/docs/15/functions-range.html>). One kernel serves all subtypes.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BooleanArray};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::packed::range::{BoundSide, DiscreteSubtype, RangeBound, RangePoint, RangeValue, key};
use meridian_types::sqlstate::{DATA_EXCEPTION, SYNTAX_ERROR};

use super::{each, unpacked};
use crate::failures::function_error;
use crate::form::FormType::{Any, BigInt, Bool, Bytes, Text, Unlimited};
use crate::form::{FunctionForm, functions as of_forms, strings_of};
use crate::number::numerics;

/// The lower and the upper bound of a range that is not empty.
type Bounds = (RangeBound, RangeBound);

macro_rules! property {
    ($holds:expr) => {
        const { &[FunctionForm::new(&[Bytes], Bool, |columns| properties(columns, $holds)).total()] }
    };
}

macro_rules! relation {
    ($holds:expr) => {
        const { &[FunctionForm::new(&[Bytes, Bytes], Bool, |columns| relations(columns, $holds)).total()] }
    };
}

macro_rules! operation {
    ($result:expr) => {
        const { &[FunctionForm::new(&[Bytes, Bytes], Bytes, |columns| operations(columns, $result))] }
    };
}

macro_rules! end {
    ($gives:ident, $held:ident, $pick:expr) => {
        const { &[FunctionForm::new(&[Bytes], $gives, |columns| ends(&columns[0], &DataType::$held, $pick)).total()] }
    };
}

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static NEW: &[FunctionForm] = &[FunctionForm::new(&[Any, Any, Text], Bytes, constructed)];
    static KEY: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Bytes, keys).total()];
    static CONTAINS: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Bytes], Bool, contain).total()];
    static HAS: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Any], Bool, have).total()];
    of_forms(&[
        ("range_of", NEW),
        ("range_key", KEY),
        ("range_lower", end!(BigInt, Int64, |bounds| &bounds.0)),
        ("range_upper", end!(BigInt, Int64, |bounds| &bounds.1)),
        ("numrange_lower", end!(Unlimited, LargeBinary, |bounds| &bounds.0)),
        ("numrange_upper", end!(Unlimited, LargeBinary, |bounds| &bounds.1)),
        ("isempty", property!(|bounds| bounds.is_none())),
        ("lower_inc", property!(|bounds| bounds.is_some_and(|bounds| bounds.0.is_included()))),
        ("upper_inc", property!(|bounds| bounds.is_some_and(|bounds| bounds.1.is_included()))),
        ("lower_inf", property!(|bounds| bounds.is_some_and(|bounds| bounds.0 == RangeBound::Least))),
        ("upper_inf", property!(|bounds| bounds.is_some_and(|bounds| bounds.1 == RangeBound::Greatest))),
        ("range_contains", CONTAINS),
        ("range_has", HAS),
        ("range_overlaps", relation!(overlap)),
        ("range_before", relation!(|a, b| a.1 < b.0)),
        ("range_overleft", relation!(|a, b| a.1 <= b.1)),
        ("range_overright", relation!(|a, b| a.0 >= b.0)),
        ("range_adjacent", relation!(touch)),
        ("range_merge", operation!(|a, b| Ok(spanning(a, b)))),
        ("range_union", operation!(union)),
        ("range_intersect", operation!(intersection)),
        ("range_minus", operation!(difference)),
    ])
}

fn bounds(column: &ArrayRef, row: usize) -> Result<Option<Bounds>> {
    Ok(unpacked(column, row, RangeValue::decode)?.0)
}

/// Plans hold a numeric as a decimal where it fits one.
pub(super) fn points(column: &ArrayRef) -> Result<Vec<Option<RangePoint>>> {
    let column = if column.data_type().is_decimal() { &numerics::each(column, Some, Ok)? } else { column };
    Ok(RangePoint::of_array(column)?)
}

fn constructed(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let discrete = DiscreteSubtype::of(columns[0].data_type());
    let one = |((lower, upper), flags): (_, Option<&str>)| {
        let flags =
            flags.ok_or_else(|| function_error(DATA_EXCEPTION, "range constructor flags argument must not be null"))?;
        let [open @ (b'[' | b'('), close @ (b']' | b')')] = flags.as_bytes() else {
            return Err(function_error(SYNTAX_ERROR, "invalid range bound flags"));
        };
        let range = RangeValue::try_new((lower, *open == b'['), (upper, *close == b']'), discrete);
        range.map(|range| Some(range.encode())).map_err(|(sqlstate, message)| function_error(sqlstate, message))
    };
    let rows = points(&columns[0])?.into_iter().zip(points(&columns[1])?).zip(strings_of(&columns[2]));
    Ok(Arc::new(rows.map(one).collect::<Result<BinaryArray>>()?))
}

fn keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(columns[0].as_binary::<i32>().iter().map(|range| range.map(key)).collect::<BinaryArray>()))
}

fn ends(column: &ArrayRef, held: &DataType, pick: fn(&Bounds) -> &RangeBound) -> Result<ArrayRef> {
    let ranges = (0..column.len()).map(|row| if column.is_valid(row) { bounds(column, row) } else { Ok(None) });
    let ranges = ranges.collect::<Result<Vec<_>>>()?;
    Ok(RangePoint::array(ranges.iter().map(|range| pick(range.as_ref()?).point()), held)?)
}

fn properties(columns: &[ArrayRef], holds: fn(Option<Bounds>) -> bool) -> Result<ArrayRef> {
    each::<BooleanArray, _>(columns, |row| bounds(&columns[0], row).map(holds).map(Some))
}

/// A relation that no empty range has to another range.
fn relations(columns: &[ArrayRef], holds: fn(&Bounds, &Bounds) -> bool) -> Result<ArrayRef> {
    each::<BooleanArray, _>(columns, |row| {
        Ok(Some(bounds(&columns[0], row)?.zip(bounds(&columns[1], row)?).is_some_and(|(a, b)| holds(&a, &b))))
    })
}

fn contain(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BooleanArray, _>(columns, |row| {
        let (outer, inner) = (bounds(&columns[0], row)?, bounds(&columns[1], row)?);
        Ok(Some(inner.is_none_or(|inner| outer.is_some_and(|outer| outer.0 <= inner.0 && inner.1 <= outer.1))))
    })
}

fn have(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let points = points(&columns[1])?;
    each::<BooleanArray, _>(columns, |row| {
        let (range, point) = (bounds(&columns[0], row)?, points[row].clone());
        Ok(point.map(|point| {
            range.is_some_and(|bounds| (bounds.0..=bounds.1).contains(&RangeBound::Finite(point, BoundSide::At)))
        }))
    })
}

fn operations(
    columns: &[ArrayRef],
    result: fn(Option<Bounds>, Option<Bounds>) -> Result<RangeValue>,
) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        Ok(Some(result(bounds(&columns[0], row)?, bounds(&columns[1], row)?)?.encode()))
    })
}

fn overlap(one: &Bounds, other: &Bounds) -> bool {
    one.0 <= other.1 && other.0 <= one.1
}

fn touch(one: &Bounds, other: &Bounds) -> bool {
    let follows = |upper: &RangeBound, lower: &RangeBound| upper.touching(BoundSide::Above).as_ref() == Some(lower);
    follows(&one.1, &other.0) || follows(&other.1, &one.0)
}

/// Equal bounds may differ in trailing zeros. PostgreSQL takes the second range's bound.
fn spanning(one: Option<Bounds>, other: Option<Bounds>) -> RangeValue {
    match (one, other) {
        (Some(one), Some(other)) => RangeValue::between(other.0.min(one.0), one.1.max(other.1)),
        (one, other) => RangeValue(one.or(other)),
    }
}

fn union(one: Option<Bounds>, other: Option<Bounds>) -> Result<RangeValue> {
    if one.as_ref().zip(other.as_ref()).is_some_and(|(one, other)| !overlap(one, other) && !touch(one, other)) {
        return Err(function_error(DATA_EXCEPTION, "result of range union would not be contiguous"));
    }
    Ok(spanning(one, other))
}

fn intersection(one: Option<Bounds>, other: Option<Bounds>) -> Result<RangeValue> {
    Ok(one
        .zip(other)
        .map_or(RangeValue(None), |(one, other)| RangeValue::between(other.0.max(one.0), one.1.min(other.1))))
}

fn difference(one: Option<Bounds>, other: Option<Bounds>) -> Result<RangeValue> {
    let Some((whole, cut)) = one.clone().zip(other).filter(|(one, other)| overlap(one, other)) else {
        return Ok(RangeValue(one));
    };
    let before = cut.0.touching(BoundSide::Below).and_then(|upper| RangeValue::between(whole.0, upper).0);
    let after = cut.1.touching(BoundSide::Above).and_then(|lower| RangeValue::between(lower, whole.1).0);
    if before.is_some() && after.is_some() {
        return Err(function_error(DATA_EXCEPTION, "result of range difference would not be contiguous"));
    }
    Ok(RangeValue(before.or(after)))
}
