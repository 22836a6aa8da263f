//! Integers in blocks of 1024. Each block has offsets from a base, or deltas from the value before, whichever is
//! smaller, bit-packed at the cheapest width. The few values that need more bits are stored separately (PFOR, ICDE
//! 2006), so that the jump between two series does not widen its block.
//!
//! Layout: "Packed" in `docs/internals/format/segment.md`.

use std::cell::RefCell;
use std::ops::Range;

use super::bitpack::{self, BLOCK, bit_length, packed_bytes, tight_bytes};
use super::selection::{PageSelection, append};
use super::{DecodeFailure, DecodeInput, check_decoded_bytes};

const DELTA_BIT: u8 = 0x80;
const TIGHT: u8 = 1;
const HEADER_BYTES: usize = 12;
const FIRST_BYTES: usize = 8;
const EXCEPTION_BYTES: usize = 10;
/// Size of the sample that finds a base which outliers do not spoil.
const SAMPLE: usize = 64;

/// How each block will be written, and the size of all blocks.
#[derive(Debug, Default)]
pub struct PackedPlan {
    blocks: Vec<BlockFit>,
    pub bytes: usize,
}

/// Base and width of one block.
#[derive(Clone, Copy, Debug)]
struct BlockFit {
    delta: bool,
    base: i64,
    width: u32,
    bytes: usize,
}

/// Decides how to write every block, from all of its values.
pub fn estimate(values: &[i64]) -> PackedPlan {
    let mut plan = PackedPlan { blocks: Vec::with_capacity(values.len().div_ceil(BLOCK)), bytes: 0 };
    let mut deltas = [0i64; BLOCK];
    for block in values.chunks(BLOCK) {
        let offsets = fit(block, block.len());
        let deltas = &mut deltas[..block.len() - 1];
        for (delta, pair) in deltas.iter_mut().zip(block.windows(2)) {
            *delta = pair[1].wrapping_sub(pair[0]);
        }
        let mut best = offsets;
        if offsets.width > 0 {
            let fitted = fit(deltas, block.len());
            if fitted.bytes + FIRST_BYTES < offsets.bytes {
                best = BlockFit { delta: true, bytes: fitted.bytes + FIRST_BYTES, ..fitted };
            }
        }
        plan.bytes += best.bytes;
        plan.blocks.push(best);
    }
    plan
}

/// The cheapest base and width for values that are offsets, in a block of `rows` rows.
fn fit(values: &[i64], rows: usize) -> BlockFit {
    let (min, max) = values.iter().fold((i64::MAX, i64::MIN), |(min, max), value| (min.min(*value), max.max(*value)));
    if values.is_empty() || min == max {
        let base = if values.is_empty() { 0 } else { min };
        return BlockFit { delta: false, base, width: 0, bytes: HEADER_BYTES };
    }
    let width = bit_length(max.wrapping_sub(min) as u64);
    let whole = BlockFit { delta: false, base: min, width, bytes: HEADER_BYTES + tight_bytes(width, rows) };
    let (low, high) = bulk(values, min);
    // Exceptions are tried only if they may save two bits a value, which are 256 bytes of a whole block.
    if bit_length(high.wrapping_sub(low) as u64) + 2 > width {
        return whole;
    }
    let apart = fit_with_exceptions(values, low, rows);
    if apart.bytes < whole.bytes { apart } else { whole }
}

/// Range of most of the values: the median of a sample, plus and minus twice the range of its middle three quarters. Of
/// a normal distribution, one value in 100,000 lies outside.
fn bulk(values: &[i64], min: i64) -> (i64, i64) {
    let mut sample = [0i64; SAMPLE];
    for (i, slot) in sample.iter_mut().enumerate() {
        *slot = values[i * values.len() / SAMPLE];
    }
    sample.sort_unstable();
    let spread = sample[SAMPLE * 7 / 8].saturating_sub(sample[SAMPLE / 8]).saturating_mul(2);
    let median = sample[SAMPLE / 2];
    (median.saturating_sub(spread).max(min), median.saturating_add(spread))
}

/// The width at which packed bits and exceptions together take the fewest bytes.
fn fit_with_exceptions(values: &[i64], base: i64, rows: usize) -> BlockFit {
    let mut counts = [0usize; 65];
    for value in values {
        counts[bit_length(value.wrapping_sub(base) as u64) as usize] += 1;
    }
    let mut best = (usize::MAX, 64);
    let mut exceptions = 0;
    for width in (0..=64u32).rev() {
        let bytes = HEADER_BYTES + tight_bytes(width, rows) + exceptions * EXCEPTION_BYTES;
        if bytes < best.0 {
            best = (bytes, width);
        }
        exceptions += counts[width as usize];
    }
    BlockFit { delta: false, base, width: best.1, bytes: best.0 }
}

/// Appends the values as their plan says.
pub fn encode(values: &[i64], plan: &PackedPlan, out: &mut Vec<u8>) {
    out.reserve(plan.bytes);
    let mut offsets = [0u64; BLOCK];
    for (block, fit) in values.chunks(BLOCK).zip(&plan.blocks) {
        encode_block(block, fit, &mut offsets, out);
    }
}

fn encode_block(block: &[i64], fit: &BlockFit, offsets: &mut [u64; BLOCK], out: &mut Vec<u8>) {
    let base = fit.base;
    if fit.delta {
        offsets[0] = 0;
        for (offset, pair) in offsets[1..].iter_mut().zip(block.windows(2)) {
            *offset = pair[1].wrapping_sub(pair[0]).wrapping_sub(base) as u64;
        }
    } else {
        for (offset, value) in offsets.iter_mut().zip(block) {
            *offset = value.wrapping_sub(base) as u64;
        }
    }
    let offsets = &offsets[..block.len()];

    let (mut rows, mut wide) = (Vec::new(), Vec::new());
    let all = offsets.iter().fold(0, |all, offset| all | offset);
    if bit_length(all) > fit.width {
        for (row, offset) in (0u16..).zip(offsets.iter()).filter(|(_, offset)| bit_length(**offset) > fit.width) {
            rows.extend_from_slice(&row.to_le_bytes());
            wide.extend_from_slice(&offset.to_le_bytes());
        }
    }
    out.push(fit.width as u8 | if fit.delta { DELTA_BIT } else { 0 });
    out.push(if block.len() < BLOCK { TIGHT } else { 0 });
    out.extend_from_slice(&((rows.len() / 2) as u16).to_le_bytes());
    out.extend_from_slice(&base.to_le_bytes());
    if fit.delta {
        out.extend_from_slice(&block[0].to_le_bytes());
    }
    bitpack::pack_tight(offsets, fit.width, out);
    out.extend_from_slice(&rows);
    out.extend_from_slice(&wide);
}

/// Decodes the wanted rows of a page of integers, each passed through `convert`.
pub fn decode<T: Copy + Default>(
    input: &mut DecodeInput<'_>,
    selection: &PageSelection<'_>,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<Vec<T>, DecodeFailure> {
    check_decoded_bytes(selection.count(), size_of::<T>())?;
    let mut values = Vec::with_capacity(selection.count());
    SCRATCH.with_borrow_mut(|block| {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") {
            // SAFETY: the processor has AVX2, as checked just above.
            return unsafe { decode_into_avx2(input, selection, block, &mut values, convert) };
        }
        decode_into(input, selection, block, &mut values, convert)
    })?;
    Ok(values)
}

thread_local! {
    /// Buffer for the block that is being decoded. Kept between calls, since clearing it takes as long as decoding a
    /// short block.
    static SCRATCH: RefCell<[u64; BLOCK]> = const { RefCell::new([0; BLOCK]) };
}

/// Decodes `rows` integers, each passed through `convert`.
pub fn decode_all<T: Copy + Default>(
    input: &mut DecodeInput<'_>,
    rows: usize,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<Vec<T>, DecodeFailure> {
    decode(input, &PageSelection::new(rows, std::slice::from_ref(&(0..rows))), convert)
}

/// The same code as [`decode_into`], compiled for AVX2: twice as fast as with the baseline's SSE2.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn decode_into_avx2<T: Copy>(
    input: &mut DecodeInput<'_>,
    selection: &PageSelection<'_>,
    block: &mut [u64; BLOCK],
    values: &mut Vec<T>,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<(), DecodeFailure> {
    decode_into(input, selection, block, values, convert)
}

#[inline(always)]
fn decode_into<T: Copy>(
    input: &mut DecodeInput<'_>,
    selection: &PageSelection<'_>,
    block: &mut [u64; BLOCK],
    values: &mut Vec<T>,
    convert: impl Fn(i64) -> T + Copy,
) -> Result<(), DecodeFailure> {
    let mut next = 0;
    for wanted in selection.blocks(BLOCK) {
        skip_blocks(input, next..wanted.block, selection.rows())?;
        next = wanted.block + 1;
        Head::read(input, wanted.rows)?.decode(input, wanted.rows, block)?;
        for part in wanted.parts() {
            append(values, &block[part], move |value| convert(value as i64));
        }
    }
    skip_blocks(input, next..selection.rows().div_ceil(BLOCK), selection.rows())
}

fn skip_blocks(input: &mut DecodeInput<'_>, blocks: Range<usize>, rows: usize) -> Result<(), DecodeFailure> {
    for block in blocks {
        let head = Head::read(input, BLOCK.min(rows - block * BLOCK))?;
        input.take(head.packed_bytes + head.exceptions * EXCEPTION_BYTES)?;
    }
    Ok(())
}

/// Header of a block, before its bits.
struct Head {
    width: u32,
    is_tight: bool,
    packed_bytes: usize,
    exceptions: usize,
    base: u64,
    /// First value, if the block has deltas.
    first: Option<u64>,
}

impl Head {
    #[inline(always)]
    fn read(input: &mut DecodeInput<'_>, rows: usize) -> Result<Self, DecodeFailure> {
        let [head, tight] = input.array()?;
        let (width, delta) = (u32::from(head & !DELTA_BIT), head & DELTA_BIT != 0);
        let is_tight = rows < BLOCK;
        if width > 64 || tight != u8::from(is_tight) * TIGHT {
            return Err(DecodeFailure("a block of packed integers has an impossible header"));
        }
        let exceptions = usize::from(input.u16()?);
        if exceptions > BLOCK {
            return Err(DecodeFailure("a block of packed integers has more exceptions than rows"));
        }
        let base = input.i64()? as u64;
        let first = if delta { Some(input.i64()? as u64) } else { None };
        let packed_bytes = if is_tight { tight_bytes(width, rows) } else { packed_bytes(width) };
        Ok(Self { width, is_tight, packed_bytes, exceptions, base, first })
    }

    #[inline(always)]
    fn decode(&self, input: &mut DecodeInput<'_>, rows: usize, block: &mut [u64; BLOCK]) -> Result<(), DecodeFailure> {
        let packed = input.take(self.packed_bytes)?;
        if self.is_tight {
            bitpack::unpack_tight(packed, self.width, self.base, block, rows);
        } else {
            bitpack::unpack(packed, self.width, self.base, block);
        }
        let positions = input.take(self.exceptions * 2)?;
        let wide = input.take(self.exceptions * 8)?;
        for (position, offset) in positions.as_chunks::<2>().0.iter().zip(wide.as_chunks::<8>().0) {
            let slot = block.get_mut(usize::from(u16::from_le_bytes(*position)));
            let slot = slot.ok_or(DecodeFailure("an exception lies outside its block"))?;
            *slot = u64::from_le_bytes(*offset).wrapping_add(self.base);
        }
        if let Some(first) = self.first {
            block[0] = first;
            sum_up(&mut block[..rows]);
        }
        Ok(())
    }
}

#[inline(always)]
fn sum_up(block: &mut [u64]) {
    let mut sum = 0u64;
    for value in block {
        sum = sum.wrapping_add(*value);
        *value = sum;
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn check(values: &[i64]) -> usize {
        let plan = estimate(values);
        let mut bytes = Vec::new();
        encode(values, &plan, &mut bytes);
        assert_eq!(bytes.len(), plan.bytes, "the estimate is exact");
        let mut input = DecodeInput::new(&bytes);
        assert_eq!(decode_all(&mut input, values.len(), |v| v).unwrap(), values);
        input.finish().unwrap();
        bytes.len()
    }

    #[test]
    fn regular_timestamps_take_twenty_bytes_a_block() {
        let values: Vec<i64> = (0..4096).map(|i| 1_700_000_000_000_000 + i * 10_000_000).collect();
        assert_eq!(check(&values), 4 * (HEADER_BYTES + FIRST_BYTES));
    }

    #[test]
    fn a_jump_between_series_does_not_widen_its_block() {
        let values: Vec<i64> = (0..1024).map(|i| 1_700_000_000_000_000 + (i % 400) * 10_000_000).collect();
        assert_eq!(check(&values), HEADER_BYTES + FIRST_BYTES + 2 * EXCEPTION_BYTES);
    }

    #[test]
    fn extreme_and_random_values_round_trip() {
        check(&[]);
        check(&[i64::MIN]);
        check(&[i64::MIN, i64::MAX, 0, -1, 1, i64::MAX, i64::MIN]);
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(2);
        for round in 0..200 {
            let rows = random.random_range(1..3000);
            let shift = random.random_range(0..64);
            let outliers = random.random_range(0..20u32);
            let values: Vec<i64> = (0..rows)
                .map(|i| {
                    let noise = random.random::<i64>() >> shift;
                    if random.random_ratio(outliers, 200) { random.random() } else { noise.wrapping_add(i * round) }
                })
                .collect();
            check(&values);
        }
    }

    #[test]
    fn any_bytes_decode_or_are_rejected() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(3);
        for _ in 0..2000 {
            let bytes: Vec<u8> = (0..random.random_range(0..400)).map(|_| random.random::<u8>() & 0x83).collect();
            let _ = decode_all(&mut DecodeInput::new(&bytes), 1500, |v| v);
        }
    }
}
