//! Removes backups, and frees the space that no other backup and no other timeline needs (R36, R45).

use std::collections::HashMap;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::archive::ARCHIVE_START;
use meridian_proto::sqlstate::{OBJECT_IN_USE, UNDEFINED_OBJECT};
use meridian_proto::transfer::TransferKind;
use meridian_store::{Backup, BackupRetention, StandbyNote};
use tracing::info;

use crate::head::{chain_start, first_number, head_of};
use crate::runner::{BackupRunner, deadline, format_time, if_same, now, set, with_hint};
use crate::writer::StoreWriter;

/// Age that a backup must have before the steps up to it are deleted. A standby looks for them twice a second.
const STANDBY_GRACE: Duration = Duration::from_secs(3);

/// The event after which a collector runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CollectionCause {
    /// The backup with this number is complete.
    Backup(u64),
    FailedBackup,
    Drop,
}

impl BackupRunner {
    /// Drops a backup of this cluster, also a damaged one. Returns the warnings.
    pub async fn drop_backup(&self, name: &str) -> Result<Vec<String>, Rejection> {
        let mut writer = self.store_writer(TransferKind::Removal, name).await?;
        let dropped = writer.drop_backup(name).await;
        writer.lease.end().await;
        dropped
    }

    async fn is_being_restored(&self, number: u64) -> Result<bool, Rejection> {
        Ok(is_being_restored(&*self.cluster.confirmed_view(deadline()).await?, number))
    }
}

impl StoreWriter<'_> {
    async fn drop_backup(&mut self, name: &str) -> Result<Vec<String>, Rejection> {
        let number = self.find(name)?;
        if !self.ownership.is_exclusive(number) {
            let message = format!("another timeline of this cluster may need backup \"{name}\"");
            return Err(with_hint(OBJECT_IN_USE, message, self.store.release_hint(self.cluster)));
        }
        if self.runner.is_being_restored(number).await? {
            return Err(Rejection::catalog(OBJECT_IN_USE, format!("backup \"{name}\" is being restored")));
        }
        self.store.withdraw(self.cluster, number).await?;

        let collected = self.collect(CollectionCause::Drop).await;
        let expired = self.expire_steps(None, CollectionCause::Drop).await;
        let mut warnings = expired.unwrap_or_else(|rejection| vec![uncollected(&rejection)]);
        warnings.extend(collected.err().map(|rejection| uncollected(&rejection)));
        warnings.dedup();
        Ok(warnings)
    }

    /// Two timelines may have given one name at the same moment. The own backup is meant then.
    fn find(&self, name: &str) -> Result<u64, Rejection> {
        let named = self.listing.backups.iter().filter(|backup| backup.is_called(name));
        let whole = named.min_by_key(|backup| backup.is_foreign_to(&self.ownership.timelines.own)).map(Backup::number);
        let is_unreadable = |number: &u64| self.listing.unreadable.iter().any(|(damaged, _)| damaged == number);
        whole
            .or(Backup::number_in(name).filter(is_unreadable))
            .ok_or_else(|| Rejection::catalog(UNDEFINED_OBJECT, format!("this cluster has no backup \"{name}\"")))
    }

    /// Drops the expired backups. Those of released timelines are judged apart, so that none of them takes the place of
    /// an own daily backup. `taken` is newer than the listing.
    pub(crate) async fn expire(&self, retention: BackupRetention, taken: Option<&Backup>) -> Result<(), Rejection> {
        let (foreign, own): (Vec<_>, Vec<_>) = self
            .listing
            .backups
            .iter()
            .cloned()
            .partition(|backup| backup.is_foreign_to(&self.ownership.timelines.own));
        for mut backups in [own, foreign] {
            backups.extend(taken.cloned());
            // The times at the start of `keep_all` are restored from the backup before it, and so are lost chunks.
            let is_partial = backups.last().is_some_and(Backup::is_partial);
            let base = base_of_window(&backups, retention.keep_all).filter(|base| base.step().is_some() || is_partial);
            let expired = retention.expired(&backups, now()).filter(|backup| Some(*backup) != base);
            let expired: Vec<u64> = expired.map(Backup::number).collect();
            for number in expired {
                if self.ownership.is_exclusive(number) && !self.runner.is_being_restored(number).await? {
                    self.store.withdraw(self.cluster, number).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes the archived steps before the oldest backup, or before the one that `keep_all` begins with. Returns the
    /// warnings about standbys.
    pub(crate) async fn expire_steps(
        &self,
        keep_all: Option<Duration>,
        cause: CollectionCause,
    ) -> Result<Vec<String>, Rejection> {
        let view = self.runner.cluster.confirmed_view(deadline()).await?;
        // Two timelines give the same numbers to different steps.
        let Some(head) = head_of(&view).filter(|_| !self.ownership.timelines.is_forked()) else {
            return Ok(Vec::new());
        };
        let listing = self.store.confirmed_backups(self.cluster).await?;
        if !listing.unreadable.is_empty() {
            return Ok(Vec::new());
        }

        let mut own = listing.backups;
        own.retain(|backup| !backup.is_foreign_to(&self.ownership.timelines.own));
        let base = keep_all.and_then(|keep_all| base_of_window(&own, keep_all)).map_or(0, Backup::number);
        let kept = own.iter().filter(|backup| backup.number() >= base || is_being_restored(&view, backup.number()));
        let oldest = kept.filter_map(|backup| Some((backup.step()?, age_of(backup)))).min();
        if let Some((_, age)) = oldest.filter(|(step, _)| Some(step.number) > first_number(&view)) {
            tokio::time::sleep(STANDBY_GRACE.saturating_sub(age)).await;
        }

        let kept_from = oldest.map_or(head.number + 1, |(step, _)| step.number);
        let has_base = own.iter().filter_map(Backup::step).any(|step| Some(step.number) >= first_number(&view));
        let notes = self.store.standby_notes(self.cluster).await?;
        let behind = standbys_before(&notes, kept_from);
        if cause == CollectionCause::Drop && !behind.is_empty() {
            if let Some(first) = first_number(&view).filter(|_| !has_base) {
                // The chain goes on for its standbys, and gets another backup.
                let start = set(ARCHIVE_START, chain_start(first, &view));
                self.runner.change_catalog(vec![if_same(&view, ARCHIVE_START), start]).await?;
            }
            return Ok(behind.iter().map(|note| warn_of(note, "they are kept only until the next backup")).collect());
        }

        if !has_base {
            self.runner.end_chain(&view).await?;
        }
        self.store.archive(self.cluster).delete_below(kept_from).await?;
        for note in notes.iter().filter(|note| note.step.number < kept_from) {
            self.store.delete_standby_note(self.cluster, *note).await?;
        }

        let mut warnings: Vec<_> = behind.iter().map(|note| warn_of(note, "they have expired")).collect();
        let had_earlier = self.listing.backups.iter().filter_map(Backup::step).any(|step| step.number < kept_from);
        if cause == CollectionCause::Drop && had_earlier {
            let time = format_time(oldest.map_or(head.time, |(step, _)| step.time));
            warnings.push(format!(
                "the steps up to {time} were deleted; a standby that reads them at its restore.url, and is behind that \
                 time, must be restored anew"
            ));
        }
        Ok(warnings)
    }

    /// Deletes the objects that no backup names. A store that takes no roll is freed first, and gets the roll then.
    pub(crate) async fn collect(&mut self, cause: CollectionCause) -> Result<(), Rejection> {
        let needed = if let CollectionCause::Backup(number) = cause { Some(number) } else { None };
        let mut garbage = self.store.find_garbage(self.cluster, self.last_claimed(), needed, &self.ownership).await?;
        if self.write_failure.is_none() {
            self.write_failure = self.store.record_search(&mut garbage).await.err();
        }

        let has_roll = self.write_failure.is_none();
        if !has_roll {
            self.forget_checkpoint().await?;
        } else if cause == CollectionCause::FailedBackup {
            self.spare_checkpoint(&mut garbage).await?;
        }

        // A backup that began before the search might share objects with one that was withdrawn since.
        self.confirm_deletion().await?;
        self.store.delete_garbage(&garbage).await?;
        info!(task = "backup collector", bytes = garbage.bytes(), "deleted unreferenced backup objects");
        if !has_roll {
            // If the store is still full, the next collector writes the roll.
            let _ = self.store.record_search(&mut garbage).await;
        }
        Ok(())
    }
}

/// The newest note of each standby, if it lies before the step with this number. `notes` are in order.
fn standbys_before(notes: &[StandbyNote], number: u64) -> Vec<StandbyNote> {
    let newest: HashMap<_, _> = notes.iter().map(|note| (note.standby, *note)).collect();
    notes.iter().filter(|note| newest[&note.standby] == **note && note.step.number < number).copied().collect()
}

fn warn_of(note: &StandbyNote, fate: &str) -> String {
    format!("the standby {} still needs the steps after {}; {fate}", note.standby, format_time(note.step.time))
}

/// The newest of the backups that is at least so old, and from which the steps after it can be restored (R80).
fn base_of_window(backups: &[Backup], keep_all: Duration) -> Option<&Backup> {
    backups.iter().rfind(|backup| age_of(backup) >= keep_all && (backup.step().is_some() || !backup.is_partial()))
}

fn age_of(backup: &Backup) -> Duration {
    Duration::from_micros(u64::try_from(now().0 - backup.cut().time.0).unwrap_or(0))
}

fn is_being_restored(view: &CatalogView, number: u64) -> bool {
    let running = view.pending_ddls().filter(|pending_ddl| !pending_ddl.is_interrupted_restore());
    running.flat_map(|ddl| &ddl.transfer).any(|transfer| !transfer.kind.writes() && transfer.number == number)
}

pub(crate) fn uncollected(rejection: &Rejection) -> String {
    format!("the space of old backups was not freed: {rejection}")
}
