//! Counts the objects that are open at a place of a jsonb's text, 64 bytes at a time. Each kind of mark becomes a word
//! of bits (Langdale and Lemire, "Parsing Gigabytes of JSON per Second", 2019).

use std::ops::Range;

/// Bytes that are looked at together. A text must have at least so many.
pub(super) const BLOCK_BYTES: usize = 64;

/// The number of objects around a place that lies outside of all strings. Only the shorter side of the text is read.
/// `None` if that side has an escape, which may hide a quote.
pub(super) fn find_depth(text: &[u8], place: usize) -> Option<i64> {
    if place <= text.len() / 2 {
        count_opened(text, 0..place)
    } else {
        count_opened(text, place..text.len()).map(|opened| -opened)
    }
}

/// The objects that a part of the text opens, less those that it closes.
fn count_opened(text: &[u8], part: Range<usize>) -> Option<i64> {
    let mut opened = 0;
    let mut is_in_string = false;
    for start in part.clone().step_by(BLOCK_BYTES) {
        // The last block of the text overlaps the one before it.
        let loaded = start.min(text.len().checked_sub(BLOCK_BYTES)?);
        let block: &[u8; BLOCK_BYTES] = text[loaded..].first_chunk()?;
        let wanted = u64::MAX >> BLOCK_BYTES.saturating_sub(part.end - start);
        let find = |mark: u8| find_mark(block, mark) >> (start - loaded) & wanted;

        if find(b'\\') != 0 {
            return None;
        }
        let strings = fill_between(find(b'"')) ^ if is_in_string { u64::MAX } else { 0 };
        opened += i64::from((find(b'{') & !strings).count_ones()) - i64::from((find(b'}') & !strings).count_ones());
        is_in_string = strings >> 63 == 1;
    }
    Some(opened)
}

/// Sets the bits from each first bit of a pair up to its second.
#[inline(always)]
fn fill_between(mut bits: u64) -> u64 {
    for distance in [1, 2, 4, 8, 16, 32] {
        bits ^= bits << distance;
    }
    bits
}

/// A bit for each byte, which is set if the byte is this mark.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn find_mark(block: &[u8; BLOCK_BYTES], mark: u8) -> u64 {
    use std::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_set1_epi8};

    let mut bits = 0;
    for (at, sixteen) in block.as_chunks::<16>().0.iter().enumerate() {
        // SAFETY: every x86-64 processor has SSE2, and the load of these 16 bytes needs no alignment.
        let found = unsafe {
            _mm_movemask_epi8(_mm_cmpeq_epi8(_mm_loadu_si128(sixteen.as_ptr().cast()), _mm_set1_epi8(mark as i8)))
        };
        bits |= u64::from(found.cast_unsigned()) << (16 * at);
    }
    bits
}

/// A bit for each byte, which is set if the byte is this mark.
#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
fn find_mark(block: &[u8; BLOCK_BYTES], mark: u8) -> u64 {
    // The product gathers the lowest bits of eight bytes in its highest byte.
    let gather = |eight: &[u8; 8]| u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    let found = block.map(|byte| u8::from(byte == mark));
    found.as_chunks::<8>().0.iter().rfold(0, |bits, eight| bits << 8 | gather(eight))
}
