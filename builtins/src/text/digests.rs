//! The hashes and random bytes of pgcrypto, and the UUIDs of uuid-ossp (RFC 9562).

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, FixedSizeBinaryArray};
use arrow::datatypes::{DataType, Int32Type, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use md5::Md5;
use meridian_types::sqlstate::{EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, INVALID_PARAMETER_VALUE, SYSTEM_ERROR};
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use crate::failures::function_error;
use crate::form::FormType::{Bytes, Text, Timestamptz, Uuid};
use crate::form::{self, FunctionForm, all_valid, strings_of};

/// pgcrypto's limit for one call of `gen_random_bytes`.
const RANDOM_BYTES_MAX: usize = 1024;
/// Steps of 100 ns from 1582-10-15, where the time of version 1 begins, to 1970.
const TICKS_BEFORE_1970: i128 = 122_192_928_000_000_000;

static FUNCTIONS: &[(&str, &[FunctionForm])] = &[
    ("digest", &[FunctionForm::new(&[Bytes, Text], Bytes, digests), FunctionForm::new(&[Text, Text], Bytes, digests)]),
    (
        "hmac",
        &[FunctionForm::new(&[Bytes, Bytes, Text], Bytes, hmacs), FunctionForm::new(&[Text, Text, Text], Bytes, hmacs)],
    ),
    ("uuid_generate_v3", &[FunctionForm::new(&[Uuid, Text], Uuid, |columns| named(columns, 3, hash::<Md5>)).total()]),
    ("uuid_generate_v5", &[FunctionForm::new(&[Uuid, Text], Uuid, |columns| named(columns, 5, sha1)).total()]),
    ("uuidv1_of", &[FunctionForm::new(&[Timestamptz, Uuid], Uuid, of_times).total()]),
];

type Hasher = fn(&[u8]) -> Vec<u8>;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let random = RandomBytes(Signature::exact(vec![DataType::Int32], Volatility::Volatile));
    [form::functions(FUNCTIONS), vec![Arc::new(ScalarUDF::from(random))]].concat()
}

/// A hash function, and the size of its blocks in bytes.
fn algorithm(name: &str) -> Result<(Hasher, usize)> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => (hash::<Md5>, 64),
        "sha1" => (sha1, 64),
        "sha224" => (hash::<Sha224>, 64),
        "sha256" => (hash::<Sha256>, 64),
        "sha384" => (hash::<Sha384>, 128),
        "sha512" => (hash::<Sha512>, 128),
        _ => {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                format!("Cannot use \"{name}\": No such hash algorithm"),
            ));
        }
    })
}

fn hash<D: Digest>(bytes: &[u8]) -> Vec<u8> {
    D::digest(bytes).to_vec()
}

fn sha1(bytes: &[u8]) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().to_vec()
}

fn digests(columns: &[ArrayRef]) -> Result<ArrayRef> {
    binaries(columns, |row| Ok(algorithm(strings_of(&columns[1]).value(row))?.0(bytes_at(&columns[0], row))))
}

/// RFC 2104.
fn hmacs(columns: &[ArrayRef]) -> Result<ArrayRef> {
    binaries(columns, |row| {
        let ((hash, block_bytes), key) = (algorithm(strings_of(&columns[2]).value(row))?, bytes_at(&columns[1], row));
        let mut key = if key.len() > block_bytes { hash(key) } else { key.to_vec() };
        key.resize(block_bytes, 0);
        let keyed = |pad: u8, bytes: &[u8]| {
            hash(&key.iter().map(|byte| byte ^ pad).chain(bytes.iter().copied()).collect::<Vec<_>>())
        };
        Ok(keyed(0x5c, &keyed(0x36, bytes_at(&columns[0], row))))
    })
}

fn named(columns: &[ArrayRef], version: u8, hash: Hasher) -> Result<ArrayRef> {
    uuids(columns, version, |row| {
        hash(&[columns[0].as_fixed_size_binary().value(row), bytes_at(&columns[1], row)].concat())
    })
}

/// The clock sequence and the node are those of a random UUID. The node has the multicast bit, as no network card does.
fn of_times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    uuids(columns, 1, |row| {
        let us = columns[0].as_primitive::<TimestampMicrosecondType>().value(row);
        let ticks = ((i128::from(us) * 10 + TICKS_BEFORE_1970) as u64).to_be_bytes();
        let mut bytes =
            [&ticks[4..], &ticks[2..4], &ticks[..2], &columns[1].as_fixed_size_binary().value(row)[8..]].concat();
        bytes[10] |= 1;
        bytes
    })
}

/// Marks the first 16 bytes of each row with a version and the variant.
fn uuids(columns: &[ArrayRef], version: u8, bytes_of: impl Fn(usize) -> Vec<u8>) -> Result<ArrayRef> {
    let uuid = |row: usize| {
        let mut bytes = bytes_of(row);
        bytes.truncate(16);
        (bytes[6], bytes[8]) = ((bytes[6] & 0x0f) | (version << 4), (bytes[8] & 0x3f) | 0x80);
        bytes
    };
    let uuids = (0..columns[0].len()).map(|row| all_valid(columns, row).then(|| uuid(row)));
    Ok(Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(uuids, 16)?))
}

fn binaries(columns: &[ArrayRef], value: impl Fn(usize) -> Result<Vec<u8>>) -> Result<ArrayRef> {
    let values = (0..columns[0].len()).map(|row| all_valid(columns, row).then(|| value(row)).transpose());
    Ok(Arc::new(values.collect::<Result<BinaryArray>>()?))
}

fn bytes_at(column: &ArrayRef, row: usize) -> &[u8] {
    column.as_binary_opt::<i32>().map_or_else(|| strings_of(column).value(row).as_bytes(), |bytes| bytes.value(row))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct RandomBytes(Signature);

impl ScalarUDFImpl for RandomBytes {
    fn name(&self) -> &'static str {
        "gen_random_bytes"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Binary)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let lengths = [args.args[0].to_array(args.number_rows)?];
        let random = |row: usize| {
            let length = usize::try_from(lengths[0].as_primitive::<Int32Type>().value(row)).ok();
            let length = length.filter(|length| (1..=RANDOM_BYTES_MAX).contains(length));
            let mut bytes =
                vec![
                    0;
                    length
                        .ok_or_else(|| function_error(EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, "Length not in range"))?
                ];
            SystemRandom::new()
                .fill(&mut bytes)
                .map_err(|_| function_error(SYSTEM_ERROR, "the system gives no random bytes"))?;
            Ok(bytes)
        };
        binaries(&lengths, random).map(ColumnarValue::Array)
    }
}
