//! The start of a connection, up to the first ReadyForQuery: requests for encryption, cancel requests, protocol
//! version, authorization, and the session's first parameters.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BufMut;
use meridian_planner_base::error::SqlError;
use meridian_planner_session::Session;
use meridian_proto::sqlstate::{CANNOT_CONNECT_NOW, INVALID_AUTHORIZATION_SPECIFICATION, TOO_MANY_CONNECTIONS};
use meridian_proto::wire::SignalSessionRequest;
use tokio::time::timeout;
use tracing::debug;

use super::admission::{SessionPermit, authorize};
use super::cancel::{CANCEL_REQUEST, RegisteredConnection};
use super::failure::{ConnectionEnd, violation};
use super::frontend::utf8;
use super::tls::{ServerCertificate, TlsSession};
use super::wire::ClientSocket;
use super::{FrontEndState, backend};

/// Maximum size of a start-up packet: PostgreSQL's `MAX_STARTUP_PACKET_LENGTH`.
const PACKET_BYTES_MAX: usize = 10_000;
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
const VERSION_3_0: u32 = 3 << 16;
const VERSION_3_2: u32 = (3 << 16) | 2;
/// Size of the secret for cancel requests: the fixed size of protocol 3.0, and what PostgreSQL 18 sends with 3.2.
const SECRET_BYTES_3_0: usize = 4;
const SECRET_BYTES_3_2: usize = 32;

/// A client that has completed its start-up.
pub struct AdmittedClient {
    pub session: Session,
    pub registered: RegisteredConnection,
}

/// Performs the start-up. Returns `None` for a cancel request, which is handled here.
pub async fn admit(
    front_end: &Arc<FrontEndState>,
    wire: &mut ClientSocket,
    peer: SocketAddr,
) -> Result<Option<AdmittedClient>, ConnectionEnd> {
    let _pending = front_end.admission.throttle.enter(peer.ip().to_canonical()).map_err(ConnectionEnd::Fatal)?;
    let talk = timeout(front_end.admission.login_timeout, run_handshake(front_end, wire, peer));
    let (startup, permit) = tokio::select! {
        () = front_end.closing.cancelled() => return Err(ConnectionEnd::Fatal(shutdown_error())),
        talked = talk => match talked.map_err(|_| ConnectionEnd::Closed)?? {
            Some(talked) => talked,
            None => return Ok(None),
        },
    };
    enter(front_end, wire, peer, startup, &permit).map(Some).map_err(ConnectionEnd::Fatal)
}

/// Everything that waits for the client: encryption, its first packet, its password.
async fn run_handshake(
    front_end: &Arc<FrontEndState>,
    wire: &mut ClientSocket,
    peer: SocketAddr,
) -> Result<Option<(StartupPacket, SessionPermit)>, ConnectionEnd> {
    match negotiate(wire, front_end.admission.identity.as_ref()).await? {
        FirstPacket::Cancel { pid, secret } => {
            cancel(front_end, &SignalSessionRequest { pid, terminates: false, secret: Some(secret) }).await;
            Ok(None)
        }
        FirstPacket::Startup(startup) => {
            let granted = grant_version(startup.version);
            if granted != startup.version || !startup.unknown.is_empty() {
                backend::negotiate_version(wire.output(), granted.cast_signed(), startup.unknown.clone());
            }
            let permit = authorize(front_end, wire, peer, &startup.user, &startup.database).await?;
            Ok(Some((startup, permit)))
        }
    }
}

/// Cancels a statement here or on another access node, since a load balancer may have chosen this one. Returns when
/// that node has answered: a request that is still on its way could cancel the connection's next statement.
async fn cancel(front_end: &FrontEndState, request: &SignalSessionRequest) {
    let activity = &front_end.context.activity;
    if activity.signal(request) {
        front_end.counters.cancels.add(1);
    } else if let Some(peers) = &activity.peers {
        peers.signal(request).await;
    }
}

/// The first packet that does not ask for encryption.
pub enum FirstPacket {
    Cancel { pid: i32, secret: Vec<u8> },
    Startup(StartupPacket),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct StartupPacket {
    version: u32,
    user: String,
    database: String,
    /// All other parameters. `options` comes first, and is parsed by the session.
    settings: Vec<(String, String)>,
    /// Names of protocol options (`_pq_.`), none of which are supported.
    unknown: Vec<String>,
}

/// `identity`: the server's certificate; without one, requests for TLS are rejected.
pub async fn negotiate(
    wire: &mut ClientSocket,
    identity: Option<&ServerCertificate>,
) -> Result<FirstPacket, ConnectionEnd> {
    if let Some(identity) = identity
        && wire.begins_encrypted().await?
    {
        wire.encrypt(identity)?;
    }
    let is_direct = wire.tls().is_some();
    let (mut ssl_asked, mut gss_asked) = (false, false);
    loop {
        let length = word(&wire.take_exact(4).await?) as usize;
        if is_direct && !wire.tls().is_some_and(TlsSession::has_protocol) {
            return Err(ConnectionEnd::Fatal(violation("direct TLS needs the ALPN protocol \"postgresql\"")));
        }
        if !(8..=PACKET_BYTES_MAX).contains(&length) {
            return Err(ConnectionEnd::Fatal(violation("invalid length of startup packet")));
        }
        let packet = wire.take_exact(length - 4).await?;
        let (code, body) = (word(&packet), &packet[4..]);
        match code {
            SSL_REQUEST if !ssl_asked => ssl_asked = true,
            GSS_REQUEST if !gss_asked => gss_asked = true,
            CANCEL_REQUEST => return read_cancel(body).map_err(ConnectionEnd::Fatal),
            _ => return read_startup(code, body).map(FirstPacket::Startup).map_err(ConnectionEnd::Fatal),
        }
        // Data that arrives before our answer could have been injected by an attacker.
        if wire.has_input() {
            return Err(ConnectionEnd::Fatal(violation("received unencrypted data after an encryption request")));
        }
        match identity.filter(|_| code == SSL_REQUEST && wire.tls().is_none()) {
            Some(identity) => {
                wire.output().put_u8(b'S');
                wire.flush().await?;
                wire.encrypt(identity)?;
            }
            // The client may continue unencrypted, or give up.
            None => wire.output().put_u8(b'N'),
        }
    }
}

fn word(bytes: &[u8]) -> u32 {
    bytes.first_chunk::<4>().map_or(0, |word| u32::from_be_bytes(*word))
}

fn read_cancel(body: &[u8]) -> Result<FirstPacket, SqlError> {
    match body.split_first_chunk::<4>() {
        Some((pid, secret)) if (4..=256).contains(&secret.len()) => {
            Ok(FirstPacket::Cancel { pid: i32::from_be_bytes(*pid), secret: secret.to_vec() })
        }
        _ => Err(violation("invalid length of cancel request packet")),
    }
}

fn read_startup(version: u32, body: &[u8]) -> Result<StartupPacket, SqlError> {
    if version >> 16 != 3 {
        let (major, minor) = (version >> 16, version & 0xffff);
        let message = format!("unsupported frontend protocol {major}.{minor}: server supports 3.0 to 3.2");
        return Err(SqlError::unsupported(message));
    }
    let mut startup = StartupPacket { version, ..StartupPacket::default() };
    for (name, value) in pairs(body)? {
        match name {
            "user" => value.clone_into(&mut startup.user),
            "database" => value.clone_into(&mut startup.database),
            // PostgreSQL applies `options` first, wherever they are in the packet.
            "options" => startup.settings.insert(0, (name.to_owned(), value.to_owned())),
            "replication" => reject_replication(value)?,
            _ if name.starts_with("_pq_.") => startup.unknown.push(name.to_owned()),
            _ => startup.settings.push((name.to_owned(), value.to_owned())),
        }
    }
    if startup.user.is_empty() {
        return Err(SqlError::new(
            INVALID_AUTHORIZATION_SPECIFICATION,
            "no PostgreSQL user name specified in startup packet",
        ));
    }
    if startup.database.is_empty() {
        startup.database.clone_from(&startup.user);
    }
    Ok(startup)
}

/// Reads pairs of zero-terminated names and values. An empty name ends the list and the packet.
fn pairs(body: &[u8]) -> Result<Vec<(&str, &str)>, SqlError> {
    let invalid = || violation("invalid startup packet layout: expected terminator as last byte");
    let mut strings = body.strip_suffix(b"\0").ok_or_else(invalid)?.split(|byte| *byte == 0);
    let mut pairs = Vec::new();
    loop {
        match (strings.next(), strings.next()) {
            (Some(b""), None) => return Ok(pairs),
            (Some(name), Some(value)) if !name.is_empty() => pairs.push((utf8(name)?, utf8(value)?)),
            _ => return Err(invalid()),
        }
    }
}

fn reject_replication(value: &str) -> Result<(), SqlError> {
    match value.to_ascii_lowercase().as_str() {
        "false" | "off" | "no" | "0" => Ok(()),
        _ => Err(SqlError::unsupported("replication connections are not supported")),
    }
}

/// Creates the client's session, and sends all messages that precede the first query.
fn enter(
    front_end: &Arc<FrontEndState>,
    wire: &mut ClientSocket,
    peer: SocketAddr,
    startup: StartupPacket,
    permit: &SessionPermit,
) -> Result<AdmittedClient, SqlError> {
    if front_end.counters.connections_open.get() >= front_end.connections_max as u64 {
        return Err(too_many());
    }
    debug!(%peer, user = startup.user, database = startup.database, "client connected");
    let StartupPacket { version, settings, .. } = startup;
    let mut session = permit.open(&front_end.context, settings)?;
    let granted = grant_version(version);
    let secret_bytes = if granted == VERSION_3_0 { SECRET_BYTES_3_0 } else { SECRET_BYTES_3_2 };
    let registered = front_end.registry.register(secret_bytes);
    session.identify(registered.pid, peer);
    session.attach_link(registered.link(wire.tls().map(TlsSession::encryption)));
    session.describe_server(
        wire.socket().local_addr().ok(),
        front_end.admission.identity.is_some(),
        front_end.connections_max,
    );

    let output = wire.output();
    backend::authentication_ok(output);
    for (name, value) in session.reported_parameters() {
        backend::parameter_status(output, &name, &value);
    }
    backend::backend_key(output, registered.pid, &registered.secret);
    Ok(AdmittedClient { session, registered })
}

/// The protocol version that answers `requested` (3.x). Version 3.1 never existed, and there are none after
/// 3.2 yet.
fn grant_version(requested: u32) -> u32 {
    if requested >= VERSION_3_2 { VERSION_3_2 } else { VERSION_3_0 }
}

pub fn too_many() -> SqlError {
    SqlError::new(TOO_MANY_CONNECTIONS, "sorry, too many clients already")
}

fn shutdown_error() -> SqlError {
    SqlError::new(CANNOT_CONNECT_NOW, "the database system is shutting down")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(version: u32, body: &[u8]) -> (String, String) {
        let error = read_startup(version, body).unwrap_err();
        (error.sqlstate, error.message)
    }

    #[test]
    fn a_startup_packet_is_read() {
        let body = b"user\0meridian\0TimeZone\0UTC\0options\0-c a.b=1\0_pq_.x\0y\0\0";
        let startup = read_startup(VERSION_3_0, body).unwrap();
        assert_eq!((startup.user.as_str(), startup.database.as_str()), ("meridian", "meridian"));
        let settings = [("options", "-c a.b=1"), ("TimeZone", "UTC")];
        assert_eq!(startup.settings, settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(startup.unknown, ["_pq_.x"]);
    }

    #[test]
    fn an_empty_value_is_a_value() {
        let startup = read_startup(VERSION_3_0, b"user\0meridian\0application_name\0\0database\0x\0\0").unwrap();
        assert_eq!(startup.database, "x");
        assert_eq!(startup.settings, [("application_name".to_owned(), String::new())]);
    }

    #[test]
    fn bad_startup_packets_are_rejected() {
        assert_eq!(rejected(2 << 16, b"\0").0, "0A000");
        assert_eq!(rejected(SSL_REQUEST, b"").1, "unsupported frontend protocol 1234.5679: server supports 3.0 to 3.2");
        for body in [&b""[..], b"user", b"user\0", b"user\0meridian", b"user\0meridian\0", b"\0\0", b"user\0\0\0\0x"] {
            assert_eq!(rejected(VERSION_3_0, body).0, "08P01", "{body:?}");
        }
        assert_eq!(rejected(VERSION_3_0, b"\0").0, "28000");
        assert_eq!(rejected(VERSION_3_0, b"user\0a\0replication\0database\0\0").0, "0A000");
        assert_eq!(rejected(VERSION_3_0, b"user\0\xff\0\0").0, "22021");
    }

    #[test]
    fn versions_are_negotiated_down() {
        let granted = [0, 1, 2, 3, 9999].map(|minor| grant_version((3 << 16) | minor) & 0xffff);
        assert_eq!(granted, [0, 0, 2, 2, 2]);
    }

    #[test]
    fn a_cancel_request_has_a_pid_and_a_secret() {
        assert!(
            matches!(read_cancel(b"\0\0\0\x05abcd"), Ok(FirstPacket::Cancel { pid: 5, secret }) if secret == b"abcd")
        );
        assert!(read_cancel(b"\0\0\0\x05abc").is_err());
        assert!(read_cancel(&[0; 261]).is_err());
    }
}
