//! The replication connection to the source. The driver has no such mode, so this speaks the protocol itself.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postgres_protocol::authentication::{md5_hash, sasl};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_postgres::config::{ChannelBinding, Host, SslMode};
use tokio_rustls::TlsConnector;
use x509_certificate::{DigestAlgorithm, X509Certificate};

use super::positions::SourceLsn;
use crate::failure::CommandFailure;
use crate::import::connection::{SETTINGS, SqlEndpoint, is_final_code};
use crate::import::source::SOURCE_SETTINGS;

/// Time between two reports to the source. Its answer to each tells how far it has read an idle database's WAL.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 256 << 10;
/// 128 reads x 256 KiB = 32 MiB, which the source can send ahead while the target commits.
const QUEUED_READS_MAX: usize = 128;
const DEFAULT_PORT: u16 = 5432;
/// Seconds from 1970 to 2000, where PostgreSQL's clock begins.
const POSTGRES_EPOCH_S: u64 = 946_684_800;

pub enum WalMessage {
    /// One output of the plugin. For a commit, `lsn` is the end of its record.
    Data { lsn: SourceLsn, text: Bytes },
    /// All commits before `lsn` have been sent.
    Keepalive { lsn: SourceLsn },
}

/// A task reads ahead, and keeps the connection alive while the follower is busy. It ends with this value.
pub struct ReplicationStream {
    messages: mpsc::Receiver<Result<Vec<WalMessage>, CommandFailure>>,
    confirmed: watch::Sender<SourceLsn>,
    _reader: JoinSet<()>,
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

struct Connection {
    socket: Box<dyn Socket>,
    received: BytesMut,
    /// The hash of the server's certificate, with which SCRAM binds the login to this channel.
    certificate_hash: Option<Vec<u8>>,
}

impl ReplicationStream {
    /// Streams the transactions that have committed from `position` on.
    pub async fn start(source: &SqlEndpoint, slot: &str, position: SourceLsn) -> Result<Self, CommandFailure> {
        let opening = tokio::time::timeout(LOGIN_TIMEOUT, Connection::open(source)).await;
        let mut connection = opening.map_err(|_| broken(io::ErrorKind::TimedOut.into()))??;
        connection.run(&format!("{SETTINGS}; {SOURCE_SETTINGS}"), b'Z').await?;
        let options = r#""include-timestamp" 'on', "skip-empty-xacts" 'off'"#;
        connection.run(&format!("START_REPLICATION SLOT {slot} LOGICAL {position} ({options})"), b'W').await?;

        let (sender, messages) = mpsc::channel(QUEUED_READS_MAX);
        let (confirmed, confirmations) = watch::channel(position);
        let mut reader = JoinSet::new();
        reader.spawn(async move {
            if let Err(failure) = connection.relay(&sender, &confirmations).await {
                // Without a receiver, nobody is left to tell.
                let _ = sender.send(Err(failure)).await;
            }
        });
        Ok(Self { messages, confirmed, _reader: reader })
    }

    /// Can be canceled without a loss.
    pub async fn receive(&mut self) -> Result<Vec<WalMessage>, CommandFailure> {
        self.messages.recv().await.unwrap_or_else(|| Err(broken(io::ErrorKind::UnexpectedEof.into())))
    }

    /// Lets the source remove its WAL before this position.
    pub fn confirm(&self, position: SourceLsn) {
        self.confirmed.send_replace(position);
    }
}

impl Connection {
    /// Tries the URL's hosts in their order.
    async fn open(source: &SqlEndpoint) -> Result<Self, CommandFailure> {
        let mut failure = CommandFailure::usage("--from: the URL names no host");
        for (number, host) in source.config.get_hosts().iter().enumerate() {
            match Self::connect(source, number, host).await {
                Ok(mut connection) => return connection.log_in(source).await.map(|()| connection),
                Err(error) => failure = broken(error),
            }
        }
        Err(failure)
    }

    async fn connect(source: &SqlEndpoint, number: usize, host: &Host) -> io::Result<Self> {
        let config = &source.config;
        let port = config.get_ports().get(number).or(config.get_ports().first()).copied().unwrap_or(DEFAULT_PORT);
        let plain = |socket: Box<dyn Socket>| Self { socket, received: BytesMut::new(), certificate_hash: None };
        let name = match host {
            Host::Tcp(name) => name,
            Host::Unix(directory) => {
                return Ok(plain(Box::new(UnixStream::connect(directory.join(format!(".s.PGSQL.{port}"))).await?)));
            }
        };
        let mut socket = match config.get_hostaddrs().get(number) {
            Some(address) => TcpStream::connect((*address, port)).await?,
            None => TcpStream::connect((name.as_str(), port)).await?,
        };
        socket.set_nodelay(true)?;
        if config.get_ssl_mode() == SslMode::Disable {
            return Ok(plain(Box::new(socket)));
        }

        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        match socket.read_u8().await? {
            b'S' => {}
            _ if config.get_ssl_mode() == SslMode::Prefer => return Ok(plain(Box::new(socket))),
            _ => return Err(io::Error::other("the server does not support TLS")),
        }
        let name = ServerName::try_from(name.clone()).map_err(io::Error::other)?;
        let socket = TlsConnector::from(Arc::new(source.tls.clone())).connect(name, socket).await?;
        let certificate = socket.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let certificate_hash = certificate.and_then(|certificate| hash_certificate(certificate.as_ref()));
        Ok(Self { certificate_hash, ..plain(Box::new(socket)) })
    }

    async fn log_in(&mut self, source: &SqlEndpoint) -> Result<(), CommandFailure> {
        let config = &source.config;
        let user =
            config.get_user().ok_or_else(|| CommandFailure::usage("--from: a follower needs a user in the URL"))?;
        let password = config.get_password().unwrap_or_default();
        let parameters = [
            ("user", user),
            ("database", source.database()),
            ("replication", "database"),
            ("application_name", "meridian import"),
            ("client_encoding", "UTF8"),
            ("options", config.get_options().unwrap_or_default()),
        ];
        self.send(|out| frontend::startup_message(parameters, out)).await?;

        let (method, details) = self.expect_authentication().await?;
        let must_bind = config.get_channel_binding() == ChannelBinding::Require;
        match method {
            10 => self.exchange_scram(password, &details, config.get_channel_binding()).await?,
            _ if must_bind => return Err(CommandFailure::failed("the source does not use channel binding")),
            0 => {}
            3 => self.send(|out| frontend::password_message(password, out)).await?,
            5 => {
                let salt = <[u8; 4]>::try_from(&details[..]).map_err(|_| malformed())?;
                let hash = md5_hash(user.as_bytes(), password, salt);
                self.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
            }
            _ => return Err(CommandFailure::failed("the source asks for a method of login that is not supported")),
        }
        self.expect(b'Z').await.map(drop)
    }

    async fn exchange_scram(
        &mut self,
        password: &[u8],
        mechanisms: &[u8],
        wish: ChannelBinding,
    ) -> Result<(), CommandFailure> {
        let offers_binding =
            mechanisms.split(|byte| *byte == 0).any(|name| name == sasl::SCRAM_SHA_256_PLUS.as_bytes());
        let hash = if wish == ChannelBinding::Disable { None } else { self.certificate_hash.clone() };
        let (mechanism, binding) = match hash {
            Some(hash) if offers_binding => {
                (sasl::SCRAM_SHA_256_PLUS, sasl::ChannelBinding::tls_server_end_point(hash))
            }
            _ if wish == ChannelBinding::Require => {
                return Err(CommandFailure::failed("the source does not use channel binding"));
            }
            Some(_) => (sasl::SCRAM_SHA_256, sasl::ChannelBinding::unrequested()),
            None => (sasl::SCRAM_SHA_256, sasl::ChannelBinding::unsupported()),
        };

        let mut scram = sasl::ScramSha256::new(password, binding);
        self.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out)).await?;
        scram.update(&self.expect_authentication().await?.1).map_err(broken)?;
        self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
        scram.finish(&self.expect_authentication().await?.1).map_err(broken)
    }

    async fn expect_authentication(&mut self) -> Result<(u32, Bytes), CommandFailure> {
        let mut body = self.expect(b'R').await?;
        Ok((body.try_get_u32().map_err(|_| malformed())?, body))
    }

    async fn run(&mut self, command: &str, last_tag: u8) -> Result<(), CommandFailure> {
        self.send(|out| frontend::query(command, out)).await?;
        self.expect(last_tag).await.map(drop)
    }

    /// Hands on the source's messages until the receiver is gone.
    async fn relay(
        &mut self,
        sender: &mpsc::Sender<Result<Vec<WalMessage>, CommandFailure>>,
        confirmations: &watch::Receiver<SourceLsn>,
    ) -> Result<(), CommandFailure> {
        let mut ticks = tokio::time::interval(STATUS_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut messages = Vec::new();
        loop {
            while let Some((tag, body)) = self.take_message()? {
                match tag {
                    b'd' => messages.push(parse_wal_message(body).ok_or_else(malformed)?),
                    b'c' | b'C' => return Err(broken(io::ErrorKind::UnexpectedEof.into())),
                    _ => {}
                }
            }
            tokio::select! {
                _ = ticks.tick() => {
                    let position = *confirmations.borrow();
                    self.send(|out| write_status(position, out)).await?;
                }
                permit = sender.reserve(), if !messages.is_empty() => match permit {
                    Ok(permit) => permit.send(Ok(std::mem::take(&mut messages))),
                    Err(_) => return Ok(()),
                },
                read = self.read(), if messages.is_empty() => read?,
            }
        }
    }

    /// Skips all messages before the one with this tag.
    async fn expect(&mut self, wanted: u8) -> Result<Bytes, CommandFailure> {
        loop {
            match self.take_message()? {
                Some((tag, body)) if tag == wanted => return Ok(body),
                Some(_) => {}
                None => self.read().await?,
            }
        }
    }

    fn take_message(&mut self) -> Result<Option<(u8, Bytes)>, CommandFailure> {
        let Some(mut head) = self.received.get(..5) else { return Ok(None) };
        let tag = head.get_u8();
        let length = (head.get_u32() as usize).checked_sub(4).ok_or_else(malformed)?;
        if self.received.len() < 5 + length {
            return Ok(None);
        }
        self.received.advance(5);
        let body = self.received.split_to(length).freeze();
        if tag == b'E' { Err(server_failure(&body)) } else { Ok(Some((tag, body))) }
    }

    async fn read(&mut self) -> Result<(), CommandFailure> {
        if self.received.capacity() - self.received.len() < READ_BYTES / 16 {
            self.received.reserve(READ_BYTES);
        }
        match self.socket.read_buf(&mut self.received).await.map_err(broken)? {
            0 => Err(broken(io::ErrorKind::UnexpectedEof.into())),
            _ => Ok(()),
        }
    }

    async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), CommandFailure> {
        let mut out = BytesMut::new();
        write(&mut out).map_err(broken)?;
        self.socket.write_all(&out).await.map_err(broken)?;
        self.socket.flush().await.map_err(broken)
    }
}

fn parse_wal_message(mut body: Bytes) -> Option<WalMessage> {
    let kind = body.try_get_u8().ok()?;
    let lsn = SourceLsn(body.try_get_u64().ok()?);
    match kind {
        b'k' => Some(WalMessage::Keepalive { lsn }),
        // The end of the WAL and the time of sending come before the text.
        b'w' if body.len() >= 16 => Some(WalMessage::Data { lsn, text: body.split_off(16) }),
        _ => None,
    }
}

/// Reports the position as written, flushed and applied, and asks for an answer.
fn write_status(position: SourceLsn, out: &mut BytesMut) -> io::Result<()> {
    let epoch = UNIX_EPOCH + Duration::from_secs(POSTGRES_EPOCH_S);
    let mut status = BytesMut::new();
    status.put_u8(b'r');
    (0..3).for_each(|_| status.put_u64(position.0));
    status.put_u64(SystemTime::now().duration_since(epoch).unwrap_or_default().as_micros() as u64);
    status.put_u8(1);
    frontend::CopyData::new(status)?.write(out);
    Ok(())
}

/// The hash of RFC 5929, section 4.1.
fn hash_certificate(der: &[u8]) -> Option<Vec<u8>> {
    let certificate = X509Certificate::from_der(der).ok()?;
    let algorithm = match certificate.signature_algorithm()?.digest_algorithm()? {
        DigestAlgorithm::Sha1 => DigestAlgorithm::Sha256,
        other => other,
    };
    let mut hasher = algorithm.digester();
    hasher.update(der);
    Some(hasher.finish().as_ref().to_vec())
}

fn server_failure(body: &[u8]) -> CommandFailure {
    let field = |tag: u8| {
        let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
        String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
    };
    let line = format!("could not stream the source's changes: {} ({})", field(b'M'), field(b'C'));
    if is_final_code(&field(b'C')) { CommandFailure::failed(line) } else { CommandFailure::transient(line) }
}

fn broken(error: io::Error) -> CommandFailure {
    CommandFailure::transient(format!("could not stream the source's changes: {error}"))
}

fn malformed() -> CommandFailure {
    CommandFailure::failed("could not stream the source's changes: it has sent a malformed message")
}
