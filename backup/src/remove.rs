//! Removes backups, and frees the space that no other backup and no other timeline needs (R36, R45).

use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{OBJECT_IN_USE, UNDEFINED_OBJECT};
use meridian_proto::transfer::TransferKind;
use meridian_store::{Backup, BackupRetention};
use tracing::info;

use crate::archive::{first_number, head_of};
use crate::runner::{BackupRunner, deadline, now, with_hint};
use crate::writer::StoreWriter;

/// Age that a backup must have before the steps up to it are deleted. A standby looks for them twice a second.
const STANDBY_GRACE: Duration = Duration::from_secs(3);

impl BackupRunner {
    /// Drops a backup of this cluster, also a damaged one. Returns a warning if its space could not be freed yet.
    pub async fn drop_backup(&self, name: &str) -> Result<Option<String>, Rejection> {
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
    async fn drop_backup(&mut self, name: &str) -> Result<Option<String>, Rejection> {
        let number = self.find(name)?;
        if !self.ownership.is_exclusive(number) {
            let message = format!("another timeline of this cluster may need backup \"{name}\"");
            return Err(with_hint(OBJECT_IN_USE, message, self.store.release_hint(self.cluster)));
        }
        if self.runner.is_being_restored(number).await? {
            return Err(Rejection::catalog(OBJECT_IN_USE, format!("backup \"{name}\" is being restored")));
        }
        self.store.withdraw(self.cluster, number).await?;
        let freed = async { self.collect(None).await.and(self.expire_steps(None).await) };
        Ok(freed.await.err().map(|rejection| uncollected(&rejection)))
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

    /// Drops the expired backups before `newest`. Those of released timelines are judged apart, so that none of them
    /// takes the place of an own daily backup.
    pub(crate) async fn expire(&self, retention: BackupRetention, newest: &Backup) -> Result<(), Rejection> {
        let (foreign, own): (Vec<_>, Vec<_>) = self
            .listing
            .backups
            .iter()
            .cloned()
            .partition(|backup| backup.is_foreign_to(&self.ownership.timelines.own));
        for mut backups in [own, foreign] {
            backups.push(newest.clone());
            // The times at the start of `keep_all` are restored from the backup before it.
            let base = base_of_window(&backups, retention.keep_all).filter(|base| base.step().is_some());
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

    /// Deletes the archived steps before the oldest backup, or before the one that `keep_all` begins with.
    pub(crate) async fn expire_steps(&self, keep_all: Option<Duration>) -> Result<(), Rejection> {
        let view = self.runner.cluster.confirmed_view(deadline()).await?;
        // Two timelines give the same numbers to different steps.
        let Some(head) = head_of(&view).filter(|_| !self.ownership.timelines.is_forked()) else { return Ok(()) };
        let listing = self.store.indexed_backups(self.cluster).await?;
        if !listing.unreadable.is_empty() {
            return Ok(());
        }
        let mut own = listing.backups;
        own.retain(|backup| !backup.is_foreign_to(&self.ownership.timelines.own));
        let base = keep_all.and_then(|keep_all| base_of_window(&own, keep_all)).map_or(0, Backup::number);
        let kept = own.iter().filter(|backup| backup.number() >= base || is_being_restored(&view, backup.number()));
        let oldest = kept.filter_map(|backup| Some((backup.step()?.number, age_of(backup)))).min();
        if let Some((_, age)) = oldest.filter(|(number, _)| Some(*number) > first_number(&view)) {
            tokio::time::sleep(STANDBY_GRACE.saturating_sub(age)).await;
        }
        if own.iter().filter_map(Backup::step).all(|step| Some(step.number) < first_number(&view)) {
            self.runner.end_chain(&view).await?;
        }
        self.store.archive(self.cluster).delete_below(oldest.map_or(head.number + 1, |(number, _)| number)).await
    }

    pub(crate) async fn collect(&mut self, needed: Option<u64>) -> Result<(), Rejection> {
        let garbage = self.store.find_garbage(self.cluster, self.lease.number, needed, &self.ownership).await?;
        // A backup that began before the search might share objects with one that was withdrawn since.
        self.confirm().await?;
        let bytes = garbage.bytes;
        self.store.delete_garbage(garbage).await?;
        info!(task = "backup collector", bytes, "deleted unreferenced backup objects");
        Ok(())
    }
}

/// The newest of the backups that is at least so old.
fn base_of_window(backups: &[Backup], keep_all: Duration) -> Option<&Backup> {
    backups.iter().rfind(|backup| age_of(backup) >= keep_all)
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
