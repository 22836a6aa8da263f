//! UUIDs of version 7, which begin with a time (RFC 9562, section 5.7). The twelve bits after the version hold the
//! fraction of the millisecond, as in TimescaleDB and PostgreSQL 18.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, FixedSizeBinaryArray, Int32Array, TimestampMicrosecondArray};
use arrow::datatypes::TimestampMicrosecondType;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::failures::function_error;
use meridian_builtins::form::FormType::{Integer, Timestamptz, Uuid};
use meridian_builtins::form::{self, FunctionForm, all_valid};
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};

/// Positions of the fields' lowest bits.
const MILLISECONDS_AT: u32 = 80;
const VERSION_AT: u32 = 76;
const FRACTION_AT: u32 = 64;
const VARIANT_AT: u32 = 62;
/// The variant of all UUIDs that have a version.
const VARIANT: u128 = 0b10;
/// Parts of a millisecond that the fraction counts.
const PARTS: u128 = 1 << 12;

static FUNCTIONS: &[(&str, &[FunctionForm])] = &[
    ("to_uuidv7_boundary", &[FunctionForm::new(&[Timestamptz], Uuid, of_times)]),
    ("uuidv7_of", &[FunctionForm::new(&[Timestamptz, Uuid], Uuid, of_times)]),
    ("uuid_version", &[FunctionForm::new(&[Uuid], Integer, versions).total()]),
    (
        "uuid_timestamp",
        &[FunctionForm::new(&[Uuid], Timestamptz, |columns| times(columns, |uuid| Ok(time_of(uuid)))).total()],
    ),
    (
        "uuid_timestamp_micros",
        &[FunctionForm::new(&[Uuid], Timestamptz, |columns| times(columns, |uuid| Ok(exact_time_of(uuid)))).total()],
    ),
    ("uuidv7_time", &[FunctionForm::new(&[Uuid], Timestamptz, |columns| times(columns, required_time_of))]),
];

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(FUNCTIONS)
}

/// The bits after the time are those of the second argument, or else zeros.
fn of_times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let times = columns[0].as_primitive::<TimestampMicrosecondType>();
    let uuid = |row: usize| {
        let rest = columns.get(1).and_then(|uuids| bits_at(uuids, row)).unwrap_or(0);
        all_valid(columns, row).then(|| of_time(times.value(row), rest).map(u128::to_be_bytes)).transpose()
    };
    let uuids = (0..times.len()).map(uuid).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(uuids.into_iter(), 16)?))
}

fn of_time(time_us: i64, rest: u128) -> Result<u128> {
    let us = u128::try_from(time_us).ok().filter(|us| us / 1000 < 1 << (128 - MILLISECONDS_AT));
    let us =
        us.ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "a version 7 UUID holds times from 1970 to 10889"))?;
    let time = ((us / 1000) << MILLISECONDS_AT) | ((us % 1000 * PARTS / 1000) << FRACTION_AT);
    Ok(time | (7 << VERSION_AT) | (VARIANT << VARIANT_AT) | (rest % (1 << VARIANT_AT)))
}

fn versions(columns: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new((0..columns[0].len()).map(|row| version_of(bits_at(&columns[0], row)?)).collect::<Int32Array>()))
}

fn times(columns: &[ArrayRef], read: fn(u128) -> Result<Option<i64>>) -> Result<ArrayRef> {
    let times = (0..columns[0].len()).map(|row| bits_at(&columns[0], row).map_or(Ok(None), read));
    Ok(Arc::new(times.collect::<Result<TimestampMicrosecondArray>>()?.with_timezone("UTC")))
}

fn bits_at(uuids: &ArrayRef, row: usize) -> Option<u128> {
    let bytes = uuids.is_valid(row).then(|| uuids.as_fixed_size_binary().value(row))?;
    bytes.try_into().ok().map(u128::from_be_bytes)
}

fn version_of(uuid: u128) -> Option<i32> {
    ((uuid >> VARIANT_AT) % 4 == VARIANT).then_some(((uuid >> VERSION_AT) % 16) as i32)
}

/// The time in whole milliseconds; `None` for another version.
fn time_of(uuid: u128) -> Option<i64> {
    (version_of(uuid) == Some(7)).then_some((uuid >> MILLISECONDS_AT) as i64 * 1000)
}

/// The fraction was rounded down, so its upper end gives the microsecond back.
fn exact_time_of(uuid: u128) -> Option<i64> {
    Some(time_of(uuid)? + (((uuid >> FRACTION_AT) % PARTS + 1) * 1000 / PARTS) as i64)
}

fn required_time_of(uuid: u128) -> Result<Option<i64>> {
    let other = || {
        let digits = format!("{uuid:032x}");
        let text = [0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]).join("-");
        function_error(INVALID_PARAMETER_VALUE, format!("not a version 7 UUID: {text}"))
    };
    time_of(uuid).map(Some).ok_or_else(other)
}
