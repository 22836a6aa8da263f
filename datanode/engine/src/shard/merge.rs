//! Merges sorted segments into one stream of sorted rows. One row group of each segment is in memory. A stretch of rows
//! that no other segment interrupts is passed on as a slice.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use meridian_proto::Ts;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::{Column, TableSchema};

use crate::disk::DiskFile;
use crate::error::EngineError;
use crate::nulls::interleave_rows;
use crate::order::{KeyRows, SortKeyEncoder};
use crate::pace::breathe;
use crate::segment::{SegmentReader, SegmentRows};

/// Rows of one merged batch, about.
const BATCH_ROWS: usize = 8192;
/// Average length from which on stretches are sliced instead of copied: the segment writer joins slices itself.
const SLICE_ROWS: usize = 512;

/// Rows that get another commit timestamp, by row group.
pub type RestampedRows = BTreeMap<usize, Vec<(u32, Ts)>>;

/// A sorted segment that is merged.
pub struct MergeInput<F: DiskFile> {
    pub reader: Rc<SegmentReader<F>>,
    /// Commit timestamp of a decided run, whose rows have none of their own.
    pub commit: Option<Ts>,
    /// Deleted rows to leave out, sorted, by row group.
    pub deleted: Rc<BTreeMap<usize, Vec<u32>>>,
    pub restamped: Rc<RestampedRows>,
    /// The only rows to take.
    pub band: Option<TimeBand>,
}

/// The rows whose times lie in a range. NULL counts as the least time.
#[derive(Clone)]
pub struct TimeBand {
    pub column: Column,
    pub times: RangeInclusive<i64>,
}

/// Schema and order of the merged rows.
pub struct MergeTarget {
    pub schema: Arc<TableSchema>,
    pub keys: SortKeyEncoder,
    /// Greatest commit timestamp that a planted bug erases; 0 without one.
    pub erased_upto: Ts,
    /// The timestamp that all earlier commits get (R38).
    pub merged_upto: Ts,
}

/// Rows of one row group, all columns of the table.
pub struct GroupRows {
    pub batch: RecordBatch,
    pub commits: Vec<u64>,
}

impl<F: DiskFile> MergeInput<F> {
    /// All rows of a new segment.
    pub fn of(reader: Rc<SegmentReader<F>>) -> Self {
        Self { reader, commit: None, deleted: Rc::default(), restamped: Rc::default(), band: None }
    }

    pub fn within(&self, band: &TimeBand) -> Self {
        Self {
            reader: Rc::clone(&self.reader),
            commit: self.commit,
            deleted: Rc::clone(&self.deleted),
            restamped: Rc::clone(&self.restamped),
            band: Some(band.clone()),
        }
    }

    /// The rows of a row group that lie in the band, deleted or not.
    async fn select(&self, group: usize) -> Result<Vec<Range<usize>>, EngineError> {
        let facts = self.reader.row_group(group);
        let Some(TimeBand { column, times }) = &self.band else { return Ok(std::iter::once(0..facts.rows).collect()) };
        let is_outside = facts.time.is_some_and(|(min, max)| max < *times.start() || *times.end() < min);
        if is_outside && column.not_null {
            return Ok(Vec::new());
        }

        let read = self.reader.read(group, std::slice::from_ref(column), &breathe).await?;
        let stored = numbers_of_times(read.batch.column(0)).map_err(arrow)?;
        let is_within: BooleanBuffer = stored.iter().map(|time| times.contains(&time.unwrap_or(i64::MIN))).collect();
        Ok(is_within.set_slices().map(|(start, end)| start..end).collect())
    }
}

impl MergeTarget {
    /// Reads a row group as rows of the table's current schema.
    pub async fn read<F: DiskFile>(&self, source: &MergeInput<F>, group: usize) -> Result<GroupRows, EngineError> {
        let selected = source.select(group).await?;
        if selected.is_empty() {
            return Ok(GroupRows { batch: RecordBatch::new_empty(self.arrow()), commits: Vec::new() });
        }

        let rows = source.reader.read_once(group, &self.schema.columns, &selected, &breathe).await?;
        let count = rows.batch.num_rows();
        let mut commits = match (source.commit, &rows.commits) {
            (Some(commit), _) => vec![self.merged_commit(commit); count],
            (None, Some(commits)) => (0..count).map(|row| self.merged_commit(commits.get(row))).collect(),
            (None, None) => {
                return Err(EngineError::Rows(format!("{} has no commits", source.reader.path().display())));
            }
        };
        for (row, commit) in source.restamped.get(&group).into_iter().flatten() {
            assert!(source.band.is_none(), "rows are restamped by their numbers in the whole row group");
            commits[*row as usize] = commit.0;
        }
        let Some(deleted) = source.deleted.get(&group).filter(|deleted| !deleted.is_empty()) else {
            return Ok(GroupRows { batch: rows.batch, commits });
        };
        let is_left: BooleanArray = selected
            .into_iter()
            .flatten()
            .map(|row| Some(deleted.binary_search(&(row as u32)).is_err()))
            .collect::<Vec<_>>()
            .into();
        let batch = filter_record_batch(&rows.batch, &is_left).map_err(arrow)?;
        Ok(GroupRows { commits: is_left.values().set_indices().map(|row| commits[row]).collect(), batch })
    }

    /// R31: no row gets a lower commit timestamp. No reader needs one below the GC horizon, but a tombstone may.
    fn merged_commit(&self, commit: Ts) -> u64 {
        if commit <= self.erased_upto { 0 } else { commit.max(self.merged_upto).0 }
    }

    /// The table's columns, all nullable: rows from before a column became NOT NULL may have NULLs in it.
    pub fn arrow(&self) -> SchemaRef {
        let nullable = |column: &Column| column.sql_type.field(&column.name, true);
        Arc::new(Schema::new(self.schema.columns.iter().map(nullable).collect::<Vec<Field>>()))
    }
}

/// Adds to `deleted` the rows with a later commit timestamp, or in a run those of a later command.
pub async fn add_rows_after<F: DiskFile>(
    reader: &SegmentReader<F>,
    last: Ts,
    deleted: &mut BTreeMap<usize, Vec<u32>>,
) -> Result<(), EngineError> {
    for (number, group) in reader.row_groups().enumerate() {
        if group.commits.is_some_and(|(_, max)| max > last)
            && let Some(commits) = reader.read(number, &[], &breathe).await?.commits
        {
            let rows = deleted.entry(number).or_default();
            rows.extend((0..group.rows).filter(|row| commits.get(*row) > last).map(|row| row as u32));
            rows.sort_unstable();
            rows.dedup();
        }
    }
    Ok(())
}

/// A source and its next row.
pub struct MergeCursor<F: DiskFile> {
    source: MergeInput<F>,
    group_next: usize,
    current: Option<CurrentGroup>,
}

struct CurrentGroup {
    rows: GroupRows,
    keys: KeyRows,
    at: usize,
}

impl<F: DiskFile> MergeCursor<F> {
    /// Opens a source at its first row, with the first row group in memory.
    pub async fn open(source: MergeInput<F>, target: &MergeTarget) -> Result<Self, EngineError> {
        let mut cursor = Self { source, group_next: 0, current: None };
        cursor.load(target).await?;
        Ok(cursor)
    }

    pub fn into_source(self) -> MergeInput<F> {
        self.source
    }

    pub fn memory_bytes(&self) -> usize {
        self.current.as_ref().map_or(0, |current| {
            current.rows.batch.get_array_memory_size() + current.rows.commits.len() * 8 + current.keys.memory_bytes()
        })
    }

    async fn load(&mut self, target: &MergeTarget) -> Result<(), EngineError> {
        let before = self.current.take();
        let rows = loop {
            if self.group_next == self.source.reader.row_groups().len() {
                return Ok(());
            }
            let rows = target.read(&self.source, self.group_next).await?;
            if rows.batch.num_rows() > 0 {
                break rows;
            }
            // All rows of this row group are purged, or lie in other bands.
            self.group_next += 1;
        };
        let keys = target.keys.of(&rows.batch).await.map_err(arrow)?;
        let follows = before.is_none_or(|before| before.keys.compare(before.at - 1, &keys, 0).is_le());
        let is_sorted = is_sorted(&keys, rows.batch.num_rows()).await;
        if !follows || !is_sorted {
            return Err(EngineError::OutOfOrder { path: self.source.reader.path().to_owned() });
        }
        self.group_next += 1;
        self.current = Some(CurrentGroup { rows, keys, at: 0 });
        Ok(())
    }
}

/// Checked, not trusted: a merge of unsorted rows would write a segment with wrong zone maps and a wrong order.
async fn is_sorted(keys: &KeyRows, count: usize) -> bool {
    for row in 1..count {
        if keys.compare(row - 1, keys, row).is_gt() {
            return false;
        }
        if row % BATCH_ROWS == 0 {
            breathe().await;
        }
    }
    true
}

impl CurrentGroup {
    fn is_at_end(&self) -> bool {
        self.at == self.rows.batch.num_rows()
    }

    /// End of the rows that precede the current row of `other`, found by doubling steps.
    fn end_before(&self, other: &Self, wins_ties: bool) -> usize {
        let comes_before = |row: usize| {
            let compared = self.keys.compare(row, &other.keys, other.at);
            compared.is_lt() || wins_ties && compared.is_eq()
        };
        let count = self.rows.batch.num_rows();
        let (mut known, mut step) = (self.at, 1);
        while known + step < count && comes_before(known + step) {
            known += step;
            step *= 2;
        }
        let mut end = (known + step).min(count);
        while end - known > 1 {
            let middle = known + (end - known) / 2;
            if comes_before(middle) { known = middle } else { end = middle }
        }
        end
    }
}

/// Merges the rows of all cursors; rows with equal keys are in the order of the cursors.
pub struct SegmentMerge<'a, F: DiskFile> {
    target: &'a MergeTarget,
    arrow: SchemaRef,
    cursors: Vec<MergeCursor<F>>,
    ready: VecDeque<SegmentRows>,
}

/// Consecutive rows of a cursor's row group.
struct Stretch {
    cursor: usize,
    rows: Range<usize>,
}

impl<'a, F: DiskFile> SegmentMerge<'a, F> {
    pub fn new(target: &'a MergeTarget, cursors: Vec<MergeCursor<F>>) -> Self {
        Self { target, arrow: target.arrow(), cursors, ready: VecDeque::new() }
    }

    /// Whether all rows were handed out.
    pub fn is_done(&self) -> bool {
        self.ready.is_empty() && self.cursors.iter().all(|cursor| cursor.current.is_none())
    }

    pub async fn next(&mut self) -> Result<Option<SegmentRows>, EngineError> {
        while self.ready.is_empty() && !self.is_done() {
            let stretches = self.take_stretches();
            self.gather(&stretches).map_err(arrow)?;
            for cursor in &mut self.cursors {
                if cursor.current.as_ref().is_some_and(CurrentGroup::is_at_end) {
                    cursor.load(self.target).await?;
                }
            }
            breathe().await;
        }
        Ok(self.ready.pop_front())
    }

    /// The next rows, up to the end of a row group at most: a row group must stay in memory until its rows are
    /// gathered.
    fn take_stretches(&mut self) -> Vec<Stretch> {
        let (mut stretches, mut rows) = (Vec::new(), 0);
        while rows < BATCH_ROWS {
            let Some(first) = self.least(None) else { break };
            let second = self.least(Some(first));
            let current = |at: usize| self.cursors[at].current.as_ref();
            let Some(leading) = current(first) else { break };
            let end = match second.and_then(|second| Some((second, current(second)?))) {
                Some((second, other)) => leading.end_before(other, first < second),
                None => leading.rows.batch.num_rows(),
            };
            let taken = leading.at..end.min(leading.at + BATCH_ROWS - rows);
            rows += taken.len();
            let Some(leading) = self.cursors[first].current.as_mut() else { break };
            leading.at = taken.end;
            let is_at_end = leading.is_at_end();
            stretches.push(Stretch { cursor: first, rows: taken });
            if is_at_end {
                break;
            }
        }
        stretches
    }

    /// The cursor with the least row, other than `except`.
    fn least(&self, except: Option<usize>) -> Option<usize> {
        let mut least: Option<(usize, &CurrentGroup)> = None;
        for (at, cursor) in self.cursors.iter().enumerate() {
            let Some(current) = cursor.current.as_ref().filter(|current| Some(at) != except && !current.is_at_end())
            else {
                continue;
            };
            if least.is_none_or(|(_, best)| current.keys.compare(current.at, &best.keys, best.at).is_lt()) {
                least = Some((at, current));
            }
        }
        least.map(|(at, _)| at)
    }

    fn gather(&mut self, stretches: &[Stretch]) -> Result<(), ArrowError> {
        let groups: Vec<Option<&GroupRows>> =
            self.cursors.iter().map(|cursor| cursor.current.as_ref().map(|current| &current.rows)).collect();
        let taken: Vec<(&Stretch, &GroupRows)> =
            stretches.iter().filter_map(|stretch| Some((stretch, groups[stretch.cursor]?))).collect();
        let count: usize = stretches.iter().map(|stretch| stretch.rows.len()).sum();
        let mut gathered = Vec::new();
        if count >= stretches.len() * SLICE_ROWS {
            for (Stretch { rows, .. }, group) in taken {
                let commits = Some(group.commits[rows.clone()].to_vec());
                gathered.push(SegmentRows { batch: group.batch.slice(rows.start, rows.len()), commits });
            }
        } else {
            let commits = taken.iter().flat_map(|(stretch, group)| &group.commits[stretch.rows.clone()]);
            let commits = Some(commits.copied().collect());
            gathered.push(SegmentRows { batch: interleaved(&self.arrow, &groups, stretches)?, commits });
        }
        self.ready.extend(gathered);
        Ok(())
    }
}

/// The stretches copied into one batch.
fn interleaved(
    arrow: &SchemaRef,
    groups: &[Option<&GroupRows>],
    stretches: &[Stretch],
) -> Result<RecordBatch, ArrowError> {
    // Only cursors that contribute rows, each with its position among them.
    let mut places = vec![usize::MAX; groups.len()];
    let mut used = Vec::new();
    for stretch in stretches {
        if let (usize::MAX, Some(group)) = (places[stretch.cursor], groups[stretch.cursor]) {
            places[stretch.cursor] = used.len();
            used.push(&group.batch);
        }
    }
    let rows = |stretch: &Stretch| {
        let place = places[stretch.cursor];
        stretch.rows.clone().map(move |row| (place, row))
    };
    let indices: Vec<(usize, usize)> = stretches.iter().flat_map(rows).collect();
    interleave_rows(arrow, &used, &indices)
}

/// The rows (number of the group, row within it) as one batch.
pub fn gathered(arrow: &SchemaRef, groups: &[GroupRows], rows: &[(u32, u32)]) -> Result<SegmentRows, ArrowError> {
    let indices: Vec<(usize, usize)> = rows.iter().map(|(group, row)| (*group as usize, *row as usize)).collect();
    let batches: Vec<&RecordBatch> = groups.iter().map(|group| &group.batch).collect();
    let commits = indices.iter().map(|(group, row)| groups[*group].commits[*row]).collect();
    Ok(SegmentRows { batch: interleave_rows(arrow, &batches, &indices)?, commits: Some(commits) })
}

fn arrow(error: ArrowError) -> EngineError {
    EngineError::Rows(error.to_string())
}
