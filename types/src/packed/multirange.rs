//! Multiranges: sorted ranges that neither overlap nor touch.
//!
//! ```text
//! | 4 | the bounds of each range | 5 | for each range, the length of its zeros and those zeros |
//! ```
//!
//! The bounds and the zeros are those of [`super::range`]. The bytes end before the 5 unless a numeric has zeros.

use super::range::{BoundSide, MULTIRANGE_MARKER, RangeBound, RangeValue, after_bounds, key};

const ZEROS_MARKER: u8 = 5;

/// The lower and the upper bound of each range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Multirange(Vec<(RangeBound, RangeBound)>);

impl Multirange {
    #[must_use]
    pub fn bounds(&self) -> &[(RangeBound, RangeBound)] {
        &self.0
    }

    pub fn ranges(&self) -> impl Iterator<Item = RangeValue> {
        self.0.iter().map(|bounds| RangeValue(Some(bounds.clone())))
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (mut bytes, mut zeros) = (vec![MULTIRANGE_MARKER], Vec::new());
        for range in self.ranges().map(|range| range.encode()) {
            let (bounds, rest) = range.split_at(key(&range).len());
            bytes.extend(bounds);
            zeros.push(rest.len() as u8);
            zeros.extend(rest);
        }
        if zeros.len() > self.0.len() {
            bytes.push(ZEROS_MARKER);
            bytes.extend(zeros);
        }
        bytes
    }

    /// Reads the bytes of a multirange, or those of a single range.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.first() != Some(&MULTIRANGE_MARKER) {
            return Some(Self(RangeValue::decode(bytes)?.0.into_iter().collect()));
        }
        let (mut bounds, rest) = bytes[1..].split_at(key(bytes).len() - 1);
        let mut zeros = if rest.is_empty() { rest } else { rest.strip_prefix(&[ZEROS_MARKER])? };
        let mut ranges = Vec::new();
        while let Some(rest) = after_bounds(bounds) {
            let length = zeros.split_off_first().map_or(0, |length| usize::from(*length));
            let range = [&bounds[..bounds.len() - rest.len()], zeros.split_off(..length)?].concat();
            ranges.extend(RangeValue::decode(&range)?.0);
            bounds = rest;
        }
        Some(Self(ranges))
    }
}

/// The union of the ranges.
impl FromIterator<RangeValue> for Multirange {
    fn from_iter<I: IntoIterator<Item = RangeValue>>(ranges: I) -> Self {
        let mut sorted: Vec<_> = ranges.into_iter().filter_map(|range| range.0).collect();
        sorted.sort();
        sorted.dedup_by(|next, last| {
            let joins = last.1.touching(BoundSide::Above).is_none_or(|neighbour| next.0 <= neighbour);
            if joins && next.1 >= last.1 {
                std::mem::swap(&mut last.1, &mut next.1);
            }
            joins
        });
        Self(sorted)
    }
}
