//! A few ranges that contain the times of changed rows. They keep a late row apart from the current ones, so that a
//! continuous aggregate need not recompute the buckets in between.

use arrow::array::{Array, Int64Array};
use arrow::compute::{max, min};

/// Most ranges of a cover. One transaction then takes at most half of a chunk's invalidations.
const RANGES_MAX: usize = 16;
/// A gap among the times of a batch is kept if it exceeds their span divided by this. Evenly spread rows leave none.
const SPAN_PARTS: u64 = 64;
/// Cells into which a span is cut in place of a sort. Over half of them are used, so no such gap fits within one.
const CELLS: usize = 2 * SPAN_PARTS as usize;

/// Sorted, disjoint ranges in the unit of the time column, both ends included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeCover(Vec<(i64, i64)>);

impl TimeCover {
    /// Covers all times that are not NULL, in linear time.
    #[must_use]
    pub fn of(times: &Int64Array) -> Self {
        let Some((first, last)) = min(times).zip(max(times)) else { return Self::default() };
        let span = last.abs_diff(first);
        if span == 0 {
            return Self(vec![(first, last)]);
        }
        let shift = (span.ilog2() + 1).saturating_sub(CELLS.ilog2());
        let mut cells = [(i64::MAX, i64::MIN); CELLS];
        let widen_cell = |time: i64| {
            let cell = &mut cells[(time.abs_diff(first) >> shift) as usize];
            *cell = (cell.0.min(time), cell.1.max(time));
        };
        if times.null_count() == 0 {
            times.values().iter().copied().for_each(widen_cell);
        } else {
            times.iter().flatten().for_each(widen_cell);
        }

        let mut used = Self(cells.into_iter().filter(|(min, max)| min <= max).collect());
        used.close_gaps(span / SPAN_PARTS);
        used.ranges().collect()
    }

    pub fn ranges(&self) -> impl ExactSizeIterator<Item = (i64, i64)> + '_ {
        self.0.iter().copied()
    }

    /// The least and the greatest time; `None` if the cover is empty.
    #[must_use]
    pub fn hull(&self) -> Option<(i64, i64)> {
        Some((self.0.first()?.0, self.0.last()?.1))
    }

    fn close_gaps(&mut self, gap_max: u64) {
        self.0.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1.saturating_add_unsigned(gap_max);
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
    }
}

impl Extend<(i64, i64)> for TimeCover {
    /// With too many ranges, the narrowest gaps are closed.
    fn extend<I: IntoIterator<Item = (i64, i64)>>(&mut self, ranges: I) {
        self.0.extend(ranges);
        self.0.sort_unstable();
        self.close_gaps(1);
        if let Some(excess) = self.0.len().checked_sub(RANGES_MAX + 1) {
            let mut gaps: Vec<u64> = self.0.windows(2).map(|pair| pair[1].0.abs_diff(pair[0].1)).collect();
            self.close_gaps(*gaps.select_nth_unstable(excess).1);
            self.0.shrink_to(RANGES_MAX);
        }
    }
}

impl FromIterator<(i64, i64)> for TimeCover {
    fn from_iter<I: IntoIterator<Item = (i64, i64)>>(ranges: I) -> Self {
        let mut cover = Self::default();
        cover.extend(ranges);
        cover
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_rows_get_ranges_of_their_own() {
        let check = |times: Vec<i64>, expected: &[(i64, i64)]| assert_eq!(TimeCover::of(&times.into()).0, expected);
        check(vec![], &[]);
        check(vec![9000, -5, 9010, 4000, 9005], &[(-5, -5), (4000, 4000), (9000, 9010)]);
        check((0..1000).map(|step| step * 30).collect(), &[(0, 29_970)]);
        check(vec![i64::MAX, i64::MIN], &[(i64::MIN, i64::MIN), (i64::MAX, i64::MAX)]);
    }

    #[test]
    fn few_ranges_contain_every_time() {
        for shift in 0..64 {
            let times: Vec<_> =
                (0..90_i64).map(|row| (row * row).wrapping_mul(0x5851_f42d_4c95_7f2d) >> shift).collect();
            let mut cover = TimeCover::default();
            times.chunks(40).for_each(|batch| cover.extend(TimeCover::of(&batch.to_vec().into()).ranges()));
            assert!(cover.0.len() <= RANGES_MAX);
            assert!(times.iter().all(|time| cover.ranges().any(|(min, max)| (min..=max).contains(time))));
            assert_eq!(cover.hull(), times.iter().copied().min().zip(times.iter().copied().max()));
        }
    }
}
