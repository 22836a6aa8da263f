//! TLS for clients. Certificate and key are files that may be replaced while the server runs; new connections use the
//! new ones.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use meridian_cluster::credentials::{peer_of, read_authority, read_chain, read_key, revocations_of, unusable};
use meridian_cluster::reloaded::ReloadableValue;
use meridian_cluster::subject::SubjectKind;
use meridian_cluster::watched::{PeerVerifier, RevocationWatch};
use meridian_proto::wire::SessionEncryption;
use ring::digest;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{CommonState, ProtocolVersion, ServerConfig, ServerConnection};
use tokio::net::TcpStream;
use x509_certificate::SignatureAlgorithm;
use x509_certificate::certificate::CapturedX509Certificate;

/// Protocol name by which clients ask for TLS without a request before it (`sslnegotiation=direct`).
const ALPN: &[u8] = b"postgresql";
/// First byte of a TLS handshake, which no startup packet begins with.
pub const HANDSHAKE: u8 = 0x16;

/// Certificate and key of the server.
#[derive(Clone, Debug)]
pub struct ServerCertificate(Arc<ReloadableValue<LoadedCertificate>>);

#[derive(Clone, Debug)]
struct LoadedCertificate {
    config: Arc<ServerConfig>,
    verifier: PeerVerifier,
    /// Hash of the certificate for channel binding (RFC 5929, `tls-server-end-point`).
    binding: Arc<Vec<u8>>,
}

impl ServerCertificate {
    /// With an `authority`, clients are asked for a certificate from it.
    ///
    /// # Errors
    /// What is wrong with the files.
    pub fn load(certificate: PathBuf, key: PathBuf, authority: Option<PathBuf>) -> Result<Self, String> {
        let files = [&certificate, &key]
            .into_iter()
            .chain(&authority)
            .cloned()
            .chain(authority.as_deref().map(revocations_of))
            .collect();
        Ok(Self(Arc::new(ReloadableValue::open(files, move || load(&certificate, &key, authority.as_deref()))?)))
    }

    /// A copy for another port, which sets its own protocols.
    pub fn config(&self) -> ServerConfig {
        ServerConfig::clone(&self.current().config)
    }

    /// Watches for the revocation of a connected client's certificate.
    pub fn watch(&self, connection: &CommonState) -> RevocationWatch {
        let identity = self.clone();
        RevocationWatch::new(connection, move || identity.current().verifier)
    }

    fn current(&self) -> LoadedCertificate {
        LoadedCertificate::clone(&self.0.current())
    }
}

fn load(certificate: &Path, key: &Path, authority: Option<&Path>) -> Result<LoadedCertificate, String> {
    let chain = read_chain(certificate)?;
    let binding = Arc::new(binding(&chain[0]));
    #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    // The access rules decide whether a client needs a certificate.
    let verifier = match authority {
        Some(authority) => {
            read_authority(authority)?.allow_unauthenticated().build().map_err(|error| unusable(authority, error))?
        }
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::clone(&verifier))
        .with_single_cert(chain, read_key(key)?);
    let mut config = config.map_err(|error| unusable(key, error))?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    // A resumed session would outlive the client's certificate.
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(LoadedCertificate { config: Arc::new(config), verifier, binding })
}

/// The role that a client's verified certificate names. The certificate of a node names no role.
pub fn certified_role(connection: &CommonState) -> Option<String> {
    peer_of(connection).ok().filter(|subject| subject.kind == SubjectKind::Client).map(|subject| subject.name)
}

pub fn encryption(connection: &CommonState) -> SessionEncryption {
    let is_old = connection.protocol_version() == Some(ProtocolVersion::TLSv1_2);
    let cipher = connection.negotiated_cipher_suite().and_then(|suite| suite.suite().as_str());
    SessionEncryption {
        version: if is_old { "TLSv1.2" } else { "TLSv1.3" }.to_owned(),
        cipher: cipher.unwrap_or_default().replace("TLS13_", "TLS_"),
        client_name: certified_role(connection),
    }
}

/// Hashed as the certificate's own signature is, but by SHA-256 at least.
fn binding(certificate: &CertificateDer) -> Vec<u8> {
    let parsed = CapturedX509Certificate::from_der(certificate.to_vec());
    let algorithm = match parsed.ok().and_then(|parsed| parsed.signature_algorithm()) {
        Some(SignatureAlgorithm::RsaSha384 | SignatureAlgorithm::EcdsaSha384) => &digest::SHA384,
        Some(SignatureAlgorithm::RsaSha512) => &digest::SHA512,
        _ => &digest::SHA256,
    };
    digest::digest(algorithm, certificate).as_ref().to_vec()
}

/// The encrypted side of a connection.
pub struct TlsSession {
    connection: Box<ServerConnection>,
    binding: Arc<Vec<u8>>,
}

impl TlsSession {
    pub fn new(identity: &ServerCertificate) -> io::Result<Self> {
        let LoadedCertificate { config, binding, .. } = identity.current();
        let connection = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Self { connection: Box::new(connection), binding })
    }

    /// Hash of the server's certificate for channel binding.
    pub fn binding(&self) -> &[u8] {
        &self.binding
    }

    pub fn certified_role(&self) -> Option<String> {
        certified_role(&self.connection)
    }

    /// Whether the client has named PostgreSQL's protocol in the handshake.
    pub fn has_protocol(&self) -> bool {
        self.connection.alpn_protocol().is_some()
    }

    pub fn encryption(&self) -> SessionEncryption {
        encryption(&self.connection)
    }

    /// Moves decrypted bytes into `input`. `None`: there are none yet; `Some(0)`: the client closed the connection.
    pub fn take(&mut self, input: &mut BytesMut, bytes_max: usize) -> io::Result<Option<usize>> {
        let mut reader = self.connection.reader();
        let mut writer = (&mut *input).limit(bytes_max).writer();
        let mut taken = 0;
        let mut piece = [0; 16 << 10];
        while taken < bytes_max {
            let room = piece.len().min(bytes_max - taken);
            match reader.read(&mut piece[..room]) {
                Ok(0) => return Ok(Some(taken)),
                Ok(count) => {
                    writer.write_all(&piece[..count])?;
                    taken += count;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Closed without TLS's own farewell, as many clients do.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Some(taken)),
                Err(error) => return Err(error),
            }
        }
        Ok((taken > 0).then_some(taken))
    }

    /// Reads what the socket has. `WouldBlock` if that is nothing.
    pub fn read(&mut self, socket: &TcpStream) -> io::Result<usize> {
        let count = self.connection.read_tls(&mut Socket(socket))?;
        if let Err(error) = self.connection.process_new_packets() {
            // The alert tells the client why.
            let _ = self.connection.write_tls(&mut Socket(socket));
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        Ok(count)
    }

    pub fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    /// Sends encrypted bytes as far as the socket takes them.
    pub fn write(&mut self, socket: &TcpStream) -> io::Result<usize> {
        self.connection.write_tls(&mut Socket(socket))
    }

    /// Encrypts as much of `output` as there is room for. Answers the number of bytes.
    pub fn encrypt(&mut self, output: &[u8]) -> io::Result<usize> {
        self.connection.writer().write(output)
    }

    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }
}

/// A socket that never blocks.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(bytes)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
