//! Hands a memtable's series index to its readers, and counts the index's memory.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;

use arrow::error::ArrowError;
use meridian_proto::TransactionId;

use super::findings::MemtableRead;
use super::look_up::RowNumbering;
use super::{BatchVisibility, CommittedRows, MemtableContents, VisibleRows};
use crate::error::{EngineError, flaw};
use crate::index::IndexLookup;
use crate::replica::ANY_TIME;
use crate::strategies::{MemoryRequest, MemoryScan, NumberedBatch, SeriesIndex};
use crate::tombstone::RowOrigin;
use crate::visibility::IntentOutcome;

/// Rows below which a memtable gets no index. A plan filters or groups so many in some 20 us.
const ROWS_MIN: usize = 512;

#[derive(Clone, Default)]
pub(super) struct SharedIndex {
    index: RefCell<Option<Rc<RefCell<SeriesIndex>>>>,
    /// The size of the index at the last read or write. The shard's counters can only change then.
    bytes: Cell<usize>,
}

/// The visible rows of a chunk's memtables.
#[derive(Default)]
pub struct MemoryRows {
    pub plain: Vec<VisibleRows>,
    pub indexed: Vec<MemoryScan>,
}

impl MemtableContents {
    /// Like [`Self::visible`], but wholly visible batches are left to an index by the columns `key`, if there are any.
    pub fn add_visible(
        &self,
        reading: &MemtableRead<'_>,
        key: &[usize],
        outcome: impl Fn(TransactionId) -> IntentOutcome,
        rows: &mut MemoryRows,
    ) -> Result<(), ArrowError> {
        self.series.recount();
        let Some(mut scan) = self.begin_scan(reading, key) else {
            return self.visible(reading, outcome).map(|visible| rows.plain.extend(visible));
        };
        let time = scan.index.borrow().time;
        let mut others = Vec::new();
        for committed in &self.committed {
            let mut findings = committed.findings.borrow_mut();
            if !findings.may_match(&committed.batch, reading.bounds) {
                continue;
            }
            let origin = |row| RowOrigin::Committed(committed.commits.get(row));
            if matches!(committed.seen(reading.view), BatchVisibility::All)
                && findings.left(&committed.batch, reading, origin)?.is_none()
            {
                scan.visible.push(numbered(committed));
                scan.times.push(findings.range(&committed.batch, time).unwrap_or(ANY_TIME));
            } else {
                others.push(committed);
            }
        }
        rows.plain.extend(self.visible_among(others, reading, outcome)?);
        rows.indexed.extend((!scan.visible.is_empty()).then_some(scan));
        Ok(())
    }

    fn begin_scan(&self, reading: &MemtableRead<'_>, key: &[usize]) -> Option<MemoryScan> {
        let last = self.committed.last().filter(|last| last.end() >= ROWS_MIN && !key.is_empty())?;
        let time = reading.schema.position_of(reading.time?)?;
        if reading.sought.is_some_and(|sought| !self.series.serves(sought, key)) {
            return None;
        }
        let mut slot = self.series.index.borrow_mut();
        if slot.as_ref().is_none_or(|index| index.borrow().key != key) {
            *slot = Some(Rc::new(RefCell::new(SeriesIndex::new(key.to_vec(), time, &last.batch)?)));
        }
        let index = Rc::clone(slot.as_ref()?);
        let known = self.committed.partition_point(|rows| rows.end() <= index.borrow().row_count());
        let bytes: usize = self.committed.iter().map(|rows| rows.bytes).sum();
        Some(MemoryScan {
            index,
            unindexed: self.committed[known..].iter().map(numbered).collect(),
            visible: Vec::new(),
            times: Vec::new(),
            row_bytes: bytes / last.end(),
            row_count: last.end(),
        })
    }
}

impl MemoryRows {
    /// Turns the indexed batches into plain rows. Returns the numbers of the rows that the indexes have examined, and
    /// of those that they have spared the reader.
    pub async fn read_indexes(&mut self, request: MemoryRequest<'_>) -> Result<(usize, usize), EngineError> {
        let (mut plain, mut examined, mut spared) = (Vec::new(), 0, 0);
        for scan in std::mem::take(&mut self.indexed) {
            let answer = scan.run(request).await?;
            let (answered, rest) = scan.visible.split_at(answer.batch_count);
            examined += answer.rows_examined;
            spared += answered.iter().map(|batch| batch.rows.num_rows()).sum::<usize>() - answer.rows_examined;
            plain.extend(answer.rows.into_iter().map(|batch| VisibleRows { batch, times: ANY_TIME }));
            for (batch, times) in rest.iter().zip(&scan.times[answer.batch_count..]) {
                plain.push(VisibleRows { batch: batch.rows.project(request.columns).map_err(flaw)?, times: *times });
            }
        }
        self.plain.splice(..0, plain);
        Ok((examined, spared))
    }
}

impl SharedIndex {
    /// Whether an index by `key` finds the sought rows faster than their hash table, which gives up on long series.
    fn serves(&self, sought: &IndexLookup, key: &[usize]) -> bool {
        let has_short_series = self.index.borrow().as_ref().is_some_and(|index| index.borrow().has_many_short_series());
        sought.columns.iter().all(|column| key.contains(&column.position)) && !has_short_series
    }

    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub fn recount(&self) {
        self.bytes.set(self.index.borrow().as_ref().map_or(0, |index| index.borrow().memory_bytes()));
    }
}

impl fmt::Debug for SharedIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a series index of {} bytes", self.bytes())
    }
}

fn numbered(rows: &CommittedRows) -> NumberedBatch {
    NumberedBatch { first: rows.first, rows: rows.batch.clone() }
}
