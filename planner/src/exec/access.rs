//! What a role may do, by one view of the catalog. Every statement is checked here, before it reads or changes
//! anything.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_client::cluster::CatalogView;
use meridian_proto::RoleId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{Object, ObjectKind};
use meridian_proto::role::{
    Access, BOOTSTRAP, DATABASE_OID, EVERYBODY, ObjectClass, PREDEFINED, PUBLIC_SCHEMA_OID, Privileges, READ_ALL_DATA,
    Role, WRITE_ALL_DATA,
};

use super::catalog::{PUBLIC, StatementCatalog};
use crate::error::SqlError;
use crate::sql::statement::Name;

/// The role that a statement runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Actor {
    pub role: RoleId,
    pub name: String,
    pub is_superuser: bool,
    pub creates_roles: bool,
    pub creates_databases: bool,
    /// The role itself and all groups whose privileges it has.
    groups: BTreeSet<RoleId>,
    /// The same with groups whose privileges it only has after SET ROLE.
    memberships: BTreeSet<RoleId>,
}

impl Actor {
    /// For the statements that the server runs by itself, and for those of superusers.
    pub(crate) fn superuser() -> Self {
        Self::of_role(&CatalogView::default(), &Role::bootstrap())
    }

    /// `None`: the role was dropped.
    pub(crate) fn find(view: &CatalogView, name: &str) -> Option<Self> {
        view.role_by_name(name).map(|role| Self::of_role(view, &role))
    }

    pub(crate) fn of_role(view: &CatalogView, role: &Role) -> Self {
        Self {
            role: role.id,
            name: role.name.clone(),
            is_superuser: role.is_superuser,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            groups: groups(view, role.id, true),
            memberships: groups(view, role.id, false),
        }
    }

    /// A role without any privilege, for a session whose role was dropped.
    pub(crate) fn nobody(name: &str) -> Self {
        let role = Role { name: name.to_owned(), ..Role::default() };
        Self { groups: BTreeSet::new(), memberships: BTreeSet::new(), ..Self::of_role(&CatalogView::default(), &role) }
    }

    pub(crate) fn is_member(&self, role: RoleId) -> bool {
        self.is_superuser || self.was_granted(role)
    }

    /// Whether the role is `role` or in it by grants. Unlike in [`Self::is_member`], being a superuser does not count.
    pub(crate) fn was_granted(&self, role: RoleId) -> bool {
        self.memberships.contains(&role)
    }

    /// Whether the role has the privileges of `role` without SET ROLE.
    pub(crate) fn acts_as(&self, role: RoleId) -> bool {
        self.is_superuser || self.groups.contains(&role)
    }

    pub(crate) fn owns(&self, access: &Access) -> bool {
        self.acts_as(access.owner)
    }

    /// Privileges on an object, with those that the role may grant.
    pub(crate) fn privileges(&self, access: &Access, class: ObjectClass) -> (Privileges, Privileges) {
        if self.owns(access) {
            return (class.all(), class.all());
        }
        let own =
            access.grants.iter().filter(|grant| grant.grantee == EVERYBODY || self.groups.contains(&grant.grantee));
        let (mut held, grantable) = own.fold((Privileges::NONE, Privileges::NONE), |(held, grantable), grant| {
            (held.with(grant.privileges), grantable.with(grant.grantable))
        });
        let writes = Privileges::INSERT.with(Privileges::UPDATE).with(Privileges::DELETE);
        for (group, privileges) in [(READ_ALL_DATA, Privileges::SELECT), (WRITE_ALL_DATA, writes)] {
            if self.groups.contains(&group) {
                held = held.with(match class {
                    ObjectClass::Schema => Privileges::USAGE,
                    ObjectClass::Relation | ObjectClass::Sequence => privileges,
                    ObjectClass::Database => Privileges::NONE,
                });
            }
        }
        (held, grantable)
    }
}

/// The role and its groups. Roles have no circles; the set ends the walk where two ways meet.
fn groups(view: &CatalogView, role: RoleId, inherited_only: bool) -> BTreeSet<RoleId> {
    let (mut found, mut open) = (BTreeSet::new(), vec![role]);
    while let Some(next) = open.pop() {
        if !found.insert(next) {
            continue;
        }
        let known = view.roles().find(|role| role.id == next);
        let followed = known.filter(|role| role.inherits || !inherited_only);
        open.extend(followed.iter().flat_map(|role| &role.member_of).map(|group| group.role));
    }
    found
}

/// The name of a role, as `pg_get_userbyid` tells it.
pub(crate) fn role_name(view: &CatalogView, role: RoleId) -> Option<String> {
    let predefined = || PREDEFINED.iter().find(|(known, _)| *known == role).map(|(_, name)| (*name).to_owned());
    view.roles().find(|known| known.id == role).map(|role| role.name.clone()).or_else(predefined)
}

/// The role of that name, predefined ones included.
pub(crate) fn role_id(view: &CatalogView, name: &str) -> Result<RoleId, SqlError> {
    let predefined = || PREDEFINED.iter().find(|(_, known)| *known == name).map(|(id, _)| *id);
    let missing = || SqlError::new("42704", format!("role \"{name}\" does not exist"));
    view.role_by_name(name).map(|role| role.id).or_else(predefined).ok_or_else(missing)
}

/// The owner and all grants as texts, in PostgreSQL's form of `aclitem`. `None` if nobody has changed them.
pub(crate) fn access_list(view: &CatalogView, object: u32, class: ObjectClass) -> Option<Vec<String>> {
    let access = view.access(object);
    // Without a list, pg_dump would take USAGE on `public` for revoked.
    if *access == Access::initial(object) && object != PUBLIC_SCHEMA_OID {
        return None;
    }
    let name = |role| role_name(view, role).unwrap_or_default();
    let owner = name(access.owner);
    let own = format!("{owner}={}/{owner}", class.all().letters(Privileges::NONE));
    let grants = access
        .grants
        .iter()
        .map(|grant| format!("{}={}/{owner}", name(grant.grantee), grant.privileges.letters(grant.grantable)));
    Some(std::iter::once(own).chain(grants).collect())
}

fn denied(what: &str, name: &str) -> SqlError {
    SqlError::new("42501", format!("permission denied for {what} {name}"))
}

impl StatementCatalog {
    /// The same catalog without checks, for what the server does by itself: constraints, and their actions on other
    /// tables.
    pub(crate) fn unchecked(&self) -> Self {
        Self { actor: Arc::new(Actor::superuser()), ..self.clone() }
    }

    fn is_own_creation(&self, table: &Table) -> bool {
        self.overlay.created.contains(&table.id)
    }

    /// Checks for privileges on a table.
    pub(crate) fn check_table(&self, table: &Table, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser || self.is_own_creation(table) {
            return Ok(());
        }
        self.check_schema(&table.namespace, Privileges::USAGE)?;
        let (held, _) = self.actor.privileges(&self.view.access(table.id.0), ObjectClass::Relation);
        if held.has(wanted) { Ok(()) } else { Err(denied("table", &table.name)) }
    }

    pub(crate) fn check_schema(&self, namespace: &str, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser {
            return Ok(());
        }
        let is_it = |object: &Arc<Object>| matches!(object.kind, ObjectKind::Schema) && object.name == namespace;
        let own = self.overlay.objects.iter().any(is_it) || self.overlay.temporary.as_deref() == Some(namespace);
        let oid = match namespace {
            PUBLIC => PUBLIC_SCHEMA_OID,
            _ => self.view.objects().find(|object| is_it(object)).map_or(0, |schema| schema.oid),
        };
        let (held, _) = self.actor.privileges(&self.view.access(oid), ObjectClass::Schema);
        if own || held.has(wanted) { Ok(()) } else { Err(denied("schema", namespace)) }
    }

    /// Whether the transaction has created the object. It may also have changed objects of other owners.
    pub(crate) fn is_new_object(&self, oid: u32) -> bool {
        self.overlay.objects.iter().any(|own| own.oid == oid) && self.view.objects().all(|stored| stored.oid != oid)
    }

    pub(crate) fn check_database(&self, wanted: Privileges) -> Result<(), SqlError> {
        let (held, _) = self.actor.privileges(&self.view.access(DATABASE_OID), ObjectClass::Database);
        if held.has(wanted) { Ok(()) } else { Err(denied("database", &self.database)) }
    }

    /// Checks for ownership of a table, which most changes of its definition need.
    pub(crate) fn check_table_owner(&self, table: &Table) -> Result<(), SqlError> {
        if self.is_own_creation(table) {
            return Ok(());
        }
        self.check_owner(table.id.0, "table", &table.name)
    }

    pub(crate) fn check_owner(&self, oid: u32, kind: &str, name: &str) -> Result<(), SqlError> {
        let is_own = self.is_new_object(oid);
        if is_own || self.actor.owns(&self.view.access(oid)) {
            return Ok(());
        }
        Err(SqlError::new("42501", format!("must be owner of {kind} {name}")))
    }

    /// Checks for the privilege to read what a query names.
    pub(crate) fn check_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        if self.actor.is_superuser {
            return Ok(());
        }
        // The password verifiers are in these.
        if ["pg_authid", "pg_shadow"].contains(&name) && schema.is_none_or(|schema| schema == "pg_catalog") {
            return Err(denied("table", name));
        }
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        if let Some(found) = self.resolve(&name) {
            return self.check_table(&found, Privileges::SELECT);
        }
        let Some(object) = self.object(&name) else { return Ok(()) };
        self.check_schema(&object.namespace, Privileges::USAGE)?;
        let is_own = self.is_new_object(object.oid);
        let (held, _) = self.actor.privileges(&self.view.access(object.oid), ObjectClass::Relation);
        if is_own || held.has(Privileges::SELECT) { Ok(()) } else { Err(denied("view", &object.name)) }
    }

    /// Checks for the privilege to take values of a sequence. For an identity column, INSERT on its table is enough.
    pub(crate) fn check_sequence(&self, object: &Object, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser || self.is_new_object(object.oid) {
            return Ok(());
        }
        if let ObjectKind::Sequence(sequence) = &object.kind
            && let Some((table, column)) = sequence.owner
            && let Some(GeneratedKind::Identity { .. }) = self.view.table(table).and_then(|of| of.generated(column))
            && self.actor.privileges(&self.view.access(table.0), ObjectClass::Relation).0.has(Privileges::INSERT)
        {
            return Ok(());
        }
        let (held, _) = self.actor.privileges(&self.view.access(object.oid), ObjectClass::Sequence);
        if (held.0 & wanted.0) != 0 { Ok(()) } else { Err(denied("sequence", &object.name)) }
    }

    /// The catalog as the owner of a view sees it: a view reads its tables with its owner's privileges.
    pub(crate) fn of_view(&self, schema: Option<&str>, name: &str) -> Self {
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        let owner = self.object(&name).map_or(BOOTSTRAP, |view| self.view.access(view.oid).owner);
        let role = self.view.roles().find(|role| role.id == owner);
        let actor = role.map_or_else(|| Actor::nobody("nobody"), |role| Actor::of_role(&self.view, &role));
        let is_pending = self.object(&name).is_some_and(|view| self.is_new_object(view.oid));
        if is_pending { self.clone() } else { Self { actor: Arc::new(actor), ..self.clone() } }
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::CatalogVersion;
    use meridian_proto::catalog::{CatalogDelta, Noun};
    use meridian_proto::role::{Grant, Membership};

    use super::*;

    fn role(id: u32, groups: &[u32], inherits: bool) -> Noun {
        let member = |id: &u32| Membership { role: RoleId(*id), is_admin: false };
        let member_of = groups.iter().map(member).collect();
        Noun::Role(Role { id: RoleId(id), name: format!("r{id}"), inherits, member_of, ..Role::default() })
    }

    fn view(changed: Vec<Noun>) -> CatalogView {
        let delta = CatalogDelta { from: CatalogVersion(0), to: CatalogVersion(1), changed, removed: vec![] };
        CatalogView::default().apply(&delta).unwrap()
    }

    #[test]
    fn privileges_come_from_everybody_groups_and_ownership() {
        let view = view(vec![role(1, &[2], true), role(2, &[3], true), role(3, &[], true), role(4, &[2], false)]);
        let grant = |grantee, privileges| Grant { grantee: RoleId(grantee), privileges, grantable: Privileges::NONE };
        let grants = vec![grant(0, Privileges::SELECT), grant(3, Privileges::INSERT)];
        let access = Access { object: 20_000, owner: RoleId(2), grants };
        let held = |name: &str| Actor::find(&view, name).unwrap().privileges(&access, ObjectClass::Relation).0;
        assert_eq!(held("r1"), ObjectClass::Relation.all(), "a member of the owner");
        assert_eq!(held("r3"), Privileges::SELECT.with(Privileges::INSERT));
        assert_eq!(held("r4"), Privileges::SELECT, "a member that does not inherit");
        assert!(Actor::find(&view, "r4").unwrap().is_member(RoleId(3)));
        assert_eq!(held("meridian"), ObjectClass::Relation.all());
    }
}
