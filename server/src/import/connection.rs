//! Connections to the source and the target, with libpq's URLs and TLS modes.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::sqlstate::LOCK_NOT_AVAILABLE;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::failure::CommandFailure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Parameters of a URL that the driver does not know, or not with all their values.
const TLS_PARAMETERS: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];
/// Both ends must write values and names alike, whatever their roles and databases have set.
pub(super) const SETTINGS: &str = "SET timezone = 'UTC'; SET datestyle = 'ISO'; SET intervalstyle = postgres;
    SET extra_float_digits = 3; SET standard_conforming_strings = on; SET search_path = public;
    SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET row_security = off;
    SET check_function_bodies = off";
/// Classes of SQLSTATEs that depend on the moment, not on the statement. They end a run, which can be resumed.
const TRANSIENT_CLASSES: [&str; 6] = ["08", "40", "53", LOCK_NOT_AVAILABLE, "57", "58"];

#[derive(Clone)]
pub struct SqlEndpoint {
    pub(super) config: Config,
    pub(super) tls: ClientConfig,
}

impl SqlEndpoint {
    /// Reads the value of `flag`. Errors do not repeat the URL, which may hold a password.
    pub fn parse(flag: &str, url: &str) -> Result<Self, CommandFailure> {
        Self::from_url(url).map_err(|error| CommandFailure::usage(format!("{flag}: {}", with_cause(error.as_ref()))))
    }

    fn from_url(url: &str) -> Result<Self, Box<dyn Error>> {
        if !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
            return Err("wants a URL such as postgresql://user@host:5432/database".into());
        }
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        let is_tls = |pair: &&str| pair.split_once('=').is_some_and(|(key, _)| TLS_PARAMETERS.contains(&key));
        let (tls, others): (Vec<&str>, Vec<&str>) = query.split('&').partition(is_tls);
        let tls: BTreeMap<String, String> = form_urlencoded::parse(tls.join("&").as_bytes()).into_owned().collect();
        let mut config: Config = format!("{base}?{}", others.join("&")).parse()?;
        let mode = tls.get("sslmode").map_or("prefer", String::as_str);
        config.application_name("meridian import").ssl_mode(match mode {
            "disable" => SslMode::Disable,
            "allow" | "prefer" => SslMode::Prefer,
            "require" | "verify-ca" | "verify-full" => SslMode::Require,
            other => return Err(format!("there is no sslmode \"{other}\"").into()),
        });
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        let verifies = mode.starts_with("verify") || tls.contains_key("sslrootcert");
        Ok(Self { config, tls: tls_config(&tls, verifies)? })
    }

    /// Sets the name under which the server lists the sessions.
    pub fn named(mut self, application: &str) -> Self {
        self.config.application_name(application);
        self
    }

    /// Another database, with the same login and the same demands on TLS.
    pub(super) fn at(&self, host: &str, port: u16, database: &str) -> Self {
        let mut config = Config::new();
        config.host(host).port(port).dbname(database).connect_timeout(CONNECT_TIMEOUT);
        config.ssl_mode(self.config.get_ssl_mode()).channel_binding(self.config.get_channel_binding());
        config.application_name(self.config.get_application_name().unwrap_or_default());
        if let Some(user) = self.config.get_user() {
            config.user(user);
        }
        if let Some(password) = self.config.get_password() {
            config.password(password);
        }
        Self { config, tls: self.tls.clone() }
    }

    /// Uses this password unless the URL has one.
    pub fn or_password(mut self, password: Option<String>) -> Self {
        if let Some(password) = password.filter(|_| self.config.get_password().is_none()) {
            self.config.password(password);
        }
        self
    }

    /// The database that the URL names.
    pub fn database(&self) -> &str {
        self.config.get_dbname().or(self.config.get_user()).unwrap_or_default()
    }

    pub async fn connect(&self) -> Result<Client, tokio_postgres::Error> {
        self.connect_with(drop).await
    }

    /// `hear` gets the notices of a statement before its caller gets the result.
    pub async fn connect_with(&self, hear: impl Fn(DbError) + Send + 'static) -> Result<Client, tokio_postgres::Error> {
        // The tasks end with their clients. An error of a connection also reaches its client's calls.
        let client = if let [Host::Unix(_), ..] = self.config.get_hosts() {
            let (client, connection) = self.config.connect(NoTls).await?;
            tokio::spawn(drive(connection, hear));
            client
        } else {
            let (client, connection) = self.config.connect(MakeRustlsConnect::new(self.tls.clone())).await?;
            tokio::spawn(drive(connection, hear));
            client
        };
        client.batch_execute(SETTINGS).await?;
        Ok(client)
    }

    /// Asks the server to cancel the statement that a client runs.
    pub async fn cancel(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        match self.config.get_hosts() {
            [Host::Unix(_), ..] => client.cancel_token().cancel_query(NoTls).await,
            _ => client.cancel_token().cancel_query(MakeRustlsConnect::new(self.tls.clone())).await,
        }
    }
}

async fn drive<S, T>(mut connection: Connection<S, T>, hear: impl Fn(DbError))
where
    S: AsyncRead + AsyncWrite + Unpin,
    T: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
        if let AsyncMessage::Notice(notice) = message {
            hear(notice);
        }
    }
}

/// Names what was tried when a statement fails.
pub trait FailureContext<T> {
    fn tried(self, what: &str) -> Result<T, CommandFailure>;
}

impl<T> FailureContext<T> for Result<T, tokio_postgres::Error> {
    fn tried(self, what: &str) -> Result<T, CommandFailure> {
        self.map_err(|error| {
            let line = format!("could not {what}: {}", reason(&error));
            if is_final(&error) { CommandFailure::failed(line) } else { CommandFailure::transient(line) }
        })
    }
}

/// Whether a repeated statement would fail in the same way.
pub fn is_final(error: &tokio_postgres::Error) -> bool {
    error.code().is_some_and(|code| is_final_code(code.code()))
}

pub(super) fn is_final_code(sqlstate: &str) -> bool {
    !TRANSIENT_CLASSES.iter().any(|class| sqlstate.starts_with(class))
}

/// The server's error with its code and place, or the driver's own error.
pub fn reason(error: &tokio_postgres::Error) -> String {
    let Some(error) = error.as_db_error() else { return with_cause(error) };
    let place = error.where_().map_or_default(|place| format!(", {place}"));
    format!("{} ({}{place})", error.message(), error.code().code())
}

/// The cells of a query's first row. NULL is an empty string.
pub async fn first_row(client: &Client, query: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    for message in client.simple_query(query).await? {
        if let SimpleQueryMessage::Row(row) = message {
            return Ok((0..row.len()).map(|column| row.get(column).unwrap_or_default().to_owned()).collect());
        }
    }
    Ok(Vec::new())
}

pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn with_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

fn tls_config(parameters: &BTreeMap<String, String>, verifies: bool) -> Result<ClientConfig, Box<dyn Error>> {
    #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
    let provider = Arc::new(ring::default_provider());
    let any = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = if verifies {
        let named = parameters.get("sslrootcert").filter(|path| *path != "system").map(PathBuf::from);
        let path = named.or_else(|| openssl_probe::probe().cert_file).ok_or("sslrootcert is missing")?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(path)?);
        builder.with_root_certificates(roots)
    } else {
        builder.dangerous().with_custom_certificate_verifier(any)
    };
    match (parameters.get("sslcert"), parameters.get("sslkey")) {
        (Some(chain), Some(key)) => {
            let key = PrivateKeyDer::from_pem_file(key).map_err(|error| format!("could not read {key}: {error}"))?;
            Ok(builder.with_client_auth_cert(certificates(chain.into())?, key)?)
        }
        (None, None) => Ok(builder.with_no_client_auth()),
        _ => Err("sslcert and sslkey belong together".into()),
    }
}

fn certificates(path: PathBuf) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(&path).and_then(Iterator::collect);
    read.map_err(|error| format!("could not read {}: {error}", path.display()))
}

/// The modes `prefer` and `require` encrypt without verifying the server's certificate, as in libpq.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
