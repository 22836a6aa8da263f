//! Calls data nodes back. A node sends its heartbeats over a connection of its own, so they say nothing about the
//! address at which gateways and other replicas must reach it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_client::cluster::data::never_connected;
use meridian_proto::catalog::NodeRole;
use meridian_proto::wire::data_node_client::DataNodeClient;
use meridian_proto::{NodeId, Refusal, WIRE_VERSION, wire};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::Running;

/// Pause between two calls to a node.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for an answer. It is longer than the timeout of a new connection.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Age up to which another node's answer shows that this leader can connect at all.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(3);

enum Reach {
    /// The node has answered, or this leader reaches no other data node either.
    Fine,
    /// No answer in time. The node may be busy.
    Late,
    /// No connection to this address.
    Refused(String),
}

impl Running {
    /// Keeps `is_reached` true unless the node takes no connections. Never returns.
    pub(super) async fn watch_reach(&self, node: NodeId, is_reached: &AtomicBool) {
        loop {
            match self.call_back(node).await {
                Reach::Refused(address) if is_reached.swap(false, Ordering::Relaxed) => {
                    warn!(%node, address, "a data node takes no connections at its address; its heartbeats do not count");
                }
                Reach::Fine if !is_reached.swap(true, Ordering::Relaxed) => {
                    info!(%node, "a data node is reached again")
                }
                _ => {}
            }
            sleep(CALL_EVERY).await;
        }
    }

    /// A primary that takes no connections hears no backup. It must not remove those that will replace it (R7).
    pub(super) async fn check_reach(&self, node: NodeId) -> Result<(), Refusal> {
        match self.call_back(node).await {
            Reach::Fine => Ok(()),
            Reach::Late | Reach::Refused(_) => {
                Err(Refusal::NodeDown(format!("the meta leader gets no answer at the address of node {node}")))
            }
        }
    }

    async fn call_back(&self, node: NodeId) -> Reach {
        let Some(address) = self.address_to_call(node) else { return Reach::Fine };
        // A renewal of no transactions needs no shard, and changes nothing.
        let request = wire::RenewRequest { wire_version: WIRE_VERSION, transactions: Vec::new() };
        let mut client = DataNodeClient::new(self.channels.channel(&address));
        let reach = match timeout(ANSWER_WAIT, client.renew(request)).await {
            // A call within this process shows nothing about its network.
            Ok(Ok(_)) if self.channels.data_node(&address).is_some() => Reach::Fine,
            Ok(Ok(_)) => {
                self.observed.note_answer(node);
                Reach::Fine
            }
            Ok(Err(status)) if never_connected(&status) => Reach::Refused(address),
            Ok(Err(_)) | Err(_) => Reach::Late,
        };
        if self.observed.has_other_answer(node, ANSWER_AGE_MAX) { reach } else { Reach::Fine }
    }

    /// `None` for an access node, and for the only data node, which nothing could replace.
    fn address_to_call(&self, id: NodeId) -> Option<String> {
        self.group.read(|state| {
            let node = state.catalog.node(id).filter(|node| node.role == NodeRole::Data)?;
            let has_peers = state.catalog.nodes().any(|other| other.role == NodeRole::Data && other.id != id);
            has_peers.then(|| node.address.clone())
        })
    }
}
