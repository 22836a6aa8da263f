//! Takes a backup (R35, R36). Each round captures all chunks at one cut. A round whose cut was overtaken leaves its
//! uploads to the next one, so that rounds get shorter.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_cluster::CatalogView;
use meridian_proto::archive::StepName;
use meridian_proto::catalog::Chunk;
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, IO_ERROR};
use meridian_proto::transfer::{LAST_BACKUP, TransferKind, TransferStep};
use meridian_proto::wire::{BackupDescriptor, ChunkImage};
use meridian_proto::{ChunkId, Rejection, Ts, WIRE_VERSION, wire};
use meridian_store::{Backup, BackupRetention, objects_of};
use prost::Message;
use tracing::{info, warn};

use crate::archive::StepReason;
use crate::checkpoint::UPLOAD_RATIO;
use crate::clones::hold_error;
use crate::cut::BackupCut;
use crate::remove::uncollected;
use crate::runner::{BackupRunner, deadline, now, with_hint};
use crate::spread::{ChunkDispatcher, ChunkWork, ChunkWorkRequest};
use crate::writer::StoreWriter;

/// Cuts after which a backup gives up. Only DDL and purges during a round overtake a cut.
const CUTS_MAX: usize = 20;
/// Longest delay of a failed backup's error for its last checkpoint.
const LAST_CHECKPOINT_WAIT: Duration = Duration::from_secs(5);
/// Age up to which the time index is repeated: `data.history`'s default. That is 6,000 entries or 130 KB when busy.
const REPEATED_TIME_INDEX_US: i64 = 600_000_000;
/// PostgreSQL's limit for the name of a restore point.
const NAME_BYTES_MAX: usize = 63;

#[derive(Clone, Debug, Default)]
pub struct BackupOptions {
    pub name: Option<String>,
    /// Whether the backup shares no object with earlier ones.
    pub is_full: bool,
    /// The rule by which earlier backups are dropped afterwards.
    pub retention: Option<BackupRetention>,
}

#[derive(Clone, Debug)]
pub struct BackupOutcome {
    pub backup: Backup,
    /// Flaws of the store, of earlier backups, and of the cleaning up.
    pub warnings: Vec<String>,
}

/// A backup while it is taken.
struct RunningBackup<'a> {
    writer: StoreWriter<'a>,
    /// The newest backup of each chunk, at first those of the backup before.
    chunk_backups: BTreeMap<ChunkId, ChunkImage>,
    /// The archived step that ends at the latest cut.
    step: Option<StepName>,
    warnings: Vec<String>,
}

struct ChunkCaptures<'a> {
    cut: &'a BackupCut,
    writer: &'a StoreWriter<'a>,
    chunk_backups: &'a mut BTreeMap<ChunkId, ChunkImage>,
    is_full: bool,
    /// Bytes of the chunks that were uploaded since the last checkpoint.
    unsaved_bytes: u64,
    /// Size of that checkpoint.
    checkpoint_bytes: u64,
}

impl BackupRunner {
    /// Waits for a backup that is running, and then takes one.
    pub async fn backup(&self, options: &BackupOptions) -> Result<BackupOutcome, Rejection> {
        options.name.as_deref().map(check_name).transpose()?;
        let view = self.cluster.confirmed_view(deadline()).await?;
        // A copy takes only the backups that somebody asks for, and those without a step.
        if self.has_archive(&view) && self.hold_if_copy(&view).await? && options.retention.is_some() {
            return Err(hold_error(&view));
        }
        let writer = self.store_writer(TransferKind::Backup, options.name.as_deref().unwrap_or_default()).await?;
        let mut taking =
            RunningBackup { warnings: writer.warnings(), writer, chunk_backups: BTreeMap::new(), step: None };
        let taken = taking.run(options).await;
        taking.writer.lease.end().await;
        // No client reads the warnings of the policy's backups.
        taking.warnings.iter().for_each(|warning| warn!("{warning}"));
        taken.map(|backup| BackupOutcome { backup, warnings: taking.warnings })
    }
}

impl RunningBackup<'_> {
    async fn run(&mut self, options: &BackupOptions) -> Result<Backup, Rejection> {
        let mut earlier = self.writer.listing.backups.clone();
        if let Some(name) = options.name.as_ref().filter(|name| earlier.iter().any(|backup| backup.is_called(name))) {
            return Err(Rejection::catalog(DUPLICATE_OBJECT, format!("backup \"{name}\" already exists")));
        }
        earlier.retain(|backup| !backup.is_foreign_to(&self.writer.ownership.timelines.own));
        if let Some(base) = self.pick_base(&earlier).filter(|_| !options.is_full) {
            self.inherit(base).await?;
        }
        let resumed = self.writer.read_checkpoint(options.is_full).await;
        if !resumed.is_empty() {
            info!(chunks = resumed.len(), "the backup resumes an interrupted one");
            self.share(resumed).await?;
        }
        let cut = self.capture(time_index_start(&earlier), options.is_full).await?;
        let mut backup = self.describe(&cut, options.name.clone().unwrap_or_default()).await?;
        backup.descriptor.timeline = Some((&self.writer.confirm().await?).into());
        self.publish(&backup).await?;
        self.writer.note_store().await;
        let BackupDescriptor { bytes, bytes_sent, .. } = backup.descriptor;
        info!(task = "backup", name = backup.name(), bytes, bytes_sent, "took a backup");
        if let Err(rejection) = self.clean_up(options.retention, &backup).await {
            self.warnings.push(uncollected(&rejection));
        }
        Ok(backup)
    }

    /// The backup whose files the new one may share (R45). Chunk ids, timestamps and file numbers repeat on other
    /// timelines, and a backup of 0.2.0 may already have mixed up two of them.
    fn pick_base<'b>(&self, earlier: &'b [Backup]) -> Option<&'b Backup> {
        // A machine that resumes from a memory snapshot keeps its timeline segment, but does not know of later backups.
        let last_known: i64 = self.writer.runner.cluster.catalog.current().setting(LAST_BACKUP)?.parse().ok()?;
        let base = earlier.iter().rfind(|backup| backup.cut().time.0 <= last_known)?;
        self.writer.ownership.timelines.is_after_forks(base.timeline()?.tip()).then_some(base)
    }

    /// Takes over the chunk backups of an earlier backup, as far as the store still has them.
    async fn inherit(&mut self, earlier: &Backup) -> Result<(), Rejection> {
        let flaw = match self.writer.store.contents(earlier).await {
            Ok(contents) => self.share(contents.images).await?,
            Err(rejection) => Some(rejection.to_string()),
        };
        let name = earlier.name();
        self.warnings.extend(flaw.map(|flaw| format!("backup \"{name}\" is damaged, unlike the new one: {flaw}")));
        Ok(())
    }

    /// Returns the flaw of a chunk backup that cannot be shared.
    async fn share(&mut self, mut chunk_backups: Vec<ChunkImage>) -> Result<Option<String>, Rejection> {
        let flaw = self.writer.keep_shareable(&mut chunk_backups).await?;
        self.chunk_backups
            .extend(chunk_backups.into_iter().map(|chunk_backup| (ChunkId(chunk_backup.chunk), chunk_backup)));
        Ok(flaw)
    }

    async fn capture(&mut self, marks_from: Ts, is_full: bool) -> Result<BackupCut, Rejection> {
        let mut cuts = 0;
        loop {
            self.writer.lease.step(TransferStep::KeepDropped(true)).await?;
            let cut = self.cut(marks_from).await?;
            let spread = ChunkDispatcher::of_captures(
                &self.writer.runner.cluster,
                &self.writer.lease,
                cut.chunks().map(|chunk| chunk.id).collect(),
            );
            cuts += 1;
            let mut captures = ChunkCaptures {
                cut: &cut,
                writer: &self.writer,
                chunk_backups: &mut self.chunk_backups,
                is_full,
                unsaved_bytes: 0,
                checkpoint_bytes: 0,
            };
            let captured = spread.run(&mut captures).await;
            if captured.is_err() {
                // The store may be the cause. The next backup then resumes from an earlier checkpoint.
                let _ = tokio::time::timeout(LAST_CHECKPOINT_WAIT, captures.save(0)).await;
            }
            match captured {
                Err(Rejection::Conflict(reason)) if cuts < CUTS_MAX => info!(reason, "retrying backup at a new cut"),
                captured => return captured.map(|()| cut),
            }
        }
    }

    /// With an archive, the cut ends a step, from which a restore goes on (R54).
    async fn cut(&mut self, marks_from: Ts) -> Result<BackupCut, Rejection> {
        let (runner, view) = (self.writer.runner, self.writer.runner.cluster.catalog.current());
        self.step = None;
        if !runner.has_archive(&view) {
            runner.end_chain(&view).await?;
            return runner.cut(marks_from).await;
        }
        let (cut, step) = runner.write_step(StepReason::Backup { marks_from }).await?;
        self.step = Some(step);
        Ok(cut)
    }

    /// Writes the contents, and checks that the store shows every object that they name.
    async fn describe(&mut self, cut: &BackupCut, name: String) -> Result<Backup, Rejection> {
        let number = self.writer.lease.number;
        let lacks = |chunk: &Chunk| Rejection::Protocol(format!("chunk {} has no chunk backup", chunk.id));
        let chunk_backups = cut.chunks().map(|chunk| self.chunk_backups.remove(&chunk.id).ok_or_else(|| lacks(chunk)));
        let contents = cut.contents(chunk_backups.collect::<Result<_, _>>()?)?;
        let stored = self.writer.store.write(self.writer.cluster, number, contents.encode_to_vec().into()).await?;
        self.writer.store.read(self.writer.cluster, &stored).await?;
        let objects = || contents.images.iter().flat_map(objects_of).chain([&stored]);
        let named: Vec<_> = objects().collect();
        let inventory = self.writer.store.inventory_of(self.writer.cluster, &named).await?;
        if let Some(flaw) = objects().find_map(|object| inventory.flaw(object)) {
            let message = format!("{} lacks an object that was written there: {flaw}", self.writer.store.url());
            return Err(with_hint(IO_ERROR, message, "All nodes must see the same store at backup.url.".to_owned()));
        }
        let descriptor = BackupDescriptor {
            number,
            name,
            cut: Some(cut.time_entry.into()),
            finished: now().0,
            chunks: contents.images.len() as u64,
            bytes: objects().map(|object| object.bytes).sum(),
            bytes_sent: objects().filter(|object| object.number == number).map(|object| object.bytes).sum(),
            contents: Some(stored.clone()),
            timeline: None,
            step: self.step.map(|step| step.to_string()).unwrap_or_default(),
            stale: Vec::new(),
            cluster_version: 0,
            has_access_rules: cut.view.objects().any(|object| object.view_options().is_some())
                || cut.view.tables().any(|table| table.row_security.is_used())
                || cut.view.roles().any(|role| role.bypasses_row_security),
        };
        Ok(Backup { cluster: self.writer.cluster, descriptor })
    }

    async fn publish(&self, backup: &Backup) -> Result<(), Rejection> {
        let published = async {
            self.writer.store.publish(backup).await?;
            // A later collector may have missed the descriptor, and deleted its objects.
            self.writer.lease.step(TransferStep::Complete(backup.cut().time)).await.map(drop)
        };
        let published = published.await;
        if published.is_err() {
            // If this fails too, the backup is whole or counts as late.
            let _ = self.writer.store.withdraw(self.writer.cluster, backup.number()).await;
        }
        published
    }

    async fn clean_up(&mut self, retention: Option<BackupRetention>, taken: &Backup) -> Result<(), Rejection> {
        if let Some(retention) = retention {
            self.writer.expire(retention, taken).await?;
        }
        self.writer.collect(Some(taken.number())).await?;
        self.writer.expire_steps(retention.map(|retention| retention.keep_all)).await
    }
}

impl ChunkCaptures<'_> {
    /// Writes a checkpoint if more than so many bytes would otherwise be lost.
    async fn save(&mut self, unsaved_bytes_max: u64) -> Result<(), Rejection> {
        if self.unsaved_bytes > unsaved_bytes_max {
            let chunk_backups = self.chunk_backups.values().cloned().collect();
            self.checkpoint_bytes = self.writer.write_checkpoint(chunk_backups, self.is_full).await?;
            self.unsaved_bytes = 0;
        }
        Ok(())
    }
}

#[async_trait]
impl ChunkWork for ChunkCaptures<'_> {
    fn request(&self, view: &CatalogView, chunks: &[Arc<Chunk>]) -> ChunkWorkRequest {
        let tables: HashSet<_> = chunks.iter().map(|chunk| chunk.table).collect();
        let columns = tables.into_iter().filter_map(|table| self.cut.view.table(table)).map(|table| {
            let ids = table.schema.columns.iter().map(|column| column.id.0.into()).collect();
            (table.id.0, wire::CutColumns { schema_version: table.schema.version.0, ids })
        });
        let chunks = chunks.iter().map(|chunk| wire::ChunkToCapture {
            chunk: chunk.id.0,
            epoch: chunk.epoch.0,
            table: chunk.table.0,
            earlier: self.chunk_backups.get(&chunk.id).cloned(),
        });
        ChunkWorkRequest::Capture(wire::CaptureRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            number: self.writer.lease.number,
            snapshot: self.cut.time_entry.snapshot.0,
            chunks: chunks.collect(),
            columns: columns.collect(),
            key_id: self.writer.store.key_id(),
        })
    }

    fn note_chunk_backup(&mut self, chunk_backup: ChunkImage) {
        let uploaded = objects_of(&chunk_backup).filter(|object| object.number == self.writer.lease.number);
        self.unsaved_bytes += uploaded.map(|object| object.bytes).sum::<u64>();
        self.chunk_backups.insert(ChunkId(chunk_backup.chunk), chunk_backup);
    }

    fn describe(&self, chunk: ChunkId) -> Option<String> {
        let view = &self.cut.view;
        let table = view.table(view.chunk(chunk)?.table)?;
        Some(format!(
            "table \"{}.{}\" in database \"{}\"",
            table.namespace,
            table.name,
            view.database(table.database)?.name
        ))
    }

    async fn save_progress(&mut self) -> Result<(), Rejection> {
        self.save(self.checkpoint_bytes * UPLOAD_RATIO).await
    }
}

/// The timestamp from which on a backup keeps time index entries. Those of recent backups are repeated, so that
/// dropping one of them leaves no hole between the others.
fn time_index_start(earlier: &[Backup]) -> Ts {
    let old = earlier.iter().map(Backup::cut).rfind(|cut| cut.time.0 < now().0 - REPEATED_TIME_INDEX_US);
    old.map_or(Ts(0), |cut| cut.snapshot)
}

fn check_name(name: &str) -> Result<(), Rejection> {
    let is_forbidden = |letter: char| letter == '/' || letter.is_control();
    if name.is_empty()
        || name.len() > NAME_BYTES_MAX
        || name.contains(is_forbidden)
        || Backup::number_in(name).is_some()
    {
        let hint =
            format!("A name has 1 to {NAME_BYTES_MAX} bytes and no slash, and is not \"backup-\" with a number.");
        return Err(with_hint(INVALID_PARAMETER_VALUE, "invalid name for a backup".to_owned(), hint));
    }
    Ok(())
}
