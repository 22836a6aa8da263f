//! A TCP proxy before a node, whose connections can fall silent without being closed: what a node sees of a machine
//! that lost power, or of a network that lost a direction. It can also delay them, and limit their rate.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::ReservedPort;

/// Interval at which a held connection polls whether it may go on.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const BUFFER_BYTES: usize = 64 << 10;

pub struct TcpProxy {
    port: ReservedPort,
    shared: Arc<TcpProxyState>,
}

#[derive(Default)]
struct TcpProxyState {
    /// The target address. Until it is known, connections are closed.
    target: Mutex<Option<String>>,
    connections: Mutex<Vec<Arc<AtomicBool>>>,
    /// Process that gets no answers; 0: none.
    deaf: AtomicU32,
    /// Process whose requests do not arrive; 0: none.
    mute: AtomicU32,
    bytes: AtomicUsize,
    /// Rate of each direction of each connection; 0: no limit.
    bytes_per_second: AtomicU32,
    /// Least time that bytes take in each direction.
    delay: Mutex<Duration>,
    /// The only process whose connections are delayed; 0: all.
    delayed: AtomicU32,
}

impl TcpProxy {
    /// Listens at once, so that a node can advertise its address.
    pub fn start() -> Self {
        let port = ReservedPort::take();
        let listener = TcpListener::bind(port.address()).expect("a port of ours");
        let shared = Arc::<TcpProxyState>::default();
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                accepting.serve(client);
            }
        });
        Self { port, shared }
    }

    pub fn address(&self) -> String {
        self.port.address()
    }

    pub fn lead_to(&self, target: &str) {
        *self.shared.target.lock() = Some(target.to_owned());
    }

    /// From now on nothing passes over the connections that are open, in either direction. New ones work.
    pub fn silence_open_connections(&self) {
        for is_silent in self.shared.connections.lock().drain(..) {
            is_silent.store(true, Ordering::Release);
        }
    }

    /// A process whose requests arrive, and whose answers are held back until [`Self::hear`].
    pub fn make_deaf(&self, process: u32) {
        self.shared.deaf.store(process, Ordering::Release);
    }

    /// A process whose open streams go on, and whose requests are held back until [`Self::hear`].
    pub fn make_mute(&self, process: u32) {
        self.shared.mute.store(process, Ordering::Release);
    }

    pub fn limit_rate(&self, bytes_per_second: u32) {
        self.shared.bytes_per_second.store(bytes_per_second, Ordering::Release);
    }

    pub fn delay_each_direction(&self, delay: Duration) {
        *self.shared.delay.lock() = delay;
    }

    pub fn delay_process(&self, process: u32, delay: Duration) {
        self.shared.delayed.store(process, Ordering::Release);
        self.delay_each_direction(delay);
    }

    /// Bytes that have passed, in both directions.
    pub fn bytes(&self) -> usize {
        self.shared.bytes.load(Ordering::Acquire)
    }

    pub fn hear(&self) {
        self.shared.deaf.store(0, Ordering::Release);
        self.shared.mute.store(0, Ordering::Release);
    }
}

impl TcpProxyState {
    fn serve(self: &Arc<Self>, client: TcpStream) {
        let target = self.target.lock().clone();
        let Some(server) = target.and_then(|target| TcpStream::connect(target).ok()) else { return };
        // The others wait for small messages.
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let owner = process_behind(&client).unwrap_or(u32::MAX);
        let is_silent = Arc::<AtomicBool>::default();
        self.connections.lock().push(Arc::clone(&is_silent));
        let (Ok(client_too), Ok(server_too)) = (client.try_clone(), server.try_clone()) else { return };
        let (requests, answers, shared) = (Arc::clone(&is_silent), is_silent, Arc::clone(self));
        let upstream = Arc::clone(self);
        std::thread::spawn(move || {
            let is_held = || requests.load(Ordering::Acquire) || upstream.mute.load(Ordering::Acquire) == owner;
            pump(client, server, &upstream, owner, is_held);
        });
        std::thread::spawn(move || {
            let is_held = || answers.load(Ordering::Acquire) || shared.deaf.load(Ordering::Acquire) == owner;
            pump(server_too, client_too, &shared, owner, is_held);
        });
    }
}

/// Copies bytes until one side ends, but none while `is_held`.
fn pump(mut from: TcpStream, mut to: TcpStream, state: &TcpProxyState, owner: u32, is_held: impl Fn() -> bool) {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).unwrap_or(0);
        state.bytes.fetch_add(count, Ordering::Release);
        let rate = state.bytes_per_second.load(Ordering::Acquire);
        let is_delayed = [0, owner].contains(&state.delayed.load(Ordering::Acquire));
        let delay = if is_delayed { *state.delay.lock() } else { Duration::ZERO };
        std::thread::sleep(delay + Duration::from_secs(count as u64).checked_div(rate).unwrap_or_default());
        while is_held() {
            std::thread::sleep(POLL_INTERVAL);
        }
        if count == 0 || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    // The other direction may have closed them already.
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

/// The process at the other end of a connection. Its port alone may also belong to other connections.
fn process_behind(client: &TcpStream) -> Option<u32> {
    let (from, to) = (client.peer_addr().ok()?.port(), client.local_addr().ok()?.port());
    let ends = format!("0100007F:{from:04X} 0100007F:{to:04X}");
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let socket = table.lines().find(|line| line.contains(&ends))?.split_whitespace().nth(9)?;
    let link = format!("socket:[{socket}]");
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(|process| has_file(*process, &link))
}

fn has_file(process: u32, link: &str) -> bool {
    let Ok(files) = std::fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    files.flatten().any(|file| std::fs::read_link(file.path()).is_ok_and(|to| to == Path::new(link)))
}
