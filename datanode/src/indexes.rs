//! Tells the shards which keys and indexes the catalog's tables have, and the cluster's version. Every replica builds
//! its own indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::{CatalogView, CatalogWatch};
use meridian_engine::{IndexedColumns, SeriesColumns, Shard};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{SqlType, TableId};

use crate::bridge::{ShardHandle, ShardLane};

/// Passes changes of indexes and of the version on, for as long as the node runs.
pub async fn follow(catalog: &CatalogWatch, shards: &[ShardHandle<Shard>]) {
    let (mut views, mut older) = (catalog.subscribe(), Arc::<CatalogView>::default());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let changed = Arc::new(changes(&view, &older));
        let version = view.cluster_version();
        if !changed.is_empty() || version != older.cluster_version() {
            for shard in shards {
                let changed = Arc::clone(&changed);
                let set = move |shard: Shard| async move {
                    shard.set_cluster_version(version);
                    shard.set_indexes(&changed);
                    Ok(())
                };
                // The call fails only for a shard that has stopped.
                let _ = shard.call(ShardLane::Control, set).await;
            }
        }
        for (table, indexes) in changed.iter() {
            tracing::debug!(%table, has_series = indexes.series.is_some(), "passed a table's indexes to the shards");
        }

        older = view;
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// The tables whose indexes differ between two views. A dropped table has none.
fn changes(view: &CatalogView, older: &CatalogView) -> BTreeMap<TableId, IndexedColumns> {
    if view.has_definitions_of(older) {
        return BTreeMap::new();
    }
    let change = |id: TableId| {
        let [now, before] = [view, older].map(|view| view.table(id));
        if now.zip(before).is_some_and(|(now, before)| Arc::ptr_eq(now, before)) {
            return None;
        }
        let [now, before] = [now, before].map(|table| table.map_or_default(|table| indexes_of(table)));
        (now != before).then_some((id, now))
    };
    let dropped = older.tables().filter(|table| view.table(table.id).is_none());
    view.tables().chain(dropped).filter_map(|table| change(table.id)).collect()
}

fn indexes_of(table: &Table) -> IndexedColumns {
    let is_looked_up = |constraint: &&Constraint| !matches!(constraint.kind, ConstraintKind::Check(_));
    let mut columns: Vec<_> =
        table.constraints.iter().filter(is_looked_up).flat_map(|constraint| constraint.columns.clone()).collect();
    columns.sort_unstable();
    columns.dedup();
    let key = table.primary_key().filter(|_| table.hypertable().is_none());
    IndexedColumns { key: key.map_or_default(|key| key.columns.clone()), columns, series: series_of(table) }
}

fn series_of(table: &Table) -> Option<SeriesColumns> {
    let hypertable = table.hypertable()?;
    let layout = hypertable.series.as_ref()?;
    let is_date = table.schema.column(hypertable.time_column)?.sql_type == SqlType::Date;
    let since = if is_date { layout.since.0.div_euclid(US_PER_DAY) } else { layout.since.0 };
    Some(SeriesColumns { columns: layout.columns.clone(), since })
}
