//! Calls data nodes back. A node sends its heartbeats over a connection of its own, so they say nothing about the
//! address at which gateways and other replicas must reach it. The times of these calls also show a slow node (R69).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_cluster::data::never_connected;
use meridian_proto::catalog::NodeRole;
use meridian_proto::wire::data_node_client::DataNodeClient;
use meridian_proto::{Incarnation, NodeId, Rejection, WIRE_VERSION, wire};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::RunningMember;

/// Pause between two calls to a node.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// Pause after a call without a verdict. A node that has just started is not ready until it has answered.
const CALL_AGAIN: Duration = Duration::from_millis(100);
/// Longest wait for an answer. It is longer than the timeout of a new connection.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Age up to which another node's answer shows that this leader can connect at all.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(3);

enum Reachability {
    /// The node has answered.
    Fine,
    /// No answer in time. The node may be busy.
    Late,
    /// No connection to this address.
    Refused(String),
}

impl RunningMember {
    /// Keeps `is_reached` true unless the node takes no connections. Never returns.
    pub(super) async fn watch_reach(&self, node: NodeId, incarnation: Incarnation, is_reached: &AtomicBool) {
        loop {
            let reach = self.call_back(node, self.observed.is_reached(node, incarnation)).await;
            if !matches!(reach, Reachability::Late) {
                self.observed.note_reached(node, incarnation, matches!(reach, Reachability::Fine));
            }
            let pause = if matches!(reach, Reachability::Late) { CALL_AGAIN } else { CALL_EVERY };
            match self.unless_isolated(node, reach) {
                Reachability::Refused(address) if is_reached.swap(false, Ordering::Relaxed) => {
                    warn!(%node, address, "a data node takes no connections at its address; its heartbeats do not count");
                }
                Reachability::Fine if !is_reached.swap(true, Ordering::Relaxed) => {
                    info!(%node, "a data node is reachable again")
                }
                _ => {}
            }
            sleep(pause).await;
        }
    }

    /// A primary that takes no connections hears no other replica. It must not remove those that will replace it (R7).
    pub(super) async fn check_reach(&self, node: NodeId) -> Result<(), Rejection> {
        match self.unless_isolated(node, self.call_back(node, true).await) {
            Reachability::Fine => Ok(()),
            Reachability::Late | Reachability::Refused(_) => {
                Err(Rejection::NodeDown(format!("the meta leader gets no answer at the address of node {node}")))
            }
        }
    }

    /// `was_reached`: the node's process has answered before, so one broken connection proves nothing.
    async fn call_back(&self, node: NodeId, was_reached: bool) -> Reachability {
        let Some(address) = self.address_to_call(node) else { return Reachability::Fine };
        // A renewal of no transactions needs no shard, and changes nothing.
        let request = wire::RenewRequest { wire_version: WIRE_VERSION, transactions: Vec::new() };
        let mut client = DataNodeClient::new(self.channels.node_channel(node, &address));
        let started = Instant::now();
        let answer = timeout(ANSWER_WAIT, client.renew(request)).await;
        self.note_answer_time(node, matches!(answer, Ok(Ok(_))).then(|| started.elapsed()));
        match answer {
            // A call within this process shows nothing about its network.
            Ok(Ok(_)) if self.channels.data_node(&address).is_some() => Reachability::Fine,
            Ok(Ok(_)) => {
                self.observed.note_answer(node);
                Reachability::Fine
            }
            Ok(Err(status)) if never_connected(&status) => Reachability::Refused(address),
            // A proxy without a target accepts connections, and closes them.
            Ok(Err(status)) if !was_reached && status.details().is_empty() => Reachability::Refused(address),
            Ok(Err(_)) | Err(_) => Reachability::Late,
        }
    }

    fn note_answer_time(&self, id: NodeId, time: Option<Duration>) {
        let node = self.group.read(|state| state.catalog.node(id).cloned());
        match node.zip(time) {
            Some((node, time)) => self.observed.answer_times().note_answer(id, &node.flags.zone, time),
            None => self.observed.answer_times().note_silence(id),
        }
    }

    /// A leader that reaches no other data node either cannot tell whose fault that is.
    fn unless_isolated(&self, node: NodeId, reach: Reachability) -> Reachability {
        if self.observed.has_other_answer(node, ANSWER_AGE_MAX) { reach } else { Reachability::Fine }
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
