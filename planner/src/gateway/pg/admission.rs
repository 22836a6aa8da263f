//! Who may open a session: rules, passwords, and the limits of a role.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use meridian_client::cluster::CatalogView;
use meridian_proto::role::{Privileges, Role};
use tracing::info;

use super::Door;
use super::access_rules::{AccessRules, Method, Visitor};
use super::failure::Ended;
use super::sasl;
use super::tls::Identity;
use super::wire::Wire;
use crate::error::SqlError;
use crate::exec::access::{Actor, role_id};
use crate::password::Verifier;
use crate::session::meta_deadline;
use crate::sql::functions::session::clock_us;

/// The only database.
const DATABASE: &str = "meridian";

/// What a gateway asks of clients before it lets them in.
#[derive(Debug)]
pub struct Admission {
    /// `None`: TLS is not offered.
    pub(super) identity: Option<Identity>,
    rules: AccessRules,
    /// Makes up salts for roles that do not exist.
    secret: [u8; 32],
}

impl Admission {
    /// `certificate` and `key` are PEM files, `rules` is a file in the form of `pg_hba.conf`.
    ///
    /// # Errors
    /// What is wrong with one of the files.
    pub fn load(certificate: Option<PathBuf>, key: Option<PathBuf>, rules: Option<PathBuf>) -> Result<Self, String> {
        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(Identity::load(certificate, key)?),
            (None, None) => None,
            _ => return Err("a certificate needs its key, and a key its certificate".to_owned()),
        };
        Ok(Self { identity, rules: AccessRules::load(rules)?, secret: rand::random() })
    }
}

/// Checks a client's rule, password and role. Returns the role.
pub async fn authorize(
    door: &Arc<Door>,
    wire: &mut Wire,
    peer: SocketAddr,
    user: &str,
    database: &str,
) -> Result<Arc<Role>, Ended> {
    let mut view = door.context.cluster.catalog.current();
    if view.role_by_name(user).is_none() {
        // Another access node may have created it a moment ago.
        view = newest(door).await.map_err(Ended::Fatal)?;
    }
    let role = view.role_by_name(user);
    let actor = role.as_ref().map(|role| Actor::of_role(&view, role));
    let address = peer.ip().to_canonical();
    let is_encrypted = wire.tls().is_some();
    let visitor = Visitor { address, is_encrypted, database, user };
    let is_member = |group: &str| {
        let group = role_id(&view, group).ok();
        group.zip(actor.as_ref()).is_some_and(|(group, actor)| actor.is_member(group))
    };
    match door.admission.rules.method(visitor, is_member) {
        Some(Method::Trust) => {}
        Some(Method::Password) => {
            let verifier = role.as_ref().and_then(|role| valid_verifier(role));
            let is_known = verifier.is_some();
            let verifier = verifier.unwrap_or_else(|| Verifier::of_nobody(user, &door.admission.secret));
            if !sasl::login(wire, verifier).await? || !is_known {
                let reason = if is_known { "wrong password" } else { "no such role, or it has no valid password" };
                info!(%address, user, reason, "a login failed");
                let message = format!("password authentication failed for user \"{user}\"");
                return Err(Ended::Fatal(SqlError::new("28P01", message)));
            }
        }
        refused => {
            let encryption = if is_encrypted { "SSL encryption" } else { "no encryption" };
            let why = if refused.is_some() { "pg_hba.conf rejects connection" } else { "no pg_hba.conf entry" };
            let message =
                format!("{why} for host \"{address}\", user \"{user}\", database \"{database}\", {encryption}");
            return Err(Ended::Fatal(SqlError::new("28000", message)));
        }
    }
    let (Some(role), Some(actor)) = (role, actor) else {
        return Err(Ended::Fatal(SqlError::new("28000", format!("role \"{user}\" does not exist"))));
    };
    check_limits(door, &view, &role, &actor, database).map_err(Ended::Fatal)?;
    Ok(role)
}

async fn newest(door: &Door) -> Result<Arc<CatalogView>, SqlError> {
    let cluster = &door.context.cluster;
    let (_, version) = cluster.meta.timestamp(meta_deadline()).await?;
    Ok(cluster.catalog.wait_for(version, meta_deadline()).await?)
}

fn valid_verifier(role: &Role) -> Option<Verifier> {
    let is_valid = role.valid_until.is_none_or(|until| until.0 > clock_us());
    role.verifier.as_deref().filter(|_| is_valid).and_then(Verifier::parse)
}

fn check_limits(door: &Door, view: &CatalogView, role: &Role, actor: &Actor, database: &str) -> Result<(), SqlError> {
    let name = &role.name;
    if !role.can_login {
        return Err(SqlError::new("28000", format!("role \"{name}\" is not permitted to log in")));
    }
    if database != DATABASE {
        return Err(SqlError::new("3D000", format!("database \"{database}\" does not exist")));
    }
    let access = view.access(meridian_proto::role::DATABASE_OID);
    let (held, _) = actor.privileges(&access, meridian_proto::role::ObjectClass::Database);
    if !held.has(Privileges::CONNECT) {
        let detail = "User does not have CONNECT privilege.";
        return Err(
            SqlError::new("42501", format!("permission denied for database \"{database}\"")).with_detail(detail)
        );
    }
    let open = || door.context.activity.clients().iter().filter(|(_, client)| client.user == *name).count();
    if role.connections_max.is_some_and(|max| open() >= max as usize) && !role.is_superuser {
        return Err(SqlError::new("53300", format!("too many connections for role \"{name}\"")));
    }
    Ok(())
}
