//! Tables that decode a code. Pages of similar columns have the same few codes, so each thread caches the tables that
//! it used last. One block of a page then costs no more than that block to read.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{HuffmanCode, LENGTH_MAX, WINDOW};
use crate::segment::encoding::{DecodeFailure, DecodeInput};

/// Most symbols of one look-up in the wide table.
pub const WIDE_SYMBOLS: usize = 7;
/// Making the wide table takes as long as decoding this many symbols without it.
const WIDE_WANTED_MIN: usize = 6 * 1024;
/// Most codes whose tables a thread caches; tables take 20 KiB.
const CACHED_CODES_MAX: usize = 64;

/// Maps the next 11 bits of a stream to the symbols that they begin with.
pub type NarrowDecodeTable = [u16; WINDOW];
pub type WideDecodeTable = [u64; WINDOW];

/// A code's tables.
pub struct DecodeTables {
    /// Symbol (low byte) and length of its code, for each window.
    pub narrow: Box<NarrowDecodeTable>,
    wide: OnceCell<Box<WideDecodeTable>>,
    /// Number of symbols that were decoded, or will be, with these tables.
    wanted: Cell<usize>,
}

impl DecodeTables {
    /// Reads a code, and takes its tables from the cache or makes them. `wanted` symbols are going to be decoded with
    /// them.
    pub fn read(input: &mut DecodeInput<'_>, wanted: usize) -> Result<Rc<Self>, DecodeFailure> {
        let description = Description::read(input)?;
        let tables = KEPT_TABLES.with_borrow_mut(|kept| kept.get(description))?;
        tables.wanted.set(tables.wanted.get().saturating_add(wanted));
        Ok(tables)
    }

    /// The wide table, made only once it pays. An entry has up to seven symbols (low bytes first), the length of their
    /// codes (bits 56..60) and their number (above).
    pub fn wide(&self) -> Option<&WideDecodeTable> {
        let is_worth_it = self.wide.get().is_some() || self.wanted.get() >= WIDE_WANTED_MIN;
        is_worth_it.then(|| &**self.wide.get_or_init(|| widened(&self.narrow)))
    }

    fn of(description: Description<'_>) -> Result<Self, DecodeFailure> {
        let narrow = narrow(&description.code(), description.first)?;
        Ok(Self { narrow, wide: OnceCell::new(), wanted: Cell::new(0) })
    }
}

thread_local! {
    static KEPT_TABLES: RefCell<DecodeTableCache> = RefCell::default();
}

/// Cached tables, the last used ones first.
#[derive(Default)]
struct DecodeTableCache(VecDeque<CachedTables>);

struct CachedTables {
    hash: u64,
    first: u8,
    last: u8,
    nibbles: Box<[u8]>,
    tables: Rc<DecodeTables>,
}

impl DecodeTableCache {
    fn get(&mut self, description: Description<'_>) -> Result<Rc<DecodeTables>, DecodeFailure> {
        let Description { first, last, nibbles } = description;
        let hash = xxh3_64_with_seed(nibbles, u64::from_le_bytes([first, last, 0, 0, 0, 0, 0, 0]));
        let is_it = |kept: &CachedTables| {
            kept.hash == hash && (kept.first, kept.last, &*kept.nibbles) == (first, last, nibbles)
        };
        let known = self.0.iter().position(is_it).and_then(|at| self.0.remove(at));
        let kept = match known {
            Some(kept) => kept,
            None => {
                let tables = Rc::new(DecodeTables::of(description)?);
                CachedTables { hash, first, last, nibbles: nibbles.into(), tables }
            }
        };
        let tables = Rc::clone(&kept.tables);
        self.0.truncate(CACHED_CODES_MAX - 1);
        self.0.push_front(kept);
        Ok(tables)
    }
}

/// A code as a page stores it: least and greatest symbol, and half a byte for each symbol of this range.
#[derive(Clone, Copy)]
struct Description<'a> {
    first: u8,
    last: u8,
    nibbles: &'a [u8],
}

impl<'a> Description<'a> {
    fn read(input: &mut DecodeInput<'a>) -> Result<Self, DecodeFailure> {
        let [first, last] = input.array()?;
        let count = usize::from(last.checked_sub(first).ok_or(DecodeFailure("a code has no symbols"))?) + 1;
        Ok(Self { first, last, nibbles: input.take(count.div_ceil(2))? })
    }

    fn code(&self) -> HuffmanCode {
        let mut code = HuffmanCode { lengths: [0; 256] };
        for (at, length) in code.lengths[usize::from(self.first)..=usize::from(self.last)].iter_mut().enumerate() {
            *length = self.nibbles[at / 2] >> (at % 2 * 4) & 0xf;
        }
        code
    }
}

/// The narrow table. `only` is the symbol of a code without bits.
fn narrow(code: &HuffmanCode, only: u8) -> Result<Box<NarrowDecodeTable>, DecodeFailure> {
    if code.lengths.iter().all(|length| *length == 0) {
        return Ok(Box::new([u16::from(only); WINDOW]));
    }
    let share = |length: &u8| if *length == 0 { 0 } else { WINDOW.checked_shr(u32::from(*length)).unwrap_or(0) };
    let is_too_long = code.lengths.iter().any(|length| u32::from(*length) > LENGTH_MAX);
    if is_too_long || code.lengths.iter().map(share).sum::<usize>() != WINDOW {
        return Err(DecodeFailure("the lengths of a code do not fit together"));
    }
    let codes = code.codes();
    let symbols: Vec<usize> = (0..256).filter(|symbol| code.lengths[*symbol] > 0).collect();
    let mut table = Box::new([0u16; WINDOW]);
    for length in 1..=LENGTH_MAX {
        // A window with one more bit begins with the same symbol as before, unless it is itself a code of the new
        // length.
        let half = 1 << (length - 1);
        table.copy_within(..half, half);
        for symbol in symbols.iter().filter(|symbol| u32::from(code.lengths[**symbol]) == length) {
            table[usize::from(codes[*symbol])] = *symbol as u16 | (length as u16) << 8;
        }
    }
    Ok(table)
}

/// A one in each byte.
const ONES: u64 = 0x01_01_01_01_01_01_01_01;

/// The wide table. After a window's first symbol come the symbols of the remaining bits, as far as these are known:
/// bits beyond the window count as zeros there.
fn widened(narrow: &NarrowDecodeTable) -> Box<WideDecodeTable> {
    let mut table = Box::new([0u64; WINDOW]);
    // For each window, the bits used by its first symbol, by its first two and so on, one byte each.
    let mut ends = Box::new([0u64; WINDOW]);
    for window in 0..WINDOW {
        let [symbol, bits] = narrow[window].to_le_bytes();
        let rest = window >> bits;
        let (symbols, used) = if rest == window {
            // The rest is zeros only, or the code has no bits: the same symbol repeats.
            let each = u64::from(bits) * ONES;
            (u64::from(symbol) * ONES, (0..8).fold(0u64, |sum, place| sum.wrapping_add(each << (8 * place))))
        } else {
            let of_rest = (ends[rest] << 8).wrapping_add(u64::from(bits) * ONES);
            (table[rest] << 8 | u64::from(symbol), of_rest)
        };
        ends[window] = used;
        // The numbers of used bits ascend, so the symbols that fit into 11 bits are the first ones.
        let fitting = (((0x80 | u64::from(LENGTH_MAX)) * ONES).wrapping_sub(used) & (0x80 * ONES)).count_ones();
        let count = fitting.min(WIDE_SYMBOLS as u32);
        let length = used >> (8 * (count - 1)) & 0xff;
        let kept = symbols & (u64::MAX >> (8 * (8 - count)));
        table[window] = kept | length << 56 | u64::from(count) << 60;
    }
    table
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn read(description: &[u8], wanted: usize) -> Result<Rc<DecodeTables>, DecodeFailure> {
        DecodeTables::read(&mut DecodeInput::new(description), wanted)
    }

    #[test]
    fn a_code_that_was_read_before_has_its_tables() {
        // Symbols 5 and 6 of one bit each; 5 to 7 of one and two bits.
        let (two, three) = ([5, 6, 0x11], [5, 7, 0x21, 0x2]);
        let first = read(&two, 1).unwrap();
        assert_eq!(first.narrow[..4], [0x105, 0x106, 0x105, 0x106]);
        assert!(first.wide().is_none());
        assert_eq!(read(&three, 1).unwrap().narrow[..4], [0x105, 0x206, 0x105, 0x207]);
        let again = read(&two, WIDE_WANTED_MIN).unwrap();
        assert!(Rc::ptr_eq(&first, &again));
        let wide = again.wide().unwrap();
        assert_eq!(wide[0b1111_0101], 7 << 60 | 7 << 56 | 0x06_06_06_05_06_05_06);
    }

    #[test]
    fn table_lookup_matches_stepwise_decoding() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for round in 0..100 {
            let mut counts = [0u32; 256];
            for _ in 0..random.random_range(1..3000) {
                counts[random.random::<f64>().powf(f64::from(round)).mul_add(255.0, 0.0) as usize] += 1;
            }
            let code = HuffmanCode::of(&counts).unwrap();
            let narrow = narrow(&code, 255).unwrap();
            for (window, entry) in widened(&narrow).into_iter().enumerate() {
                let [symbols @ .., meta] = entry.to_le_bytes();
                let (mut used, mut count) = (0, 0);
                while count < WIDE_SYMBOLS {
                    let [symbol, bits] = narrow[window >> used].to_le_bytes();
                    if used + u32::from(bits) > LENGTH_MAX {
                        break;
                    }
                    assert_eq!(symbols[count], symbol, "symbol {count} of {window:#b}");
                    used += u32::from(bits);
                    count += 1;
                }
                assert_eq!((u32::from(meta & 0xf), usize::from(meta >> 4)), (used, count), "{window:#b}");
            }
        }
    }

    #[test]
    fn an_invalid_code_is_always_rejected() {
        for description in [&[5, 4, 0][..], &[5], &[5, 6], &[5, 6, 0x12], &[0, 1, 0xcc]] {
            assert!(read(description, 1).is_err() && read(description, 1).is_err());
        }
    }
}
