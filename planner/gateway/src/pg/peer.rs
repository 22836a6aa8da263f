//! Logins of clients that send their password with every request. Rules, roles and limits are those of SQL.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::password::ScramVerifier;
use meridian_planner_session::session::meta_deadline;
use meridian_proto::FIRST_OID;
use meridian_proto::database::MAIN_NAME;
use meridian_proto::wire::SessionEncryption;
use rustls::CommonState;
use subtle::ConstantTimeEq;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::FrontEndState;
use super::access_rules::{ConnectionAttempt, HostName};
use super::admission::{LoginAttempt, SessionPermit, newest};
use super::tls::{ServerCertificate, encryption};

/// The other end of a connection.
pub struct ClientPeer {
    pub address: SocketAddr,
    pub encryption: Option<SessionEncryption>,
    host_name: HostName,
    /// The last password that matched, with its verifier. Deriving the key again would cost each call milliseconds.
    proven: Mutex<Option<(ScramVerifier, String)>>,
    /// The role whose login on this connection is in the audit log.
    audited: OnceLock<String>,
}

/// What a request says about its sender.
pub struct CallLogin {
    pub user: String,
    pub password: String,
    pub destination: RequestedDatabase,
}

/// The database that a request asks for.
pub enum RequestedDatabase {
    Named(String),
    /// InfluxDB's database or bucket. Released versions took any name here, and wrote to the one database they had.
    Bucket(String),
}

impl RequestedDatabase {
    /// A bucket means a database only if a user has created that. It may name a retention policy after a slash.
    pub fn name<'a>(&'a self, view: &CatalogView) -> &'a str {
        let is_created = |name: &&str| view.database_by_name(name).is_ok_and(|database| database.id.0 >= FIRST_OID);
        match self {
            Self::Named(name) => name,
            Self::Bucket(name) => [Some(name.as_str()), name.split('/').next()]
                .into_iter()
                .flatten()
                .find(is_created)
                .unwrap_or(MAIN_NAME),
        }
    }
}

impl ClientPeer {
    pub fn new(address: SocketAddr, tls: Option<&CommonState>) -> Self {
        Self {
            address,
            encryption: tls.map(encryption),
            host_name: HostName::default(),
            proven: Mutex::default(),
            audited: OnceLock::new(),
        }
    }

    fn has_logged_in_as(&self, user: &str) -> bool {
        self.audited.get().is_some_and(|audited| audited == user)
    }
}

fn is_same_proof(proven: Option<&(ScramVerifier, String)>, verifier: &ScramVerifier, password: &str) -> bool {
    proven.is_some_and(|known| known.0 == *verifier && known.1.as_bytes().ct_eq(password.as_bytes()).into())
}

impl FrontEndState {
    /// Checks one request, so that a changed password or rule also holds for open connections.
    pub async fn authorize_call(&self, peer: &ClientPeer, login: &CallLogin) -> Result<SessionPermit, SqlError> {
        let view = newest(&self.context.cluster).await?;
        let attempt = self.begin_login(peer, login, &view).await;
        let is_proven = match attempt.verifier() {
            Some(verifier) => self.prove(peer, verifier, login.password.clone()).await?,
            None => false,
        };

        if peer.has_logged_in_as(&login.user) {
            return attempt.repeat(is_proven);
        }
        attempt.finish(is_proven).inspect(|permit| drop(peer.audited.set(permit.role.name.clone())))
    }

    /// Checks a request by this node's view, if it repeats the login of its connection. The permit holds only once the
    /// oracle has confirmed the returned view (R63). `None` is no rejection: [`Self::authorize_call`] decides then.
    pub async fn assume_call(&self, peer: &ClientPeer, login: &CallLogin) -> Option<(SessionPermit, Arc<CatalogView>)> {
        if !peer.has_logged_in_as(&login.user) {
            return None;
        }

        let view = self.context.cluster.catalog.current();
        let attempt = self.begin_login(peer, login, &view).await;
        let is_proven = match attempt.verifier() {
            Some(verifier) => is_same_proof(peer.proven.lock().await.as_ref(), &verifier, &login.password),
            None => false,
        };

        let permit = attempt.assume(is_proven)?;
        Some((permit, view))
    }

    async fn begin_login<'a>(
        &'a self,
        peer: &'a ClientPeer,
        login: &'a CallLogin,
        view: &Arc<CatalogView>,
    ) -> LoginAttempt<'a> {
        let visitor = ConnectionAttempt {
            address: peer.address.ip().to_canonical(),
            host_name: &peer.host_name,
            is_encrypted: peer.encryption.is_some(),
            certified: peer.encryption.as_ref().and_then(|encryption| encryption.client_name.as_deref()),
            database: login.destination.name(view),
            user: &login.user,
        };
        LoginAttempt::begin(&self.admission, &self.context, Arc::clone(view), visitor).await
    }

    async fn prove(&self, peer: &ClientPeer, verifier: ScramVerifier, password: String) -> Result<bool, SqlError> {
        let mut proven = peer.proven.lock().await;
        if is_same_proof(proven.as_ref(), &verifier, &password) {
            return Ok(true);
        }

        let (throttle, address) = (&self.admission.throttle, peer.address.ip().to_canonical());
        let _pending = throttle.enter(address)?;
        throttle.pace(address).await?;
        *proven = spawn_blocking(|| verifier.accepts(&password).then_some((verifier, password))).await.ok().flatten();
        Ok(proven.is_some())
    }

    /// Whether this connection lacks TLS, and only one with TLS could log in.
    pub async fn demands_tls(&self, peer: &ClientPeer) -> bool {
        let address = peer.address.ip().to_canonical();
        peer.encryption.is_none()
            && self.identity().is_some()
            && !self.admission.rules.accepts_plain(address, &peer.host_name).await
    }

    /// The current certificates; `None` if TLS is not offered.
    pub fn identity(&self) -> Option<&ServerCertificate> {
        self.admission.identity.as_ref()
    }

    /// The catalog with all changes that any access node has acknowledged.
    pub async fn newest_catalog(&self) -> Result<Arc<CatalogView>, SqlError> {
        Ok(self.context.cluster.confirmed_view(meta_deadline()).await?)
    }
}
