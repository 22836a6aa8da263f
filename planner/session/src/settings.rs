//! SET, SHOW and RESET.

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::environment::RoleSwitch;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_catalog::actor::{EffectiveRole, role_id};
use meridian_planner_syntax::statement::SetValue;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, NO_ACTIVE_SQL_TRANSACTION};

use crate::context::GatewayContext;
use crate::results::{done, text_column, text_result};
use crate::session::Session;

impl Session {
    pub(crate) fn set(&mut self, name: &str, value: &SetValue, local: bool) -> Result<StatementOutcome, SqlError> {
        if local && self.transaction.is_none() {
            self.notice("WARNING", NO_ACTIVE_SQL_TRANSACTION, "SET LOCAL can only be used in transaction blocks");
            // The statement is its own transaction, so only the check of the value remains.
            self.settings().begin();
            let checked = self.assign_setting(name, value, local);
            self.settings().end(false);
            return checked;
        }
        self.assign_setting(name, value, local)
    }

    fn assign_setting(&mut self, name: &str, value: &SetValue, local: bool) -> Result<StatementOutcome, SqlError> {
        if is_role(name) {
            return self.set_role(name, value, local);
        }
        apply(&mut self.settings(), name, value, local)?;
        Ok(done("SET"))
    }

    pub(crate) fn reset(&mut self, name: Option<&str>) -> Result<StatementOutcome, SqlError> {
        match name {
            Some(name) if is_role(name) => {
                self.set_role(name, &SetValue::Default, false)?;
            }
            Some(name) => self.settings().reset(name, false)?,
            None => self.settings().reset_preferences(),
        }
        Ok(done("RESET"))
    }

    pub(crate) fn show(&mut self, name: &str) -> Result<StatementOutcome, SqlError> {
        let value = self.current_settings().get(name)?;
        text_result(show_columns(name), vec![vec![value]], RowCommand::Show)
    }

    pub(crate) fn show_all(&mut self) -> Result<StatementOutcome, SqlError> {
        let all = self.current_settings().all();
        let rows = all.into_iter().map(|setting| vec![setting.name, setting.value, setting.description.to_owned()]);
        text_result(show_all_columns(), rows.collect(), RowCommand::Show)
    }

    /// Name of the role that statements run as.
    pub(crate) fn role_name(&self) -> String {
        let settings = self.settings();
        let role = settings.text("role");
        if role == "none" { settings.text("session_authorization") } else { role }.to_owned()
    }

    /// The role that statements run as, with its privileges in this view.
    pub(crate) fn actor(&self, view: &CatalogView) -> Arc<EffectiveRole> {
        let name = self.role_name();
        // Uncommitted rights have no catalog version, and must not outlive a rollback.
        if self.transaction.as_ref().is_some_and(|open| open.overlay().changes_rights()) {
            return Arc::new(actor_named(view, &name));
        }

        let mut known = self.actor.lock();
        if let Some((version, actor)) = &*known
            && *version == view.version()
            && actor.name == name
        {
            return Arc::clone(actor);
        }
        let actor = Arc::new(actor_named(view, &name));
        *known = Some((view.version(), Arc::clone(&actor)));
        actor
    }

    /// The newest catalog that this node has, with the transaction's roles and grants.
    pub(crate) fn view_of_roles(&self) -> Arc<CatalogView> {
        let view = self.gateway.cluster.catalog.current();
        match &self.transaction {
            Some(open) => open.overlay().apply_access(view),
            None => view,
        }
    }

    /// Decides on SET ROLE by the transaction's roles.
    pub(crate) fn role_switch(&self) -> Arc<dyn RoleSwitch> {
        if self.transaction.as_ref().is_some_and(|open| open.overlay().changes_rights()) {
            return Arc::new(TransactionRoles(self.view_of_roles()));
        }
        Arc::clone(&self.gateway) as Arc<dyn RoleSwitch>
    }

    /// SET LOCAL ROLE without its check, for statements of the gateway's own. Returns the previous value.
    pub fn switch_role(&mut self, role: String) -> String {
        let known = self.view_of_roles().role_by_name(&role);
        let mut settings = self.settings();
        if let Some(known) = known {
            settings.note_role(&role, known.is_superuser);
        }
        let before = settings.text("role").to_owned();
        settings.assign("role", Some(role), true);
        before
    }

    /// SET ROLE and SET SESSION AUTHORIZATION.
    pub(crate) fn set_role(&mut self, name: &str, value: &SetValue, local: bool) -> Result<StatementOutcome, SqlError> {
        self.settings().check_unrestricted(&format!("set parameter \"{name}\""))?;
        self.routine_state.check_may_set_role(name)?;
        let view = self.view_of_roles();
        let value = match value {
            SetValue::Default => None,
            SetValue::Value(value) if value == "none" && name == "role" => None,
            SetValue::Value(value) => Some(value.trim_matches('"').replace("\"\"", "\"")),
        };
        if name == "role" {
            set_role_in(&view, &mut self.settings(), value.as_deref(), local)?;
            return Ok(done("SET"));
        }
        if let Some(wanted) = &value {
            let (role, actor) = (role_id(&view, wanted)?, actor_named(&view, &self.user));
            if !actor.is_superuser && actor.role != role {
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied to set session authorization"));
            }
        }
        let mut settings = self.settings();
        settings.put(name, value, local);
        set_role_in(&view, &mut settings, None, local)?;
        Ok(done("SET"))
    }
}

/// A view with the uncommitted roles and grants of a transaction.
struct TransactionRoles(Arc<CatalogView>);

impl RoleSwitch for TransactionRoles {
    fn set_role(&self, settings: &mut SessionSettings, role: Option<&str>, local: bool) -> Result<(), SqlError> {
        set_role_in(&self.0, settings, role, local)
    }
}

impl RoleSwitch for GatewayContext {
    fn set_role(&self, settings: &mut SessionSettings, role: Option<&str>, local: bool) -> Result<(), SqlError> {
        set_role_in(&self.cluster.catalog.current(), settings, role, local)
    }
}

fn set_role_in(
    view: &CatalogView,
    settings: &mut SessionSettings,
    role: Option<&str>,
    local: bool,
) -> Result<(), SqlError> {
    let user = settings.text("session_authorization").to_owned();
    if let Some(wanted) = role
        && !actor_named(view, &user).is_member(role_id(view, wanted)?)
    {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied to set role \"{wanted}\"")));
    }

    let is_superuser = actor_named(view, role.unwrap_or(&user)).is_superuser;
    settings.note_role(role.unwrap_or(&user), is_superuser);
    settings.put("role", role.map(str::to_owned), local);
    settings.put("is_superuser", Some(if is_superuser { "on" } else { "off" }.to_owned()), local);
    Ok(())
}

fn actor_named(view: &CatalogView, name: &str) -> EffectiveRole {
    EffectiveRole::find(view, name).unwrap_or_else(|| EffectiveRole::nobody(name))
}

/// Whether a parameter decides what the session may do.
pub(crate) fn is_role(name: &str) -> bool {
    ["role", "session_authorization"].iter().any(|role| name.eq_ignore_ascii_case(role))
}

pub(crate) fn apply(settings: &mut SessionSettings, name: &str, value: &SetValue, local: bool) -> Result<(), SqlError> {
    match value {
        SetValue::Default => settings.reset(name, local),
        // Only a list of names keeps the quotes of its identifiers.
        SetValue::Value(value) if name == "search_path" => settings.set(name, value, local).map(drop),
        SetValue::Value(value) => settings.set(name, unquoted(value), local).map(drop),
    }
}

fn unquoted(value: &str) -> &str {
    let inner = value.strip_circumfix('"', '"');
    inner.filter(|inner| !inner.contains('"')).unwrap_or(value)
}

pub(crate) fn show_columns(name: &str) -> Vec<OutputColumn> {
    vec![text_column(&SessionSettings::display_name(name))]
}

pub(crate) fn show_all_columns() -> Vec<OutputColumn> {
    vec![text_column("name"), text_column("setting"), text_column("description")]
}
