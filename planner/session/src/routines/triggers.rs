//! Fires triggers. They run before rows are split by chunk and copy, so each fires once. A statement that is repeated
//! after a conflict has undone the work of its triggers first.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, StringArray, new_null_array};
use arrow::compute::filter_record_batch;
use datafusion::common::utils::SingleRowListArrayBuilder;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::{BoundChange, BoundInsert};
use meridian_planner_catalog::routines::callee::{Callee, Declared};
use meridian_planner_catalog::routines::datum::{Datum, Fields, Type};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_plpgsql::call::joined;
use meridian_planner_plpgsql::frame::{CallFrame, FrameVariable, RecordValue, VariableValue};
use meridian_planner_syntax::routines::program::Sql;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{INTERNAL_ERROR, TRIGGERED_DATA_CHANGE_VIOLATION};
use meridian_proto::{SqlType, TableId};

use super::executor::interpreter;
use super::reach::may_reach;
use super::state::Firing;
use crate::ddl::alter_column::computed_from;
use crate::dml::constraint_checker::{ConstraintChecker, splits_twins};
use crate::dml::rows::RowMaker;
use crate::dml::table_writer::TableWriter;
use crate::dml::update_delete::{Changed, hashes_of_rows};
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

/// Size of the queued rows at which AFTER triggers fire before their statement's end. A COPY may be of any size.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The kind of change that a statement makes to a table.
#[derive(Clone, Copy)]
pub(crate) enum Write<'a> {
    Insert(&'a BoundInsert),
    Change(&'a BoundChange),
    Copy,
    Truncate,
}

/// The means of a checker to fire triggers for the rows that it changes by itself, as for ON CONFLICT.
pub(crate) struct CheckerCode {
    /// The session with the statement's transaction and triggers; `None` if none can fire.
    session: Option<Box<Session>>,
    pending: Vec<(TableId, Option<Arc<HashSet<u128>>>)>,
}

/// A trigger that is ready to be called.
struct Armed {
    callee: Arc<Callee>,
    condition: Option<Sql>,
    /// OLD, NEW and the variables that describe the trigger.
    variables: Vec<FrameVariable>,
}

/// Which rows BEFORE triggers have let pass, with their old and new versions.
type Passed = (BooleanArray, RecordBatch, RecordBatch);

impl Firing {
    fn triggers(&self, table: &Table, event: TriggerEvent, is_before: bool, is_for_rows: bool) -> Vec<&Trigger> {
        let is_set = |name: &String| self.sets(table, name);
        let fires = |of: &&Trigger| {
            (of.table, of.is_before, of.is_for_rows, of.is_enabled) == (table.id, is_before, is_for_rows, true)
                && of.fires_on(event)
                && (event != TriggerEvent::Update || of.columns.is_empty() || of.columns.iter().any(is_set))
        };
        let mut found: Vec<_> = self.catalog.triggers().map(|(_, trigger)| trigger).filter(fires).collect();
        found.sort_by_key(|trigger| &trigger.name);
        found
    }

    /// Whether the statement sets a column, as UPDATE OF means it. A generated column is set with its sources. A BEFORE
    /// UPDATE trigger may change any source, so then every generated column counts.
    fn sets(&self, table: &Table, name: &str) -> bool {
        let mut set = self.set_columns.iter().filter(|(id, _)| *id == table.id).map(|(_, set)| set);
        let generated = table.schema.position(name).and_then(|at| table.generated(table.schema.columns[at].id));
        if !matches!(generated, Some(GeneratedKind::Stored(_))) {
            return set.any(|set| set == name);
        }
        let changes_rows = |of: &Trigger| {
            (of.table, of.is_before, of.is_for_rows) == (table.id, true, true) && of.fires_on(TriggerEvent::Update)
        };
        self.catalog.triggers().any(|(_, trigger)| changes_rows(trigger))
            || set.any(|set| set == name || computed_from(table, set).contains(&name))
    }

    fn arm(
        &self,
        table: &Table,
        event: TriggerEvent,
        is_before: bool,
        is_for_rows: bool,
    ) -> Result<(Fields, Vec<Armed>), SqlError> {
        let fields = self.catalog.fields_of_table(table)?;
        let armed = |trigger: &Trigger| {
            let (callee, condition) =
                (self.catalog.callee_by_oid(trigger.function)?, trigger.condition.as_deref().map(Sql::expression));
            Ok(Armed { callee, condition, variables: variables_of(trigger, table, event, &fields) })
        };
        let all = self
            .triggers(table, event, is_before, is_for_rows)
            .into_iter()
            .map(armed)
            .collect::<Result<_, SqlError>>()?;
        Ok((fields, all))
    }

    fn note(&mut self, table: &Arc<Table>, gone: &RecordBatch, come: &RecordBatch) {
        if !self.triggers(table, event_of(gone, come), false, true).is_empty() {
            self.queued_bytes += batch_bytes(gone) + batch_bytes(come);
            self.queue.push((Arc::clone(table), gone.clone(), come.clone()));
        }
    }

    /// Whether a BEFORE trigger may read its own table. It must then see the statement's earlier rows.
    fn looks_back(&self, table: &Table) -> bool {
        let events = self.events.iter().filter(|(other, _)| other.id == table.id);
        let mut triggers = events.flat_map(|(_, event)| self.triggers(table, *event, true, true));
        triggers.any(|trigger| may_reach(trigger, table, &self.catalog))
    }
}

impl Session {
    /// Prepares the triggers of a write, and fires its BEFORE STATEMENT triggers.
    pub(crate) async fn begin_write(
        &mut self,
        catalog: &StatementCatalog,
        table: &Arc<Table>,
        write: Write<'_>,
    ) -> Result<(), SqlError> {
        if matches!(write, Write::Truncate) {
            catalog.check_not_materialized(table)?;
        }
        if !self.code.running.may_fire || catalog.triggers().next().is_none() {
            return Ok(());
        }
        let (first, values) = match write {
            Write::Insert(insert) => (Some(TriggerEvent::Insert), insert.update().map(|update| &update.assigned)),
            Write::Change(change) => {
                (change.assigned.is_none().then_some(TriggerEvent::Delete), change.assigned.as_ref())
            }
            Write::Copy => (Some(TriggerEvent::Insert), None),
            Write::Truncate => (Some(TriggerEvent::Truncate), None),
        };
        // Actions of foreign keys may lead to other tables.
        let may_cascade = (values.is_some() || first == Some(TriggerEvent::Delete))
            && table.hypertable().is_none()
            && !table.constraints.is_empty();
        let is_replica = catalog.actor.is_superuser && self.settings().text("session_replication_role") == "replica";
        if is_replica || !(may_cascade || catalog.has_triggers(table.id)) {
            return Ok(());
        }
        self.share_transaction();
        if !self.code.is_firing() {
            let (catalog, start) = (catalog.clone(), self.open_mut()?.mark());
            let firing = Firing {
                catalog,
                start,
                events: Vec::new(),
                set_columns: Vec::new(),
                queue: Vec::new(),
                queued_bytes: 0,
            };
            self.code.running.firing = Some(Box::new(firing));
        }
        let names = values.into_iter().flatten().map(|position| table.schema.columns[*position].name.clone());
        self.firing()?.set_columns.extend(names.map(|name| (table.id, name)));
        for event in [first, values.map(|_| TriggerEvent::Update)].into_iter().flatten() {
            self.begin_event(table, event).await?;
        }
        Ok(())
    }

    /// Prepares the triggers of a COPY that may also set the columns at `positions` of stored rows.
    pub(crate) async fn begin_update(&mut self, table: &Arc<Table>, positions: &[usize]) -> Result<(), SqlError> {
        let Some(firing) = &mut self.code.running.firing else { return Ok(()) };
        firing.set_columns.extend(positions.iter().map(|at| (table.id, table.schema.columns[*at].name.clone())));
        self.begin_event(table, TriggerEvent::Update).await
    }

    async fn begin_event(&mut self, table: &Arc<Table>, event: TriggerEvent) -> Result<(), SqlError> {
        let firing = self.firing()?;
        if firing.events.iter().any(|(other, seen)| other.id == table.id && *seen == event) {
            return Ok(());
        }
        firing.events.push((Arc::clone(table), event));
        // The statement has its snapshot already, and would replace versions of rows that the trigger has deleted.
        let count = self.code.level.pending.len();
        self.code
            .level
            .pending
            .extend(matches!(event, TriggerEvent::Update | TriggerEvent::Delete).then_some((table.id, None)));
        let fired = self.fire(table, event, true, None).await;
        self.code.level.pending.truncate(count);
        fired.map(drop)
    }

    fn firing(&mut self) -> Result<&mut Firing, SqlError> {
        self.code
            .running
            .firing
            .as_deref_mut()
            .ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the statement has no triggers"))
    }

    /// Lets a statement's rows reach its BEFORE ROW triggers unchecked.
    pub(crate) fn for_triggers(&self, maker: RowMaker, event: TriggerEvent) -> RowMaker {
        let fires = self.fires_before(&maker.table, event);
        maker.before(fires.then_some(event))
    }

    fn fires_before(&self, table: &Table, event: TriggerEvent) -> bool {
        self.code.running.firing.as_ref().is_some_and(|firing| !firing.triggers(table, event, true, true).is_empty())
    }

    /// Writes new rows with their triggers.
    pub(crate) async fn send_firing(&mut self, writer: &mut TableWriter, batch: RecordBatch) -> Result<(), SqlError> {
        let (table, none) = (Arc::clone(&writer.table), batch.slice(0, 0));
        let length = if batch.num_rows() < 2 || self.firing()?.looks_back(&table) { 1 } else { batch.num_rows() };
        for start in (0..batch.num_rows()).step_by(length) {
            let (.., rows) = self.fire_before(&table, none.clone(), batch.slice(start, length)).await?;
            if rows.num_rows() == 0 {
                continue;
            }
            self.renew(&mut writer.snapshot);
            self.hold(writer, rows).await?;
            let firing = self.firing()?;
            writer.held.iter().for_each(|new| firing.note(&table, &none, new));
            self.send_held(writer, false).await?;
        }
        if self.firing()?.queued_bytes > QUEUE_BYTES_MAX {
            self.fire_queued().await?;
        }
        Ok(())
    }

    /// Undoes the work of the triggers of a COPY that has failed. A loader may go on without the bad rows.
    pub(crate) async fn undo_firing(&mut self) -> Result<(), SqlError> {
        match self.code.running.firing.take() {
            Some(firing) => Box::pin(self.go_back(firing.start)).await,
            None => Ok(()),
        }
    }

    /// Like [`Self::before_change`], for one WHEN clause of a MERGE. `affected` has the hashes of all clauses' rows.
    /// A trigger that replaced one of them would leave two new rows for one.
    pub(crate) async fn before_clause(
        &mut self,
        table: &Arc<Table>,
        changed: Changed,
        affected: &Arc<HashSet<u128>>,
        snapshot: &mut StatementSnapshot,
    ) -> Result<Changed, SqlError> {
        self.code.level.pending.push((table.id, Some(Arc::clone(affected))));
        let changed = self.before_change(table, changed, snapshot).await;
        self.code.level.pending.pop();
        changed
    }

    /// Fires the BEFORE ROW triggers of an UPDATE or DELETE.
    pub(crate) async fn before_change(
        &mut self,
        table: &Arc<Table>,
        changed: Changed,
        snapshot: &mut StatementSnapshot,
    ) -> Result<Changed, SqlError> {
        self.renew(snapshot);
        if changed.gone.num_rows() == 0 || !self.fires_before(table, event_of(&changed.gone, &changed.come)) {
            return Ok(changed);
        }
        let (catalog, cancel) = (self.firing()?.catalog.clone(), self.code.cancel());
        let mut checker = self.checker(None, &catalog, snapshot.command, &cancel);
        let passed = checker.fire_before(table, changed.gone.clone(), changed.come, snapshot).await;
        self.give_back(checker);
        self.renew(snapshot);
        let (kept, gone, come) = passed?;
        let mut written = changed.written;
        if written.num_rows() > 0 {
            written = filter_record_batch(&written, &kept)?;
        }
        if come.num_rows() > 0 {
            written = RecordBatch::try_new(
                written.schema(),
                [come.columns(), &written.columns()[come.num_columns()..]].concat(),
            )?;
        }
        Ok(Changed { gone, come, written, splits_twins: splits_twins(table, &changed.gone, &kept)? })
    }

    async fn fire_before(
        &mut self,
        table: &Arc<Table>,
        gone: RecordBatch,
        come: RecordBatch,
    ) -> Result<Passed, SqlError> {
        let event = event_of(&gone, &come);
        if !self.fires_before(table, event) {
            return Ok(all_passed(gone, come));
        }
        let hashes = hashes_of_rows(table, &gone)?.into_iter().collect();
        self.code.level.pending.push((table.id, Some(Arc::new(hashes))));
        let rows = self.fire(table, event, true, Some((&gone, &come))).await;
        self.code.level.pending.pop();
        let rows = rows?;
        let kept: BooleanArray = rows.iter().map(Option::is_some).collect::<Vec<_>>().into();
        let gone = if event == TriggerEvent::Insert { gone } else { filter_record_batch(&gone, &kept)? };
        let come = if event == TriggerEvent::Delete {
            come
        } else {
            self.checked_rows(table, &rows.into_iter().flatten().collect::<Vec<_>>())?
        };
        Ok((kept, gone, come))
    }

    /// Computes the generated columns of the rows that triggers have returned, and checks the rows.
    fn checked_rows(&mut self, table: &Arc<Table>, rows: &[Vec<Datum>]) -> Result<RecordBatch, SqlError> {
        let (catalog, mut columns) = (self.firing()?.catalog.clone(), Vec::new());
        for (place, column) in table.schema.columns.iter().enumerate() {
            columns.push(match column.is_hidden() {
                true => new_null_array(&column.sql_type.arrow(), rows.len()),
                false => joined(rows, place, column.sql_type.clone().into())?.values,
            });
        }
        let maker = RowMaker::new(Arc::clone(table), (0..columns.len()).collect(), &self.planning(&catalog))?;
        maker.complete(&columns, rows.len())
    }

    async fn fire_queued(&mut self) -> Result<(), SqlError> {
        self.firing()?.queued_bytes = 0;
        for (table, gone, come) in std::mem::take(&mut self.firing()?.queue) {
            self.fire(&table, event_of(&gone, &come), false, Some((&gone, &come))).await?;
        }
        Ok(())
    }

    pub(super) async fn fire_at_end(&mut self) -> Result<(), SqlError> {
        self.fire_queued().await?;
        while let Some((table, event)) = self.firing()?.events.pop() {
            self.fire(&table, event, false, None).await?;
        }
        Ok(())
    }

    /// Fires triggers for old and new rows, or else for the statement. Returns what BEFORE triggers made of each row.
    fn fire<'a>(
        &'a mut self,
        table: &'a Table,
        event: TriggerEvent,
        is_before: bool,
        rows: Option<(&'a RecordBatch, &'a RecordBatch)>,
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<Datum>>>, SqlError>> {
        Box::pin(async move {
            let (fields, triggers) = self.firing()?.arm(table, event, is_before, rows.is_some())?;
            if triggers.is_empty() {
                return Ok(Vec::new());
            }
            let suspended = self.suspend(false)?;
            self.code.level.node = None;
            let (decides, (gone, come)) = (is_before && rows.is_some(), rows.unzip());
            let fired = async {
                let mut results = Vec::new();
                for row in 0..rows.map_or(1, |(gone, come)| gone.num_rows().max(come.num_rows())) {
                    let passed = self
                        .fire_row(&triggers, record(&fields, gone, row), record(&fields, come, row), decides)
                        .await?;
                    results.extend(decides.then_some(passed));
                }
                Ok(results)
            };
            let fired = fired.await;
            self.resume(suspended, fired).await
        })
    }

    /// `decides`: each trigger returns the row for the next one, or NULL to skip it.
    async fn fire_row(
        &mut self,
        triggers: &[Armed],
        old: RecordValue,
        mut new: RecordValue,
        decides: bool,
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        for Armed { callee, condition, variables } in triggers {
            let mut frame =
                CallFrame { callee: Some(Arc::clone(callee)), variables: variables.clone(), ..CallFrame::default() };
            (frame.variables[0].value, frame.variables[1].value) =
                (VariableValue::Record(old.clone()), VariableValue::Record(new.clone()));
            if !interpreter(self).holds_if_any(&frame, condition.as_ref()).await? {
                continue;
            }
            self.code.level.trigger_depth += 1;
            interpreter(self).run_routine(callee, &mut frame).await?;
            self.code.level.trigger_depth -= 1;
            match frame.rows.pop() {
                None if decides => return Ok(None),
                Some(row) if decides && !new.is_null => {
                    new.values = interpreter(self).convert_row(row, new.fields.iter().map(|(_, of)| of))?
                }
                _ => {}
            }
        }
        Ok(Some(new.values))
    }

    /// Hands the statement's triggers to a checker, until [`Self::take_checker_code`].
    pub(crate) fn checker_code(&mut self) -> CheckerCode {
        let changes = |firing: &mut Box<Firing>| firing.events.iter().any(|(_, event)| *event != TriggerEvent::Insert);
        let session = self.code.running.firing.take_if(changes).map(|firing| {
            let mut session = Box::new(self.split());
            session.code.running.firing = Some(firing);
            session
        });
        CheckerCode { session, pending: self.code.level.pending.clone() }
    }

    pub(crate) fn take_checker_code(&mut self, code: CheckerCode) {
        if let Some(mut session) = code.session {
            self.code.running.firing = session.code.running.firing.take();
            self.join(*session);
        }
    }
}

impl CheckerCode {
    /// Notes replaced or deleted rows for their AFTER triggers.
    pub(crate) fn note(&mut self, table: &Arc<Table>, gone: &RecordBatch, come: &RecordBatch) -> Result<(), SqlError> {
        for (_, rows) in self.pending.iter().filter(|(id, _)| *id == table.id) {
            if hashes_of_rows(table, gone)?.iter().any(|hash| rows.as_ref().is_none_or(|rows| rows.contains(hash))) {
                let message = format!(
                    "a trigger or function changes rows of table \"{}\" that the current command is about to change",
                    table.name
                );
                return Err(SqlError::new(TRIGGERED_DATA_CHANGE_VIOLATION, message).with_hint("Use an AFTER trigger."));
            }
        }
        if let Some(session) = self.session.as_mut().filter(|_| gone.num_rows() > 0) {
            session.firing()?.note(table, gone, come);
        }
        Ok(())
    }
}

impl ConstraintChecker {
    /// Like [`Self::fire_before`], for the action of a foreign key over the columns at `positions`. PostgreSQL's
    /// actions are triggers themselves, which scripts tell by `pg_trigger_depth`. Returns the rows that have passed,
    /// after the snapshot at which to replace them.
    pub(crate) async fn fire_for_action(
        &mut self,
        table: &Arc<Table>,
        positions: &[usize],
        (gone, come): (RecordBatch, RecordBatch),
        snapshot: &StatementSnapshot,
    ) -> Result<(StatementSnapshot, RecordBatch, RecordBatch), SqlError> {
        if let Some(session) = &mut self.code.session {
            let names = positions.iter().map(|position| (table.id, table.schema.columns[*position].name.clone()));
            session.firing()?.set_columns.extend(names);
            session.code.level.trigger_depth += 1;
        }
        let passed = self.fire_before(table, gone.clone(), come, snapshot).await;
        self.code.session.iter_mut().for_each(|session| session.code.level.trigger_depth -= 1);
        let (kept, passed, come) = passed?;
        let snapshot = match splits_twins(table, &gone, &kept)? {
            true => Box::pin(self.spare_twins_of(table, &passed, snapshot)).await?,
            false => snapshot.clone(),
        };
        Ok((snapshot, passed, come))
    }

    /// Fires the BEFORE triggers for rows that were read at `snapshot`, and are about to be replaced or deleted.
    pub(crate) fn fire_before<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        gone: RecordBatch,
        come: RecordBatch,
        snapshot: &'a StatementSnapshot,
    ) -> BoxFuture<'a, Result<Passed, SqlError>> {
        Box::pin(async move {
            if self.code.session.is_none() || gone.num_rows() == 0 || !self.catalog.has_triggers(table.id) {
                return Ok(all_passed(gone, come));
            }
            // A conflict repeats the statement, and should do so before a trigger has taken values of a sequence.
            self.lock_rows(table, &gone, snapshot).await?;
            let Some(session) = &mut self.code.session else { return Ok(all_passed(gone, come)) };
            let open = session.open_mut()?;
            *open.writes_mut() = Some(std::mem::replace(&mut self.writes, self.gateway.transactions.begin()));
            open.continue_after(self.command);
            *open.deferral_mut() = self.deferral.take().unwrap_or_default();
            *open.replaced_mut() = self.replaced.take();
            let passed = match session.begin_event(table, event_of(&gone, &come)).await {
                Ok(()) => session.fire_before(table, gone, come).await,
                Err(error) => Err(error),
            };
            let open = session.open_mut()?;
            self.writes = open
                .writes_mut()
                .take()
                .ok_or_else(|| SqlError::new(INTERNAL_ERROR, "a trigger has ended the transaction"))?;
            self.replaced = open.replaced_mut().take();
            (self.command, self.deferral) = (open.next_command(), Some(std::mem::take(open.deferral_mut())));
            passed
        })
    }
}

fn event_of(gone: &RecordBatch, come: &RecordBatch) -> TriggerEvent {
    match (gone.num_rows(), come.num_rows()) {
        (0, _) => TriggerEvent::Insert,
        (_, 0) => TriggerEvent::Delete,
        _ => TriggerEvent::Update,
    }
}

fn all_passed(gone: RecordBatch, come: RecordBatch) -> Passed {
    (vec![true; gone.num_rows().max(come.num_rows())].into(), gone, come)
}

fn record(fields: &Fields, rows: Option<&RecordBatch>, row: usize) -> RecordValue {
    let Some(rows) = rows.filter(|rows| row < rows.num_rows()) else { return RecordValue::null(fields) };
    let values = fields
        .iter()
        .zip(rows.columns())
        .map(|((_, of), values)| Datum { values: values.slice(row, 1), of: of.clone() });
    RecordValue { fields: Arc::clone(fields), values: values.collect(), is_null: false, of: None }
}

fn variables_of(trigger: &Trigger, table: &Table, event: TriggerEvent, fields: &Fields) -> Vec<FrameVariable> {
    let text = |name, text: &str| FrameVariable::scalar(name, Datum::text(Some(text)));
    let arguments =
        SingleRowListArrayBuilder::new(Arc::new(StringArray::from(trigger.arguments.clone()))).build_list_array();
    vec![
        FrameVariable::new("old", Declared::Row(Arc::clone(fields))),
        FrameVariable::new("new", Declared::Row(Arc::clone(fields))),
        text("tg_name", &trigger.name),
        text("tg_when", trigger.timing()),
        text("tg_level", trigger.level()),
        text("tg_op", event.word()),
        text("tg_table_name", &table.name),
        text("tg_relname", &table.name),
        text("tg_table_schema", &table.namespace),
        FrameVariable::scalar(
            "tg_relid",
            Datum { of: Type::named("oid"), ..Datum::text(Some(&table.id.0.to_string())) },
        ),
        FrameVariable::scalar("tg_nargs", Datum::integer(trigger.arguments.len() as i32)),
        FrameVariable {
            is_zero_based: true,
            ..FrameVariable::scalar(
                "tg_argv",
                Datum { values: Arc::new(arguments), of: SqlType::Array(Box::new(SqlType::Text)).into() },
            )
        },
    ]
}
