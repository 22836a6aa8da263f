//! The changes of roles that wait for a transaction's commit. Only the transaction's own statements get a view with
//! them, and nothing that is made from such a view is cached.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::RoleId;
use meridian_proto::catalog::{CatalogDelta, CatalogObject, CatalogObjectKey};
use meridian_proto::command::MetaCommand;
use meridian_proto::database::Database;
use meridian_proto::role::Role;
use meridian_proto::role_rules::without_dropped;

/// A transaction's commands on roles and their settings, in order.
#[derive(Clone, Debug, Default)]
pub struct RoleChanges(Arc<Vec<MetaCommand>>);

impl RoleChanges {
    pub fn push(&mut self, command: MetaCommand) {
        Arc::make_mut(&mut self.0).push(command);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The view with these changes. It may have them already. A change that conflicts with a concurrent one is left
    /// out, and fails the commit.
    pub fn apply_to(&self, view: Arc<CatalogView>) -> Arc<CatalogView> {
        if self.is_empty() {
            return view;
        }

        let roles = self.roles_after(&view);
        let removed = view.roles().filter(|role| !roles.contains_key(&role.id));
        let removed = removed.map(|role| CatalogObjectKey::Role(role.id)).collect();
        let roles = roles.into_values().map(CatalogObject::Role);
        let databases = self.databases_after(&view).into_iter().map(CatalogObject::Database);

        let changed = roles.chain(databases).collect();
        let delta = CatalogDelta { from: view.version(), to: view.version(), changed, removed };
        Arc::new(view.apply(&delta).expect("the delta starts at the view's version"))
    }

    fn roles_after(&self, view: &CatalogView) -> BTreeMap<RoleId, Role> {
        let mut roles: BTreeMap<_, _> = view.roles().map(|role| (role.id, Role::clone(&role))).collect();
        let mut named = Vec::new();
        for command in self.0.iter() {
            match command {
                MetaCommand::CreateRole(role) => {
                    roles.insert(role.id, Role::clone(role));
                    named.push(role.id);
                }
                MetaCommand::EditRole(edit) => {
                    if let Some(role) = roles.get_mut(&edit.after.id) {
                        edit.merge_into(role);
                    }
                    if edit.before.name != edit.after.name {
                        named.push(edit.after.id);
                    }
                }
                MetaCommand::DropRole { role } => drop_role(&mut roles, *role),
                _ => {}
            }
        }

        // A session knows its current role by name. It must not become the role that another session has given the
        // same name meanwhile.
        let own_names: BTreeMap<String, RoleId> =
            named.iter().filter_map(|id| Some((roles.get(id)?.name.clone(), *id))).collect();
        roles.retain(|id, role| own_names.get(&role.name).is_none_or(|own| own == id));
        roles
    }

    /// All databases, since a view with one of its own no longer shows those that a cluster begins with.
    fn databases_after(&self, view: &CatalogView) -> Vec<Database> {
        let mut databases: Vec<Database> = view.databases().map(|database| Database::clone(database)).collect();
        for database in &mut databases {
            for command in self.0.iter() {
                match command {
                    MetaCommand::EditDatabase(edit) if edit.after.id == database.id => {
                        edit.merge_into(database);
                    }
                    MetaCommand::DropRole { role } => database.settings.retain(|setting| setting.role != *role),
                    _ => {}
                }
            }
        }
        databases
    }
}

fn drop_role(roles: &mut BTreeMap<RoleId, Role>, dropped: RoleId) {
    roles.remove(&dropped);
    for role in roles.values_mut() {
        if let Some(changed) = without_dropped(role, dropped) {
            *role = changed;
        }
    }
}
