//! Follows the meta group's watch stream and keeps the newest catalog view.

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::catalog::{CatalogDelta, CatalogObject, CatalogObjectKey, NodeRole};
use meridian_proto::{CatalogVersion, DatabaseId, Rejection, wire};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::meta::MetaClient;
use super::view::CatalogView;

const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// The newest view. Cheap to clone. The task behind it ends with the last clone.
#[derive(Clone)]
pub struct CatalogWatch {
    views: watch::Receiver<Arc<CatalogView>>,
    /// `None` for the whole cluster.
    scope: Option<DatabaseId>,
}

impl CatalogWatch {
    /// Starts to follow the catalog. Must be called within a tokio runtime.
    #[must_use]
    pub fn start(meta: MetaClient) -> Self {
        let (sender, receiver) = watch::channel(Arc::new(CatalogView::default()));
        tokio::spawn(follow(meta, sender));
        Self::relayed(receiver)
    }

    /// Views that the caller passes on from another watch.
    #[must_use]
    pub fn relayed(views: watch::Receiver<Arc<CatalogView>>) -> Self {
        Self { views, scope: None }
    }

    /// A watch whose views have only the contents of one database.
    #[must_use]
    pub fn of_database(&self, id: DatabaseId) -> Self {
        Self { views: self.views.clone(), scope: Some(id) }
    }

    fn narrowed(&self, view: &Arc<CatalogView>) -> Arc<CatalogView> {
        self.scope.map_or_else(|| Arc::clone(view), |id| view.of_database(id))
    }

    #[must_use]
    pub fn current(&self) -> Arc<CatalogView> {
        self.narrowed(&self.views.borrow())
    }

    /// The views of the whole cluster.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.views.clone()
    }

    /// A view at least as new as `version` (R2).
    ///
    /// # Errors
    /// `Unavailable` when it does not come before `deadline`.
    pub async fn wait_for(&self, version: CatalogVersion, deadline: Instant) -> Result<Arc<CatalogView>, Rejection> {
        if let Some(view) = Some(self.current()).filter(|view| view.version() >= version) {
            return Ok(view);
        }
        let mut receiver = self.views.clone();
        let newer = receiver.wait_for(|view| view.version() >= version);
        match tokio::time::timeout_at(deadline, newer).await {
            Ok(Ok(view)) => Ok(self.narrowed(&view)),
            Ok(Err(_)) => Err(Rejection::Unavailable("the catalog watch has ended".to_owned())),
            Err(_) => Err(Rejection::Unavailable(format!(
                "catalog version {version} has not arrived, have {}",
                self.current().version()
            ))),
        }
    }
}

async fn follow(meta: MetaClient, sender: watch::Sender<Arc<CatalogView>>) {
    while !sender.is_closed() {
        if let Some(address) = meta.pick_member() {
            tokio::select! {
                () = follow_member(&meta, &address, &sender) => {}
                () = meta.wait_for_other_leader(&address) => {}
                () = sender.closed() => return,
            }
            meta.forget_leader(&address);
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

/// Follows one member until its stream ends or leaves out a version.
async fn follow_member(meta: &MetaClient, address: &str, sender: &watch::Sender<Arc<CatalogView>>) {
    let request = {
        let view = sender.borrow();
        wire::WatchRequest { after: view.version().0, era: view.timeline_segment_at(view.version()).0 }
    };
    let mut stream = match meta.client(address).watch(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            debug!(address, error = %status.message(), "could not watch the catalog");
            return;
        }
    };
    let mut received = wire::CatalogDelta::default();
    loop {
        match stream.message().await {
            Ok(Some(part)) => {
                received.changed.extend(part.changed);
                received.removed.extend(part.removed);
                if part.is_continued {
                    continue;
                }
                let delta = wire::CatalogDelta { from: part.from, to: part.to, ..std::mem::take(&mut received) };
                if let Err(error) = apply(delta, meta, sender) {
                    warn!(address, %error, "could not apply catalog change; restarting the watch");
                    return;
                }
            }
            Ok(None) => return,
            Err(status) => {
                debug!(address, error = %status.message(), "catalog stream ended");
                return;
            }
        }
    }
}

fn apply(delta: wire::CatalogDelta, meta: &MetaClient, sender: &watch::Sender<Arc<CatalogView>>) -> Result<(), String> {
    let delta = CatalogDelta::try_from(delta).map_err(|error| error.to_string())?;
    let view = sender.borrow().clone();
    if delta.to <= view.version() {
        // A member that lags behind may send an older catalog as a whole. Views never go back.
        return Ok(());
    }
    let next = view.apply(&delta).map_err(|error| error.to_string())?;
    let has_nodes = delta.changed.iter().any(|catalog_object| matches!(catalog_object, CatalogObject::Node(_)));
    if has_nodes || delta.removed.iter().any(|key| matches!(key, CatalogObjectKey::Node(_))) {
        // An access node that joins later may be the only one left to ask. A former address may be another cluster's.
        meta.replace_addresses(&access_addresses(&view), &access_addresses(&next));
    }
    sender.send_replace(Arc::new(next));
    Ok(())
}

fn access_addresses(view: &CatalogView) -> Vec<String> {
    view.nodes().filter(|node| node.role == NodeRole::Access).map(|node| node.address.clone()).collect()
}
