//! An operator that reads its inputs one after the other, each only when its rows are asked for. With batches of one
//! row, the operators above it finish a row before they begin the next, as PostgreSQL's do.

mod sizes;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{DFSchemaRef, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, UserDefinedLogicalNodeCore};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, InputDistributionRequirements, Partitioning,
    PlanProperties, ReplaceChildrenOptions, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::scan::with_schema;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::operator_methods;
use meridian_planner_base::errors::external;

use self::sizes::{grow_batches, split_batches};

/// Most single rows that become one batch again. Plans with long strings have batches of this size.
const GATHERED_ROWS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub(crate) enum SerialBatching {
    Unchanged,
    SingleRows,
    Gathered,
    /// Ever larger batches, of at most this many ordinary ones.
    Growing {
        factor_max: usize,
    },
    /// Ordinary batches again, after growing ones.
    Split,
}

/// Enters a plan after the logical optimizer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SerialNode {
    inputs: Vec<LogicalPlan>,
    schema: DFSchemaRef,
    pub batching: SerialBatching,
}

#[derive(Debug)]
pub struct SerialExec {
    inputs: Vec<ExecPlanRef>,
    pub(crate) batching: SerialBatching,
    properties: Arc<PlanProperties>,
}

impl SerialNode {
    pub(crate) fn append(inputs: Vec<LogicalPlan>, schema: DFSchemaRef) -> LogicalPlan {
        LogicalPlan::Extension(Extension {
            node: Arc::new(Self { inputs, schema, batching: SerialBatching::Unchanged }),
        })
    }

    pub(crate) fn rebatch(input: LogicalPlan, batching: SerialBatching) -> LogicalPlan {
        let schema = Arc::clone(input.schema());
        LogicalPlan::Extension(Extension { node: Arc::new(Self { inputs: vec![input], schema, batching }) })
    }

    pub(crate) fn physical(&self, inputs: &[ExecPlanRef]) -> ExecPlanRef {
        let fields = self.schema.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
        SerialExec::over(inputs.to_vec(), Arc::new(Schema::new(fields.collect::<Vec<_>>())), self.batching)
    }
}

impl PartialOrd for SerialNode {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (&self.inputs, self.batching).partial_cmp(&(&other.inputs, other.batching))
    }
}

impl UserDefinedLogicalNodeCore for SerialNode {
    fn name(&self) -> &'static str {
        "Serial"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        self.inputs.iter().collect()
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "serial: {:?}", self.batching)
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(Self { inputs, schema: Arc::clone(&self.schema), batching: self.batching })
    }
}

impl SerialExec {
    fn over(inputs: Vec<ExecPlanRef>, schema: SchemaRef, batching: SerialBatching) -> ExecPlanRef {
        let known = match inputs.as_slice() {
            [only] => only.properties().equivalence_properties().clone(),
            _ => EquivalenceProperties::new(schema),
        };
        let partitions = Partitioning::UnknownPartitioning(1);
        let properties = PlanProperties::new(known, partitions, EmissionType::Incremental, Boundedness::Bounded);
        Arc::new(Self { inputs, batching, properties: Arc::new(properties) })
    }
}

impl DisplayAs for SerialExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SerialExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        match self.batching {
            SerialBatching::Unchanged => "SerialAppendExec",
            SerialBatching::SingleRows => "RowByRowExec",
            SerialBatching::Gathered | SerialBatching::Growing { .. } | SerialBatching::Split => "GatherRowsExec",
        }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.inputs.iter().collect()
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition; self.inputs.len()])
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![self.inputs.len() == 1; self.inputs.len()]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        Ok(Self::over(children, self.schema(), self.batching))
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let tasks = Arc::clone(&context);
        let inputs = stream::iter(self.inputs.clone()).map(move |input| execute_stream(input, Arc::clone(&tasks)));
        let (batches, schema) = (inputs.try_flatten(), self.schema());
        let batches = match self.batching {
            SerialBatching::Unchanged => {
                batches.map(move |batch| with_schema(&batch?, &schema).map_err(external)).boxed()
            }
            SerialBatching::SingleRows => {
                batches.map_ok(|batch| stream::iter(single_rows(batch))).try_flatten().boxed()
            }
            SerialBatching::Gathered => batches
                .try_ready_chunks(GATHERED_ROWS_MAX)
                .map(move |rows| Ok(concat_batches(&schema, &rows.map_err(|failure| failure.1)?)?))
                .boxed(),
            SerialBatching::Growing { factor_max } => grow_batches(batches.boxed(), schema, factor_max, &context),
            SerialBatching::Split => split_batches(batches.boxed(), &context),
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

fn single_rows(batch: RecordBatch) -> impl Iterator<Item = Result<RecordBatch>> {
    (0..batch.num_rows()).map(move |row| Ok(batch.slice(row, 1)))
}
