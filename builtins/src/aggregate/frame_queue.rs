//! The doubles in a moving window frame, and their summary. A row that leaves is never subtracted, since it would leave
//! a trace as a NaN or as lost digits.

use std::collections::VecDeque;
use std::fmt::Debug;

use datafusion::common::Result;

/// Longest frame that is added up from its first row, which gives PostgreSQL's last digits.
pub(crate) const SHORT_FRAME_ROWS: usize = 256;
/// Number of short frames that are added up side by side. Eight sums fill the processor's adders.
pub(crate) const LANES: usize = 8;

/// The state of an aggregate of doubles. The default is that of no value.
pub(crate) trait FrameSummary: Copy + Debug + Default {
    /// The arguments of one row.
    type Value: Copy + Debug + Send + Sync;

    fn add(&mut self, value: Self::Value) -> Result<()>;

    fn merge(&mut self, later: Self) -> Result<()>;

    /// The summaries of [`LANES`] frames of equal length, which begin at the first values, and of which the last ends
    /// with `values`. They have the digits that [`Self::add`] gives. `None` if only that can find them.
    fn of_lanes(values: &[Self::Value]) -> Option<[Self; LANES]>;
}

/// A queue of two stacks, so that each value of a long frame is added only twice.
#[derive(Debug)]
pub(crate) struct FrameQueue<S: FrameSummary> {
    /// For each older value, the oldest last, the summary from that value to the start of `newer`.
    older: Vec<S>,
    newer: VecDeque<S::Value>,
    /// The summary of the first `summarized` values of `newer`.
    summary: S,
    summarized: usize,
}

impl<S: FrameSummary> FrameQueue<S> {
    pub(crate) fn new() -> Self {
        Self { older: Vec::new(), newer: VecDeque::new(), summary: S::default(), summarized: 0 }
    }

    pub(crate) fn push(&mut self, values: impl IntoIterator<Item = S::Value>) {
        self.newer.extend(values);
    }

    /// Removes the oldest values.
    pub(crate) fn pop(&mut self, count: usize) -> Result<()> {
        let of_older = count.min(self.older.len());
        self.older.truncate(self.older.len() - of_older);
        if count == of_older {
            return Ok(());
        }

        self.newer.drain(..self.newer.len().min(count - of_older));
        self.summary = S::default();
        self.summarized = 0;

        if self.newer.len() > SHORT_FRAME_ROWS {
            let mut suffix = S::default();
            for value in self.newer.drain(..).rev() {
                suffix.add(value)?;
                self.older.push(suffix);
            }
        }
        Ok(())
    }

    pub(crate) fn summarize(&mut self) -> Result<S> {
        for value in self.newer.range(self.summarized..) {
            self.summary.add(*value)?;
        }
        self.summarized = self.newer.len();

        let Some(mut whole) = self.older.last().copied() else { return Ok(self.summary) };
        whole.merge(self.summary)?;
        Ok(whole)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.older.capacity() * size_of::<S>() + self.newer.capacity() * size_of::<S::Value>()
    }
}
