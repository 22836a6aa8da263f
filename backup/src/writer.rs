//! The right to change the store of backups. A lease excludes the cluster's other access nodes (R34), and the claim of
//! the lease's number keeps the cluster's other timelines apart (R45).

use std::time::Duration;

use meridian_proto::command::MetaCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::IO_ERROR;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::transfer::{CounterFloors, LAST_BACKUP, TransferKind};
use meridian_proto::{ClusterId, Rejection};
use meridian_store::{BackupListing, BackupOwnership, BlobStore, NumberClaim, UrlSetting};
use tracing::{debug, warn};

use crate::lease::TransferLease;
use crate::runner::{BackupRunner, deadline, with_hint};

/// The setting with the number of the last complete backup and the URL of its store.
const LAST_STORE: &str = "backup.store";
/// Numbers that a writer tries. It loses one only to another timeline that begins at the same moment.
const CLAIMS_MAX: u64 = 16;
/// Pause before a starting node repeats its announcement.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(10);
/// Time within which a store that has rejected a write must answer a listing, to count as full and not as down.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct StoreWriter<'a> {
    pub runner: &'a BackupRunner,
    pub store: BlobStore,
    pub cluster: ClusterId,
    pub lease: TransferLease,
    pub ownership: BackupOwnership,
    /// The backups of all timelines, as they were after the claim.
    pub listing: BackupListing,
    /// The error of a write that the store has rejected. Such a writer can only delete (R84).
    pub write_failure: Option<Rejection>,
    claim: NumberClaim,
}

impl BackupRunner {
    /// Waits for the turn to write. The caller ends the writer's lease.
    pub(crate) async fn store_writer(&self, kind: TransferKind, name: &str) -> Result<StoreWriter<'_>, Rejection> {
        let (store, cluster) = self.open_mounted().await?;
        if store.key_id() != 0 {
            self.cluster.catalog.current().cluster_version().require(ClusterVersion::SECOND, "backup.key_file")?;
        }
        let mut skipped = 0;
        for attempt in 0..CLAIMS_MAX {
            let claimed = store.claims(cluster).await?.last().map_or(0, |claim| claim.number);
            let last = store.last_number(cluster).await?.max(claimed);
            let lease = self.lease(kind, last + skipped, name, CounterFloors::default(), None).await?;
            let timeline = self.cluster.catalog.current().timeline();
            let claim = NumberClaim { number: lease.number, origin: timeline.tip() };
            let (store, ownership, listing) = (store.clone(), BackupOwnership::default(), BackupListing::default());
            let mut writer =
                StoreWriter { runner: self, store, cluster, lease, ownership, listing, write_failure: None, claim };
            let is_claimed = writer.try_claim(&timeline).await;
            if matches!(is_claimed, Ok(true)) {
                return Ok(writer);
            }
            writer.lease.end().await;
            is_claimed?;
            // Two timelines in step would collide again, but the nonces of their segments differ.
            skipped = (claim.origin.segment.0 >> attempt) & 1;
        }
        Err(Rejection::Unavailable(format!("another timeline of this cluster keeps writing to {}", store.url())))
    }

    /// Announces the timeline of a starting node, so that a copy made before this start spares the shared backups.
    pub async fn announce_start(&self) {
        if self.locations.backup.is_none() {
            return;
        }
        while let Err(error) = self.try_announce().await {
            debug!(%error, "could not announce the timeline in the backup store yet");
            tokio::time::sleep(ANNOUNCE_AGAIN).await;
        }
    }

    async fn try_announce(&self) -> Result<(), Rejection> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        let (store, cluster) = self.open_mounted().await?;
        if view.setting(LAST_BACKUP).is_some() {
            store.announce(cluster, &view.timeline()).await?;
        }
        if store.timelines(cluster, self.timeline()).await?.is_forked() {
            warn!("{}", store.fork_warning(cluster));
        }
        Ok(())
    }

    /// Rejects a directory that has held the cluster's backups and is empty now, as the mount point of a share is.
    pub(crate) async fn open_mounted(&self) -> Result<(BlobStore, ClusterId), Rejection> {
        let (store, cluster) = (self.locations.open(UrlSetting::Backup).await?, self.cluster_id().await?);
        let has_backups = self.cluster.confirmed_view(deadline()).await?.setting(LAST_BACKUP).is_some();
        let is_same_store = self.last_store().is_none_or(|(_, url)| url == store.url());
        if has_backups
            && is_same_store
            && let Some(directory) = store.missing_backup_directory(cluster).await
        {
            let message = format!("{} lacks the earlier backups of this cluster", store.url());
            let hint = format!(
                "Mount the share. If the store is meant to be empty, create the directory {}.",
                directory.display()
            );
            return Err(with_hint(IO_ERROR, message, hint));
        }
        Ok((store, cluster))
    }

    fn last_store(&self) -> Option<(u64, String)> {
        let view = self.cluster.catalog.current();
        let (number, url) = view.setting(LAST_STORE)?.split_once(' ')?;
        Some((number.parse().ok()?, url.to_owned()))
    }
}

impl StoreWriter<'_> {
    /// Every timeline writes before it lists, so at least one of two sees the other's claim.
    async fn try_claim(&mut self, timeline: &CatalogTimeline) -> Result<bool, Rejection> {
        let (store, cluster, own) = (&self.store, self.cluster, self.claim);
        let written = async {
            store.announce(cluster, timeline).await?;
            store.write_claim(cluster, own).await
        };
        if let Err(rejection) = written.await {
            if !self.is_store_up().await {
                return Err(rejection);
            }
            self.write_failure = Some(rejection);
        }

        let claims = store.claims(cluster).await?;
        self.listing = store.indexed_backups(cluster).await?;
        let is_overtaken = claims.iter().any(|claim| *claim != own && claim.number >= own.number);
        if self.write_failure.is_none() && (is_overtaken || self.listing.last_number() >= own.number) {
            return store.delete_claim(cluster, own).await.map(|()| false);
        }
        self.ownership = BackupOwnership { claims, timelines: store.timelines(cluster, self.runner.timeline()).await? };
        Ok(true)
    }

    /// Succeeds only if the lease stands, and no running copy of the cluster takes this writer's number for its own.
    /// Returns a timeline whose tip no copy has that was made before this call.
    pub async fn confirm(&mut self) -> Result<CatalogTimeline, Rejection> {
        self.lease.confirm().await?;
        let timeline = self.runner.cluster.catalog.current().timeline();
        self.store.announce(self.cluster, &timeline).await?;
        self.check_no_new_copy().await.map(|()| timeline)
    }

    /// Like [`Self::confirm`], for a deletion, which goes on if the store takes no announcement.
    pub async fn confirm_deletion(&mut self) -> Result<(), Rejection> {
        self.lease.confirm().await?;
        if self.write_failure.is_none() {
            let timeline = self.runner.cluster.catalog.current().timeline();
            self.write_failure = self.store.announce(self.cluster, &timeline).await.err();
        }
        self.check_no_new_copy().await
    }

    pub async fn is_store_up(&self) -> bool {
        matches!(tokio::time::timeout(ANSWER_WAIT, self.store.clusters()).await, Ok(Ok(_)))
    }

    /// The greatest number whose objects this writer may collect. Its own counts only if it is claimed.
    pub fn last_claimed(&self) -> u64 {
        if self.write_failure.is_none() {
            return self.lease.number;
        }
        self.ownership.claims.last().map_or(0, |claim| claim.number).max(self.listing.last_number())
    }

    async fn check_no_new_copy(&mut self) -> Result<(), Rejection> {
        self.ownership.timelines = self.store.timelines(self.cluster, self.runner.timeline()).await?;
        if !self.ownership.timelines.is_after_forks(self.claim.origin) {
            let reason = "a copy of this cluster was started while the store of backups was being changed";
            return Err(Rejection::Unavailable(reason.to_owned()));
        }
        Ok(())
    }

    /// Remembers where the backup has gone. Without the note a later backup only takes the store for the former one.
    pub async fn note_store(&self) {
        let value = Some(format!("{} {}", self.lease.number, self.store.url()));
        let command = MetaCommand::SetSetting { name: LAST_STORE.to_owned(), value };
        if let Err(error) = self.runner.cluster.meta.propose(command, deadline()).await {
            warn!(%error, "could not record the store of the last backup");
        }
    }

    /// The ways in which the store is not as this cluster has left it.
    pub fn warnings(&self) -> Vec<String> {
        let forked = self.ownership.timelines.is_forked().then(|| self.store.fork_warning(self.cluster));
        let lacking = self.runner.last_store().filter(|(number, _)| *number > self.listing.last_number());
        let lacking = lacking.map(|(number, url)| {
            format!("{} lacks this cluster's last backup, number {number}, which went to {url}", self.store.url())
        });
        forked.into_iter().chain(lacking).collect()
    }
}
