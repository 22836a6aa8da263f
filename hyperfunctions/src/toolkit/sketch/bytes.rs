//! Writes and reads the bytes that prost has for a sketch, several times as fast. Nearly all of them belong to buckets
//! of one form, which is copied here as a whole. Everything else is left to prost.
//!
//! ```text
//! | key of a bucket | length | key of the number | number: a varint of 8 bytes | key of the count | count: a varint |
//! ```

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, decode_varint, encode_varint, encoded_len_varint, message};

use super::{PercentileSketch, SketchBucket};

/// Tag of the field `buckets`.
const BUCKETS_TAG: u32 = 4;
/// Each key is a tag above three bits for the type of its field: 2 for a message, and 0 for a varint.
const BUCKET_KEY: u8 = (BUCKETS_TAG as u8) << 3 | 2;
const NUMBER_KEY: u8 = 1 << 3;
const COUNT_KEY: u8 = 2 << 3;
/// Bytes of such a bucket before its count.
const HEAD_BYTES: usize = 12;
/// The bits that continue a varint of eight bytes.
const CONTINUED: u64 = 0x0080_8080_8080_8080;

impl PercentileSketch {
    /// Like [`Message::encoded_len`].
    pub(in crate::toolkit) fn count_bytes(&self) -> usize {
        let bytes_of = |bucket: &SketchBucket| match bucket.find_wide_number() {
            Some(_) => HEAD_BYTES + encoded_len_varint(bucket.count as u64),
            None => message::encoded_len(BUCKETS_TAG, bucket),
        };
        let [before, after] = self.split_around_buckets();
        before.encoded_len() + self.buckets.iter().map(bytes_of).sum::<usize>() + after.encoded_len()
    }

    /// Like [`Message::encode`].
    pub(in crate::toolkit) fn write_fields(&self, bytes: &mut Vec<u8>) {
        let [before, after] = self.split_around_buckets();
        before.encode_raw(bytes);
        for bucket in &self.buckets {
            bucket.write(bytes);
        }
        after.encode_raw(bytes);
    }

    /// Like [`Message::decode`].
    pub(in crate::toolkit) fn read_fields(mut bytes: &[u8]) -> Option<Self> {
        let mut sketch = Self { buckets: Vec::with_capacity(bytes.len() / (HEAD_BYTES + 1)), ..Self::default() };
        while !bytes.is_empty() {
            if let Some((bucket, rest)) = SketchBucket::read(bytes) {
                sketch.buckets.push(bucket);
                bytes = rest;
                continue;
            }

            let (tag, wire_type) = decode_key(&mut bytes).ok()?;
            sketch.merge_field(tag, wire_type, &mut bytes, DecodeContext::default()).ok()?;
        }
        Some(sketch)
    }

    /// Sketches with only the fields before the buckets, and with only those after them.
    fn split_around_buckets(&self) -> [Self; 2] {
        [Self { buckets: Vec::new(), sum: 0.0, ..*self }, Self { sum: self.sum, ..Self::default() }]
    }
}

impl SketchBucket {
    /// The number in zigzag form, if the bucket has the common form.
    #[inline(always)]
    fn find_wide_number(&self) -> Option<u64> {
        let zigzag = ((self.number << 1) ^ (self.number >> 63)) as u64;
        if (1 << 49..1 << 56).contains(&zigzag) && self.count != 0 { Some(zigzag) } else { None }
    }

    #[inline(always)]
    fn write(&self, bytes: &mut Vec<u8>) {
        let Some(number) = self.find_wide_number() else { return message::encode(BUCKETS_TAG, self, bytes) };
        let count = self.count as u64;
        let length = (HEAD_BYTES - 2 + encoded_len_varint(count)) as u8;

        bytes.extend_from_slice(&[BUCKET_KEY, length, NUMBER_KEY]);
        bytes.extend_from_slice(&(spread_sevens(number) | CONTINUED).to_le_bytes());
        if count < 0x80 {
            bytes.extend_from_slice(&[COUNT_KEY, count as u8]);
        } else {
            bytes.push(COUNT_KEY);
            encode_varint(count, bytes);
        }
    }

    /// A bucket of the common form, and the bytes after it.
    #[inline(always)]
    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (head, rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let [BUCKET_KEY, length @ 0..0x80, NUMBER_KEY, number @ .., COUNT_KEY] = *head else { return None };
        let number = u64::from_le_bytes(number);
        if number & (CONTINUED | 1 << 63) != CONTINUED {
            return None;
        }

        let (count, rest) = rest.split_at_checked(usize::from(length).checked_sub(HEAD_BYTES - 2)?)?;
        let count = match *count {
            [small @ 0..0x80] => small.into(),
            _ => read_whole_varint(count)?,
        };

        let zigzag = gather_sevens(number);
        Some((Self { number: (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64), count: count as i64 }, rest))
    }
}

fn read_whole_varint(mut bytes: &[u8]) -> Option<u64> {
    let value = decode_varint(&mut bytes).ok()?;
    if bytes.is_empty() { Some(value) } else { None }
}

/// Moves each seven bits of a number below 2^56 into a byte of their own.
#[inline(always)]
fn spread_sevens(bits: u64) -> u64 {
    let halves = bits & 0x0fff_ffff | (bits >> 28) << 32;
    let quarters = halves & 0x0000_3fff_0000_3fff | (halves & 0x0fff_c000_0fff_c000) << 2;
    quarters & 0x007f_007f_007f_007f | (quarters & 0x3f80_3f80_3f80_3f80) << 1
}

/// The inverse of [`spread_sevens`]. It ignores the highest bit of each byte.
#[inline(always)]
fn gather_sevens(bytes: u64) -> u64 {
    let quarters = bytes & 0x007f_007f_007f_007f | (bytes & 0x7f00_7f00_7f00_7f00) >> 1;
    let halves = quarters & 0x0000_3fff_0000_3fff | (quarters & 0x3fff_0000_3fff_0000) >> 2;
    halves & 0x0fff_ffff | (halves >> 32) << 28
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn bytes_are_those_of_prost() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for case in 0..500 {
            let mut draw = |shift_max: u32| random.next_u64() as i64 >> (random.next_u32() % shift_max);
            let buckets = (0..case % 9).map(|_| SketchBucket { number: draw(20), count: draw(64).abs() }).collect();
            let sum = f64::from(case % 3);
            let sketch = PercentileSketch { buckets_max: 200, first_error: 0.001, merges: case % 2, buckets, sum };

            let mut bytes = Vec::new();
            sketch.write_fields(&mut bytes);
            assert_eq!(bytes, sketch.encode_to_vec());
            assert_eq!(bytes.len(), sketch.count_bytes());
            assert_eq!(PercentileSketch::read_fields(&bytes), Some(sketch));

            let place = random.next_u32() as usize % bytes.len();
            bytes[place] ^= 1 << (case % 8);
            let read = [PercentileSketch::read_fields(&bytes), PercentileSketch::decode(&bytes[..]).ok()];
            let [ours, theirs] = read.map(|sketch| sketch.map(|sketch| sketch.encode_to_vec()));
            assert_eq!(ours, theirs);
        }
    }
}
