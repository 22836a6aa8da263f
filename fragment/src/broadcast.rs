//! A join with rows that travel within the fragment. Each input row comes out once, with its first partner and a mark
//! that tells whether it has one. DataFusion's joins would repeat a row, which an UPDATE must change only once.

use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use futures::TryStreamExt;
use meridian_proto::SqlType;
use meridian_proto::key_hash::{PrehashedState, key_hashes};

use crate::operator_methods;

/// Returns the input's columns, those of the broadcast rows, and the mark.
#[derive(Debug)]
pub struct BroadcastJoinExec {
    input: Arc<dyn ExecutionPlan>,
    partners: Arc<BuildRows>,
    properties: Arc<PlanProperties>,
}

#[derive(Clone, Debug, Default)]
pub struct JoinCondition {
    /// Values of an input row that must equal the first columns of its partner.
    pub keys: Vec<Arc<dyn PhysicalExpr>>,
    /// A further condition, over `filter_columns`.
    pub filter: Option<Arc<dyn PhysicalExpr>>,
    /// Positions among the join's columns.
    pub filter_columns: Vec<usize>,
    pub nulls_equal: bool,
    /// Whether the mark is NULL where `key IN (...)` is.
    pub is_null_aware: bool,
}

#[derive(Debug)]
struct BuildRows {
    on: JoinCondition,
    rows: RecordBatch,
    by_key: HashMap<u128, Vec<u32>, PrehashedState>,
    has_null_key: bool,
    schema: SchemaRef,
    filter_schema: SchemaRef,
}

impl BroadcastJoinExec {
    /// Rejects keys whose types differ from those of the first columns of `rows`.
    pub fn try_new(input: Arc<dyn ExecutionPlan>, rows: RecordBatch, on: JoinCondition) -> Result<Self> {
        for (position, key) in on.keys.iter().enumerate() {
            if rows.schema_ref().fields().get(position).map(|field| field.data_type())
                != Some(&key.data_type(&input.schema())?)
            {
                return plan_err!("the sides of a broadcast join have different keys");
            }
        }
        let schema = Arc::new(joined_schema(&input.schema(), rows.schema_ref()));
        if on.filter_columns.contains(&(schema.fields().len() - 1)) {
            return plan_err!("the filter of a broadcast join reads its mark");
        }
        let hashes = on.hashes(&rows.columns()[..on.keys.len()], rows.num_rows())?;
        let mut by_key: HashMap<u128, Vec<u32>, PrehashedState> = HashMap::default();
        for (row, hash) in (0..).zip(&hashes).filter_map(|(row, hash)| Some((row, (*hash)?))) {
            by_key.entry(hash).or_default().push(row);
        }
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&schema)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        let (filter_schema, has_null_key) = (Arc::new(schema.project(&on.filter_columns)?), hashes.contains(&None));
        Ok(Self {
            input,
            partners: Arc::new(BuildRows { on, rows, by_key, has_null_key, schema, filter_schema }),
            properties,
        })
    }

    /// The same join with other rows of the same columns.
    pub fn with_rows(&self, rows: RecordBatch) -> Result<Self> {
        Self::try_new(Arc::clone(&self.input), rows, self.partners.on.clone())
    }

    #[must_use]
    pub fn condition(&self) -> &JoinCondition {
        &self.partners.on
    }

    #[must_use]
    pub fn rows(&self) -> &RecordBatch {
        &self.partners.rows
    }

    /// The greatest number of broadcast rows with one key.
    #[must_use]
    pub fn candidates_max(&self) -> usize {
        self.partners.by_key.values().map(Vec::len).max().unwrap_or(0)
    }
}

impl DisplayAs for BroadcastJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<String> = self.partners.on.keys.iter().map(ToString::to_string).collect();
        write!(f, "BroadcastJoin: on=[{}]", keys.join(", "))?;
        self.partners.on.filter.iter().try_for_each(|filter| write!(f, ", filter={filter}"))
    }
}

impl ExecutionPlan for BroadcastJoinExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &'static str {
        "BroadcastJoin"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        for expr in self.partners.on.keys.iter().chain(&self.partners.on.filter) {
            if visit(expr)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = children.as_slice() else { return internal_err!("a broadcast join has one input") };
        Ok(Arc::new(Self::try_new(Arc::clone(input), self.rows().clone(), self.condition().clone())?))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let partners = Arc::clone(&self.partners);
        let rows = self.input.execute(partition, context)?.and_then(move |batch| Arc::clone(&partners).join(batch));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

impl JoinCondition {
    /// The hash of each row's key; `None` for a key that equals no other.
    fn hashes(&self, keys: &[ArrayRef], rows: usize) -> Result<Vec<Option<u128>>> {
        if keys.is_empty() {
            return Ok(vec![Some(0); rows]);
        }
        // The plan has normalized its keys already, so numerics are plain bytes here.
        let plain = |values: &ArrayRef| match values.data_type() {
            DataType::LargeBinary => cast(values, &DataType::Binary),
            _ => Ok(Arc::clone(values)),
        };
        let keys = keys.iter().map(|values| Ok((plain(values)?, &SqlType::Text))).collect::<Result<Vec<_>>>()?;
        Ok(key_hashes(&keys, self.nulls_equal, 0)?)
    }
}

impl BuildRows {
    async fn join(self: Arc<Self>, batch: RecordBatch) -> Result<RecordBatch> {
        let count = batch.num_rows();
        let keys: Vec<_> =
            self.on.keys.iter().map(|key| key.evaluate(&batch)?.into_array(count)).collect::<Result<_>>()?;
        let hashes = self.on.hashes(&keys, count)?;
        let candidates: Vec<&[u32]> = hashes
            .iter()
            .map(|hash| hash.and_then(|hash| self.by_key.get(&hash)).map_or(&[][..], Vec::as_slice))
            .collect();
        let found: UInt32Array = match &self.on.filter {
            None => candidates.iter().map(|rows| rows.first().copied()).collect(),
            Some(filter) => self.first_passing(filter.as_ref(), &batch, &candidates).await?,
        };
        let has_rows = self.rows.num_rows() > 0;
        let mark = |(partner, hash): (Option<u32>, Option<u128>)| {
            let is_unknown = self.on.is_null_aware && has_rows && (self.has_null_key || hash.is_none());
            (partner.is_some() || !is_unknown).then_some(partner.is_some())
        };
        let mut columns = batch.columns().to_vec();
        for values in self.rows.columns() {
            columns.push(if has_rows {
                take(values, &found, None)?
            } else {
                new_null_array(values.data_type(), count)
            });
        }
        columns.push(Arc::new(found.iter().zip(hashes).map(mark).collect::<BooleanArray>()));
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }

    /// The first candidate of each row that passes the filter. Each step tries one candidate for all open rows.
    async fn first_passing(
        &self,
        filter: &dyn PhysicalExpr,
        batch: &RecordBatch,
        candidates: &[&[u32]],
    ) -> Result<UInt32Array> {
        let mut found: Vec<Option<u32>> = vec![None; candidates.len()];
        let mut open: Vec<usize> = (0..candidates.len()).collect();
        for step in 0.. {
            open.retain(|row| found[*row].is_none() && step < candidates[*row].len());
            if open.is_empty() {
                break;
            }
            let tried = UInt32Array::from_iter_values(open.iter().map(|row| candidates[*row][step]));
            let passes = filter.evaluate(&self.pairs(batch, &open, &tried)?)?.into_array(open.len())?;
            for ((row, partner), passes) in open.iter().zip(&tried).zip(as_boolean_array(&passes)?) {
                found[*row] = partner.filter(|_| passes == Some(true));
            }
            yield_now().await;
        }
        Ok(found.into())
    }

    /// The filter's columns for rows of the batch, each with one candidate.
    fn pairs(&self, batch: &RecordBatch, rows: &[usize], tried: &UInt32Array) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let rows = UInt32Array::from_iter_values(rows.iter().map(|row| *row as u32));
        let column = |position: &usize| match position.checked_sub(batch.num_columns()) {
            None => take(batch.column(*position), &rows, None),
            Some(position) => take(self.rows.column(position), tried, None),
        };
        let columns = self.on.filter_columns.iter().map(column).collect::<Result<_, _>>()?;
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.filter_schema), columns, &options)?)
    }
}

pub(crate) fn joined_schema(input: &Schema, rows: &Schema) -> Schema {
    let partner = rows.fields().iter().map(|field| Field::clone(field).with_nullable(true));
    let added = partner.chain([Field::new("matched", DataType::Boolean, true)]).map(Arc::new);
    Schema::new(input.fields().iter().cloned().chain(added).collect::<Vec<_>>())
}

/// Lets the shard run its other tasks.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
