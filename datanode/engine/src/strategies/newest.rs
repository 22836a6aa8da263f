//! The newest time of each series that a search for last points has found, so that older row groups need not be read.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::Int64Type;

use super::key_numbers::KeyNumbers;

/// Most series that are remembered: 1 Mi of 60 bytes each are 60 MiB, for the length of one query. Further series are
/// read.
const SERIES_MAX: usize = 1 << 20;

/// Newest times found so far, which grow from chunk to chunk of a search.
#[derive(Default)]
pub struct NewestBySeries {
    keys: KeyNumbers,
    /// The time of each key, by its number.
    times: Vec<i64>,
}

impl NewestBySeries {
    /// Whether a later time than `upto` was found for all these series.
    #[must_use]
    pub fn has_all_after(&mut self, keys: &[ArrayRef], series: usize, upto: i64) -> bool {
        let is_later = |number: &u32| self.times.get(*number as usize).is_some_and(|time| *time > upto);
        !self.times.is_empty() && self.keys.number(keys, series, 0).is_ok_and(|numbers| numbers.iter().all(is_later))
    }

    /// Notes that rows of these series were found at these times.
    pub fn note(&mut self, keys: &[ArrayRef], times: &ArrayRef) {
        let Some(times) = super::runs::integers(times) else { return };
        let times = times.as_primitive::<Int64Type>().values();
        let Ok(numbers) = self.keys.number(keys, times.len(), SERIES_MAX) else { return };
        self.times.resize(self.keys.len(), i64::MIN);
        for (number, time) in numbers.into_iter().zip(times) {
            if let Some(known) = self.times.get_mut(number as usize) {
                *known = (*known).max(*time);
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
        let mut newest = NewestBySeries::default();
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
        let mut newest = NewestBySeries::default();
        newest.note(&[], &(Arc::new(Int64Array::from(vec![7, 3])) as _));
        assert!(newest.has_all_after(&[], 5, 6));
        assert!(!newest.has_all_after(&[], 5, 7));
    }
}
