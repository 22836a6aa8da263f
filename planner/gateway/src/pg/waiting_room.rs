//! Answers clients that connect before the node serves SQL. Each gets the error 57P03 with the reason for the wait, as
//! from a PostgreSQL server that starts. Otherwise clients would hang until the node is ready, which may never happen.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::CANNOT_CONNECT_NOW;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::admission::LoginChecks;
use super::budget::MessageBudget;
use super::failure::ConnectionEnd;
use super::startup::{FirstPacket, negotiate};
use super::tls::ServerCertificate;
use super::wire::ClientSocket;
use super::{ACCEPT_PAUSE, close_with_error};
use crate::counters::GatewayCounters;

/// Number of clients that are answered at the same time. Further ones wait in the kernel.
const CLIENTS_MAX: usize = 64;
/// Maximum time for a client to send its first request.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers clients until the gateway takes over the listener.
pub struct WaitingRoom {
    admission: LoginChecks,
    closing: DropGuard,
    answering: JoinHandle<TcpListener>,
}

impl WaitingRoom {
    /// `reason` returns what the node is waiting for. Must be called within a tokio runtime.
    #[must_use]
    pub fn open(
        listener: TcpListener,
        admission: LoginChecks,
        reason: impl Fn() -> String + Send + Sync + 'static,
    ) -> Self {
        let closing = CancellationToken::new();
        let answering =
            tokio::spawn(answer_all(listener, admission.identity.clone(), Arc::new(reason), closing.clone()));
        Self { admission, closing: closing.drop_guard(), answering }
    }

    /// Returns the listener and the admission. Clients that were not accepted yet stay in its queue.
    ///
    /// # Errors
    /// If the task that answered clients has failed.
    pub async fn close(self) -> io::Result<(TcpListener, LoginChecks)> {
        drop(self.closing);
        Ok((self.answering.await.map_err(io::Error::other)?, self.admission))
    }
}

async fn answer_all<R>(
    listener: TcpListener,
    identity: Option<ServerCertificate>,
    reason: Arc<R>,
    closing: CancellationToken,
) -> TcpListener
where
    R: Fn() -> String + Send + Sync + 'static,
{
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = closing.cancelled() => break,
            Some(_) = clients.join_next(), if !clients.is_empty() => {}
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((client, _)) => {
                    let (identity, reason) = (identity.clone(), Arc::clone(&reason));
                    clients.spawn(async move { answer(client, identity, &*reason).await });
                }
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
    // These clients are already rejected, and need no gateway to receive the rest of their answer.
    clients.detach_all();
    listener
}

async fn answer(client: TcpStream, identity: Option<ServerCertificate>, reason: impl Fn() -> String) {
    let mut wire = ClientSocket::new(client, Arc::new(GatewayCounters::default()), Arc::new(MessageBudget::new(0)));
    let rejection = match timeout(CLIENT_TIMEOUT, negotiate(&mut wire, identity.as_ref())).await {
        Ok(Ok(FirstPacket::Startup(_))) => starting_up().with_detail(reason()),
        Ok(Err(ConnectionEnd::Fatal(error))) => error,
        Ok(Ok(FirstPacket::Cancel { .. }) | Err(ConnectionEnd::Closed)) | Err(_) => return,
    };
    close_with_error(&mut wire, &rejection).await;
}

fn starting_up() -> SqlError {
    SqlError::new(CANNOT_CONNECT_NOW, "the database system is starting up")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn clients_get_the_wait_reason_until_the_gateway_starts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let room = WaitingRoom::open(listener, LoginChecks::load(Default::default()).unwrap(), || {
            "waiting for a cluster".to_owned()
        });
        let body = b"\0\x03\0\0user\0meridian\0\0";
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(&(body.len() as u32 + 4).to_be_bytes()).await.unwrap();
        client.write_all(body).await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.starts_with('E') && answer.contains("SFATAL\0") && answer.contains("C57P03\0"), "{answer}");
        assert!(answer.contains("Dwaiting for a cluster\0"), "{answer}");

        let (listener, _) = room.close().await.unwrap();
        let _late = TcpStream::connect(address).await.unwrap();
        listener.accept().await.unwrap();
    }
}
