//! Aggregates over series and buckets of time. Where rows lie sorted, the leaf aggregates them by itself. Below this
//! operator, a partial aggregate handles the rows that the leaf could not aggregate. After the states of that
//! aggregate, the operator returns the states of the leaf's groups.

use std::fmt;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp::eq;
use arrow::compute::nullif;
use arrow::datatypes::{DataType, Schema, SchemaRef, TimeUnit};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{CastExpr, Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, conjunction};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_hyperfunctions::steps::Grain;
use meridian_proto::labels::LabelMatcher;

use crate::bound::{self, ScanBound, exact_bound_of};
use crate::label_matchers::label_matchers;
use crate::leaf::{ChunkSource, leaf_of, source_of};
use crate::metadata::properties_over;
use crate::operator_methods;
use crate::pipeline::execute_input;
use crate::scan_strategy::{BucketLimit, BucketMeasure, BucketQuery, ScanStrategy, TimeGrid};
use crate::spans::grain_of;
use crate::states::state_column;
use crate::trace::{ScanTrace, TracedPredicate, columns_of, of_one_column, trace, with_leaf};
use crate::walk::TreeWalk;

/// One column of the partial aggregate's output.
#[derive(Clone, Debug)]
enum StateColumn {
    /// A column of the key, by its position there.
    Key(usize),
    Bucket,
    /// An expression of the bucket's start, such as its month. Several buckets may have the same value.
    OfBucket(Arc<dyn PhysicalExpr>, DataType),
    /// The flag of `first_value` that a group has a row.
    HasValue,
    /// A measure, by its position in the list.
    Measure(usize),
    /// The number of values in an average. NULL instead of 0, since the final aggregate then returns NULL.
    AverageCount(usize),
}

/// A predicate on columns that are constant within a series.
pub struct KeyPredicate {
    /// Positions in the table's schema.
    pub columns: Vec<usize>,
    schema: SchemaRef,
    expr: Arc<dyn PhysicalExpr>,
}

impl KeyPredicate {
    #[must_use]
    pub fn label_matchers(&self) -> Vec<LabelMatcher> {
        label_matchers(&self.expr)
    }

    /// The rows of these columns for which the predicate is true.
    pub fn test(&self, columns: &[ArrayRef]) -> Result<BooleanBuffer> {
        let rows = columns.first().map_or(1, |column| column.len());
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.to_vec(), &options)?;
        let tested = self.expr.evaluate(&batch)?.into_array(rows)?;
        let Some(tested) = tested.as_any().downcast_ref::<BooleanArray>() else {
            return internal_err!("a predicate that is not boolean");
        };
        Ok(match tested.nulls() {
            Some(nulls) => tested.values() & nulls.inner(),
            None => tested.values().clone(),
        })
    }
}

/// The groups and measures that an aggregate needs from its leaf.
struct BucketRequest<'a> {
    buckets: BucketQuery,
    columns: Vec<StateColumn>,
    /// The spans in which none of the expressions of the time changes.
    grain: Option<Grain>,
    /// The positions in `columns` of the expressions that are the starts of spans, with the width of these.
    starts: Vec<(usize, i64)>,
    bounds: Vec<ScanBound>,
    /// Predicates that cannot be expressed as bounds.
    others: Vec<TracedPredicate<'a>>,
}

/// The aggregate over a leaf that aggregates by itself, if its groups consist of series and buckets of time.
/// `is_series`: whether all segments are sorted by a column before they are sorted by time.
pub(crate) fn over_buckets(
    partial: &Arc<dyn ExecutionPlan>,
    time: usize,
    is_series: impl Fn(usize) -> bool,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(node) = partial.downcast_ref::<AggregateExec>() else { return Ok(None) };
    let Some(trace) = trace(node.input()) else { return Ok(None) };
    let Some(question) = question_of(node, &trace, Some(time)) else { return Ok(None) };
    let read = question.others.iter().filter_map(|(predicate, columns)| columns_of(predicate, columns)).flatten();
    let bounded = question.bounds.iter().map(|bound| bound.column).filter(|column| *column != time);
    if !question.buckets.key.iter().copied().chain(read).chain(bounded).all(is_series) {
        return Ok(None);
    }
    let leaf = trace.leaf.with_bounds(question.bounds)?.with_strategy(ScanStrategy::Buckets(question.buckets))?;
    Ok(Some(Arc::new(BucketAggregateExec::try_new(with_leaf(partial, leaf)?)?)))
}

/// Translates an aggregate. `time`: the column whose buckets are accepted; with `None`, the first one that is found.
fn question_of<'a>(node: &AggregateExec, trace: &ScanTrace<'a>, time: Option<usize>) -> Option<BucketRequest<'a>> {
    let group = node.group_expr();
    let is_plain = *node.mode() == AggregateMode::Partial
        && !group.has_grouping_set()
        && node.filter_expr().iter().all(Option::is_none);
    if !is_plain {
        return None;
    }
    let mut question = BucketRequest {
        buckets: BucketQuery {
            key: Vec::new(),
            time: time.unwrap_or(usize::MAX),
            grid: None,
            times: (i64::MIN, i64::MAX),
            measures: Vec::new(),
            top: None,
        },
        columns: Vec::new(),
        grain: None,
        starts: Vec::new(),
        bounds: Vec::new(),
        others: Vec::new(),
    };
    for (expr, _) in group.expr() {
        question.add_group(expr, node.input(), trace)?;
    }
    for function in node.aggr_expr() {
        match any_value_of(function) {
            Some(expr) => {
                let (column, expr) = of_one_column(&expr, node.input())?;
                question.add_of_time(column, expr, trace)?;
                question.columns.push(StateColumn::HasValue);
            }
            None => question.add_function(function, trace)?,
        }
    }
    question.set_grid();

    let time = question.buckets.time;
    let field = trace.leaf.table_schema().fields().get(time)?;
    if field.is_nullable() || (question.buckets.grid.is_some() && !has_grid(field.data_type())) {
        return None;
    }
    for (predicate, columns) in &trace.predicates {
        match exact_bound_of(predicate, columns).filter(|bound| trace.leaf.fits(bound)) {
            Some(bound) => question.bounds.push(bound),
            None => {
                columns_of(predicate, columns).filter(|read| !read.is_empty() && !read.contains(&time))?;
                question.others.push((predicate, columns.clone()));
            }
        }
    }
    Some(question)
}

impl BucketRequest<'_> {
    fn add_group(
        &mut self,
        expr: &Arc<dyn PhysicalExpr>,
        input: &Arc<dyn ExecutionPlan>,
        trace: &ScanTrace<'_>,
    ) -> Option<()> {
        let (column, expr) = of_one_column(expr, input)?;
        if !expr.is::<Column>() {
            return self.add_of_time(column, expr, trace);
        }

        let known = self.buckets.key.iter().position(|known| *known == column);
        self.columns.push(StateColumn::Key(known.unwrap_or(self.buckets.key.len())));
        self.buckets.key.extend(known.is_none().then_some(column));
        Some(())
    }

    /// Adds an expression of the time column, and makes the buckets so short that it has one value in each.
    fn add_of_time(&mut self, column: usize, expr: Arc<dyn PhysicalExpr>, trace: &ScanTrace<'_>) -> Option<()> {
        if self.buckets.time != usize::MAX && self.buckets.time != column {
            return None;
        }
        self.buckets.time = column;

        let column_type = trace.leaf.table_schema().field(column).data_type();
        let grain = grain_of(&expr, column_type)?;
        self.grain = Some(self.grain.map_or(Some(grain), |known| known.intersect(grain))?);
        if grain.is_start {
            self.starts.push((self.columns.len(), grain.width));
        }
        self.columns.push(StateColumn::OfBucket(expr, column_type.clone()));
        Some(())
    }

    fn set_grid(&mut self) {
        let Some(grain) = self.grain else { return };
        self.buckets.grid = Some(TimeGrid { width: grain.width, origin: grain.origin });
        self.buckets.times = grain.times;

        for (position, width) in &self.starts {
            if *width == grain.width {
                self.columns[*position] = StateColumn::Bucket;
            }
        }
    }

    fn add_function(&mut self, function: &AggregateFunctionExpr, trace: &ScanTrace<'_>) -> Option<()> {
        let is_average = function.fun().name() == "avg";
        for measure in measures_of(function, trace, &mut self.buckets.time)? {
            let known = self.buckets.measures.iter().position(|known| *known == measure);
            let at = known.unwrap_or(self.buckets.measures.len());
            if known.is_none() {
                self.buckets.measures.push(measure);
            }
            let is_count = is_average && matches!(measure, BucketMeasure::Count(_));
            self.columns.push(if is_count { StateColumn::AverageCount(at) } else { StateColumn::Measure(at) });
        }
        Some(())
    }
}

/// The argument of an aggregate that takes the value of any row. A group of numerics keeps its key's scale that way.
fn any_value_of(function: &AggregateFunctionExpr) -> Option<Arc<dyn PhysicalExpr>> {
    let takes_any_row = function.fun().name() == "first_value" && function.order_bys().is_empty();
    if !takes_any_row || function.ignore_nulls() || function.state_fields().ok()?.len() != 2 {
        return None;
    }
    function.expressions().pop()
}

/// The measures that make up the state of an aggregate function.
fn measures_of(
    function: &AggregateFunctionExpr,
    trace: &ScanTrace<'_>,
    time: &mut usize,
) -> Option<Vec<BucketMeasure>> {
    if function.is_distinct() || function.ignore_nulls() || !function.order_bys().is_empty() {
        return None;
    }
    let arguments = function.expressions();
    let source = |expr: &Arc<dyn PhysicalExpr>| *trace.columns.get(expr.downcast_ref::<Column>()?.index())?;
    let type_of = |column: usize| trace.leaf.table_schema().field(column).data_type();
    let summed = |expr: &Arc<dyn PhysicalExpr>| {
        let cast = expr.downcast_ref::<CastExpr>();
        let column = source(cast.map_or(expr, CastExpr::expr))?;
        let is_summed = match (type_of(column), cast.map(CastExpr::cast_type)) {
            (from, Some(to)) => is_wider(from, to),
            (from, None) => matches!(from, DataType::Float64 | DataType::Decimal128(..)),
        };
        is_summed.then_some(column)
    };
    let measures = match (function.fun().name(), arguments.as_slice()) {
        ("count", [argument])
            if argument.downcast_ref::<Literal>().is_some_and(|literal| !literal.value().is_null()) =>
        {
            vec![BucketMeasure::Rows]
        }
        ("count", [argument]) => vec![BucketMeasure::Count(source(argument)?)],
        ("sum", [argument]) => vec![BucketMeasure::Sum(summed(argument)?)],
        ("avg", [argument]) => vec![BucketMeasure::Count(summed(argument)?), BucketMeasure::Sum(summed(argument)?)],
        ("min", [argument]) if is_number(type_of(source(argument)?)) => vec![BucketMeasure::Min(source(argument)?)],
        ("max", [argument]) if is_number(type_of(source(argument)?)) => vec![BucketMeasure::Max(source(argument)?)],
        (name @ ("first" | "last"), [argument, at]) if is_number(type_of(source(argument)?)) => {
            let at = source(at)?;
            if *time != usize::MAX && *time != at {
                return None;
            }
            *time = at;
            let position = source(argument)?;
            if name == "first" {
                vec![BucketMeasure::First(position), BucketMeasure::FirstTime]
            } else {
                vec![BucketMeasure::Last(position), BucketMeasure::LastTime]
            }
        }
        _ => return None,
    };
    let states = function.state_fields().ok()?;
    (states.len() == measures.len()).then_some(measures)
}

/// Whether the cast before a sum changes no value. Then the leaf can add up the values without the cast.
fn is_wider(from: &DataType, to: &DataType) -> bool {
    use DataType::{Decimal128, Float32, Float64, Int16, Int32, Int64};
    match (from, to) {
        (Int16 | Int32 | Int64, Int64 | Decimal128(..)) | (Float32, Float64) => true,
        (Decimal128(precision, scale), Decimal128(to_precision, to_scale)) => {
            let digits = |precision: u8, scale: i8| i16::from(precision) - i16::from(scale);
            to_scale >= scale && digits(*to_precision, *to_scale) >= digits(*precision, *scale)
        }
        _ => false,
    }
}

fn is_number(data_type: &DataType) -> bool {
    use DataType::{Date32, Decimal128, Float32, Float64, Int16, Int32, Int64, Time64, Timestamp};
    matches!(
        data_type,
        Int16
            | Int32
            | Int64
            | Float32
            | Float64
            | Decimal128(..)
            | Date32
            | Time64(TimeUnit::Microsecond)
            | Timestamp(TimeUnit::Microsecond, _)
    )
}

/// Whether the buckets of a type can be found by integer arithmetic.
fn has_grid(data_type: &DataType) -> bool {
    use DataType::{Int16, Int32, Int64, Timestamp};
    matches!(data_type, Int16 | Int32 | Int64 | Timestamp(TimeUnit::Microsecond, _))
}

#[derive(Debug)]
pub struct BucketAggregateExec {
    input: Arc<dyn ExecutionPlan>,
    columns: Vec<StateColumn>,
    properties: Arc<PlanProperties>,
}

impl BucketAggregateExec {
    /// `input`: a partial aggregate over a bucket scan with exactly its groups and measures.
    pub fn try_new(input: Arc<dyn ExecutionPlan>) -> Result<Self> {
        let Some(node) = input.downcast_ref::<AggregateExec>() else {
            return plan_err!("buckets are aggregated, not {}", input.name());
        };
        let wanted = trace(node.input()).and_then(|trace| match trace.leaf.strategy() {
            ScanStrategy::Buckets(buckets) => question_of(node, &trace, Some(buckets.time)).zip(Some(buckets.clone())),
            _ => None,
        });
        let Some((question, buckets)) = wanted else {
            return plan_err!("bucket aggregate needs a bucket scan as its input");
        };
        let is_asked = question.buckets == BucketQuery { top: None, ..buckets };
        if !is_asked || question.columns.len() != input.schema().fields().len() {
            return plan_err!("bucket scan does not match its aggregate");
        }
        let columns = question.columns;
        let properties = properties_over(&input);
        Ok(Self { input, columns, properties })
    }

    /// Whether a column of the output is the bucket of time.
    #[must_use]
    pub fn is_bucket(&self, column: usize) -> bool {
        matches!(self.columns.get(column), Some(StateColumn::Bucket))
    }

    /// The same aggregate, for only those groups that lie at one end of time.
    pub fn with_top(&self, top: BucketLimit) -> Result<Self> {
        let Some(leaf) = leaf_of(&self.input) else { return internal_err!("bucket aggregate has no scan") };
        let ScanStrategy::Buckets(buckets) = leaf.strategy() else {
            return internal_err!("input of a bucket aggregate is no bucket scan");
        };
        let leaf = leaf.with_strategy(ScanStrategy::Buckets(BucketQuery { top: Some(top), ..buckets.clone() }))?;
        Self::try_new(with_leaf(&self.input, leaf)?)
    }
}

/// The predicates of a fragment that are not bounds of its leaf. They are given for a bucket scan if they read
/// only columns that may be constant within a series. The outer `None`: rows are also selected by something else.
#[must_use]
pub fn key_predicate(fragment: &Arc<dyn ExecutionPlan>) -> Option<Option<KeyPredicate>> {
    let mut node = fragment;
    let (aggregate, trace) = loop {
        if let Some(aggregate) = node.downcast_ref::<AggregateExec>()
            && let Some(trace) = trace(aggregate.input())
        {
            break (aggregate, trace);
        }
        let [child] = node.children()[..] else { return None };
        node = child;
    };
    let ScanStrategy::Buckets(buckets) = trace.leaf.strategy() else { return None };
    let question = question_of(aggregate, &trace, Some(buckets.time))?;
    // The leaf must have exactly the bounds of the predicate. Otherwise the leaf may not rely on its bounds alone.
    let known = trace.leaf.with_bounds(question.bounds).ok()?;
    if known.bounds() != trace.leaf.bounds() {
        return None;
    }
    if question.others.is_empty() {
        return Some(None);
    }
    predicate_on_columns(&question.others, trace.leaf.table_schema()).map(Some)
}

/// The predicates that select rows of a fragment's leaf and are not bounds, each over the columns that it reads. If all
/// rows of a series fail one of them, the series need not be read.
#[must_use]
pub fn row_predicates(fragment: &Arc<dyn ExecutionPlan>) -> Vec<KeyPredicate> {
    let Some(trace) = trace_of_rows(fragment) else { return Vec::new() };
    let is_open = |(predicate, sources): &&TracedPredicate<'_>| {
        let reads = columns_of(predicate, sources).is_some_and(|columns| !columns.is_empty());
        reads && exact_bound_of(predicate, sources).is_none()
    };
    let moved = |predicate| predicate_on_columns(std::slice::from_ref(predicate), trace.leaf.table_schema());
    trace.predicates.iter().filter(is_open).filter_map(moved).collect()
}

/// Lists of bounds. A selected row satisfies at least one bound of each list.
#[must_use]
pub fn any_of(fragment: &Arc<dyn ExecutionPlan>) -> Vec<Vec<ScanBound>> {
    let Some(trace) = trace_of_rows(fragment) else { return Vec::new() };
    trace.predicates.iter().flat_map(|(predicate, sources)| bound::any_of(predicate, sources)).collect()
}

/// The trace of the topmost operator that has one: from there down to the leaf, rows are only selected.
fn trace_of_rows(fragment: &Arc<dyn ExecutionPlan>) -> Option<ScanTrace<'_>> {
    let mut node = fragment;
    loop {
        if let Some(trace) = trace(node) {
            return Some(trace);
        }
        let [child] = node.children()[..] else { return None };
        node = child;
    }
}

/// The conjunction of the predicates, over only the columns that it reads.
fn predicate_on_columns(predicates: &[TracedPredicate<'_>], table: &SchemaRef) -> Option<KeyPredicate> {
    let mut columns: Vec<usize> = Vec::new();
    let mut moved = Vec::with_capacity(predicates.len());
    for (predicate, sources) in predicates {
        let expr = Arc::clone(*predicate).transform_up(|node| {
            let Some(column) = node.downcast_ref::<Column>() else { return Ok(Transformed::no(node)) };
            let Some(Some(source)) = sources.get(column.index()).copied() else {
                return internal_err!("a predicate on a column that is computed");
            };
            let known = columns.iter().position(|known| *known == source);
            let at = known.unwrap_or(columns.len());
            if known.is_none() {
                columns.push(source);
            }
            let moved: Arc<dyn PhysicalExpr> = Arc::new(Column::new(column.name(), at));
            Ok(Transformed::yes(moved))
        });
        moved.push(expr.data().ok()?);
    }
    let schema = Arc::new(Schema::new(columns.iter().map(|column| table.field(*column).clone()).collect::<Vec<_>>()));
    Some(KeyPredicate { columns, schema, expr: conjunction(moved) })
}

/// The leaf's groups in the form of the partial aggregate's output.
fn states(source: &dyn ChunkSource, columns: &[StateColumn], schema: &SchemaRef) -> Result<Option<RecordBatch>> {
    let Some(states) = source.groups()? else { return Ok(None) };
    let rows = states.buckets.len();
    let mut arrays = Vec::with_capacity(columns.len());
    for (column, field) in columns.iter().zip(schema.fields()) {
        let array = match column {
            StateColumn::HasValue => {
                arrays.push(Arc::new(BooleanArray::new(BooleanBuffer::new_set(rows), None)) as ArrayRef);
                continue;
            }
            StateColumn::Key(at) => states.keys.get(*at),
            StateColumn::Bucket | StateColumn::OfBucket(..) => Some(&states.buckets),
            StateColumn::Measure(at) | StateColumn::AverageCount(at) => states.measures.get(*at),
        };
        let Some(array) = array else { return internal_err!("groups without {}", field.name()) };
        let array = match column {
            StateColumn::AverageCount(_) => nullif(array, &eq(array, &Int64Array::new_scalar(0))?)?,
            StateColumn::OfBucket(expr, time) => {
                let starts = RecordBatch::try_from_iter([("start", state_column(Arc::clone(array), time)?)])?;
                expr.evaluate(&starts)?.into_array(rows)?
            }
            _ => Arc::clone(array),
        };
        arrays.push(state_column(array, field.data_type())?);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(Some(RecordBatch::try_new_with_options(Arc::clone(schema), arrays, &options)?))
}

/// Merges the states of buckets that belong to one group, so that each group leaves the shard once.
fn merged(
    states: RecordBatch,
    partial: &Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let Some(partial) = partial.downcast_ref::<AggregateExec>() else { return internal_err!("states of no aggregate") };
    let input = MemorySourceConfig::try_new_exec(&[vec![states]], partial.schema(), None)?;
    let (groups, functions, filters) = (partial.group_expr().as_final(), partial.aggr_expr(), partial.filter_expr());
    let mode = AggregateMode::PartialReduce;
    AggregateExec::try_new(mode, groups, functions.to_vec(), filters.to_vec(), input, partial.input_schema())?
        .execute(0, context)
}

fn over(mut children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
    match (children.pop(), children.as_slice()) {
        (Some(child), []) => Ok(Arc::new(BucketAggregateExec::try_new(child)?)),
        _ => internal_err!("buckets of one aggregate"),
    }
}

impl DisplayAs for BucketAggregateExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketAggregate")
    }
}

impl ExecutionPlan for BucketAggregateExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "BucketAggregate"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        over(children)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let source = source_of(&context)?;
        let (partial, columns) = (Arc::clone(&self.input), self.columns.clone());
        let rest = execute_input(&self.input, partition, Arc::clone(&context))?;
        // The leaf has read everything only when the aggregate has ended.
        let last = stream::once(async move {
            match states(source.as_ref(), &columns, &partial.schema())? {
                Some(states) if columns.iter().any(|column| matches!(column, StateColumn::OfBucket(..))) => {
                    merged(states, &partial, context).map(StreamExt::boxed)
                }
                states => Ok(stream::iter(states.map(Ok)).boxed()),
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rest.chain(last.try_flatten()))))
    }
}
