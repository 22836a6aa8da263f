//! Multiranges. A range may stand for either argument. Functions of the outer bounds alone use the range kernels, on
//! `multirange_hull`.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, BinaryBuilder, BooleanArray, ListBuilder};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::packed::multirange::Multirange;
use meridian_types::packed::range::{BoundSide, RangeBound, RangeValue};

use super::ranges::points;
use super::{each, unpacked};
use crate::form::FormType::{Any, Array, Bool, Byteas, Bytes};
use crate::form::{FunctionForm, functions as of_forms};

static FUNCTIONS: &[(&str, &[FunctionForm])] = &[
    ("multirange_of", &[FunctionForm::repeated(&[Bytes], Bytes, union).total()]),
    (
        "multirange_intersect",
        &[FunctionForm::new(&[Bytes, Bytes], Bytes, |columns| operation(columns, intersection)).total()],
    ),
    (
        "multirange_minus",
        &[FunctionForm::new(&[Bytes, Bytes], Bytes, |columns| operation(columns, difference)).total()],
    ),
    (
        "multirange_contains",
        &[FunctionForm::new(&[Bytes, Bytes], Bool, |columns| is_empty(columns, |a, b| difference(b, a), true)).total()],
    ),
    (
        "multirange_overlaps",
        &[FunctionForm::new(&[Bytes, Bytes], Bool, |columns| is_empty(columns, intersection, false)).total()],
    ),
    ("multirange_has", &[FunctionForm::new(&[Bytes, Any], Bool, have).total()]),
    ("multirange_hull", &[FunctionForm::new(&[Bytes], Bytes, hulls).total()]),
    ("multirange_ranges", &[FunctionForm::new(&[Bytes], Byteas, ranges).total()]),
    (
        "range_agg",
        &[FunctionForm::new(&[Array], Bytes, |columns| {
            reduce(columns, |all| Some(all.iter().flat_map(Multirange::ranges).collect()))
        })
        .total()],
    ),
    (
        "range_intersect_agg",
        &[FunctionForm::new(&[Array], Bytes, |columns| {
            reduce(columns, |all| all.into_iter().reduce(|a, b| intersection(&a, &b)))
        })
        .total()],
    ),
];

type Operation = fn(&Multirange, &Multirange) -> Multirange;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    of_forms(FUNCTIONS)
}

fn at(column: &ArrayRef, row: usize) -> Result<Multirange> {
    unpacked(column, row, Multirange::decode)
}

fn union(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let all = columns.iter().map(|column| at(column, row)).collect::<Result<Vec<_>>>()?;
        Ok(Some(all.iter().flat_map(Multirange::ranges).collect::<Multirange>().encode()))
    })
}

fn operation(columns: &[ArrayRef], result: Operation) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| Ok(Some(result(&at(&columns[0], row)?, &at(&columns[1], row)?).encode())))
}

/// Whether the result's being empty equals `wanted`.
fn is_empty(columns: &[ArrayRef], result: Operation, wanted: bool) -> Result<ArrayRef> {
    each::<BooleanArray, _>(columns, |row| {
        Ok(Some(result(&at(&columns[0], row)?, &at(&columns[1], row)?).bounds().is_empty() == wanted))
    })
}

fn have(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let points = points(&columns[1])?;
    each::<BooleanArray, _>(columns, |row| {
        let (ranges, place) =
            (at(&columns[0], row)?, points[row].clone().map(|point| RangeBound::Finite(point, BoundSide::At)));
        Ok(place.map(|place| ranges.bounds().iter().any(|(lower, upper)| *lower <= place && place <= *upper)))
    })
}

fn hulls(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let all = at(&columns[0], row)?;
        let ends = all.bounds().first().zip(all.bounds().last());
        Ok(Some(RangeValue(ends.map(|(first, last)| (first.0.clone(), last.1.clone()))).encode()))
    })
}

fn ranges(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(BinaryBuilder::new());
    for bytes in columns[0].as_binary::<i32>() {
        let all = bytes.and_then(Multirange::decode);
        lists.append_option(all.as_ref().map(|all| all.ranges().map(|range| Some(range.encode()))));
    }
    Ok(Arc::new(lists.finish()))
}

/// The result of an aggregate from the array of its values. Only NULLs give NULL.
fn reduce(columns: &[ArrayRef], result: fn(Vec<Multirange>) -> Option<Multirange>) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let values = columns[0].as_list::<i32>().value(row);
        let all: Vec<_> = values.as_binary::<i32>().iter().flatten().filter_map(Multirange::decode).collect();
        Ok(Some(all).filter(|all| !all.is_empty()).and_then(result).map(|whole| whole.encode()))
    })
}

fn intersection(one: &Multirange, other: &Multirange) -> Multirange {
    let (mut left, mut right, mut common) = (one.bounds(), other.bounds(), Vec::new());
    while let ([a, after_a @ ..], [b, after_b @ ..]) = (left, right) {
        common.push(RangeValue::between((&b.0).max(&a.0).clone(), (&a.1).min(&b.1).clone()));
        if a.1 < b.1 { left = after_a } else { right = after_b }
    }
    common.into_iter().collect()
}

fn difference(one: &Multirange, cut: &Multirange) -> Multirange {
    let starts = cut.bounds().iter().map(|(_, upper)| upper.touching(BoundSide::Above));
    let ends = cut.bounds().iter().map(|(lower, _)| lower.touching(BoundSide::Below));
    let gaps = [Some(RangeBound::Least)].into_iter().chain(starts).zip(ends.chain([Some(RangeBound::Greatest)]));
    intersection(one, &gaps.filter_map(|(start, end)| Some(RangeValue::between(start?, end?))).collect())
}
