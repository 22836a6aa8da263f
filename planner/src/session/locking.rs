//! SELECT ... FOR UPDATE. Rows are read, and then locked as they were read. If another transaction has changed them
//! meanwhile, the query starts again.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::Schema;
use datafusion::scalar::ScalarValue;
use futures::{StreamExt, stream};
use meridian_client::cluster::LockWait;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use tokio_util::sync::CancellationToken;

use super::Session;
use super::query::PlannedQuery;
use crate::error::SqlError;
use crate::exec::catalog::Found;
use crate::exec::stream::start;
use crate::outcome::Outcome;
use crate::sql::locking::{LockingQuery, RowWait};

impl Session {
    pub(super) async fn select_locked(
        &mut self,
        query: &LockingQuery,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write("SELECT FOR UPDATE")?;
        let mut tries = 0;
        loop {
            match self.select_locked_once(query, parameters, cancel).await {
                // The query has written nothing yet, so it can start again with a new snapshot.
                Err(error) if error.sqlstate == "40001" && !self.keeps_snapshot() && tries < 50 => tries += 1,
                result => return result,
            }
        }
    }

    async fn select_locked_once(
        &mut self,
        query: &LockingQuery,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (found, table) = catalog.target(&query.table)?;
        catalog.check_table(&table, Privileges::UPDATE)?;
        let PlannedQuery { columns, plan, .. } =
            self.plan_by(&catalog, self.environment(), &query.rows, parameters, cancel).await?;
        let schema = plan.schema();
        let width = columns.len() - table.schema.columns.len();
        let mut rows = start(plan, &self.gateway, cancel)?;
        let mut batches = Vec::new();
        while let Some(batch) = rows.next().await {
            batches.push(batch?);
        }
        let all = concat_batches(&schema, &batches)?;
        // Outside of a transaction the locks would end with the statement, so none are taken.
        let kept = match (&found, self.transaction.is_some()) {
            (Found::Stored(_), true) => {
                let mut keeper = self.keeper(None, &catalog, moment.command, cancel);
                keeper.is_shared = query.is_shared;
                let locked = keep_locked(&mut keeper, query, &table, &all, width, &moment).await;
                self.give_back(keeper)?;
                locked?
            }
            _ => match query.wait {
                RowWait::Skip { limit: Some(limit) } => vec![all.slice(0, all.num_rows().min(limit as usize))],
                _ => vec![all],
            },
        };
        let shown: Vec<usize> = (0..width).collect();
        let schema = Arc::new(Schema::new(schema.fields()[..width].to_vec()));
        let rows = kept.into_iter().map(|batch| Ok(batch.project(&shown)?)).collect::<Result<Vec<_>, SqlError>>()?;
        let rows = stream::iter(rows.into_iter().map(Ok)).boxed();
        Ok(Outcome::Rows { columns: columns[..width].to_vec(), schema, rows, tag: "SELECT" })
    }
}

/// Locks the rows, and returns those that could be locked.
async fn keep_locked(
    keeper: &mut super::keeper::Keeper,
    query: &LockingQuery,
    table: &Arc<Table>,
    all: &RecordBatch,
    width: usize,
    moment: &super::transaction::Moment,
) -> Result<Vec<RecordBatch>, SqlError> {
    let own: Vec<usize> = (width..all.num_columns()).collect();
    let of_table = |rows: &RecordBatch| -> Result<RecordBatch, SqlError> {
        let options = arrow::array::RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let columns = rows.project(&own)?.columns().to_vec();
        Ok(RecordBatch::try_new_with_options(table.schema.arrow(), columns, &options)?)
    };
    let limit = match query.wait {
        RowWait::Skip { limit } => limit.unwrap_or(u64::MAX),
        RowWait::Wait | RowWait::Fail => {
            if query.wait == RowWait::Fail {
                keeper.wait = LockWait::No;
            }
            if !keeper.lock_rows(table, &of_table(all)?, moment).await? {
                let message = format!("could not obtain lock on row in relation \"{}\"", table.name);
                return Err(SqlError::new("55P03", message));
            }
            return Ok(vec![all.clone()]);
        }
    };
    keeper.wait = LockWait::No;
    let mut kept = Vec::new();
    for row in 0..all.num_rows() {
        if kept.len() as u64 >= limit {
            break;
        }
        let one = all.slice(row, 1);
        match keeper.lock_rows(table, &of_table(&one)?, moment).await {
            Ok(true) => kept.push(one),
            Ok(false) => {}
            // Another transaction has changed the row.
            Err(error) if error.sqlstate == "40001" => {}
            Err(error) => return Err(error),
        }
    }
    Ok(kept)
}
