//! Takes a backup (R35, R36). Each round captures all chunks at one cut. A round whose cut was overtaken leaves its
//! uploads to the next one, so that rounds get shorter.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_cluster::CatalogView;
use meridian_proto::archive::StepName;
use meridian_proto::catalog::Chunk;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{DISK_FULL, DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, IO_ERROR};
use meridian_proto::transfer::{LAST_BACKUP, TransferKind, TransferStep};
use meridian_proto::wire::{BackupDescriptor, ChunkImage, StaleChunk, StoredObject};
use meridian_proto::{ChunkId, Rejection, Ts, WIRE_VERSION, wire};
use meridian_store::{Backup, BackupRetention, objects_of};
use prost::Message;
use tracing::{info, warn};

use crate::archive::StepReason;
use crate::checkpoint::UPLOAD_RATIO;
use crate::clones::hold_error;
use crate::cut::BackupCut;
use crate::flaws::read_confirmed;
use crate::head::needs_base;
use crate::remove::{CollectionCause, uncollected};
use crate::row_names::RowNames;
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
    /// The stale chunks of that step.
    stale_in_step: Vec<StaleChunk>,
    /// Whether only the descriptor is left to write.
    is_uploaded: bool,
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
        let mut taking = RunningBackup::new(writer);
        let taken = taking.run(options).await;
        let RunningBackup { writer, mut warnings, is_uploaded, .. } = taking;
        let is_left = is_uploaded && taken.as_ref().is_err_and(may_be_full) && writer.is_store_up().await;
        writer.lease.end().await;

        if is_left && let Err(rejection) = Box::pin(self.clean_up_unpublished(options.retention)).await {
            warnings.push(uncollected(&rejection));
        }
        // No client reads the warnings of the policy's backups.
        warnings.iter().for_each(|warning| warn!("{warning}"));
        taken.map(|backup| BackupOutcome { backup, warnings })
    }

    /// Frees the objects of a backup whose descriptor the store has rejected. That may still arrive, and only the roll
    /// of a higher number makes it late (R36).
    async fn clean_up_unpublished(&self, retention: Option<BackupRetention>) -> Result<(), Rejection> {
        let mut cleaning = RunningBackup::new(self.store_writer(TransferKind::Removal, "").await?);
        let cleaned = cleaning.clean_up(retention, None).await;
        cleaning.writer.lease.end().await;
        cleaned
    }
}

impl<'a> RunningBackup<'a> {
    fn new(writer: StoreWriter<'a>) -> Self {
        Self {
            warnings: writer.warnings(),
            writer,
            chunk_backups: BTreeMap::new(),
            step: None,
            stale_in_step: Vec::new(),
            is_uploaded: false,
        }
    }

    async fn run(&mut self, options: &BackupOptions) -> Result<Backup, Rejection> {
        let mut earlier = self.writer.listing.backups.clone();
        if let Some(name) = options.name.as_ref().filter(|name| earlier.iter().any(|backup| backup.is_called(name))) {
            return Err(Rejection::catalog(DUPLICATE_OBJECT, format!("backup \"{name}\" already exists")));
        }
        earlier.retain(|backup| !backup.is_foreign_to(&self.writer.ownership.timelines.own));

        let backup = match self.upload(options, &earlier).await {
            Ok(backup) => backup,
            Err(rejection) => {
                self.clean_up_failure(options.retention, &rejection).await;
                return Err(rejection);
            }
        };
        self.is_uploaded = true;
        self.publish(&backup).await?;
        self.writer.note_store().await;
        let BackupDescriptor { bytes, bytes_sent, .. } = backup.descriptor;
        info!(task = "backup", name = backup.name(), bytes, bytes_sent, "took a backup");
        if let Err(rejection) = self.clean_up(options.retention, Some(&backup)).await {
            self.warnings.push(uncollected(&rejection));
        }
        Ok(backup)
    }

    /// Stores everything but the descriptor.
    async fn upload(&mut self, options: &BackupOptions, earlier: &[Backup]) -> Result<Backup, Rejection> {
        if let Some(rejection) = &self.writer.write_failure {
            return Err(rejection.clone());
        }
        let base = self.pick_base(earlier);
        if let Some(base) = base.filter(|_| !options.is_full) {
            self.inherit(base).await?;
        }
        let resumed = self.writer.read_checkpoint(options.is_full).await;
        if !resumed.is_empty() {
            info!(chunks = resumed.len(), "the backup resumes an interrupted one");
            self.share(resumed).await?;
        }

        let cut = self.capture(time_index_start(earlier), options.is_full).await?;
        let stale = self.fill_in_lost(&cut, base).await?;
        let mut backup = self.describe(&cut, options.name.clone().unwrap_or_default(), stale).await?;
        backup.descriptor.timeline = Some((&self.writer.confirm().await?).into());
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
            let must_be_base = needs_base(&self.writer.runner.cluster.catalog.current());
            let cut = self.cut(marks_from).await?;
            let spread = ChunkDispatcher::of_captures(
                &self.writer.runner.cluster,
                &self.writer.lease,
                cut.chunks().filter(|chunk| !cut.view.is_lost(chunk)).map(|chunk| chunk.id).collect(),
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
            let mut captured = spread.run(&mut captures).await;
            if captured.is_err() {
                // The store may be the cause. The next backup then resumes from an earlier checkpoint.
                let _ = tokio::time::timeout(LAST_CHECKPOINT_WAIT, captures.save(0)).await;
            }
            if captured.is_ok() && must_be_base && self.step.is_some() && !self.is_base(&cut) {
                captured = Err(Rejection::Conflict("a write intent has come into doubt".to_owned()));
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
        let written = runner.write_step(StepReason::Backup { marks_from }).await?;
        self.step = Some(written.name);
        self.stale_in_step = written.stale;
        Ok(written.cut)
    }

    /// The captured chunks that had a write intent whose commit record is lost.
    fn chunks_in_doubt(&self, cut: &BackupCut) -> Vec<ChunkId> {
        let is_in_doubt = |image: &ChunkImage| image.manifest.is_some() && image.snapshot == 0;
        let captured = cut.chunks().filter(|chunk| !cut.view.is_lost(chunk)).map(|chunk| chunk.id);
        captured.filter(|id| self.chunk_backups.get(id).is_some_and(is_in_doubt)).collect()
    }

    /// Whether the later steps fit this backup: they replace all rows of each chunk that it lacks (R80).
    fn is_base(&self, cut: &BackupCut) -> bool {
        let listed: BTreeSet<u64> = self.stale_in_step.iter().map(|stale| stale.chunk).collect();
        self.stale_in_step.iter().all(|stale| stale.since == 0)
            && self.chunks_in_doubt(cut).iter().all(|chunk| listed.contains(&chunk.0))
    }

    /// Gives each lost chunk its chunk backup in `base`, even in a full backup or under another key, since no other
    /// copy may be left. Returns the stale chunks.
    async fn fill_in_lost(&mut self, cut: &BackupCut, base: Option<&Backup>) -> Result<Vec<StaleChunk>, Rejection> {
        let in_doubt = self.chunks_in_doubt(cut).into_iter();
        let mut stale: Vec<_> =
            in_doubt.map(|id| StaleChunk { chunk: id.0, is_in_doubt: true, ..StaleChunk::default() }).collect();
        let lost: BTreeSet<u64> =
            cut.chunks().filter(|chunk| cut.view.is_lost(chunk)).map(|chunk| chunk.id.0).collect();
        let mut earlier = match base {
            Some(base) if !lost.is_empty() => self.read_lost(base, &lost).await?,
            _ => BTreeMap::new(),
        };
        for chunk in lost {
            let (chunk_backup, time) =
                earlier.remove(&chunk).unwrap_or((ChunkImage { chunk, ..Default::default() }, 0));
            self.chunk_backups.insert(ChunkId(chunk), chunk_backup);
            stale.push(StaleChunk { chunk, time, ..StaleChunk::default() });
        }

        if !stale.is_empty() {
            let names = RowNames::of_view(&cut.view);
            let described = stale
                .iter()
                .filter_map(|stale| Some(names.describe_stale(cut.view.chunk(ChunkId(stale.chunk))?, stale)));
            self.warnings.extend(described.map(|text| format!("in the backup, {text}")));
        }
        Ok(stale)
    }

    /// The sound chunk backups that `base` has of these chunks, each with the time of its rows.
    async fn read_lost(
        &self,
        base: &Backup,
        lost: &BTreeSet<u64>,
    ) -> Result<BTreeMap<u64, (ChunkImage, i64)>, Rejection> {
        let store = &self.writer.store;
        let contents = read_confirmed(store, base, || store.contents(base)).await?;
        let mut chunk_backups = contents.map_or_default(|contents| contents.images);
        chunk_backups.retain(|chunk_backup| lost.contains(&chunk_backup.chunk));
        let objects: Vec<&StoredObject> = chunk_backups.iter().flat_map(objects_of).collect();
        let inventory = self.writer.store.inventory_of(self.writer.cluster, &objects).await?;
        chunk_backups.retain(|chunk_backup| objects_of(chunk_backup).all(|object| inventory.has(object)));

        let older = base.descriptor.stale.iter().filter(|stale| !stale.is_in_doubt);
        let older: BTreeMap<u64, i64> = older.map(|stale| (stale.chunk, stale.time)).collect();
        let with_time = |chunk_backup: ChunkImage| {
            let time = older.get(&chunk_backup.chunk).copied().unwrap_or(base.cut().time.0);
            (chunk_backup.chunk, (chunk_backup, time))
        };
        Ok(chunk_backups.into_iter().map(with_time).collect())
    }

    /// Writes the contents, and checks that the store shows every object that they name.
    async fn describe(&mut self, cut: &BackupCut, name: String, stale: Vec<StaleChunk>) -> Result<Backup, Rejection> {
        let number = self.writer.lease.number;
        let step = if self.is_base(cut) { self.step } else { None };
        let version = cut.view.cluster_version();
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
            step: step.map_or_default(|step| step.to_string()),
            stale,
            cluster_version: if version >= ClusterVersion::THIRD { version.0 } else { 0 },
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

    async fn clean_up(&mut self, retention: Option<BackupRetention>, taken: Option<&Backup>) -> Result<(), Rejection> {
        let cause = taken.map_or(CollectionCause::FailedBackup, |taken| CollectionCause::Backup(taken.number()));
        if let Some(retention) = retention {
            self.writer.expire(retention, taken).await?;
        }
        self.writer.collect(cause).await?;
        if taken.is_some() || retention.is_some() {
            let warnings = self.writer.expire_steps(retention.map(|retention| retention.keep_all), cause).await?;
            self.warnings.extend(warnings);
        }
        Ok(())
    }

    /// Frees what failed backups have left. Backups expire only if the store is the cause, since it may be full (R84).
    async fn clean_up_failure(&mut self, retention: Option<BackupRetention>, failure: &Rejection) {
        let retention = if may_be_full(failure) { retention } else { None };
        if self.writer.is_store_up().await
            && let Err(rejection) = self.clean_up(retention, None).await
        {
            self.warnings.push(uncollected(&rejection));
        }
    }
}

fn may_be_full(failure: &Rejection) -> bool {
    [DISK_FULL, IO_ERROR].contains(&failure.sqlstate())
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
