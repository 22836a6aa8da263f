//! Restores the chunks that have no live replica, and puts them into their tables, which stay in use (R81).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_cluster::data::is_dead;
use meridian_proto::catalog::{CatalogObject, Chunk, Table, TableKind, filled_column_setting};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::transfer::{CounterFloors, TransferKind};
use meridian_proto::{ChunkId, ColumnId, Rejection, SchemaVersion, TableId, TimeUs};
use tracing::warn;

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::load::{RestoreOutcome, RestorePlan};
use crate::row_names::RowNames;
use crate::runner::{BackupRunner, deadline, format_time, with_hint};

impl BackupRunner {
    /// Returns the number of chunks that were lost with the outcome; `None` if there were none.
    pub async fn restore_lost_chunks(&self, skips_damaged: bool) -> Result<Option<(usize, RestoreOutcome)>, Rejection> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        view.cluster_version().require(ClusterVersion::THIRD, "restore_lost_chunks")?;
        let lost = lost_chunks(&view);
        if lost.is_empty() {
            return Ok(None);
        }

        let point = RecoveryTarget { cluster: Some(self.cluster_id().await?), skips_damaged, ..Default::default() };
        let outcome = RestoreAttempts::run(|attempts| self.try_restore_chunks(&view, &lost, &point, attempts)).await?;
        Ok(Some((lost.len(), outcome)))
    }

    async fn try_restore_chunks(
        &self,
        view: &CatalogView,
        lost: &[Arc<Chunk>],
        point: &RecoveryTarget,
        attempts: RestoreAttempts,
    ) -> Result<RestoreOutcome, Rejection> {
        let mut sources = self.sources(point.clone(), point.cluster, &attempts).await?;
        let source = sources.next().await?.ok_or_else(|| Rejection::Protocol("a restore has no source".to_owned()))?;
        let times = stored_times(&source);
        let stored = lost.iter().filter(|chunk| times.contains_key(&chunk.id));
        let table_ids: BTreeSet<TableId> = stored.map(|chunk| chunk.table).collect();

        let ids: BTreeSet<ChunkId> = lost.iter().map(|chunk| chunk.id).collect();
        let mut hasher = DefaultHasher::new();
        ids.hash(&mut hasher);
        let target = format!("chunks {:x}", hasher.finish());
        let resumption = self.resumption(&source, source.cut, &target, table_ids.len() as u32).await?;

        let mut tables = BTreeMap::new();
        let archived: Vec<&Table> = source.tables().filter(|table| table_ids.contains(&table.id)).collect();
        for (archived, oid) in archived.into_iter().zip(resumption.first_oid..) {
            let table = view.table(archived.id).expect("the view has the tables of its chunks");
            check_columns(view, table, archived)?;
            tables.insert(table.id, private_copy(table, TableId(oid)));
        }

        let plan = RestorePlan {
            kind: TransferKind::ChunkRestore,
            time_entry: source.cut,
            floors: CounterFloors::default(),
            tables,
            lost: ids,
            objects: Vec::new(),
            notices: Vec::new(),
            rewind: None,
            resumption: Some(resumption),
            skips_damaged: point.skips_damaged,
        };
        let mut outcome = self.load(source, plan).await?;

        let names = RowNames::of_view(view);
        for chunk in lost {
            let rows = names.describe(chunk);
            let warning = match times.get(&chunk.id) {
                Some(time) => format!("the commits after {} to {rows} are gone", format_time(*time)),
                None => format!("{rows} are gone, since no backup or step has them"),
            };
            warn!("{warning}");
            outcome.warnings.push(warning);
        }
        outcome.as_of = lost.iter().filter_map(|chunk| times.get(&chunk.id)).copied().max().unwrap_or(outcome.as_of);
        Ok(outcome)
    }
}

/// The chunks of lasting tables whose in-sync replicas are all dead, by table and slot.
fn lost_chunks(view: &CatalogView) -> Vec<Arc<Chunk>> {
    let lasting = view.tables().filter(|table| pending_ddl_of(&table.namespace).is_none());
    let chunks = lasting.flat_map(|table| view.chunks_of(table.id));
    chunks.filter(|chunk| chunk.in_sync.iter().all(|node| is_dead(view, *node))).cloned().collect()
}

/// The time of each chunk's rows in a source, unless it has none.
fn stored_times(source: &RestoreSource) -> HashMap<ChunkId, TimeUs> {
    let mut times = HashMap::new();
    for object in &source.catalog {
        if let CatalogObject::Chunk(chunk) = object {
            times.insert(chunk.id, source.cut.time);
        }
    }
    for stale in source.stale.iter().filter(|stale| !stale.is_in_doubt) {
        if stale.time == 0 {
            times.remove(&ChunkId(stale.chunk));
        } else {
            times.insert(ChunkId(stale.chunk), TimeUs(stale.time));
        }
    }
    times
}

/// Rejects a table with a column that has got its values row by row since the rows were stored.
fn check_columns(view: &CatalogView, table: &Table, archived: &Table) -> Result<(), Rejection> {
    let last_filled = view.setting(&filled_column_setting(table.id)).and_then(|id| id.parse().ok()).map(ColumnId);
    for column in &table.schema.columns {
        let fits = match archived.schema.column(column.id) {
            Some(earlier) => earlier.not_null || !column.not_null,
            None => Some(column.id) > last_filled && (column.missing.is_some() || !column.not_null),
        };
        if !fits {
            let (column, table) = (&column.name, &table.name);
            let message = format!("column \"{column}\" of \"{table}\" was filled or made NOT NULL after its backup");
            let hint = "Restore that table under a new name, drop its lost chunks, and insert their rows.".to_owned();
            return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, hint));
        }
    }
    Ok(())
}

/// The table in which the chunks are loaded. Its schema version starts low, so the real table's seldom has to rise.
fn private_copy(table: &Table, id: TableId) -> Table {
    let mut copy = Table { id, in_sync_min: 1, row_security: Default::default(), ..table.clone() };
    copy.schema.version = SchemaVersion(1);
    if let TableKind::Hypertable(hypertable) = &mut copy.kind {
        hypertable.id = 0;
    }
    copy
}
