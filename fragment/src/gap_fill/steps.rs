//! Decides which rows come out: those of the input, and one for each bucket that is missing between them.

use arrow::buffer::NullBuffer;
use meridian_hyperfunctions::BucketRange;

/// A row of the output. Rows of the input are given by their places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FillStep {
    pub time: i64,
    /// The row of the input; `None` for a gap.
    pub row: Option<usize>,
    /// A row of the same group.
    pub member: usize,
    /// The row after a gap; `None` after the last row of the group.
    pub next: Option<usize>,
    /// Whether the group begins here.
    pub is_first: bool,
}

pub(super) struct FillSteps {
    range: BucketRange,
    /// The buckets that the current group has not reached; `None` before the first group.
    buckets: Option<BucketRange>,
    times: Vec<i64>,
    /// Whether a row belongs to another group than the one before it.
    begins: Vec<bool>,
    /// The rows that only name a group, as NULLs.
    absent: Option<NullBuffer>,
    row: usize,
    /// Whether the group of `row` has begun. It begins before its first row if that is not in the first bucket.
    has_begun: bool,
    is_first: bool,
}

impl FillSteps {
    /// Without groups, all buckets come out even if there are no rows.
    pub(super) fn new(range: BucketRange, has_groups: bool) -> Self {
        let buckets = if has_groups { None } else { Some(range.clone()) };
        Self {
            range,
            buckets,
            times: Vec::new(),
            begins: Vec::new(),
            absent: None,
            row: 0,
            has_begun: false,
            is_first: true,
        }
    }

    /// Continues with these rows, from the place `row`. The rows before it have come out already.
    pub(super) fn read(&mut self, times: Vec<i64>, begins: Vec<bool>, absent: Option<NullBuffer>, row: usize) {
        (self.times, self.begins, self.absent, self.row, self.has_begun) = (times, begins, absent, row, false);
    }

    /// Start of the first bucket.
    pub(super) fn start(&self) -> i64 {
        self.range.start()
    }

    pub(super) fn times(&self) -> &[i64] {
        &self.times
    }

    /// The next steps, at most `count`. Fewer are returned at the end of the rows. `has_ended` tells whether there are
    /// no further rows.
    pub(super) fn take(&mut self, count: usize, has_ended: bool) -> Vec<FillStep> {
        let mut steps = Vec::with_capacity(count);
        while steps.len() < count
            && let Some(step) = self.next(has_ended)
        {
            steps.push(step);
            // The gaps of a run differ only in their times.
            let Some(buckets) = self.buckets.as_mut().filter(|_| step.row.is_none()) else { continue };
            let until = step.next.map_or(i64::MAX, |row| self.times[row]);
            while let Some(time) = buckets.current().filter(|time| *time < until && steps.len() < count) {
                buckets.advance();
                steps.push(FillStep { time, is_first: false, ..step });
            }
        }
        steps
    }

    fn next(&mut self, has_ended: bool) -> Option<FillStep> {
        // The gaps of a group without rows come out like those behind a group's last row.
        while self.absent.as_ref().is_some_and(|absent| self.row < absent.len() && absent.is_null(self.row)) {
            if let Some(gap) = self.gap(None, self.row.saturating_sub(1), None) {
                return Some(gap);
            }
            (self.buckets, self.is_first, self.row) = (Some(self.range.clone()), true, self.row + 1);
        }
        let row = self.row;
        let before = row.saturating_sub(1);
        let Some(time) = self.times.get(row).copied() else {
            return if has_ended { self.gap(None, before, None) } else { None };
        };
        if self.begins[row] && !self.has_begun {
            if let Some(gap) = self.gap(None, before, None) {
                return Some(gap);
            }
            self.buckets = Some(self.range.clone());
            (self.has_begun, self.is_first) = (true, true);
        }
        if let Some(gap) = self.gap(Some(time), row, Some(row)) {
            return Some(gap);
        }
        if let Some(buckets) = &mut self.buckets
            && buckets.current() == Some(time)
        {
            buckets.advance();
        }
        (self.row, self.has_begun) = (row + 1, false);
        Some(FillStep { time, row: Some(row), member: row, next: None, is_first: std::mem::take(&mut self.is_first) })
    }

    /// A gap before `until`, or before the end of the range.
    fn gap(&mut self, until: Option<i64>, member: usize, next: Option<usize>) -> Option<FillStep> {
        let buckets = self.buckets.as_mut()?;
        let time = buckets.current().filter(|time| until.is_none_or(|until| *time < until))?;
        buckets.advance();
        Some(FillStep { time, row: None, member, next, is_first: std::mem::take(&mut self.is_first) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Steps in the form `time` for rows and `(time)` for gaps, with `|` where a group begins.
    fn step_strings(steps: &[FillStep]) -> String {
        let text = |step: &FillStep| {
            let mark = if step.is_first { "|" } else { "" };
            if step.row.is_some() { format!("{mark}{}", step.time) } else { format!("{mark}({})", step.time) }
        };
        steps.iter().map(text).collect::<Vec<_>>().join(" ")
    }

    fn range() -> BucketRange {
        BucketRange::of_integers(10, 0, 40).unwrap()
    }

    #[test]
    fn gaps_are_filled_within_the_range_only() {
        let check = |times: &[i64], expected: &str| {
            let mut steps = FillSteps::new(range(), false);
            steps.read(times.to_vec(), vec![false; times.len()], None, 0);
            assert_eq!(step_strings(&steps.take(100, true)), expected);
        };
        check(&[10, 30], "|(0) 10 (20) 30");
        check(&[-20, 0, 60], "|-20 0 (10) (20) (30) 60");
        check(&[50], "|(0) (10) (20) (30) 50");
        check(&[], "|(0) (10) (20) (30)");
    }

    #[test]
    fn each_group_is_filled_by_itself_across_batches() {
        let mut steps = FillSteps::new(range(), true);
        steps.read(vec![10, 20, 20], vec![true, false, true], None, 0);
        assert_eq!(step_strings(&steps.take(4, false)), "|(0) 10 20 (30)");
        assert_eq!(step_strings(&steps.take(100, false)), "|(0) (10) 20");
        // The last row of the batch before comes first again.
        steps.read(vec![20, 30, 0], vec![false, false, true], None, 1);
        let found = steps.take(100, true);
        assert_eq!(step_strings(&found), "30 |0 (10) (20) (30)");
        assert_eq!(found.last().map(|step| (step.member, step.next)), Some((2, None)));
        assert!(FillSteps::new(range(), true).take(100, true).is_empty(), "no group, no rows");
    }
}
