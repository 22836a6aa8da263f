//! The port for the SDK, Flight SQL and HTTP ingest. Configurations of 0.1.0 do not name it, and may give its usual
//! number to another node on the machine. So a node that has the number only by default hands it over when asked.

use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;

use nix::unistd::geteuid;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tracing::warn;

/// The port of a node whose SQL is on [`USUAL_SQL`]. Other nodes take any free port.
const USUAL: u16 = 5434;
const USUAL_SQL: u16 = 5433;
/// Longest wait for another node to close its port.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept, which usually means a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct ClientPort {
    pub listener: TcpListener,
    /// The socket at which other nodes ask for the port; `None` for a configured port.
    requests: Option<UnixListener>,
}

impl ClientPort {
    pub fn configured(listener: TcpListener) -> Self {
        Self { listener, requests: None }
    }

    /// A port on the loopback address, so that an upgrade opens nothing to the network.
    pub fn by_default(sql: &TcpListener) -> io::Result<Self> {
        let wanted = if sql.local_addr()?.port() == USUAL_SQL { USUAL } else { 0 };
        let listener = TcpListener::bind(&[wanted, 0].map(|port| (Ipv4Addr::LOCALHOST, port).into())[..])?;
        listener.set_nonblocking(true)?;
        let requests = UnixListener::bind_addr(&requests_address(listener.local_addr()?.port())?).ok();
        requests.iter().try_for_each(|requests| requests.set_nonblocking(true))?;
        Ok(Self { listener, requests })
    }

    /// Accepts connections until the receiver is dropped or the port is handed over.
    pub fn open(self) -> io::Result<mpsc::Receiver<TcpStream>> {
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let requests = self.requests.map(tokio::net::UnixListener::from_std).transpose()?;
        let (sender, connections) = mpsc::channel(1);
        tokio::spawn(async move {
            tokio::select! {
                () = accept(listener, &sender) => {}
                () = sender.closed() => {}
                // The listener is closed here. Closing the request then tells the other node so.
                Some(_request) = next_request(requests) => {
                    warn!("another node was configured with this node's gRPC port and has taken it; set `grpc.listen`");
                }
            }
        });
        Ok(connections)
    }
}

/// Asks the node that has `port` by default to close it. Fails if there is no such node.
pub fn ask_for(port: u16) -> io::Result<()> {
    let mut request = UnixStream::connect_addr(&requests_address(port)?)?;
    request.set_read_timeout(Some(HAND_OVER_TIMEOUT))?;
    request.read(&mut [0]).map(drop)
}

async fn accept(listener: tokio::net::TcpListener, sender: &mpsc::Sender<TcpStream>) {
    while let Ok(place) = sender.reserve().await {
        match listener.accept().await {
            Ok((stream, _)) => place.send(stream),
            Err(error) => {
                warn!(%error, "could not accept a client");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Only root and the node's own user may take the port, since clients send their passwords to it.
async fn next_request(requests: Option<tokio::net::UnixListener>) -> Option<tokio::net::UnixStream> {
    let allowed = [0, geteuid().as_raw()];
    loop {
        let (request, _) = requests.as_ref()?.accept().await.ok()?;
        if request.peer_cred().is_ok_and(|peer| allowed.contains(&peer.uid())) {
            return Some(request);
        }
    }
}

fn requests_address(port: u16) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("meridian-default-port-{port}"))
}
