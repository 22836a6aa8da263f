//! A connection that ends when its peer's certificate is revoked. Connections between nodes last for months, so the
//! check in the handshake is not enough.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rustls::CommonState;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Longest time for which a busy connection misses a revocation. Each look at the files takes a few system calls.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub type PeerVerifier = Arc<dyn ClientCertVerifier>;

pub struct RevocableStream<S> {
    stream: S,
    watch: RevocationWatch,
}

/// The certificates of a peer, and the source of the current verifier.
pub struct RevocationWatch {
    chain: Vec<CertificateDer<'static>>,
    current: Box<dyn Fn() -> PeerVerifier + Send + Sync>,
    /// The verifier that last accepted the peer, and when it was last seen to be current.
    accepted: Option<(PeerVerifier, Instant)>,
}

impl RevocationWatch {
    pub fn new(connection: &CommonState, current: impl Fn() -> PeerVerifier + Send + Sync + 'static) -> Self {
        Self {
            chain: connection.peer_certificates().unwrap_or_default().to_vec(),
            current: Box::new(current),
            accepted: None,
        }
    }

    /// # Errors
    /// The certificate is revoked already.
    pub fn over<S>(mut self, stream: S) -> io::Result<RevocableStream<S>> {
        self.check()?;
        Ok(RevocableStream { stream, watch: self })
    }

    fn check(&mut self) -> io::Result<()> {
        let Some((own, issuers)) = self.chain.split_first() else { return Ok(()) };
        if self.accepted.as_ref().is_some_and(|(_, at)| at.elapsed() < CHECK_EVERY) {
            return Ok(());
        }
        let verifier = (self.current)();
        if self.accepted.as_ref().is_none_or(|(known, _)| !Arc::ptr_eq(known, &verifier)) {
            verifier.verify_client_cert(own, issuers, UnixTime::now()).map_err(io::Error::other)?;
        }
        self.accepted = Some((verifier, Instant::now()));
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RevocableStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.watch.check()?;
        Pin::new(&mut self.stream).poll_read(cx, bytes)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RevocableStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.watch.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
