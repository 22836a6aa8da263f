//! A vector of numerics as 64-bit integers of one scale. Prices and amounts have that form, so their arithmetic and
//! their sums cost what those of integers cost.
//!
//! Only the loading of a value is done row by row. The steps after it have no branch and no table, so that several
//! values share each instruction.

use std::ops::Range;

use super::layout::{EXPONENT_MIN, TINY, ZERO};
use super::short::ShortNumeric;
use super::short_bytes::{ONES, WORD_PAIRS, halves_of, load_padded};

/// Rows that are converted together. A vector of long numbers is declined after so many.
const BLOCK_ROWS: usize = 128;
/// Bytes that are loaded from the start of a value: its head, a word of pairs, and four bytes at any of eight places.
const WINDOW_BYTES: usize = 11;
/// Stands for the scale of a value that has no such form.
const DECLINED: i16 = u8::MAX as i16;

pub struct ScaledNumerics {
    /// Each number times 10^`scale`.
    pub digits: Vec<i64>,
    /// The greatest scale of the numbers.
    pub scale: u8,
    /// The digits that each number shows behind its point; `None` if all show `scale`.
    pub own_scales: Option<Vec<u8>>,
}

/// The parts of some values, each in an array of its own.
struct Block {
    heads: [u8; BLOCK_ROWS],
    lengths: [u32; BLOCK_ROWS],
    /// The eight bytes after the head.
    words: [u64; BLOCK_ROWS],
    /// The last three bytes, below one that does not count. For a shorter value, its first bytes.
    tails: [u32; BLOCK_ROWS],
    /// Bits of the word beyond its pairs.
    spare_bits: [u8; BLOCK_ROWS],
    /// Bits of the pairs of zeros that the key has dropped at its end.
    dropped_bits: [u8; BLOCK_ROWS],
    scales: [u8; BLOCK_ROWS],
}

impl ScaledNumerics {
    /// Decodes the byte strings that `place` finds in a column. An empty one, as a NULL has, counts as 0. `None` unless
    /// all are finite, have at most eight pairs of digits, and fit 64 bits at their common scale.
    ///
    /// It is inlined, so that it uses the vector instructions that its caller may use.
    #[inline(always)]
    #[must_use]
    pub fn decode(column: &[u8], row_count: usize, place: impl Fn(usize) -> Range<usize>) -> Option<Self> {
        let mut digits = vec![0; row_count];
        let mut scales = Vec::with_capacity(row_count);
        let mut block = Block::new();
        for digits in digits.chunks_mut(BLOCK_ROWS) {
            let start = scales.len();
            for row in 0..digits.len().min(BLOCK_ROWS) {
                block.load(row, column, place(start + row));
            }
            block.find_scales()?;
            block.find_digits(digits)?;
            scales.extend_from_slice(&block.scales[..digits.len()]);
        }

        let (mut scale_min, mut scale_max) = (u8::MAX, 0);
        for scale in &scales {
            scale_min = scale_min.min(*scale);
            scale_max = scale_max.max(*scale);
        }
        if scale_min >= scale_max {
            return Some(Self { digits, scale: scale_max, own_scales: None });
        }

        align_digits(&mut digits, &scales, scale_max)?;
        Some(Self { digits, scale: scale_max, own_scales: Some(scales) })
    }
}

impl Block {
    #[inline(always)]
    fn new() -> Self {
        Self {
            heads: [0; BLOCK_ROWS],
            lengths: [0; BLOCK_ROWS],
            words: [0; BLOCK_ROWS],
            tails: [0; BLOCK_ROWS],
            spare_bits: [0; BLOCK_ROWS],
            dropped_bits: [0; BLOCK_ROWS],
            scales: [0; BLOCK_ROWS],
        }
    }

    #[inline(always)]
    fn load(&mut self, row: usize, column: &[u8], value: Range<usize>) {
        let padded;
        let window: &[u8; WINDOW_BYTES] = match column.get(value.start..).and_then(<[u8]>::first_chunk) {
            Some(window) => window,
            None => {
                padded = load_padded(column, value.start);
                &padded
            }
        };

        let length = value.end.wrapping_sub(value.start);
        let tail = length.saturating_sub(3) % 8;
        self.heads[row] = window[0];
        self.lengths[row] = length as u32;
        self.words[row] = window[1..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
        self.tails[row] = window[tail..].first_chunk().map_or(0, |tail| u32::from_le_bytes(*tail));
    }

    /// Finds the scales and the shifts; `None` if a row has no such form. Unused rows are empty, or have passed before.
    #[inline(always)]
    fn find_scales(&mut self) -> Option<()> {
        let mut scale_max = 0;
        for row in 0..BLOCK_ROWS {
            let length = self.lengths[row].min(u8::MAX.into()) as i16;
            let [third_last, second_last, last] = [0, 8, 16].map(|bit| (self.tails[row] >> bit) as u8);
            let mask = if self.heads[row] < ZERO { u8::MAX } else { 0 };
            let exponent = i16::from(self.heads[row] ^ mask) - i16::from(TINY + 1) + EXPONENT_MIN as i16;

            // The last byte either ends the key, or counts the zeros after it.
            let has_zeros = last != mask;
            let zeros = if has_zeros { i16::from(last) } else { 0 };
            let count = length - 2 - i16::from(has_zeros);
            let last_pair = if has_zeros { third_last } else { second_last } ^ mask;
            let ends_with_zero = u16::from(last_pair) % 10 == 1;

            let scale = (2 * (count - exponent) - i16::from(ends_with_zero)).max(0) + zeros;
            let dropped = ((scale + 1) >> 1) - (count - exponent);
            let is_short = (count > 0) & (length < WINDOW_BYTES as i16) & (count + dropped <= WORD_PAIRS as i16);
            let scale = if is_short { scale } else { DECLINED };

            let is_zero = (length == 0) | ((self.heads[row] == ZERO) & (length <= 2));
            let zero_scale = if length == 2 { i16::from(second_last) } else { 0 };
            let scale = if is_zero { zero_scale } else { scale };

            self.spare_bits[row] = if is_zero { u64::BITS as u8 } else { (8 * (WORD_PAIRS as i16 - count)) as u8 };
            self.dropped_bits[row] = (8 * dropped) as u8;
            self.scales[row] = scale as u8;
            scale_max = scale_max.max(scale);
        }
        (scale_max <= ShortNumeric::SCALE_MAX as i16).then_some(())
    }

    /// Converts the pairs of the first rows; `None` if a key has ended before its last pair, since it has many zeros.
    #[inline(always)]
    fn find_digits(&self, digits: &mut [i64]) -> Option<()> {
        let mut all_pairs = 0;
        for (row, digits) in (0..BLOCK_ROWS).zip(digits) {
            let mask = if self.heads[row] < ZERO { u64::MAX } else { 0 };
            let pairs = (self.words[row] ^ mask).wrapping_sub(ONES).unbounded_shl(self.spare_bits[row].into());
            all_pairs |= pairs;

            // An odd scale leaves out the last digit of the last pair. The product is a division by ten.
            let (high, low) = halves_of(pairs.unbounded_shr(self.dropped_bits[row].into()));
            let without_last = high * 10_000_000 + ((low * 0xcccc_cccd) >> 35);
            let size = if self.scales[row].is_multiple_of(2) { high * 100_000_000 + low } else { without_last };
            *digits = (size ^ mask).wrapping_sub(mask) as i64;
        }
        (all_pairs & (ONES << 7) == 0).then_some(())
    }
}

/// Brings all digits from their own scales to a common one; `None` if one does not fit.
fn align_digits(digits: &mut [i64], scales: &[u8], common: u8) -> Option<()> {
    let powers: [i64; 19] = std::array::from_fn(|exponent| 10_i64.pow(exponent as u32));
    for (digits, scale) in digits.iter_mut().zip(scales) {
        *digits = digits.checked_mul(*powers.get(usize::from(common - scale))?)?;
    }
    Some(())
}
