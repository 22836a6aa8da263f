//! Finds the periods that a gateway fills too fast for one chunk, by counting and sampling its rows (R67).

use std::collections::{BTreeSet, HashMap};

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take;
use meridian_proto::catalog::Table;
use meridian_proto::slot::{hash_array, hash_i64};
use meridian_proto::{ColumnId, SchemaVersion, TableId, TimeRange, TimeUs};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::key_choice::{KeyCandidate, SampledRow, candidates_of, pick_key};
use super::split::times_of;

/// Rows of a period at the first verdict. One ordinary batch is enough, so a bulk load spreads from its first row.
const FIRST_VERDICT_ROWS: u64 = 4096;
/// Most rows between two verdicts. Up to here their distance doubles.
const VERDICT_GAP_ROWS_MAX: u64 = 1 << 20;
/// Rows that a period must be heading for. With fewer, 16 slots would have chunks too small to compress well.
const CROWDED_PERIOD_ROWS: u64 = 2_000_000;
/// Rows of a single time are taken for those of this share of their period, since they show no rate.
const INSTANTS_PER_PERIOD: u64 = 1000;
/// Most rows of a sample. Their 8 hashes and the rest take about 100 bytes each.
const SAMPLE_ROWS_MAX: usize = 2048;
/// Most periods that are counted: 256 x 200 KB = 50 MB if all samples are full.
const PERIODS_MAX: usize = 256;

/// A period of a table, by its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TablePeriod {
    pub table: TableId,
    pub start: TimeUs,
}

#[derive(Default)]
pub(super) struct PeriodLoads {
    loads: Mutex<HashMap<TablePeriod, PeriodLoad>>,
    /// Crowded periods that have a chunk already, and so can spread only after a cut (R68).
    to_cut: Mutex<BTreeSet<TablePeriod>>,
    has_cut_due: Notify,
}

struct PeriodLoad {
    schema_version: SchemaVersion,
    candidates: Vec<KeyCandidate>,
    row_count: u64,
    time_min: TimeUs,
    time_max: TimeUs,
    /// The rows whose random rank is at most `rank_max`, each with that rank.
    sample: Vec<(u64, SampledRow)>,
    rank_max: u64,
    next_verdict_rows: u64,
    /// The key of a crowded period. All writers get it, so that none creates an undivided chunk while one proposes it.
    verdict: Option<Vec<ColumnId>>,
}

impl PeriodLoads {
    /// Counts the rows of a batch that lie in a period. Returns a key if the period is crowded.
    pub fn observe(&self, table: &Table, range: TimeRange, batch: &RecordBatch) -> Option<Vec<ColumnId>> {
        let times = times_of(table, batch).ok()?;
        let period = TablePeriod { table: table.id, start: range.start };

        let mut loads = self.loads.lock();
        if loads.len() >= PERIODS_MAX && !loads.contains_key(&period) {
            let lightest = *loads.iter().min_by_key(|(_, load)| load.row_count)?.0;
            loads.remove(&lightest);
        }

        let load = loads.entry(period).or_insert_with(|| PeriodLoad::new(table));
        if load.schema_version != table.schema.version {
            *load = PeriodLoad::new(table);
        }
        load.add(table, range, batch, &times)?;
        if load.verdict.is_none() && load.row_count >= load.next_verdict_rows {
            load.judge(table, range);
        }
        load.verdict.clone()
    }

    /// Withdraws a verdict until further rows have come.
    pub fn postpone(&self, period: TablePeriod) {
        if let Some(load) = self.loads.lock().get_mut(&period) {
            load.verdict = None;
        }
    }

    pub fn forget(&self, period: TablePeriod) {
        self.loads.lock().remove(&period);
    }

    pub fn ask_for_cut(&self, period: TablePeriod) {
        self.to_cut.lock().insert(period);
        self.has_cut_due.notify_one();
    }

    pub async fn next_to_cut(&self) -> TablePeriod {
        loop {
            let next = self.to_cut.lock().pop_first();
            match next {
                Some(period) => return period,
                None => self.has_cut_due.notified().await,
            }
        }
    }
}

impl PeriodLoad {
    fn new(table: &Table) -> Self {
        Self {
            schema_version: table.schema.version,
            candidates: candidates_of(table),
            row_count: 0,
            time_min: TimeUs::INFINITY,
            time_max: TimeUs::NEG_INFINITY,
            sample: Vec::new(),
            rank_max: u64::MAX,
            next_verdict_rows: FIRST_VERDICT_ROWS,
            verdict: None,
        }
    }

    /// `None` if the batch lacks the values of a candidate.
    fn add(&mut self, table: &Table, range: TimeRange, batch: &RecordBatch, times: &[TimeUs]) -> Option<()> {
        let mut picked: Vec<(u64, u32)> = Vec::new();
        for (time, row) in times.iter().zip(0..).filter(|(time, _)| range.contains(**time)) {
            self.row_count += 1;
            self.time_min = self.time_min.min(*time);
            self.time_max = self.time_max.max(*time);

            // Every n-th row would always hit the same few series.
            let rank = hash_i64(self.row_count.cast_signed());
            if rank <= self.rank_max {
                picked.push((rank, row));
            }
        }

        while self.sample.len() + picked.len() > SAMPLE_ROWS_MAX {
            self.rank_max /= 2;
            self.sample.retain(|(rank, _)| *rank <= self.rank_max);
            picked.retain(|(rank, _)| *rank <= self.rank_max);
        }
        if picked.is_empty() {
            return Some(());
        }

        let rows = UInt32Array::from_iter_values(picked.iter().map(|(_, row)| *row));
        let hashes_of = |candidate: &KeyCandidate| {
            let position = table.schema.position_of(candidate.column)?;
            let values = take(batch.column(position), &rows, None).ok()?;
            hash_array(values.as_ref(), &table.schema.columns[position].sql_type)
        };
        let columns: Vec<Vec<u64>> = self.candidates.iter().map(hashes_of).collect::<Option<_>>()?;
        for (number, (rank, row)) in picked.into_iter().enumerate() {
            let hashes = columns.iter().map(|column| column[number]).collect();
            self.sample.push((rank, SampledRow { time: times[row as usize], hashes }));
        }
        Some(())
    }

    fn judge(&mut self, table: &Table, range: TimeRange) {
        self.next_verdict_rows = self.row_count + self.row_count.min(VERDICT_GAP_ROWS_MAX);
        if self.expected_rows(range) < u128::from(CROWDED_PERIOD_ROWS) {
            return;
        }

        let known = table.hypertable().and_then(|hypertable| hypertable.chosen.hidden_key.as_ref());
        let sample: Vec<&SampledRow> = self.sample.iter().map(|(_, row)| row).collect();
        self.verdict = match known {
            Some(key) if key.divides() => Some(key.columns.clone()),
            _ => pick_key(&self.candidates, &sample, self.row_count),
        };

        // Series columns that were chosen meanwhile are better candidates.
        if self.verdict.is_none() && candidates_of(table) != self.candidates {
            *self = Self::new(table);
        }
    }

    /// The rows of the whole period, if they go on at the rate so far.
    fn expected_rows(&self, range: TimeRange) -> u128 {
        let width = u128::from(range.end.0.abs_diff(range.start.0));
        match self.time_max.0.abs_diff(self.time_min.0) {
            0 => u128::from(self.row_count) * width.min(INSTANTS_PER_PERIOD.into()),
            span => u128::from(self.row_count) * width / u128::from(span),
        }
    }
}
