//! Checks that a call reaches the node that it is meant for (R52). A name may lead to another node for a while, and a
//! connection outlives that mistake. Older releases neither send nor read these headers.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use meridian_proto::{ClusterId, NodeId, Rejection};
use parking_lot::RwLock;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::transport::Channel;
use tonic::{ConnectError, Status};
use tracing::{info, warn};

const NODE_HEADER: &str = "meridian-node";
const CLUSTER_HEADER: &str = "meridian-cluster";
/// The header of the answer to a call that was meant for another node.
const MISDIRECTED_HEADER: &str = "meridian-misdirected";
const MISDIRECTED: &str = "the address leads to another node, or to one that has not joined yet";

/// The nodes that this process runs: one for each of its roles, from the time at which the role knows its id.
#[derive(Default)]
pub struct OwnNodes {
    cluster: OnceLock<HeaderValue>,
    nodes: RwLock<Vec<NodeId>>,
}

/// A channel whose calls only one node takes. Elsewhere they fail as if no connection had been made.
#[derive(Clone)]
pub struct NodeChannel {
    channel: Channel,
    addressee: Arc<ExpectedNode>,
}

/// The node that is expected at an address.
pub(super) struct ExpectedNode {
    node: NodeId,
    address: String,
    header: HeaderValue,
    caller: Arc<OwnNodes>,
    is_misdirected: AtomicBool,
}

impl OwnNodes {
    pub fn add(&self, cluster: ClusterId, node: NodeId) {
        if let Ok(cluster) = HeaderValue::try_from(cluster.to_string()) {
            self.cluster.get_or_init(|| cluster);
        }
        self.nodes.write().push(node);
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.read().clone()
    }

    /// The answer to a request with these headers, if it is meant for another process.
    pub fn rejection(&self, headers: &HeaderMap) -> Option<Response<Body>> {
        let node = headers.get(NODE_HEADER)?;
        let is_own_cluster = headers.get(CLUSTER_HEADER).is_none_or(|cluster| Some(cluster) == self.cluster.get());
        let id = node.to_str().ok().and_then(|id| id.parse().ok()).map(NodeId);
        let is_own_node = id.is_some_and(|id| self.nodes.read().contains(&id));
        if is_own_cluster && is_own_node {
            return None;
        }
        let mut response: Response<Body> = Status::from(Rejection::Unavailable(MISDIRECTED.to_owned())).into_http();
        response.headers_mut().insert(MISDIRECTED_HEADER, node.clone());
        Some(response)
    }
}

impl ExpectedNode {
    pub(super) fn new(node: NodeId, address: &str, caller: Arc<OwnNodes>) -> Self {
        Self {
            node,
            address: address.to_owned(),
            header: node.0.into(),
            caller,
            is_misdirected: AtomicBool::new(false),
        }
    }

    /// Whether the last answer came from another process.
    pub(super) fn is_misdirected(&self) -> bool {
        self.is_misdirected.load(Ordering::Relaxed)
    }

    fn note_answer(&self, is_misdirected: bool) {
        let (node, address) = (self.node, self.address.as_str());
        match (self.is_misdirected.swap(is_misdirected, Ordering::Relaxed), is_misdirected) {
            (false, true) => warn!(%node, address, "{MISDIRECTED}"),
            (true, false) => info!(%node, address, "the expected node answers at its address again"),
            _ => {}
        }
    }
}

impl NodeChannel {
    pub(super) fn new(channel: Channel, addressee: Arc<ExpectedNode>) -> Self {
        Self { channel, addressee }
    }
}

impl Service<Request<Body>> for NodeChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.channel.poll_ready(context).map_err(status_of)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let addressee = Arc::clone(&self.addressee);
        request.headers_mut().insert(NODE_HEADER, addressee.header.clone());
        if let Some(cluster) = addressee.caller.cluster.get() {
            request.headers_mut().insert(CLUSTER_HEADER, cluster.clone());
        }
        let answer = self.channel.call(request);
        Box::pin(async move {
            let response = answer.await.map_err(status_of)?;
            let is_misdirected = response.headers().contains_key(MISDIRECTED_HEADER);
            addressee.note_answer(is_misdirected);
            if is_misdirected { Err(status_of(ConnectError(MISDIRECTED.into()))) } else { Ok(response) }
        })
    }
}

/// The status keeps the error as its source, which tells a caller whether anything was sent.
fn status_of(error: impl Error + Send + Sync + 'static) -> Status {
    Status::from_error(Box::new(error))
}
