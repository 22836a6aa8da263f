//! Appends steps to the continuous archive (R54). Any access node may write one. The catalog's head decides which of
//! two steps with the same parent counts.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::archive::{ARCHIVE_HEAD, ARCHIVE_START, StepName};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::transfer::TransferKind;
use meridian_proto::wire::{CatalogCheckpoint, StaleChunk, StepDescriptor};
use meridian_proto::{Rejection, TimeUs, Ts};
use meridian_store::{ARCHIVE_FORMAT_VERSION, ArchiveFiles, FIRST_ARCHIVE_FORMAT_VERSION, step_nonce};
use prost::Message;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::clones::{archive_hold, has_new_segment, hold_error};
use crate::cut::BackupCut;
use crate::head::{
    chain_start, first_number, has_failed_since_head, has_first_backup, head_of, needs_base, note_unlisted,
};
use crate::runner::{BackupRunner, deadline, format_time, if_same, is_damage, set, unset, with_hint};
use crate::step::{ArchivedStep, StepCatalog, unplaced};

/// Age of the head at which an idle cluster writes a step, to show that the archive is alive.
const IDLE_STEP_US: i64 = 60_000_000;
/// Attempts at a step however long they take. Quick ones are repeated for as long as a failover may last.
const ATTEMPTS_MIN: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The setting by which a writer that has lost a race holds back the periodic steps: a nonce, and for how many
/// microseconds. Steps that take longer than their period would else win every race. Each step removes it.
const ARCHIVE_CLAIM: &str = "archive.claim";
/// A claim lasts so many times as long as the attempt that has lost.
const CLAIM_FACTOR: u32 = 3;
/// Longest time for which a DROP or TRUNCATE waits for its step. It may be what frees a full disk.
const REMOVAL_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepReason {
    /// The step is left out if nothing has changed.
    Period,
    Request,
    /// Rows are about to be dropped. The step is left out if nothing has changed.
    Removal,
    /// The step may begin a chain, and has its own checkpoint, so that all earlier ones can expire.
    Backup {
        marks_from: Ts,
    },
}

/// A cut, and the step that has its state.
pub(crate) struct WrittenStep {
    pub cut: BackupCut,
    pub name: StepName,
    pub stale: Vec<StaleChunk>,
}

/// One attempt at a step.
struct StepWriter<'a> {
    runner: &'a BackupRunner,
    files: &'a ArchiveFiles,
    reason: StepReason,
    /// The view that names the head.
    view: Arc<CatalogView>,
    /// `None` if the step begins a chain.
    head: Option<ArchivedStep>,
}

impl BackupRunner {
    /// Whether the backup policy asks for an archive, even if an operator has paused it.
    pub(crate) fn has_archive(&self, view: &CatalogView) -> bool {
        view.jobs().any(|job| job.is_backup_policy() && (self.archive_period)(job).is_some())
            && !view.is_standby()
            && archive_hold(view).is_none()
            && view.cluster_version() >= ClusterVersion::SECOND
    }

    /// The time between two steps; `None` while the archive is off or paused.
    pub(crate) fn step_period(&self, view: &CatalogView) -> Option<Duration> {
        let policy = view.jobs().find(|job| job.is_backup_policy() && job.is_scheduled)?;
        (self.archive_period)(policy).filter(|_| self.has_archive(view))
    }

    /// Returns when all earlier commits are in the archive, with the cut of the new step.
    pub async fn archive_now(&self) -> Result<TimeIndexEntry, Rejection> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        if let Some(hold) = archive_hold(&view) {
            return Err(hold);
        }
        if !self.has_archive(&view) {
            let hint = "Give the backup policy an archive_every.".to_owned();
            return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, "the archive is not enabled".to_owned(), hint));
        }
        self.wait_for_first_backup().await?;
        let mut written = self.write_step(StepReason::Request).await;
        // The attempt may have found the last step lost, and ended the chain.
        if written.is_err() && !has_first_backup(&self.cluster.catalog.current()) {
            self.wait_for_first_backup().await?;
            written = self.write_step(StepReason::Request).await;
        }
        let WrittenStep { cut, stale, .. } = written?;
        if !stale.is_empty() {
            let count = stale.len();
            return Err(Rejection::Unavailable(format!(
                "a data node is lost, so the archive lacks commits to {count} of the chunks; it has all others"
            )));
        }
        Ok(cut.time_entry)
    }

    /// Archives the rows that a statement is about to drop. Returns a warning if their last commits are not archived.
    pub async fn archive_before_removal(&self) -> Option<String> {
        let view = self.cluster.catalog.current();
        if self.step_period(&view).is_none() || !has_first_backup(&view) {
            return None;
        }

        let head = head_of(&view)?;
        if !has_failed_since_head(&view)
            && let Ok(Ok(_)) = tokio::time::timeout(REMOVAL_WAIT, self.write_step(StepReason::Removal)).await
        {
            return None;
        }
        let time = format_time(head.time);
        Some(format!("the archive is behind, so the removed rows can be restored only as they were at {time}"))
    }

    /// Steps restore nothing without the backup before them.
    async fn wait_for_first_backup(&self) -> Result<(), Rejection> {
        let mut until = deadline();
        while Instant::now() < until {
            let view = self.cluster.catalog.current();
            if has_first_backup(&view) {
                return Ok(());
            }
            if is_backup_running(&view) {
                until = deadline();
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(no_first_backup())
    }

    pub(crate) async fn write_step(&self, reason: StepReason) -> Result<WrittenStep, Rejection> {
        let mut last_step = self.last_step.lock().await;
        let (store, cluster) = self.open_mounted().await?;
        let (files, until, mut attempts) = (store.archive(cluster), deadline(), 0);
        loop {
            attempts += 1;
            let started = Instant::now();
            match self.try_step(&files, reason, &mut last_step).await {
                // The backup that begins a chain needs the lock.
                Err(error)
                    if !matches!(reason, StepReason::Backup { .. })
                        && first_number(&self.cluster.catalog.current()).is_none() =>
                {
                    return Err(error);
                }
                Err(error) if may_pass(&error) && (attempts < ATTEMPTS_MIN || Instant::now() < until) => {
                    debug!(%error, "retrying archive step at a new cut");
                    if reason != StepReason::Period && matches!(error, Rejection::Conflict(_)) {
                        let wait = (started.elapsed() + RETRY_PAUSE) * CLAIM_FACTOR;
                        let claim = format!("{} {}", step_nonce()?, wait.as_micros());
                        self.change_catalog(vec![set(ARCHIVE_CLAIM, claim)]).await?;
                        info!(?wait, "pausing periodic archive steps for a requested one");
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                written => return written,
            }
        }
    }

    /// Makes the next backup begin a new chain.
    pub(crate) async fn end_chain(&self, view: &CatalogView) -> Result<(), Rejection> {
        if view.setting(ARCHIVE_START).is_some() {
            self.change_catalog(vec![if_same(view, ARCHIVE_START), unset(ARCHIVE_START)]).await?;
        }
        Ok(())
    }

    /// A view whose claim, if any, has expired.
    async fn unclaimed_view(&self) -> Result<Arc<CatalogView>, Rejection> {
        let mut view = self.cluster.confirmed_view(deadline()).await?;
        let mut expired = None;
        while let Some(claim) = view.setting(ARCHIVE_CLAIM).filter(|claim| expired.as_deref() != Some(*claim)) {
            let wait = claim.split_once(' ').and_then(|(_, micros)| micros.parse().ok()).unwrap_or_default();
            let mut views = self.cluster.catalog.subscribe();
            let has_ended = async { views.wait_for(|view| view.setting(ARCHIVE_CLAIM) != Some(claim)).await.is_ok() };
            if tokio::time::timeout(Duration::from_micros(wait), has_ended).await.is_err() {
                info!("requested archive step timed out; resuming periodic steps");
            }
            expired = Some(claim.to_owned());
            view = self.cluster.confirmed_view(deadline()).await?;
        }
        Ok(view)
    }

    async fn try_step(
        &self,
        files: &ArchiveFiles,
        reason: StepReason,
        last_step: &mut Option<ArchivedStep>,
    ) -> Result<WrittenStep, Rejection> {
        let view = match reason {
            StepReason::Period => self.unclaimed_view().await?,
            _ => self.cluster.confirmed_view(deadline()).await?,
        };
        if self.hold_if_copy(&view).await? {
            return Err(hold_error(&view));
        }
        let name = head_of(&view).filter(|_| view.setting(ARCHIVE_START).is_some());
        // A store that was emptied takes new steps without an error, and none of them could be restored.
        if let Some(cached) = last_step
            && !files.has_step(&cached.name).await?
        {
            *last_step = None;
        }
        if last_step.as_ref().map(|step| step.name) != name {
            *last_step = match name {
                Some(name) => self.read_head(files, name, last_step.as_ref()).await?,
                None => None,
            };
        }
        let marks_from = match (reason, last_step.as_ref()) {
            (StepReason::Backup { marks_from }, _) => marks_from,
            (_, Some(head)) => head.cut().snapshot,
            (_, None) => {
                self.end_chain(&view).await?;
                return Err(no_first_backup());
            }
        };
        // The cut is taken after the head is known, and so lies above the head's.
        let cut = self.cut(marks_from).await?;
        // A standby must find the timeline of a step no later than the step itself.
        if head_of(&view).is_some_and(|head| has_new_segment(&cut.view, &head)) {
            let (store, cluster) = self.open_mounted().await?;
            store.announce(cluster, &cut.view.timeline()).await?;
        }
        let step = StepWriter { runner: self, files, reason, view, head: last_step.clone() }.write(&cut).await?;
        let step = last_step.insert(step);
        Ok(WrittenStep { cut, name: step.name, stale: step.descriptor.stale.clone() })
    }

    /// Also writes the head's marker, since its writer may have died first. `None` if no step can follow this one.
    async fn read_head(
        &self,
        files: &ArchiveFiles,
        name: StepName,
        known: Option<&ArchivedStep>,
    ) -> Result<Option<ArchivedStep>, Rejection> {
        let mut read = ArchivedStep::read(files, name, known).await;
        // The end of a chain ends its standbys (R83). An announcement is read back, and so tests the store.
        if read.as_ref().is_err_and(is_damage) {
            let (store, cluster) = self.open_mounted().await?;
            store.announce(cluster, &self.timeline().await?).await?;
            read = ArchivedStep::read(files, name, known).await;
        }

        match read {
            Ok(head) => files.publish(&name).await.map(|()| Some(head)),
            Err(error) if is_damage(&error) => {
                warn!(%error, "the archive's last step is lost; a new backup begins the archive again");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl StepWriter<'_> {
    /// Returns the new head.
    async fn write(self, cut: &BackupCut) -> Result<ArchivedStep, Rejection> {
        let objects = |has_chunks| cut.catalog(cut.chunks().take_while(|_| has_chunks).map(|chunk| unplaced(chunk)));
        let catalog =
            Arc::new(StepCatalog::of_view(&cut.view, self.head.as_ref().map(|head| &*head.catalog), objects)?);
        let name = self.name(cut)?;
        let is_third = cut.view.cluster_version() >= ClusterVersion::THIRD;
        let descriptor = StepDescriptor {
            format: if is_third { ARCHIVE_FORMAT_VERSION } else { FIRST_ARCHIVE_FORMAT_VERSION },
            name: name.to_string(),
            cut: Some(TimeIndexEntry { time: name.time, ..cut.time_entry }.into()),
            ..StepDescriptor::default()
        };
        let mut step = ArchivedStep { name, descriptor, checkpoint: Arc::clone(&catalog), catalog };
        if let Some(head) = &self.head {
            let differences = self.runner.write_differences(self.files, head, cut).await?;
            let changes = step.catalog.changes_since(&head.catalog);
            let has_changes =
                !changes.is_empty() || !differences.objects.is_empty() || differences.stale != head.descriptor.stale;
            if !has_changes && self.may_leave_out(name, head, cut) {
                return Ok(ArchivedStep { catalog: step.catalog, ..head.clone() });
            }

            if is_third && differences.stale.is_empty() {
                step.descriptor.last_changes = Some(cut.last_changes(head.cut().version, &differences.last_commits));
            }
            step.descriptor.objects = differences.objects;
            step.descriptor.tables = differences.tables;
            step.descriptor.stale = differences.stale;
            step.descriptor.since = head.cut().snapshot.0;
            step.descriptor.last_removal =
                if head.catalog.loses_name_by(&changes) { name.number } else { head.descriptor.last_removal };
        } else {
            let lost = cut.chunks().filter(|chunk| cut.view.is_lost(chunk));
            step.descriptor.stale = lost.map(|chunk| StaleChunk { chunk: chunk.id.0, ..Default::default() }).collect();
        }

        // The new base has older rows of the lost chunks than the steps before it (R80).
        if matches!(self.reason, StepReason::Backup { .. }) && needs_base(&self.view) {
            step.descriptor.stale.iter_mut().for_each(|stale| stale.since = 0);
        }
        self.store_catalog(&mut step).await?;
        self.publish(&step).await.map(|()| step)
    }

    /// Whether a step without changes is needless.
    fn may_leave_out(&self, name: StepName, head: &ArchivedStep, cut: &BackupCut) -> bool {
        // The first step after a start tells every earlier copy of the directories that it is not the original.
        if has_new_segment(&cut.view, &head.name) || has_failed_since_head(&self.view) {
            return false;
        }
        match self.reason {
            StepReason::Period => name.time.0 - head.name.time.0 < IDLE_STEP_US,
            StepReason::Removal => true,
            StepReason::Request | StepReason::Backup { .. } => false,
        }
    }

    fn name(&self, cut: &BackupCut) -> Result<StepName, Rejection> {
        let last = head_of(&self.view);
        Ok(StepName {
            number: last.map_or(1, |last| last.number + 1),
            // The clocks of two access nodes may differ.
            time: self
                .head
                .as_ref()
                .map_or(cut.time_entry.time, |head| cut.time_entry.time.max(TimeUs(head.name.time.0 + 1))),
            nonce: step_nonce()?,
            parent: self.head.as_ref().map_or(0, |head| head.name.nonce),
            origin: cut.view.timeline().tip(),
        })
    }

    /// Writes a checkpoint once the changes since the last one have cost as much as a new one would.
    async fn store_catalog(&self, step: &mut ArchivedStep) -> Result<(), Rejection> {
        if let Some(head) = self.head.as_ref().filter(|_| !matches!(self.reason, StepReason::Backup { .. })) {
            let spent = head.descriptor.bytes_since_checkpoint + change_bytes(&head.descriptor);
            if head.descriptor.checkpoint.as_ref().is_some_and(|checkpoint| spent < checkpoint.bytes) {
                let changes = step.catalog.changes_since(&head.checkpoint);
                step.descriptor.changed = changes.changed.into_iter().map(Into::into).collect();
                step.descriptor.removed = changes.removed.into_iter().map(Into::into).collect();
                step.descriptor.bytes_since_checkpoint = spent;
                step.descriptor.checkpoint.clone_from(&head.descriptor.checkpoint);
                step.checkpoint = Arc::clone(&head.checkpoint);
                return Ok(());
            }
        }
        let checkpoint = CatalogCheckpoint { objects: step.catalog.objects().cloned().map(Into::into).collect() };
        step.descriptor.checkpoint = Some(self.files.write(step.name.number, &checkpoint).await?);
        Ok(())
    }

    async fn publish(&self, step: &ArchivedStep) -> Result<(), Rejection> {
        let objects = step.descriptor.objects.iter().filter_map(|object| object.object.as_ref());
        // Data nodes whose share is not mounted write into the mount point without an error.
        self.files.check_written(objects.collect()).await?;
        self.files.write_descriptor(&step.name, &step.descriptor).await?;
        let mut commands =
            vec![if_same(&self.view, ARCHIVE_HEAD), if_same(&self.view, ARCHIVE_START), set(ARCHIVE_HEAD, step.name)];
        commands.extend(self.head.is_none().then(|| set(ARCHIVE_START, chain_start(step.name.number, &self.view))));
        commands.extend((self.reason == StepReason::Period).then(|| if_same(&self.view, ARCHIVE_CLAIM)));
        commands.push(unset(ARCHIVE_CLAIM));
        self.runner.change_catalog(commands).await?;

        let published = self.files.publish(&step.name).await;
        if published.is_err() {
            let parent = self.head.as_ref().map(|head| head.name);
            self.runner.change_catalog(vec![note_unlisted(step.name, parent)]).await?;
        }
        published
    }
}

pub(crate) fn is_backup_running(view: &CatalogView) -> bool {
    view.pending_ddls()
        .flat_map(|pending_ddl| &pending_ddl.transfer)
        .any(|transfer| transfer.kind == TransferKind::Backup)
}

fn no_first_backup() -> Rejection {
    Rejection::Unavailable("the archive waits for the backup that begins it".to_owned())
}

fn change_bytes(descriptor: &StepDescriptor) -> u64 {
    let changed = descriptor.changed.iter().map(Message::encoded_len);
    changed.chain(descriptor.removed.iter().map(Message::encoded_len)).sum::<usize>() as u64
}

/// Whether a new cut may succeed. Requests to the store have had their own repetitions.
pub(crate) fn may_pass(rejection: &Rejection) -> bool {
    !matches!(rejection, Rejection::Statement { .. } | Rejection::Catalog { .. } | Rejection::Protocol(_))
}
