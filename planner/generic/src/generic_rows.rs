//! Rows that a cached plan gets from its statement: the results of earlier parts, an input, or a transition table. The
//! plan knows only their columns.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, internal_err};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_fragment::operator_methods;
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_catalog::transition_tables::TransitionTable;
use meridian_planner_logical::spool::{MemoryRows, StoredRows};
use meridian_planner_physical::estimate::CardinalityEstimate;

/// Most rows of one result for a cached plan, which takes them for the smaller side of each join. More rows are worth a
/// plan of their own.
const ROWS_MAX: usize = 1024;

/// The stored rows of one statement.
#[derive(Clone, Debug, Default)]
pub struct GivenRows(BTreeMap<RowsSlot, RecordBatch>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RowsSlot {
    Part(usize),
    Input,
    Transition(String),
}

impl GivenRows {
    /// `None` unless all results are short, and in memory.
    pub fn of(stored: &StoredRows) -> Option<Self> {
        if stored.is_explained {
            return None;
        }

        let parts = stored.parts.iter().map(|(index, rows)| (RowsSlot::Part(*index), rows));
        let mut given = BTreeMap::new();
        for (slot, provider) in parts.chain(stored.input.iter().map(|rows| (RowsSlot::Input, rows))) {
            let rows = &provider.downcast_ref::<MemoryRows>()?.0;
            if rows.num_rows() > ROWS_MAX {
                return None;
            }
            given.insert(slot, rows.clone());
        }
        Some(Self(given))
    }

    pub(crate) fn add_transition_table(&mut self, table: &TransitionTable) -> Result<()> {
        let rows = concat_batches(&table.schema, table.rows.iter())?;
        self.0.insert(RowsSlot::Transition(table.name.clone()), rows);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Relations with the same columns, for a generic plan.
    pub(crate) fn without_rows(&self) -> StoredRows {
        let mut stored = StoredRows::default();
        for (slot, rows) in &self.0 {
            let provider: Arc<dyn TableProvider> = Arc::new(GenericRows { slot: slot.clone(), schema: rows.schema() });
            match slot {
                RowsSlot::Part(index) => {
                    stored.parts.insert(*index, provider);
                }
                RowsSlot::Input => stored.input = Some(provider),
                // The catalog finds a transition table by its name.
                RowsSlot::Transition(_) => {}
            }
        }
        stored
    }
}

/// Whether a cached plan may read a transition table.
pub fn is_short(table: &TransitionTable) -> bool {
    table.rows.iter().map(RecordBatch::num_rows).sum::<usize>() <= ROWS_MAX
}

/// A relation with the columns of a transition table, for a generic plan.
pub(crate) fn generic_transition_table(table: &TransitionTable) -> Arc<dyn TableProvider> {
    Arc::new(GenericRows { slot: RowsSlot::Transition(table.name.clone()), schema: Arc::clone(&table.schema) })
}

#[derive(Debug)]
struct GenericRows {
    slot: RowsSlot,
    schema: SchemaRef,
}

impl TableProvider for GenericRows {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    scan_at_once!(plan_scan);
}

impl GenericRows {
    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = projection.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(self.schema.project(&projection)?)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Ok(Arc::new(GenericRowsExec { slot: self.slot.clone(), projection, properties }))
    }
}

/// A leaf of a cached plan. It must be bound before the plan can run.
#[derive(Debug)]
pub(crate) struct GenericRowsExec {
    slot: RowsSlot,
    projection: Vec<usize>,
    properties: Arc<PlanProperties>,
}

impl GenericRowsExec {
    /// Fails if the statement holds a column in another type than the plan was made for.
    pub(crate) fn bind(&self, given: &GivenRows) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(rows) = given.0.get(&self.slot) else { return internal_err!("{:?} has no rows yet", self.slot) };

        let (_, columns, row_count) = rows.project(&self.projection)?.into_parts();
        let options = RecordBatchOptions::new().with_row_count(Some(row_count));
        let rows = RecordBatch::try_new_with_options(self.schema(), columns, &options)?;
        Ok(MemorySourceConfig::try_new_exec(&[vec![rows]], self.schema(), None)?)
    }

    pub(crate) fn estimate(&self) -> CardinalityEstimate {
        // These rows then run first, and their keys restrict the scan of a table.
        CardinalityEstimate { rows: 1.0, distinct: vec![1.0; self.projection.len()] }
    }
}

impl DisplayAs for GenericRowsExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?}", self.name(), self.slot)
    }
}

impl ExecutionPlan for GenericRowsExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "GenericRowsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a cached plan was executed before it was bound")
    }
}
