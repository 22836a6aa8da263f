//! Runs many executions of a routine's write of one row as one statement (R78). The rows end up as they would after
//! one execution at a time. An error may be that of a later execution, so the caller then undoes all, and runs them
//! singly.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::physical_expr::PhysicalExpr;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::row_statements::{BoundRowWrite, RowChange, RowWriteKind};
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::statement::{BoundInsert, BoundOperation};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_logical::spool::numbered_fields;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;

use super::constraint_checker::{KeyedExecutions, has_references};
use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::keys::{keys_of, refers_to_itself};
use crate::parts::compiled_conflict::ConflictValues;
use crate::parts::policies::{PolicyChecker, PolicyChecks};
use crate::parts::rows::RowMaker;
use crate::parts::upsert::{CompiledUpsert, UpsertSource, UpsertUpdate};
use crate::parts::writer::{KeyTracker, TableWriter};
use crate::properties::RowSource;
use crate::statement_snapshot::StatementSnapshot;

/// A write whose executions can be joined, compiled for one snapshot.
pub struct JoinedWrite {
    /// Positions of the columns of the key by which stored rows are changed; empty if none is changed.
    pub key: Vec<usize>,
    /// Whether foreign keys or sequences can show the order of this write and one of another table.
    pub is_entangled: bool,
    /// Whether a default takes numbers from a sequence, which no rollback returns.
    pub draws_numbers: bool,
    /// The offered values, over the variables.
    offered: Vec<Arc<dyn PhysicalExpr>>,
    /// Completes the offered rows of an INSERT; `None` for UPDATE and DELETE.
    maker: Option<RowMaker>,
    change: Option<KeyedChange>,
}

struct KeyedChange {
    tracker: KeyTracker,
    /// Index of the named key in `tracker`.
    key: usize,
    compiled: CompiledUpsert,
}

impl WriteExecutor<'_> {
    /// `None` if each execution must run by itself. `operation` is the one from which `write` was made, and
    /// `variables` has a field for each of its parameters.
    pub fn compile_joined(
        &self,
        operation: &BoundOperation,
        write: &BoundRowWrite,
        variables: &SchemaRef,
        context: &WriteContext<'_>,
    ) -> Option<JoinedWrite> {
        if !self.may_join(write, context) {
            return None;
        }
        let table = &write.table;
        let planning = self.planning_in(context);

        let mut maker = None;
        let mut draws_numbers = false;
        if matches!(operation, BoundOperation::Insert(_)) {
            let made = maker.insert(compile_timeless_maker(table, write.given.clone(), &planning)?);
            draws_numbers = made.completion().accesses.iter().any(|access| matches!(access, StateAccess::Advance(_)));
        }
        let change = match &write.change {
            Some(change) => Some(KeyedChange::compile(operation, write, change, variables, &planning)?),
            None => None,
        };

        let input = Arc::new(DFSchema::try_from(Arc::clone(variables)).ok()?);
        Some(JoinedWrite {
            key: change.as_ref().map_or_default(|change| change.tracker.keys[change.key].positions.clone()),
            is_entangled: draws_numbers || has_references(table, context.catalog),
            draws_numbers,
            offered: planning.compile_over_inputs(&write.offered, &input)?,
            maker,
            change,
        })
    }

    fn may_join(&self, write: &BoundRowWrite, context: &WriteContext<'_>) -> bool {
        let table = &write.table;
        let has_actions = write.kind == RowWriteKind::Delete && has_references(table, context.catalog);
        // In REPEATABLE READ, each conflict needs a check that its row is visible.
        let needs_visible_rows = write.kind != RowWriteKind::Insert && !self.follows_versions();
        let has_dropped_columns = table.schema.columns.iter().any(|column| column.is_hidden());
        let has_computed_key = keys_of(table).any(|(_, key)| !key.is_plain());

        !(has_actions
            || needs_visible_rows
            || has_dropped_columns
            || has_computed_key
            || context.catalog.has_triggers(table.id)
            || refers_to_itself(table)
            || self.transaction_state(context.catalog).forces_general_path)
    }

    /// Runs a write once for each row of `variables`. The statement must have its table locks and privileges.
    pub fn run_joined<'a>(
        &'a mut self,
        operation: &'a BoundOperation,
        write: &'a BoundRowWrite,
        joined: JoinedWrite,
        variables: &'a RecordBatch,
        context: &'a WriteContext<'a>,
        snapshot: StatementSnapshot,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let written = match operation {
                BoundOperation::Insert(insert) => {
                    self.insert_joined(insert, joined, variables, context, snapshot).await
                }
                _ => self.change_joined(write, joined, variables, context, snapshot).await,
            };
            self.run_after_events(written, context.catalog, context.cancel).await
        })
    }

    async fn insert_joined(
        &mut self,
        insert: &BoundInsert,
        joined: JoinedWrite,
        variables: &RecordBatch,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<(), SqlError> {
        let table = &insert.table;
        let maker = joined.maker.as_ref().expect("an INSERT has a maker");
        let mut rows = maker.complete(&joined.evaluate_offered(variables)?, variables.num_rows())?;
        let plan = self.plan_insert(insert, RowSource::Query, maker, context, &self.state_in(context));
        let mut writer = TableWriter::new(Arc::clone(table), plan, snapshot, context.catalog, context.cancel);

        if let Some(change) = &joined.change {
            let inputs = append_variables(&rows, variables)?;
            let mut checker = self.start_checker(None, context.catalog, writer.snapshot.command, context.cancel);
            checker.key_search = plan.key_search;
            let new_rows = Box::pin(checker.upsert_joined(&change.executions(table, &rows, &inputs))).await;
            self.return_writes(checker);
            rows = new_rows?;
        } else if let Some(conflict) = &insert.conflict {
            writer.checks.upsert = Some(CompiledUpsert::new(conflict, table, self, context)?);
        }

        self.write_batch(&mut writer, rows).await?;
        self.finish_writer(&mut writer).await.map(drop)
    }

    async fn change_joined(
        &mut self,
        write: &BoundRowWrite,
        joined: JoinedWrite,
        variables: &RecordBatch,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<(), SqlError> {
        let table = &write.table;
        let change = joined.change.as_ref().expect("an UPDATE or a DELETE has a change");
        let schema = loose_columns(table)?.1;
        let null_column = |field: &FieldRef| new_null_array(field.data_type(), variables.num_rows());
        let mut columns: Vec<_> = schema.fields().iter().map(null_column).collect();
        for (position, values) in write.given.iter().zip(joined.evaluate_offered(variables)?) {
            columns[*position] = values;
        }
        let keys = RecordBatch::try_new(schema, columns)?;
        let inputs = append_variables(&keys, variables)?;

        let executions = change.executions(table, &keys, &inputs);
        let mut checker = self.start_checker(None, context.catalog, snapshot.command, context.cancel);
        let changed = Box::pin(checker.change_joined(&executions, write.kind == RowWriteKind::Delete, &snapshot)).await;
        self.return_writes(checker);
        changed
    }
}

impl JoinedWrite {
    fn evaluate_offered(&self, variables: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let values = self.offered.iter();
        values.map(|value| Ok(value.evaluate(variables)?.into_array(variables.num_rows())?)).collect()
    }
}

impl KeyedChange {
    fn compile(
        operation: &BoundOperation,
        write: &BoundRowWrite,
        change: &RowChange,
        variables: &SchemaRef,
        planning: &StatementPlanner,
    ) -> Option<Self> {
        let table = &write.table;
        if sets_related_column(table, &change.assigned) {
            return None;
        }

        let tracker = KeyTracker::new(table, planning).ok()??;
        let key = match operation {
            BoundOperation::Insert(insert) => {
                let arbiters = planning.arbiters(table, &insert.conflict.as_ref()?.key).ok()?;
                let [arbiter] = &arbiters[..] else { return None };
                tracker.keys.iter().position(|key| key.name == *arbiter)?
            }
            _ => tracker.keys.iter().position(|key| key.positions == write.given)?,
        };

        let stored = table.schema.arrow();
        let schema = numbered_fields(&[&stored.fields()[..], &stored.fields()[..], &variables.fields()[..]].concat());
        let input = Arc::new(DFSchema::try_from(Arc::clone(&schema)).ok()?);
        let mut values = planning.compile_over_inputs(&change.rows, &input)?;
        let condition = if change.rows.query.condition.is_some() { values.pop() } else { None };

        let update = UpsertUpdate {
            given: change.assigned.clone(),
            has_condition: condition.is_some(),
            values: UpsertSource::Compiled(ConflictValues { values, condition, schema }),
            visible: PolicyChecks::default(),
            maker: compile_timeless_maker(table, (0..table.schema.columns.len()).collect(), planning)?,
        };
        let arbiters = vec![tracker.keys[key].name.clone()];
        let compiled = CompiledUpsert { arbiters, update: Some(update), policies: PolicyChecker::default() };
        Some(Self { tracker, key, compiled })
    }

    fn executions<'a>(
        &'a self,
        table: &'a Arc<Table>,
        offered: &'a RecordBatch,
        inputs: &'a RecordBatch,
    ) -> KeyedExecutions<'a> {
        KeyedExecutions { table, tracker: &self.tracker, key: self.key, offered, inputs, change: &self.compiled }
    }
}

/// `None` if a default or a check could tell that its row is written late.
fn compile_timeless_maker(table: &Arc<Table>, given: Vec<usize>, planning: &StatementPlanner) -> Option<RowMaker> {
    let maker = RowMaker::new(Arc::clone(table), given, planning).ok()?;
    let completion = maker.completion();
    let is_timeless = |access: &StateAccess| matches!(access, StateAccess::Advance(_) | StateAccess::ReadSetting);
    if completion.is_tied_to_statement || !completion.accesses.iter().all(is_timeless) { None } else { Some(maker) }
}

/// Whether a change may give a column of a key or of a foreign key another value.
fn sets_related_column(table: &Table, assigned: &[usize]) -> bool {
    let related = table.constraints.iter().filter(|own| own.key().is_some() || own.foreign().is_some());
    related.flat_map(|constraint| &constraint.columns).any(|column| {
        table.generated(*column).is_some_and(|kind| matches!(kind, GeneratedKind::Stored(_)))
            || table.schema.position_of(*column).is_some_and(|position| assigned.contains(&position))
    })
}

fn append_variables(rows: &RecordBatch, variables: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let schema = numbered_fields(&[&rows.schema_ref().fields()[..], &variables.schema_ref().fields()[..]].concat());
    Ok(RecordBatch::try_new(schema, [rows.columns(), variables.columns()].concat())?)
}
