//! A data node that was started without `--join`. It waits until `add_data_node` tells it its name and its cluster.

use std::io::Write;

use meridian_datanode::identity;
use meridian_proto::sqlstate::{DATA_NODE_ASSIGNMENT_ALREADY_EXISTS, INVALID_PARAMETER_VALUE};
use meridian_proto::wire::newcomer_server::{Newcomer, NewcomerServer};
use meridian_proto::{Rejection, wire};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::Node;
use crate::failure::CommandFailure;

/// Completes the node's configuration, from an invitation or from the one that its directory remembers.
pub async fn learn_cluster(node: &mut Node) -> Result<(), CommandFailure> {
    let path = node.directory.path().join("join");
    if identity::read(&node.directory.data()).map_err(CommandFailure::failed)?.is_some() {
        let unknown =
            |_| CommandFailure::usage("`cluster.join` must name an access node of this data directory's cluster");
        node.config.join = std::fs::read_to_string(&path).map_err(unknown)?.lines().map(str::to_owned).collect();
        return Ok(());
    }
    let (sender, invited) = oneshot::channel();
    node.services.add(NewcomerServer::new(InvitationListener {
        name: node.config.name.clone(),
        sender: Mutex::new(Some(sender)),
    }));
    node.waits_for(&format!(
        "add_data_node to add {}, since --join names no cluster",
        node.addresses.cluster_advertised
    ));
    let invitation = invited.await.map_err(CommandFailure::failed)?;
    // The file is read only beside an identity, which is written later. So a torn one is never used.
    let save = || {
        let mut file = std::fs::File::create(&path)?;
        writeln!(file, "{}", invitation.access_nodes.join("\n"))?;
        file.sync_all()?;
        std::fs::File::open(node.directory.path())?.sync_all()
    };
    save().map_err(|error| CommandFailure::path("write", &path, &error))?;
    (node.config.name, node.config.join) = (invitation.name, invitation.access_nodes);
    Ok(())
}

struct InvitationListener {
    /// The name from the configuration; empty for any.
    name: String,
    sender: Mutex<Option<oneshot::Sender<wire::Invitation>>>,
}

#[tonic::async_trait]
impl Newcomer for InvitationListener {
    async fn invite(&self, request: Request<wire::Invitation>) -> Result<Response<wire::Done>, Status> {
        let invitation = request.into_inner();
        if !self.name.is_empty() && self.name != invitation.name {
            return Err(Rejection::catalog(
                INVALID_PARAMETER_VALUE,
                format!("the data node was started as \"{}\"", self.name),
            )
            .into());
        }
        let sender = self.sender.lock().take();
        match sender.map(|sender| sender.send(invitation)) {
            Some(Ok(())) => Ok(Response::new(wire::Done {})),
            _ => Err(Rejection::catalog(
                DATA_NODE_ASSIGNMENT_ALREADY_EXISTS,
                "the data node belongs to a cluster already",
            )
            .into()),
        }
    }
}
