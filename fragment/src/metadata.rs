//! Aggregates that are answered from metadata. Below this operator, a partial aggregate handles the rows whose metadata
//! does not suffice. After its states, the operator returns one more row of states, for the rows that were never read.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt, future, stream};

use crate::leaf::{ChunkSource, leaf_of, source_of};
use crate::operator_methods;
use crate::pipeline::execute_input;
use crate::scan_strategy::{ScanStrategy, SummaryAggregate, is_exact};

#[derive(Debug)]
pub struct MetadataAggregateExec {
    input: Arc<dyn ExecutionPlan>,
    properties: Arc<PlanProperties>,
}

impl MetadataAggregateExec {
    /// `input`: a partial aggregate without groups and with one state column per function, over a scan of its
    /// facts.
    pub fn try_new(input: Arc<dyn ExecutionPlan>) -> Result<Self> {
        let is_partial = |aggregate: &&AggregateExec| {
            *aggregate.mode() == AggregateMode::Partial
                && aggregate.group_expr().is_empty()
                && !aggregate.group_expr().has_grouping_set()
        };
        let Some(aggregate) = input.downcast_ref::<AggregateExec>().filter(is_partial) else {
            return plan_err!("metadata answers a partial aggregate without groups, not {}", input.name());
        };
        let Some(ScanStrategy::Facts(facts)) = leaf_of(&input).map(|leaf| leaf.strategy()) else {
            return plan_err!("metadata aggregate needs a metadata scan as its input");
        };
        let fit = |(function, fact): (&Arc<AggregateFunctionExpr>, &SummaryAggregate)| is_kind(function, *fact);
        let aggregates = aggregate.aggr_expr();
        let columns = input.schema().fields().len();
        if aggregates.len() != facts.len() || columns != facts.len() || !aggregates.iter().zip(facts).all(fit) {
            return plan_err!("metadata scan does not match its aggregate");
        }
        let properties = properties_over(&input);
        Ok(Self { input, properties })
    }
}

/// Properties of an operator that appends states to those of its input.
pub(crate) fn properties_over(input: &Arc<dyn ExecutionPlan>) -> Arc<PlanProperties> {
    let properties = PlanProperties::new(
        EquivalenceProperties::new(input.schema()),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Final,
        Boundedness::Bounded,
    );
    Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
}

fn over(mut children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
    match (children.pop(), children.as_slice()) {
        (Some(child), []) => Ok(Arc::new(MetadataAggregateExec::try_new(child)?)),
        _ => internal_err!("metadata answers one aggregate"),
    }
}

fn is_kind(function: &AggregateFunctionExpr, fact: SummaryAggregate) -> bool {
    let name = match fact {
        SummaryAggregate::Rows | SummaryAggregate::Count(_) => "count",
        SummaryAggregate::Min(_) => "min",
        SummaryAggregate::Max(_) => "max",
    };
    function.fun().name() == name
}

/// The fact that an aggregate needs. `columns`: positions in the table's schema of the columns of its input.
pub(crate) fn fact_of(function: &AggregateFunctionExpr, columns: &[Option<usize>]) -> Option<SummaryAggregate> {
    if function.is_distinct() || !function.order_bys().is_empty() {
        return None;
    }
    let arguments = function.expressions();
    let [argument] = arguments.as_slice() else { return None };
    if function.fun().name() == "count" && argument.downcast_ref::<Literal>().is_some_and(|l| !l.value().is_null()) {
        return Some(SummaryAggregate::Rows);
    }
    let column = *columns.get(argument.downcast_ref::<Column>()?.index())?.as_ref()?;
    let field = function.field();
    let data_type = field.data_type();
    let is_numeric = matches!(data_type, DataType::Decimal128(..) | DataType::LargeBinary);
    let has_order = is_exact(data_type) || data_type.is_floating() || is_numeric;
    match function.fun().name() {
        "count" => Some(SummaryAggregate::Count(column)),
        "min" if has_order => Some(SummaryAggregate::Min(column)),
        "max" if has_order => Some(SummaryAggregate::Max(column)),
        _ => None,
    }
}

/// The facts as one row of states.
fn states(source: &dyn ChunkSource, schema: &SchemaRef) -> Result<Option<RecordBatch>> {
    let Some(facts) = source.facts() else { return Ok(None) };
    if facts.len() != schema.fields().len() {
        return internal_err!("{} facts for {} aggregates", facts.len(), schema.fields().len());
    }
    let columns = facts.iter().map(|fact| fact.to_array_of_size(1)).collect::<Result<Vec<_>>>()?;
    Ok(Some(RecordBatch::try_new(Arc::clone(schema), columns)?))
}

impl DisplayAs for MetadataAggregateExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MetadataAggregate")
    }
}

impl ExecutionPlan for MetadataAggregateExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "MetadataAggregate"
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
        let schema = self.schema();
        let rest = execute_input(&self.input, partition, context)?;
        // The leaf has read everything only when the aggregate has ended. Only then does it know which rows it left
        // out.
        let last = {
            let schema = Arc::clone(&schema);
            stream::once(async move { states(source.as_ref(), &schema) })
                .filter_map(|states| future::ready(states.transpose()))
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rest.chain(last))))
    }
}
