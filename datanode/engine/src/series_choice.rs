//! Chooses the series columns of a table from its keys and its rows. The result depends on nothing else.

use std::collections::{BTreeSet, HashSet};

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take;
use meridian_proto::SqlType;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::TableSchema;
use meridian_proto::series::SeriesReason;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{EngineError, flaw};
use crate::keys::{combined, fingerprints_at};
use crate::pace::breathe;
use crate::segment::ColumnEncoder;

/// Mean rows of a series from which its order pays for its entries in the directories.
const SERIES_ROWS_MIN: u64 = 30;
/// Rows of a chunk up to which a rule whose series are still short holds back the later rules.
const PATIENCE_ROWS: u64 = 25_000_000;
/// Rows without a repeated value from which a column counts as an id: four rounds of a million devices.
const DISTINCT_ROWS_MAX: u64 = 4_000_000;
/// Columns that the rules on rows try: 696 sets of up to three.
const COLUMNS_MAX: usize = 16;
const SET_COLUMNS_MAX: usize = 3;
/// Sets of one size that are counted over the whole chunk.
const SETS_MAX: usize = 3;
/// Ties from which their number tells chance from a key: half as many would lie 2.5 standard deviations away.
const CHANCE_TIES_MIN: usize = 25;
/// Hashes that a count of series keeps. Its error is then 3 %.
const SKETCH_HASHES: usize = 1024;
/// Rows that are hashed without a pause.
const STEP_ROWS: usize = 4096;

/// Columns that may identify the series, with a count of their values.
#[derive(Clone, Debug)]
pub struct SeriesCandidate {
    /// Positions in the table's schema.
    pub columns: Vec<usize>,
    pub reason: SeriesReason,
    rows: u64,
    /// The least hashes of the values.
    sketch: BTreeSet<u64>,
}

pub(crate) enum SeriesVerdict {
    Chosen(SeriesCandidate),
    /// A rule may still succeed with more rows.
    TooEarly,
    /// Nearly all rows differ so far, as ids do, but also the first reports of many devices.
    AllDistinct,
    None,
}

/// Rows that were written together. A random sample would show neither repeated times nor their encoded size.
pub(crate) struct SeriesSample<'a> {
    rows: RecordBatch,
    schema: &'a TableSchema,
    time: usize,
    /// The columns that may identify series, those with the fewest values first.
    columns: Vec<SampledColumn>,
}

struct SampledColumn {
    position: usize,
    hashes: Vec<u64>,
    distinct: u64,
}

impl SeriesCandidate {
    #[must_use]
    pub fn new(columns: Vec<usize>, reason: SeriesReason) -> Self {
        Self { columns, reason, rows: 0, sketch: BTreeSet::new() }
    }

    /// Counts rows, by the hashes of their values in the candidate's columns.
    pub(crate) fn count(&mut self, hashes: &[u64]) {
        self.rows += hashes.len() as u64;
        let mut limit = self.sketch_limit().unwrap_or(u64::MAX);
        for hash in hashes {
            if *hash < limit && self.sketch.insert(*hash) && self.sketch.len() > SKETCH_HASHES {
                self.sketch.pop_last();
                limit = self.sketch_limit().unwrap_or(u64::MAX);
            }
        }
    }

    fn sketch_limit(&self) -> Option<u64> {
        self.sketch.last().copied().filter(|_| self.sketch.len() == SKETCH_HASHES)
    }

    fn series(&self) -> u64 {
        self.sketch_limit()
            .map_or(self.sketch.len() as u64, |limit| (SKETCH_HASHES as f64 * u64::MAX as f64 / limit as f64) as u64)
    }
}

/// The first of the counted candidates whose series are long enough.
pub(crate) fn pick_series(candidates: Vec<SeriesCandidate>) -> SeriesVerdict {
    let mut awaited = None;
    let is_young = candidates.iter().any(|candidate| candidate.rows < DISTINCT_ROWS_MAX);
    for candidate in candidates {
        let series_rows = candidate.rows / candidate.series().max(1);
        if series_rows >= SERIES_ROWS_MIN && awaited.is_none_or(|rule| rule == candidate.reason) {
            return SeriesVerdict::Chosen(candidate);
        }
        if series_rows > 1 && candidate.rows < PATIENCE_ROWS {
            awaited.get_or_insert(candidate.reason);
        }
    }
    if awaited.is_some() {
        SeriesVerdict::TooEarly
    } else if is_young {
        SeriesVerdict::AllDistinct
    } else {
        SeriesVerdict::None
    }
}

/// Whether values of this type can name a series, as opposed to measuring something.
#[must_use]
pub fn is_series_type(sql_type: &SqlType) -> bool {
    use SqlType::{Char, Int2, Int4, Int8, Jsonb, Text, Uuid, Varchar};
    matches!(sql_type, Int2 | Int4 | Int8 | Text | Varchar(_) | Char(_) | Uuid | Jsonb)
}

impl<'a> SeriesSample<'a> {
    pub async fn try_new(rows: RecordBatch, schema: &'a TableSchema, time: usize) -> Result<Self, EngineError> {
        let type_of = |position: &usize| &schema.columns[*position].sql_type;
        let mut positions: Vec<_> =
            (0..schema.columns.len()).filter(|at| *at != time && is_series_type(type_of(at))).collect();
        // Integers are often measurements, so the limit drops them first.
        positions.sort_by_key(|at| type_of(at).arrow().is_integer());
        let mut columns = Vec::new();
        for position in positions.into_iter().take(COLUMNS_MAX) {
            let hashes = fingerprints_at(&rows, schema, &[position]).map_err(flaw)?;
            columns.push(SampledColumn { position, distinct: distinct(&hashes).await, hashes });
        }
        columns.retain(|column| column.distinct > 1);
        columns.sort_by_key(|column| column.distinct);
        Ok(Self { rows, schema, time, columns })
    }

    /// If times repeat: the smallest sets of columns that, with the time, tell 99 % of the rows apart.
    pub async fn by_repeated_times(&self) -> Result<Vec<SeriesCandidate>, EngineError> {
        let times = fingerprints_at(&self.rows, self.schema, &[self.time]).map_err(flaw)?;
        if distinct(&times).await > times.len() as u64 / 4 * 3 {
            return Ok(Vec::new());
        }
        let mut found: Vec<u32> = Vec::new();
        for size in 1..=SET_COLUMNS_MAX {
            let smaller = found.len();
            for set in (1_u32..1 << self.columns.len()).filter(|set| set.count_ones() as usize == size) {
                let is_minimal = found.iter().all(|known| set & known != *known);
                if is_minimal && found.len() < smaller + SETS_MAX && self.tells_apart(set, &times).await {
                    found.push(set);
                }
            }
        }
        let positions = |set| self.members(set).map(|column| column.position).collect();
        Ok(found.into_iter().map(|set| SeriesCandidate::new(positions(set), SeriesReason::RepeatedTimes)).collect())
    }

    /// The column in whose order the rows encode smallest, if that saves a tenth.
    pub async fn by_size(&self) -> Result<Option<SeriesCandidate>, EngineError> {
        let times = numbers_of_times(self.rows.column(self.time)).map_err(flaw)?;
        let mut by_time: Vec<u32> = (0..self.rows.num_rows() as u32).collect();
        by_time.sort_by_key(|row| times.value(*row as usize));
        let (mut least, mut best) = (self.encoded_bytes(by_time.clone()).await? / 10 * 9, None);
        for column in self.columns.iter().filter(|column| column.distinct <= by_time.len() as u64 / 2) {
            let mut order = by_time.clone();
            order.sort_by_key(|row| column.hashes[*row as usize]);
            let bytes = self.encoded_bytes(order).await?;
            if bytes < least {
                (least, best) = (bytes, Some(column.position));
            }
        }
        Ok(best.map(|position| SeriesCandidate::new(vec![position], SeriesReason::Size)))
    }

    /// The columns of a set, which has one bit for each.
    fn members(&self, set: u32) -> impl Iterator<Item = &SampledColumn> {
        self.columns.iter().enumerate().filter(move |(bit, _)| set >> bit & 1 == 1).map(|(_, column)| column)
    }

    /// Any column with many values tells most rows apart by chance. Those of a series do so far better with their own
    /// times than with shuffled ones.
    async fn tells_apart(&self, set: u32, times: &[u64]) -> bool {
        let Some(ties) = self.ties(set, times, times.len() / 100).await else { return false };
        // Within one round of very many series, only rows that were sent twice can tie, whatever their times.
        if ties < CHANCE_TIES_MIN || self.ties(set, &vec![0; times.len()], 2 * ties).await.is_some() {
            return true;
        }
        let mut shuffled = times.to_vec();
        (0..times.len()).for_each(|row| shuffled.swap(row, xxh3_64(&row.to_le_bytes()) as usize % (row + 1)));
        self.ties(set, &shuffled, 2 * ties).await.is_none()
    }

    /// The rows that equal an earlier one in the set and the time; `None` if they are more than `ties_max`.
    async fn ties(&self, set: u32, times: &[u64], ties_max: usize) -> Option<usize> {
        let (members, mut seen): (Vec<_>, HashSet<u64, PrehashedState>) =
            (self.members(set).collect(), HashSet::default());
        for (row, time) in times.iter().enumerate() {
            seen.insert(
                members.iter().fold(xxh3_64(&time.to_le_bytes()), |all, column| combined(all, column.hashes[row])),
            );
            if row + 1 - seen.len() > ties_max {
                return None;
            }
            if row % STEP_ROWS == 0 {
                breathe().await;
            }
        }
        Some(times.len() - seen.len())
    }

    async fn encoded_bytes(&self, order: Vec<u32>) -> Result<usize, EngineError> {
        let mut encoder = ColumnEncoder::new().map_err(|error| EngineError::Rows(error.to_string()))?;
        let (order, mut pages) = (UInt32Array::from(order), Vec::new());
        for (values, column) in self.rows.columns().iter().zip(&self.schema.columns) {
            breathe().await;
            encoder.encode(&take(values, &order, None).map_err(flaw)?, &column.sql_type, &mut pages)?;
        }
        Ok(pages.len())
    }
}

async fn distinct(hashes: &[u64]) -> u64 {
    let mut seen = HashSet::<u64, PrehashedState>::default();
    for step in hashes.chunks(STEP_ROWS) {
        seen.extend(step);
        breathe().await;
    }
    seen.len() as u64
}
