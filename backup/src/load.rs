//! Fills new tables from a backup, unseen, and then publishes them in one entry of the catalog (R37).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_cluster::data::is_dead;
use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::catalog::{CatalogObject, Cell, Chunk, Table};
use meridian_proto::command::Reply;
use meridian_proto::continuous::{Continuous, Progress};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{DATA_CORRUPTED, DISK_FULL, READ_ONLY_SQL_TRANSACTION};
use meridian_proto::time_mark::TimeMark;
use meridian_proto::transfer::{Floors, Resumption, TransferKind, TransferStep};
use meridian_proto::wire::ChunkImage;
use meridian_proto::{ChunkId, ColumnId, Refusal, TableId, TimeUs, Ts, WIRE_VERSION, wire};
use meridian_store::{Url, objects_of};
use tracing::{info, warn};

use crate::choose::Source;
use crate::damage::Flaws;
use crate::lease::Lease;
use crate::roll_forward::RollForward;
use crate::runner::{Runner, with_hint};
use crate::spread::{Request, Spread, Work};

/// Chunks that one entry of the catalog creates.
const ENTRY_CHUNKS_MAX: usize = 4096;
const SKIP_HINT: &str = "skip_damaged => true, or --skip-damaged, restores all other chunks.";

#[derive(Clone, Debug)]
pub struct Restored {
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
    /// The rows of each skipped chunk, and its flaw.
    pub warnings: Vec<String>,
}

/// Fits an aggregate's refresh state to rows that were loaded up to an earlier timestamp. Only the planner reads them.
pub type RewindProgress = for<'a> fn(&'a Cluster, &'a Continuous, Ts) -> BoxFuture<'a, Result<Progress, Refusal>>;

/// The objects that a restore creates.
pub(crate) struct Plan {
    pub kind: TransferKind,
    pub mark: TimeMark,
    pub floors: Floors,
    /// The new tables, by their ids in the backup.
    pub tables: BTreeMap<TableId, Table>,
    pub objects: Vec<CatalogObject>,
    pub notices: Vec<String>,
    /// `None` if the refresh state of all aggregates fits the time index entry.
    pub rewind: Option<RewindProgress>,
    /// `None` if no later restore may continue this one.
    pub resumption: Option<Resumption>,
    pub skips_damaged: bool,
}

/// A chunk as the backup has it.
type StoredChunk<'a> = (&'a Chunk, &'a ChunkImage);

struct Loads<'a> {
    source: &'a Source,
    snapshot: Ts,
    /// By the ids of the new chunks.
    chunks: BTreeMap<ChunkId, StoredChunk<'a>>,
    skips_damaged: bool,
    flaws: Flaws<'a>,
}

impl Runner {
    pub(crate) async fn load(&self, mut source: Source, plan: Plan) -> Result<Restored, Refusal> {
        if self.cluster.catalog.current().is_standby() {
            return Err(Refusal::catalog(READ_ONLY_SQL_TRANSACTION, "cannot restore during recovery"));
        }
        source.read_images().await?;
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
        let floors = Floors { timestamp: plan.mark.snapshot, ..plan.floors };
        let resumption = plan.resumption.clone().filter(|_| self.resumes());
        let is_resumable = resumption.is_some();
        let lease = self.lease(plan.kind, source.backup.number(), &name, floors, resumption).await?;
        let restored = self.load_under(&lease, source, plan).await;
        // A full disk must not stay full for a restore that does not fit on it.
        if is_resumable
            && restored.as_ref().is_err_and(|refusal| refusal.sqlstate() == DISK_FULL)
            && let Err(error) = lease.step(TransferStep::Discard).await
        {
            warn!(%error, "could not free the chunks of a failed restore");
        }
        lease.end().await;
        restored.iter().flat_map(|done| &done.warnings).for_each(|warning| warn!("{warning}"));
        restored.inspect(|done| info!(task = "restore", backup = name, tables = done.tables, "restored a backup"))
    }

    async fn load_under(&self, lease: &Lease, source: &Source, mut plan: Plan) -> Result<Restored, Refusal> {
        let chunks: Vec<_> = source.chunks().filter(|(chunk, _)| plan.tables.contains_key(&chunk.table)).collect();
        let flaws = source.listed_flaws(&chunks).await?;
        if let Some((chunk, flaw)) = flaws.values().next().filter(|_| !plan.skips_damaged) {
            let (name, rows) = (source.backup.name(), source.describe(chunk));
            let message = format!("backup \"{name}\" is damaged: {flaw}; this concerns {rows}");
            return Err(with_hint(DATA_CORRUPTED, message, SKIP_HINT.to_owned()));
        }
        self.fit_tables(&mut plan, &chunks);
        let steps = RollForward::read(source, &plan.tables).await?;
        let tables = plan.tables.iter().map(|(id, table)| steps.first_form(*id, table)).collect();
        lease.step(TransferStep::AddTables(tables)).await?;
        self.take_over_chunks(lease, &mut plan).await?;
        let chunks = add_chunks(lease, &plan, &chunks).await?;
        let snapshot = plan.mark.snapshot.min(source.backup.cut().snapshot);
        let mut loads = Loads { source, snapshot, chunks, skips_damaged: plan.skips_damaged, flaws };
        let bytes = loads.run(&self.cluster, lease).await?;
        if !steps.is_empty() {
            lease.step(TransferStep::EndResumption).await?;
            steps.run(self, lease, &plan.tables, &loads.by_source_id()).await?;
        }
        self.rewind_aggregates(&mut plan).await?;
        let mut warnings = plan.leave_out(source, &loads.flaws);
        warnings.extend(source.gap_warning.clone());
        plan.notices.extend(source.fork_notice.clone());
        let tables = plan.tables.len();
        plan.objects.extend(plan.tables.into_values().map(CatalogObject::Table));
        lease.step(TransferStep::Publish(plan.objects)).await?;
        Ok(Restored {
            backup: source.backup.name(),
            steps: source.steps.len(),
            as_of: plan.mark.time,
            tables,
            bytes,
            notices: plan.notices,
            warnings,
        })
    }

    /// Keeps the chunks of an interrupted restore, except those on dead nodes.
    async fn take_over_chunks(&self, lease: &Lease, plan: &mut Plan) -> Result<(), Refusal> {
        let view = self.cluster.catalog.current();
        let chunks: Vec<_> = plan.tables.values().flat_map(|table| view.chunks_of(table.id)).collect();
        plan.notices.extend((!chunks.is_empty()).then(|| "an interrupted restore was resumed".to_owned()));
        let lost: Vec<_> = chunks.iter().filter(|chunk| is_dead(&view, chunk.primary)).map(|chunk| chunk.id).collect();
        drop_chunks(lease, &lost).await
    }

    async fn rewind_aggregates(&self, plan: &mut Plan) -> Result<(), Refusal> {
        let Some(rewind) = plan.rewind else { return Ok(()) };
        for object in &mut plan.objects {
            if let CatalogObject::Object(object) = object
                && let Some(aggregate) = object.continuous_mut()
            {
                aggregate.progress = rewind(&self.cluster, aggregate, plan.mark.snapshot).await?;
            }
        }
        Ok(())
    }

    fn fit_tables(&self, plan: &mut Plan, chunks: &[(&Chunk, &ChunkImage)]) {
        // A file may have a column that was added after the cut. Its id must not be given to another column.
        for (chunk, image) in chunks {
            let last = ColumnId(u16::try_from(image.last_column).unwrap_or(u16::MAX));
            plan.tables.entry(chunk.table).and_modify(|table| table.last_column = table.last_column.max(last));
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

impl Plan {
    /// Has the next refresh compute the skipped chunks of aggregates again. Returns a warning for each skipped chunk.
    fn leave_out(&mut self, source: &Source, flaws: &Flaws<'_>) -> Vec<String> {
        for object in &mut self.objects {
            if let CatalogObject::Object(object) = object
                && let Some(aggregate) = object.continuous_mut()
            {
                let own = flaws.values().filter(|(chunk, _)| self.tables[&chunk.table].id == aggregate.materialization);
                aggregate.progress.stale = aggregate.progress.stale.with(own.map(|(chunk, _)| chunk.range)).bounded();
            }
        }
        flaws.values().map(|(chunk, flaw)| format!("{} are missing: {flaw}", source.describe(chunk))).collect()
    }
}

/// Creates a chunk for each one of the backup, unless an interrupted restore has done so.
async fn add_chunks<'a>(
    lease: &Lease,
    plan: &Plan,
    chunks: &[StoredChunk<'a>],
) -> Result<BTreeMap<ChunkId, StoredChunk<'a>>, Refusal> {
    let mut by_new_id = BTreeMap::new();
    for chunks in chunks.chunks(ENTRY_CHUNKS_MAX) {
        let cell = |of: &Chunk| Cell { table: plan.tables[&of.table].id, slot: of.slot, start: of.range.start };
        let cells = chunks.iter().map(|(chunk, _)| (cell(chunk), chunk.created)).collect();
        let Reply::Chunks(added) = lease.step(TransferStep::AddChunks(cells)).await? else {
            return Err(Refusal::Protocol("the catalog gave no chunks".to_owned()));
        };
        by_new_id.extend(added.into_iter().zip(chunks.iter().copied()));
    }
    Ok(by_new_id)
}

async fn drop_chunks(lease: &Lease, chunks: &[ChunkId]) -> Result<(), Refusal> {
    for chunks in chunks.chunks(ENTRY_CHUNKS_MAX) {
        lease.step(TransferStep::DropChunks(chunks.to_vec())).await?;
    }
    Ok(())
}

impl Loads<'_> {
    /// Fills the sound chunks and drops the others. Returns the size of the former.
    async fn run(&mut self, cluster: &Cluster, lease: &Lease) -> Result<u64, Refusal> {
        let due = self.sound().map(|(id, _)| id).collect();
        let spread = Spread::of_loads(cluster, lease, due, self.sound_bytes());
        spread.run(self).await.map_err(|refusal| match refusal {
            Refusal::Statement { sqlstate, message } if sqlstate == DATA_CORRUPTED && !self.skips_damaged => {
                with_hint(DATA_CORRUPTED, message, SKIP_HINT.to_owned())
            }
            refusal => refusal,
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
        sound.map(|(id, (_, image))| (*id, *image)).filter(|(_, image)| image.manifest.is_some())
    }

    fn sound_bytes(&self) -> u64 {
        self.sound().flat_map(|(_, image)| objects_of(image)).map(|object| object.bytes).sum()
    }
}

#[async_trait]
impl Work for Loads<'_> {
    fn request(&self, view: &CatalogView, chunks: &[Arc<Chunk>]) -> Request {
        let image = |chunk: &Chunk| self.chunks.get(&chunk.id).map(|(_, image)| (*image).clone());
        let chunks = chunks.iter().map(|of| wire::ChunkToLoad { chunk: of.id.0, epoch: of.epoch.0, image: image(of) });
        Request::Load(wire::LoadRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            is_at_restore_url: self.source.url == Url::Restore,
            cluster_id: self.source.backup.cluster.to_string(),
            snapshot: self.snapshot.0,
            chunks: chunks.collect(),
        })
    }

    fn note_image(&mut self, _: ChunkImage) {}

    fn describe(&self, chunk: ChunkId) -> Option<String> {
        self.chunks.get(&chunk).map(|(chunk, _)| self.source.describe(chunk))
    }

    async fn try_skip(&mut self, id: ChunkId) -> Result<bool, Refusal> {
        let Some((chunk, image)) = self.chunks.get(&id).copied().filter(|_| self.skips_damaged) else {
            return Ok(false);
        };
        let Some(flaw) = self.source.confirm_flaw(image).await? else { return Ok(false) };
        self.flaws.insert(chunk.id, (chunk, flaw));
        Ok(true)
    }
}
