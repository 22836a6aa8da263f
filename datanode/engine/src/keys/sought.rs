//! The keys of one search, hashed and sorted once for all memtables and row groups that the search visits.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::rc::Rc;

use arrow::array::ArrayRef;
use arrow::error::ArrowError;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::{Column, TableSchema};

use super::fingerprint::{fingerprints, widened};
use super::points::ColumnPoints;

/// A *part* is the index of a column within the key.
pub struct SoughtKeys {
    /// Positions of the key's columns in the table's schema.
    pub positions: Vec<usize>,
    pub columns: Vec<Column>,
    pub time_part: Option<usize>,
    pub fingerprints: HashSet<u64, PrehashedState>,
    values: Vec<ArrayRef>,
    /// The time of each key; 0 without a time column.
    times: Vec<i64>,
    sorted_times: Vec<i64>,
    points: OnceCell<Vec<ColumnPoints>>,
    by_series: RefCell<BTreeMap<Vec<usize>, Rc<SeriesTimes>>>,
}

/// The sought times of each series, sorted.
pub struct SeriesTimes {
    ranges: HashMap<u64, Range<usize>, PrehashedState>,
    times: Vec<i64>,
}

impl SoughtKeys {
    pub fn try_new(
        schema: &TableSchema,
        positions: &[usize],
        time_part: Option<usize>,
        values: Vec<ArrayRef>,
    ) -> Result<Self, ArrowError> {
        let columns: Vec<Column> = positions.iter().map(|position| schema.columns[*position].clone()).collect();
        let times = match time_part {
            Some(part) => numbers_of_times(&values[part])?.values().to_vec(),
            None => vec![0; values[0].len()],
        };
        let mut sorted_times = times.clone();
        sorted_times.sort_unstable();
        sorted_times.dedup();
        let typed = values.iter().zip(columns.iter().map(|column| &column.sql_type));
        Ok(Self {
            fingerprints: fingerprints(typed, times.len())?.into_iter().collect(),
            positions: positions.to_vec(),
            columns,
            time_part,
            values,
            times,
            sorted_times,
            points: OnceCell::new(),
            by_series: RefCell::default(),
        })
    }

    pub fn time_position(&self) -> Option<usize> {
        self.time_part.map(|part| self.positions[part])
    }

    pub fn series_parts(&self) -> Vec<usize> {
        (0..self.columns.len()).filter(|part| Some(*part) != self.time_part).collect()
    }

    /// Whether rows with this range of times may have a key. `None` stands for an unknown range.
    pub fn may_lie_in(&self, range: Option<(i64, i64)>) -> bool {
        self.time_part.and(range).is_none_or(|range| has_time_within(&self.sorted_times, range))
    }

    /// The values of each part, for zone maps and filters.
    pub fn points(&self) -> Result<&[ColumnPoints], ArrowError> {
        if let Some(points) = self.points.get() {
            return Ok(points);
        }
        let of_part =
            |part: usize| ColumnPoints::try_new(&self.values[part], &self.columns[part].sql_type, self.positions[part]);
        let points = (0..self.columns.len()).map(of_part).collect::<Result<_, _>>()?;
        Ok(self.points.get_or_init(|| points))
    }

    /// The keys' times, grouped by the values of some parts.
    pub fn by_series(&self, parts: &[usize]) -> Result<Rc<SeriesTimes>, ArrowError> {
        if let Some(known) = self.by_series.borrow().get(parts) {
            return Ok(Rc::clone(known));
        }
        let typed = parts.iter().map(|part| (&self.values[*part], &self.columns[*part].sql_type));
        let series = fingerprints(typed, self.times.len())?.into_iter().map(|fingerprint| fingerprint as u32);
        let mut pairs: Vec<(u32, i64)> = series.zip(self.times.iter().copied()).collect();
        pairs.sort_unstable();
        pairs.dedup();
        let mut ranges = HashMap::with_capacity_and_hasher(pairs.len(), PrehashedState::default());
        for (at, (series, _)) in pairs.iter().enumerate() {
            ranges.entry(widened(*series)).or_insert(at..at).end += 1;
        }
        let grouped = Rc::new(SeriesTimes { ranges, times: pairs.into_iter().map(|(_, time)| time).collect() });
        self.by_series.borrow_mut().insert(parts.to_vec(), Rc::clone(&grouped));
        Ok(grouped)
    }
}

impl SeriesTimes {
    /// `series` is the low half of a fingerprint.
    pub fn of(&self, series: u32) -> Option<&[i64]> {
        self.ranges.get(&widened(series)).map(|range| &self.times[range.clone()])
    }
}

/// Whether one of the sorted times lies in a range that includes both ends.
pub fn has_time_within(times: &[i64], (min, max): (i64, i64)) -> bool {
    times.get(times.partition_point(|time| *time < min)).is_some_and(|time| *time <= max)
}
