//! TLS for clients. Certificate and key are files that may be replaced while the server runs; new connections use the
//! new ones.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use bytes::{BufMut, BytesMut};
use ring::digest;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection};
use tokio::net::TcpStream;
use tracing::warn;
use x509_certificate::SignatureAlgorithm;
use x509_certificate::certificate::CapturedX509Certificate;

/// Protocol name by which clients ask for TLS without a request before it (`sslnegotiation=direct`).
const ALPN: &[u8] = b"postgresql";
/// First byte of a TLS handshake, which no startup packet begins with.
pub const HANDSHAKE: u8 = 0x16;

/// Certificate and key of the server.
#[derive(Debug)]
pub struct Identity {
    certificate: PathBuf,
    key: PathBuf,
    loaded: Mutex<Loaded>,
}

#[derive(Clone, Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// Hash of the certificate for channel binding (RFC 5929, `tls-server-end-point`).
    binding: Arc<Vec<u8>>,
    changed: Option<(SystemTime, SystemTime)>,
}

impl Identity {
    /// # Errors
    /// What is wrong with the files.
    pub fn load(certificate: PathBuf, key: PathBuf) -> Result<Self, String> {
        let loaded = Mutex::new(load(&certificate, &key)?);
        Ok(Self { certificate, key, loaded })
    }

    /// What a new connection uses. Files that changed are read again; if that fails, the old ones stay in use.
    fn current(&self) -> Loaded {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if changed(&self.certificate, &self.key) != loaded.changed {
            match load(&self.certificate, &self.key) {
                Ok(new) => *loaded = new,
                Err(error) => warn!(%error, "the changed certificate is not used"),
            }
        }
        loaded.clone()
    }
}

fn changed(certificate: &PathBuf, key: &PathBuf) -> Option<(SystemTime, SystemTime)> {
    let time = |path: &PathBuf| std::fs::metadata(path).ok()?.modified().ok();
    Some((time(certificate)?, time(key)?))
}

fn load(certificate: &PathBuf, key: &PathBuf) -> Result<Loaded, String> {
    let changed = changed(certificate, key);
    let cannot = |path: &PathBuf, error: &dyn std::fmt::Display| format!("cannot use {}: {error}", path.display());
    let chain = CertificateDer::pem_file_iter(certificate).map_err(|error| cannot(certificate, &error))?;
    let chain = chain.collect::<Result<Vec<_>, _>>().map_err(|error| cannot(certificate, &error))?;
    let first = chain.first().ok_or_else(|| cannot(certificate, &"it holds no certificate"))?;
    let binding = Arc::new(binding(first));
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| cannot(key, &error))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_no_client_auth()
        .with_single_cert(chain, private);
    let mut config = config.map_err(|error| cannot(key, &error))?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Loaded { config: Arc::new(config), binding, changed })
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
pub struct Tls {
    connection: Box<ServerConnection>,
    binding: Arc<Vec<u8>>,
}

impl Tls {
    pub fn new(identity: &Identity) -> io::Result<Self> {
        let Loaded { config, binding, .. } = identity.current();
        let connection = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Self { connection: Box::new(connection), binding })
    }

    /// Hash of the server's certificate for channel binding.
    pub fn binding(&self) -> &[u8] {
        &self.binding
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
