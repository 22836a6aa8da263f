//! Fills new tables from a backup, unseen, and then publishes them in one entry of the catalog (R37).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_client::cluster::{CatalogView, Cluster};
use meridian_proto::catalog::{CatalogObject, Cell, Chunk, Table};
use meridian_proto::command::Reply;
use meridian_proto::continuous::{Continuous, Progress};
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::time_mark::TimeMark;
use meridian_proto::transfer::{Floors, TransferKind, TransferStep};
use meridian_proto::wire::ChunkImage;
use meridian_proto::{ChunkId, ColumnId, Refusal, TableId, TimeUs, Ts, WIRE_VERSION, wire};
use meridian_store::{Url, objects_of};
use tracing::info;

use crate::choose::Source;
use crate::lease::Lease;
use crate::runner::Runner;
use crate::spread::{Request, Spread, Work};

/// Chunks that one entry of the catalog creates.
const ENTRY_CHUNKS_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub struct Restored {
    /// Name of the backup.
    pub backup: String,
    /// Time of the restored state.
    pub as_of: TimeUs,
    pub tables: usize,
    pub bytes: u64,
    /// Differences from the backup that the user must know.
    pub notices: Vec<String>,
}

/// Fits an aggregate's progress to rows that were loaded up to an earlier timestamp. It takes the planner to read them.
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
    /// `None` if the progress of all aggregates fits the mark.
    pub rewind: Option<RewindProgress>,
}

struct Loads<'a> {
    source: &'a Source,
    snapshot: Ts,
    images: BTreeMap<ChunkId, &'a ChunkImage>,
}

impl Runner {
    pub(crate) async fn load(&self, source: &Source, plan: Plan) -> Result<Restored, Refusal> {
        let name = source.backup.name();
        let floors = Floors { timestamp: plan.mark.snapshot, ..plan.floors };
        let lease = self.lease(plan.kind, source.backup.number(), &name, floors).await?;
        let restored = self.load_under(&lease, source, plan).await;
        lease.end().await;
        restored.inspect(|done| info!(task = "restore", backup = name, tables = done.tables, "restored a backup"))
    }

    async fn load_under(&self, lease: &Lease, source: &Source, mut plan: Plan) -> Result<Restored, Refusal> {
        let chunks: Vec<_> = source.chunks().filter(|(chunk, _)| plan.tables.contains_key(&chunk.table)).collect();
        check_images(source, &chunks).await?;
        self.fit_tables(&mut plan, &chunks);
        lease.step(TransferStep::AddTables(plan.tables.values().cloned().collect())).await?;
        let mut images = BTreeMap::new();
        for chunks in chunks.chunks(ENTRY_CHUNKS_MAX) {
            let cell = |of: &Chunk| Cell { table: plan.tables[&of.table].id, slot: of.slot, start: of.range.start };
            let cells = chunks.iter().map(|(chunk, _)| (cell(chunk), chunk.created)).collect();
            let Reply::Chunks(added) = lease.step(TransferStep::AddChunks(cells)).await? else {
                return Err(Refusal::Protocol("the catalog gave no chunks".to_owned()));
            };
            images.extend(added.into_iter().zip(chunks.iter().map(|(_, image)| *image)));
        }
        images.retain(|_, image| image.manifest.is_some());
        let bytes = images.values().flat_map(|image| objects_of(image)).map(|object| object.bytes).sum();
        let spread = Spread::of_loads(&self.cluster, lease, images.keys().copied().collect(), bytes);
        spread.run(&mut Loads { source, snapshot: plan.mark.snapshot, images }).await?;
        self.rewind_aggregates(&mut plan).await?;
        plan.notices.extend(source.fork_notice.clone());
        let tables = plan.tables.len();
        plan.objects.extend(plan.tables.into_values().map(CatalogObject::Table));
        lease.step(TransferStep::Publish(plan.objects)).await?;
        Ok(Restored { backup: source.backup.name(), as_of: plan.mark.time, tables, bytes, notices: plan.notices })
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

/// Finds a missing object before hours are spent on the others.
async fn check_images(source: &Source, chunks: &[(&Chunk, &ChunkImage)]) -> Result<(), Refusal> {
    let inventory = source.store.inventory(source.backup.cluster).await?;
    let flaw = chunks.iter().find_map(|(chunk, image)| match chunk.id.0 == image.chunk {
        true => objects_of(image).find_map(|object| inventory.flaw(object)),
        false => Some(format!("chunk {} has no image", chunk.id)),
    });
    let name = source.backup.name();
    flaw.map_or(Ok(()), |flaw| Err(Refusal::catalog(DATA_CORRUPTED, format!("backup \"{name}\" is damaged: {flaw}"))))
}

impl Work for Loads<'_> {
    fn request(&self, view: &CatalogView, chunks: &[Arc<Chunk>]) -> Request {
        let image = |chunk: &Chunk| self.images.get(&chunk.id).map(|image| (*image).clone());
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
}
