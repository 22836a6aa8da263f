//! Logins of clients that send their password with every request. Rules, roles and limits are those of SQL.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use meridian_client::cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::password::Verifier;
use meridian_planner_session::session::meta_deadline;
use meridian_proto::role::Role;
use meridian_proto::wire::SessionEncryption;
use rustls::CommonState;
use subtle::ConstantTimeEq;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::Door;
use super::access_rules::Visitor;
use super::admission::{DATABASE, Login};
use super::tls::{Identity, encryption};

/// The other end of a connection.
pub struct Peer {
    pub address: SocketAddr,
    pub encryption: Option<SessionEncryption>,
    /// The last password that matched, with its verifier. Deriving the key again would cost each call milliseconds.
    proven: Mutex<Option<(Verifier, String)>>,
    /// The role whose login on this connection is in the audit log.
    audited: OnceLock<String>,
}

impl Peer {
    pub fn new(address: SocketAddr, tls: Option<&CommonState>) -> Self {
        Self { address, encryption: tls.map(encryption), proven: Mutex::default(), audited: OnceLock::new() }
    }
}

impl Door {
    /// Checks one request, so that a changed password or rule also holds for open connections.
    pub async fn authorize_call(&self, peer: &Peer, user: &str, password: String) -> Result<Arc<Role>, SqlError> {
        let visitor = Visitor {
            address: peer.address.ip().to_canonical(),
            is_encrypted: peer.encryption.is_some(),
            certified: peer.encryption.as_ref().and_then(|encryption| encryption.client_name.as_deref()),
            database: DATABASE,
            user,
        };
        let login = Login::begin(&self.admission, &self.context, visitor).await;
        let is_proven = match login.verifier() {
            Some(verifier) => self.prove(peer, verifier, password).await?,
            None => false,
        };
        if peer.audited.get().is_some_and(|audited| audited == user) {
            return login.repeat(is_proven);
        }
        login.finish(is_proven).inspect(|role| drop(peer.audited.set(role.name.clone())))
    }

    async fn prove(&self, peer: &Peer, verifier: Verifier, password: String) -> Result<bool, SqlError> {
        let mut proven = peer.proven.lock().await;
        let is_same =
            |known: &(Verifier, String)| known.0 == verifier && known.1.as_bytes().ct_eq(password.as_bytes()).into();
        if proven.as_ref().is_some_and(is_same) {
            return Ok(true);
        }
        let (throttle, address) = (&self.admission.throttle, peer.address.ip().to_canonical());
        let _pending = throttle.enter(address)?;
        throttle.pace(address).await?;
        *proven = spawn_blocking(|| verifier.accepts(&password).then_some((verifier, password))).await.ok().flatten();
        Ok(proven.is_some())
    }

    /// The current certificates; `None` if TLS is not offered.
    pub fn identity(&self) -> Option<&Identity> {
        self.admission.identity.as_ref()
    }

    /// The catalog with all changes that any access node has acknowledged.
    pub async fn newest_catalog(&self) -> Result<Arc<CatalogView>, SqlError> {
        Ok(self.context.cluster.confirmed_view(meta_deadline()).await?)
    }
}
