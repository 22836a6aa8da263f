//! A Bloom filter of a large tombstone's hashes. Most rows that are tested are not among them. The filter tells that by
//! one word, where a search reads several cache lines.

/// Hashes that share a word. Each then takes a byte beside its own 16, and some 4 % of all other hashes pass.
const HASHES_PER_WORD: usize = 8;

#[derive(Debug)]
pub(super) struct HashFilter(Box<[u64]>);

impl HashFilter {
    pub fn of(hashes: &[u128]) -> Self {
        let mut filter = Self(vec![0; hashes.len() / HASHES_PER_WORD + 1].into());
        for hash in hashes {
            let word = filter.word_of(*hash);
            filter.0[word] |= bits_of(*hash);
        }
        filter
    }

    #[inline]
    pub fn may_contain(&self, hash: u128) -> bool {
        self.0[self.word_of(hash)] & bits_of(hash) == bits_of(hash)
    }

    /// The high half picks the word, so that sorted hashes fill the words in order.
    #[inline]
    fn word_of(&self, hash: u128) -> usize {
        (((hash >> 64) * self.0.len() as u128) >> 64) as usize
    }
}

#[inline]
fn bits_of(hash: u128) -> u64 {
    let low = hash as u64;
    (1 << (low % 64)) | (1 << ((low >> 6) % 64)) | (1 << ((low >> 12) % 64))
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    #[test]
    fn all_own_hashes_pass_and_few_others() {
        let hash = |number: u32| xxh3_128(&number.to_le_bytes());
        let own: Vec<u128> = (0..5000).map(hash).chain([0, 1, u128::MAX]).collect();
        let filter = HashFilter::of(&own);

        assert!(own.iter().all(|hash| filter.may_contain(*hash)));
        assert!((5000..15_000).filter(|number| filter.may_contain(hash(*number))).count() < 1000);
        assert!(!HashFilter::of(&[]).may_contain(u128::MAX));
    }
}
