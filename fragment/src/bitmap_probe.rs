//! Tests many positions in a bitmap, eight at once where the processor can gather them.

use arrow::buffer::BooleanBuffer;
use meridian_proto::rows::bits_of;

/// The bit at each position. Those beyond the bitmap are not set.
pub(crate) fn probe_bitmap(words: &[u64], positions: &[u32]) -> BooleanBuffer {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && !words.is_empty() {
        // SAFETY: the processor has AVX2, as checked just above.
        return unsafe { probe_avx2(words, positions) };
    }
    bits_of(positions, |position| is_set(words, position))
}

fn is_set(words: &[u64], position: u32) -> bool {
    words.get(position as usize / 64).is_some_and(|word| word >> (position % 64) & 1 == 1)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn probe_avx2(words: &[u64], positions: &[u32]) -> BooleanBuffer {
    use std::arch::x86_64::{
        _mm256_and_si256, _mm256_andnot_si256, _mm256_castsi256_ps, _mm256_cmpeq_epi32, _mm256_i32gather_epi32,
        _mm256_loadu_si256, _mm256_min_epu32, _mm256_movemask_ps, _mm256_set1_epi32, _mm256_sllv_epi32,
        _mm256_srli_epi32,
    };

    assert!(!words.is_empty(), "a bitmap has a last bit");
    let last = _mm256_set1_epi32(u32::try_from(words.len() * 64 - 1).unwrap_or(u32::MAX) as i32);
    let (eights, rest) = positions.as_chunks::<8>();
    let mut bytes = vec![0_u8; eights.len() + 1];
    for (byte, eight) in bytes.iter_mut().zip(eights) {
        // SAFETY: eight positions are 32 bytes, and this load needs no alignment.
        let wanted = unsafe { _mm256_loadu_si256(eight.as_ptr().cast()) };
        let within = _mm256_min_epu32(wanted, last);
        // SAFETY: no position of `within` lies beyond the last bit.
        let halves = unsafe { _mm256_i32gather_epi32::<4>(words.as_ptr().cast(), _mm256_srli_epi32::<5>(within)) };
        let signs = _mm256_sllv_epi32(halves, _mm256_andnot_si256(within, _mm256_set1_epi32(31)));
        *byte =
            _mm256_movemask_ps(_mm256_castsi256_ps(_mm256_and_si256(signs, _mm256_cmpeq_epi32(within, wanted)))) as u8;
    }
    bytes[eights.len()] = rest.iter().rfold(0, |byte, position| byte << 1 | u8::from(is_set(words, *position)));
    BooleanBuffer::new(bytes.into(), 0, positions.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_beyond_the_bitmap_are_not_set() {
        let positions: Vec<u32> = [u32::MAX, 1 << 31].into_iter().chain((0..140).rev()).collect();
        let found = probe_bitmap(&[1 | 1 << 31 | 1 << 32, 1 << 63], &positions);
        assert_eq!(found.set_indices().map(|at| positions[at]).collect::<Vec<_>>(), [127, 32, 31, 0]);
        assert_eq!(probe_bitmap(&[], &positions).count_set_bits(), 0);
    }
}
