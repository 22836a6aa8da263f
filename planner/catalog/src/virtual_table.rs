//! Tables whose rows a gateway computes when they are read: the system catalogs, and views about the cluster.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_empty_array};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::TimeUs;

pub(crate) type VirtualRow = Vec<ScalarValue>;
pub(crate) type ReadRows = BoxFuture<'static, Result<Vec<VirtualRow>, SqlError>>;
type Read = Arc<dyn Fn(&[usize]) -> BoxStream<'static, Result<RecordBatch>> + Send + Sync>;

pub(crate) struct VirtualTable {
    schema: SchemaRef,
    read: Read,
}

impl VirtualTable {
    /// A table whose rows `read` computes. `read` gets the positions of the columns that the query uses. In other
    /// columns it may return NULL if their values are expensive.
    pub(crate) fn provider(
        schema: SchemaRef,
        read: impl Fn(&[usize]) -> ReadRows + Send + Sync + 'static,
    ) -> Arc<dyn TableProvider> {
        let made = Arc::clone(&schema);
        let read = move |columns: &[usize]| {
            let (schema, rows) = (Arc::clone(&made), read(columns));
            let batch = async move { rows.await.and_then(|rows| batch_of(&schema, &rows)).map_err(external) };
            stream::once(batch).boxed()
        };
        Arc::new(Self { schema, read: Arc::new(read) })
    }

    /// A table whose only batch is awaited.
    pub(crate) fn of_future<F>(
        schema: SchemaRef,
        read: impl Fn() -> F + Send + Sync + 'static,
    ) -> Arc<dyn TableProvider>
    where
        F: Future<Output = Result<RecordBatch>> + Send + 'static,
    {
        Arc::new(Self { schema, read: Arc::new(move |_: &[usize]| stream::once(read()).boxed()) })
    }

    /// A table whose rows are computed synchronously.
    pub(crate) fn of_batches(
        schema: SchemaRef,
        read: impl Fn() -> Result<Vec<RecordBatch>> + Send + Sync + 'static,
    ) -> Arc<dyn TableProvider> {
        let read = move |_: &[usize]| match read() {
            Ok(batches) => stream::iter(batches.into_iter().map(Ok)).boxed(),
            Err(error) => stream::once(async move { Err(error) }).boxed(),
        };
        Arc::new(Self { schema, read: Arc::new(read) })
    }
}

impl fmt::Debug for VirtualTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VirtualTable").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl TableProvider for VirtualTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    scan_at_once!(plan_scan);
}

impl VirtualTable {
    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        let reader = Reader { schema: Arc::clone(&self.schema), columns, read: Arc::clone(&self.read) };
        let schema = Arc::clone(&self.schema);
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(reader)], projection, [], false, limit)?))
    }
}

/// A scan of the table.
struct Reader {
    schema: SchemaRef,
    columns: Vec<usize>,
    read: Read,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("columns", &self.columns).finish_non_exhaustive()
    }
}

impl PartitionStream for Reader {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), (self.read)(&self.columns)))
    }
}

fn batch_of(schema: &SchemaRef, rows: &[VirtualRow]) -> Result<RecordBatch, SqlError> {
    let column = |(index, field): (usize, &arrow::datatypes::FieldRef)| -> Result<ArrayRef> {
        if rows.is_empty() {
            return Ok(new_empty_array(field.data_type()));
        }
        ScalarValue::iter_to_array(rows.iter().map(|row| row[index].clone()))
    };
    let columns = schema.fields().iter().enumerate().map(column).collect::<Result<_>>()?;
    Ok(RecordBatch::try_new(Arc::clone(schema), columns)?)
}

pub(crate) fn text(text: impl Into<String>) -> ScalarValue {
    ScalarValue::Utf8(Some(text.into()))
}

/// A `bigint`. Numbers that are too large become the maximum.
pub(crate) fn count(count: u64) -> ScalarValue {
    ScalarValue::Int64(Some(i64::try_from(count).unwrap_or(i64::MAX)))
}

pub(crate) fn time(time: TimeUs) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(Some(time.0), Some(Arc::from("UTC")))
}

pub(crate) fn optional_time(us: Option<i64>) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(us, Some(Arc::from("UTC")))
}

pub(crate) fn string_list(texts: impl IntoIterator<Item = String>) -> ScalarValue {
    let texts: Vec<_> = texts.into_iter().map(text).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&texts, &arrow::datatypes::DataType::Utf8))
}
