//! inet and cidr (<https://www.postgresql.org/docs/15/functions-net.html>).

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Int32Array, Int64Array, StringArray};
use arrow::datatypes::{Int32Type, Int64Type};
use datafusion::common::Result;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::packed::network::NetworkAddress;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};

use super::{each, unpacked};
use crate::failures::function_error;
use crate::form::FormType::{BigInt, Bool, Bytes, Integer, Text};
use crate::form::{FunctionForm, functions as of_forms};

macro_rules! of_one {
    ($gives:ident, $array:ty, $one:expr) => {
        const { &[FunctionForm::new(&[Bytes], $gives, |columns| map::<$array, _>(columns, $one)).total()] }
    };
}

macro_rules! of_two {
    ($gives:ident, $array:ty, $one:expr) => {
        const { &[FunctionForm::new(&[Bytes, Bytes], $gives, |columns| pairs::<$array, _>(columns, $one))] }
    };
}

macro_rules! test {
    ($holds:expr) => {
        const { &[FunctionForm::new(&[Bytes, Bytes], Bool, |columns| tests(columns, $holds)).total()] }
    };
}

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static MASKED: &[FunctionForm] = &[FunctionForm::new(&[Bytes, Integer], Bytes, with_mask)];
    static ADD: &[FunctionForm] = &[FunctionForm::new(&[Bytes, BigInt], Bytes, |columns| moved(columns, 1))];
    static SUBTRACT: &[FunctionForm] = &[
        FunctionForm::new(&[Bytes, BigInt], Bytes, |columns| moved(columns, -1)),
        FunctionForm::new(&[Bytes, Bytes], BigInt, |columns| pairs::<Int64Array, _>(columns, distance)),
    ];
    of_forms(&[
        ("inet_host", of_one!(Text, StringArray, NetworkAddress::host)),
        ("inet_text", of_one!(Text, StringArray, |network| network.text(true))),
        ("inet_family", of_one!(Integer, Int32Array, |network| if network.is_v6 { 6 } else { 4 })),
        ("inet_masklen", of_one!(Integer, Int32Array, |network| i32::from(network.bits))),
        ("inet_network", of_one!(Bytes, BinaryArray, |network| network.masked().encode())),
        (
            "inet_broadcast",
            of_one!(Bytes, BinaryArray, |network| at(network, network.address | network.host_mask(), network.bits)),
        ),
        ("inet_netmask", of_one!(Bytes, BinaryArray, |network| at(network, !network.host_mask(), network.width()))),
        ("inet_hostmask", of_one!(Bytes, BinaryArray, |network| at(network, network.host_mask(), network.width()))),
        ("inet_not", of_one!(Bytes, BinaryArray, |network| at(network, !network.address, network.bits))),
        ("inet_and", of_two!(Bytes, BinaryArray, |a, b| combined(a, b, a.address & b.address, "AND"))),
        ("inet_or", of_two!(Bytes, BinaryArray, |a, b| combined(a, b, a.address | b.address, "OR"))),
        ("inet_merge", of_two!(Bytes, BinaryArray, merged)),
        ("inet_same_family", test!(|a, b| a.is_v6 == b.is_v6)),
        ("inet_contains", test!(|a, b| a.covers(b) && a.bits < b.bits)),
        ("inet_covers", test!(NetworkAddress::covers)),
        ("inet_overlaps", test!(|a, b| a.covers(b) || b.covers(a))),
        ("inet_set_masklen", MASKED),
        ("inet_add", ADD),
        ("inet_subtract", SUBTRACT),
    ])
}

fn network(column: &ArrayRef, row: usize) -> Result<NetworkAddress> {
    unpacked(column, row, NetworkAddress::decode)
}

fn map<A, T>(columns: &[ArrayRef], one: fn(NetworkAddress) -> T) -> Result<ArrayRef>
where
    A: Array + FromIterator<Option<T>> + 'static,
{
    each::<A, T>(columns, |row| network(&columns[0], row).map(one).map(Some))
}

fn pairs<A, T>(columns: &[ArrayRef], one: impl Fn(NetworkAddress, NetworkAddress) -> Result<T>) -> Result<ArrayRef>
where
    A: Array + FromIterator<Option<T>> + 'static,
{
    each::<A, T>(columns, |row| one(network(&columns[0], row)?, network(&columns[1], row)?).map(Some))
}

fn tests(columns: &[ArrayRef], holds: fn(NetworkAddress, NetworkAddress) -> bool) -> Result<ArrayRef> {
    pairs::<BooleanArray, _>(columns, |one, other| Ok(holds(one, other)))
}

/// The bytes of another address of the same family.
fn at(family: NetworkAddress, address: u128, bits: u8) -> Vec<u8> {
    NetworkAddress { address: address & family.all_ones(), bits, ..family }.encode()
}

fn check_family(one: NetworkAddress, other: NetworkAddress, verb: &str) -> Result<()> {
    if one.is_v6 == other.is_v6 {
        return Ok(());
    }
    Err(function_error(INVALID_PARAMETER_VALUE, format!("cannot {verb} inet values of different sizes")))
}

fn combined(one: NetworkAddress, other: NetworkAddress, address: u128, verb: &str) -> Result<Vec<u8>> {
    check_family(one, other, verb).map(|()| at(one, address, one.bits.max(other.bits)))
}

fn merged(one: NetworkAddress, other: NetworkAddress) -> Result<Vec<u8>> {
    if one.is_v6 != other.is_v6 {
        return Err(function_error(INVALID_PARAMETER_VALUE, "cannot merge addresses from different families"));
    }
    let common = (one.address ^ other.address).leading_zeros() as u8 - (128 - one.width());
    Ok(NetworkAddress { bits: common.min(one.bits).min(other.bits), ..one }.masked().encode())
}

fn with_mask(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let (address, wanted) = (network(&columns[0], row)?, columns[1].as_primitive::<Int32Type>().value(row));
        let bits = if wanted == -1 { Some(address.width()) } else { u8::try_from(wanted).ok() };
        let invalid = || function_error(INVALID_PARAMETER_VALUE, format!("invalid mask length: {wanted}"));
        Ok(Some(at(address, address.address, bits.filter(|bits| *bits <= address.width()).ok_or_else(invalid)?)))
    })
}

fn moved(columns: &[ArrayRef], sign: i128) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let (base, step) = (network(&columns[0], row)?, columns[1].as_primitive::<Int64Type>().value(row));
        let address = base.address.checked_add_signed(sign * i128::from(step)).filter(|sum| *sum <= base.all_ones());
        Ok(Some(at(base, address.ok_or_else(out_of_range)?, base.bits)))
    })
}

fn distance(one: NetworkAddress, other: NetworkAddress) -> Result<i64> {
    check_family(one, other, "subtract")?;
    i64::try_from(one.address.wrapping_sub(other.address).cast_signed()).map_err(|_| out_of_range())
}

fn out_of_range() -> DataFusionError {
    function_error(NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}
