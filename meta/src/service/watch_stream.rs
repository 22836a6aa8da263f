//! A stream of catalog changes to one follower.

use std::time::Duration;

use meridian_proto::{CatalogVersion, Rejection, StartNonce, wire};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::MemberPhase;
use crate::catalog::Catalog;
use crate::raft::RaftGroup;

/// Time without a message from the leader after which a member ends its streams, so that their followers choose another
/// member.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// Interval of that check.
const LOOK: Duration = Duration::from_secs(1);
/// Most deltas that are queued for the follower. Further changes are collected in the next delta.
const DELTAS_WAITING_MAX: usize = 1;

type Delta = Result<wire::CatalogDelta, Status>;

/// Streams the changes after version `after`. The first delta is a whole catalog if the history does not reach back
/// that far, or if the follower's `timeline_segment` at that version is of another timeline.
pub(super) fn start(
    group: RaftGroup,
    phase: watch::Receiver<MemberPhase>,
    after: CatalogVersion,
    timeline_segment: StartNonce,
) -> ReceiverStream<Delta> {
    let (sender, receiver) = mpsc::channel(DELTAS_WAITING_MAX);
    tokio::spawn(follow(group, phase, after, timeline_segment, sender));
    ReceiverStream::new(receiver)
}

async fn follow(
    group: RaftGroup,
    mut phase: watch::Receiver<MemberPhase>,
    mut after: CatalogVersion,
    timeline_segment: StartNonce,
    sender: mpsc::Sender<Delta>,
) {
    let (mut progress, mut unchecked) = (group.progress(), Some(timeline_segment));
    loop {
        progress.borrow_and_update();
        // A member that is behind its follower waits: views never go back.
        if group.read(|state| state.catalog.version()) > after {
            let is_own = unchecked.take().is_none_or(|timeline_segment| {
                group.read(|state| state.catalog.timeline_segment_at(after)) == timeline_segment
            });
            let delta = group.read(|state| {
                (is_own && state.history.reaches(after)).then(|| state.history.delta(&state.catalog, after))
            });
            let sent = match delta {
                Some(delta) => send(&sender, delta.into()).await,
                None => send_whole(&sender, &group.read(|state| state.catalog.clone())).await,
            };
            let Some(version) = sent else { return };
            after = version;
            continue;
        }
        let ended = tokio::select! {
            changed = progress.changed() => changed.is_err(),
            () = sender.closed() => true,
            // The member is stopping or cannot continue.
            changed = phase.changed() => changed.is_err() || matches!(*phase.borrow(), MemberPhase::Failed(_)),
            () = tokio::time::sleep(LOOK) => !group.is_current(STALE_AFTER),
        };
        if ended {
            let rejection = Rejection::Unavailable("this access node has no contact with the meta leader".to_owned());
            // Sending fails if the follower is gone.
            let _ = sender.try_send(Err(rejection.into()));
            return;
        }
    }
}

/// Returns the delta's version, or `None` if the follower is gone.
async fn send(sender: &mpsc::Sender<Delta>, delta: wire::CatalogDelta) -> Option<CatalogVersion> {
    let version = CatalogVersion(delta.to);
    sender.send(Ok(delta)).await.ok().map(|()| version)
}

/// Sends a catalog in parts, each made when the follower has room for it.
async fn send_whole(sender: &mpsc::Sender<Delta>, catalog: &Catalog) -> Option<CatalogVersion> {
    let mut pieces = catalog.parts().peekable();
    while let Some(changed) = pieces.next() {
        let is_continued = pieces.peek().is_some();
        send(
            sender,
            wire::CatalogDelta { from: 0, to: catalog.version().0, changed, removed: Vec::new(), is_continued },
        )
        .await?;
    }
    Some(catalog.version())
}
