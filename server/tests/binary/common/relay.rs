//! Relays all traffic between nodes, and counts the serial hops of an action without timing it. The relay holds what
//! the nodes send, and passes it all on when none of their threads has work left. A chain of n messages needs n steps.
//!
//! A step may come too early or carry only heartbeats. So a count can be too high, but never too low.

use std::net::TcpListener as StdListener;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

use super::{PATIENCE, ReservedPort};

const BUFFER_BYTES: usize = 64 << 10;
/// Pause between two looks at the nodes' threads. The relay and the action run meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// Looks in a row that must find all threads asleep. Within one look, a thread can wake another that was already seen.
const QUIET_LOOKS: u32 = 2;
/// Longest hold of a message. Three such steps would start an election.
const HOLD_MAX: Duration = Duration::from_millis(300);

pub struct LockstepRelay {
    /// One thread runs the relay and the clients, so neither of them is busy while the nodes are looked at.
    runtime: Runtime,
    gate: Arc<Gate>,
    ports: Vec<ReservedPort>,
}

/// The steps that an action has taken.
#[derive(Clone, Copy, Debug, Default)]
pub struct HopCount {
    /// Steps at which all nodes were idle.
    pub at_rest: u32,
    /// Steps that could not wait for that.
    pub forced: u32,
    pub duration: Duration,
}

struct Gate {
    /// Number of the reads from all connections so far.
    received: AtomicU64,
    /// Number of those that may be passed on.
    released: watch::Sender<u64>,
}

impl LockstepRelay {
    pub fn start() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let gate = Arc::new(Gate { received: AtomicU64::new(0), released: watch::Sender::new(u64::MAX) });
        Self { runtime, gate, ports: Vec::new() }
    }

    /// Returns the address that leads to `target`.
    pub fn add(&mut self, target: String) -> String {
        let port = ReservedPort::take();
        let listener = StdListener::bind(port.address()).expect("a port of ours");
        listener.set_nonblocking(true).expect("a socket");

        let gate = Arc::clone(&self.gate);
        self.runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("a socket");
            while let Ok((client, _)) = listener.accept().await {
                if let Ok(server) = TcpStream::connect(&target).await {
                    connect(client, server, &gate);
                }
            }
        });

        let address = port.address();
        self.ports.push(port);
        address
    }

    /// The number of addresses that were added before this one.
    pub fn position_of(&self, address: &str) -> usize {
        self.ports.iter().position(|port| port.address() == address).expect("an address of the relay")
    }

    /// Runs a client while all traffic passes at once.
    pub fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// Counts the hops of an action on these processes. Each step lasts at least `dwell`, which lets timers run out.
    /// `None` if the action fails, as it may when messages are held for long on a busy machine.
    pub fn count(
        &self,
        processes: Vec<u32>,
        dwell: Duration,
        action: impl Future<Output = ()> + Send + 'static,
    ) -> Option<HopCount> {
        let gate = Arc::clone(&self.gate);
        let counting = self.runtime.spawn(async move {
            // The background work of the last action must not delay this one.
            gate.wait_for_rest(&processes, dwell * 4).await;
            gate.release();

            let mut count = HopCount::default();
            let started = Instant::now();
            let mut action = pin!(tokio::time::timeout(PATIENCE, AssertUnwindSafe(action).catch_unwind()));
            let ended = loop {
                let is_at_rest = tokio::select! {
                    biased;
                    ended = &mut action => break ended,
                    is_at_rest = gate.wait_for_rest(&processes, dwell) => is_at_rest,
                };
                match (gate.release(), is_at_rest) {
                    (true, true) => count.at_rest += 1,
                    (true, false) => count.forced += 1,
                    (false, _) => {}
                }
            };

            gate.released.send_replace(u64::MAX);
            count.duration = started.elapsed();
            ended.expect("the action ends").ok().map(|()| count)
        });
        self.runtime.block_on(counting).expect("the count ends")
    }
}

impl Gate {
    /// Passes on all that was received, and holds the rest. Returns whether anything was held.
    fn release(&self) -> bool {
        let received = self.received.load(Ordering::Relaxed);
        self.released.send_replace(received) < received
    }

    /// Returns false if the nodes are still busy after [`HOLD_MAX`].
    async fn wait_for_rest(&self, processes: &[u32], dwell: Duration) -> bool {
        let started = Instant::now();
        tokio::time::sleep(dwell).await;

        let mut quiet_looks = 0;
        while quiet_looks < QUIET_LOOKS {
            if started.elapsed() > HOLD_MAX.max(dwell * 2) {
                return false;
            }
            let received = self.received.load(Ordering::Relaxed);
            let is_asleep = processes.iter().all(|process| is_asleep(*process));
            tokio::time::sleep(LOOK_EVERY).await;
            let is_quiet = is_asleep && received == self.received.load(Ordering::Relaxed);
            quiet_looks = if is_quiet { quiet_looks + 1 } else { 0 };
        }
        true
    }
}

fn connect(client: TcpStream, server: TcpStream, gate: &Arc<Gate>) {
    client.set_nodelay(true).expect("a socket");
    server.set_nodelay(true).expect("a socket");
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();

    for (from, to) in [(from_client, to_server), (from_server, to_client)] {
        let (sender, held) = mpsc::unbounded_channel();
        tokio::spawn(receive(from, sender, Arc::clone(gate)));
        tokio::spawn(pass_on(held, to, gate.released.subscribe()));
    }
}

async fn receive(mut from: OwnedReadHalf, held: mpsc::UnboundedSender<(u64, Vec<u8>)>, gate: Arc<Gate>) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let number = gate.received.fetch_add(1, Ordering::Relaxed) + 1;
        if held.send((number, buffer[..count].to_vec())).is_err() {
            return;
        }
    }
}

async fn pass_on(
    mut held: mpsc::UnboundedReceiver<(u64, Vec<u8>)>,
    mut to: OwnedWriteHalf,
    mut released: watch::Receiver<u64>,
) {
    while let Some((number, bytes)) = held.recv().await {
        let is_released = released.wait_for(|released| *released >= number).await.is_ok();
        if !is_released || to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

/// Whether no thread of a process runs, waits for a processor, or waits for the disk.
fn is_asleep(process: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("a running node");
    threads.flatten().all(|thread| {
        // A thread may end meanwhile. Its state follows its name, which stands in parentheses.
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, state)| !state.starts_with(['R', 'D']))
    })
}
