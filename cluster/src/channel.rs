//! Channels by address. An address served in this process is reached through memory, by the same gRPC service.
//!
//! Rows of scans have connections of their own, so that calls never wait behind rows that nobody reads. The HTTP/2
//! window of a connection never fills; the windows of its streams bound the memory for unread rows, and are counted
//! here.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper_util::rt::TokioIo;
use meridian_proto::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::DuplexStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::Stream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::addressee::{ExpectedNode, NodeChannel, OwnNodes};
use super::credentials::TlsCredentials;
use super::local::{LocalDataNode, LocalMember, WeakDataNode, WeakMember};

/// Longest message between nodes: a write batch with its header.
pub const MESSAGE_BYTES_MAX: usize = 80 << 20;
/// Longest message that holds a whole catalog: ten million chunks of 100 bytes.
pub const CATALOG_BYTES_MAX: usize = 1 << 30;
/// HTTP/2 window of a call. 8 MiB x a few batches in flight keep a 25 GbE link busy at 1 ms round trip.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// HTTP/2 window of a connection: the largest there is. Unread bytes of every stream count against it, so a smaller
/// window would let a few unread streams stop all others.
pub const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Requests in flight on a connection. Scans whose clients do not read are among them.
pub const STREAMS_MAX: u32 = 1 << 16;
/// Window of a call for rows while few run at its node: 2 MiB bring 2 GB/s at 1 ms round trip.
const WIDE_WINDOW_BYTES: u32 = 2 << 20;
/// Calls to one node with a wide window at a time. 32 x 2 MiB = 64 MiB of unread rows for each node. With fewer than
/// four data nodes, windows are wider, and the nodes together have at most 32 x 8 MiB = 256 MiB.
const WIDE_WINDOWS_MAX: usize = 32;
/// Window of each shard in every further call. 1,000 clients that do not read, on 8 shards each, hold 500 MiB.
const NARROW_WINDOW_BYTES: u32 = 64 << 10;
/// Window of the rows that one task sends to another: 0.5 GB/s at 1 ms round trip, from each of the nodes.
pub const SHUFFLE_WINDOW_BYTES: u32 = 512 << 10;
/// Bytes buffered between the two halves of an in-process connection.
const DUPLEX_BYTES: usize = 1 << 20;
/// In-process connections waiting to be accepted.
const LOCAL_BACKLOG: usize = 16;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Least age of a connection that is replaced, so that a wrong address costs one handshake a second.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// A pool of channels, shared by all clones. Channels connect when first used and reconnect by themselves.
#[derive(Clone, Default)]
pub struct ChannelPool {
    pool: Arc<Mutex<Pool>>,
    own_nodes: Arc<OwnNodes>,
    /// `None`: connections are not encrypted.
    credentials: Option<Arc<TlsCredentials>>,
}

/// The kind of traffic on a connection. Each kind has its own connection to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrafficClass {
    Calls,
    Replication,
    Copies,
    WideScans,
    NarrowScans,
    /// Calls that run scans on several shards. They limit the unread rows of each shard themselves.
    SharedScans,
    /// Rows between the stages of a query.
    Shuffles,
}

/// A channel for one scan. Dropping it frees its window.
pub struct ScanChannel {
    pub channel: NodeChannel,
    pub window: Option<OwnedSemaphorePermit>,
}

/// A channel for one call that runs scans on several shards. Dropping it frees its window.
pub struct SharedScanChannel {
    pub channel: NodeChannel,
    pub window: Option<OwnedSemaphorePermit>,
    /// Most unread bytes of each shard.
    pub shard_window_bytes: u64,
}

#[derive(Default)]
struct Pool {
    by_address: HashMap<String, Connection>,
    by_node: HashMap<(NodeId, String, TrafficClass), (Connection, Arc<ExpectedNode>)>,
    wide_windows: HashMap<NodeId, Arc<Semaphore>>,
    local: HashMap<String, mpsc::Sender<DuplexStream>>,
    data_nodes: HashMap<String, WeakDataNode>,
    members: HashMap<String, WeakMember>,
}

struct Connection {
    channel: Channel,
    opened_at: Instant,
}

impl ChannelPool {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Channels that use mutual TLS to other processes if there are credentials.
    #[must_use]
    pub fn with_credentials(credentials: Option<Arc<TlsCredentials>>) -> Self {
        Self { credentials, ..Self::default() }
    }

    #[must_use]
    pub fn credentials(&self) -> Option<Arc<TlsCredentials>> {
        self.credentials.clone()
    }

    /// The nodes of this process, for which its server takes calls.
    #[must_use]
    pub fn own_nodes(&self) -> &Arc<OwnNodes> {
        &self.own_nodes
    }

    /// The channel for calls to whichever node is at `address` (`host:port`).
    ///
    /// An invalid address gives a channel whose calls fail.
    #[must_use]
    pub fn channel(&self, address: &str) -> Channel {
        let Pool { by_address, local, .. } = &mut *self.pool();
        let dial = || self.dial(local.get(address), address, TrafficClass::Calls);
        by_address.entry(address.to_owned()).or_insert_with(dial).channel.clone()
    }

    /// Makes the next [`Self::channel`] resolve the address again. Running calls keep their connection.
    pub fn reconnect(&self, address: &str) {
        let mut pool = self.pool();
        if pool.by_address.get(address).is_some_and(Connection::may_be_replaced) {
            pool.by_address.remove(address);
        }
    }

    /// The channel for calls to one node, which should be at `address`.
    #[must_use]
    pub fn node_channel(&self, node: NodeId, address: &str) -> NodeChannel {
        self.open(node, address, TrafficClass::Calls)
    }

    /// The channel for a scan at a node, with a wide window if one is free.
    #[must_use]
    pub fn scan_channel(&self, node: NodeId, address: &str) -> ScanChannel {
        let window = self.take_wide_window(node);
        let traffic = if window.is_some() { TrafficClass::WideScans } else { TrafficClass::NarrowScans };
        ScanChannel { channel: self.open(node, address, traffic), window }
    }

    /// The channel for scans on `shard_count` shards of one of `node_count` data nodes. The shards share a window.
    #[must_use]
    pub fn shared_scan_channel(
        &self,
        node: NodeId,
        address: &str,
        shard_count: usize,
        node_count: usize,
    ) -> SharedScanChannel {
        let window = self.take_wide_window(node);
        let [narrow, wide, widest] = [NARROW_WINDOW_BYTES, WIDE_WINDOW_BYTES, STREAM_WINDOW_BYTES].map(u64::from);
        // A gateway's link carries no more because its rows come from fewer nodes.
        let call_bytes = if window.is_some() { wide.max(widest / node_count.max(1) as u64) } else { 0 };
        let shard_window_bytes = (call_bytes / shard_count as u64).clamp(narrow, wide);
        SharedScanChannel { channel: self.open(node, address, TrafficClass::SharedScans), window, shard_window_bytes }
    }

    fn take_wide_window(&self, node: NodeId) -> Option<OwnedSemaphorePermit> {
        let mut pool = self.pool();
        let windows = pool.wide_windows.entry(node).or_insert_with(|| Arc::new(Semaphore::new(WIDE_WINDOWS_MAX)));
        Arc::clone(windows).try_acquire_owned().ok()
    }

    /// The channel for one kind of traffic to a node. A connection that has led to another node is replaced (R52).
    #[must_use]
    pub fn open(&self, node: NodeId, address: &str, traffic: TrafficClass) -> NodeChannel {
        let Pool { by_node, local, .. } = &mut *self.pool();
        let dial = || self.dial(local.get(address), address, traffic);
        let (connection, addressee) = by_node
            .entry((node, address.to_owned(), traffic))
            .or_insert_with(|| (dial(), Arc::new(ExpectedNode::new(node, address, Arc::clone(&self.own_nodes)))));
        if addressee.is_misdirected() && connection.may_be_replaced() {
            *connection = dial();
        }
        NodeChannel::new(connection.channel.clone(), Arc::clone(addressee))
    }

    fn dial(&self, local: Option<&mpsc::Sender<DuplexStream>>, address: &str, traffic: TrafficClass) -> Connection {
        let channel = match local {
            Some(accept) => connect_local(accept.clone(), traffic),
            None => connect(address, traffic, self.credentials()),
        };
        Connection { channel, opened_at: Instant::now() }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock()
    }

    /// Registers the data node that this process serves at `address`. It is called through memory while it lives.
    pub fn set_data_node(&self, address: &str, node: WeakDataNode) {
        self.pool().data_nodes.insert(address.to_owned(), node);
    }

    /// The data node at `address`, if it lives in this process.
    #[must_use]
    pub fn data_node(&self, address: &str) -> Option<Arc<dyn LocalDataNode>> {
        self.pool().data_nodes.get(address).and_then(WeakDataNode::upgrade)
    }

    /// Registers the access node that this process serves at `address`. It is called through memory while it lives.
    pub fn set_member(&self, address: &str, member: WeakMember) {
        self.pool().members.insert(address.to_owned(), member);
    }

    /// The access node at `address`, if it lives in this process.
    #[must_use]
    pub fn member(&self, address: &str) -> Option<Arc<dyn LocalMember>> {
        self.pool().members.get(address).and_then(WeakMember::upgrade)
    }

    /// The access node of this process, if it has exactly one.
    #[must_use]
    pub fn only_member(&self) -> Option<Arc<dyn LocalMember>> {
        let members = &self.pool().members;
        if members.len() == 1 { members.values().find_map(WeakMember::upgrade) } else { None }
    }

    /// Serves `address` in this process. The server takes the listener beside its TCP listener.
    #[must_use]
    pub fn listen_local(&self, address: &str) -> LocalListener {
        let (sender, receiver) = mpsc::channel(LOCAL_BACKLOG);
        let mut pool = self.pool();
        pool.by_address.remove(address);
        pool.by_node.retain(|(_, known, _), _| known != address);
        pool.local.insert(address.to_owned(), sender);
        LocalListener(receiver)
    }
}

impl Connection {
    fn may_be_replaced(&self) -> bool {
        self.opened_at.elapsed() >= RECONNECT_AFTER
    }
}

impl TrafficClass {
    fn window_bytes(self) -> u32 {
        match self {
            Self::Calls | Self::Replication | Self::Copies | Self::SharedScans => STREAM_WINDOW_BYTES,
            Self::Shuffles => SHUFFLE_WINDOW_BYTES,
            Self::WideScans => WIDE_WINDOW_BYTES,
            Self::NarrowScans => NARROW_WINDOW_BYTES,
        }
    }
}

fn endpoint(uri: Uri, traffic: TrafficClass) -> Endpoint {
    Endpoint::from(uri)
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(traffic.window_bytes())
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // h2 counts rows for a canceled scan that it has forgotten as errors of the peer. Too many of them would end
        // the connection, and with it the scans of all other clients.
        .http2_max_concurrent_reset_streams(STREAMS_MAX as usize)
        .http2_max_local_error_reset_streams(None)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
}

fn connect(address: &str, traffic: TrafficClass, credentials: Option<Arc<TlsCredentials>>) -> Channel {
    let uri = format!("http://{address}").parse().unwrap_or_else(|_| Uri::from_static("http://invalid.invalid:1"));
    let Some(credentials) = credentials else { return endpoint(uri, traffic).connect_lazy() };
    let address = address.to_owned();
    endpoint(uri, traffic).connect_with_connector_lazy(service_fn(move |_: Uri| {
        let (credentials, address) = (Arc::clone(&credentials), address.clone());
        async move { credentials.connect(&address).await.map(TokioIo::new) }
    }))
}

fn connect_local(accept: mpsc::Sender<DuplexStream>, traffic: TrafficClass) -> Channel {
    let connector = service_fn(move |_: Uri| {
        let accept = accept.clone();
        async move {
            let (near, far) = tokio::io::duplex(DUPLEX_BYTES);
            let stopped = |_| io::Error::new(io::ErrorKind::ConnectionRefused, "this process no longer serves");
            accept.send(far).await.map_err(stopped)?;
            Ok::<_, io::Error>(TokioIo::new(near))
        }
    });
    endpoint(Uri::from_static("http://local"), traffic).connect_with_connector_lazy(connector)
}

/// Incoming in-process connections, for tonic's `serve_with_incoming`.
pub struct LocalListener(mpsc::Receiver<DuplexStream>);

impl Stream for LocalListener {
    type Item = io::Result<DuplexStream>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|stream| stream.map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn excess_scans_get_narrow_windows() {
        let channels = ChannelPool::new();
        let mut scans: Vec<_> =
            (0..WIDE_WINDOWS_MAX + 10).map(|_| channels.scan_channel(NodeId(1), "127.0.0.1:1")).collect();
        assert_eq!(scans.iter().filter(|scan| scan.window.is_some()).count(), WIDE_WINDOWS_MAX);
        assert!(scans.pop().is_some_and(|scan| scan.window.is_none()));
        scans.remove(0);
        assert!(
            channels.scan_channel(NodeId(1), "127.0.0.1:1").window.is_some(),
            "a scan that ended gives its window back"
        );
        assert_eq!(channels.pool().by_node.len(), 2, "one connection for each width");
    }

    #[tokio::test]
    async fn wide_windows_are_counted_for_each_node_whatever_its_shards() {
        let channels = ChannelPool::new();
        let call = |node, shard_count| channels.shared_scan_channel(NodeId(node), "127.0.0.1:1", shard_count, 2);
        let calls: Vec<_> = (0..WIDE_WINDOWS_MAX).map(|_| call(1, 16)).collect();
        assert!(calls.iter().all(|call| call.shard_window_bytes == 256 << 10));
        assert_eq!(call(1, 16).shard_window_bytes, u64::from(NARROW_WINDOW_BYTES));
        assert_eq!(call(2, 2).shard_window_bytes, u64::from(WIDE_WINDOW_BYTES));
    }
}
