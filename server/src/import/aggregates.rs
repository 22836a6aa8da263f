//! Fills continuous aggregates. A refresh computes them from the copied rows. Buckets whose rows the source has
//! already dropped exist only in the source's aggregate, so they are copied from there.

use indicatif::ProgressBar;
use tokio_postgres::Error;

use super::connection::{first_row, literal};
use super::ledger::Entry;
use super::plan::Aggregate;
use super::rows::{Lane, pipe};

/// Returns the number of copied rows; `None` if the target has refused the aggregate's definition.
pub async fn fill(lane: &Lane, aggregate: &Aggregate) -> Result<Option<u64>, Error> {
    let store = format!(
        "SELECT quote_ident(materialization_hypertable_schema), quote_ident(materialization_hypertable_name)
         FROM timescaledb_information.continuous_aggregates WHERE {}",
        aggregate.listed
    );
    let store = first_row(&lane.target, &store).await?.join(".");
    if store.is_empty() {
        return Ok(None);
    }
    lane.target.batch_execute(&refresh(aggregate)).await?;
    lane.target.batch_execute("BEGIN").await?;
    let copied = copy_old_buckets(lane, aggregate, &store).await?;
    lane.target.batch_execute(&format!("{}; COMMIT", Entry::Aggregate(aggregate.name.clone()).insert(""))).await?;
    Ok(Some(copied))
}

pub fn refresh(aggregate: &Aggregate) -> String {
    format!("CALL refresh_continuous_aggregate({}, NULL, NULL)", literal(&aggregate.name))
}

async fn copy_old_buckets(lane: &Lane, aggregate: &Aggregate, store: &str) -> Result<u64, Error> {
    let Aggregate { name, columns, bucket_column: Some(bucket), .. } = aggregate else { return Ok(0) };
    let first = first_row(&lane.target, &format!("SELECT min({bucket}) FROM {store}")).await?.concat();
    // The first computed bucket may have lost a part of its rows, so the source's version of it is taken, too.
    let old = if first.is_empty() { "true".to_owned() } else { format!("{bucket} <= {}", literal(&first)) };
    let last = first_row(&lane.source, &format!("SELECT max({bucket}) FROM {name} WHERE {old}")).await?.concat();
    if last.is_empty() {
        return Ok(0);
    }
    lane.target.batch_execute(&format!("DELETE FROM {store} WHERE {bucket} <= {}", literal(&last))).await?;
    let query = format!("SELECT {columns} FROM {name} WHERE {old}");
    pipe(lane, &query, &format!("{store} ({columns})"), &ProgressBar::hidden()).await
}
