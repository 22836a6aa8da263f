//! A window over sorted rows that holds only the rows which its next frames need. It works in rounds: it reads rows,
//! finds their frames, and returns the results of those whose frames are complete.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::physical_expr::PhysicalSortExpr;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use meridian_proto::rows::batch_bytes;

use crate::frame_kernels::{ReadyResults, StreamedFunction};
use crate::window_memory::reserve;

pub(crate) struct FrameStream {
    input: StreamInput,
    /// The keys of the partitions.
    keys: Vec<PhysicalSortExpr>,
    functions: Vec<StreamedFunction>,
    schema: SchemaRef,
    /// The rows that frames still need, followed by the rows without a result.
    rows: RecordBatch,
    /// The number of held rows whose results were returned.
    done: usize,
    /// The rows of this round, and the results of each function for them.
    ready: Range<usize>,
    results: Vec<ReadyResults>,
    /// The memory of the held rows and of this round's results.
    held_bytes: usize,
    memory: MemoryReservation,
}

enum StreamInput {
    Open(SendableRecordBatchStream),
    /// The error follows the results of the rows before it, with which a LIMIT may be content.
    Failed(DataFusionError),
    Ended,
}

impl FrameStream {
    pub(crate) fn new(
        input: SendableRecordBatchStream,
        keys: Vec<PhysicalSortExpr>,
        functions: Vec<StreamedFunction>,
        schema: SchemaRef,
        memory: MemoryReservation,
    ) -> Self {
        Self {
            rows: RecordBatch::new_empty(input.schema()),
            input: StreamInput::Open(input),
            keys,
            functions,
            schema,
            done: 0,
            ready: 0..0,
            results: Vec::new(),
            held_bytes: 0,
            memory,
        }
    }

    pub(crate) fn into_rows(self) -> BoxStream<'static, Result<RecordBatch>> {
        let next = |mut rows: Self| async move { Ok(rows.next().await?.map(|batch| (batch, rows))) };
        stream::try_unfold(self, next).boxed()
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.done == self.ready.end {
            self.drop_unneeded_rows();
            match std::mem::replace(&mut self.input, StreamInput::Ended) {
                StreamInput::Open(input) => self.read(input).await?,
                StreamInput::Failed(error) => return Err(error),
                StreamInput::Ended => return Ok(None),
            }
            self.start_round()?;
        }
        self.step().map(Some)
    }

    fn drop_unneeded_rows(&mut self) {
        let count = self.functions.iter().map(StreamedFunction::first_needed).fold(self.done, usize::min);
        self.functions.iter_mut().for_each(|function| function.shift(count));
        self.rows = self.rows.slice(count, self.rows.num_rows() - count);
        self.done -= count;
        self.ready = self.done..self.done;
        self.results.clear();
    }

    /// Reads as many rows as are held, so that a long frame is not copied and searched again for each batch.
    async fn read(&mut self, mut input: SendableRecordBatchStream) -> Result<()> {
        let mut batches = vec![self.rows.clone()];
        let mut count = 0;
        self.held_bytes = batch_bytes(&self.rows);

        self.input = loop {
            if count >= self.rows.num_rows().max(1) {
                break StreamInput::Open(input);
            }
            match input.next().await {
                Some(Ok(batch)) => {
                    count += batch.num_rows();
                    self.held_bytes += batch_bytes(&batch);
                    batches.push(batch);
                }
                Some(Err(error)) => break StreamInput::Failed(error),
                None => break StreamInput::Ended,
            }
            // The rows are there twice while they become one batch.
            reserve(&self.memory, 2 * self.held_bytes)?;
        };

        let schema = batches[batches.len() - 1].schema();
        self.rows = concat_batches(&schema, &batches)?;
        Ok(())
    }

    fn start_round(&mut self) -> Result<()> {
        if self.done == self.rows.num_rows() {
            return Ok(());
        }

        let keys = self.keys.iter().map(|key| key.evaluate_to_sort_column(&self.rows)).collect::<Result<Vec<_>>>()?;
        let partitions = evaluate_partition_ranges(self.rows.num_rows(), &keys)?;
        for function in &mut self.functions {
            function.locate(&self.rows, &partitions, self.done)?;
        }
        self.reserve_with(0)?;

        let mut end = self.rows.num_rows();
        if let Some(open) = partitions.last()
            && !matches!(self.input, StreamInput::Ended)
        {
            end = self.functions.iter().map(|function| function.ready_end(open, self.done)).fold(end, usize::min);
        }
        if end <= self.done {
            return Ok(());
        }

        self.ready = self.done..end;
        for function in &mut self.functions {
            let reserve_more = |more: usize| reserve(&self.memory, self.held_bytes.saturating_add(more));
            let results = function.start(&self.rows, &partitions, &self.ready, &reserve_more)?;
            if let ReadyResults::Computed(column) = &results {
                self.held_bytes += column.to_data().get_slice_memory_size()?;
            }
            self.results.push(results);
        }
        Ok(())
    }

    /// The next ready rows, with their results.
    fn step(&mut self) -> Result<RecordBatch> {
        let left = self.ready.end - self.done;
        let count = self.functions.iter().map(StreamedFunction::step_rows_max).fold(left, usize::min);
        let first = self.done - self.ready.start;

        let mut columns = self.rows.slice(self.done, count).columns().to_vec();
        let mut step_bytes = 0;
        for (function, results) in self.functions.iter_mut().zip(&self.results) {
            let column = function.take(results, first..first + count)?;
            if matches!(results, ReadyResults::Arguments(_)) {
                step_bytes += column.get_array_memory_size();
            }
            columns.push(column);
        }

        self.done += count;
        self.reserve_with(step_bytes)?;
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }

    fn reserve_with(&self, more_bytes: usize) -> Result<()> {
        let function_bytes: usize = self.functions.iter().map(StreamedFunction::heap_bytes).sum();
        reserve(&self.memory, self.held_bytes + function_bytes + more_bytes)
    }
}
