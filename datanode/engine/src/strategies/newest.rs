//! The newest time of each series that a search for last points has found, so that older row groups need not be read.

use std::collections::BTreeSet;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::Int64Type;

use super::key_numbers::KeyNumbers;

/// Most series that are remembered: 1 Mi of 60 bytes each are 60 MiB, for the length of one query. Further series are
/// read.
const SERIES_MAX: usize = 1 << 20;

/// Newest times found so far, which grow from chunk to chunk of a search.
pub struct NewestBySeries {
    /// Number of rows that the search wants of each series.
    wanted: usize,
    keys: KeyNumbers,
    /// For each key, by its number, a time from which on the wanted rows were found.
    times: Vec<i64>,
    /// The newest distinct times of each key, if several rows are wanted. So a row that is noted twice counts once.
    several: Vec<BTreeSet<i64>>,
}

impl NewestBySeries {
    #[must_use]
    pub fn new(wanted: usize) -> Self {
        assert!(wanted > 0, "a search wants at least one row of each series");
        Self { wanted, keys: KeyNumbers::default(), times: Vec::new(), several: Vec::new() }
    }

    /// Whether the wanted rows of all these series were found at later times than `upto`.
    #[must_use]
    pub fn has_all_after(&mut self, keys: &[ArrayRef], series: usize, upto: i64) -> bool {
        let is_later = |number: &u32| self.times.get(*number as usize).is_some_and(|time| *time > upto);
        !self.times.is_empty() && self.keys.number(keys, series, 0).is_ok_and(|numbers| numbers.iter().all(is_later))
    }

    /// Notes that rows of these series were found at these times.
    pub fn note(&mut self, keys: &[ArrayRef], times: &ArrayRef) {
        let Some(times) = super::runs::integers(times) else { return };
        let times = times.as_primitive::<Int64Type>().values();
        let Ok(numbers) = self.keys.number(keys, times.len(), SERIES_MAX / self.wanted) else { return };
        self.times.resize(self.keys.len(), i64::MIN);
        if self.wanted > 1 {
            self.several.resize(self.keys.len(), BTreeSet::new());
        }

        for (number, time) in numbers.into_iter().zip(times) {
            let Some(known) = self.times.get_mut(number as usize).filter(|known| **known < *time) else { continue };
            let Some(newest) = self.several.get_mut(number as usize) else {
                *known = *time;
                continue;
            };

            newest.insert(*time);
            if newest.len() > self.wanted {
                newest.pop_first();
            }
            if newest.len() == self.wanted {
                *known = newest.first().copied().unwrap_or(i64::MIN);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    fn hosts(names: &[Option<&str>]) -> Vec<ArrayRef> {
        vec![Arc::new(names.iter().copied().collect::<StringArray>())]
    }

    #[test]
    fn series_are_found_by_all_key_columns_and_null_is_one() {
        let mut newest = NewestBySeries::new(1);
        let all = hosts(&[Some("a"), None]);
        assert!(!newest.has_all_after(&all, 2, 0));
        newest.note(&hosts(&[Some("a"), Some("a")]), &(Arc::new(TimestampMicrosecondArray::from(vec![9, 5])) as _));
        assert!(newest.has_all_after(&hosts(&[Some("a")]), 1, 8));
        assert!(!newest.has_all_after(&hosts(&[Some("a")]), 1, 9), "an equal time may be in both");
        assert!(!newest.has_all_after(&all, 2, 0));
        newest.note(&hosts(&[None]), &(Arc::new(Int64Array::from(vec![1])) as _));
        assert!(newest.has_all_after(&all, 2, 0));
    }

    #[test]
    fn without_key_columns_everything_is_one_series() {
        let mut newest = NewestBySeries::new(1);
        newest.note(&[], &(Arc::new(Int64Array::from(vec![7, 3])) as _));
        assert!(newest.has_all_after(&[], 5, 6));
        assert!(!newest.has_all_after(&[], 5, 7));
    }
}
