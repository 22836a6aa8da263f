//! Keeps a data node on one catalog timeline (R15). A catalog from an older copy of the access nodes' directories lacks
//! chunks, and reuses their ids and timestamps. The node would delete or mix up rows under it.
//!
//! Every view passes through here. The node gets it only if it continues the last one, and only once that is on disk.
//! A catalog that stays behind sends no view, so each leader is also asked. Only a confirmed leader answers, since
//! other members may lag.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::{CatalogView, CatalogWatch, Cluster};
use meridian_engine::Shard;
use meridian_proto::timeline_segment::OlderCatalog;
use meridian_proto::{CatalogVersion, ChunkId, ClusterId, Epoch, NodeId, Rejection, StartNonce, TableId, wire};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use crate::bridge::{ShardHandle, ShardLane};
use crate::identity::IdentityError;
use crate::seen::{SeenCatalog, SeenFile};
use crate::stored_view::ViewFile;

/// Longest wait for one answer of the meta group. It is longer than an election.
const ASK_WAIT: Duration = Duration::from_secs(5);
/// Pause before a question is repeated.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// Pause before a view that could not be stored is written again. Each attempt writes the whole catalog.
const STORE_AGAIN: Duration = Duration::from_secs(5);

/// The reason why a node cannot go on, once there is one.
pub type FailureSender = Arc<watch::Sender<Option<String>>>;

/// The views that the node may act on. The task behind them ends when this is dropped.
pub struct CatalogLineage {
    pub catalog: CatalogWatch,
    task: JoinHandle<()>,
}

impl CatalogLineage {
    /// Follows `source` from the catalog `seen`, which is the one in the directory.
    pub fn start(
        source: &CatalogWatch,
        directory: &Path,
        seen: SeenCatalog,
        failures: FailureSender,
    ) -> Result<Self, IdentityError> {
        let (files, source) = ((SeenFile::open(directory)?, ViewFile::new(directory)), source.subscribe());
        let (accepted, views) = watch::channel(Arc::default());
        let task = tokio::spawn(async move {
            let reason = relay(source, &accepted, files, seen).await;
            failures.send_replace(Some(reason));
            // Other tasks would end with the views, and give their own reasons.
            accepted.closed().await;
        });
        Ok(Self { catalog: CatalogWatch::relayed(views), task })
    }
}

impl Drop for CatalogLineage {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Passes on views until one must not be used, and returns the reason.
async fn relay(
    mut source: watch::Receiver<Arc<CatalogView>>,
    accepted: &watch::Sender<Arc<CatalogView>>,
    (mut file, mut stored): (SeenFile, ViewFile),
    mut seen: SeenCatalog,
) -> String {
    source.mark_changed();
    // The time of the next attempt, while the stored view lags behind.
    let mut retry_at = None;
    loop {
        tokio::select! {
            changed = source.changed() => if changed.is_err() { break },
            () = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
        }
        let view = Arc::clone(&source.borrow_and_update());
        // The first views of a process may come from a member that lags.
        if view.version() < seen.version {
            continue;
        }
        if let Err(older) = check(seen, view.version(), view.timeline_segment_at(seen.version)) {
            return older.to_string();
        }
        seen = seen_in(&view);
        // R29: the view is stored first, so a crash never leaves it behind `seen`.
        let due = retry_at.is_none_or(|at| at <= Instant::now()).then(|| Arc::clone(&view));
        let saving =
            tokio::task::spawn_blocking(move || (due.map(|view| stored.save(view)), file.save(seen), file, stored));
        let (kept, saved);
        (kept, saved, file, stored) = match saving.await {
            Ok(done) => done,
            Err(error) => return error.to_string(),
        };
        match kept {
            Some(Ok(())) => retry_at = None,
            // A recovery sees from `seen` that the file lags, and does not rely on it.
            Some(Err(error)) => {
                warn!(%error, "could not store the catalog view");
                retry_at = Some(Instant::now() + STORE_AGAIN);
            }
            None => {}
        }
        match saved {
            Ok(()) => {}
            // A full disk takes no rows either, and only a newer view can free space.
            Err(error @ IdentityError::Full { .. }) => warn!(%error, "could not store the catalog version"),
            Err(error) => return error.to_string(),
        }
        accepted.send_replace(view);
    }
    "the catalog watch has ended".to_owned()
}

fn seen_in(view: &CatalogView) -> SeenCatalog {
    SeenCatalog { version: view.version(), timeline: view.timeline_segment_at(view.version()) }
}

/// Checks that a catalog of `version` continues `seen`. `timeline_segment` is that catalog's timeline at the version of
/// `seen`.
fn check(seen: SeenCatalog, version: CatalogVersion, timeline_segment: StartNonce) -> Result<(), OlderCatalog> {
    let own = seen.version;
    if version < own {
        return Err(OlderCatalog(format!("it has version {version}, the node has seen version {own}")));
    }
    if timeline_segment != seen.timeline {
        return Err(OlderCatalog(format!("it has reached version {own} by other changes than the node has seen")));
    }
    Ok(())
}

fn check_answer(seen: SeenCatalog, answer: &wire::LineageResponse) -> Result<(), OlderCatalog> {
    check(seen, CatalogVersion(answer.version), StartNonce(answer.era))
}

/// Checks the leader's catalog at the start of a node, before its directory is changed. Waits for a leader without a
/// limit, and returns the highest id that a chunk has had.
pub async fn check_leader(cluster: &Cluster, seen: SeenCatalog) -> Result<ChunkId, OlderCatalog> {
    loop {
        match cluster.meta.lineage(seen.version, Instant::now() + ASK_WAIT).await {
            Ok(answer) => return check_answer(seen, &answer).map(|()| ChunkId(answer.last_chunk)),
            Err(error) => warn!(%error, "the meta group does not answer yet"),
        }
        tokio::time::sleep(ASK_PAUSE).await;
    }
}

/// Checks the catalog of the member at `address` while the node runs. Returns false if the member gives no answer as
/// the leader of this cluster.
pub async fn check_member(cluster: &Cluster, id: ClusterId, address: &str) -> Result<bool, OlderCatalog> {
    let view = cluster.catalog.current();
    let mut client = cluster.meta.client(address);
    let call = client.lineage(wire::LineageRequest { version: view.version().0 });
    let Ok(Ok(answer)) = tokio::time::timeout(ASK_WAIT, call).await else { return Ok(false) };
    let answer = answer.into_inner();
    if answer.not_leader.is_some() || answer.cluster_id != id.to_string() {
        return Ok(false);
    }
    let is_replaced = view.node(NodeId(answer.node)).is_some_and(|node| node.incarnation.0 > answer.incarnation);
    match check_answer(seen_in(&view), &answer) {
        // That process ends at the first heartbeat, which names the later start. Its successor may still be running.
        Err(error) if is_replaced => error!(address, %error, "ignoring a stale incarnation of an access node"),
        checked => checked?,
    }
    Ok(true)
}

/// Repeats [`check_member`] until the member has answered.
pub async fn check_member_later(cluster: &Cluster, id: ClusterId, address: &str) -> Result<(), OlderCatalog> {
    loop {
        tokio::time::sleep(ASK_PAUSE).await;
        if check_member(cluster, id, address).await? {
            return Ok(());
        }
    }
}

/// A chunk as a shard has it.
#[derive(Clone, Copy)]
struct StoredReplica {
    chunk: ChunkId,
    table: TableId,
    epoch: Epoch,
}

/// Checks the catalog by the node's chunks, for a directory of a release that noted no catalog.
pub async fn check_chunks(
    cluster: &Cluster,
    shards: &[ShardHandle<Shard>],
    last_chunk: ChunkId,
) -> Result<(), OlderCatalog> {
    let (view, stored) = loop {
        let view = cluster.confirmed_view(Instant::now() + ASK_WAIT);
        match futures::try_join!(view, futures::future::try_join_all(shards.iter().map(stored_on))) {
            Ok(both) => break both,
            Err(error) => debug!(%error, "could not check local chunks against the catalog yet"),
        }
        tokio::time::sleep(ASK_PAUSE).await;
    };
    let evidence = stored.into_iter().flatten().find_map(|stored| evidence_in(stored, &view, last_chunk));
    evidence.map_or(Ok(()), |evidence| Err(OlderCatalog(evidence)))
}

async fn stored_on(shard: &ShardHandle<Shard>) -> Result<Vec<StoredReplica>, Rejection> {
    let list = |shard: Shard| async move {
        let stored =
            |chunk| Some(StoredReplica { chunk, table: shard.table_of(chunk)?, epoch: shard.log_end(chunk)?.0 });
        Ok(shard.chunks().into_iter().filter_map(stored).collect())
    };
    shard.call(ShardLane::Control, list).await
}

/// Why a chunk cannot stem from the timeline of `view`, if it cannot.
fn evidence_in(
    StoredReplica { chunk, table, epoch }: StoredReplica,
    view: &CatalogView,
    last_chunk: ChunkId,
) -> Option<String> {
    if chunk > last_chunk {
        return Some(format!("it has never had chunk {chunk}, which the node holds"));
    }
    let known = view.chunk(chunk).or_else(|| view.dropping(chunk))?;
    if known.table != table {
        return Some(format!("its chunk {chunk} is of table {}, the node's is of table {table}", known.table));
    }
    (known.epoch < epoch).then(|| format!("its chunk {chunk} has epoch {}, the node's has epoch {epoch}", known.epoch))
}

#[cfg(test)]
mod tests {
    use meridian_proto::catalog::{CatalogDelta, CatalogObject};
    use meridian_proto::timeline_segment;

    use super::*;
    use crate::seen;

    /// A view of `version` with timelines of (first version, nonce).
    fn view(version: u64, segments: &[(u64, u64)]) -> Arc<CatalogView> {
        let timeline_segment = |(first, mark): &(u64, u64)| {
            CatalogObject::Setting(timeline_segment::setting(CatalogVersion(*first), StartNonce(*mark)))
        };
        let (from, to, changed) =
            (CatalogVersion(0), CatalogVersion(version), segments.iter().map(timeline_segment).collect());
        Arc::new(CatalogView::default().apply(&CatalogDelta { from, to, changed, removed: Vec::new() }).unwrap())
    }

    #[tokio::test]
    async fn views_are_stored_first_and_stay_on_one_timeline() {
        let directory = tempfile::tempdir().unwrap();
        let (source, views) = watch::channel(view(3, &[(1, 7)]));
        let (failures, mut failed) = watch::channel(None);
        let seen = SeenCatalog { version: CatalogVersion(5), timeline: StartNonce(8) };
        let lineage =
            CatalogLineage::start(&CatalogWatch::relayed(views), directory.path(), seen, Arc::new(failures)).unwrap();
        let soon = |wait| Instant::now() + wait;
        assert!(lineage.catalog.wait_for(CatalogVersion(1), soon(ASK_PAUSE)).await.is_err());

        source.send_replace(view(9, &[(1, 7), (4, 8), (6, 9)]));
        lineage.catalog.wait_for(CatalogVersion(9), soon(ASK_WAIT * 6)).await.unwrap();
        assert_eq!(
            seen::read(directory.path()).unwrap(),
            SeenCatalog { version: CatalogVersion(9), timeline: StartNonce(9) }
        );
        assert_eq!(*failed.borrow(), None);

        source.send_replace(view(20, &[(1, 7), (4, 8), (6, 9), (9, 10)]));
        let reason = failed.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(reason.contains("it has reached version 9 by other changes"), "{reason}");
        assert_eq!(lineage.catalog.current().version(), CatalogVersion(9));
        assert_eq!(seen::read(directory.path()).unwrap().version, CatalogVersion(9));
    }
}
