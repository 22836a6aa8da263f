//! Ports that stay ours over restarts.
//!
//! A port that the OS gives lies in the range that it also gives to outgoing connections: while a node is down, a
//! client may take its port, or even connect to itself. So ports come from below that range, and a lock that dies with
//! this process keeps other tests away: a name among the abstract Unix sockets.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

const FIRST: u16 = 15_000;
const COUNT: u16 = 15_000;

/// A loopback port that no other test uses.
pub struct ReservedPort {
    number: u16,
    _lock: UnixListener,
}

impl ReservedPort {
    pub fn take() -> Self {
        // A port is not reused soon: the peers of an ended node may still call it. Processes start apart.
        static TRIED: AtomicU32 = AtomicU32::new(0);
        let start = std::process::id().wrapping_mul(97) % u32::from(COUNT);
        let next = || FIRST + ((start + TRIED.fetch_add(1, Ordering::Relaxed)) % u32::from(COUNT)) as u16;
        let mut numbers = std::iter::repeat_with(next).take(COUNT.into());
        numbers.find_map(Self::try_take).expect("a free port")
    }

    fn try_take(number: u16) -> Option<Self> {
        let name = SocketAddr::from_abstract_name(format!("meridian-test-port-{number}")).ok()?;
        let lock = UnixListener::bind_addr(&name).ok()?;
        // The probe does not listen: a fork of another test holds its descriptor until exec, and would block the port.
        let probe = TcpSocket::new_v4().ok()?;
        probe.set_reuseaddr(true).ok()?;
        probe.bind(([127, 0, 0, 1], number).into()).ok()?;
        Some(Self { number, _lock: lock })
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}
