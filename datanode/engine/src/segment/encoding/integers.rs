//! Chooses the encoding of integers, in one place for all. Used for columns of integers and within other encodings,
//! where one byte, the [`PageEncoding`]'s number, comes first.

use super::huffman::RecentCodes;
use super::plain::FixedWidth;
use super::selection::PageSelection;
use super::{DecodeFailure, DecodeInput, PageEncoding, binned, constant, packed, runs};

/// Binned integers are read more slowly than packed ones. So they must save 1 / 10 of the bytes, or two bits a value if
/// that is less.
const BINNED_SAVES_PART: usize = 10;
/// Values for which a saving of one byte is enough in any case: two bits a value.
const BINNED_SAVES_VALUES: usize = 4;
/// Packed values that take at most 1 / 8 of a byte each are small enough, and are read faster than binned ones.
const SMALL_PART: usize = 8;

/// The encoding that was chosen.
#[derive(Debug)]
pub enum IntegerPlan {
    Constant,
    Runs(runs::RunLengthPlan),
    Packed(packed::PackedPlan),
    Binned(binned::BinnedPlan),
}

impl IntegerPlan {
    pub fn encoding(&self) -> PageEncoding {
        match self {
            Self::Constant => PageEncoding::Constant,
            Self::Runs(_) => PageEncoding::Runs,
            Self::Packed(_) => PageEncoding::Packed,
            Self::Binned(_) => PageEncoding::Binned,
        }
    }

    /// Exact size, except for binned integers.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Constant => size_of::<i64>(),
            Self::Runs(plan) => plan.bytes,
            Self::Packed(plan) => plan.bytes,
            Self::Binned(plan) => plan.bytes,
        }
    }
}

/// The smallest encoding, or one that is nearly as small and is read faster.
pub fn estimate(values: &[i64]) -> IntegerPlan {
    if constant::estimate(values, |a, b| a == b).is_some() {
        return IntegerPlan::Constant;
    }
    let runs = runs::estimate(values);
    let packed = packed::estimate(values);
    if let Some(runs) = runs
        && runs.bytes < packed.bytes
    {
        return IntegerPlan::Runs(runs);
    }
    if packed.bytes <= values.len() / SMALL_PART {
        return IntegerPlan::Packed(packed);
    }
    let binned_max = packed.bytes - (packed.bytes / BINNED_SAVES_PART).min(values.len() / BINNED_SAVES_VALUES);
    match binned::estimate(values) {
        Some(binned) if binned.bytes < binned_max => IntegerPlan::Binned(binned),
        _ => IntegerPlan::Packed(packed),
    }
}

/// Appends the values as their plan says.
pub fn encode(values: &[i64], plan: &IntegerPlan, known: &mut RecentCodes, out: &mut Vec<u8>) {
    match plan {
        IntegerPlan::Constant => constant::encode(values[0], out),
        IntegerPlan::Runs(plan) => runs::encode(plan, out),
        IntegerPlan::Packed(plan) => packed::encode(values, plan, out),
        IntegerPlan::Binned(plan) => binned::encode(values, plan, known, out),
    }
}

/// Decodes the wanted rows of a page of integers, each passed through `convert`.
pub fn decode<T: Copy + Default>(
    encoding: PageEncoding,
    input: &mut DecodeInput<'_>,
    selection: &PageSelection<'_>,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<Vec<T>, DecodeFailure> {
    match encoding {
        PageEncoding::Constant => {
            super::check_decoded_bytes(selection.count(), size_of::<T>())?;
            Ok(vec![convert(i64::read(input.take(i64::WIDTH_BYTES)?)); selection.count()])
        }
        PageEncoding::Runs => runs::decode(input, selection, convert),
        PageEncoding::Packed => packed::decode(input, selection, convert),
        PageEncoding::Binned => binned::decode(input, selection, convert),
        _ => Err(DecodeFailure("integers have an encoding of another kind")),
    }
}

/// Appends the encoding's number, then the values.
pub fn encode_nested(values: &[i64], plan: &IntegerPlan, known: &mut RecentCodes, out: &mut Vec<u8>) {
    out.push(plan.encoding().code());
    encode(values, plan, known, out);
}

/// Reads the encoding's number, then the values.
pub fn decode_nested<T: Copy + Default>(
    input: &mut DecodeInput<'_>,
    selection: &PageSelection<'_>,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<Vec<T>, DecodeFailure> {
    let encoding = nested_encoding(input)?;
    decode(encoding, input, selection, convert)
}

/// Reads the number of the encoding that comes before nested integers.
pub fn nested_encoding(input: &mut DecodeInput<'_>) -> Result<PageEncoding, DecodeFailure> {
    PageEncoding::from_code(input.u8()?).ok_or(DecodeFailure("integers have an unknown encoding"))
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn check(values: &[i64], expected: PageEncoding) {
        let plan = estimate(values);
        let mut bytes = Vec::new();
        encode_nested(values, &plan, &mut RecentCodes::default(), &mut bytes);
        let mut input = DecodeInput::new(&bytes);
        let all = 0..values.len();
        let selection = PageSelection::new(values.len(), std::slice::from_ref(&all));
        let back = decode_nested(&mut input, &selection, |v| v).unwrap();
        input.finish().unwrap();
        assert!(back == values);
        assert_eq!(plan.encoding(), expected);
    }

    #[test]
    fn each_kind_of_data_meets_its_encoding() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(6);
        check(&[7; 100], PageEncoding::Constant);
        check(&(0..10_000).map(|row| row / 300 * 7919 % 1000).collect::<Vec<i64>>(), PageEncoding::Runs);
        check(&(0..10_000).map(|row| row * 10_000_000).collect::<Vec<i64>>(), PageEncoding::Packed);
        let ones = |_| i64::from(random.random::<u16>().count_ones());
        check(&(0..10_000).map(ones).collect::<Vec<i64>>(), PageEncoding::Binned);
        let even = |_| random.random_range(0..1024);
        check(&(0..10_000).map(even).collect::<Vec<i64>>(), PageEncoding::Packed);
    }
}
