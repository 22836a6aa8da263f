//! Removes backups, and frees the space that no other one needs (R36).

use meridian_proto::sqlstate::{OBJECT_IN_USE, UNDEFINED_OBJECT};
use meridian_proto::transfer::{Floors, TransferKind};
use meridian_proto::{ClusterId, Refusal};
use meridian_store::{Backup, Store, Url};
use tracing::info;

use crate::lease::Lease;
use crate::runner::{Runner, deadline};

impl Runner {
    /// Drops a backup of this cluster, also a damaged one. Returns a warning if its space could not be freed yet.
    pub async fn drop_backup(&self, name: &str) -> Result<Option<String>, Refusal> {
        let (store, cluster) = (self.locations.open(Url::Backup).await?, self.cluster_id().await?);
        let last = store.backups(cluster).await?.last_number();
        let lease = self.lease(TransferKind::Removal, last, name, Floors::default()).await?;
        let dropped = async {
            let number = find(&store, cluster, name).await?;
            if self.is_being_restored(number).await? {
                return Err(Refusal::catalog(OBJECT_IN_USE, format!("backup \"{name}\" is being restored")));
            }
            store.withdraw(cluster, number).await?;
            Ok(collect(&store, cluster, &lease, None).await.err().map(|refusal| uncollected(&refusal)))
        };
        let dropped = dropped.await;
        lease.end().await;
        dropped
    }

    pub(crate) async fn is_being_restored(&self, number: u64) -> Result<bool, Refusal> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        Ok(view.workspaces().flat_map(|of| &of.transfer).any(|of| !of.kind.writes() && of.number == number))
    }
}

async fn find(store: &Store, cluster: ClusterId, name: &str) -> Result<u64, Refusal> {
    let listing = store.backups(cluster).await?;
    let whole = listing.backups.iter().find(|backup| backup.is_called(name)).map(Backup::number);
    let damaged = Backup::number_in(name).filter(|number| listing.unreadable.iter().any(|(of, _)| of == number));
    whole
        .or(damaged)
        .ok_or_else(|| Refusal::catalog(UNDEFINED_OBJECT, format!("this cluster has no backup \"{name}\"")))
}

pub(crate) async fn collect(
    store: &Store,
    cluster: ClusterId,
    lease: &Lease,
    needed: Option<u64>,
) -> Result<(), Refusal> {
    let garbage = store.find_garbage(cluster, lease.number, needed).await?;
    // A backup that began before the search might share objects with one that was withdrawn since.
    lease.confirm().await?;
    let bytes = garbage.bytes;
    store.delete_garbage(garbage).await?;
    info!(task = "backup collector", bytes, "deleted the objects that no backup names");
    Ok(())
}

pub(crate) fn uncollected(refusal: &Refusal) -> String {
    format!("the space of old backups was not freed: {refusal}")
}
