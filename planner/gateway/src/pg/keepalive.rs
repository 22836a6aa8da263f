//! TCP keepalive of clients' sockets. As in PostgreSQL it is always on, with the system's times unless the session sets
//! others. Without it, a client that vanished would keep its session, its transaction and its connection slot forever.

use std::io;
use std::time::Duration;

use meridian_planner_session::Session;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// The session's `tcp_keepalives_*` and `tcp_user_timeout`. Zero stands for the system's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeepaliveSettings {
    idle_s: u64,
    interval_s: u64,
    count: u64,
    user_timeout_ms: u64,
}

/// Keepalive times of a socket: the system's and the session's.
#[derive(Clone, Copy, Debug)]
pub struct SocketKeepalive {
    /// Times that the socket had at the start.
    system: TcpTimes,
    wanted: KeepaliveSettings,
}

#[derive(Clone, Copy, Debug)]
struct TcpTimes {
    idle: Duration,
    interval: Duration,
    count: u32,
}

impl SocketKeepalive {
    /// Turns keepalive on, with the system's times.
    pub fn begin(stream: &TcpStream) -> io::Result<Self> {
        let socket = SockRef::from(stream);
        socket.set_keepalive(true)?;
        let system = TcpTimes {
            idle: socket.tcp_keepalive_time()?,
            interval: socket.tcp_keepalive_interval()?,
            count: socket.tcp_keepalive_retries()?,
        };
        Ok(Self { system, wanted: KeepaliveSettings::default() })
    }

    /// Applies the session's current settings to the socket.
    pub fn follow(&mut self, session: &Session, stream: &TcpStream) -> io::Result<()> {
        let wanted = KeepaliveSettings {
            idle_s: session.number("tcp_keepalives_idle"),
            interval_s: session.number("tcp_keepalives_interval"),
            count: session.number("tcp_keepalives_count"),
            user_timeout_ms: session.number("tcp_user_timeout"),
        };
        if wanted == self.wanted {
            return Ok(());
        }
        self.wanted = wanted;
        self.apply(stream)
    }

    fn apply(&self, stream: &TcpStream) -> io::Result<()> {
        let Self { system, wanted } = self;
        let seconds = |wanted: u64, system: Duration| if wanted == 0 { system } else { Duration::from_secs(wanted) };
        let count = if wanted.count == 0 { system.count } else { u32::try_from(wanted.count).unwrap_or(u32::MAX) };
        let times = TcpKeepalive::new()
            .with_time(seconds(wanted.idle_s, system.idle))
            .with_interval(seconds(wanted.interval_s, system.interval))
            .with_retries(count);
        let socket = SockRef::from(stream);
        socket.set_tcp_keepalive(&times)?;
        let user_timeout = Duration::from_millis(wanted.user_timeout_ms);
        socket.set_tcp_user_timeout((!user_timeout.is_zero()).then_some(user_timeout))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn zero_restores_the_system_defaults() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = SockRef::from(&stream);
        let (system_idle, system_count) =
            (socket.tcp_keepalive_time().unwrap(), socket.tcp_keepalive_retries().unwrap());
        assert!(!socket.keepalive().unwrap());
        let mut keepalive = SocketKeepalive::begin(&stream).unwrap();
        assert!(socket.keepalive().unwrap());
        keepalive.wanted = KeepaliveSettings { idle_s: 33, interval_s: 0, count: 4, user_timeout_ms: 9000 };
        keepalive.apply(&stream).unwrap();
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(33));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 4);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_secs(9)));
        keepalive.wanted = KeepaliveSettings::default();
        keepalive.apply(&stream).unwrap();
        assert_eq!(socket.tcp_keepalive_time().unwrap(), system_idle);
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), system_count);
        assert_eq!(socket.tcp_user_timeout().unwrap(), None);
    }
}
