//! Login checks: rules, passwords, and the limits of a role.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::{CatalogView, Cluster};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::password::Verifier;
use meridian_planner_catalog::actor::{Actor, role_id};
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

use super::access_rules::{AccessRules, DefaultRules, HostName, Method, Visitor};
use super::failure::Ended;
use super::throttle::Throttle;
use super::tls::{Identity, Tls};
use super::wire::Wire;
use super::{Door, sasl};

/// Longest wait for the newest roles and databases. It outlasts an election, so that only a lost quorum fails logins.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// A role that may open sessions in a database.
#[derive(Clone)]
pub struct Permit {
    pub role: Arc<Role>,
    pub database: Arc<Database>,
    /// Whether the client has given the password, and was not trusted for its address or its certificate.
    pub has_password: bool,
}

impl Permit {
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
pub struct Admission {
    /// `None`: TLS is not offered.
    pub(super) identity: Option<Identity>,
    pub(crate) login_timeout: Duration,
    pub(super) throttle: Throttle,
    pub(super) rules: AccessRules,
    /// Source of salts for roles that do not exist.
    secret: [u8; 32],
}

impl Admission {
    /// # Errors
    /// What is wrong with one of the files.
    pub fn load(options: AdmissionOptions) -> Result<Self, String> {
        let identity = match (options.certificate, options.key, options.client_authority) {
            (Some(certificate), Some(key), authority) => Some(Identity::load(certificate, key, authority)?),
            (None, None, None) => None,
            _ => return Err("TLS needs both `sql.certificate` and `sql.key`".to_owned()),
        };
        Ok(Self {
            identity,
            login_timeout: options.login_timeout,
            throttle: Throttle::new(options.logins_per_address),
            rules: AccessRules::load(options.rules, options.default_rules)?,
            secret: rand::random(),
        })
    }
}

/// Checks a client's rule, password, role and database.
pub async fn authorize(
    door: &Arc<Door>,
    wire: &mut Wire,
    peer: SocketAddr,
    user: &str,
    database: &str,
) -> Result<Permit, Ended> {
    let (address, certified) = (peer.ip().to_canonical(), wire.tls().and_then(Tls::certified_role));
    let host_name = &HostName::default();
    let visitor = Visitor {
        address,
        host_name,
        is_encrypted: wire.tls().is_some(),
        certified: certified.as_deref(),
        database,
        user,
    };
    let view = newest(&door.context.cluster).await.map_err(Ended::Fatal)?;
    let login = Login::begin(&door.admission, &door.context, view, visitor).await;
    let is_proven = match login.verifier() {
        Some(verifier) => sasl::login(wire, verifier, door.admission.throttle.pace(address)).await?,
        None => false,
    };
    login.finish(is_proven).map_err(Ended::Fatal)
}

/// A login at any front end, between the choice of its rule and the check of its password.
pub(crate) struct Login<'a> {
    admission: &'a Admission,
    context: &'a GatewayContext,
    visitor: Visitor<'a>,
    view: Arc<CatalogView>,
    role: Option<Arc<Role>>,
    method: Option<Method>,
}

impl<'a> Login<'a> {
    pub(crate) async fn begin(
        admission: &'a Admission,
        context: &'a GatewayContext,
        view: Arc<CatalogView>,
        visitor: Visitor<'a>,
    ) -> Self {
        let role = view.role_by_name(visitor.user);
        let is_member = |group: &str| {
            let both = role_id(&view, group).ok().zip(role.as_ref());
            both.is_some_and(|(group, role)| Actor::of_role(&view, role).was_granted(group))
        };
        let method = admission.rules.method(visitor, &is_member).await;
        Self { admission, context, visitor, view, role, method }
    }

    /// The verifier for the client's password; `None` if the rule wants no password.
    pub(crate) fn verifier(&self) -> Option<Verifier> {
        (self.method == Some(Method::Password)).then(|| {
            // A real salt is the same on every node and after a restart, so a made-up one comes from a lasting secret.
            let lasting = self.view.role_by_name(BOOTSTRAP_NAME).and_then(|role| role.verifier.clone());
            let secret = lasting.as_ref().map_or(&self.admission.secret[..], String::as_bytes);
            let made_up = Verifier::of_nobody(self.visitor.user, secret);
            self.role.as_deref().and_then(valid_verifier).unwrap_or(made_up)
        })
    }

    /// Decides, and writes the audit log. `is_proven` tells whether the password fits the verifier.
    pub(crate) fn finish(self, is_proven: bool) -> Result<Permit, SqlError> {
        let Visitor { address, is_encrypted, certified, user, .. } = self.visitor;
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
    pub(crate) fn repeat(self, is_proven: bool) -> Result<Permit, SqlError> {
        let Visitor { address, user, .. } = self.visitor;
        let decided = self.check_proof(is_proven).and_then(|()| self.check_role(is_proven));
        decided.inspect_err(|error| info!(target: "audit", %address, user, reason = error.message, "login refused"))
    }

    fn check_proof(&self, is_proven: bool) -> Result<(), SqlError> {
        let Visitor { address, is_encrypted, database, user, .. } = self.visitor;
        let why = match self.method {
            Some(Method::Trust) => return Ok(()),
            Some(Method::Password) if is_proven && self.role.as_deref().and_then(valid_verifier).is_some() => {
                return Ok(());
            }
            Some(Method::Password) => {
                self.admission.throttle.note_failure(address, Instant::now());
                return Err(SqlError::new(
                    INVALID_PASSWORD,
                    format!("password authentication failed for user \"{user}\""),
                ));
            }
            Some(Method::Uncertified) => "certificate authentication failed",
            Some(Method::Reject) => "pg_hba.conf rejects connection",
            None => "no pg_hba.conf entry",
        };
        let encryption = if is_encrypted { "SSL encryption" } else { "no encryption" };
        let message = format!("{why} for host \"{address}\", user \"{user}\", database \"{database}\", {encryption}");
        Err(SqlError::new(INVALID_AUTHORIZATION_SPECIFICATION, message))
    }

    fn check_role(&self, has_password: bool) -> Result<Permit, SqlError> {
        let missing = || {
            let message = format!("role \"{}\" does not exist", self.visitor.user);
            let hint = self
                .view
                .role_by_name(BOOTSTRAP_NAME)
                .map(|_| format!("The first superuser is called \"{BOOTSTRAP_NAME}\"."));
            SqlError { hint, ..SqlError::new(INVALID_AUTHORIZATION_SPECIFICATION, message) }
        };
        let role = self.role.clone().ok_or_else(missing)?;
        let database = check_limits(self.context, &self.view, &role, self.visitor.database)?;
        Ok(Permit { role, database, has_password })
    }
}

/// The catalog with roles that another access node has changed a moment ago. Without a quorum the login fails,
/// since only that makes a driver try its next host.
pub(super) async fn newest(cluster: &Cluster) -> Result<Arc<CatalogView>, SqlError> {
    cluster.confirmed_view(Instant::now() + CONFIRM_TIMEOUT).await.map_err(|refusal| {
        SqlError::new(CANNOT_CONNECT_NOW, "this access node reaches no quorum of the meta group")
            .with_detail(refusal.to_string())
            .with_hint("Connect to another access node, or try again later.")
    })
}

fn valid_verifier(role: &Role) -> Option<Verifier> {
    let is_valid = role.valid_until.is_none_or(|until| until.0 > clock_us());
    role.verifier.as_deref().filter(|_| is_valid).and_then(Verifier::parse)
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
    let (held, _) = Actor::of_role(view, role).privileges(&access, meridian_proto::role::ObjectClass::Database);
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
