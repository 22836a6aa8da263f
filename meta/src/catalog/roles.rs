//! Roles and privileges. Gateways check privileges; the catalog keeps owners, grants and roles consistent.

use std::sync::Arc;

use meridian_proto::catalog::CatalogObjectKey;
use meridian_proto::command::CommandReply;
use meridian_proto::edit::{CatalogEdit, MergeOutcome};
use meridian_proto::role::{AccessChange, BOOTSTRAP, EVERYBODY, ObjectAcl, ObjectName, PREDEFINED, Role};
use meridian_proto::role_rules::{check_role, has_dependents, is_required, without_dropped};
use meridian_proto::sqlstate::{INVALID_SCHEMA_NAME, UNDEFINED_OBJECT, UNDEFINED_TABLE};
use meridian_proto::{Rejection, RoleId};

use super::databases::dropped_database;
use super::tables::PUBLIC;
use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn create_role(&mut self, mut role: Role) -> CommandOutcome {
        if self.has_role(role.id) {
            return Err(Rejection::Protocol(format!("role {} is created twice", role.id)));
        }
        check_role(&role, &self.all_roles())?;

        if role.id == RoleId(0) {
            role.id = RoleId(self.next_oid());
        }
        role.revision = 0;
        self.put_role(role);
        Ok(CommandReply::Done)
    }

    pub(super) fn alter_role(&mut self, mut role: Role) -> CommandOutcome {
        let was = self.present_role(&role)?;
        if was.revision != role.revision {
            return Err(changed(&was));
        }
        check_role(&role, &self.all_roles())?;

        role.revision += 1;
        self.put_role(role);
        Ok(CommandReply::Done)
    }

    pub(super) fn edit_role(&mut self, edit: &CatalogEdit<Role>) -> CommandOutcome {
        let mut role = self.present_role(&edit.before)?;
        match edit.merge_into(&mut role) {
            MergeOutcome::Merged => self.alter_role(role),
            MergeOutcome::Conflict => Err(changed(&edit.before)),
        }
    }

    /// Fails while the role owns something or has a privilege, as PostgreSQL does.
    pub(super) fn drop_role(&mut self, id: RoleId) -> CommandOutcome {
        let Some(role) = self.roles.get(&id).cloned() else {
            return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("role {id} does not exist")));
        };
        if id == BOOTSTRAP {
            return Err(is_required(&role.name));
        }
        let names = |access: &ObjectAcl| access.owner == id || access.grants.iter().any(|grant| grant.grantee == id);
        let has_jobs = self.jobs.values().any(|job| job.action.as_ref().is_some_and(|action| action.owner == id));
        let has_policies = self.tables.values().any(|table| table.row_security.roles().any(|role| role == id));
        if self.access.values().any(|access| names(access)) || has_jobs || has_policies {
            return Err(has_dependents(&role.name));
        }
        self.roles.remove(&id);
        self.changed.insert(CatalogObjectKey::Role(id));
        self.forget_settings_of(id);
        let others: Vec<_> = self.roles.values().filter_map(|other| without_dropped(other, id)).collect();
        for mut other in others {
            other.revision += 1;
            self.put_role(other);
        }
        Ok(CommandReply::Done)
    }

    pub(super) fn change_access(&mut self, object: &ObjectName, change: AccessChange) -> CommandOutcome {
        let oid = self.oid_of(object)?;
        let role = match change {
            AccessChange::Own(role) => role,
            AccessChange::Grant(grant) | AccessChange::Revoke { grant, .. } => grant.grantee,
        };
        let is_everybody = role == EVERYBODY && !matches!(change, AccessChange::Own(_));
        if !is_everybody && !self.has_role(role) {
            return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("role {role} does not exist")));
        }
        let mut access =
            self.access.get(&oid).map_or_else(|| ObjectAcl::initial(oid), |access| ObjectAcl::clone(access));
        access.change(change);
        // The hypertable of a continuous aggregate has the owner and the privileges of its view.
        if let Some(continuous) = self.objects.get(&oid).and_then(|object| object.continuous()) {
            let object = continuous.materialization.0;
            self.put_access(ObjectAcl { object, ..access.clone() });
        }
        // The query of a materialized view runs with the privileges of its owner.
        let query =
            self.objects.values().find(|object| object.materialized().is_some_and(|storage| storage.table.0 == oid));
        if let Some(object) = query.map(|query| query.oid) {
            self.put_access(ObjectAcl { object, owner: access.owner, grants: Vec::new() });
        }
        self.put_access(access);
        Ok(CommandReply::Done)
    }

    fn oid_of(&self, object: &ObjectName) -> Result<u32, Rejection> {
        match object {
            ObjectName::Database(id) => self.database(*id).map(|_| id.0).ok_or_else(dropped_database),
            ObjectName::Schema(name) if name == PUBLIC => self.check_scope().map(|()| self.scope.public_schema()),
            ObjectName::Schema(name) => {
                let found = self.schema(name).map(|object| object.oid);
                found
                    .ok_or_else(|| Rejection::catalog(INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))
            }
            ObjectName::Relation { namespace, name } => {
                let table = self.table_id(namespace, name).map(|id| id.0);
                let object = || self.object_by_name(namespace, name).map(|object| object.oid);
                let missing = || Rejection::catalog(UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"));
                table.or_else(object).ok_or_else(missing)
            }
        }
    }

    pub(super) fn has_role(&self, id: RoleId) -> bool {
        id == BOOTSTRAP || self.roles.contains_key(&id) || PREDEFINED.iter().any(|(known, _)| *known == id)
    }

    fn present_role(&self, known: &Role) -> Result<Role, Rejection> {
        match self.roles.get(&known.id) {
            Some(role) => Ok(Role::clone(role)),
            None if known.id == BOOTSTRAP => Ok(Role::bootstrap()),
            None => Err(Rejection::catalog(UNDEFINED_OBJECT, format!("role \"{}\" does not exist", known.name))),
        }
    }

    fn all_roles(&self) -> Vec<Arc<Role>> {
        let mut roles: Vec<_> = self.roles.values().cloned().collect();
        if !self.roles.contains_key(&BOOTSTRAP) {
            roles.push(Arc::new(Role::bootstrap()));
        }
        roles
    }

    pub(super) fn put_role(&mut self, role: Role) {
        self.changed.insert(CatalogObjectKey::Role(role.id));
        self.roles.insert(role.id, Arc::new(role));
    }

    pub(super) fn put_access(&mut self, access: ObjectAcl) {
        self.changed.insert(CatalogObjectKey::Access(access.object));
        self.access.insert(access.object, Arc::new(access));
    }

    /// Owner and grants of an object that is removed.
    pub(super) fn forget_access(&mut self, oid: u32) {
        if self.access.remove(&oid).is_some() {
            self.changed.insert(CatalogObjectKey::Access(oid));
        }
    }
}

fn changed(role: &Role) -> Rejection {
    Rejection::Conflict(format!("role \"{}\" was changed", role.name))
}

#[cfg(test)]
mod tests {
    use meridian_proto::role::{Grant, Privileges, RoleMembership};

    use super::*;

    fn role(name: &str, groups: &[u32]) -> Role {
        let member = |id: &u32| RoleMembership { role: RoleId(*id), is_admin: false };
        Role { name: name.to_owned(), member_of: groups.iter().map(member).collect(), ..Role::default() }
    }

    fn state(outcome: CommandOutcome) -> String {
        match outcome {
            Err(Rejection::Catalog { sqlstate, .. }) => sqlstate,
            Err(Rejection::Conflict(_)) => "conflict".to_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn roles_are_unique_and_dropped_only_without_dependents() {
        let mut catalog = Catalog::default();
        catalog.create_role(role("app", &[])).unwrap();
        let id = catalog.roles.keys().next().copied().unwrap();
        for name in ["app", "meridian", "pg_x", "public"] {
            assert!(catalog.create_role(role(name, &[])).is_err(), "{name}");
        }
        let grant = Grant::new(id, Privileges::CREATE);
        catalog
            .change_access(&ObjectName::Database(meridian_proto::DatabaseId::MAIN), AccessChange::Grant(grant))
            .unwrap();
        assert_eq!(state(catalog.drop_role(id)), "2BP01");
        let revoke = AccessChange::Revoke { grant, options_only: false };
        catalog.change_access(&ObjectName::Database(meridian_proto::DatabaseId::MAIN), revoke).unwrap();
        catalog.create_role(role("one", &[id.0])).unwrap();
        catalog.drop_role(id).unwrap();
        assert!(catalog.roles.values().all(|role| role.member_of.is_empty()), "members of a dropped role are free");
    }

    #[test]
    fn no_role_is_a_member_of_itself() {
        let mut catalog = Catalog::default();
        catalog.create_role(role("a", &[])).unwrap();
        let a = Role::clone(catalog.roles.values().next().unwrap());
        catalog.create_role(role("b", &[a.id.0])).unwrap();
        let b = catalog.roles.values().next_back().unwrap().id;
        assert_eq!(state(catalog.alter_role(Role { member_of: role("", &[b.0]).member_of, ..a })), "0LP01");
    }

    #[test]
    fn two_changes_at_once_do_not_overwrite_each_other() {
        let mut catalog = Catalog::default();
        catalog.alter_role(Role { can_login: false, ..Role::bootstrap() }).unwrap();
        assert_eq!(state(catalog.alter_role(Role::bootstrap())), "conflict");
        assert_eq!(state(catalog.drop_role(BOOTSTRAP)), "2BP01");
    }
}
