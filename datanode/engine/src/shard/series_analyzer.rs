//! Reads a chunk for the choice of its table's series. All stored rows count, whether or not a snapshot sees them: a
//! long COPY should get its order before it commits.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_proto::rows::batch_bytes;
use meridian_proto::schema::{TableSchema, nullable_schema};
use meridian_proto::{ChunkId, Rejection, SchemaVersion, TableId};

use super::chunk::ShardChunk;
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::{EngineError, flaw};
use crate::keys::fingerprints;
use crate::memtable::FrozenMemtable;
use crate::pace::breathe;
use crate::series_choice::{SeriesCandidate, SeriesSample, SeriesVerdict, pick_series};

/// Limits of the sample: one row group.
const SAMPLE_ROWS_MAX: usize = 64 << 10;
const SAMPLE_BYTES_MAX: usize = 8 << 20;
/// Rows that are visited without a pause.
const STEP_ROWS: usize = 1024;

struct SeriesAnalyzer<'a, D: Disk> {
    inner: &'a Inner<D>,
    chunk: &'a ShardChunk<D>,
    schema: Arc<TableSchema>,
}

impl<D: Disk> Shard<D> {
    /// For each wanted table, the local rows and the id of the largest chunk that this shard leads.
    pub fn largest_chunks(&self, is_wanted: impl Fn(TableId) -> bool) -> BTreeMap<TableId, (u64, ChunkId)> {
        let mut largest = BTreeMap::new();
        for chunk in self.inner().chunks.borrow().values() {
            let state = chunk.state.borrow();
            if is_wanted(state.table) && state.replica.role().leads() {
                let stored = state
                    .segments
                    .iter()
                    .filter(|segment| !segment.stored.is_object())
                    .map(|segment| segment.stored.rows);
                let rows =
                    stored.sum::<u64>() + state.memtable.rows() + state.frozen.as_ref().map_or(0, FrozenMemtable::rows);
                let known = largest.entry(state.table).or_insert((rows, chunk.id));
                *known = (rows, chunk.id).max(*known);
            }
        }
        largest
    }

    /// The series that a chunk suggests. `declared` are the candidates from the table's keys and indexes.
    pub async fn choose_series(
        &self,
        chunk: ChunkId,
        version: SchemaVersion,
        declared: Vec<SeriesCandidate>,
    ) -> Result<Option<SeriesCandidate>, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        chunk.state.borrow().check_schema(version)?;
        let schema = Arc::clone(&chunk.state.borrow().schema);
        let Some(time) = chunk.state.borrow().sort.time.and_then(|time| schema.position_of(time)) else {
            return Ok(None);
        };
        let analyzer = SeriesAnalyzer { inner: self.inner(), chunk: &chunk, schema };
        let verdict = analyzer.choose(time, declared).await.map_err(|rejection| chunk.explain(rejection))?;
        Ok(if let SeriesVerdict::Chosen(candidate) = verdict { Some(candidate) } else { None })
    }
}

impl<D: Disk> SeriesAnalyzer<'_, D> {
    async fn choose(&self, time: usize, declared: Vec<SeriesCandidate>) -> Result<SeriesVerdict, Rejection> {
        let by_keys = self.judge(declared).await?;
        if matches!(by_keys, SeriesVerdict::Chosen(_) | SeriesVerdict::TooEarly) {
            return Ok(by_keys);
        }
        let sample = SeriesSample::try_new(self.sample().await?, &self.schema, time).await?;
        match self.judge(sample.by_repeated_times().await?).await? {
            SeriesVerdict::None if matches!(by_keys, SeriesVerdict::None) => {
                self.judge(sample.by_size().await?.into_iter().collect()).await
            }
            by_times => Ok(by_times),
        }
    }

    async fn sample(&self) -> Result<RecordBatch, Rejection> {
        let (mut batches, mut rows, mut bytes) = (Vec::new(), 0, 0);
        let all: Vec<usize> = (0..self.schema.columns.len()).collect();
        self.visit(&all, &mut |batch| {
            (rows, bytes) = (rows + batch.num_rows(), bytes + batch_bytes(&batch));
            batches.push(batch);
            Ok(if rows < SAMPLE_ROWS_MAX && bytes < SAMPLE_BYTES_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })
        .await?;
        Ok(concat_batches(&nullable_schema(&self.schema.columns), &batches).map_err(flaw)?)
    }

    /// Counts the series of all candidates in one pass over the chunk.
    async fn judge(&self, mut candidates: Vec<SeriesCandidate>) -> Result<SeriesVerdict, Rejection> {
        if candidates.is_empty() {
            return Ok(SeriesVerdict::None);
        }
        let is_read = |position: &usize| candidates.iter().any(|candidate| candidate.columns.contains(position));
        let read: Vec<usize> = (0..self.schema.columns.len()).filter(is_read).collect();
        self.visit(&read, &mut |batch| {
            for candidate in &mut candidates {
                let own = read.iter().zip(batch.columns()).filter(|(position, _)| candidate.columns.contains(position));
                let typed = own.map(|(position, values)| (values, &self.schema.columns[*position].sql_type));
                candidate.count(&fingerprints(typed, batch.num_rows()).map_err(flaw)?);
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(pick_series(candidates))
    }

    /// Passes some columns of the rows in memory, and then of those in segments.
    async fn visit(&self, positions: &[usize], visitor: &mut Visitor<'_>) -> Result<(), Rejection> {
        let (memory, segments) = {
            let state = self.chunk.state.borrow();
            state.check_schema(self.schema.version)?;
            (
                state.contents().flat_map(|contents| contents.batches().cloned()).collect::<Vec<_>>(),
                state.segments.clone(),
            )
        };
        for batch in memory {
            if in_steps(&batch.project(positions).map_err(flaw)?, visitor).await?.is_break() {
                return Ok(());
            }
        }
        let columns: Vec<_> = positions.iter().map(|position| self.schema.columns[*position].clone()).collect();
        let Inner { disk, options, opened, .. } = self.inner;
        for segment in segments.into_iter().rev().filter(|segment| !segment.stored.is_object()) {
            let reader = segment.reader(disk, self.chunk.id_and_directory(), options.cluster, opened).await?;
            for row_group in 0..reader.row_groups().len() {
                self.inner.check_alive()?;
                if in_steps(&reader.read(row_group, &columns, &breathe).await?.batch, visitor).await?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

type Visitor<'a> = dyn FnMut(RecordBatch) -> Result<ControlFlow<()>, EngineError> + 'a;

async fn in_steps(batch: &RecordBatch, visitor: &mut Visitor<'_>) -> Result<ControlFlow<()>, EngineError> {
    for start in (0..batch.num_rows()).step_by(STEP_ROWS) {
        if visitor(batch.slice(start, STEP_ROWS.min(batch.num_rows() - start)))?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        breathe().await;
    }
    Ok(ControlFlow::Continue(()))
}
