//! How an empty directory becomes a member: it creates or recovers a cluster, or an existing one accepts it.

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::catalog::NodeRole;
use meridian_proto::command::JoinNode;
use meridian_proto::release::Release;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, OBJECT_NOT_IN_PREREQUISITE_STATE};
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::recovered::FoundRequest;
use super::{BootstrapMode, Shared};
use crate::error::MetaError;
use crate::identity::{JoinStage, MemberIdentity, random_bytes};
use crate::log::LogStore;
use crate::raft::RaftGroup;
use crate::service::InitRequest;

/// Pause between two rounds of questions to the peers.
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// Longest wait for one peer's answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(6);
/// The first node of a cluster.
const FOUNDER: NodeId = NodeId(1);

impl Shared {
    /// Waits until the directory belongs to a cluster, and starts its member.
    pub(super) async fn become_member(
        self: &Arc<Self>,
        init: &mut mpsc::Receiver<InitRequest>,
        found: &mut mpsc::Receiver<FoundRequest>,
    ) -> Result<(MemberIdentity, RaftGroup), MetaError> {
        if let BootstrapMode::Init { replication_factor } = self.options.bootstrap {
            return self.found(replication_factor.into()).await;
        }
        // Joining and creating take turns, so that a node that is being accepted cannot create a cluster as well.
        loop {
            if let Some(identity) = self.ask_peers().await? {
                self.identity_file.save(&identity)?;
                info!(cluster = %identity.cluster, node = %identity.node, "joined the cluster");
                return self.begin(identity, LogStore::open(&self.directory)?).await;
            }
            let request = tokio::select! {
                Some(request) = init.recv() => request,
                Some(request) = found.recv() => match self.found_recovered(request).await? {
                    Some(running) => return Ok(running),
                    None => continue,
                },
                () = tokio::time::sleep(ASK_AGAIN) => continue,
            };
            match self.found(request.replication_factor).await {
                Ok((identity, group)) => {
                    // Sending fails if the operator no longer waits. The cluster's status shows the result.
                    let _ = request.answer.send(Ok((identity.cluster, identity.node)));
                    return Ok((identity, group));
                }
                Err(MetaError::Rejected(rejection)) => {
                    let _ = request.answer.send(Err(rejection));
                }
                Err(error) => {
                    let _ = request.answer.send(Err(Rejection::Unavailable(error.to_string())));
                    return Err(error);
                }
            }
        }
    }

    /// Creates a cluster with this member alone.
    async fn found(&self, replication_factor: u32) -> Result<(MemberIdentity, RaftGroup), MetaError> {
        let replication_factor = check_replication_factor(replication_factor).map_err(MetaError::Rejected)?;
        let cluster = ClusterId(u128::from_le_bytes(random_bytes()?));
        let stage = JoinStage::Founding { replication_factor };
        let identity = MemberIdentity::new(cluster, FOUNDER, stage);
        self.identity_file.save(&identity)?;
        info!(%cluster, "creating a cluster");
        self.begin(identity, LogStore::open(&self.directory)?).await
    }

    /// Asks each peer once to accept this node.
    async fn ask_peers(&self) -> Result<Option<MemberIdentity>, MetaError> {
        let mut addresses: Vec<String> =
            self.options.peers.iter().filter(|peer| **peer != self.options.address).cloned().collect();
        let mut tried = 0;
        while let Some(address) = addresses.get(tried).cloned() {
            tried += 1;
            match self.ask(&address).await {
                Ok(response) if response.not_initialized => {}
                Ok(wire::JoinResponse { not_leader: Some(other), .. }) => {
                    if !other.leader.is_empty() && !addresses.contains(&other.leader) {
                        addresses.push(other.leader);
                    }
                }
                Ok(response) => return identity_of(&response).map(Some),
                Err(Rejection::Unavailable(reason)) => debug!(address, reason, "could not join through peer"),
                Err(rejection) => return Err(MetaError::Rejected(rejection)),
            }
        }
        Ok(None)
    }

    async fn ask(&self, address: &str) -> Result<wire::JoinResponse, Rejection> {
        let request = wire::JoinRequest {
            node: Some(self.join_command().into()),
            wire_version: WIRE_VERSION,
            cluster_id: String::new(),
            node_id: 0,
            incarnation: 0,
            zone: String::new(),
            release: Some(Release::own().clone().into()),
        };
        self.options.channels.reconnect(address);
        let mut client = WireClient::new(self.options.channels.channel(address));
        match tokio::time::timeout(ASK_TIMEOUT, client.join(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Rejection::from_status(status)),
            Err(_) => Err(Rejection::Unavailable("no answer in time".to_owned())),
        }
    }

    pub(super) fn join_command(&self) -> JoinNode {
        JoinNode {
            role: NodeRole::Access,
            name: self.options.name.clone(),
            address: self.options.address.clone(),
            sql_address: self.options.sql_address.clone(),
            shards: 0,
        }
    }
}

/// Rejects a second `cluster init`, which is a harmless mistake.
pub(super) fn reject_second_init(request: InitRequest, group: &RaftGroup) {
    let message = format!("the cluster is initialised already, as {}", group.cluster());
    // Sending fails if the operator no longer waits.
    let _ = request.answer.send(Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message)));
}

/// Checks the replication factor of a new cluster. 0 means that none was given.
fn check_replication_factor(requested: u32) -> Result<u16, Rejection> {
    let factor = i16::try_from(requested.max(1))
        .map_err(|_| Rejection::catalog(INVALID_PARAMETER_VALUE, "invalid replication factor"))?;
    Ok(factor.unsigned_abs())
}

fn identity_of(response: &wire::JoinResponse) -> Result<MemberIdentity, MetaError> {
    let cluster = response.cluster_id.parse().map_err(|error| MetaError::Rejected(Rejection::from(error)))?;
    if response.node == 0 {
        return Err(MetaError::Rejected(Rejection::Protocol("the cluster returned no node id".to_owned())));
    }
    Ok(MemberIdentity::new(cluster, NodeId(response.node), JoinStage::Joining))
}
