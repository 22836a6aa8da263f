//! The functions of a window that streams, and how each one gets its results from the frames of some rows.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::concat;
use arrow::datatypes::Schema;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{StandardWindowExpr, StandardWindowFunctionExpr};
use datafusion::physical_plan::WindowExpr;
use meridian_hyperfunctions::{FramedAggregate, RunningAggregate};

use crate::frame_edges::{FrameEdges, has_time_offset};
use crate::frame_picks::FramePick;
use crate::frameless::{Ranking, plain_call, ranking_kind_of, shift_of, shift_values};
use crate::frames::{FramedFunction, key_type_of, unfiltered_aggregate};
use crate::window_memory::{FRAME_ROWS, GROWING_ROWS, compute_each, has_any_size};

type Rows = Range<usize>;

/// All positions are those within the rows that the stream holds.
pub(crate) struct StreamedFunction {
    function: Arc<dyn WindowExpr>,
    /// `None` if DataFusion computes the function, for whole partitions.
    framed: Option<(FrameEdges, StreamKernel)>,
    /// The frames of the rows that have no result yet.
    frames: Vec<Rows>,
    /// The frame of the last row with a result.
    last: Rows,
}

enum StreamKernel {
    Moving(FramedAggregate),
    Running(Box<RunningAggregate>),
    Ranking(Ranking),
    /// The value that lies so many rows further on.
    Shifting(isize),
    Taking(FramePick),
    Accumulated(Box<FrameAccumulation>),
    /// Any other function that picks a row of each frame.
    Picking(Arc<dyn StandardWindowFunctionExpr>),
    /// A function that takes the frames of a whole partition at once.
    OfPartition(Arc<dyn StandardWindowFunctionExpr>),
}

/// An aggregate that is computed row by row.
struct FrameAccumulation {
    aggregate: AggregateFunctionExpr,
    is_moving: bool,
    accumulator: Option<Box<dyn Accumulator>>,
    /// The rows in the accumulator.
    held: Rows,
}

/// The results for the rows whose frames are final.
pub(crate) enum ReadyResults {
    Computed(ArrayRef),
    /// The arguments of an aggregate that is computed step by step.
    Arguments(Vec<ArrayRef>),
}

impl StreamedFunction {
    /// `None` unless a frame has a distance of time, or the window `can_stream` and all its functions work on vectors.
    pub(crate) fn all_of(functions: &[Arc<dyn WindowExpr>], input: &Schema, can_stream: bool) -> Option<Vec<Self>> {
        let streamed: Vec<Self> = functions.iter().map(|function| Self::new(function, input)).collect();
        let is_needed = streamed.iter().any(|function| function.reaches_time(input));
        let is_faster = can_stream && streamed.iter().all(Self::works_on_vectors);
        (is_needed || is_faster).then_some(streamed)
    }

    fn reaches_time(&self, input: &Schema) -> bool {
        let reads_frame =
            !matches!(self.framed, None | Some((_, StreamKernel::Ranking(_) | StreamKernel::Shifting(_))));
        let key_type = key_type_of(self.function.as_ref(), input);
        reads_frame && key_type.is_some_and(|key_type| has_time_offset(self.function.get_window_frame(), &key_type))
    }

    fn works_on_vectors(&self) -> bool {
        use StreamKernel::{Moving, Ranking, Running, Shifting, Taking};
        matches!(self.framed, Some((_, Moving(_) | Running(_) | Ranking(_) | Shifting(_) | Taking(_))))
    }

    fn new(function: &Arc<dyn WindowExpr>, input: &Schema) -> Self {
        let framed = StreamKernel::find(function.as_ref(), input);
        Self { function: Arc::clone(function), framed, frames: Vec::new(), last: 0..0 }
    }

    /// Finds the frames of the rows from `done` on.
    pub(crate) fn locate(&mut self, rows: &RecordBatch, partitions: &[Rows], done: usize) -> Result<()> {
        let Some((edges, _)) = &self.framed else { return Ok(()) };
        self.frames = edges.locate(&self.function.order_by_columns(rows)?, partitions)?;
        self.frames.drain(..done);

        // Rows that are no longer held may have moved the edges further.
        for frame in &mut self.frames {
            if frame.start >= self.last.start && frame.end >= self.last.end {
                break;
            }
            *frame = frame.start.max(self.last.start)..frame.end.max(self.last.end);
        }
        Ok(())
    }

    /// The end of the rows whose results cannot change, although the `open` partition may go on.
    pub(crate) fn ready_end(&self, open: &Rows, done: usize) -> usize {
        match &self.framed {
            None | Some((_, StreamKernel::OfPartition(_))) => open.start,
            Some((edges, _)) => {
                let is_final = |row: &usize| edges.is_final(*row, &self.frames[*row - done], open.end);
                let first = open.start.max(done);
                (first..open.end).rfind(is_final).map_or(first, |last| last + 1)
            }
        }
    }

    /// Begins the results of the `ready` rows, which are the first ones that [`Self::locate`] has found frames for.
    pub(crate) fn start(
        &mut self,
        rows: &RecordBatch,
        partitions: &[Rows],
        ready: &Rows,
        reserve_more: &dyn Fn(usize) -> Result<()>,
    ) -> Result<ReadyResults> {
        let first = partitions.partition_point(|partition| partition.start < ready.start);
        let whole = &partitions[first..partitions.partition_point(|partition| partition.start < ready.end)];
        let Some((_, kernel)) = &mut self.framed else {
            return compute_each(self.function.as_ref(), rows, whole, reserve_more).map(ReadyResults::Computed);
        };

        let frames = &self.frames[..ready.len()];
        self.last = frames[ready.len() - 1].clone();
        let mut values = self.function.evaluate_args(rows)?;
        let results = match kernel {
            StreamKernel::Moving(aggregate) => aggregate.compute(&values, frames)?,
            StreamKernel::Running(aggregate) => aggregate.advance(&values, frames)?,
            StreamKernel::Ranking(ranking) => {
                ranking.advance(&self.function.order_by_columns(rows)?, partitions, ready)?
            }
            StreamKernel::Shifting(shift) => shift_values(&values[0], *shift, partitions, ready)?,
            StreamKernel::Taking(pick) => pick.advance(&values[0], frames)?,
            StreamKernel::Accumulated(_) => return Ok(ReadyResults::Arguments(values)),
            StreamKernel::Picking(function) => function.create_evaluator()?.evaluate_ranges(&values, frames)?,
            StreamKernel::OfPartition(function) => {
                values.extend(self.function.order_by_columns(rows)?.into_iter().map(|key| key.values));
                evaluate_partitions(function.as_ref(), &values, whole, frames)?
            }
        };
        Ok(ReadyResults::Computed(results))
    }

    /// Most rows of one step, between which memory is reserved and other work may run.
    pub(crate) fn step_rows_max(&self) -> usize {
        match &self.framed {
            Some((_, StreamKernel::Accumulated(kernel))) if has_any_size(kernel.aggregate.field().data_type()) => {
                GROWING_ROWS
            }
            Some((_, StreamKernel::Accumulated(_))) => FRAME_ROWS,
            _ => usize::MAX,
        }
    }

    /// The results of the next ready rows. `step` counts from the first ready row.
    pub(crate) fn take(&mut self, ready: &ReadyResults, step: Rows) -> Result<ArrayRef> {
        match (ready, &mut self.framed) {
            (ReadyResults::Arguments(values), Some((_, StreamKernel::Accumulated(kernel)))) => {
                let results = self.frames[step].iter().map(|frame| kernel.advance(values, frame));
                ScalarValue::iter_to_array(results.collect::<Result<Vec<_>>>()?)
            }
            (ReadyResults::Computed(results), _) => Ok(results.slice(step.start, step.len())),
            (ReadyResults::Arguments(_), _) => unreachable!("only an accumulation leaves its arguments"),
        }
    }

    /// The first row that a later frame may need.
    pub(crate) fn first_needed(&self) -> usize {
        let needs_start = match &self.framed {
            None => return usize::MAX,
            Some((edges, StreamKernel::Accumulated(_) | StreamKernel::Running(_))) => edges.has_moving_start(),
            Some((_, StreamKernel::Taking(pick))) => pick.needs_start(),
            Some(_) => true,
        };

        // One row stays, by which the state knows that its partition goes on.
        if needs_start { self.last.start } else { self.last.start.max(self.last.end.saturating_sub(1)) }
    }

    /// Notes that the stream has dropped its first rows.
    pub(crate) fn shift(&mut self, count: usize) {
        let shifted = |rows: &Rows| rows.start.saturating_sub(count)..rows.end.saturating_sub(count);
        self.last = shifted(&self.last);
        self.frames = Vec::new();
        match &mut self.framed {
            Some((_, StreamKernel::Accumulated(kernel))) => kernel.held = shifted(&kernel.held),
            Some((_, StreamKernel::Running(aggregate))) => aggregate.shift(count),
            _ => {}
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let accumulator = match &self.framed {
            Some((_, StreamKernel::Accumulated(kernel))) => kernel.accumulator.as_ref(),
            _ => None,
        };
        size_of_val(self.frames.as_slice()) + accumulator.map_or(0, |accumulator| accumulator.size())
    }
}

impl StreamKernel {
    fn find(function: &dyn WindowExpr, input: &Schema) -> Option<(FrameEdges, Self)> {
        if let Some(FramedFunction { aggregate, edges }) = FramedFunction::of(function, input) {
            if edges.has_moving_start() {
                return Some((edges, Self::Moving(aggregate)));
            }
            return Some((edges, Self::Running(Box::new(RunningAggregate::new(aggregate)))));
        }

        if let Some(kind) = ranking_kind_of(function) {
            return Some((FrameEdges::up_to(0), Self::Ranking(Ranking::new(kind))));
        }
        if let Some(shift) = plain_call(function).and_then(shift_of) {
            return Some((FrameEdges::up_to(shift), Self::Shifting(shift)));
        }
        if let Some((edges, pick)) = FramePick::of(function, input) {
            return Some((edges, Self::Taking(pick)));
        }

        let edges = FrameEdges::of(function.get_window_frame(), key_type_of(function, input).as_ref())?;
        if let Some(aggregate) = unfiltered_aggregate(function) {
            let is_moving = edges.has_moving_start();
            let kernel = FrameAccumulation { aggregate: aggregate.clone(), is_moving, accumulator: None, held: 0..0 };
            return Some((edges, Self::Accumulated(Box::new(kernel))));
        }

        let call = Arc::clone(function.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr());
        let evaluator = call.create_evaluator().ok().filter(|evaluator| evaluator.uses_window_frame())?;
        Some((
            edges,
            if evaluator.supports_bounded_execution() { Self::Picking(call) } else { Self::OfPartition(call) },
        ))
    }
}

impl FrameAccumulation {
    /// The result for the next frame.
    fn advance(&mut self, values: &[ArrayRef], frame: &Rows) -> Result<ScalarValue> {
        if frame.start >= self.held.end {
            self.accumulator = None;
            self.held = frame.start..frame.start;
        }
        if frame.is_empty() {
            return self.aggregate.default_value(self.aggregate.field().data_type());
        }

        let accumulator = match &mut self.accumulator {
            Some(accumulator) => accumulator,
            none if self.is_moving => none.insert(self.aggregate.create_sliding_accumulator()?),
            none => none.insert(self.aggregate.create_accumulator()?),
        };
        if frame.end > self.held.end {
            accumulator.update_batch(&slices_of(values, &(self.held.end..frame.end)))?;
        }
        if frame.start > self.held.start {
            accumulator.retract_batch(&slices_of(values, &(self.held.start..frame.start)))?;
        }
        self.held = frame.clone();
        accumulator.evaluate()
    }
}

/// `frames` are those of all rows of the `partitions`.
fn evaluate_partitions(
    function: &dyn StandardWindowFunctionExpr,
    values: &[ArrayRef],
    partitions: &[Rows],
    mut frames: &[Rows],
) -> Result<ArrayRef> {
    let mut parts = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let (own, later) = frames.split_at(partition.len());
        let own: Vec<Rows> =
            own.iter().map(|frame| frame.start - partition.start..frame.end - partition.start).collect();
        parts.push(function.create_evaluator()?.evaluate_ranges(&slices_of(values, partition), &own)?);
        frames = later;
    }
    Ok(concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

fn slices_of(values: &[ArrayRef], rows: &Rows) -> Vec<ArrayRef> {
    values.iter().map(|column| column.slice(rows.start, rows.len())).collect()
}
