//! The rows of a transaction's consecutive INSERTs into one table, as drivers send their batches. The statements share
//! one plan and one snapshot, and their rows travel together.
//!
//! Rows come in as the cells of a statement, or as the bytes of its parameters. Either way they have passed all checks
//! before their statement is answered.

use std::any::Any;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use meridian_cluster::CatalogView;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::{BoundInsert, BoundSource, ValuesList};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::SqlType;

use super::bound_rows::{BadParameter, BoundRows, RawParameters, StatementHandle};
use super::rows::RowMaker;
use super::table_keys::keys_of;
use super::writer::TableWriter;
use crate::plan::{BufferIntake, RowGrouping};

/// Memory of buffered rows at which they are sent. Each session may hold this much.
const BYTES_MAX: usize = 2 << 20;

/// An INSERT that is a statement of its own, and so may be buffered.
pub struct InsertOrigin {
    pub statement: StatementHandle,
    /// Whether the rows are VALUES without WITH and without subqueries, whose cells are whole columns.
    pub has_plain_values: bool,
}

/// The state of a transaction's latest INSERTs.
#[derive(Default)]
pub struct RecentInserts {
    pub buffer: Option<Box<InsertBuffer>>,
    /// Whether the last statement was an INSERT.
    pub has_inserted: bool,
    /// Whether the plan of the last INSERT lets its executions be joined.
    pub joins_executions: bool,
}

pub struct InsertBuffer {
    /// The first statement. The host recognises later ones by their likeness to it, without the binder.
    pub statement: StatementHandle,
    pub insert: Arc<BoundInsert>,
    /// Whether `insert` has none of the first statement's values, and so serves all statements without expressions.
    pub is_binding_generic: bool,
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

/// The way in which the bytes of an execution's parameters can join the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteIntake {
    AtOnce,
    AfterKeyCheck,
}

impl InsertBuffer {
    pub fn new(
        origin: &InsertOrigin,
        insert: &Arc<BoundInsert>,
        writer: TableWriter,
        maker: RowMaker,
        format: FormatSettings,
    ) -> Self {
        let plan = &writer.plan;
        assert!(matches!(plan.grouping, RowGrouping::Buffered(_)) || plan.joins_executions, "{plan:?}");
        assert!(origin.has_plain_values, "only plain VALUES can share a snapshot");

        let table = &writer.table;
        let key_columns = keys_of(table).flat_map(|(constraint, _)| &constraint.columns);
        let key_positions = key_columns.filter_map(|column| table.schema.position_of(*column)).collect();
        let is_binding_generic = matches!(&insert.source, BoundSource::Values(values, _) if maker.reads_directly(values))
            && insert.returning.as_ref().is_none_or(|returning| returning.positions.is_some());

        Self {
            statement: Arc::clone(&origin.statement),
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

    /// Whether no DDL has come since the first statement. `view` is the newest catalog.
    pub fn is_current(&self, view: &CatalogView) -> bool {
        view.has_definitions_of(&self.writer.snapshot.view)
    }

    /// Whether many executions of a matching statement can join at once.
    pub fn takes_executions(&self) -> bool {
        self.intake().takes_executions && !self.writer.needs_own_rows()
    }

    /// `None` if the next execution must come as a statement, which can send the buffered rows first.
    pub fn byte_intake(&self) -> Option<ByteIntake> {
        if !self.intake().takes_bytes || self.is_full() || self.writer.needs_own_rows() {
            return None;
        }
        Some(if self.key_positions.is_empty() { ByteIntake::AtOnce } else { ByteIntake::AfterKeyCheck })
    }

    /// Prepares for the bytes of an execution of a matching statement, whose parameters have these `types`. Returns
    /// false if the execution needs the general path.
    pub fn expect_bytes(
        &mut self,
        statement: &Arc<impl Any + Send + Sync>,
        values: &ValuesList,
        types: &[SqlType],
        parameters: &RawParameters<'_>,
    ) -> bool {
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
        statement: &Arc<impl Any + Send + Sync>,
        values: &ValuesList,
        types: &[SqlType],
        executions: &[RawParameters<'_>],
    ) -> Option<Vec<ArrayRef>> {
        if !self.intake().takes_bytes {
            return None;
        }

        let mut rows = BoundRows::default();
        rows.select(statement, values, types, executions.first()?.oids, &self.maker);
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
        match self.writer.plan.grouping {
            RowGrouping::Buffered(intake) => intake,
            RowGrouping::Streamed(_) | RowGrouping::Whole(_) => {
                BufferIntake { takes_bytes: false, takes_executions: false }
            }
        }
    }
}
