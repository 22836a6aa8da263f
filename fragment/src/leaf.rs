//! The leaf of a fragment. It returns the rows of the chunks that a request names, as one partition. These are all rows
//! or only those that the plan needs, in any order or in a given one.

use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use arrow::array::ArrayRef;
use arrow::array::RecordBatch;
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp::{eq, gt_eq, lt_eq};
use arrow::datatypes::DataType;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, exec_err, internal_err, plan_err};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr, split_conjunction};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::filter_pushdown::{ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use datafusion::prelude::SessionConfig;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use meridian_proto::schema::TableSchema;
use meridian_proto::{SchemaVersion, TableId};

use crate::bound::{ScanBound, bounds_of, exact_bound_of, intersect};
use crate::operator_methods;
use crate::scan_strategy::{ScanStrategy, SeriesEndSelection, SeriesEndsQuery, SortColumn, is_exact};
use crate::vector::{RowVector, VectorStream};

/// Reads chunks of one table. This is only a description: the rows come from the [`ChunkSource`] in the
/// [`TaskContext`].
#[derive(Debug)]
pub struct ChunkScanExec {
    table: TableId,
    schema_version: SchemaVersion,
    table_schema: SchemaRef,
    projection: Vec<usize>,
    bounds: Vec<ScanBound>,
    strategy: ScanStrategy,
    /// The reader needs only this many of the first rows within the bounds. A source may ignore it.
    rows_wanted: Option<usize>,
    properties: Arc<PlanProperties>,
}

/// The source of a leaf's rows on a shard.
pub trait ChunkSource: Send + Sync {
    /// Rows of the request's chunks, with the columns of the leaf's projection. Rows outside the leaf's bounds and rows
    /// that its strategy skips may be left out.
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream>;

    /// Like [`Self::open`], for an operator that decodes only the values that it needs.
    fn open_vectors(&self, leaf: &ChunkScanExec) -> Result<VectorStream> {
        Ok(Box::pin(self.open(leaf)?.map_ok(RowVector::Decoded)))
    }

    /// One answer for each fact of a metadata scan. They cover the rows that the stream left out because their answers
    /// are known from metadata. To be called after the end of the stream. `None`: no rows were left out.
    fn facts(&self) -> Option<Vec<ScalarValue>> {
        None
    }

    /// The groups of the rows that the stream left out because the leaf has aggregated them. To be called after the end
    /// of the stream.
    fn groups(&self) -> Result<Option<BucketStates>> {
        Ok(None)
    }

    /// The number of sets of whole slots into which [`Self::part`] can divide the chunks.
    fn slot_count(&self) -> usize {
        1
    }

    /// The source for a part of the fragment, which may skip rows that the part's filters reject. With `slots` below
    /// [`Self::slot_count`] it has only their rows. `None`: this source serves all parts.
    fn part(&self, _plan: &Arc<dyn ExecutionPlan>, _slots: Option<Range<usize>>) -> Option<Arc<dyn ChunkSource>> {
        None
    }

    /// Lets other tasks run. Fails if nobody wants the results any more.
    fn pause(&self) -> BoxFuture<'static, Result<()>> {
        yield_once()
    }
}

/// Groups that a leaf has aggregated, one row each.
pub struct BucketStates {
    /// One array per key column, in the columns' types.
    pub keys: Vec<ArrayRef>,
    /// Start of each group's bucket, as a number in the time column's unit.
    pub buckets: ArrayRef,
    pub measures: Vec<ArrayRef>,
}

/// Wraps a source as an extension of the session config, which needs a sized type.
struct Source(Arc<dyn ChunkSource>);

/// The source for the leaf of a plan that runs in this context.
pub(crate) fn source_of(context: &TaskContext) -> Result<Arc<dyn ChunkSource>> {
    match context.session_config().get_extension::<Source>() {
        Some(source) => Ok(Arc::clone(&source.0)),
        None => exec_err!("a chunk scan runs on a data node only"),
    }
}

/// A fragment that runs at the gateway has a source too, but only there can it spill.
pub(crate) fn is_on_data_node(context: &TaskContext) -> bool {
    context.session_config().get_extension::<Source>().is_some()
        && !context.runtime_env().disk_manager.tmp_files_enabled()
}

/// Rows of a batch within a part of a fragment. A top-N above the part may want shorter ones for itself.
pub(crate) const PART_BATCH_ROWS: usize = 8192;

/// The context for executing a part of a fragment; see [`ChunkSource::part`]. At the gateway it is the same context.
pub(crate) fn context_of_part(
    context: &Arc<TaskContext>,
    plan: &Arc<dyn ExecutionPlan>,
    slots: Option<Range<usize>>,
) -> Arc<TaskContext> {
    match context.session_config().get_extension::<Source>().and_then(|source| source.0.part(plan, slots)) {
        Some(source) => task_context(source, context.runtime_env(), PART_BATCH_ROWS),
        None => Arc::clone(context),
    }
}

/// A pause of an operator that may compute for long without reading; see [`ChunkSource::pause`].
pub(crate) fn pause(context: &TaskContext) -> BoxFuture<'static, Result<()>> {
    context.session_config().get_extension::<Source>().map_or_else(yield_once, |source| source.0.pause())
}

fn yield_once() -> BoxFuture<'static, Result<()>> {
    let mut was_given = false;
    Box::pin(poll_fn(move |task| {
        if std::mem::replace(&mut was_given, true) {
            return Poll::Ready(Ok(()));
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }))
}

/// Rows after which a partial aggregate checks whether it combines any. If hardly two rows share a group, it passes the
/// rest on without grouping. With long strings as keys, DataFusion's default of 100,000 rows took 200 MB for nothing.
const PARTIAL_ROWS_MIN: usize = 20_000;

/// The context for executing a decoded fragment.
#[must_use]
pub fn task_context(source: Arc<dyn ChunkSource>, runtime: Arc<RuntimeEnv>, batch_rows: usize) -> Arc<TaskContext> {
    static CONFIG: LazyLock<SessionConfig> = LazyLock::new(|| {
        let mut config = SessionConfig::new().with_target_partitions(1);
        config.options_mut().execution.skip_partial_aggregation_probe_rows_threshold = PARTIAL_ROWS_MIN;
        config
    });
    let mut config = CONFIG.clone().with_extension(Arc::new(Source(source)));
    // The options are shared by all contexts until one of them is changed.
    if config.batch_size() != batch_rows {
        config = config.with_batch_size(batch_rows);
    }
    // A decoded plan contains its functions, so none is looked up by name here.
    Arc::new(TaskContext::new(
        None,
        "fragment".to_owned(),
        config,
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        runtime,
    ))
}

/// The leaves of a fragment, from left to right.
#[must_use]
pub fn leaves_of(plan: &Arc<dyn ExecutionPlan>) -> Vec<&ChunkScanExec> {
    match plan.downcast_ref::<ChunkScanExec>() {
        Some(leaf) => vec![leaf],
        None => plan.children().into_iter().flat_map(leaves_of).collect(),
    }
}

/// The leaf of a fragment; `None` if it has several.
#[must_use]
pub fn leaf_of(plan: &Arc<dyn ExecutionPlan>) -> Option<&ChunkScanExec> {
    let mut node = plan;
    loop {
        if let Some(leaf) = node.downcast_ref::<ChunkScanExec>() {
            return Some(leaf);
        }
        match node.children().as_slice() {
            [child] => node = child,
            _ => return None,
        }
    }
}

impl ChunkScanExec {
    /// Rejects positions outside the table's schema, and bounds whose type differs from their column's.
    pub fn try_new(
        table: TableId,
        schema_version: SchemaVersion,
        table_schema: SchemaRef,
        projection: Vec<usize>,
        bounds: Vec<ScanBound>,
    ) -> Result<Self> {
        validate_bounds(&table_schema, &bounds)?;
        if let Some(column) = projection.iter().find(|column| **column >= table_schema.fields().len()) {
            return plan_err!("chunk scan of table {table} projects column {column}, which the table does not have");
        }
        let schema = Arc::new(table_schema.project(&projection)?);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        )
        // The shard yields after each batch. Without this declaration, the optimizer would wrap the leaf in an
        // operator that needs tokio.
        .with_scheduling_type(SchedulingType::Cooperative);
        Ok(Self {
            table,
            schema_version,
            table_schema,
            projection,
            bounds,
            strategy: ScanStrategy::Rows,
            rows_wanted: None,
            properties: Arc::new(properties),
        })
    }

    #[must_use]
    pub fn table(&self) -> TableId {
        self.table
    }

    #[must_use]
    pub fn schema_version(&self) -> SchemaVersion {
        self.schema_version
    }

    #[must_use]
    pub fn table_schema(&self) -> &SchemaRef {
        &self.table_schema
    }

    /// Positions in the table's schema, in output order.
    #[must_use]
    pub fn projection(&self) -> &[usize] {
        &self.projection
    }

    #[must_use]
    pub fn bounds(&self) -> &[ScanBound] {
        &self.bounds
    }

    #[must_use]
    pub fn strategy(&self) -> &ScanStrategy {
        &self.strategy
    }

    #[must_use]
    pub fn rows_wanted(&self) -> Option<usize> {
        self.rows_wanted
    }

    /// The columns that bounds restrict to one value, with that value. Equal values of their types have equal bytes.
    pub fn points(&self) -> impl Iterator<Item = (usize, &ScalarValue)> {
        use DataType::{Binary, Date32, FixedSizeBinary, Int16, Int32, Int64, Timestamp, Utf8};
        self.bounds.iter().filter_map(|bound| {
            let value = bound.min.as_ref().filter(|_| bound.min == bound.max)?;
            let data_type = self.table_schema.field(bound.column).data_type();
            matches!(data_type, Binary | Date32 | FixedSizeBinary(_) | Int16 | Int32 | Int64 | Timestamp(..) | Utf8)
                .then_some((bound.column, value))
        })
    }

    /// The points that [`Self::wanted_rows`] tests; `None` unless the leaf has some, and reads plain rows.
    #[must_use]
    pub fn point_values(&self) -> Option<Vec<(usize, arrow::array::Scalar<ArrayRef>)>> {
        let tested = self
            .points()
            .filter(|(column, _)| matches!(self.strategy, ScanStrategy::Rows) && self.projection.contains(column));
        let values: Vec<_> = tested.filter_map(|(column, value)| Some((column, value.to_scalar().ok()?))).collect();
        (!values.is_empty()).then_some(values)
    }

    /// Leaves out the rows that differ from one of the [`Self::points`]. If the reader wants only the first rows, it
    /// leaves out all that lie outside an exact bound, so that the rest can be counted.
    pub fn wanted_rows(&self, mut rows: RecordBatch) -> Result<RecordBatch> {
        for (column, value) in self.points() {
            if let Some(place) = self.projection.iter().position(|read| *read == column) {
                rows = filter_record_batch(&rows, &eq(rows.column(place), &value.to_scalar()?)?)?;
            }
        }
        if self.rows_wanted.is_none() {
            return Ok(rows);
        }

        for bound in self.bounds.iter().filter(|bound| self.points().all(|(column, _)| column != bound.column)) {
            let Some(place) = self.projection.iter().position(|read| *read == bound.column) else { continue };
            if !is_exact(rows.column(place).data_type()) {
                continue;
            }
            if let Some(min) = &bound.min {
                rows = filter_record_batch(&rows, &gt_eq(rows.column(place), &min.to_scalar()?)?)?;
            }
            if let Some(max) = &bound.max {
                rows = filter_record_batch(&rows, &lt_eq(rows.column(place), &max.to_scalar()?)?)?;
            }
        }
        Ok(rows)
    }

    /// The same leaf for a reader of the first `count` rows that satisfy `predicate`, which is over the leaf's output.
    /// `None` unless bounds can say exactly which rows these are.
    #[must_use]
    pub fn for_first_rows(&self, predicate: &Arc<dyn PhysicalExpr>, count: usize) -> Option<Self> {
        let positions: Vec<_> = self.projection.iter().copied().map(Some).collect();
        let bound_of = |condition| exact_bound_of(condition, &positions).filter(|bound| self.fits(bound));
        let bounds = split_conjunction(predicate).into_iter().map(bound_of).collect::<Option<_>>()?;
        Some(self.bounded(bounds).with_rows_wanted(Some(count)))
    }

    pub(crate) fn with_rows_wanted(self, rows_wanted: Option<usize>) -> Self {
        Self { rows_wanted, ..self }
    }

    /// The same leaf, restricted to the rows that its plan needs.
    pub fn with_strategy(&self, strategy: ScanStrategy) -> Result<Self> {
        strategy.validate(&self.table_schema)?;
        let properties = match &strategy {
            ScanStrategy::Sorted(order) => Arc::new(self.sorted_properties(order)?),
            _ => Arc::clone(&self.properties),
        };
        Ok(Self { strategy, properties, ..self.bounded(Vec::new()) })
    }

    /// The same leaf for a later schema of its table, which begins with the same columns. These keep their names, which
    /// the operators above the leaf know.
    #[must_use]
    pub fn in_later_schema(&self, later: &TableSchema) -> Self {
        let known = self.table_schema.fields();
        let added = later.columns.iter().skip(known.len()).map(|column| {
            // The present name could be a former one of another column.
            Arc::new(column.field().with_name(format!("meridian.added.{}", column.id)))
        });
        let fields: Vec<_> = known.iter().cloned().chain(added).collect();
        Self { schema_version: later.version, table_schema: Arc::new(Schema::new(fields)), ..self.bounded(Vec::new()) }
    }

    /// The plain leaf with the same columns and bounds.
    pub fn unsorted(&self) -> Result<Self> {
        let (schema, projection) = (Arc::clone(&self.table_schema), self.projection.clone());
        Self::try_new(self.table, self.schema_version, schema, projection, self.bounds.clone())
    }

    /// The properties of a sorted leaf. Rejects an order by a column that is not in the output, since no operator could
    /// use it.
    fn sorted_properties(&self, order: &[SortColumn]) -> Result<PlanProperties> {
        let schema = self.schema();
        let sort = |by: &SortColumn| {
            let Some(place) = self.projection.iter().position(|column| *column == by.column) else {
                return plan_err!("chunk scan is sorted by column {}, which it does not read", by.column);
            };
            let expr = Arc::new(Column::new(schema.field(place).name(), place)) as Arc<dyn PhysicalExpr>;
            Ok(PhysicalSortExpr { expr, options: by.options() })
        };
        let ordering = order.iter().map(sort).collect::<Result<Vec<_>>>()?;
        let ordered = EquivalenceProperties::new_with_orderings(Arc::clone(&schema), [ordering]);
        Ok(self.properties.as_ref().clone().with_eq_properties(ordered))
    }

    /// The same leaf with further bounds.
    pub fn with_bounds(&self, bounds: Vec<ScanBound>) -> Result<Self> {
        validate_bounds(&self.table_schema, &bounds)?;
        Ok(self.bounded(bounds))
    }

    fn bounded(&self, bounds: Vec<ScanBound>) -> Self {
        Self {
            table: self.table,
            schema_version: self.schema_version,
            table_schema: Arc::clone(&self.table_schema),
            projection: self.projection.clone(),
            bounds: intersect(&self.bounds, bounds),
            strategy: self.strategy.clone(),
            rows_wanted: self.rows_wanted,
            properties: Arc::clone(&self.properties),
        }
    }

    fn write_names(&self, columns: &[usize], f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, column) in columns.iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { ", " }, self.table_schema.field(*column).name())?;
        }
        Ok(())
    }

    fn order_text(&self, order: &[SortColumn]) -> String {
        let by = |by: &SortColumn| format!("{} {}", self.table_schema.field(by.column).name(), by.options());
        order.iter().map(by).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn fits(&self, bound: &ScanBound) -> bool {
        validate_bounds(&self.table_schema, std::slice::from_ref(bound)).is_ok()
    }
}

fn validate_bounds(table_schema: &SchemaRef, bounds: &[ScanBound]) -> Result<()> {
    for bound in bounds {
        let Some(field) = table_schema.fields().get(bound.column) else {
            return plan_err!("a chunk scan bounds column {}, which the table does not have", bound.column);
        };
        for end in [&bound.min, &bound.max].into_iter().flatten() {
            if end.data_type() != *field.data_type() || end.is_null() {
                return plan_err!("a chunk scan bounds column {} by a value of another type", field.name());
            }
        }
    }
    Ok(())
}

impl DisplayAs for ChunkScanExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if format == DisplayFormatType::TreeRender { "\n" } else { ", " };
        if format != DisplayFormatType::TreeRender {
            write!(f, "{}: ", self.name())?;
        }
        write!(f, "table={}{separator}columns=[", self.table)?;
        self.write_names(&self.projection, f)?;
        write!(f, "]")?;
        if let ScanStrategy::Series(series) = &self.strategy {
            write!(f, "{separator}key=[")?;
            self.write_names(&series.key, f)?;
            write!(f, "]")?;
        }
        if let ScanStrategy::Sorted(order) = &self.strategy {
            write!(f, "{separator}order=[{}]", self.order_text(order))?;
        }
        if self.bounds.is_empty() {
            return Ok(());
        }
        write!(f, "{separator}bounds=[")?;
        for (index, bound) in self.bounds.iter().enumerate() {
            write!(f, "{}", if index == 0 { "" } else { ", " })?;
            bound.write(self.table_schema.field(bound.column).name(), f)?;
        }
        write!(f, "]")
    }
}

impl ExecutionPlan for ChunkScanExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        match &self.strategy {
            ScanStrategy::Rows | ScanStrategy::Facts(_) => "ChunkScan",
            ScanStrategy::Sorted(_) => "MergeScan",
            ScanStrategy::Buckets(_) => "BucketScan",
            ScanStrategy::Series(SeriesEndsQuery { ends: SeriesEndSelection { first, last, .. }, .. }) => {
                match (first, last) {
                    (false, false) => "SkipScan",
                    (false, true) => "LastPointScan",
                    (true, false) => "FirstPointScan",
                    (true, true) => "SeriesEndsScan",
                }
            }
        }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if partition != 0 {
            return internal_err!("a chunk scan has one partition, not {partition}");
        }
        source_of(&context)?.open(self)
    }

    /// Derives bounds from the filters above the leaf, and leaves the filters in place.
    fn handle_child_pushdown_result(
        &self,
        phase: FilterPushdownPhase,
        result: ChildPushdownResult,
        _config: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>> {
        let filters = result.parent_filters.iter().flat_map(|parent| bounds_of(&parent.filter, &self.projection));
        let bounds: Vec<_> = filters.filter(|bound| self.fits(bound)).collect();
        let propagation = FilterPushdownPropagation::all_unsupported(result);
        // Filters of the later phase change during execution. Their state at planning time gives no bounds.
        if bounds.is_empty() || phase != FilterPushdownPhase::Pre {
            return Ok(propagation);
        }
        Ok(propagation.with_updated_node(Arc::new(self.bounded(bounds)) as Arc<dyn ExecutionPlan>))
    }
}
