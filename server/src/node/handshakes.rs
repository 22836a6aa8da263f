//! TLS on the cluster port. Only a caller with a certificate of the cluster's authority reaches HTTP/2.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt, future};
use meridian_cluster::credentials::TlsCredentials;
use meridian_cluster::subject::CertificateSubject;
use meridian_cluster::watched::RevocableStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::{Connected, TcpIncoming};

/// Longest handshake. A node gives up on its own after two seconds.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes at a time; further callers wait in the kernel. 1024 x 64 KiB of handshake messages = 64 MiB.
const HANDSHAKES_MAX: usize = 1024;
/// Shortest time between two warnings. A node with a wrong certificate tries many times a second.
const WARNING_PAUSE: Duration = Duration::from_secs(1);

/// A connection whose caller is known. Each of its requests has the caller as an extension.
pub struct CertifiedStream {
    stream: RevocableStream<TlsStream<TcpStream>>,
    caller: Arc<CertificateSubject>,
}

/// The connections of `incoming` whose handshakes succeed.
pub fn certified(
    incoming: TcpIncoming,
    credentials: Arc<TlsCredentials>,
) -> impl Stream<Item = io::Result<CertifiedStream>> {
    let mut warned: Option<Instant> = None;
    let handshakes = incoming.map(move |socket| shake_hands(Arc::clone(&credentials), socket));
    handshakes.buffer_unordered(HANDSHAKES_MAX).filter(move |shaken| {
        if let Err(error) = shaken
            && warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE)
        {
            warned = Some(Instant::now());
            tracing::warn!(target: "audit", %error, "rejected a caller on the cluster port");
        }
        future::ready(shaken.is_ok())
    })
}

async fn shake_hands(credentials: Arc<TlsCredentials>, socket: io::Result<TcpStream>) -> io::Result<CertifiedStream> {
    let socket = socket?;
    let peer = socket.peer_addr()?;
    let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, credentials.accept(socket)).await;
    match shaken.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok((stream, caller)) => Ok(CertifiedStream { stream, caller: Arc::new(caller) }),
        Err(error) => Err(io::Error::other(format!("no TLS with {peer}: {error}"))),
    }
}

impl Connected for CertifiedStream {
    type ConnectInfo = Arc<CertificateSubject>;

    fn connect_info(&self) -> Arc<CertificateSubject> {
        Arc::clone(&self.caller)
    }
}

impl AsyncRead for CertifiedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, bytes)
    }
}

impl AsyncWrite for CertifiedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
