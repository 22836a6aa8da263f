//! The parameters that sessions begin with: ALTER ROLE ... SET and ALTER DATABASE ... SET.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::{OF_SUPERUSERS, ROLE_MEMORY, SessionSettings};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::SetValue;
use meridian_planner_syntax::statements::roles::{RoleOptions, SettingChange};
use meridian_proto::database::DatabaseSetting;
use meridian_proto::role::EVERYBODY;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::databases::owned_database;
use super::roles::{check_manages, permission_denied};
use crate::settings::apply;

impl DdlExecutor<'_> {
    pub(super) async fn configure(
        &mut self,
        change: &SettingChange,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let role = change.role.as_ref().map(|role| self.role_of(role, catalog)).transpose()?;
        if let Some(other) = role.filter(|role| *role != catalog.actor.role) {
            check_manages(catalog, other, &RoleOptions::default())?;
        }
        let database = match (&change.database, role) {
            (Some(name), None) => Some(owned_database(name, catalog)?.id),
            (Some(name), Some(_)) => Some(catalog.view.database_by_name(name)?.id),
            (None, _) => None,
        };
        let is_protected =
            |name: &str| !catalog.actor.is_superuser && (name == ROLE_MEMORY || OF_SUPERUSERS.contains(&name));
        let parameter = change.parameter.as_deref().map(SessionSettings::display_name);
        let new = match &parameter {
            Some(name) if is_protected(name) => return Err(permission_denied(&format!("set parameter \"{name}\""))),
            Some(name) if name == ROLE_MEMORY && database.is_some() => {
                return Err(SqlError::unsupported(format!("{name} limits a role in all databases together")));
            }
            Some(name) => self.value_to_store(name, change.value.as_ref())?.map(|value| (name.clone(), value)),
            None => None,
        };
        let stays = |known: &str| {
            let known = SessionSettings::display_name(known);
            is_protected(&known) || parameter.as_ref().is_some_and(|name| *name != known)
        };
        match (database, role) {
            (Some(id), role) => {
                let role = role.unwrap_or(EVERYBODY);
                self.change_database_settings(id, cancel, |database| {
                    database.settings.retain(|setting| setting.role != role || stays(&setting.name));
                    database.settings.extend(new.clone().map(|(name, value)| DatabaseSetting { role, name, value }));
                })
                .await
            }
            (None, Some(id)) => {
                self.alter_role(id, cancel, |role| {
                    role.settings.retain(|(known, _)| stays(known));
                    role.settings.extend(new.clone());
                })
                .await
            }
            (None, None) => Err(SqlError::unsupported("ALTER ROLE ALL needs IN DATABASE")),
        }
    }

    /// A wrong name or value is reported now, not at the next login. Returns `None` for DEFAULT.
    fn value_to_store(&self, name: &str, value: Option<&SetValue>) -> Result<Option<String>, SqlError> {
        let mut scratch = self.session.settings().clone();
        let value = match value {
            Some(SetValue::Default) => return Ok(None),
            Some(value) => value.clone(),
            None => SetValue::Value(scratch.get(name)?),
        };
        match value {
            SetValue::Value(value) if name == ROLE_MEMORY => {
                scratch = SessionSettings::new("", &[(name.to_owned(), value)])?
            }
            value => apply(&mut scratch, name, &value, false)?,
        }
        scratch.get(name).map(Some)
    }
}
