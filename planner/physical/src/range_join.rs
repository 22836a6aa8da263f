//! A join without a key, whose filter lets only rows with overlapping ranges pass. The left rows lie in an index, so a
//! right row is tested against those near its range, and not against all.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::compute::take;
use arrow::datatypes::SchemaRef;
use datafusion::common::cast::as_boolean_array;
use datafusion::common::{JoinSide, JoinType, Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, Partitioning, PlanProperties,
    ReplaceChildrenOptions, execute_stream,
};
use futures::{TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin};
use meridian_fragment::operator_methods;
use meridian_proto::rows::batch_bytes;

use crate::range_index::{RangeExprs, RangeIndex, RowRanges};

/// Most pairs of one step, which is one batch.
const PAIRS_MAX: usize = 8192;
/// Approximate size of a batch of pairs, which may repeat long strings.
const BATCH_BYTES: usize = 2 << 20;
/// Most ranges that one step looks at. They take about a millisecond, after which the statement may be cancelled.
const CANDIDATES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct RangeJoinExec {
    /// The side that has run. It is not executed again, and so keeps the memory of its rows reserved.
    left: ExecPlanRef,
    right: ExecPlanRef,
    indexed: Arc<IndexedJoin>,
    properties: Arc<PlanProperties>,
}

#[derive(Debug)]
pub(crate) struct IndexedJoin {
    pub join: InMemoryJoin,
    pub left_rows: RecordBatch,
    pub index: RangeIndex,
    pub right_ranges: RangeExprs,
}

struct RangeJoinStream {
    indexed: Arc<IndexedJoin>,
    schema: SchemaRef,
    columns: Vec<ColumnIndex>,
    /// `None` after the last right rows.
    input: Option<SendableRecordBatchStream>,
    probe: Option<ProbedBatch>,
    is_left_matched: Vec<bool>,
    /// The left rows that are still to be returned by themselves, after the last right rows.
    left_rest: Range<usize>,
    _left: ExecPlanRef,
}

/// A batch of right rows, and how far it is joined.
struct ProbedBatch {
    rows: RecordBatch,
    ranges: RowRanges,
    is_matched: Vec<bool>,
    pairs_max: usize,
    row: usize,
    /// The number of classes that were searched for the row, and the remaining candidates in the last one.
    class_count: usize,
    candidates: Range<usize>,
}

/// Rows of the two sides, by their positions.
#[derive(Default)]
struct RowPairs {
    left: Vec<u32>,
    right: Vec<u32>,
}

impl RangeJoinExec {
    pub(crate) fn new(left: ExecPlanRef, right: ExecPlanRef, indexed: Arc<IndexedJoin>, schema: SchemaRef) -> Self {
        // Only one stream can know which left rows have no partner.
        let count = if indexed.join.follows_right() { right.output_partitioning().partition_count() } else { 1 };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(count),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { left, right, indexed, properties: Arc::new(properties) }
    }

    pub(crate) fn join(&self) -> &InMemoryJoin {
        &self.indexed.join
    }
}

impl DisplayAs for RangeJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for RangeJoinExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "RangeJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.left, &self.right]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let Ok([left, right]) = <[_; 2]>::try_from(children) else { return internal_err!("a join has two inputs") };
        Ok(Arc::new(Self::new(left, right, Arc::clone(&self.indexed), self.schema())))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let follows_right = self.join().follows_right();
        let input = if follows_right {
            self.right.execute(partition, context)?
        } else {
            execute_stream(Arc::clone(&self.right), context)?
        };

        let left_count = if follows_right { 0 } else { self.indexed.left_rows.num_rows() };
        let joining = RangeJoinStream {
            indexed: Arc::clone(&self.indexed),
            schema: self.schema(),
            columns: self.join().columns(&self.left.schema(), &self.right.schema()),
            input: Some(input),
            probe: None,
            is_left_matched: vec![false; left_count],
            left_rest: 0..left_count,
            _left: Arc::clone(&self.left),
        };
        let next = |mut rows: RangeJoinStream| async move { Ok(rows.next().await?.map(|batch| (batch, rows))) };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::try_unfold(joining, next))))
    }
}

impl RangeJoinStream {
    /// The result of one step, which may have no rows.
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if let Some(mut probe) = self.probe.take() {
                if probe.row == probe.rows.num_rows() {
                    return self.right_rows_alone(&probe).map(Some);
                }
                let joined = self.join_next_pairs(&mut probe)?;
                self.probe = Some(probe);
                return Ok(Some(joined));
            }

            let Some(input) = &mut self.input else { return self.left_rows_alone() };
            match input.try_next().await? {
                Some(rows) => self.probe = Some(ProbedBatch::new(rows, &self.indexed)),
                None => self.input = None,
            }
        }
    }

    fn join_next_pairs(&mut self, probe: &mut ProbedBatch) -> Result<RecordBatch> {
        use JoinType::{Full, Inner, Left, LeftAnti, LeftMark, LeftSemi, Right};
        let kind = self.indexed.join.kind;
        let decided: &[bool] = if matches!(kind, LeftSemi | LeftAnti | LeftMark) { &self.is_left_matched } else { &[] };
        let pairs = probe.next_pairs(&self.indexed.index, decided);
        let pairs = self.passing(pairs, &probe.rows)?;

        for (left, right) in pairs.left.iter().zip(&pairs.right) {
            probe.is_matched[*right as usize] = true;
            if let Some(is_matched) = self.is_left_matched.get_mut(*left as usize) {
                *is_matched = true;
            }
        }
        if !matches!(kind, Inner | Left | Right | Full) {
            return Ok(RecordBatch::new_empty(Arc::clone(&self.schema)));
        }
        self.rows_of_pairs(&self.schema, &self.columns, &pairs, &probe.rows)
    }

    fn passing(&self, pairs: RowPairs, right: &RecordBatch) -> Result<RowPairs> {
        let Some(filter) = &self.indexed.join.filter else { return Ok(pairs) };
        if pairs.left.is_empty() {
            return Ok(pairs);
        }

        let rows = self.rows_of_pairs(filter.schema(), filter.column_indices(), &pairs, right)?;
        let passes = filter.expression().evaluate(&rows)?.into_array(rows.num_rows())?;
        let passes = as_boolean_array(&passes)?;
        if passes.true_count() == rows.num_rows() {
            return Ok(pairs);
        }

        let kept = |rows: &[u32]| {
            rows.iter().zip(passes).filter(|(_, passes)| *passes == Some(true)).map(|(row, _)| *row).collect()
        };
        Ok(RowPairs { left: kept(&pairs.left), right: kept(&pairs.right) })
    }

    fn rows_of_pairs(
        &self,
        schema: &SchemaRef,
        columns: &[ColumnIndex],
        pairs: &RowPairs,
        right: &RecordBatch,
    ) -> Result<RecordBatch> {
        let left_rows = UInt32Array::from(pairs.left.clone());
        let right_rows = UInt32Array::from(pairs.right.clone());
        let column = |source: &ColumnIndex| match source.side {
            JoinSide::Left => take(self.indexed.left_rows.column(source.index), &left_rows, None),
            _ => take(right.column(source.index), &right_rows, None),
        };
        batch_of(schema, columns.iter().map(column).collect::<Result<_, _>>()?, pairs.left.len())
    }

    fn right_rows_alone(&self, probe: &ProbedBatch) -> Result<RecordBatch> {
        self.rows_alone(JoinSide::Right, &probe.rows, &probe.is_matched)
    }

    fn left_rows_alone(&mut self) -> Result<Option<RecordBatch>> {
        if self.left_rest.is_empty() {
            return Ok(None);
        }

        let step = self.left_rest.start..self.left_rest.end.min(self.left_rest.start + PAIRS_MAX);
        self.left_rest.start = step.end;
        let rows = self.indexed.left_rows.slice(step.start, step.len());
        self.rows_alone(JoinSide::Left, &rows, &self.is_left_matched[step]).map(Some)
    }

    /// The results that rows of one side give by themselves, once all their partners are known.
    fn rows_alone(&self, side: JoinSide, rows: &RecordBatch, is_matched: &[bool]) -> Result<RecordBatch> {
        let kind = if side == JoinSide::Left { self.indexed.join.kind } else { self.indexed.join.kind.swap() };
        let is_returned = |row: &u32| match kind {
            JoinType::Left | JoinType::Full | JoinType::LeftAnti => !is_matched[*row as usize],
            JoinType::LeftSemi => is_matched[*row as usize],
            _ => kind == JoinType::LeftMark,
        };
        let returned = UInt32Array::from((0..rows.num_rows() as u32).filter(is_returned).collect::<Vec<_>>());
        if returned.is_empty() {
            return Ok(RecordBatch::new_empty(Arc::clone(&self.schema)));
        }

        let mut columns = Vec::with_capacity(self.columns.len());
        for (source, field) in self.columns.iter().zip(self.schema.fields()) {
            columns.push(match source.side {
                JoinSide::None => Arc::new(BooleanArray::from(is_matched.to_vec())) as ArrayRef,
                own if own == side => take(rows.column(source.index), &returned, None)?,
                _ => new_null_array(field.data_type(), returned.len()),
            });
        }
        batch_of(&self.schema, columns, returned.len())
    }
}

impl ProbedBatch {
    fn new(rows: RecordBatch, indexed: &IndexedJoin) -> Self {
        let count = rows.num_rows();
        // An end may fail for a row on which the filter would never compute it.
        let ranges = indexed.right_ranges.evaluate(&rows).unwrap_or_else(|_| RowRanges::widest(count));
        let row_bytes = |rows: &RecordBatch| batch_bytes(rows) / rows.num_rows().max(1);
        let pairs_max = (BATCH_BYTES / (row_bytes(&rows) + row_bytes(&indexed.left_rows)).max(1)).clamp(1, PAIRS_MAX);
        Self { rows, ranges, is_matched: vec![false; count], pairs_max, row: 0, class_count: 0, candidates: 0..0 }
    }

    /// The next pairs whose ranges overlap, without the left rows that are `decided`.
    fn next_pairs(&mut self, index: &RangeIndex, decided: &[bool]) -> RowPairs {
        let mut pairs = RowPairs::default();
        let mut seen_count = 0;
        while self.row < self.rows.num_rows() && pairs.left.len() < self.pairs_max && seen_count < CANDIDATES_MAX {
            let Some((first, last)) = self.ranges.of(self.row) else {
                self.row += 1;
                continue;
            };
            if self.candidates.is_empty() {
                match index.classes.get(self.class_count) {
                    Some(class) => {
                        self.candidates = class.candidates(first, last);
                        self.class_count += 1;
                    }
                    None => (self.row, self.class_count) = (self.row + 1, 0),
                }
                continue;
            }

            let end = self.candidates.end.min(self.candidates.start + self.pairs_max - pairs.left.len());
            let seen = &index.classes[self.class_count - 1].ranges[self.candidates.start..end];
            let overlapping = seen.iter().filter(|range| range.last >= first).map(|range| range.row);
            pairs.left.extend(overlapping.filter(|row| decided.get(*row as usize) != Some(&true)));
            pairs.right.resize(pairs.left.len(), self.row as u32);
            seen_count += seen.len();
            self.candidates.start = end;
        }
        pairs
    }
}

fn batch_of(schema: &SchemaRef, columns: Vec<ArrayRef>, count: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(count));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}
