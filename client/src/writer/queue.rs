//! Forms batches from a writer's rows, and keeps them until they are sent. A batch has one schema.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{ArrayBuilder, RecordBatch, make_builder};
use arrow::datatypes::SchemaRef;
use tokio::time::Instant;

use crate::options::WriterOptions;
use crate::row::Row;
use crate::v1::{MESSAGE_BYTES_MAX, size_bytes, slices};

pub(super) struct BatchQueue {
    options: WriterOptions,
    open: Option<OpenBatch>,
    sealed: VecDeque<QueuedBatch>,
    /// Number of rows in all batches sealed so far.
    row_count: u64,
    /// Rows of the last batch. New builders have room for as many, since growing copies their values.
    last_rows: usize,
}

/// The rows of one request.
pub(super) struct QueuedBatch {
    /// Position of the first row among all rows of the writer.
    pub first_row: u64,
    pub parts: Vec<RecordBatch>,
}

/// The batch that is being filled, either through `builders` or through `parts`.
struct OpenBatch {
    schema: SchemaRef,
    builders: Vec<Box<dyn ArrayBuilder>>,
    parts: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
    since: Instant,
}

impl BatchQueue {
    pub fn new(mut options: WriterOptions) -> Self {
        options.batch_bytes = options.batch_bytes.min(MESSAGE_BYTES_MAX / 2);
        Self { options, open: None, sealed: VecDeque::new(), row_count: 0, last_rows: 0 }
    }

    pub fn has_room(&self) -> bool {
        self.sealed.len() < self.options.queue_batches.max(1)
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_none() && self.sealed.is_empty()
    }

    /// Returns whether a batch was begun or sealed, which the senders must learn.
    pub fn push_row<R: Row>(&mut self, row: &R) -> bool {
        let schema = R::schema();
        if self.open.as_ref().is_some_and(|open| open.builders.is_empty() || !Arc::ptr_eq(&open.schema, schema)) {
            self.seal();
        }
        let builders = || schema.fields().iter().map(|field| make_builder(field.data_type(), self.last_rows)).collect();
        let open = self.open.get_or_insert_with(|| OpenBatch::new(schema, builders()));
        open.bytes += row.append(&mut open.builders);
        open.rows += 1;
        let is_new = open.rows == 1;
        self.seal_if_full() || is_new
    }

    pub fn push_batch(&mut self, batch: &RecordBatch) {
        let WriterOptions { batch_rows, batch_bytes, .. } = self.options;
        for part in slices(batch, batch_rows, batch_bytes).into_iter().filter(|part| part.num_rows() > 0) {
            let (rows, bytes) = (part.num_rows(), size_bytes(&part));
            let is_alike = |open: &OpenBatch| open.builders.is_empty() && open.schema == part.schema();
            let fits = |open: &OpenBatch| open.rows + rows <= batch_rows && open.bytes + bytes <= batch_bytes;
            if !self.open.as_ref().is_some_and(|open| is_alike(open) && fits(open)) {
                self.seal();
            }
            let open = self.open.get_or_insert_with(|| OpenBatch::new(part.schema_ref(), Vec::new()));
            open.rows += rows;
            open.bytes += bytes;
            open.parts.push(part);
            self.seal_if_full();
        }
    }

    /// The time at which the open batch has lingered long enough.
    pub fn due(&self) -> Option<Instant> {
        self.open.as_ref()?.since.checked_add(self.options.linger)
    }

    /// The next batch to send.
    pub fn pop(&mut self, now: Instant) -> Option<QueuedBatch> {
        if self.sealed.is_empty() && self.due().is_some_and(|due| due <= now) {
            self.seal();
        }
        self.sealed.pop_front()
    }

    /// Returns a failed batch to its place.
    pub fn put_back(&mut self, batch: QueuedBatch) {
        let place = self.sealed.partition_point(|other| other.first_row < batch.first_row);
        self.sealed.insert(place, batch);
    }

    pub fn take_all(&mut self) -> Vec<RecordBatch> {
        self.seal();
        self.sealed.drain(..).flat_map(|batch| batch.parts).collect()
    }

    pub fn seal(&mut self) {
        let Some(OpenBatch { schema, mut builders, mut parts, rows, .. }) = self.open.take() else { return };
        if !builders.is_empty() {
            let columns = builders.iter_mut().map(|builder| builder.finish()).collect();
            parts.push(RecordBatch::try_new(schema, columns).expect("a row appends one value to each column"));
        }
        self.sealed.push_back(QueuedBatch { first_row: self.row_count, parts });
        self.row_count += rows as u64;
        self.last_rows = rows;
    }

    fn seal_if_full(&mut self) -> bool {
        let WriterOptions { batch_rows, batch_bytes, .. } = self.options;
        let is_full = self.open.as_ref().is_some_and(|open| open.rows >= batch_rows || open.bytes >= batch_bytes);
        if is_full {
            self.seal();
        }
        is_full
    }
}

impl OpenBatch {
    fn new(schema: &SchemaRef, builders: Vec<Box<dyn ArrayBuilder>>) -> Self {
        Self { schema: Arc::clone(schema), builders, parts: Vec::new(), rows: 0, bytes: 0, since: Instant::now() }
    }
}
