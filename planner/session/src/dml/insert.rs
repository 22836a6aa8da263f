//! INSERT: writes rows of VALUES or of a query, within the open transaction or one of the statement's own.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_binder::binder::Clause;
use meridian_planner_binder::registry;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::{Assignment, Planned, Planning};
use meridian_planner_syntax::routines::calls::calls_any;
use meridian_planner_syntax::statement::{ConflictTarget, Insert, InsertSource};
use meridian_planner_syntax::statements::insert_values::{Cell, Values};
use meridian_planner_syntax::statements::update_delete::select;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{GENERATED_ALWAYS, SYNTAX_ERROR};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{Upsert, learn_types};
use super::kept::Kept;
use super::returning::Written;
use super::rows::{RowMaker, columns_at, positions, why_generated};
use super::table_writer::TableWriter;
use super::values::calls_code;
use crate::dispatch::Described;
use crate::plan_cache::OfChange;
use crate::query::{learn_of, types_of};
use crate::routines::Write;
use crate::session::Session;
use crate::stream::check;

/// Number of rows of a VALUES list that are sent in one batch.
pub(crate) const BATCH_ROWS: usize = 65_536;

impl Session {
    pub(crate) async fn insert(
        &mut self,
        insert: &Arc<Insert>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let mut writer = self.writer_for(insert, parameters, cancel).await?;
        self.begin_write(&writer.catalog, &writer.table, Write::Insert(insert)).await?;
        match &insert.source {
            InsertSource::Query(query) => {
                Box::pin(self.insert_query(&mut writer, insert, query, &[], parameters)).await?
            }
            InsertSource::Values(values)
                if let Some((query, defaults)) = self.query_of_sets(values, &writer.catalog, parameters) =>
            {
                Box::pin(self.insert_query(&mut writer, insert, &query, &defaults, parameters)).await?
            }
            InsertSource::Values(values) => {
                let given = given_by_values(&writer.table, insert, values)?;
                let maker = RowMaker::new(Arc::clone(&writer.table), given, &self.planning(&writer.catalog))?;
                let maker = self.for_triggers(maker, TriggerEvent::Insert);
                if !self.code.is_firing()
                    && self.may_begin_run(insert, parameters)
                    && maker.may_share(&writer.catalog, insert, values)
                {
                    return Box::pin(self.begin_run(insert, values, writer, maker, parameters)).await;
                }
                let calls_code = calls_code(&writer.catalog, values);
                for start in (0..values.rows).step_by(BATCH_ROWS) {
                    check(cancel)?;
                    let loan = if calls_code { self.lend(None) } else { None };
                    let batch = self
                        .rows_of_values(&writer, &maker, values, start..values.rows.min(start + BATCH_ROWS), parameters)
                        .await;
                    self.take_back(loan).await;
                    self.send(&mut writer, batch?).await?;
                }
            }
        }
        let outcome = self.inserted(&mut writer, insert, parameters).await?;
        check(cancel)?;
        // Not cancelled from here on, since the outcome would be unknown.
        self.finish(writer).await?;
        Ok(outcome)
    }

    /// The query for a single row of VALUES that has a function which returns a set, and the positions of DEFAULT.
    fn query_of_sets(
        &self,
        values: &Values,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
    ) -> Option<(ast::Query, Vec<bool>)> {
        let may_return_set =
            |name: &str| registry::find(name).iter().any(|of| of.returns_set) || catalog.has_routine(name);
        let has_call = |column| match values.cell(0, column) {
            Cell::Expression(expr) => calls_any(expr.as_ref(), &may_return_set),
            _ => false,
        };
        if values.rows != 1 || !(0..values.width).any(has_call) {
            return None;
        }
        let cells = (0..values.width).map(|column| values.expression(0, column).ok()).collect::<Option<Vec<_>>>()?;
        let items = cells.iter().flatten().cloned().map(ast::SelectItem::UnnamedExpr).collect();
        let query = select("SELECT 1", None, |select| select.projection = items).ok()?;
        let bound = self.planning(catalog).with_parameters(parameters).bind(&query).ok()?;
        let is_set = !bound.sets.is_empty() && bound.aggregates.is_empty() && bound.windows.is_empty();
        is_set.then(|| (query, cells.iter().map(Option::is_none).collect()))
    }

    pub(crate) async fn writer_for(
        &mut self,
        insert: &Insert,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<TableWriter, SqlError> {
        self.check_may_write("INSERT")?;
        let (snapshot, catalog) = self.snapshot_to_write(&insert.table, cancel).await?;
        let table = catalog.target_of_rows(&insert.table)?;
        self.check_unclaimed(&snapshot.view)?;
        catalog.check_table(&table, privileges(insert))?;
        let upsert = insert.conflict.as_ref().map(|of| Upsert::new(of, &table, self, &catalog, parameters));
        let mut writer = TableWriter::new(table, snapshot, upsert.transpose()?, &catalog, cancel);
        if let Some(open) = &mut self.transaction {
            open.inserts_mut().was_guarded = writer.is_guarded();
        }
        writer.returned = insert.returning.is_some().then(Vec::new);
        Ok(writer)
    }

    /// The answer for the rows that the writer has taken since the last one.
    pub(crate) async fn inserted(
        &self,
        writer: &mut TableWriter,
        insert: &Insert,
        parameters: &[ScalarValue],
    ) -> Result<Outcome, SqlError> {
        let rows = std::mem::take(&mut writer.rows);
        let (Some(returning), Some(written)) = (&insert.returning, &mut writer.returned) else {
            return Ok(Outcome::Done { tag: format!("INSERT 0 {rows}") });
        };
        let rows = concat_batches(&writer.table.schema.arrow(), &std::mem::take(written))?;
        let written = Written { table: &writer.table, rows, catalog: &writer.catalog };
        Box::pin(self.returned(returning, written, parameters, "INSERT 0", &writer.cancel)).await
    }

    /// Inserts the rows of a query. `defaults` marks the listed columns that the query leaves out, as MERGE can.
    pub(crate) async fn insert_query(
        &mut self,
        writer: &mut TableWriter,
        insert: &Insert,
        query: &ast::Query,
        defaults: &[bool],
        parameters: &[ScalarValue],
    ) -> Result<(), SqlError> {
        let columns = columns_at(&writer.table, &positions(&writer.table, &insert.columns)?);
        let kept = OfChange { tree: query, assignment: Assignment::to(Clause::Select, &columns) };
        let kept = match defaults {
            [] => Box::pin(self.kept_query(kept, &writer.catalog, parameters, &writer.cancel)).await?,
            _ => Kept::None,
        };
        let (plan, given) = if let Kept::Plan(planned) = kept {
            (planned.plan, given(&writer.table, insert, planned.columns.len(), |_| false)?)
        } else {
            let (plan, given) = {
                let planning = self.planning(&writer.catalog).with_parameters(parameters);
                let (planned, given) = plan_of_query(&planning, &writer.table, insert, query, defaults)?;
                (planning.optimize(planned)?, given)
            };
            let plan = self.physical(&plan, &writer.cancel).await?;
            if let Kept::Failed(fingerprint) = kept {
                self.gateway.plans.note_failure(&fingerprint);
            }
            (plan, given)
        };
        let maker = RowMaker::new(Arc::clone(&writer.table), given, &self.planning(&writer.catalog))?;
        let plan = self.watched.note(plan)?;
        let maker = self.for_triggers(maker, TriggerEvent::Insert);
        let mut rows = self.start_plan(plan, None, &writer.cancel).await?;
        while let Some(batch) = rows.try_next().await? {
            self.send_buffered(writer, maker.complete(batch.columns(), batch.num_rows())?).await?;
        }
        self.flush_buffered(writer).await
    }

    /// Checks an INSERT for EXPLAIN. Returns the plan of its query, if it has one.
    pub(crate) async fn plan_of_insert(
        &self,
        catalog: &StatementCatalog,
        insert: &Insert,
        defaults: &[bool],
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>, SqlError> {
        let table = catalog.target(&insert.table)?;
        catalog.check_table(&table, privileges(insert))?;
        self.describe_insert(catalog, insert, defaults, &types_of(parameters))?;
        let InsertSource::Query(query) = &insert.source else { return Ok(None) };
        let plan = {
            let planning = self.planning(catalog).with_parameters(parameters);
            planning.optimize(plan_of_query(&planning, &table, insert, query, defaults)?.0)?
        };
        self.physical(&plan, cancel).await.map(Some)
    }

    /// Describes an INSERT. A parameter that is a column's whole value has the column's type.
    pub(crate) fn describe_insert(
        &self,
        catalog: &StatementCatalog,
        insert: &Insert,
        defaults: &[bool],
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let (table, mut known) = (catalog.target(&insert.table)?, known.to_vec());
        match &insert.source {
            InsertSource::Values(values) => {
                learn_of_values(self.planning(catalog), &table, insert, values, &mut known)?
            }
            InsertSource::Query(query) => {
                let planning = self.planning(catalog).with_types(&known);
                plan_of_query(&planning, &table, insert, query, defaults)?;
                learn_of(&planning, &mut known);
            }
        }
        if let Some(conflict) = &insert.conflict {
            learn_types(conflict, &table, self, catalog, &mut known)?;
        }
        let written = Written { table: &table, rows: RecordBatch::new_empty(table.schema.arrow()), catalog };
        self.describe_returning(insert.returning.as_ref(), written, known)
    }
}

pub(crate) fn privileges(insert: &Insert) -> Privileges {
    let conflict = insert.conflict.as_ref();
    let updates = conflict.is_some_and(|conflict| conflict.update.is_some());
    // The key of the conflict is read, and so are the returned columns.
    let reads = insert.returning.is_some() || conflict.is_some_and(|conflict| conflict.target != ConflictTarget::Any);
    let when = |holds, privileges| if holds { privileges } else { Privileges::NONE };
    Privileges::INSERT.with(when(updates, Privileges::UPDATE)).with(when(reads, Privileges::SELECT))
}

/// Positions of the columns that VALUES provides.
pub(crate) fn given_by_values(table: &Table, insert: &Insert, values: &Values) -> Result<Vec<usize>, SqlError> {
    given(table, insert, values.width, |index| {
        (0..values.rows).all(|row| matches!(values.cell(row, index), Cell::Default))
    })
}

/// The plan of an INSERT's query, and the positions of the columns that it provides.
pub(crate) fn plan_of_query(
    planning: &Planning,
    table: &Table,
    insert: &Insert,
    query: &ast::Query,
    defaults: &[bool],
) -> Result<(Planned, Vec<usize>), SqlError> {
    let is_default = |index: usize| defaults.get(index) == Some(&true);
    let provided = |listed: Vec<usize>| -> Vec<usize> {
        listed.into_iter().enumerate().filter(|(index, _)| !is_default(*index)).map(|(_, position)| position).collect()
    };
    let columns = columns_at(table, &provided(positions(table, &insert.columns)?));
    let planned = planning.assigned(query, Assignment::to(Clause::Select, &columns))?;
    let listed = given(table, insert, defaults.len().max(planned.columns.len()), is_default)?;
    Ok((planned, provided(listed)))
}

/// Positions of the columns for a list of `width` values. Generated columns take only DEFAULT.
fn given(
    table: &Table,
    insert: &Insert,
    width: usize,
    is_default: impl Fn(usize) -> bool,
) -> Result<Vec<usize>, SqlError> {
    let mut given = positions(table, &insert.columns)?;
    if width > given.len() {
        return Err(SqlError::new(SYNTAX_ERROR, "INSERT has more expressions than target columns"));
    }
    if width < insert.columns.len() {
        return Err(SqlError::new(SYNTAX_ERROR, "INSERT has more target columns than expressions"));
    }
    given.truncate(width);
    for (index, position) in given.iter().enumerate() {
        let column = &table.schema.columns[*position];
        if let Some(detail) = why_generated(table, column, insert.overrides).filter(|_| !is_default(index)) {
            let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
            return Err(SqlError::new(GENERATED_ALWAYS, message).with_detail(detail));
        }
    }
    Ok(given)
}

fn learn_of_values(
    planning: Planning,
    table: &Table,
    insert: &Insert,
    values: &Values,
    known: &mut Vec<Option<SqlType>>,
) -> Result<(), SqlError> {
    let mut others = Vec::new();
    for (index, position) in given_by_values(table, insert, values)?.into_iter().enumerate() {
        let column = &table.schema.columns[position];
        let sql_type = &planning.type_of(column);
        for row in 0..values.rows {
            match values.cell(row, index) {
                Cell::Parameter(number) if values.is_plain(row, index, sql_type) => learn(known, *number, sql_type),
                Cell::Parameter(_) | Cell::Expression(_) => {
                    others.extend(values.expression(row, index)?.map(|expr| (column, expr)))
                }
                _ => {}
            }
        }
    }
    if !others.is_empty() {
        // A single row may have functions that return sets.
        let clause = if values.rows == 1 { Clause::Select } else { Clause::Values };
        let planning = planning.with_types(known);
        let (columns, values): (Vec<_>, Vec<_>) = others.iter().map(|(column, expr)| (*column, expr)).unzip();
        planning.row(&values, Assignment::to(clause, &columns))?;
        learn_of(&planning, known);
    }
    Ok(())
}

pub(crate) fn learn(known: &mut Vec<Option<SqlType>>, number: usize, sql_type: &SqlType) {
    if known.len() < number {
        known.resize(number, None);
    }
    known[number - 1].get_or_insert_with(|| sql_type.clone());
}
