//! Functions over window frames that DataFusion lacks: those with EXCLUDE or computed offsets, and `nth_value` with a
//! position that differs by row. Each frame is recomputed, as PostgreSQL does with an exclusion.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt64Array};
use arrow::compute::{filter, partition, take};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{AggregateUDF, PartitionEvaluator, Signature, Volatility, WindowUDF, WindowUDFImpl};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{Column, Literal};
use meridian_hyperfunctions::failures::function_error;
use meridian_planner_base::errors::external;
use meridian_planner_binder::tree::FrameExclusion;
use meridian_proto::sqlstate::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION;

use super::frame_offsets::ComputedFrame;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FrameKernel {
    Aggregate {
        function: Arc<AggregateUDF>,
        is_distinct: bool,
    },
    /// The value at a position, which is the second argument.
    Nth,
    Last,
}

/// The function takes the arguments of `kernel`, then whether a row counts, and then the computed offsets.
pub(crate) fn over_frames(
    kernel: FrameKernel,
    exclusion: Option<FrameExclusion>,
    computed: Option<ComputedFrame>,
    result: DataType,
) -> Arc<WindowUDF> {
    let mut name = match &kernel {
        FrameKernel::Aggregate { function, is_distinct: false } => function.name().to_owned(),
        FrameKernel::Aggregate { function, is_distinct: true } => format!("{}_distinct", function.name()),
        FrameKernel::Nth => "nth_value_by_row".to_owned(),
        FrameKernel::Last => "last_value".to_owned(),
    };
    name.extend(exclusion.map(|exclusion| format!(" EXCLUDE {}", exclusion.words())));
    let signature = Signature::variadic_any(Volatility::Immutable);
    Arc::new(WindowUDF::from(FrameFunction { kernel, exclusion, computed, result, name, signature }))
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct FrameFunction {
    kernel: FrameKernel,
    exclusion: Option<FrameExclusion>,
    computed: Option<ComputedFrame>,
    result: DataType,
    name: String,
    signature: Signature,
}

impl FrameFunction {
    fn offset_count(&self) -> usize {
        self.computed.as_ref().map_or(0, ComputedFrame::offset_count)
    }
}

impl WindowUDFImpl for FrameFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn partition_evaluator(&self, args: PartitionEvaluatorArgs) -> Result<Box<dyn PartitionEvaluator>> {
        let fields = args.input_fields()[..args.input_fields().len() - 1 - self.offset_count()].to_vec();
        // Aggregates read some arguments, such as a delimiter, from their literals.
        let argument = |(at, (field, given)): (usize, (&FieldRef, &Arc<dyn PhysicalExpr>))| match given.is::<Literal>()
        {
            true => Arc::clone(given),
            false => Arc::new(Column::new(field.name(), at)) as _,
        };
        let arguments = fields.iter().zip(args.input_exprs()).enumerate().map(argument).collect();
        Ok(Box::new(FrameEvaluator { function: self.clone(), schema: Schema::new(fields), arguments }))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(args.name(), self.result.clone(), true)))
    }
}

#[derive(Debug)]
struct FrameEvaluator {
    function: FrameFunction,
    schema: Schema,
    arguments: Vec<Arc<dyn PhysicalExpr>>,
}

/// The rows of a frame before the excluded ones, the current row if it stays, and the rows after the excluded ones.
type FrameRanges = [Range<usize>; 3];

impl PartitionEvaluator for FrameEvaluator {
    fn uses_window_frame(&self) -> bool {
        true
    }

    /// `columns` has the sort keys after the arguments.
    fn evaluate_ranges(&mut self, columns: &[ArrayRef], frames: &[Range<usize>]) -> Result<ArrayRef> {
        let (values, rest) = columns.split_at(self.arguments.len());
        let counts = rest[0].as_boolean();
        let (offsets, keys) = rest[1..].split_at(self.function.offset_count());
        let computed = self.function.computed.as_ref().map(|frame| frame.ranges(offsets, keys));
        let computed = computed.transpose().map_err(external)?;
        let frames = computed.as_deref().unwrap_or(frames);
        let groups = if keys.is_empty() { Vec::from_iter(Some(0..frames.len())) } else { partition(keys)?.ranges() };
        let rows = groups.into_iter().flat_map(|peers| peers.clone().map(move |row| (row, peers.clone())));
        let pieces = rows.map(|(row, peers)| frame_ranges(&frames[row], row, peers, self.function.exclusion));
        let counted =
            |pieces: FrameRanges| pieces.into_iter().flatten().filter(|at| counts.is_valid(*at) && counts.value(*at));
        let places: Vec<Option<usize>> = match &self.function.kernel {
            FrameKernel::Aggregate { function, is_distinct } => {
                return self.aggregates(function, *is_distinct, values, counts, pieces);
            }
            FrameKernel::Last => pieces.map(|pieces| counted(pieces).next_back()).collect(),
            FrameKernel::Nth => {
                let nth = |(pieces, position): (FrameRanges, Option<i64>)| match position {
                    Some(..1) => Err(function_error(
                        INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION,
                        "argument of nth_value must be greater than zero",
                    )),
                    _ => Ok(position.and_then(|position| counted(pieces).nth(position as usize - 1))),
                };
                pieces.zip(values[1].as_primitive::<Int64Type>()).map(nth).collect::<Result<_>>()?
            }
        };
        let places: UInt64Array = places.into_iter().map(|place| place.map(|place| place as u64)).collect();
        Ok(take(&values[0], &places, None)?)
    }
}

impl FrameEvaluator {
    fn aggregates(
        &self,
        function: &AggregateUDF,
        is_distinct: bool,
        values: &[ArrayRef],
        counts: &BooleanArray,
        frames: impl Iterator<Item = FrameRanges>,
    ) -> Result<ArrayRef> {
        let arguments = AccumulatorArgs {
            return_field: Arc::new(Field::new("result", self.function.result.clone(), true)),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: function.name(),
            is_distinct,
            exprs: &self.arguments,
            expr_fields: self.schema.fields(),
        };
        let aggregate = |pieces: FrameRanges| {
            let mut accumulator = function.accumulator(arguments.clone())?;
            for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
                let counts = counts.slice(piece.start, piece.len());
                let rows = values.iter().map(|column| filter(&column.slice(piece.start, piece.len()), &counts));
                accumulator.update_batch(&rows.collect::<Result<Vec<_>, _>>()?)?;
            }
            accumulator.evaluate()
        };
        ScalarValue::iter_to_array(frames.map(aggregate).collect::<Result<Vec<_>>>()?)
    }
}

fn frame_ranges(
    frame: &Range<usize>,
    row: usize,
    peers: Range<usize>,
    exclusion: Option<FrameExclusion>,
) -> FrameRanges {
    let gap = match exclusion {
        None => 0..0,
        Some(FrameExclusion::CurrentRow) => row..row + 1,
        Some(FrameExclusion::Group | FrameExclusion::Ties) => peers,
    };
    let stays = exclusion == Some(FrameExclusion::Ties) && frame.contains(&row);
    [frame.start..frame.end.min(gap.start), row..row + usize::from(stays), frame.start.max(gap.end)..frame.end]
}
