//! The end of a lane whose rows are inserted into a table. Its node holds them in portions, and the gateway gets only
//! a description of each (R75). Rows that may be invalid go to the gateway as they are, which then words the error.
//!
//! So such a plan returns the columns of its query and one more. A row with a value there stands for a portion.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, BinaryArray, RecordBatch, new_null_array};
use arrow::compute::{concat_batches, filter_record_batch, is_null};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_datafusion_err, plan_err};
use datafusion::execution::TaskContext;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt};
use meridian_cluster::{HeldPortion, HeldRows, PortionGuard, TableRows};
use meridian_fragment::join::{ExecPlanRef, JoinExprRef, column};
use meridian_fragment::{decode_operator, encode_operator, plan_of};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::RowStream;
use meridian_proto::catalog::Table;
use meridian_proto::rows::{batch_bytes, split_large_batch};
use meridian_proto::{CatalogVersion, NodeId, Rejection};
use prost::Message;
use tokio::time::timeout;

use super::messages::SinkStep;

/// Memory of a portion. A lane has two at a time. With 32 chunks for a period, a write batch has 128 KiB.
const PORTION_BYTES: usize = 4 << 20;
/// Longest wait for the next lane's portion before chunks are created. A catalog entry takes about as long.
const PORTION_WAIT: Duration = Duration::from_millis(5);
const PORTION_COLUMN: &str = "meridian.portion";

/// The table that gets the rows of a query, and the way in which they become its rows.
#[derive(Clone, Debug)]
pub struct RowSink {
    pub table: Arc<Table>,
    /// Projections over a leaf that has the query's columns. They return those columns, then the table's, and last a
    /// condition that is false for an invalid row.
    pub completion: ExecPlanRef,
}

struct LaneSink {
    /// The rows of [`RowSink::completion`].
    rows: Fuse<BoxStream<'static, Result<RecordBatch>>>,
    output: SchemaRef,
    held: HeldRows,
    node: NodeId,
    table: Arc<Table>,
    version: CatalogVersion,
    previous: Option<PortionGuard>,
}

impl RowSink {
    /// For a query with this schema whose rows are valid rows of the table already.
    pub fn of_whole_rows(table: Arc<Table>, query: SchemaRef) -> Result<Self> {
        let width = query.fields().len();
        let values = (0..width).chain(0..width).map(|position| column(&query, position)).chain([lit(true)]);
        let named: Vec<(JoinExprRef, String)> =
            values.enumerate().map(|(position, value)| (value, format!("meridian.{position}"))).collect();

        let completion = Arc::new(ProjectionExec::try_new(named, Arc::new(EmptyExec::new(query)))?);
        Ok(Self { table, completion })
    }

    /// Fails if data nodes cannot complete the rows of `lane`.
    pub(super) fn encode(&self, lane: &ExecPlanRef) -> Result<SinkStep> {
        let mut step = SinkStep { table: Table::clone(&self.table).into(), ..SinkStep::default() };
        let mut operator = &self.completion;
        while let [input] = operator.children()[..] {
            step.completion.insert(0, encode_operator(operator)?.into());
            operator = input;
        }

        let width = lane.schema().fields().len() + self.table.schema.columns.len() + 1;
        if complete(&step, lane)?.schema().fields().len() != width {
            return plan_err!("the rows of a query do not fit their table");
        }
        Ok(step)
    }
}

/// The schema of a plan that ends in a sink.
pub(crate) fn with_portion_column(query: &Schema) -> SchemaRef {
    let mut fields: Vec<Field> = query.fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect();
    fields.push(Field::new(PORTION_COLUMN, DataType::Binary, true));
    Arc::new(Schema::new(fields))
}

/// A plan of the gateway in the form of one that ends in a sink.
pub(crate) fn without_portions(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let schema = plan.schema();
    let named = |position: usize| (column(&schema, position), schema.field(position).name().clone());

    let mut values: Vec<(JoinExprRef, String)> = (0..schema.fields().len()).map(named).collect();
    values.push((lit(ScalarValue::Binary(None)), PORTION_COLUMN.to_owned()));
    Ok(Arc::new(ProjectionExec::try_new(values, plan)?))
}

/// The next rows that the gateway must write itself, which have `width` columns, and the next portions.
///
/// Portions that lack chunks are collected. If the query keeps its rows in their slots, each lane lacks other chunks,
/// and would otherwise cost a catalog entry of its own.
pub async fn next_portions(
    rows: &mut Fuse<RowStream>,
    width: usize,
) -> std::result::Result<Option<(RecordBatch, Vec<HeldPortion>)>, SqlError> {
    let Some(batch) = rows.try_next().await? else { return Ok(None) };
    let (mut given, mut portions) = separate_portions(batch, width)?;

    // A lane offers no further portion until its last one is sent, so this ends.
    while given.num_rows() == 0
        && portions.iter().any(HeldPortion::lacks_chunks)
        && let Ok(next) = timeout(PORTION_WAIT, rows.try_next()).await
        && let Some(batch) = next?
    {
        let (further_rows, further_portions) = separate_portions(batch, width)?;
        given = further_rows;
        portions.extend(further_portions);
    }
    Ok(Some((given, portions)))
}

fn separate_portions(batch: RecordBatch, width: usize) -> Result<(RecordBatch, Vec<HeldPortion>)> {
    let Some(described) = batch.columns().get(width) else { return Ok((batch, Vec::new())) };

    let mut portions = Vec::new();
    for bytes in described.as_binary::<i32>().iter().flatten() {
        let portion = HeldPortion::decode(bytes);
        portions.push(portion.map_err(|error| internal_datafusion_err!("invalid portion: {error}"))?);
    }

    let rows = batch.project(&Vec::from_iter(0..width))?;
    Ok((filter_record_batch(&rows, &is_null(described)?)?, portions))
}

/// The rows that a lane sends to the gateway in place of those of `lane`.
pub(super) fn open_sink(
    step: &SinkStep,
    lane: &ExecPlanRef,
    held: &HeldRows,
    context: &Arc<TaskContext>,
) -> Result<ExecPlanRef> {
    let table = Table::try_from(step.table.clone()).map_err(|error| external(Rejection::from(error)))?;
    let output = with_portion_column(&lane.schema());
    let completed = complete(step, lane)?.execute(0, Arc::clone(context))?;
    let split = |batch: RecordBatch| stream::iter(split_large_batch(batch).into_iter().map(Ok::<_, DataFusionError>));
    let sink = LaneSink {
        rows: completed.map_ok(split).try_flatten().boxed().fuse(),
        output: Arc::clone(&output),
        held: held.clone(),
        node: NodeId(step.node),
        table: Arc::new(table),
        version: CatalogVersion(step.catalog_version),
        previous: None,
    };

    let rows = stream::try_unfold(sink, LaneSink::next_rows);
    let rows = rows.map_ok(|batches: Vec<RecordBatch>| stream::iter(batches.into_iter().map(Ok::<_, DataFusionError>)));
    plan_of(Box::pin(RecordBatchStreamAdapter::new(output, rows.try_flatten())))
}

fn complete(step: &SinkStep, lane: &ExecPlanRef) -> Result<ExecPlanRef> {
    step.completion.iter().try_fold(Arc::clone(lane), |input, operator| decode_operator(operator, &[input]))
}

impl LaneSink {
    /// Computes the next portion while the previous one is being sent.
    async fn next_rows(mut self) -> Result<Option<(Vec<RecordBatch>, Self)>> {
        let mut batches = Vec::new();
        let mut bytes = 0;
        while bytes < PORTION_BYTES
            && let Some(batch) = self.rows.try_next().await?
        {
            if batch.num_rows() > 0 {
                bytes += batch_bytes(&batch.project(&self.positions_of_table())?);
                batches.push(batch);
            }
        }

        if let Some(previous) = self.previous.take() {
            previous.wait_until_sent().await;
        }
        if batches.is_empty() {
            return Ok(None);
        }

        if let Some(new) = self.valid_rows(&batches)
            && let Some((portion, guard)) = self.held.hold(self.node, new, self.version).await.map_err(external)?
        {
            self.previous = Some(guard);
            let described = Arc::new(BinaryArray::from_iter_values([portion.encode_to_vec()]));
            return Ok(Some((vec![self.for_gateway(&batches[0].slice(0, 1), described)?], self)));
        }

        let mut rows = Vec::with_capacity(batches.len());
        for batch in &batches {
            rows.push(self.for_gateway(batch, new_null_array(&DataType::Binary, batch.num_rows()))?);
        }
        Ok(Some((rows, self)))
    }

    /// The table's rows; `None` if one of them is invalid.
    fn valid_rows(&self, batches: &[RecordBatch]) -> Option<TableRows> {
        let schema = self.table.schema.arrow();
        let mut whole = Vec::with_capacity(batches.len());
        for batch in batches {
            let (is_valid, columns) = batch.columns()[self.query_width()..].split_last()?;
            if is_valid.as_boolean_opt()?.false_count() > 0 {
                return None;
            }
            whole.push(RecordBatch::try_new(Arc::clone(&schema), columns.to_vec()).ok()?);
        }
        Some(TableRows { table: Arc::clone(&self.table), rows: concat_batches(&schema, &whole).ok()? })
    }

    fn for_gateway(&self, batch: &RecordBatch, portions: ArrayRef) -> Result<RecordBatch> {
        let mut columns = batch.columns()[..self.query_width()].to_vec();
        columns.push(portions);
        Ok(RecordBatch::try_new(Arc::clone(&self.output), columns)?)
    }

    fn query_width(&self) -> usize {
        self.output.fields().len() - 1
    }

    fn positions_of_table(&self) -> Vec<usize> {
        (self.query_width()..).take(self.table.schema.columns.len()).collect()
    }
}
