//! Restores the chunks that have no live replica, and puts them into their tables, which stay in use (R81).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_cluster::data::is_dead;
use meridian_proto::catalog::{CatalogObject, Chunk, Table, TableKind, filled_column_setting};
use meridian_proto::chosen_slots::HiddenKey;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DATA_CORRUPTED, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_OBJECT};
use meridian_proto::transfer::{CounterFloors, TransferKind};
use meridian_proto::wire::StaleChunk;
use meridian_proto::{ChunkId, ColumnId, Rejection, SchemaVersion, TableId, TimeUs};
use tracing::warn;

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::load::{RestoreOutcome, RestorePlan};
use crate::row_names::RowNames;
use crate::runner::{BackupRunner, deadline, format_time, is_damage, with_hint};

const BY_HAND_HINT: &str = "Restore that table under a new name, drop its lost chunks, and insert their rows.";
const OLD_TYPE_HINT: &str =
    "Restore its database under a new name, drop the lost chunks, and copy their rows from there.";
const GATHERED_HINT: &str =
    "Drop its lost chunks. If a period then lacks its rows, restore that table under a new name, and insert them.";
const GIVE_UP_HINT: &str = "With skip_damaged => true, or --skip-damaged, those rows are given up.";

/// A source, with the lost chunks of which no other source has newer rows.
struct ChunkSource {
    source: RestoreSource,
    /// The time of each such chunk's rows.
    times: BTreeMap<ChunkId, TimeUs>,
    /// Those chunks, and the ones that no source has.
    chunks: Vec<Arc<Chunk>>,
}

impl BackupRunner {
    /// Returns the number of chunks that were lost with the outcome; `None` if there were none.
    pub async fn restore_lost_chunks(&self, skips_damaged: bool) -> Result<Option<(usize, RestoreOutcome)>, Rejection> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        view.cluster_version().require(ClusterVersion::THIRD, "restore_lost_chunks")?;
        let mut lost = lost_chunks(&view);
        if !skips_damaged {
            check_no_lagging_replica(&view, &lost)?;
        }

        let count = lost.len();
        let mut point = RecoveryTarget { cluster: Some(self.cluster_id().await?), ..Default::default() };
        let mut total: Option<RestoreOutcome> = None;
        while !lost.is_empty() {
            let attempt = |attempts| self.try_restore_chunks(&view, &lost, &point, attempts);
            let restored = RestoreAttempts::run(attempt).await;
            let (replaced, mut outcome) = match restored {
                // A skipped chunk is gone for good, so an earlier backup must have its chance first.
                Err(error) if is_damage(&error) && skips_damaged && !point.skips_damaged => {
                    point.skips_damaged = true;
                    continue;
                }
                restored => restored?,
            };

            lost.retain(|chunk| !replaced.contains(&chunk.id));
            if let Some(earlier) = total.take() {
                outcome.bytes += earlier.bytes;
                outcome.notices.extend(earlier.notices);
                outcome.warnings.extend(earlier.warnings);
            }
            total = Some(outcome);
        }
        Ok(total.map(|outcome| (count, outcome)))
    }

    /// Restores the chunks of one source, and returns their ids.
    async fn try_restore_chunks(
        &self,
        view: &CatalogView,
        lost: &[Arc<Chunk>],
        point: &RecoveryTarget,
        attempts: RestoreAttempts,
    ) -> Result<(BTreeSet<ChunkId>, RestoreOutcome), Rejection> {
        let ChunkSource { source, times, chunks } = self.choose_chunk_source(lost, point, &attempts).await?;
        let mut tables_by_time = BTreeMap::<TimeUs, BTreeSet<TableId>>::new();
        for chunk in &chunks {
            if let Some(time) = times.get(&chunk.id) {
                tables_by_time.entry(*time).or_default().insert(chunk.table);
            }
        }

        let mut unchecked = Vec::new();
        for (time, table_ids) in &tables_by_time {
            // The catalog of a source may be newer than its rows of a lost chunk.
            let earlier = if *time < source.cut.time { self.source_at(point, *time).await } else { None };
            if *time < source.cut.time && earlier.is_none() {
                let time = format_time(*time);
                unchecked.push(format!("the rows of {time} were not checked against later keys and constraints"));
            }
            let of_rows = earlier.as_ref().unwrap_or(&source);
            check_tables(view, of_rows, table_ids)?;
            for chunk in chunks.iter().filter(|chunk| times.get(&chunk.id) == Some(time)) {
                check_not_gathered(view, of_rows, chunk)?;
            }
        }

        let table_ids: BTreeSet<TableId> = tables_by_time.into_values().flatten().collect();
        let ids: BTreeSet<ChunkId> = chunks.iter().map(|chunk| chunk.id).collect();
        let mut hasher = DefaultHasher::new();
        ids.hash(&mut hasher);
        let target = format!("chunks {:x}", hasher.finish());
        let resumption = self.resumption(&source, source.cut, &target, table_ids.len() as u32).await?;

        let mut tables = BTreeMap::new();
        for (id, oid) in table_ids.into_iter().zip(resumption.first_oid..) {
            let table = view.table(id).expect("the view has the tables of its chunks");
            tables.insert(id, private_copy(table, TableId(oid)));
        }

        let plan = RestorePlan {
            kind: TransferKind::ChunkRestore,
            time_entry: source.cut,
            floors: CounterFloors::default(),
            tables,
            lost: ids.clone(),
            objects: Vec::new(),
            notices: Vec::new(),
            rewind: None,
            resumption: Some(resumption),
            skips_damaged: point.skips_damaged,
        };
        let mut outcome = self.load(source, plan).await?;
        outcome.warnings.extend(unchecked);

        let names = RowNames::of_view(view);
        for chunk in &chunks {
            let rows = names.describe(chunk);
            let warning = match times.get(&chunk.id) {
                Some(time) => format!("the commits after {} to {rows} are gone", format_time(*time)),
                None => format!("{rows} are gone, since no backup or step has them"),
            };
            warn!("{warning}");
            outcome.warnings.push(warning);
        }
        outcome.as_of = times.values().copied().max().unwrap_or(outcome.as_of);
        Ok((ids, outcome))
    }

    /// The newest state need not have the newest rows of a lost chunk. So each backup is rolled forward, back to the
    /// last one from before the loss.
    async fn choose_chunk_source(
        &self,
        lost: &[Arc<Chunk>],
        point: &RecoveryTarget,
        attempts: &RestoreAttempts,
    ) -> Result<ChunkSource, Rejection> {
        let ids: BTreeSet<ChunkId> = lost.iter().map(|chunk| chunk.id).collect();
        let (listed, positions) = self.candidates(point, point.cluster, attempts).await?;
        let mut sources: Vec<RestoreSource> = Vec::new();
        // The time of each chunk's newest rows, with the position of their source.
        let mut newest = BTreeMap::<ChunkId, (TimeUs, usize)>::new();
        let mut last_stale: Vec<StaleChunk> = Vec::new();
        for position in positions {
            let backup = &listed.backups[position].1;
            let mut stale: Vec<StaleChunk> = backup.descriptor.stale.clone();
            stale.retain(|stale| !stale.is_in_doubt && ids.contains(&ChunkId(stale.chunk)));
            if backup.step().is_none() && stale.len() == ids.len() && stale == last_stale {
                continue;
            }

            let named = RecoveryTarget { backup: Some(backup.name()), ..point.clone() };
            let mut states = self.sources(named, point.cluster, attempts).await?;
            states.roll_forward()?;
            let Some(source) = states.next().await? else { continue };
            let mut is_needed = sources.is_empty();
            for (id, time) in stored_times(&source) {
                if ids.contains(&id) && newest.get(&id).is_none_or(|(known, _)| *known < time) {
                    newest.insert(id, (time, sources.len()));
                    is_needed = true;
                }
            }
            if is_needed {
                sources.push(source);
            }

            // An earlier backup may still lead further if this one is no base for the steps after it.
            if stale.is_empty() && (backup.step().is_some() || !backup.is_partial()) {
                break;
            }
            last_stale = stale;
        }

        if sources.is_empty() {
            return Err(Rejection::catalog(UNDEFINED_OBJECT, "there is no sound backup"));
        }
        let flaw = attempts.flaws().of_backups().next().cloned();
        let flaw = flaw.or_else(|| listed.unreadable.first().map(|(_, rejection)| rejection.to_string()));
        if let Some(flaw) = flaw
            && newest.len() < ids.len()
            && !point.skips_damaged
        {
            let message = format!("no sound backup has all of the lost chunks: {flaw}");
            return Err(with_hint(DATA_CORRUPTED, message, GIVE_UP_HINT.to_owned()));
        }

        let chosen = newest.values().map(|(_, position)| *position).min().unwrap_or(0);
        let mut times = BTreeMap::new();
        let mut chunks = Vec::new();
        for chunk in lost {
            if let Some((time, position)) = newest.get(&chunk.id) {
                if *position != chosen {
                    continue;
                }
                times.insert(chunk.id, *time);
            }
            chunks.push(Arc::clone(chunk));
        }
        Ok(ChunkSource { source: sources.swap_remove(chosen), times, chunks })
    }

    /// The backup or step of this time, if it can still be read.
    async fn source_at(&self, point: &RecoveryTarget, time: TimeUs) -> Option<RestoreSource> {
        let attempts = RestoreAttempts::default();
        let target = RecoveryTarget { as_of: Some(time), ..point.clone() };
        let mut states = self.sources(target, point.cluster, &attempts).await.ok()?;
        loop {
            let source = states.next().await.ok()??;
            if source.cut.time <= time {
                return Some(source);
            }
        }
    }
}

/// A replica that is out of sync may still be newer than every backup, and would be dropped with its chunk.
fn check_no_lagging_replica(view: &CatalogView, lost: &[Arc<Chunk>]) -> Result<(), Rejection> {
    for chunk in lost {
        let live = chunk.lagging.iter().copied().find(|node| !is_dead(view, *node));
        if let Some(node) = live.and_then(|node| view.node(node)) {
            let rows = RowNames::of_view(view).describe(chunk);
            let message = format!("data node {} has a replica of {rows} that is out of sync", node.name);
            return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, GIVE_UP_HINT.to_owned()));
        }
    }
    Ok(())
}

/// Rejects the tables that have changed so that the rows which they had in `source` may not fit.
fn check_tables(view: &CatalogView, source: &RestoreSource, ids: &BTreeSet<TableId>) -> Result<(), Rejection> {
    for archived in source.tables().filter(|table| ids.contains(&table.id)) {
        let table = view.table(archived.id).expect("the view has the tables of its chunks");
        check_columns(view, table, archived)?;
        check_types(view, source, table, archived)?;

        for constraint in &table.constraints {
            let limits_rows = matches!(constraint.kind, ConstraintKind::Key(_) | ConstraintKind::Check(_));
            if limits_rows && archived.constraints.iter().all(|earlier| earlier.oid != constraint.oid) {
                let message = format!("\"{}\" was added to \"{}\" after its backup", constraint.name, table.name);
                return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, BY_HAND_HINT.to_owned()));
            }
        }
    }
    Ok(())
}

/// Rejects a chunk whose rows have since been moved into one slot of their period (R68). They would be there twice.
fn check_not_gathered(view: &CatalogView, source: &RestoreSource, chunk: &Chunk) -> Result<(), Rejection> {
    let table = view.table(chunk.table).expect("the view has the tables of its chunks");
    let is_divided = |table: &Table| table.hidden_key_at(chunk.range.start).is_some_and(HiddenKey::divides);
    if !is_divided(table) && source.tables().find(|archived| archived.id == table.id).is_some_and(is_divided) {
        let message = format!("the rows of \"{}\" were moved to other chunks after its backup", table.name);
        return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, GATHERED_HINT.to_owned()));
    }
    Ok(())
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
            return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, BY_HAND_HINT.to_owned()));
        }
    }
    Ok(())
}

/// Rejects a table with a column whose type may no longer take the stored values.
fn check_types(view: &CatalogView, source: &RestoreSource, table: &Table, archived: &Table) -> Result<(), Rejection> {
    for column in &table.schema.columns {
        let has_values = archived.schema.column(column.id).is_some() || column.missing.is_some();
        if has_values && let Some(narrowed) = narrowed_type(view, source, column) {
            let (name, table) = (&narrowed.name, &table.name);
            let message = format!("type \"{name}\" of a column of \"{table}\" was changed after its backup");
            return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, OLD_TYPE_HINT.to_owned()));
        }
    }
    Ok(())
}

/// The column's type, or one within it, that has a renamed label or a further constraint since `source`.
fn narrowed_type<'a>(view: &'a CatalogView, source: &RestoreSource, column: &Column) -> Option<&'a SchemaObject> {
    let oid = column.user_type()?;
    let now: &SchemaObject = view.objects().find(|object| object.oid == oid)?;
    let archived = source.objects().find(|object| object.oid == oid);
    let is_narrowed = match (&now.kind, archived.map(|archived| &archived.kind)) {
        // Rows hold labels as text. Two labels that have swapped their names show only in the order.
        (ObjectKind::Enum(labels), Some(ObjectKind::Enum(earlier))) => {
            labels.iter().filter(|&label| earlier.contains(label)).ne(earlier)
        }
        (ObjectKind::Domain(domain), Some(ObjectKind::Domain(earlier))) => {
            (domain.value.not_null && !earlier.value.not_null)
                || domain.checks.iter().any(|check| earlier.checks.iter().all(|other| other.kind != check.kind))
        }
        _ => false,
    };
    if is_narrowed { Some(now) } else { now.parts().iter().find_map(|part| narrowed_type(view, source, part)) }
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
