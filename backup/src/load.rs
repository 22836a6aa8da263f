//! Fills new tables from a backup, unseen, and then publishes them in one entry of the catalog (R37).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_cluster::data::is_dead;
use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::catalog::{CatalogObject, Chunk, ChunkCell, Table};
use meridian_proto::command::CommandReply;
use meridian_proto::continuous::{ContinuousView, RefreshState};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{DATA_CORRUPTED, DISK_FULL, READ_ONLY_SQL_TRANSACTION};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::transfer::{CounterFloors, ResumeKey, TransferKind, TransferStep};
use meridian_proto::wire::ChunkImage;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId, TimeUs, Ts, WIRE_VERSION, wire};
use meridian_store::{UrlSetting, objects_of};
use tracing::{info, warn};

use crate::choose::RestoreSource;
use crate::damage::DamagedChunks;
use crate::lease::TransferLease;
use crate::roll_forward::RollForward;
use crate::row_names::RowNames;
use crate::runner::{BackupRunner, with_hint};
use crate::spread::{ChunkDispatcher, ChunkWork, ChunkWorkRequest};

/// Chunks that one entry of the catalog creates.
const ENTRY_CHUNKS_MAX: usize = 4096;
const SKIP_HINT: &str = "skip_damaged => true, or --skip-damaged, restores all other chunks.";

#[derive(Clone, Debug)]
pub struct RestoreOutcome {
    /// Name of the backup.
    pub backup: String,
    /// Number of archived steps after it.
    pub steps: usize,
    /// Time of the restored state.
    pub as_of: TimeUs,
    pub tables: usize,
    pub bytes: u64,
    /// Differences from the backup that the user must know.
    pub notices: Vec<String>,
    /// The rows and the commits that the restored state lacks, and the flaws of the store.
    pub warnings: Vec<String>,
}

/// Fits an aggregate's refresh state to rows that were loaded up to an earlier timestamp. Only the planner reads them.
pub type RewindProgress =
    for<'a> fn(&'a Cluster, &'a ContinuousView, Ts) -> BoxFuture<'a, Result<RefreshState, Rejection>>;

/// The objects that a restore creates.
pub(crate) struct RestorePlan {
    pub kind: TransferKind,
    pub time_entry: TimeIndexEntry,
    pub floors: CounterFloors,
    /// The new tables, by their ids in the backup.
    pub tables: BTreeMap<TableId, Table>,
    /// In a restore of chunks, the lost ones whose places the loaded chunks take. No other chunk is loaded then.
    pub lost: BTreeSet<ChunkId>,
    pub objects: Vec<CatalogObject>,
    pub notices: Vec<String>,
    /// `None` if the refresh state of all aggregates fits the time index entry.
    pub rewind: Option<RewindProgress>,
    /// `None` if no later restore may continue this one.
    pub resumption: Option<ResumeKey>,
    pub skips_damaged: bool,
}

/// A chunk as the backup has it.
type StoredChunk<'a> = (&'a Chunk, &'a ChunkImage);

struct ChunkLoads<'a> {
    source: &'a RestoreSource,
    names: RowNames<'a>,
    snapshot: Ts,
    /// By the ids of the new chunks.
    chunks: BTreeMap<ChunkId, StoredChunk<'a>>,
    skips_damaged: bool,
    flaws: DamagedChunks<'a>,
}

impl BackupRunner {
    pub(crate) async fn load(&self, mut source: RestoreSource, plan: RestorePlan) -> Result<RestoreOutcome, Rejection> {
        if self.cluster.catalog.current().is_standby() {
            return Err(Rejection::catalog(READ_ONLY_SQL_TRANSACTION, "cannot restore during recovery"));
        }
        source.read_chunk_backups().await?;
        let source = &source;
        let (name, version) = (source.backup.name(), self.cluster.catalog.current().cluster_version());
        if !source.steps.is_empty() {
            version.require(ClusterVersion::SECOND, "a restore from the archive")?;
        }
        if plan.skips_damaged {
            version.require(ClusterVersion::SECOND, "skip_damaged")?;
        }
        if source.backup.descriptor.contents.as_ref().is_some_and(|contents| contents.key_id != 0) {
            version.require(ClusterVersion::SECOND, "an encrypted backup")?;
        }
        if let Some(failed) = source.attempts.replace_pending_ddl(None) {
            self.discard(failed).await?;
        }
        let floors = CounterFloors { timestamp: plan.time_entry.snapshot, ..plan.floors };
        let resumption = plan.resumption.clone().filter(|_| self.resumes());
        let is_resumable = resumption.is_some();
        let lease = self.lease(plan.kind, source.backup.number(), &name, floors, resumption).await?;
        if is_resumable {
            source.attempts.replace_pending_ddl(Some(lease.pending_ddl()));
        }
        let restored = self.load_under(&lease, source, plan).await;
        // A full disk must not stay full for a restore that does not fit on it.
        if is_resumable
            && restored.as_ref().is_err_and(|rejection| rejection.sqlstate() == DISK_FULL)
            && let Err(error) = lease.step(TransferStep::Discard).await
        {
            warn!(%error, "could not free the chunks of a failed restore");
        }
        lease.end().await;
        restored.iter().flat_map(|done| &done.warnings).for_each(|warning| warn!("{warning}"));
        restored.inspect(|done| info!(task = "restore", backup = name, tables = done.tables, "restored a backup"))
    }

    async fn load_under(
        &self,
        lease: &TransferLease,
        source: &RestoreSource,
        mut plan: RestorePlan,
    ) -> Result<RestoreOutcome, Rejection> {
        let chunks: Vec<_> = source.chunks().filter(|(chunk, _)| plan.has(chunk)).collect();
        let names = source.row_names();
        let flaws = source.listed_flaws(&chunks).await?;
        if !plan.skips_damaged {
            check_sound(source, &names, &chunks, &flaws).await?;
        }
        let mut warnings = stale_warnings(source, &names, &chunks, &plan);
        self.fit_tables(&mut plan, &chunks);
        let steps = RollForward::read(source, &plan.tables).await?;
        let tables = plan.tables.iter().map(|(id, table)| steps.first_form(*id, table)).collect();
        lease.step(TransferStep::AddTables(tables)).await?;
        self.take_over_chunks(lease, &mut plan).await?;
        let chunks = add_chunks(lease, &plan, &chunks).await?;
        let snapshot = plan.time_entry.snapshot.min(source.backup.cut().snapshot);
        let mut loads = ChunkLoads { source, names, snapshot, chunks, skips_damaged: plan.skips_damaged, flaws };
        let bytes = loads.run(&self.cluster, lease).await?;
        if !steps.is_empty() {
            lease.step(TransferStep::EndResumption).await?;
            steps.run(self, lease, &plan.tables, &loads.by_source_id()).await?;
        }
        self.rewind_aggregates(&mut plan).await?;
        warnings.extend(plan.leave_out(&loads.names, &loads.flaws));
        warnings.extend(source.warnings.iter().cloned());
        plan.notices.extend(source.notices.iter().chain(&source.later_notice).cloned());

        let tables = plan.tables.len();
        if plan.kind == TransferKind::ChunkRestore {
            let loaded = loads.by_source_id();
            let pairs = plan.lost.iter().map(|lost| (*lost, loaded.get(&lost.0).map(|(_, id)| *id))).collect();
            // The emptied tables must not stay behind as an interrupted restore.
            lease.step(TransferStep::EndResumption).await?;
            lease.step(TransferStep::ReplaceChunks(pairs)).await?;
        } else {
            plan.objects.extend(plan.tables.into_values().map(CatalogObject::Table));
            lease.step(TransferStep::Publish(plan.objects)).await?;
        }
        Ok(RestoreOutcome {
            backup: source.backup.name(),
            steps: source.steps.len(),
            as_of: source.within_step.as_ref().map_or(plan.time_entry.time, |(time, _)| *time),
            tables,
            bytes,
            notices: plan.notices,
            warnings,
        })
    }

    /// Keeps the chunks of an interrupted restore, except those on dead nodes.
    async fn take_over_chunks(&self, lease: &TransferLease, plan: &mut RestorePlan) -> Result<(), Rejection> {
        let view = self.cluster.catalog.current();
        let chunks: Vec<_> = plan.tables.values().flat_map(|table| view.chunks_of(table.id)).collect();
        plan.notices.extend((!chunks.is_empty()).then(|| "an interrupted restore was resumed".to_owned()));
        let lost: Vec<_> = chunks.iter().filter(|chunk| is_dead(&view, chunk.primary)).map(|chunk| chunk.id).collect();
        drop_chunks(lease, &lost).await
    }

    async fn rewind_aggregates(&self, plan: &mut RestorePlan) -> Result<(), Rejection> {
        let Some(rewind) = plan.rewind else { return Ok(()) };
        for object in &mut plan.objects {
            if let CatalogObject::Object(object) = object
                && let Some(aggregate) = object.continuous_mut()
            {
                aggregate.refresh_state = rewind(&self.cluster, aggregate, plan.time_entry.snapshot).await?;
            }
        }
        Ok(())
    }

    fn fit_tables(&self, plan: &mut RestorePlan, chunks: &[(&Chunk, &ChunkImage)]) {
        // A file may have a column that was added after the cut. Its id must not be given to another column.
        for (chunk, chunk_backup) in chunks {
            let last = ColumnId(u16::try_from(chunk_backup.last_column).unwrap_or(u16::MAX));
            plan.tables.entry(chunk.table).and_modify(|table| table.last_column = table.last_column.max(last));
        }
        if plan.kind == TransferKind::ChunkRestore {
            return;
        }
        let nodes = u16::try_from(self.cluster.catalog.current().data_nodes().count()).unwrap_or(u16::MAX).max(1);
        for table in plan.tables.values_mut().filter(|table| table.replication_factor > nodes) {
            let wanted = std::mem::replace(&mut table.replication_factor, nodes);
            let name = &table.name;
            plan.notices
                .push(format!("\"{name}\" gets replication factor {nodes}, not {wanted}, for lack of data nodes"));
        }
        for table in plan.tables.values_mut() {
            let replicas = if table.hypertable().is_some() { table.replication_factor } else { nodes };
            if table.in_sync_min > replicas {
                let (wanted, name) = (std::mem::replace(&mut table.in_sync_min, replicas), &table.name);
                plan.notices.push(format!("\"{name}\" gets min_in_sync_replicas {replicas}, not {wanted}"));
            }
        }
    }
}

impl RestorePlan {
    fn has(&self, chunk: &Chunk) -> bool {
        self.tables.contains_key(&chunk.table)
            && (self.kind != TransferKind::ChunkRestore || self.lost.contains(&chunk.id))
    }

    /// Has the next refresh compute the skipped chunks of aggregates again. Returns a warning for each skipped chunk.
    fn leave_out(&mut self, names: &RowNames<'_>, flaws: &DamagedChunks<'_>) -> Vec<String> {
        for object in &mut self.objects {
            if let CatalogObject::Object(object) = object
                && let Some(aggregate) = object.continuous_mut()
            {
                let own = flaws.values().filter(|(chunk, _)| self.tables[&chunk.table].id == aggregate.materialization);
                aggregate.refresh_state.stale =
                    aggregate.refresh_state.stale.with(own.map(|(chunk, _)| chunk.range)).bounded();
            }
        }
        flaws.values().map(|(chunk, flaw)| format!("{} are missing: {flaw}", names.describe(chunk))).collect()
    }
}

/// Fails if the store lacks an object of the chunks, and keeps further attempts from using the backup.
async fn check_sound(
    source: &RestoreSource,
    names: &RowNames<'_>,
    chunks: &[StoredChunk<'_>],
    flaws: &DamagedChunks<'_>,
) -> Result<(), Rejection> {
    let Some((chunk, chunk_backup)) = chunks.iter().find(|(chunk, _)| flaws.contains_key(&chunk.id)) else {
        return Ok(());
    };
    let flaw = format!("{}; this concerns {}", flaws[&chunk.id].1, names.describe(chunk));
    if source.confirm_flaw(chunk_backup).await?.is_some() {
        source.attempts.flaws().note_backup(&source.backup, &flaw);
    }
    let message = format!("backup \"{}\" is damaged: {flaw}", source.backup.name());
    Err(with_hint(DATA_CORRUPTED, message, SKIP_HINT.to_owned()))
}

/// A warning for each chunk that is older than the others. A restore of lost chunks has warnings of its own.
fn stale_warnings(
    source: &RestoreSource,
    names: &RowNames<'_>,
    chunks: &[StoredChunk<'_>],
    plan: &RestorePlan,
) -> Vec<String> {
    if plan.kind == TransferKind::ChunkRestore {
        return Vec::new();
    }
    let stale: HashMap<u64, _> = source.stale.iter().map(|stale| (stale.chunk, stale)).collect();
    chunks.iter().filter_map(|(chunk, _)| Some(names.describe_stale(chunk, stale.get(&chunk.id.0)?))).collect()
}

/// Creates a chunk for each one of the backup, unless an interrupted restore has done so.
async fn add_chunks<'a>(
    lease: &TransferLease,
    plan: &RestorePlan,
    chunks: &[StoredChunk<'a>],
) -> Result<BTreeMap<ChunkId, StoredChunk<'a>>, Rejection> {
    let mut by_new_id = BTreeMap::new();
    for chunks in chunks.chunks(ENTRY_CHUNKS_MAX) {
        let cell = |chunk: &Chunk| ChunkCell {
            table: plan.tables[&chunk.table].id,
            slot: chunk.slot,
            start: chunk.range.start,
        };
        let cells = chunks.iter().map(|(chunk, _)| (cell(chunk), chunk.created)).collect();
        let CommandReply::Chunks(added) = lease.step(TransferStep::AddChunks(cells)).await? else {
            return Err(Rejection::Protocol("the catalog returned no chunks".to_owned()));
        };
        by_new_id.extend(added.into_iter().zip(chunks.iter().copied()));
    }
    Ok(by_new_id)
}

async fn drop_chunks(lease: &TransferLease, chunks: &[ChunkId]) -> Result<(), Rejection> {
    for chunks in chunks.chunks(ENTRY_CHUNKS_MAX) {
        lease.step(TransferStep::DropChunks(chunks.to_vec())).await?;
    }
    Ok(())
}

impl ChunkLoads<'_> {
    /// Fills the sound chunks and drops the others. Returns the size of the former.
    async fn run(&mut self, cluster: &Cluster, lease: &TransferLease) -> Result<u64, Rejection> {
        let due = self.sound().map(|(id, _)| id).collect();
        let spread = ChunkDispatcher::of_loads(cluster, lease, due, self.sound_bytes());
        spread.run(self).await.map_err(|rejection| match rejection {
            Rejection::Statement { sqlstate, message } if sqlstate == DATA_CORRUPTED && !self.skips_damaged => {
                with_hint(DATA_CORRUPTED, message, SKIP_HINT.to_owned())
            }
            rejection => rejection,
        })?;
        let mut skipped: Vec<ChunkId> = self.chunks.keys().copied().collect();
        skipped.retain(|id| self.flaws.contains_key(&self.chunks[id].0.id));
        drop_chunks(lease, &skipped).await?;
        Ok(self.sound_bytes())
    }

    /// The table in the backup and the new id of each chunk that was not skipped.
    fn by_source_id(&self) -> HashMap<u64, (TableId, ChunkId)> {
        let kept = self.chunks.iter().filter(|(_, (chunk, _))| !self.flaws.contains_key(&chunk.id));
        kept.map(|(id, (chunk, _))| (chunk.id.0, (chunk.table, *id))).collect()
    }

    /// The new chunks that have rows and no known flaw.
    fn sound(&self) -> impl Iterator<Item = (ChunkId, &ChunkImage)> {
        let sound = self.chunks.iter().filter(|(_, (chunk, _))| !self.flaws.contains_key(&chunk.id));
        sound
            .map(|(id, (_, chunk_backup))| (*id, *chunk_backup))
            .filter(|(_, chunk_backup)| chunk_backup.manifest.is_some())
    }

    fn sound_bytes(&self) -> u64 {
        self.sound().flat_map(|(_, chunk_backup)| objects_of(chunk_backup)).map(|object| object.bytes).sum()
    }
}

#[async_trait]
impl ChunkWork for ChunkLoads<'_> {
    fn request(&self, view: &CatalogView, chunks: &[Arc<Chunk>]) -> ChunkWorkRequest {
        let chunk_backup = |chunk: &Chunk| self.chunks.get(&chunk.id).map(|(_, chunk_backup)| (*chunk_backup).clone());
        let chunks = chunks.iter().map(|chunk| wire::ChunkToLoad {
            chunk: chunk.id.0,
            epoch: chunk.epoch.0,
            image: chunk_backup(chunk),
        });
        ChunkWorkRequest::Load(wire::LoadRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            is_at_restore_url: self.source.url == UrlSetting::Restore,
            cluster_id: self.source.backup.cluster.to_string(),
            snapshot: self.snapshot.0,
            chunks: chunks.collect(),
        })
    }

    fn note_chunk_backup(&mut self, _: ChunkImage) {}

    fn describe(&self, chunk: ChunkId) -> Option<String> {
        self.chunks.get(&chunk).map(|(chunk, _)| self.names.describe(chunk))
    }

    async fn try_skip(&mut self, id: ChunkId) -> Result<bool, Rejection> {
        let Some((chunk, chunk_backup)) = self.chunks.get(&id).copied() else { return Ok(false) };
        if !self.skips_damaged {
            // The data node's error ends this attempt. The next one takes another backup if this one is the cause.
            let is_known = self.source.attempts.flaws().of_backup(&self.source.backup).is_some();
            if !is_known && let Ok(Some(flaw)) = self.source.confirm_flaw(chunk_backup).await {
                let flaw = format!("{flaw}; this concerns {}", self.names.describe(chunk));
                self.source.attempts.flaws().note_backup(&self.source.backup, &flaw);
            }
            return Ok(false);
        }

        let Some(flaw) = self.source.confirm_flaw(chunk_backup).await? else { return Ok(false) };
        self.flaws.insert(chunk.id, (chunk, flaw));
        Ok(true)
    }
}
