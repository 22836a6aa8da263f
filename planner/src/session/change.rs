//! UPDATE, DELETE, TRUNCATE and RETURNING. A query finds the current rows. They are deleted by their values, and new
//! rows are inserted in the same transaction.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, concat_batches, filter_record_batch};
use arrow::datatypes::{DataType, Int64Type};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::role::Privileges;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::{ColumnId, Refusal, SqlType};
use tokio_util::sync::CancellationToken;

use super::Session;
use super::keeper::has_references;
use super::query::{PlannedQuery, check_parameters, types_of};
use super::rows::{RowMaker, assign, positions, read_by};
use super::transaction::Moment;
use super::write::{learn, literals};
use crate::error::SqlError;
use crate::exec::catalog::{Found, Overlay, Pending, StatementCatalog};
use crate::exec::stream::{cancellable, check, start};
use crate::outcome::Outcome;
use crate::sql::change::Change;
use crate::sql::plan::{Planning, bind};
use crate::sql::statement::Name;

/// Maximum number of attempts for a statement that conflicts with concurrent changes. Each attempt reads a new snapshot
/// (R20).
const TRIES_MAX: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The rows that a statement deletes and inserts.
pub(super) struct Changed {
    pub gone: RecordBatch,
    pub come: RecordBatch,
}

impl Session {
    pub(super) async fn change(
        &mut self,
        change: &Change,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write(change.tag())?;
        let mut pause = PAUSE_MIN;
        for _ in 1..TRIES_MAX {
            let mut has_staged = false;
            let result = self.change_once(change, parameters, cancel, &mut has_staged).await;
            // Within a transaction that keeps its snapshot, or after rows were sent, a retry of this statement alone is
            // not enough.
            let runs_again = self.transaction.is_none() || !(has_staged || self.keeps_snapshot());
            match result {
                Err(error) if error.sqlstate == "40001" && runs_again => {}
                result => return result,
            }
            let wait = async {
                tokio::time::sleep(pause).await;
                Ok::<_, Refusal>(())
            };
            cancellable(cancel, wait).await?;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        self.change_once(change, parameters, cancel, &mut false).await
    }

    /// Infers parameter types. A parameter that is a column's new value gets the column's type.
    pub(super) async fn known_of_change(
        &mut self,
        change: &Change,
        known: &[Option<SqlType>],
    ) -> Result<Vec<Option<SqlType>>, SqlError> {
        let mut known = known.to_vec();
        let catalog = self.describing_catalog(false).await?;
        // An unknown table may be too new for this catalog. The planner of the query looks for it again.
        let Ok((_, table)) = catalog.target(&change.table) else { return Ok(known) };
        for (number, column) in &change.parameters {
            if let Some(position) = table.schema.position(column) {
                learn(&mut known, *number, &table.schema.columns[position].sql_type);
            }
        }
        Ok(known)
    }

    async fn change_once(
        &mut self,
        change: &Change,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
        has_staged: &mut bool,
    ) -> Result<Outcome, SqlError> {
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (target, table) = catalog.target(&change.table)?;
        let needed = if change.columns.is_some() { Privileges::UPDATE } else { Privileges::DELETE };
        catalog.check_table(&table, needed)?;
        let changed = self.find_rows(change, &table, &catalog, parameters, cancel).await?;
        check(cancel)?;
        let count = changed.gone.num_rows();
        if count > 0 && (self.transaction.is_some() || needs_keeper(change, &table, &catalog)) {
            self.keep_and_send(&target, &changed, &moment, &catalog, cancel, has_staged).await?;
        } else if count > 0 {
            // Not cancelled, since the outcome would be unknown.
            self.send_changes(&table, &changed, &moment).await?;
        }
        let Some(returning) = &change.returning else {
            return Ok(Outcome::Done { tag: format!("{} {count}", change.tag()) });
        };
        let written = if change.columns.is_some() { changed.come } else { changed.gone };
        self.returned(returning, &table, vec![written], &catalog, parameters, change.tag(), cancel).await
    }

    /// Finds the rows to change, and computes the new ones.
    async fn find_rows(
        &self,
        change: &Change,
        table: &Arc<Table>,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Changed, SqlError> {
        let width = table.schema.columns.len();
        let kept = width + usize::from(change.is_joined);
        // An empty list would stand for all columns.
        let named = change.columns.as_deref().filter(|columns| !columns.is_empty());
        let given = named.map(|columns| positions(table, columns)).transpose()?.unwrap_or_default();
        let (plan, maker) = {
            let planning = Planning::new(&self.gateway.base, self.environment(), catalog).with_parameters(parameters);
            let plan = planning.query(&change.rows, &types_of(parameters))?;
            check_parameters(&plan, parameters)?;
            let plan = valued(bind(plan, parameters)?, table, kept, &given, &planning)?;
            let has_default = |position: &usize| change.defaults.contains(&table.schema.columns[*position].name);
            let kept = (0..width).filter(|position| !has_default(position)).collect();
            let maker = RowMaker::new(Arc::clone(table), kept, &planning, &self.gateway.base)?;
            (planning.optimize(planning.analyze(plan)?)?, maker)
        };
        let plan = self.physical(&plan, cancel).await?;
        let mut rows = start(plan, &self.gateway, cancel)?;
        let (mut gone, mut come) = (Vec::new(), Vec::new());
        let mut known = HashSet::new();
        while let Some(batch) = rows.next().await {
            let mut batch = batch?;
            if change.is_joined {
                batch = first_of_each(&batch, width, &mut known)?;
            }
            let old: Vec<ArrayRef> = batch.columns()[..width].to_vec();
            if change.columns.is_some() {
                let mut new = old.clone();
                given.iter().enumerate().for_each(|(at, column)| new[*column] = Arc::clone(batch.column(kept + at)));
                let new: Vec<ArrayRef> = maker.given.iter().map(|position| Arc::clone(&new[*position])).collect();
                come.push(maker.complete(&new, batch.num_rows())?);
            }
            gone.push(whole(table, old, batch.num_rows())?);
        }
        let schema = table.schema.arrow();
        Ok(Changed { gone: concat_batches(&schema, &gone)?, come: concat_batches(&schema, &come)? })
    }

    /// Applies the changes with locks and checks of all constraints.
    async fn keep_and_send(
        &mut self,
        target: &Found,
        changed: &Changed,
        moment: &Moment,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
        has_staged: &mut bool,
    ) -> Result<(), SqlError> {
        let format = self.format();
        let mut keeper = self.keeper(None, catalog, moment.command, cancel);
        let applied = keeper.apply(target, changed.gone.clone(), changed.come.clone(), moment, &format).await;
        *has_staged = keeper.has_staged;
        let own = self.give_back(keeper)?;
        applied?;
        if let Some(own) = own {
            own.commit().await.map_err(Refusal::from)?;
        }
        Ok(())
    }

    async fn send_changes(&mut self, table: &Arc<Table>, changed: &Changed, moment: &Moment) -> Result<(), SqlError> {
        let (Changed { gone, come }, stamp) = (changed, moment.stamp());
        let mut own = self.gateway.transactions.begin();
        own.change(table, gone, come, stamp, true).await?;
        own.commit().await.map_err(Refusal::from)?;
        Ok(())
    }

    /// Changes rows of a table that this transaction created. Those rows are still in the session's memory.
    pub(super) fn change_pending(&mut self, index: usize, table: &Table, changed: &Changed) -> Result<(), SqlError> {
        let mut gone: HashMap<u128, usize> = HashMap::new();
        hashes(table, &changed.gone)?.into_iter().for_each(|hash| *gone.entry(hash).or_default() += 1);
        let Some(open) = &mut self.transaction else { return Ok(()) };
        let rows = &mut open.overlay.created[index].rows;
        for batch in rows.iter_mut() {
            let is_left = |hash: u128| {
                !gone.get_mut(&hash).is_some_and(|left| {
                    let is_gone = *left > 0;
                    *left -= usize::from(is_gone);
                    is_gone
                })
            };
            let is_left: Vec<bool> = hashes(table, batch)?.into_iter().map(is_left).collect();
            *batch = filter_record_batch(batch, &BooleanArray::from(is_left))?;
        }
        rows.push(changed.come.clone());
        Ok(())
    }

    pub(super) async fn truncate(&mut self, names: &[Name], cancel: &CancellationToken) -> Result<Outcome, SqlError> {
        self.check_may_write("TRUNCATE TABLE")?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let targets = names.iter().map(|name| catalog.target(name)).collect::<Result<Vec<_>, _>>()?;
        targets.iter().try_for_each(|(_, table)| catalog.check_table(table, Privileges::TRUNCATE))?;
        let mut own = self.transaction.is_none().then(|| self.gateway.transactions.begin());
        for (target, table) in &targets {
            match (target, &mut self.transaction, &mut own) {
                (Found::Pending(index), Some(open), _) => open.overlay.created[*index].rows.clear(),
                (Found::Stored(_), Some(open), _) => {
                    let writes = open.writes.get_or_insert_with(|| self.gateway.transactions.begin());
                    writes.empty(table, moment.stamp(), false).await?;
                }
                (_, _, Some(own)) => own.empty(table, moment.stamp(), targets.len() == 1).await?,
                _ => {}
            }
        }
        if let Some(own) = own {
            own.commit().await.map_err(Refusal::from)?;
        }
        Ok(Outcome::Done { tag: "TRUNCATE TABLE".to_owned() })
    }

    /// Runs the query of RETURNING with the written rows in place of the table.
    #[expect(clippy::too_many_arguments, reason = "one statement's whole state")]
    pub(super) async fn returned(
        &self,
        returning: &ast::Query,
        table: &Arc<Table>,
        rows: Vec<RecordBatch>,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
        tag: &'static str,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let mut overlay = Overlay::clone(&catalog.overlay);
        overlay.created.insert(0, Pending { table: Arc::clone(table), rows });
        let catalog = StatementCatalog { overlay: Arc::new(overlay), ..catalog.clone() };
        let PlannedQuery { columns, plan, .. } =
            self.plan_by(&catalog, self.environment(), returning, parameters, cancel).await?;
        let schema = plan.schema();
        let rows = start(plan, &self.gateway, cancel)?;
        Ok(Outcome::Rows { columns, schema, rows, tag })
    }
}

/// Whether the change affects constraints of any table. If not, a statement outside of a transaction needs no locks.
fn needs_keeper(change: &Change, table: &Table, catalog: &StatementCatalog) -> bool {
    let all = catalog.tables();
    let Some(columns) = &change.columns else { return has_references(table, &all) };
    let given = |id: &ColumnId| {
        table
            .schema
            .column(*id)
            .is_some_and(|column| columns.contains(&column.name) || change.defaults.contains(&column.name))
    };
    let is_check = |constraint: &&Constraint| matches!(constraint.kind, ConstraintKind::Check(_));
    table.constraints.iter().filter(|constraint| !is_check(constraint)).any(|of| of.columns.iter().any(given))
}

/// Keeps the first `kept` columns, and converts the others to values for the table's columns `given`.
fn valued(
    plan: LogicalPlan,
    table: &Table,
    kept: usize,
    given: &[usize],
    planning: &Planning<'_>,
) -> Result<LogicalPlan, SqlError> {
    let literals = literals(&plan, kept + given.len());
    let schema = Arc::clone(plan.schema());
    let mut exprs = Vec::with_capacity(kept + given.len());
    for (index, column) in schema.columns().into_iter().enumerate() {
        let expr = match index.checked_sub(kept).map(|at| &table.schema.columns[given[at]]) {
            None => Expr::Column(column),
            Some(target) => {
                let value = literals[index].clone().unwrap_or(Expr::Column(column));
                let format = &planning.environment().format;
                assign(read_by(value, target), &schema, &target.name, &target.sql_type, format)?
            }
        };
        exprs.push(expr.alias(format!("c{index}")));
    }
    Ok(LogicalPlanBuilder::from(plan).project(exprs)?.build()?)
}

/// Keeps only the first match for each row of the target table. `number` is the column with the row's number.
fn first_of_each(batch: &RecordBatch, number: usize, known: &mut HashSet<i64>) -> Result<RecordBatch, SqlError> {
    let numbers = cast(batch.column(number), &DataType::Int64)?;
    let numbers = numbers.as_primitive::<Int64Type>();
    let is_first: Vec<bool> = numbers.values().iter().map(|number| known.insert(*number)).collect();
    Ok(filter_record_batch(batch, &BooleanArray::from(is_first))?)
}

fn whole(table: &Table, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, SqlError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(table.schema.arrow(), columns, &options)?)
}

fn hashes(table: &Table, batch: &RecordBatch) -> Result<Vec<u128>, SqlError> {
    let columns = table.schema.columns.iter().map(|column| column.id).zip(batch.columns());
    row_hashes(columns, batch.num_rows()).map_err(|error| SqlError::new("XX000", error.to_string()))
}
