//! Mutual TLS between nodes: a directory with the authority's certificate, an own certificate and its key. New
//! connections use files that were replaced.

use std::fmt::Display;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tracing::warn;

use super::reloaded::ReloadableValue;
use super::subject::{CertificateSubject, SubjectKind};
use super::watched::{PeerVerifier, RevocableStream, RevocationWatch};

/// The PEM files of one subject.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    #[must_use]
    pub fn of_node(directory: &Path) -> Self {
        Self::named(directory, "node")
    }

    #[must_use]
    pub fn of_client(directory: &Path) -> Self {
        Self::named(directory, "client")
    }

    #[must_use]
    pub fn of_authority(directory: &Path) -> Self {
        Self::named(directory, "ca")
    }

    fn named(directory: &Path, name: &str) -> Self {
        let file = |extension| directory.join(name).with_extension(extension);
        Self { authority: directory.join("ca.crt"), certificate: file("crt"), key: file("key") }
    }
}

#[derive(Debug)]
pub struct TlsCredentials {
    loaded: Arc<ReloadableValue<TlsContext>>,
    /// The last failure of an outgoing handshake. Channels retry many times a second, so only changes are logged.
    failure: Mutex<Option<String>>,
}

struct TlsContext {
    subject: CertificateSubject,
    verifier: PeerVerifier,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl TlsCredentials {
    /// # Errors
    /// A file cannot be used, or the certificate has expired or is of another authority.
    pub fn open(files: CertificateFiles) -> Result<Self, String> {
        let watched = vec![
            files.authority.clone(),
            files.certificate.clone(),
            files.key.clone(),
            revocations_of(&files.authority),
        ];
        Ok(Self { loaded: Arc::new(ReloadableValue::open(watched, move || load(&files))?), failure: Mutex::default() })
    }

    #[must_use]
    pub fn subject(&self) -> CertificateSubject {
        self.loaded.current().subject.clone()
    }

    /// The reason why the last failed handshake with a node failed.
    #[must_use]
    pub fn last_failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Connects to `host:port`, which must show the certificate of a node of this cluster for that host.
    pub async fn connect(&self, address: &str) -> io::Result<RevocableStream<client::TlsStream<TcpStream>>> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        self.shake_hands(address, socket).await.inspect_err(|error| {
            let reason = error.to_string();
            let before = self.failure.lock().replace(reason.clone());
            if before != Some(reason) {
                warn!(address, %error, "TLS handshake with node failed");
            }
        })
    }

    async fn shake_hands(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> io::Result<RevocableStream<client::TlsStream<TcpStream>>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let loaded = self.loaded.current();
        let stream = loaded.connector.connect(host, socket).await?;
        let (peer, cluster) = (peer_of(stream.get_ref().1)?, &loaded.subject.cluster);
        if peer.cluster != *cluster || peer.kind == SubjectKind::Client {
            return Err(io::Error::other(format!("{peer} is no node of cluster \"{cluster}\"")));
        }
        // A node's certificate is also that of a client, so one verifier serves both directions.
        self.watch(stream.get_ref().1).over(stream)
    }

    /// Performs the server's handshake, and returns the caller with the connection.
    pub async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(RevocableStream<server::TlsStream<TcpStream>>, CertificateSubject)> {
        let stream = self.loaded.current().acceptor.accept(socket).await?;
        let caller = peer_of(stream.get_ref().1)?;
        Ok((self.watch(stream.get_ref().1).over(stream)?, caller))
    }

    fn watch(&self, connection: &CommonState) -> RevocationWatch {
        let loaded = Arc::clone(&self.loaded);
        RevocationWatch::new(connection, move || Arc::clone(&loaded.current().verifier))
    }
}

/// The subject of the verified certificate of a connection's other end.
pub fn peer_of(connection: &CommonState) -> io::Result<CertificateSubject> {
    let certificate = connection.peer_certificates().and_then(<[_]>::first);
    certificate
        .and_then(|first| CertificateSubject::of(first))
        .ok_or_else(|| io::Error::other("no certificate names the peer"))
}

fn load(files: &CertificateFiles) -> Result<TlsContext, String> {
    let (roots, chain, key) = (read_roots(&files.authority)?, read_chain(&files.certificate)?, read_key(&files.key)?);
    let subject =
        CertificateSubject::of(&chain[0]).ok_or_else(|| unusable(&files.certificate, "it has no common name"))?;
    #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = read_authority(&files.authority)?.build().map_err(|error| unusable(&files.authority, error))?;
    // Other nodes would reject the certificate too, but the reason would only be in their logs.
    let verified = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
    verified.map_err(|error| unusable(&files.certificate, error))?;
    let versions = [&rustls::version::TLS13];
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)
        .and_then(|config| {
            config.with_client_cert_verifier(Arc::clone(&verifier)).with_single_cert(chain.clone(), key.clone_key())
        })
        .map_err(|error| unusable(&files.key, error))?;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .and_then(|config| config.with_root_certificates(roots).with_client_auth_cert(chain, key))
        .map_err(|error| unusable(&files.key, error))?;
    // A resumed session would outlive the certificates that began it.
    client.resumption = rustls::client::Resumption::disabled();
    Ok(TlsContext { subject, verifier, connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
}

/// Reads the certificates of a PEM file, of which there is at least one.
pub fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let chain = chain.map_err(|error| unusable(path, error))?;
    if chain.is_empty() { Err(unusable(path, "it holds no certificate")) } else { Ok(chain) }
}

/// The file with an authority's revocation lists. It need not exist.
#[must_use]
pub fn revocations_of(authority: &Path) -> PathBuf {
    authority.with_extension("crl")
}

/// Reads the certificates of an authority and its revocation lists.
pub fn read_authority(path: &Path) -> Result<ClientCertVerifierBuilder, String> {
    #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let (builder, path) =
        (WebPkiClientVerifier::builder_with_provider(read_roots(path)?, provider), revocations_of(path));
    if !path.exists() {
        return Ok(builder);
    }
    let lists = CertificateRevocationListDer::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let lists = lists.map_err(|error| unusable(&path, error))?;
    // A copy in progress leaves an empty file, which must not lift the revocations.
    if lists.is_empty() {
        return Err(unusable(&path, "it holds no revocation list"));
    }
    Ok(builder.with_crls(lists).allow_unknown_revocation_status())
}

fn read_roots(path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in read_chain(path)? {
        roots.add(certificate).map_err(|error| unusable(path, error))?;
    }
    Ok(Arc::new(roots))
}

/// Reads a private key. As in PostgreSQL, only its owner may have access, and the group may read a key of root.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let file = std::fs::metadata(path).map_err(|error| unusable(path, error))?;
    if file.mode() & if file.uid() == 0 { 0o037 } else { 0o077 } != 0 {
        return Err(unusable(path, "other users have access to it; run chmod 600 on it"));
    }
    PrivateKeyDer::from_pem_file(path).map_err(|error| unusable(path, error))
}

pub fn unusable(path: &Path, reason: impl Display) -> String {
    format!("cannot use {}: {reason}", path.display())
}
