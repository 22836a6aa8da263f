//! Profiles the columns of a text file on several threads, while the caller splits it into rows. Each column stays with
//! one thread, which sees its values in their order.

use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use super::options::LoadOptions;
use super::profile::ColumnProfile;
use super::record::{CellKind, TextRecord};

/// Splitting takes about a quarter of the time, so it cannot keep more threads busy.
const THREADS_MAX: usize = 4;
/// A batch, with the positions of its cells, stays in the processor's cache.
const BATCH_BYTES: usize = 256 << 10;
const WAITING_BATCHES_MAX: usize = 2;

#[derive(Default)]
struct RowBatch {
    bytes: Vec<u8>,
    /// Each cell's place within the bytes of its row.
    cells: Vec<(Range<usize>, CellKind)>,
    /// The line of each row, its start in `bytes`, and its part of `cells`.
    rows: Vec<(u64, usize, Range<usize>)>,
    width: usize,
}

pub(super) struct RowSink {
    batch: RowBatch,
    threads: Vec<SyncSender<Arc<RowBatch>>>,
}

/// Returns the result of `read`, and the profile of each column of the rows that it has pushed.
pub(super) fn profile_rows<T>(options: &LoadOptions, read: impl FnOnce(&mut RowSink) -> T) -> (T, Vec<ColumnProfile>) {
    let thread_count = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    thread::scope(|scope| {
        let start = |first: usize| {
            let (sender, batches) = sync_channel(WAITING_BATCHES_MAX);
            (sender, scope.spawn(move || profile_columns(batches, first, thread_count, options)))
        };
        let (threads, handles): (Vec<_>, Vec<_>) = (0..thread_count).map(start).unzip();
        let mut sink = RowSink { batch: RowBatch::default(), threads };
        let result = read(&mut sink);
        sink.flush();
        drop(sink);
        let joined = handles.into_iter().map(|handle| handle.join().unwrap_or_else(|panic| resume_unwind(panic)));
        let mut parts: Vec<_> = joined.map(Vec::into_iter).collect();
        (result, (0..).map_while(|column| parts[column % thread_count].next()).collect())
    })
}

impl RowSink {
    pub(super) fn push(&mut self, record: &TextRecord) {
        let RowBatch { bytes, cells, rows, width } = &mut self.batch;
        rows.push((record.line, bytes.len(), cells.len()..cells.len() + record.cells.len()));
        bytes.extend_from_slice(&record.bytes);
        cells.extend_from_slice(&record.cells);
        *width = record.cells.len().max(*width);
        if bytes.len() + size_of_val(&cells[..]) + size_of_val(&rows[..]) >= BATCH_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        let RowBatch { bytes, cells, rows, .. } = &self.batch;
        let (bytes, cells, rows) =
            (Vec::with_capacity(bytes.len()), Vec::with_capacity(cells.len()), Vec::with_capacity(rows.len()));
        let batch = Arc::new(std::mem::replace(&mut self.batch, RowBatch { bytes, cells, rows, width: 0 }));
        // Only a thread that has panicked takes no batch, which its join reports.
        self.threads.iter().for_each(|thread| drop(thread.send(Arc::clone(&batch))));
    }
}

/// The profiles of the columns `first`, `first + step` and so on.
fn profile_columns(
    batches: Receiver<Arc<RowBatch>>,
    first: usize,
    step: usize,
    options: &LoadOptions,
) -> Vec<ColumnProfile> {
    let mut profiles: Vec<ColumnProfile> = Vec::new();
    for batch in batches {
        let columns = (first..batch.width).step_by(step);
        profiles.resize_with(profiles.len().max(columns.len()), ColumnProfile::default);
        for (profile, column) in profiles.iter_mut().zip(columns) {
            for (line, start, cells) in &batch.rows {
                if let Some((range, kind)) = batch.cells[cells.clone()].get(column) {
                    profile.add(&batch.bytes[start + range.start..start + range.end], *kind, *line, options);
                }
            }
        }
    }
    profiles
}
