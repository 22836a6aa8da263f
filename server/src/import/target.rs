//! The sessions in the target, and the facts about it on which a plan depends.

use meridian_proto::collation::Locale;
use meridian_proto::role::PREDEFINED;
use tokio_postgres::Client;

use super::collations::read_target_locale;
use super::connection::{FailureContext, SqlEndpoint, first_row};
use crate::failure::CommandFailure;

/// The import must be able to write and to wait after it has copied the source's settings.
const SETTINGS: &str = "
    SET ROLE NONE; SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed';
    SET lock_timeout = 0; SET idle_session_timeout = 0; SET bytea_output = hex";

#[derive(Clone)]
pub struct TargetFacts {
    pub database: String,
    pub locale: Locale,
    /// Whether the importing role is a superuser.
    pub is_superuser: bool,
    pub roles: Vec<String>,
    /// The roles that are no superusers.
    pub weak_roles: Vec<String>,
}

impl TargetFacts {
    pub async fn read(target: &Client) -> Result<Self, CommandFailure> {
        let query = "SELECT rolname::text, rolsuper, rolname = current_user FROM pg_roles";
        let roles = target.query(query, &[]).await.tried("read the target's roles")?;
        // A pooler may give the database another name in the URL.
        let database = first_row(target, "SELECT current_database()").await.tried("read the target's name")?;
        Ok(Self {
            database: database.concat(),
            locale: read_target_locale(target).await.tried("read the target's locale")?,
            is_superuser: roles.iter().any(|role| role.get(1) && role.get(2)),
            roles: roles.iter().map(|role| role.get(0)).collect(),
            weak_roles: roles.iter().filter(|role| !role.get::<_, bool>(1)).map(|role| role.get(0)).collect(),
        })
    }

    /// A new cluster, which a dry run assumes.
    pub fn assume(to: &SqlEndpoint) -> Self {
        let roles: Vec<String> = PREDEFINED.iter().map(|(_, name)| (*name).to_owned()).collect();
        Self {
            database: to.database().to_owned(),
            locale: Locale::default(),
            is_superuser: true,
            weak_roles: roles.clone(),
            roles,
        }
    }
}

pub async fn connect_target(to: &SqlEndpoint) -> Result<Client, CommandFailure> {
    let target = to.connect().await.tried("connect to the target")?;
    let version = first_row(&target, "SELECT version()").await.tried("read the target's version")?.concat();
    if !version.contains("Meridian") {
        return Err(CommandFailure::usage(format!("--to names no Meridian, but {version}")));
    }
    target.batch_execute(SETTINGS).await.tried("prepare a session of the target")?;
    Ok(target)
}

/// Lets a superuser's session replace rows in any order, although the target has its foreign keys already.
pub async fn skip_foreign_keys(target: &Client) -> Result<(), CommandFailure> {
    target.batch_execute("SET session_replication_role = replica").await.tried("turn off foreign keys")
}
