//! A data node's part in a recovery of the meta group (R29). The service works on the directory's files alone, so it
//! answers whether or not the node runs.
//!
//! A recovery writes the file `fence` twice: to take the node from its group, and to name the new one. Both times the
//! process must start again. So no task, request or view of one group ever meets the other.
//!
//! Layout: "The fence of a data node" in `docs/internals/format/shard.md`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::wire::recovery_server::{Recovery, RecoveryServer};
use meridian_proto::{Rejection, frame, wire};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tracing::warn;

use crate::identity::{self, DataNodeIdentity, IdentityError, io_error, replace};
use crate::{seen, stored_view};

const FENCE_FILE: &str = "fence";

/// Type of the record, which is also the version of the format.
const RECORD_TYPE: u8 = 4;

/// Free space that a change of the fence requires. With less than half of it, the process would not start again.
const SPACE_BYTES_MIN: u64 = 8 << 20;

type RecoveryReply<T> = Result<Response<T>, Status>;

/// The service of one process. Cheap to clone.
#[derive(Clone)]
pub struct RecoveryService(Arc<Inner>);

struct Inner {
    directory: PathBuf,
    has_access_role: bool,
    /// The fence behind which this process has started.
    at_start: wire::FenceState,
    /// The fence in the file.
    fence: watch::Sender<wire::FenceState>,
    /// Locked while the fence is checked and written.
    changing: Mutex<()>,
}

impl RecoveryService {
    /// Reads the fence of a data directory, which may be missing. At the first start behind a new fence, `leave_group`
    /// is called with its generation. It is called again after a crash.
    pub fn open(
        directory: &Path,
        has_access_role: bool,
        leave_group: impl FnOnce(u64) -> Result<(), String>,
    ) -> Result<Self, String> {
        let mut fence = read_fence(directory).map_err(|error| error.to_string())?;
        if fence.is_waiting() && !fence.is_stopped {
            leave_group(fence.generation.unwrap_or_default().number)?;
            fence.is_stopped = true;
            write_fence(directory, &fence).map_err(|error| error.to_string())?;
        }
        let (at_start, fence) = (fence.clone(), watch::Sender::new(fence));
        Ok(Self(Arc::new(Inner {
            directory: directory.to_owned(),
            has_access_role,
            at_start,
            fence,
            changing: Mutex::default(),
        })))
    }

    #[must_use]
    pub fn server(&self) -> RecoveryServer<Self> {
        RecoveryServer::new(self.clone()).max_encoding_message_size(CATALOG_BYTES_MAX)
    }

    /// The fence behind which this process has started.
    #[must_use]
    pub fn fence_at_start(&self) -> &wire::FenceState {
        &self.0.at_start
    }

    /// Waits until the process must start again.
    pub async fn fence_changed(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.fence.subscribe().wait_for(|fence| *fence != self.0.at_start).await;
    }

    /// The view in the directory; the empty one if there is none.
    pub async fn stored_view(&self) -> Result<CatalogView, Rejection> {
        self.on_files(|inner| stored_view::read(&inner.directory).map_err(to_rejection)).await
    }

    async fn on_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Rejection> {
        let inner = Arc::clone(&self.0);
        let done = tokio::task::spawn_blocking(move || work(&inner)).await;
        done.map_err(|error| Rejection::Unavailable(error.to_string()))?
    }
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    async fn survey(&self, _: Request<wire::SurveyRequest>) -> RecoveryReply<wire::SurveyResponse> {
        Ok(Response::new(self.on_files(Inner::survey).await?))
    }

    async fn read_view(&self, _: Request<wire::ReadViewRequest>) -> RecoveryReply<wire::CatalogDelta> {
        Ok(Response::new(self.stored_view().await?.delta_since(&CatalogView::default()).into()))
    }

    async fn fence(&self, request: Request<wire::FenceRequest>) -> RecoveryReply<wire::Done> {
        let request = request.into_inner();
        self.on_files(move |inner| inner.change(|fence| fenced(fence, &inner.identity()?, request))).await?;
        Ok(Response::new(wire::Done {}))
    }

    async fn direct(&self, request: Request<wire::DirectRequest>) -> RecoveryReply<wire::Done> {
        let group = request.into_inner().group.unwrap_or_default();
        self.on_files(move |inner| inner.change(|fence| directed(fence, group))).await?;
        Ok(Response::new(wire::Done {}))
    }

    async fn read_fence(&self, _: Request<wire::ReadFenceRequest>) -> RecoveryReply<wire::FenceState> {
        Ok(Response::new(self.0.fence.borrow().clone()))
    }
}

impl Inner {
    fn identity(&self) -> Result<DataNodeIdentity, Rejection> {
        identity::read(&self.directory)
            .map_err(to_rejection)?
            .ok_or_else(|| to_rejection("its data directory is empty"))
    }

    fn survey(&self) -> Result<wire::SurveyResponse, Rejection> {
        // The files are read against the order of their writes. A running node's view is then never behind `seen`.
        let (fence, identity) = (self.fence.borrow().clone(), self.identity()?);
        let seen = seen::read(&self.directory).map_err(to_rejection)?;
        Ok(wire::SurveyResponse {
            cluster_id: identity.cluster.to_string(),
            node: identity.node.0,
            incarnation: identity.incarnation.0,
            seen_version: seen.version.0,
            seen_era: seen.timeline.0,
            seen_at: seen::written_at(&self.directory).unwrap_or(0),
            view_version: stored_view::read(&self.directory).map_err(to_rejection)?.version().0,
            fence: Some(fence),
            has_access_role: self.has_access_role,
        })
    }

    fn change(
        &self,
        next: impl FnOnce(wire::FenceState) -> Result<wire::FenceState, Rejection>,
    ) -> Result<(), Rejection> {
        let _changing = self.changing.lock();
        let before = self.fence.borrow().clone();
        let next = next(before.clone())?;
        if next != before {
            let disk = nix::sys::statvfs::statvfs(&self.directory).ok().filter(|disk| disk.blocks() > 0);
            if disk.is_some_and(|disk| disk.blocks_available().saturating_mul(disk.fragment_size()) < SPACE_BYTES_MIN) {
                return Err(to_rejection("the disk is full; free some space, and repeat the command"));
            }
            write_fence(&self.directory, &next).map_err(to_rejection)?;
            warn!(fence = ?next, "a recovery of the meta group has changed this node's fence");
            self.fence.send_replace(next);
        }
        Ok(())
    }
}

/// The fence after a request to leave the group. Of two attempts with one number, a node follows only the first.
fn fenced(
    fence: wire::FenceState,
    own: &DataNodeIdentity,
    request: wire::FenceRequest,
) -> Result<wire::FenceState, Rejection> {
    let wire::FenceRequest { cluster_id, node, generation } = request;
    if cluster_id != own.cluster.to_string() || node != own.node.0 {
        return Err(to_rejection(format!("it is node {} of cluster {}", own.node, own.cluster)));
    }
    match (generation.unwrap_or_default(), fence.generation.unwrap_or_default()) {
        (requested, known) if requested == known => Ok(fence),
        (requested, known) if requested.number <= known.number => Err(other_recovery(&fence)),
        _ => Ok(wire::FenceState { cluster_id, generation, is_stopped: false, group: fence.group }),
    }
}

/// The fence after the new group was named.
fn directed(fence: wire::FenceState, group: wire::RecoveredGroup) -> Result<wire::FenceState, Rejection> {
    if fence.generation != group.generation || !fence.is_stopped {
        return Err(other_recovery(&fence));
    }
    Ok(if fence.is_waiting() { wire::FenceState { group: Some(group), ..fence } } else { fence })
}

fn other_recovery(fence: &wire::FenceState) -> Rejection {
    to_rejection(format!("it takes part in another recovery, number {}", fence.generation.unwrap_or_default().number))
}

fn to_rejection(reason: impl ToString) -> Rejection {
    Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, reason.to_string())
}

fn read_fence(directory: &Path) -> Result<wire::FenceState, IdentityError> {
    let path = directory.join(FENCE_FILE);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(wire::FenceState::default()),
        read => read.map_err(io_error("read", &path))?,
    };
    let damaged = |reason: String| IdentityError::Damaged { path: path.clone(), reason };
    let record = frame::decode(&bytes).map_err(|error| damaged(error.to_string()))?;
    if record.kind != RECORD_TYPE {
        return Err(damaged(format!("record type {}", record.kind)));
    }
    wire::FenceState::decode(record.payload).map_err(|error| damaged(error.to_string()))
}

fn write_fence(directory: &Path, fence: &wire::FenceState) -> Result<(), IdentityError> {
    let mut bytes = Vec::new();
    frame::encode(RECORD_TYPE, &fence.encode_to_vec(), &mut bytes);
    replace(directory, FENCE_FILE, &bytes)
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ClusterId, Incarnation, NodeId};

    use super::*;

    #[test]
    fn stale_and_competing_recoveries_are_rejected() {
        let own = DataNodeIdentity { cluster: ClusterId(5), node: NodeId(2), incarnation: Incarnation(1), shards: 1 };
        let attempt = |number, mark| Some(wire::Generation { number, mark });
        let fence = |state: &wire::FenceState, node, generation| {
            fenced(state.clone(), &own, wire::FenceRequest { cluster_id: own.cluster.to_string(), node, generation })
        };
        let direct = |state: &wire::FenceState, generation| {
            directed(state.clone(), wire::RecoveredGroup { generation, version: 9, address: "a:1".to_owned() })
        };
        let fresh = wire::FenceState::default();
        assert!(fence(&fresh, 3, attempt(2, 7)).is_err() && direct(&fresh, None).is_err());
        let requested = fence(&fresh, 2, attempt(2, 7)).unwrap();
        assert!(requested.is_waiting() && direct(&requested, attempt(2, 7)).is_err(), "its old process may still run");
        let stopped = wire::FenceState { is_stopped: true, ..requested };
        for other in [attempt(2, 8), attempt(1, 7)] {
            assert!(fence(&stopped, 2, other).is_err() && direct(&stopped, other).is_err());
        }
        let joined = direct(&stopped, attempt(2, 7)).unwrap();
        assert!(!joined.is_waiting());
        assert_eq!(fence(&joined, 2, attempt(2, 7)), Ok(joined.clone()));
        assert!(fence(&joined, 2, attempt(3, 1)).unwrap().is_waiting());
    }
}
