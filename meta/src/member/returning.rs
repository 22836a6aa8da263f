//! Checks that a directory is the one that this start is meant for. Before the start is counted, other access nodes are
//! asked: the configured peers, and those that the directory itself knows. So a copied directory is recognized even
//! without configured peers.

use std::time::Duration;

use futures::future::join_all;
use meridian_proto::start::ProcessStart;
use meridian_proto::wire;
use meridian_proto::wire::meta_client::MetaClient as WireClient;

use super::MemberOptions;
use super::replaced::RecoveryWitnesses;
use crate::catalog::{Catalog, CommandProposal};
use crate::error::MetaError;
use crate::identity::{MemberIdentity, random_nonce};
use crate::log::{OpenedLog, RaftPayload};

/// Longest wait for the peers. A peer that does not answer is no reason to reject the directory.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Rejects the directory when a configured peer says that it belongs to another cluster or node, or is a copy.
pub(super) async fn ask_peers(identity: &MemberIdentity, options: &MemberOptions) -> Result<(), MetaError> {
    let start = identity.next_start(random_nonce()?);
    ask(identity, options, &start, &options.peers).await
}

/// Rejects the directory in the same way, by its own catalog and the nodes in it. Returns the data nodes that it asked.
pub(super) async fn ask_known(
    identity: &MemberIdentity,
    options: &MemberOptions,
    opened: &OpenedLog,
) -> Result<RecoveryWitnesses, MetaError> {
    let start = identity.next_start(random_nonce()?);
    let catalog = access_catalog(opened);
    let own_name = catalog.node(identity.node).map(|node| node.name.as_str());
    let against = other_name(own_name, &options.name).or_else(|| catalog.objection(&start));
    against.map_or(Ok(()), |reason| Err(rejection(options, &reason)))?;
    let witnesses = RecoveryWitnesses::pick(&catalog, 0, |_| true);
    if let Some(reason) = witnesses.ask(identity.cluster, &options.channels).await {
        return Err(rejection(options, &format!("cannot be used: {reason}")));
    }
    // These include the node's own last address: if the directory was copied, the original may still run there.
    let known = catalog.access_nodes().map(|node| node.address.clone());
    let addresses: Vec<String> = known.filter(|address| !options.peers.contains(address)).collect();
    ask(identity, options, &start, &addresses).await.map(|()| witnesses)
}

async fn ask(
    identity: &MemberIdentity,
    options: &MemberOptions,
    start: &ProcessStart,
    addresses: &[String],
) -> Result<(), MetaError> {
    let request = wire::StatusRequest {
        with_placement: false,
        cluster_id: identity.cluster.to_string(),
        start: Some(start.clone().into()),
        stage: wire::StartStage::Starting.into(),
    };
    let others = addresses.iter().filter(|address| **address != options.address);
    let responses = join_all(others.map(|address| {
        let request = request.clone();
        async move {
            let mut client = WireClient::new(options.channels.channel(address));
            let answer = tokio::time::timeout(ASK_TIMEOUT, client.status(request)).await;
            Some((address.as_str(), answer.ok()?.ok()?.into_inner()))
        }
    }));
    let answers: Vec<_> = responses.await.into_iter().flatten().collect();
    let against = answers.iter().find_map(|(peer, status)| contradiction(identity, options, peer, status));
    against.map_or(Ok(()), |reason| Err(rejection(options, &reason)))
}

fn rejection(options: &MemberOptions, reason: &str) -> MetaError {
    MetaError::Identity(format!("data directory {} {reason}", options.directory.join("meta").display()))
}

/// A reason against the directory in a peer's answer, if there is one.
fn contradiction(
    identity: &MemberIdentity,
    options: &MemberOptions,
    peer: &str,
    status: &wire::StatusResponse,
) -> Option<String> {
    let is_configured = options.peers.iter().any(|configured| configured == peer);
    if status.cluster_id.is_empty() {
        return None;
    }
    let own = identity.cluster.to_string();
    if status.cluster_id != own {
        // An address from an old catalog may belong to another cluster by now, so only configured peers count here.
        return is_configured.then(|| format!("is of cluster {own}, but {peer} is of cluster {}", status.cluster_id));
    }
    // A peer that lags behind may not know the node yet.
    let nodes = status.nodes.iter().filter_map(|node| node.node.as_ref());
    let known = nodes.into_iter().find(|node| node.id == identity.node.0);
    let objection = Some(&status.objection).filter(|objection| !objection.is_empty());
    other_name(known.map(|node| node.name.as_str()), &options.name)
        .or_else(|| objection.map(|objection| format!("cannot be used: {objection}")))
}

fn other_name(known: Option<&str>, name: &str) -> Option<String> {
    let known = known.filter(|known| !name.is_empty() && *known != name)?;
    Some(format!("belongs to node \"{known}\", this process was started as \"{name}\""))
}

/// The catalog from the directory's Raft snapshot and log. All commands count, since the ids of nodes depend on chunks.
fn access_catalog(opened: &OpenedLog) -> Catalog {
    let snapshot = opened.snapshots.saved().unwrap_or_default();
    let mut catalog = snapshot.catalog.clone();
    let after = snapshot.last.map_or(0, |last| last.index + 1);
    for entry in opened.store.entries(after.., usize::MAX) {
        if let RaftPayload::Command(bytes) = &entry.payload
            && let Some(proposal) = CommandProposal::decode(bytes)
        {
            // A command that was rejected then is rejected again.
            let _ = catalog.apply_proposal(entry.id.index, proposal);
        }
    }
    catalog
}

#[cfg(test)]
mod tests {
    use meridian_cluster::ChannelPool;
    use meridian_proto::{ClusterId, NodeId};

    use super::*;
    use crate::identity::JoinStage;

    #[test]
    fn peers_reject_another_nodes_directory() {
        let identity = MemberIdentity::new(ClusterId(7), NodeId(2), JoinStage::Joined);
        let status = |cluster: u128, objection: &str| {
            let node = wire::Node { id: 2, name: "an2".to_owned(), ..wire::Node::default() };
            let nodes = vec![wire::NodeStatus { node: Some(node), ..wire::NodeStatus::default() }];
            let (cluster_id, objection) = (ClusterId(cluster).to_string(), objection.to_owned());
            wire::StatusResponse { cluster_id, nodes, objection, ..wire::StatusResponse::default() }
        };
        let check = |name: &str, status: &wire::StatusResponse| {
            let (peers, name) = (vec!["a:1".to_owned()], name.to_owned());
            let options = MemberOptions { peers, name, ..MemberOptions::new("", "b:1", ChannelPool::new()) };
            contradiction(&identity, &options, "a:1", status)
        };
        assert_eq!(check("an2", &status(7, "")), None);
        assert_eq!(check("", &status(7, "")), None);
        assert_eq!(check("an2", &wire::StatusResponse::default()), None, "a peer that waits for a cluster");
        let rejected = |name: &str, status| check(name, &status).unwrap();
        assert!(rejected("an2", status(8, "")).contains("but a:1 is of cluster 0000"));
        assert_eq!(rejected("an1", status(7, "")), "belongs to node \"an2\", this process was started as \"an1\"");
        assert_eq!(rejected("an2", status(7, "it is a copy")), "cannot be used: it is a copy");
        let options = MemberOptions::new("", "b:1", ChannelPool::new());
        let elsewhere = contradiction(&identity, &options, "a:1", &status(8, ""));
        assert_eq!(elsewhere, None, "an address of the past, where another cluster is now");
    }
}
