//! Sends a fragment that wants only the first rows, or the last time, to a shard's chunks in growing waves. A data node
//! routes and begins each chunk of a request, so a last point would otherwise cost more with every chunk of its table.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use datafusion::common::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use meridian_cluster::CatalogView;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{ChunkScanExec, WantedEnd, is_series_time, leaf_of, wanted_end};
use meridian_proto::TimeRange;

use crate::later_schemas::planned_table;
use crate::prune::ScanTarget;

/// Chunks of the first wave. Beginning so many takes about as long as a request.
const FIRST_CHUNKS: usize = 8;
/// Factor by which each wave is larger than the one before. 30,000 chunks are five waves.
const GROWTH: usize = 8;

type Rows = BoxStream<'static, Result<RecordBatch>>;

pub(crate) struct ChunkWaves {
    fragment: ExecPlanRef,
    target: ScanTarget,
    /// The positions in the target of the chunks that were not sent, with their times. They are sorted by time, unless
    /// any rows will do.
    unsent: VecDeque<(usize, TimeRange)>,
    /// The rows or times that are still missing.
    wanted: WantedEnd,
    /// For each column of [`WantedEnd::Times`], whether it had a value.
    has_time: Vec<bool>,
    /// The direction of the last wave.
    is_newest: bool,
    wave_chunks: usize,
}

impl ChunkWaves {
    /// `None` if the target has few chunks, or the fragment needs all.
    pub(crate) fn plan(fragment: &ExecPlanRef, target: &ScanTarget, view: &CatalogView) -> Option<Self> {
        if target.chunks.len() <= 2 * FIRST_CHUNKS {
            return None;
        }
        let leaf = leaf_of(fragment)?;
        let table = planned_table(leaf, view)?;
        let time = table.schema.position_of(table.hypertable()?.time_column)?;
        if !is_series_time(leaf.table_schema().field(time).data_type()) {
            return None;
        }
        let wanted = wanted_end(fragment, time)?;

        let ranges = target.chunks.iter().map(|(chunk, _)| Some(view.chunk(*chunk)?.range));
        let mut unsent: Vec<_> = ranges.collect::<Option<Vec<_>>>()?.into_iter().enumerate().collect();
        if !matches!(wanted, WantedEnd::AnyRows(_)) {
            unsent.sort_by_key(|(_, range)| *range);
            // The rows of a wave must all come before those of the next.
            if unsent.windows(2).any(|pair| pair[0].1 != pair[1].1 && pair[0].1.overlaps(pair[1].1)) {
                return None;
            }
        }

        Some(Self {
            fragment: Arc::clone(fragment),
            target: target.clone(),
            unsent: unsent.into(),
            wanted,
            has_time: vec![false; fragment.schema().fields().len()],
            is_newest: true,
            wave_chunks: FIRST_CHUNKS,
        })
    }

    /// The rows of all waves that are needed. `send` runs the fragment over one of them.
    pub(crate) fn run(self, send: impl Fn(ScanTarget) -> Rows + Send + 'static) -> Rows {
        let start = (self, send, stream::empty().boxed());
        stream::try_unfold(start, |(mut waves, send, mut rows): (Self, _, Rows)| async move {
            loop {
                if let Some(batch) = rows.try_next().await? {
                    let batch = waves.note(batch)?;
                    return Ok(Some((batch, (waves, send, rows))));
                }
                let Some(wave) = waves.next_wave() else { return Ok(None) };
                rows = send(wave);
            }
        })
        .boxed()
    }

    /// The part of a batch that is wanted.
    fn note(&mut self, mut batch: RecordBatch) -> Result<RecordBatch> {
        // A data node of another release returns further rows for a bare leaf, and these must not count.
        if let Some(leaf) = self.fragment.downcast_ref::<ChunkScanExec>() {
            batch = leaf.wanted_rows(batch)?;
        }

        match &mut self.wanted {
            WantedEnd::AnyRows(count) | WantedEnd::Rows { count, .. } => {
                let taken = batch.num_rows().min(*count);
                *count -= taken;
                Ok(batch.slice(0, taken))
            }
            WantedEnd::Times(is_greatest) => {
                // A time from the other end may be beaten by any chunk that was not sent.
                for (at, column) in batch.columns().iter().enumerate() {
                    self.has_time[at] |= is_greatest[at] == self.is_newest && column.null_count() < column.len();
                }
                Ok(batch)
            }
        }
    }

    fn next_wave(&mut self) -> Option<ScanTarget> {
        let is_newest = match &self.wanted {
            WantedEnd::AnyRows(0) | WantedEnd::Rows { count: 0, .. } => return None,
            WantedEnd::AnyRows(_) => false,
            WantedEnd::Rows { is_newest, .. } => *is_newest,
            WantedEnd::Times(is_greatest) => is_greatest[self.has_time.iter().position(|has_time| !has_time)?],
        };
        if is_newest != self.is_newest {
            self.is_newest = is_newest;
            self.wave_chunks = FIRST_CHUNKS;
        }

        let mut positions = Vec::new();
        let mut last_range = None;
        let mut is_in_wave = |(_, range): &mut (usize, TimeRange), count: usize| {
            last_range.replace(*range) == Some(*range) || count < self.wave_chunks
        };
        while let Some((position, _)) = if is_newest {
            self.unsent.pop_back_if(|chunk| is_in_wave(chunk, positions.len()))
        } else {
            self.unsent.pop_front_if(|chunk| is_in_wave(chunk, positions.len()))
        } {
            positions.push(position);
        }

        self.wave_chunks = self.wave_chunks.saturating_mul(GROWTH);
        positions.sort_unstable();
        self.target.at_positions(&positions)
    }
}
