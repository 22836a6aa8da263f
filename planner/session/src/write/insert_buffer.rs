//! The rows of a transaction's consecutive INSERTs into one table, as drivers send their batches. The statements share
//! one plan and one snapshot, and their rows travel together.
//!
//! Rows come in as the cells of a statement, or as the bytes of its parameters. Either way they have passed all checks
//! before their statement is answered.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use meridian_cluster::CatalogView;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundInsert;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_write::plan::{Batching, BufferIntake};
use meridian_planner_write::rules::BUFFERED_ROWS_MAX;
use meridian_proto::SqlType;

use super::bound_rows::{BadParameter, BoundRows, RawParameters};
use super::rows::RowMaker;
use super::table_keys::keys_of;
use super::writer::TableWriter;

/// Memory of buffered rows at which they are sent. Each session may hold this much.
const BYTES_MAX: usize = 2 << 20;

/// The state of a transaction's latest INSERTs.
#[derive(Default)]
pub(crate) struct RecentInserts {
    pub buffer: Option<Box<InsertBuffer>>,
    /// Whether the last statement was an INSERT.
    pub has_inserted: bool,
    /// Whether the plan of the last INSERT lets its executions be joined.
    pub joins_executions: bool,
}

pub(crate) struct InsertBuffer {
    /// The first statement. Later ones are recognised by their likeness to it, without the binder.
    statement: Arc<InsertStatement>,
    pub insert: Arc<BoundInsert>,
    /// Whether `insert` has none of the first statement's values, and so serves all statements without expressions.
    is_binding_generic: bool,
    pub catalog: Arc<StatementCatalog>,
    pub maker: RowMaker,
    /// The writer has all rows but those of `decoded`.
    pub writer: TableWriter,
    /// The newest rows, if they were read straight from their parameters.
    decoded: BoundRows,
    format: FormatSettings,
    /// Positions of the unique columns, which are checked before a row is decoded.
    key_positions: Vec<usize>,
    size_bytes: usize,
}

/// How the bytes of an execution's parameters can join the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteIntake {
    AtOnce,
    AfterKeyCheck,
}

impl InsertBuffer {
    pub fn new(
        statement: &Arc<InsertStatement>,
        insert: &Arc<BoundInsert>,
        writer: TableWriter,
        maker: RowMaker,
        format: FormatSettings,
    ) -> Self {
        let plan = &writer.plan;
        assert!(matches!(plan.batching, Batching::Buffered(_)) || plan.joins_executions, "{plan:?}");

        let table = &writer.table;
        let key_columns = keys_of(table).flat_map(|(constraint, _)| &constraint.columns);
        let key_positions = key_columns.filter_map(|column| table.schema.position_of(*column)).collect();
        let is_binding_generic = statement.simple_values().is_some_and(|values| maker.reads_directly(values))
            && insert.returning.as_ref().is_none_or(|returning| returning.positions.is_some());

        Self {
            statement: Arc::clone(statement),
            insert: Arc::clone(insert),
            is_binding_generic,
            catalog: Arc::new(writer.catalog.clone()),
            maker,
            writer,
            decoded: BoundRows::default(),
            format,
            key_positions,
            size_bytes: 0,
        }
    }

    /// The VALUES of a statement that differs from the first one only in expressions; `None` for any other statement,
    /// and after DDL. `view` is the newest catalog.
    pub fn match_statement<'a>(
        &self,
        statement: &'a Arc<InsertStatement>,
        view: &CatalogView,
    ) -> Option<&'a ValuesList> {
        let values = statement.simple_values()?;
        let is_alike = Arc::ptr_eq(statement, &self.statement) || self.has_clauses_of(statement, values);
        (is_alike && view.has_definitions_of(&self.writer.snapshot.view)).then_some(values)
    }

    fn has_clauses_of(&self, statement: &InsertStatement, values: &ValuesList) -> bool {
        let first = &self.statement;
        let has_same_conflict = match (&statement.conflict, &first.conflict) {
            (Some(conflict), Some(first)) => conflict.target == first.target && conflict.update.is_none(),
            (conflict, first) => conflict.is_none() && first.is_none(),
        };

        has_same_conflict
            && statement.target == first.target
            && statement.columns == first.columns
            && statement.returning.is_some() == first.returning.is_some()
            && values.width == self.maker.given.len()
            && values.rows <= BUFFERED_ROWS_MAX
    }

    /// Whether a matching statement needs neither a binding nor a plan of its own.
    pub fn shares_binding(&self, statement: &InsertStatement, values: &ValuesList) -> bool {
        self.is_binding_generic && statement.returning == self.statement.returning && self.maker.reads_directly(values)
    }

    /// Whether many executions of a statement can join at once.
    pub fn takes_executions(&self, statement: &Arc<InsertStatement>, view: &CatalogView) -> bool {
        // Only the binder could tell whether the expressions of another statement call a routine.
        let is_known = |values| Arc::ptr_eq(statement, &self.statement) || self.maker.reads_directly(values);
        self.intake().takes_executions
            && !self.writer.needs_own_rows()
            && self.match_statement(statement, view).is_some_and(is_known)
    }

    /// `None` if the next execution must come as a statement, which can send the buffered rows first.
    pub fn byte_intake(&self) -> Option<ByteIntake> {
        if !self.intake().takes_bytes || self.is_full() || self.writer.needs_own_rows() {
            return None;
        }
        Some(if self.key_positions.is_empty() { ByteIntake::AtOnce } else { ByteIntake::AfterKeyCheck })
    }

    /// Prepares for the bytes of an execution, whose parameters have these `types`. Returns false if its statement
    /// does not match.
    pub fn expect_bytes(
        &mut self,
        statement: &Arc<InsertStatement>,
        types: &[SqlType],
        parameters: &RawParameters<'_>,
        view: &CatalogView,
    ) -> bool {
        let Some(values) = self.match_statement(statement, view) else { return false };
        self.decoded.select(statement, values, types, parameters.oids, &self.maker);
        types.len() == parameters.values.len()
    }

    /// The expected row with values only in its unique columns; `None` if [`Self::push_bytes`] would not take it.
    pub fn decode_keys(&self, parameters: &RawParameters<'_>) -> Option<RecordBatch> {
        let columns = self.decoded.keys(parameters, &self.key_positions, &self.maker, &self.format)?;
        RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|values| ("", values, true))).ok()
    }

    /// Adds the expected row, whose keys must be locked and free. Returns false if it needs the general path.
    pub fn push_bytes(&mut self, parameters: &RawParameters<'_>) -> Result<bool, BadParameter> {
        debug_assert!(self.intake().takes_bytes, "these rows need further checks");
        for value in parameters.values {
            self.size_bytes += size_of::<u64>() + value.as_ref().map_or(0, |bytes| bytes.len());
        }
        self.decoded.push(parameters, &self.maker, &self.format)
    }

    /// The given columns of many executions, without adding them; `None` if any needs the general path.
    pub fn decode_executions(
        &self,
        statement: &Arc<InsertStatement>,
        types: &[SqlType],
        executions: &[RawParameters<'_>],
        view: &CatalogView,
    ) -> Option<Vec<ArrayRef>> {
        if !self.intake().takes_bytes || !self.takes_executions(statement, view) {
            return None;
        }

        let mut rows = BoundRows::default();
        rows.select(statement, statement.simple_values()?, types, executions.first()?.oids, &self.maker);
        for parameters in executions {
            if parameters.values.len() != types.len() || !rows.push(parameters, &self.maker, &self.format).ok()? {
                return None;
            }
        }
        Some(rows.take())
    }

    /// Hands the decoded rows to the writer. Other rows must follow them.
    pub fn complete_decoded(&mut self) -> Result<(), SqlError> {
        let columns = self.decoded.take();
        if let Some(first) = columns.first() {
            self.writer.push_checked(self.maker.complete(&columns, first.len())?);
        }
        Ok(())
    }

    pub fn note_added(&mut self, rows: &RecordBatch) {
        self.size_bytes += rows.get_array_memory_size();
    }

    pub fn note_sent(&mut self) {
        self.size_bytes = 0;
    }

    pub fn is_full(&self) -> bool {
        self.size_bytes >= BYTES_MAX
    }

    fn intake(&self) -> BufferIntake {
        match self.writer.plan.batching {
            Batching::Buffered(intake) => intake,
            Batching::Streamed(_) | Batching::Whole(_) => BufferIntake { takes_bytes: false, takes_executions: false },
        }
    }
}
