//! The runs of equal values in some key columns of a row group, by fingerprint. The columns need not be sorted.

use std::ops::Range;

use meridian_proto::ColumnId;

use crate::keys::SeriesTimes;

pub struct KeyDirectory {
    pub columns: Vec<ColumnId>,
    /// The low half of each run's fingerprint.
    series: Vec<u32>,
    /// The first row of each run, and then the number of rows. Empty if each row is a run.
    starts: Vec<u32>,
}

/// Rows of one series, and the sorted times that are sought among them.
pub type SeriesRows<'a> = (Range<usize>, &'a [i64]);

impl KeyDirectory {
    /// `start_of` gives the first row of each of the fingerprints.
    pub fn new(columns: Vec<ColumnId>, fingerprints: &[u64], start_of: impl Fn(usize) -> usize, rows: usize) -> Self {
        let is_head = |at: &usize| *at == 0 || fingerprints[*at] != fingerprints[at - 1];
        let heads: Vec<usize> = (0..fingerprints.len()).filter(is_head).collect();
        let starts = heads.iter().map(|at| start_of(*at)).chain([rows]).map(|row| row as u32);
        let starts = if heads.len() == rows { Vec::new() } else { starts.collect() };
        Self { columns, series: heads.iter().map(|at| fingerprints[*at] as u32).collect(), starts }
    }

    /// The runs of the sought series, in the order of their rows.
    pub fn find<'a>(&self, sought: &'a SeriesTimes) -> Vec<SeriesRows<'a>> {
        let start = |run: usize| self.starts.get(run).map_or(run, |row| *row as usize);
        let found = self.series.iter().enumerate().filter_map(|(run, series)| Some((run, sought.of(*series)?)));
        found.map(|(run, times)| (start(run)..start(run + 1), times)).collect()
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + 4 * (self.series.len() + self.starts.len())
    }
}
