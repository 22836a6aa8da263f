//! Removes backups, and frees the space that no other backup and no other timeline needs (R36, R45).

use meridian_proto::Refusal;
use meridian_proto::sqlstate::{OBJECT_IN_USE, UNDEFINED_OBJECT};
use meridian_proto::transfer::TransferKind;
use meridian_store::{Backup, Retention};
use tracing::info;

use crate::runner::{Runner, deadline, now, with_hint};
use crate::writer::StoreWriter;

impl Runner {
    /// Drops a backup of this cluster, also a damaged one. Returns a warning if its space could not be freed yet.
    pub async fn drop_backup(&self, name: &str) -> Result<Option<String>, Refusal> {
        let mut writer = self.store_writer(TransferKind::Removal, name).await?;
        let dropped = writer.drop_backup(name).await;
        writer.lease.end().await;
        dropped
    }

    async fn is_being_restored(&self, number: u64) -> Result<bool, Refusal> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        let running = view.workspaces().filter(|workspace| !workspace.is_interrupted_restore());
        Ok(running.flat_map(|of| &of.transfer).any(|of| !of.kind.writes() && of.number == number))
    }
}

impl StoreWriter<'_> {
    async fn drop_backup(&mut self, name: &str) -> Result<Option<String>, Refusal> {
        let number = self.find(name)?;
        if !self.ownership.is_exclusive(number) {
            let message = format!("another timeline of this cluster may need backup \"{name}\"");
            return Err(with_hint(OBJECT_IN_USE, message, self.store.release_hint(self.cluster)));
        }
        if self.runner.is_being_restored(number).await? {
            return Err(Refusal::catalog(OBJECT_IN_USE, format!("backup \"{name}\" is being restored")));
        }
        self.store.withdraw(self.cluster, number).await?;
        Ok(self.collect(None).await.err().map(|refusal| uncollected(&refusal)))
    }

    /// Two timelines may have given one name at the same moment. The own backup is meant then.
    fn find(&self, name: &str) -> Result<u64, Refusal> {
        let named = self.listing.backups.iter().filter(|backup| backup.is_called(name));
        let whole = named.min_by_key(|backup| backup.is_foreign_to(&self.ownership.timelines.own)).map(Backup::number);
        let is_unreadable = |number: &u64| self.listing.unreadable.iter().any(|(damaged, _)| damaged == number);
        whole
            .or(Backup::number_in(name).filter(is_unreadable))
            .ok_or_else(|| Refusal::catalog(UNDEFINED_OBJECT, format!("this cluster has no backup \"{name}\"")))
    }

    /// Drops the expired backups before `newest`. Those of released timelines are judged apart, so that none of them
    /// takes the place of an own daily backup.
    pub(crate) async fn expire(&self, retention: Retention, newest: &Backup) -> Result<(), Refusal> {
        let (foreign, own): (Vec<_>, Vec<_>) = self
            .listing
            .backups
            .iter()
            .cloned()
            .partition(|backup| backup.is_foreign_to(&self.ownership.timelines.own));
        for mut backups in [own, foreign] {
            backups.push(newest.clone());
            let expired: Vec<u64> = retention.expired(&backups, now()).map(Backup::number).collect();
            for number in expired {
                if self.ownership.is_exclusive(number) && !self.runner.is_being_restored(number).await? {
                    self.store.withdraw(self.cluster, number).await?;
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn collect(&mut self, needed: Option<u64>) -> Result<(), Refusal> {
        let garbage = self.store.find_garbage(self.cluster, self.lease.number, needed, &self.ownership).await?;
        // A backup that began before the search might share objects with one that was withdrawn since.
        self.confirm().await?;
        let bytes = garbage.bytes;
        self.store.delete_garbage(garbage).await?;
        info!(task = "backup collector", bytes, "deleted the objects that no backup names");
        Ok(())
    }
}

pub(crate) fn uncollected(refusal: &Refusal) -> String {
    format!("the space of old backups was not freed: {refusal}")
}
