//! Rows of a row group as ascending ranges: those that a reader still wants.

use std::ops::Range;

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;

/// Ranges that ascend, are not empty and do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowRanges(Vec<Range<usize>>);

impl RowRanges {
    #[must_use]
    pub fn all(rows: usize) -> Self {
        let mut ranges = Self::default();
        ranges.push(0..rows);
        ranges
    }

    #[must_use]
    pub fn as_slice(&self) -> &[Range<usize>] {
        &self.0
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }

    /// The range from the first to the last of these rows that lie within `range`.
    #[must_use]
    pub fn hull_within(&self, range: Range<usize>) -> Range<usize> {
        let from = self.0.partition_point(|rows| rows.end <= range.start);
        let upto = self.0.partition_point(|rows| rows.start < range.end);
        match self.0.get(from..upto) {
            Some([first, .., last]) => first.start.max(range.start)..last.end.min(range.end),
            Some([only]) => only.start.max(range.start)..only.end.min(range.end),
            _ => range.start..range.start,
        }
    }

    /// The parts of these rows that lie within `range`.
    pub fn within(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let (Range { start, end }, from) = (range.clone(), self.0.partition_point(|rows| rows.end <= range.start));
        self.0[from..]
            .iter()
            .take_while(move |rows| rows.start < end)
            .map(move |rows| rows.start.max(start)..rows.end.min(end))
    }

    /// All of so many rows except some, which are sorted.
    #[must_use]
    pub fn all_except(rows: usize, missing: &[u32]) -> Self {
        let starts = [0].into_iter().chain(missing.iter().map(|row| *row as usize + 1));
        let ends = missing.iter().map(|row| rows.min(*row as usize)).chain([rows]);
        starts.zip(ends).map(|(start, end)| start..end).collect()
    }

    /// One bit for each of these rows: whether `other` has it.
    #[must_use]
    pub fn bits_of(&self, other: &Self) -> BooleanBuffer {
        if self == other {
            return BooleanBuffer::new_set(self.count());
        }
        let mut bits = BooleanBufferBuilder::new(self.count());
        let mut rest = other.as_slice();
        for range in &self.0 {
            let mut next = range.start;
            rest = &rest[rest.iter().take_while(|rows| rows.end <= range.start).count()..];
            for rows in rest.iter().take_while(|rows| rows.start < range.end) {
                let shared = rows.start.max(range.start)..rows.end.min(range.end);
                bits.append_n(shared.start - next, false);
                bits.append_n(shared.len(), true);
                next = shared.end;
            }
            bits.append_n(range.end - next, false);
        }
        bits.finish()
    }

    pub fn rows(&self) -> impl Iterator<Item = usize> {
        self.0.iter().cloned().flatten()
    }

    /// Adds rows, which must come after all others.
    pub fn push(&mut self, rows: Range<usize>) {
        if rows.is_empty() {
            return;
        }
        match self.0.last_mut() {
            Some(last) if last.end == rows.start => last.end = rows.end,
            _ => self.0.push(rows),
        }
    }

    /// Whether all rows of `other` are among these.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        let mut own = self.0.iter().peekable();
        other.0.iter().all(|rows| {
            while own.next_if(|range| range.end < rows.end).is_some() {}
            own.peek().is_some_and(|range| range.start <= rows.start)
        })
    }

    /// Rows that are in both.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let (mut a, mut b) = (self.0.as_slice(), other.0.as_slice());
        let mut both = Self(Vec::with_capacity(a.len().max(b.len())));
        while let ([first, rest_a @ ..], [second, rest_b @ ..]) = (a, b) {
            let start = first.start.max(second.start);
            both.push(start..first.end.min(second.end).max(start));
            // The range that ends first cannot overlap a later range of the other side.
            if first.end <= second.end {
                a = rest_a;
            } else {
                b = rest_b;
            }
        }
        both
    }

    /// Rows that are in either; no row may be in both.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let mut ranges = self.0;
        ranges.extend(other.0);
        ranges.sort_unstable_by_key(|range| range.start);
        let mut either = Self::default();
        ranges.into_iter().for_each(|range| either.push(range));
        either
    }

    /// The rows whose bit is set; `bits` has one bit for each of the rows.
    #[must_use]
    pub fn keep(&self, bits: &BooleanBuffer) -> Self {
        let mut kept = Self(Vec::with_capacity(self.0.len()));
        // `first` is the bit of the first row in `ranges`.
        let (mut ranges, mut first) = (self.0.as_slice(), 0);
        for (mut start, end) in bits.set_slices() {
            while let [range, rest @ ..] = ranges
                && start < end
            {
                let next = first + range.len();
                if start < next {
                    kept.push(range.start + (start - first)..range.start + (end.min(next) - first));
                    start = end.min(next);
                } else {
                    (ranges, first) = (rest, next);
                }
            }
        }
        kept
    }
}

impl FromIterator<Range<usize>> for RowRanges {
    fn from_iter<T: IntoIterator<Item = Range<usize>>>(ranges: T) -> Self {
        let ranges = ranges.into_iter();
        let mut collected = Self(Vec::with_capacity(ranges.size_hint().0));
        ranges.for_each(|range| collected.push(range));
        collected
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn ranges_of(rows: &[bool]) -> RowRanges {
        RowRanges::all(rows.len()).keep(&BooleanBuffer::from(rows.to_vec()))
    }

    fn set(rows: &[bool]) -> Vec<usize> {
        (0..rows.len()).filter(|row| rows[*row]).collect()
    }

    #[test]
    fn ranges_are_sets_of_rows() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for round in 0..500 {
            let count = random.random_range(0..80);
            let bits = |random: &mut ChaCha8Rng| -> Vec<bool> {
                let part = random.random_range(0..=10);
                (0..count).map(|_| random.random_ratio(part, 10)).collect()
            };
            let (a, b) = (bits(&mut random), bits(&mut random));
            let both: Vec<bool> = a.iter().zip(&b).map(|(a, b)| a & b).collect();
            let rest: Vec<bool> = a.iter().zip(&b).map(|(a, b)| a & !b).collect();
            assert_eq!(ranges_of(&a).rows().collect::<Vec<_>>(), set(&a), "{round}");
            assert_eq!(ranges_of(&a).count(), set(&a).len());
            assert_eq!(ranges_of(&a).and(&ranges_of(&b)), ranges_of(&both));
            assert_eq!(ranges_of(&both).or(ranges_of(&rest)), ranges_of(&a));
            let among: Vec<bool> = set(&a).into_iter().map(|row| b[row]).collect();
            assert_eq!(ranges_of(&a).bits_of(&ranges_of(&b)), BooleanBuffer::from(among.clone()));
            assert!(ranges_of(&a).contains(&ranges_of(&both)));
            assert_eq!(ranges_of(&a).contains(&ranges_of(&b)), both == b);
            assert_eq!(ranges_of(&a).keep(&BooleanBuffer::from(among)), ranges_of(&both));
            let (start, end) = (random.random_range(0..=count), random.random_range(0..=count));
            let range = start.min(end)..start.max(end);
            let within: Vec<usize> = set(&a).into_iter().filter(|row| range.contains(row)).collect();
            let hull = ranges_of(&a).hull_within(range);
            assert_eq!(hull.is_empty(), within.is_empty());
            let ends = (!hull.is_empty()).then(|| (hull.start, hull.end - 1));
            assert_eq!(ends, within.first().copied().zip(within.last().copied()));
            assert!(ranges_of(&a).as_slice().windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
