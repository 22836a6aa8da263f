//! A TCP proxy in front of each node's cluster port, for machines that allow no namespaces. A cut link holds its bytes
//! back until it is healed, as TCP would over a network that drops packets. A slow link holds each piece back
//! until its time has come.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use super::link::{LinkCondition, LinkPacer};

const BUFFER_BYTES: usize = 64 << 10;
/// Pieces under way in one direction of a connection: 32 x 64 KiB = 2 MiB at most, like a socket's buffer.
const BUFFERS_MAX: usize = 32;

#[derive(Default)]
pub struct ProxyNetwork {
    links: watch::Sender<Links>,
    listeners: JoinSet<()>,
}

#[derive(Default)]
struct Links {
    /// Pairs of sender and receiver.
    cut: BTreeSet<(usize, usize)>,
    slow: BTreeMap<(usize, usize), Mutex<LinkPacer>>,
    process_ids: BTreeMap<usize, u32>,
}

impl ProxyNetwork {
    /// Starts the proxy for the next host, and returns its address. The host has the same IP address.
    pub async fn add_host(&mut self, port: u16) -> io::Result<SocketAddr> {
        let (host, links) = (self.listeners.len(), self.links.subscribe());
        // Each host has a loopback address of its own, so nobody takes its ports while it is down.
        let block = 0x100 + std::process::id() % 0xf000;
        let ip = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + (block << 8) + host as u32);
        let listener = TcpListener::bind((ip, 0)).await?;
        let address = listener.local_addr()?;
        self.listeners.spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(relay(caller, host, (ip, port).into(), links.clone()));
            }
        });
        Ok(address)
    }

    pub fn set_process_id(&self, host: usize, id: u32) {
        self.links.send_modify(|links| links.process_ids.extend([(host, id)]));
    }

    pub fn set_link(&self, sender: usize, receiver: usize, link: LinkCondition) {
        let pair = (sender, receiver);
        self.links.send_modify(|links| {
            links.cut.remove(&pair);
            links.slow.remove(&pair);
            match link {
                LinkCondition::Whole => {}
                LinkCondition::Cut => links.cut.extend([pair]),
                LinkCondition::Slow(slowness) => links.slow.extend([(pair, Mutex::new(LinkPacer::new(slowness)))]),
            }
        });
    }
}

async fn relay(mut caller: TcpStream, host: usize, to: SocketAddr, links: watch::Receiver<Links>) -> io::Result<()> {
    let mut node = TcpStream::connect(to).await?;
    let ports = (caller.peer_addr()?.port(), caller.local_addr()?.port());
    // A caller that is no node, such as the command line, counts as the host itself and is never cut off.
    let other = calling_host(ports, &links.borrow().process_ids).unwrap_or(host);
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((from_caller, to_caller), (from_node, to_node)) = (caller.split(), node.split());
    let inward = forward(from_caller, to_node, (other, host), links.clone());
    tokio::try_join!(inward, forward(from_node, to_caller, (host, other), links)).map(drop)
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    link: (usize, usize),
    mut links: watch::Receiver<Links>,
) -> io::Result<()> {
    let ((pieces, mut under_way), paces) = (mpsc::channel(BUFFERS_MAX), links.clone());
    let receive = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let piece = from.read(&mut buffer).await.map(|length| buffer[..length].to_vec());
            let bytes = piece.as_ref().map_or(0, Vec::len);
            let arrival = paces.borrow().slow.get(&link).map(|pace| pace.lock().send(bytes));
            if pieces.send((arrival, piece)).await.is_err() || bytes == 0 {
                return Ok(());
            }
        }
    };
    let deliver = async move {
        while let Some((arrival, piece)) = under_way.recv().await {
            if let Some(arrival) = arrival {
                // A healed link delivers at once.
                let _ = timeout_at(arrival, links.wait_for(|links| !links.slow.contains_key(&link))).await;
            }
            links.wait_for(|links| !links.cut.contains(&link)).await.map_err(io::Error::other)?;
            to.write_all(&piece?).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(receive, deliver).map(drop)
}

/// Finds the node whose process has the socket with these ports. On loopback, all callers have the same IP address.
fn calling_host((local, remote): (u16, u16), process_ids: &BTreeMap<usize, u32>) -> Option<usize> {
    let (local, remote) = (format!(":{local:04X}"), format!(":{remote:04X}"));
    let sockets = std::fs::read_to_string("/proc/self/net/tcp").ok()?;
    let mut rows = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let socket = format!("socket:[{}]", rows.find(|row| row[1].ends_with(&local) && row[2].ends_with(&remote))?[9]);
    let has_socket = |id: u32| {
        let mut files = std::fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        files.any(|file| file.path().read_link().is_ok_and(|target| target == Path::new(&socket)))
    };
    process_ids.iter().find(|(_, id)| has_socket(**id)).map(|(host, _)| *host)
}
