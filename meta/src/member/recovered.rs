//! Founds a group on a recovered catalog (R29). The directory is written as if the member had always been alone and had
//! just saved a Raft snapshot. Its identity comes last; a directory without it is emptied again at the next start.

use std::path::Path;

use meridian_proto::catalog::{CatalogDelta, Node, NodeRole};
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::wire::founder_server::Founder;
use meridian_proto::{ClusterId, NodeId, Rejection, StartNonce, WIRE_VERSION, wire};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Request, Response, Status};
use tracing::info;

use super::{Shared, io_error};
use crate::catalog::Catalog;
use crate::error::MetaError;
use crate::identity::{JoinStage, MemberIdentity};
use crate::log::{EntryId, LogStore, MemberConfig, RaftSnapshot, SnapshotFile, StoredVote, VoteFile, write_whole};
use crate::raft::RaftGroup;
use crate::service::MemberPhase;

/// The file that exists while the snapshot and the vote have no identity beside them.
const UNFINISHED: &str = "recovering";

/// The term of the entry that the first snapshot stands for.
const FIRST_TERM: u64 = 1;

pub(super) struct FoundRequest {
    request: wire::FoundRequest,
    answer: oneshot::Sender<Result<(), Rejection>>,
}

/// The member's service for `meridian cluster recover`.
#[derive(Clone)]
pub struct FounderService {
    pub(super) phase: watch::Receiver<MemberPhase>,
    /// Closed once the member belongs to a group.
    pub(super) found: mpsc::Sender<FoundRequest>,
}

#[tonic::async_trait]
impl Founder for FounderService {
    async fn describe(&self, _: Request<wire::DescribeFounderRequest>) -> Result<Response<wire::FounderState>, Status> {
        Ok(Response::new(match &*self.phase.borrow() {
            MemberPhase::Waiting => wire::FounderState::default(),
            MemberPhase::Running(running) => describe(&running.group),
            MemberPhase::Failed(reason) => return Err(Rejection::Unavailable(reason.clone()).into()),
        }))
    }

    async fn found(&self, request: Request<wire::FoundRequest>) -> Result<Response<wire::Done>, Status> {
        let (answer, answered) = oneshot::channel();
        let taken = || {
            Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, "this access node is no longer waiting for a cluster")
        };
        self.found.send(FoundRequest { request: request.into_inner(), answer }).await.map_err(|_| taken())?;
        answered.await.map_err(|_| taken())??;
        Ok(Response::new(wire::Done {}))
    }
}

fn describe(group: &RaftGroup) -> wire::FounderState {
    group.read(|state| {
        let (catalog, recovered) = (&state.catalog, state.catalog.recovered());
        let data_nodes = catalog.nodes().filter(|node| node.role == NodeRole::Data && !catalog.is_given_up(node.id));
        wire::FounderState {
            cluster_id: group.cluster().to_string(),
            group: (recovered.generation > 0).then(|| recovered.group_at(group.own_address().to_owned())),
            data_nodes: data_nodes.map(|node| Node::clone(node).into()).collect(),
        }
    })
}

impl Shared {
    /// Founds the group and answers the request. `None` if the request is rejected.
    pub(super) async fn found_recovered(
        &self,
        FoundRequest { request, answer }: FoundRequest,
    ) -> Result<Option<(MemberIdentity, RaftGroup)>, MetaError> {
        let founded = match self.recover(request) {
            Ok((cluster, catalog, node)) => self.begin_on(cluster, catalog, node).await.map(Some),
            Err(rejection) => {
                // Sending fails if the operator no longer waits.
                let _ = answer.send(Err(rejection));
                return Ok(None);
            }
        };
        // Sending fails if the operator no longer waits. The command finds the group when it is repeated.
        let _ = answer.send(founded.as_ref().map(drop).map_err(|error| Rejection::Unavailable(error.to_string())));
        founded
    }

    fn recover(&self, request: wire::FoundRequest) -> Result<(ClusterId, Catalog, NodeId), Rejection> {
        let wire::FoundRequest { wire_version, cluster_id, generation, view, given_up } = request;
        if wire_version != WIRE_VERSION {
            return Err(Rejection::Protocol(format!(
                "this node speaks wire version {WIRE_VERSION}, not {wire_version}"
            )));
        }
        let wire::Generation { number, mark } = generation.unwrap_or_default();
        let view = CatalogDelta::try_from(view.unwrap_or_default())?;
        let given_up: Vec<NodeId> = given_up.into_iter().map(NodeId).collect();
        let recovered = Catalog::recover(view, (number, StartNonce(mark)), &given_up, self.join_command());
        let (catalog, node) =
            recovered.map_err(|reason| Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, reason))?;
        Ok((cluster_id.parse()?, catalog, node))
    }

    async fn begin_on(
        &self,
        cluster: ClusterId,
        catalog: Catalog,
        node: NodeId,
    ) -> Result<(MemberIdentity, RaftGroup), MetaError> {
        let last = Some(EntryId { term: FIRST_TERM, node: node.0, index: catalog.version().0 });
        let members =
            MemberConfig { voters: vec![[node.0].into()], addresses: [(node.0, self.options.address.clone())].into() };
        let identity = MemberIdentity::new(cluster, node, JoinStage::Joined);
        write_whole(&self.directory.join(UNFINISHED), 1, &[])?;
        SnapshotFile::new(&self.directory).save(&RaftSnapshot { last, members_set_by: last, members, catalog })?;
        VoteFile::new(&self.directory).save(StoredVote { term: FIRST_TERM, node: node.0, committed: false })?;
        self.identity_file.save(&identity)?;
        clear_unfinished(&self.directory, true)?;
        info!(%cluster, %node, "creating a meta group from a recovered catalog");
        self.begin(identity, LogStore::open(&self.directory)?).await
    }
}

/// Removes the leftovers of founding a group: its marker, and without an identity all that it wrote.
pub(super) fn clear_unfinished(directory: &Path, has_identity: bool) -> Result<(), MetaError> {
    let marker = directory.join(UNFINISHED);
    if !marker.exists() {
        return Ok(());
    }
    let written = [SnapshotFile::new(directory).path().to_owned(), VoteFile::new(directory).path().to_owned()];
    for path in written.into_iter().filter(|path| !has_identity && path.exists()).chain([marker]) {
        let removed = std::fs::remove_file(&path).and_then(|()| std::fs::File::open(directory)?.sync_all());
        removed.map_err(|source| io_error("remove", &path, source))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_founding_without_identity_is_undone() {
        let left = |names: &[&str], has_identity| {
            let directory = tempfile::tempdir().unwrap();
            names.iter().for_each(|name| std::fs::write(directory.path().join(name), "").unwrap());
            clear_unfinished(directory.path(), has_identity).unwrap();
            std::fs::read_dir(directory.path()).unwrap().count()
        };
        assert_eq!(left(&[UNFINISHED, "image"], false), 0);
        assert_eq!(left(&[UNFINISHED, "image", "vote"], true), 2);
        assert_eq!(left(&["image", "vote"], false), 2, "a lost identity is damage");
    }
}
