//! A condition that drops most rows whose key a join's other side does not have, and never one whose key it has.
//! Integers and times that lie close together get one bit each. All other keys go into a Bloom filter.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, UInt64Array};
use arrow::compute::{cast, max, min};
use arrow::datatypes::Int32Type;
use arrow::datatypes::{DataType, Decimal128Type, Field, Int64Type, Schema, UInt64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::lit;
use meridian_proto::rows::{bits_of, map_values};
use xxhash_rust::xxh3::xxh3_64;

use crate::bitmap_probe::probe_bitmap;
use crate::join::{JoinExprRef, column};

/// Bits of a Bloom filter for each key. With three bits set in one word, about 1 % of other keys pass.
const BITS_PER_KEY: usize = 16;
/// Span of keys up to which each gets a bit of its own, however few they are: 128 KiB.
const SPAN_MIN: u64 = 1 << 20;
/// Span up to which sparse keys do too: 1 MiB stays in the processor's cache, and a test takes a third of the time.
const CACHED_SPAN_MAX: u64 = 8 << 20;

pub(crate) static MAY_BE_KEY: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Arc::new(ScalarUDF::from(MayBeKey { signature: Signature::any(3, Volatility::Immutable) })));

#[derive(Clone, Debug)]
pub struct KeyFilter {
    /// The bits, as a list of words. A list is shared when a literal is evaluated, whereas bytes are copied.
    words: ScalarValue,
    /// The key of the first bit; `None` for a Bloom filter.
    first: Option<i64>,
    keys: usize,
}

impl KeyFilter {
    /// Whether keys of this type are equal exactly if their bytes are.
    #[must_use]
    pub fn takes(data_type: &DataType) -> bool {
        use DataType::{Binary, Decimal128, FixedSizeBinary, Utf8};
        is_counted(data_type) || matches!(data_type, Binary | Decimal128(..) | FixedSizeBinary(_) | Utf8)
    }

    pub fn try_new(keys: &ArrayRef) -> Result<Self> {
        let numbers = numbers_of(keys)?;
        let bloom_bits = (keys.len() * BITS_PER_KEY).next_power_of_two().max(64) as u64;
        let ends = min(&numbers).zip(max(&numbers)).filter(|_| is_counted(keys.data_type()));
        let span_max = (32 * bloom_bits).clamp(SPAN_MIN, CACHED_SPAN_MAX).max(4 * bloom_bits);
        let ends = ends.filter(|(first, last)| last.abs_diff(*first) < span_max);
        let bits = ends.map_or(bloom_bits, |(first, last)| last.abs_diff(first) + 1);
        let (mut words, first) = (vec![0_u64; bits.div_ceil(64) as usize], ends.map(|(first, _)| first));
        for number in numbers.iter().flatten() {
            let (word, mask) = first.map_or_else(|| bloom_place(number, words.len()), |first| place(number, first));
            words[word] |= mask;
        }
        let bits: usize = words.iter().map(|word| word.count_ones() as usize).sum();
        let words = SingleRowListArrayBuilder::new(Arc::new(UInt64Array::from(words))).build_list_scalar();
        Ok(Self { words, first, keys: if first.is_some() { bits } else { bits / 3 } })
    }

    /// About the number of distinct keys.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// The condition on a column of the keys' type.
    #[must_use]
    pub fn condition(&self, schema: &Schema, position: usize) -> JoinExprRef {
        let arguments = vec![column(schema, position), lit(self.words.clone()), lit(ScalarValue::Int64(self.first))];
        let (name, result) = (MAY_BE_KEY.name(), Arc::new(Field::new(MAY_BE_KEY.name(), DataType::Boolean, true)));
        Arc::new(ScalarFunctionExpr::new(name, Arc::clone(&MAY_BE_KEY), arguments, result, Arc::default()))
    }

    /// The key that an expression tests, if it is such a condition.
    #[must_use]
    pub fn key_of(expr: &JoinExprRef) -> Option<&JoinExprRef> {
        expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.fun() == MAY_BE_KEY.as_ref())?.args().first()
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct MayBeKey {
    signature: Signature,
}

impl ScalarUDFImpl for MayBeKey {
    fn name(&self) -> &'static str {
        "may_be_key"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        use ColumnarValue::Scalar;
        let [keys, Scalar(ScalarValue::List(words)), Scalar(ScalarValue::Int64(first))] = args.args.as_slice() else {
            return internal_err!("a filter of keys without its bits");
        };
        let Some(words) = words.values().as_primitive_opt::<UInt64Type>().map(|words| &words.values()[..]) else {
            return internal_err!("a filter of keys without its bits");
        };
        let keys = keys.to_array(args.number_rows)?;
        let has = move |(word, mask): (usize, u64)| words.get(word).copied().unwrap_or(0) & mask == mask;
        let position = |key: i64, first: i64| u32::try_from(key.wrapping_sub(first)).unwrap_or(u32::MAX);
        let span = 64 * words.len() as i64;
        let found = match (*first, keys.as_primitive_opt::<Int32Type>()) {
            (Some(first), _) if span > i32::MAX.into() => {
                bits_of(numbers_of(&keys)?.values(), move |key| has(place(key, first)))
            }
            // A key below the first one wraps around to a position beyond the last one.
            (Some(first), Some(keys)) if (i64::from(i32::MIN)..i64::from(i32::MAX) - span).contains(&first) => {
                probe_bitmap(words, &map_values(keys.values(), move |key| key.wrapping_sub(first as i32) as u32))
            }
            (Some(first), _) => {
                probe_bitmap(words, &map_values(numbers_of(&keys)?.values(), move |key| position(key, first)))
            }
            (None, _) => bits_of(numbers_of(&keys)?.values(), move |key| has(bloom_place(key, words.len()))),
        };
        Ok(ColumnarValue::Array(Arc::new(BooleanArray::new(found, keys.logical_nulls()))))
    }
}

fn is_counted(data_type: &DataType) -> bool {
    use DataType::{Date32, Int16, Int32, Int64, Time64, Timestamp};
    matches!(data_type, Date32 | Int16 | Int32 | Int64 | Time64(_) | Timestamp(..))
}

/// A number for each key, which is the same on all nodes: the key itself, or its hash.
fn numbers_of(keys: &ArrayRef) -> Result<Int64Array> {
    let hashed = |bytes: Option<&[u8]>| bytes.map(|bytes| xxh3_64(bytes) as i64);
    Ok(match keys.data_type() {
        DataType::Utf8 => keys.as_string::<i32>().iter().map(|text| hashed(text.map(str::as_bytes))).collect(),
        DataType::Binary => keys.as_binary::<i32>().iter().map(hashed).collect(),
        DataType::FixedSizeBinary(_) => keys.as_fixed_size_binary().iter().map(hashed).collect(),
        DataType::Decimal128(..) => keys.as_primitive::<Decimal128Type>().unary(|key| (key ^ (key >> 64)) as i64),
        other if is_counted(other) => cast(keys, &DataType::Int64)?.as_primitive::<Int64Type>().clone(),
        other => return internal_err!("a filter of keys of {other}"),
    })
}

/// The word and the bit of a key. Keys below `first` wrap around to words that do not exist.
fn place(key: i64, first: i64) -> (usize, u64) {
    let bit = key.wrapping_sub(first) as u64;
    ((bit / 64) as usize, 1 << (bit % 64))
}

fn bloom_place(key: i64, words: usize) -> (usize, u64) {
    let hash = mixed(key as u64);
    let word = ((hash >> 32) * words as u64) >> 32;
    (word as usize, (1 << (hash % 64)) | (1 << ((hash >> 6) % 64)) | (1 << ((hash >> 12) % 64)))
}

/// Spreads each bit of a number over all bits, as the last step of SplitMix64 does.
pub(crate) fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use arrow::array::{RecordBatch, StringArray};

    use super::*;

    fn passing(keys: &ArrayRef, tried: ArrayRef) -> usize {
        let batch = RecordBatch::try_from_iter([("key", tried)]).unwrap();
        let condition = KeyFilter::try_new(keys).unwrap().condition(batch.schema_ref(), 0);
        condition.evaluate(&batch).unwrap().into_array(batch.num_rows()).unwrap().as_boolean().true_count()
    }

    fn numbers(values: impl IntoIterator<Item = i64>) -> ArrayRef {
        Arc::new(Int64Array::from_iter_values(values))
    }

    #[test]
    fn near_numbers_pass_exactly() {
        let keys = numbers((-500..500).map(|key| key * 3));
        assert_eq!(passing(&keys, numbers((-5000..5000).chain([i64::MIN, i64::MAX]))), 1000);
        assert_eq!(passing(&numbers([i64::MAX]), numbers([i64::MIN, -1, 0, i64::MAX])), 1);
    }

    #[test]
    fn all_keys_and_few_others_pass_a_bloom_filter() {
        let far = |from: i64| numbers((from..from + 10_000).map(|key| key << 40));
        let texts = |from: i64| -> ArrayRef {
            Arc::new(StringArray::from_iter_values((from..from + 10_000).map(|key| format!("host-{key}"))))
        };
        for (keys, others) in [(far(-5000), far(5000)), (texts(0), texts(10_000))] {
            assert_eq!(passing(&keys, Arc::clone(&keys)), 10_000);
            assert!(passing(&keys, others) < 200);
        }
    }
}
