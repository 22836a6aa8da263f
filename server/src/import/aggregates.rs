//! Fills continuous aggregates. Their stored rows are copied and checked like those of a table, since the raw rows of
//! old buckets may be gone. Each then gets the source's watermark, and its stale times.

use meridian_proto::continuous::TimeSet;
use meridian_proto::time::{TimeRange, TimeUs};
use serde_json::json;
use tokio_postgres::{Client, Error};

use super::connection::{FailureContext, first_row, literal};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::{ImportAggregate, ImportTable};
use super::rows::{CopyLane, RowCopier};
use super::schema;
use super::steps::ImportStep;
use crate::failure::CommandFailure;

/// TimescaleDB's lists of stale times: a table, its column for an aggregate's id, and the first and last stale time.
const LOGS: [(&str, &str, &str); 3] = [
    ("materialization_invalidation_log", "materialization_id", "lowest_modified_value, greatest_modified_value"),
    ("materialization_ranges", "materialization_id", "lowest_modified_value, greatest_modified_value"),
    ("jobs_refresh_ranges", "materialization_id", "start_range, end_range"),
];
/// TimescaleDB writes open ends as its least and greatest timestamps, or as values beyond them.
const FINITE_US: std::ops::Range<i64> = -210_866_803_199_999_999..9_000_000_000_000_000_000;

/// The hypertable in which the target stores an aggregate.
struct Store {
    name: String,
    bucket: String,
}

/// Returns one sentence for each aggregate that lacks rows of the source.
pub async fn fill(
    copier: &RowCopier<'_>,
    ledger: &ImportLedger,
    aggregates: &[ImportAggregate],
) -> Result<Vec<String>, CommandFailure> {
    let (lane, mut tables, mut stores) = (&copier.lanes[0], Vec::new(), Vec::new());
    let is_due = |aggregate: &ImportAggregate| !ledger.has(&LedgerKey::Aggregate(aggregate.name.clone()));
    for aggregate in aggregates {
        let store = store_of(&lane.target, aggregate).await?;
        if is_due(aggregate) {
            tables.push(prepare(&lane.target, ledger, aggregate, store.as_ref()).await?);
        }
        stores.push(store);
    }
    if !tables.is_empty() {
        copier.transfer(ledger, &tables).await?;
    }
    let mut lacks = Vec::new();
    for (aggregate @ ImportAggregate { name, spare, .. }, store) in aggregates.iter().zip(&stores) {
        let Some(store) = store else {
            lacks.push(format!("{name} is missing; its rows are in {spare}. Create it, and use --aggregate {name}"));
            continue;
        };
        if is_due(aggregate) {
            complete(lane, aggregate).await.tried(&format!("fill {name}"))?;
        }
        if aggregate.has_summaries {
            let counts = format!("SELECT count(*), (SELECT count(*) FROM {spare}) FROM {}", store.name);
            if let [computed, stored] = first_row(&lane.target, &counts).await.tried("count buckets")?.as_slice()
                && computed.parse::<u64>().ok() < stored.parse().ok()
            {
                lacks.push(format!("{name} has {computed} of its {stored} rows; all of them are in {spare}"));
            }
        }
    }
    Ok(lacks)
}

/// Copies the rows of the aggregates that the target has, so that [`fill`] need only copy their changes.
pub async fn copy_stored_rows(
    copier: &RowCopier<'_>,
    ledger: &ImportLedger,
    aggregates: &[ImportAggregate],
) -> Result<(), CommandFailure> {
    let target = &copier.lanes[0].target;
    let mut tables = Vec::new();
    for aggregate in aggregates.iter().filter(|aggregate| !ledger.has(&LedgerKey::Aggregate(aggregate.name.clone()))) {
        if let Some(store) = store_of(target, aggregate).await? {
            tables.push(prepare(target, ledger, aggregate, Some(&store)).await?);
        }
    }
    if tables.is_empty() { Ok(()) } else { copier.transfer(ledger, &tables).await }
}

/// The table into which [`fill`] has copied an aggregate's rows, and its column for the bucket.
pub async fn filled_table(
    target: &Client,
    aggregate: &ImportAggregate,
) -> Result<Option<(ImportTable, String)>, CommandFailure> {
    let Some(store) = store_of(target, aggregate).await? else { return Ok(None) };
    if aggregate.has_summaries {
        return Ok(Some((aggregate.rows_into(&aggregate.spare, &aggregate.bucket), aggregate.bucket.clone())));
    }
    Ok(Some((aggregate.rows_into(&store.name, &store.bucket), store.bucket)))
}

/// Whether the target has an aggregate of this name.
pub async fn exists(target: &Client, aggregate: &ImportAggregate) -> Result<bool, CommandFailure> {
    Ok(store_of(target, aggregate).await?.is_some())
}

/// Rejects a run for this aggregate alone before it has changed anything.
pub async fn check_takes_rows(target: &Client, aggregate: &ImportAggregate) -> Result<(), CommandFailure> {
    let name = &aggregate.name;
    if aggregate.has_summaries {
        return Err(CommandFailure::usage(format!(
            "--aggregate: {name} stores summaries of the toolkit; refresh it instead"
        )));
    }
    let missing = || CommandFailure::usage(format!("--aggregate: create {name} in the target first, WITH NO DATA"));
    let store = store_of(target, aggregate).await?.ok_or_else(missing)?;
    if ImportLedger::is_begun(target).await? { Ok(()) } else { check_empty(target, aggregate, &store.name).await }
}

/// `None` if the target has no such aggregate.
async fn store_of(target: &Client, aggregate: &ImportAggregate) -> Result<Option<Store>, CommandFailure> {
    let query = format!(
        "SELECT format('%I.%I', d.hypertable_schema, d.hypertable_name), quote_ident(column_name)
         FROM timescaledb_information.continuous_aggregates JOIN timescaledb_information.dimensions d
           ON d.hypertable_schema = materialization_hypertable_schema
          AND d.hypertable_name = materialization_hypertable_name
         WHERE dimension_number = 1 AND {}",
        aggregate.listed
    );
    let row = first_row(target, &query).await.tried("read the target's aggregates")?;
    Ok(<[String; 2]>::try_from(row).ok().map(|[name, bucket]| Store { name, bucket }))
}

/// The table that takes an aggregate's rows: its store if that can read them, or else its spare table.
async fn prepare(
    target: &Client,
    ledger: &ImportLedger,
    aggregate: &ImportAggregate,
    store: Option<&Store>,
) -> Result<ImportTable, CommandFailure> {
    let Some(Store { name, bucket }) = store.filter(|_| !aggregate.has_summaries) else {
        let statement = format!("CREATE TABLE {} ({})", aggregate.spare, aggregate.spare_columns);
        schema::apply(target, ledger, [&ImportStep::required(statement)]).await?;
        return Ok(aggregate.rows_into(&aggregate.spare, &aggregate.bucket));
    };
    let claim = LedgerKey::Table(name.clone());
    if !ledger.has(&claim) {
        check_empty(target, aggregate, name).await?;
        target.batch_execute(&claim.insert("")).await.tried("record the progress")?;
    }
    Ok(aggregate.rows_into(name, bucket))
}

async fn check_empty(target: &Client, aggregate: &ImportAggregate, store: &str) -> Result<(), CommandFailure> {
    if first_row(target, &format!("SELECT 1 FROM {store} LIMIT 1")).await.tried("read the target")?.is_empty() {
        return Ok(());
    }
    Err(CommandFailure::failed(format!("the target's {} already has rows; TRUNCATE it", aggregate.name)))
}

/// Tells the target how current the copied rows are, or computes the rows that could not be copied.
async fn complete(lane: &CopyLane, aggregate: &ImportAggregate) -> Result<(), Error> {
    if !aggregate.has_summaries {
        let stale = stale_times(&lane.source, aggregate).await?;
        restore_state(&lane.target, aggregate, &stale).await?;
    } else if let Some(end) = &aggregate.refreshed_before {
        let name = literal(&aggregate.name);
        lane.target
            .batch_execute(&format!("CALL pg_catalog.refresh_continuous_aggregate({name}, NULL, {end})"))
            .await?;
    }
    lane.target.batch_execute(&LedgerKey::Aggregate(aggregate.name.clone()).insert("")).await
}

/// Gives the target's aggregate the source's watermark, and these stale times.
pub async fn restore_state(target: &Client, aggregate: &ImportAggregate, stale: &TimeSet) -> Result<(), Error> {
    let name = literal(&aggregate.name);
    let watermark = time_of(aggregate.watermark, aggregate).0;
    let stale = json!(stale.ranges().map(|range| [range.start.0, range.end.0]).collect::<Vec<_>>());
    let arguments = format!("{name}, '{watermark}', '{stale}', {}", aggregate.is_tracked);
    target.batch_execute(&format!("CALL pg_catalog.restore_continuous_aggregate({arguments})")).await
}

pub async fn stale_times(source: &Client, aggregate: &ImportAggregate) -> Result<TimeSet, Error> {
    let ImportAggregate { id, raw_id, watermark, .. } = aggregate;
    let mut query = format!("SELECT '{watermark}'::int8, {}", i64::MAX);
    if aggregate.is_tracked {
        // Writes from the threshold on are in no log.
        query = format!(
            "SELECT coalesce(min(watermark), '{}'), {}
             FROM _timescaledb_catalog.continuous_aggs_invalidation_threshold WHERE hypertable_id = {raw_id}
             UNION SELECT lowest_modified_value, greatest_modified_value
             FROM _timescaledb_catalog.continuous_aggs_hypertable_invalidation_log WHERE hypertable_id = {raw_id}",
            i64::MIN,
            i64::MAX
        );
        for (log, key, ends) in LOGS {
            let log = format!("_timescaledb_catalog.continuous_aggs_{log}");
            if first_row(source, &format!("SELECT to_regclass('{log}') IS NOT NULL")).await? == ["t"] {
                query += &format!(" UNION SELECT {ends} FROM {log} WHERE {key} = {id}");
            }
        }
    }
    let range = |first, last: i64| TimeRange {
        start: time_of(first, aggregate),
        end: time_of(last.saturating_add(1), aggregate),
    };
    Ok(source.query(&query, &[]).await?.iter().map(|row| range(row.get(0), row.get(1))).collect::<TimeSet>().bounded())
}

fn time_of(value: i64, aggregate: &ImportAggregate) -> TimeUs {
    match value {
        _ if aggregate.is_integer || FINITE_US.contains(&value) => TimeUs(value),
        ..0 => TimeUs::NEG_INFINITY,
        _ => TimeUs::INFINITY,
    }
}
