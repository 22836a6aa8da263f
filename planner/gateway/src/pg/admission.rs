//! Login checks: rules, passwords, and the limits of a role.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::{CatalogView, Cluster};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::password::ScramVerifier;
use meridian_planner_catalog::actor::{EffectiveRole, role_id};
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_session::context::GatewayContext;
use meridian_planner_session::session::Session;
use meridian_proto::database::Database;
use meridian_proto::role::{BOOTSTRAP_NAME, Privileges, Role};
use meridian_proto::sqlstate::{
    CANNOT_CONNECT_NOW, INSUFFICIENT_PRIVILEGE, INVALID_AUTHORIZATION_SPECIFICATION, INVALID_PASSWORD,
    OBJECT_NOT_IN_PREREQUISITE_STATE, TOO_MANY_CONNECTIONS,
};
use tokio::time::Instant;
use tracing::{debug, info};

use super::access_rules::{AccessRules, AuthMethod, ConnectionAttempt, DefaultRules, HostName};
use super::failure::ConnectionEnd;
use super::throttle::LoginThrottle;
use super::tls::{ServerCertificate, TlsSession};
use super::wire::ClientSocket;
use super::{FrontEndState, sasl};

/// Longest wait for the newest roles and databases. It outlasts an election, so that only a lost quorum fails logins.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// A role that may open sessions in a database.
#[derive(Clone)]
pub struct SessionPermit {
    pub role: Arc<Role>,
    pub database: Arc<Database>,
    /// Whether the client has given the password, and was not trusted for its address or its certificate.
    pub has_password: bool,
}

impl SessionPermit {
    /// Opens a session. `settings` are the client's, which override those of its role and its database.
    pub fn open(&self, context: &Arc<GatewayContext>, settings: Vec<(String, String)>) -> Result<Session, SqlError> {
        let (role, stored) = (&self.role, self.database.settings_of(&self.role));
        let startup = stored.iter().cloned().chain(settings).collect();
        let mut session = Session::new(Arc::clone(context), role.name.clone(), &self.database, startup)?;
        if !role.is_superuser {
            session.begin_limited(&stored)?;
        }
        Ok(session)
    }
}

#[derive(Clone, Debug)]
pub struct AdmissionOptions {
    /// PEM files of the server.
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// PEM file with the authorities of clients' certificates.
    pub client_authority: Option<PathBuf>,
    /// File in the form of `pg_hba.conf`.
    pub rules: Option<PathBuf>,
    pub default_rules: DefaultRules,
    pub login_timeout: Duration,
    pub logins_per_address: usize,
}

impl Default for AdmissionOptions {
    fn default() -> Self {
        Self {
            certificate: None,
            key: None,
            client_authority: None,
            rules: None,
            default_rules: DefaultRules::TrustLoopback,
            login_timeout: Duration::from_secs(60),
            logins_per_address: usize::MAX,
        }
    }
}

/// The checks of a gateway before it lets a client in.
#[derive(Debug)]
pub struct LoginChecks {
    /// `None`: TLS is not offered.
    pub(super) identity: Option<ServerCertificate>,
    pub(crate) login_timeout: Duration,
    pub(super) throttle: LoginThrottle,
    pub(super) rules: AccessRules,
    /// Source of salts for roles that do not exist.
    secret: [u8; 32],
}

impl LoginChecks {
    /// # Errors
    /// What is wrong with one of the files.
    pub fn load(options: AdmissionOptions) -> Result<Self, String> {
        let identity = match (options.certificate, options.key, options.client_authority) {
            (Some(certificate), Some(key), authority) => Some(ServerCertificate::load(certificate, key, authority)?),
            (None, None, None) => None,
            _ => return Err("TLS needs both `sql.certificate` and `sql.key`".to_owned()),
        };
        Ok(Self {
            identity,
            login_timeout: options.login_timeout,
            throttle: LoginThrottle::new(options.logins_per_address),
            rules: AccessRules::load(options.rules, options.default_rules)?,
            secret: rand::random(),
        })
    }
}

/// Checks a client's rule, password, role and database.
pub async fn authorize(
    front_end: &Arc<FrontEndState>,
    wire: &mut ClientSocket,
    peer: SocketAddr,
    user: &str,
    database: &str,
) -> Result<SessionPermit, ConnectionEnd> {
    let (address, certified) = (peer.ip().to_canonical(), wire.tls().and_then(TlsSession::certified_role));
    let host_name = &HostName::default();
    let visitor = ConnectionAttempt {
        address,
        host_name,
        is_encrypted: wire.tls().is_some(),
        certified: certified.as_deref(),
        database,
        user,
    };
    let view = newest(&front_end.context.cluster).await.map_err(ConnectionEnd::Fatal)?;
    let login = LoginAttempt::begin(&front_end.admission, &front_end.context, view, visitor).await;
    let is_proven = match login.verifier() {
        Some(verifier) => sasl::login(wire, verifier, front_end.admission.throttle.pace(address)).await?,
        None => false,
    };
    login.finish(is_proven).map_err(ConnectionEnd::Fatal)
}

/// A login at any front end, between the choice of its rule and the check of its password.
pub(crate) struct LoginAttempt<'a> {
    admission: &'a LoginChecks,
    context: &'a GatewayContext,
    connection: ConnectionAttempt<'a>,
    view: Arc<CatalogView>,
    role: Option<Arc<Role>>,
    method: Option<AuthMethod>,
}

impl<'a> LoginAttempt<'a> {
    pub(crate) async fn begin(
        admission: &'a LoginChecks,
        context: &'a GatewayContext,
        view: Arc<CatalogView>,
        connection: ConnectionAttempt<'a>,
    ) -> Self {
        let role = view.role_by_name(connection.user);
        let is_member = |group: &str| {
            let both = role_id(&view, group).ok().zip(role.as_ref());
            both.is_some_and(|(group, role)| EffectiveRole::of_role(&view, role).was_granted(group))
        };
        let method = admission.rules.method(connection, &is_member).await;
        Self { admission, context, connection, view, role, method }
    }

    /// The verifier for the client's password; `None` if the rule wants no password.
    pub(crate) fn verifier(&self) -> Option<ScramVerifier> {
        (self.method == Some(AuthMethod::Password)).then(|| {
            // A real salt is the same on every node and after a restart, so a made-up one comes from a lasting secret.
            let lasting = self.view.role_by_name(BOOTSTRAP_NAME).and_then(|role| role.verifier.clone());
            let secret = lasting.as_ref().map_or(&self.admission.secret[..], String::as_bytes);
            let made_up = ScramVerifier::for_unknown_role(self.connection.user, secret);
            self.role.as_deref().and_then(valid_verifier).unwrap_or(made_up)
        })
    }

    /// Decides, and writes the audit log. `is_proven` tells whether the password fits the verifier.
    pub(crate) fn finish(self, is_proven: bool) -> Result<SessionPermit, SqlError> {
        let ConnectionAttempt { address, is_encrypted, certified, user, .. } = self.connection;
        let decided = self.check_proof(is_proven).and_then(|()| self.check_role(is_proven));
        match &decided {
            Err(error) => info!(target: "audit", %address, user, reason = error.message, "login refused"),
            // The terminal of an embedded database would fill with these.
            Ok(_) if !is_proven && !is_encrypted && address.is_loopback() => {
                debug!(target: "audit", %address, user, "login")
            }
            Ok(_) => info!(target: "audit", %address, user, is_encrypted, certified, "login"),
        }
        decided
    }

    /// Decides again for a connection that has logged in before. Only a rejection is logged.
    pub(crate) fn repeat(self, is_proven: bool) -> Result<SessionPermit, SqlError> {
        let ConnectionAttempt { address, user, .. } = self.connection;
        let decided = self.check_proof(is_proven).and_then(|()| self.check_role(is_proven));
        decided.inspect_err(|error| info!(target: "audit", %address, user, reason = error.message, "login refused"))
    }

    /// Decides without a trace, for a caller that tries again with the newest view after a rejection.
    pub(crate) fn assume(self, is_proven: bool) -> Option<SessionPermit> {
        let is_trusted = self.method == Some(AuthMethod::Trust);
        if !is_trusted && !is_proven {
            return None;
        }
        self.check_proof(is_proven).and_then(|()| self.check_role(is_proven)).ok()
    }

    fn check_proof(&self, is_proven: bool) -> Result<(), SqlError> {
        let ConnectionAttempt { address, is_encrypted, database, user, .. } = self.connection;
        let why = match self.method {
            Some(AuthMethod::Trust) => return Ok(()),
            Some(AuthMethod::Password) if is_proven && self.role.as_deref().and_then(valid_verifier).is_some() => {
                return Ok(());
            }
            Some(AuthMethod::Password) => {
                self.admission.throttle.note_failure(address, Instant::now());
                return Err(SqlError::new(
                    INVALID_PASSWORD,
                    format!("password authentication failed for user \"{user}\""),
                ));
            }
            Some(AuthMethod::Uncertified) => "certificate authentication failed",
            Some(AuthMethod::Reject) => "pg_hba.conf rejects connection",
            None => "no pg_hba.conf entry",
        };
        let encryption = if is_encrypted { "SSL encryption" } else { "no encryption" };
        let message = format!("{why} for host \"{address}\", user \"{user}\", database \"{database}\", {encryption}");
        Err(SqlError::new(INVALID_AUTHORIZATION_SPECIFICATION, message))
    }

    fn check_role(&self, has_password: bool) -> Result<SessionPermit, SqlError> {
        let missing = || {
            let message = format!("role \"{}\" does not exist", self.connection.user);
            let hint = self
                .view
                .role_by_name(BOOTSTRAP_NAME)
                .map(|_| format!("The first superuser is called \"{BOOTSTRAP_NAME}\"."));
            SqlError { hint, ..SqlError::new(INVALID_AUTHORIZATION_SPECIFICATION, message) }
        };
        let role = self.role.clone().ok_or_else(missing)?;
        let database = check_limits(self.context, &self.view, &role, self.connection.database)?;
        Ok(SessionPermit { role, database, has_password })
    }
}

/// The catalog with roles that another access node has changed a moment ago. Without a quorum the login fails,
/// since only that makes a driver try its next host.
pub(super) async fn newest(cluster: &Cluster) -> Result<Arc<CatalogView>, SqlError> {
    cluster.confirmed_view(Instant::now() + CONFIRM_TIMEOUT).await.map_err(|rejection| {
        SqlError::new(CANNOT_CONNECT_NOW, "this access node reaches no quorum of the meta group")
            .with_detail(rejection.to_string())
            .with_hint("Connect to another access node, or try again later.")
    })
}

fn valid_verifier(role: &Role) -> Option<ScramVerifier> {
    let is_valid = role.valid_until.is_none_or(|until| until.0 > clock_us());
    role.verifier.as_deref().filter(|_| is_valid).and_then(ScramVerifier::parse)
}

fn check_limits(
    context: &GatewayContext,
    view: &CatalogView,
    role: &Role,
    database: &str,
) -> Result<Arc<Database>, SqlError> {
    let name = &role.name;
    if !role.can_login {
        return Err(SqlError::new(
            INVALID_AUTHORIZATION_SPECIFICATION,
            format!("role \"{name}\" is not permitted to log in"),
        ));
    }
    let found = view.database_by_name(database)?;
    if !found.allows_connections {
        let message = format!("database \"{database}\" is not currently accepting connections");
        return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let access = view.access(found.id.0);
    let (held, _) = EffectiveRole::of_role(view, role).privileges(&access, meridian_proto::role::ObjectClass::Database);
    if !held.has(Privileges::CONNECT) {
        let detail = "User does not have CONNECT privilege.";
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for database \"{database}\""))
            .with_detail(detail));
    }
    let open = || context.activity.clients().iter().filter(|(_, client)| client.user == *name).count();
    if role.connections_max.is_some_and(|max| open() >= max as usize) && !role.is_superuser {
        return Err(SqlError::new(TOO_MANY_CONNECTIONS, format!("too many connections for role \"{name}\"")));
    }
    let open = || context.activity.clients().iter().filter(|(_, client)| client.database == found.id).count();
    if found.connections_max.is_some_and(|max| open() >= max as usize) && !role.is_superuser {
        return Err(SqlError::new(TOO_MANY_CONNECTIONS, format!("too many connections for database \"{database}\"")));
    }
    Ok(Arc::clone(found))
}
