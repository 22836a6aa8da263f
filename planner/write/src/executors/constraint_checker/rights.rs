//! Decides with whose rights a checker evaluates the expressions of a table. The statement's role applies, except in
//! the action of a foreign key. An action runs as the owner of the referring table, and cannot leave this role.

use std::sync::Arc;

use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::catalog::Table;

use super::ConstraintChecker;
use crate::parts::table_keys::keys_of;
use crate::parts::writer::KeyTracker;

pub(super) struct OwnerRights {
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
}

impl ConstraintChecker {
    /// Takes the rights of a table's owner. [`Self::leave_owner`] must follow, also after an error.
    pub(super) fn enter_owner(&mut self, table: &Table) {
        assert!(self.owner.is_none(), "the actions that an action causes wait in the queue");

        let catalog = self.catalog.for_owner_of(table);
        let user = catalog.actor.name.clone();
        if let Some(host) = &mut self.host {
            host.enter_owner(table.id, user.clone());
        }

        let environment = StatementEnvironment { user, roles: None, ..StatementEnvironment::clone(&self.environment) };
        self.owner = Some(OwnerRights { catalog, environment: Arc::new(environment) });
    }

    pub(super) fn leave_owner(&mut self) {
        self.owner = None;
        if let Some(host) = &mut self.host {
            host.leave_owner();
        }
    }

    /// The planner of defaults, checks and generated columns.
    pub(super) fn planning(&self) -> StatementPlanner<'_> {
        match &self.owner {
            Some(owner) => {
                StatementPlanner::new(self.node.base_state(), Arc::clone(&owner.environment), &owner.catalog)
            }
            None => StatementPlanner::new(self.node.base_state(), Arc::clone(&self.environment), &self.catalog),
        }
    }

    /// Compiles the keys of a table; `None` if it has none.
    pub(crate) fn compile_keys(&self, table: &Table) -> Result<Option<KeyTracker>, SqlError> {
        if self.owner.is_some() || keys_of(table).all(|(_, key)| key.is_plain()) {
            return KeyTracker::new(table, &self.planning());
        }

        // As in a view, the names in a key's expression need no USAGE on their schemas.
        let catalog = StatementCatalog { is_in_view: true, ..self.catalog.clone() };
        KeyTracker::new(table, &StatementPlanner::new(self.node.base_state(), Arc::clone(&self.environment), &catalog))
    }
}
