//! The role that a statement runs as, and the privileges that it holds.

use std::collections::BTreeSet;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_proto::role::{
    DATABASE_OWNER, EVERYBODY, Grant, ObjectAcl, ObjectClass, PREDEFINED, PUBLIC_SCHEMA_OID, Privileges, READ_ALL_DATA,
    Role, WHOLE_OBJECT, WRITE_ALL_DATA,
};
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, UNDEFINED_OBJECT};
use meridian_proto::{ColumnId, RoleId};

use crate::acl_item::format_item;

/// The role that a statement runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveRole {
    pub role: RoleId,
    pub name: String,
    pub is_superuser: bool,
    pub creates_roles: bool,
    pub creates_databases: bool,
    pub bypasses_row_security: bool,
    /// The role itself and all groups whose privileges it has.
    groups: BTreeSet<RoleId>,
    /// The same with groups whose privileges it only has after SET ROLE.
    memberships: BTreeSet<RoleId>,
}

impl EffectiveRole {
    /// For the statements that the server runs by itself, and for those of superusers.
    pub fn superuser() -> Self {
        Self::of_role(&CatalogView::default(), &Role::bootstrap())
    }

    /// `None`: the role was dropped.
    pub fn find(view: &CatalogView, name: &str) -> Option<Self> {
        if let Some(role) = view.role_by_name(name) {
            return Some(Self::of_role(view, &role));
        }
        // A predefined role cannot log in, but it can own objects, whose code then runs as that role.
        let (id, _) = PREDEFINED.iter().find(|(_, known)| *known == name)?;
        Some(Self::of_role(view, &Role { id: *id, name: name.to_owned(), ..Role::default() }))
    }

    /// The role as which the code of an object runs.
    pub fn of_owner(view: &CatalogView, owner: RoleId) -> Result<Self, SqlError> {
        let found = role_name(view, owner).and_then(|name| Self::find(view, &name));
        found.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, "the owner does not exist"))
    }

    pub fn of_role(view: &CatalogView, role: &Role) -> Self {
        Self {
            role: role.id,
            name: role.name.clone(),
            is_superuser: role.is_superuser,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            bypasses_row_security: role.bypasses_row_security || role.is_superuser,
            groups: with_database_owner(view, groups(view, role.id, true)),
            memberships: with_database_owner(view, groups(view, role.id, false)),
        }
    }

    /// A role without any privilege, for a session whose role was dropped.
    pub fn nobody(name: &str) -> Self {
        let role = Role { name: name.to_owned(), ..Role::default() };
        Self { groups: BTreeSet::new(), memberships: BTreeSet::new(), ..Self::of_role(&CatalogView::default(), &role) }
    }

    pub fn is_member(&self, role: RoleId) -> bool {
        self.is_superuser || self.was_granted(role)
    }

    /// Whether the role is `role` or in it by grants. Unlike in [`Self::is_member`], being a superuser does not count.
    pub fn was_granted(&self, role: RoleId) -> bool {
        self.memberships.contains(&role)
    }

    /// Whether the role has the privileges of `role` without SET ROLE.
    pub(crate) fn acts_as(&self, role: RoleId) -> bool {
        self.is_superuser || self.groups.contains(&role)
    }

    pub(crate) fn owns(&self, access: &ObjectAcl) -> bool {
        self.acts_as(access.owner)
    }

    /// Privileges on an object, with those that the role may grant.
    pub fn privileges(&self, access: &ObjectAcl, class: ObjectClass) -> (Privileges, Privileges) {
        if self.owns(access) {
            return (class.all(), class.all());
        }
        let (mut held, grantable) = self.granted(access, WHOLE_OBJECT);
        let writes = Privileges::INSERT.with(Privileges::UPDATE).with(Privileges::DELETE);
        for (group, privileges) in [(READ_ALL_DATA, Privileges::SELECT), (WRITE_ALL_DATA, writes)] {
            if self.groups.contains(&group) {
                held = held.with(match class {
                    ObjectClass::Schema => Privileges::USAGE,
                    ObjectClass::Relation | ObjectClass::Sequence => privileges,
                    ObjectClass::Database | ObjectClass::Routine => Privileges::NONE,
                });
            }
        }
        (held, grantable)
    }

    /// Like [`Self::privileges`], for a column. They include those on its relation.
    pub fn column_privileges(&self, access: &ObjectAcl, column: ColumnId) -> (Privileges, Privileges) {
        let (held, grantable) = self.privileges(access, ObjectClass::Relation);
        let (own_held, own_grantable) = self.granted(access, column);
        (held.with(own_held), grantable.with(own_grantable))
    }

    /// The role in whose name this one grants or revokes privileges on a column; `None` for the owner.
    pub fn column_grantor(&self, access: &ObjectAcl, column: ColumnId, wanted: Privileges) -> Option<RoleId> {
        if column == WHOLE_OBJECT || self.owns(access) {
            return None;
        }

        let entitles = |grant: &&Grant| self.groups.contains(&grant.grantee) && grant.grantable.has(wanted);
        let options = access.grants_on(column).chain(access.grants_on(WHOLE_OBJECT)).filter(entitles);
        let closest = options.min_by_key(|grant| grant.grantee != self.role);
        Some(closest.map_or(self.role, |grant| grant.grantee))
    }

    fn granted(&self, access: &ObjectAcl, column: ColumnId) -> (Privileges, Privileges) {
        let own =
            access.grants_on(column).filter(|grant| grant.grantee == EVERYBODY || self.groups.contains(&grant.grantee));
        own.fold((Privileges::NONE, Privileges::NONE), |(held, grantable), grant| {
            (held.with(grant.privileges), grantable.with(grant.grantable))
        })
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

fn with_database_owner(view: &CatalogView, mut groups: BTreeSet<RoleId>) -> BTreeSet<RoleId> {
    if groups.contains(&view.access(view.current_database().0).owner) {
        groups.insert(DATABASE_OWNER);
    }
    groups
}

/// The name of a role, as `pg_get_userbyid` tells it.
pub fn role_name(view: &CatalogView, role: RoleId) -> Option<String> {
    let predefined = || PREDEFINED.iter().find(|(known, _)| *known == role).map(|(_, name)| (*name).to_owned());
    view.roles().find(|known| known.id == role).map(|role| role.name.clone()).or_else(predefined)
}

/// The role of that name, predefined ones included.
pub fn role_id(view: &CatalogView, name: &str) -> Result<RoleId, SqlError> {
    let predefined = || PREDEFINED.iter().find(|(_, known)| *known == name).map(|(id, _)| *id);
    let missing = || SqlError::new(UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"));
    view.role_by_name(name).map(|role| role.id).or_else(predefined).ok_or_else(missing)
}

/// The owner and all grants as strings, in PostgreSQL's form of `aclitem`. `None` if nobody has changed them.
pub(crate) fn access_list(view: &CatalogView, object: u32, class: ObjectClass) -> Option<Vec<String>> {
    let access = view.access(object);
    // Without a list, pg_dump would take USAGE on `public` for revoked.
    let whole = ObjectAcl { grants: access.grants_on(WHOLE_OBJECT).copied().collect(), ..*access };
    if whole == ObjectAcl::initial(object) && object != PUBLIC_SCHEMA_OID {
        return None;
    }
    Some(access_items(view, &access, class))
}

pub(crate) fn access_items(view: &CatalogView, access: &ObjectAcl, class: ObjectClass) -> Vec<String> {
    let owner = role_name(view, access.owner).unwrap_or_default();
    let mut items = vec![format_item(&owner, &class.all().letters(Privileges::NONE), &owner)];
    items.extend(granted_items(view, access, WHOLE_OBJECT));
    // PostgreSQL's list for a database begins with everybody.
    items.sort_by_key(|item| class != ObjectClass::Database || !item.starts_with('='));
    items
}

/// The owner stands in for a grantor that was dropped.
pub(crate) fn grantor_name(view: &CatalogView, access: &ObjectAcl, grant: &Grant) -> String {
    let own = grant.grantor.and_then(|grantor| role_name(view, grantor));
    own.or_else(|| role_name(view, access.owner)).unwrap_or_default()
}

/// The grants on a column or on the whole object, in PostgreSQL's form of `aclitem`.
pub(crate) fn granted_items(view: &CatalogView, access: &ObjectAcl, column: ColumnId) -> Vec<String> {
    let name = |role| role_name(view, role).unwrap_or_default();
    let item = |grant: &Grant| {
        let grantor = grantor_name(view, access, grant);
        format_item(&name(grant.grantee), &grant.privileges.letters(grant.grantable), &grantor)
    };
    access.grants_on(column).map(item).collect()
}

pub(crate) fn denied(what: &str, name: &str) -> SqlError {
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for {what} {name}"))
}

#[cfg(test)]
mod tests {
    use meridian_proto::CatalogVersion;
    use meridian_proto::catalog::{CatalogDelta, CatalogObject};
    use meridian_proto::role::RoleMembership;

    use super::*;

    fn role(id: u32, groups: &[u32], inherits: bool) -> CatalogObject {
        let member = |id: &u32| RoleMembership { role: RoleId(*id), is_admin: false };
        let member_of = groups.iter().map(member).collect();
        CatalogObject::Role(Role { id: RoleId(id), name: format!("r{id}"), inherits, member_of, ..Role::default() })
    }

    fn view(changed: Vec<CatalogObject>) -> CatalogView {
        let delta = CatalogDelta { from: CatalogVersion(0), to: CatalogVersion(1), changed, removed: vec![] };
        CatalogView::default().apply(&delta).unwrap()
    }

    #[test]
    fn privileges_come_from_public_groups_and_ownership() {
        let view = view(vec![role(1, &[2], true), role(2, &[3], true), role(3, &[], true), role(4, &[2], false)]);
        let grant = |grantee, privileges| Grant::new(RoleId(grantee), privileges);
        let grants = vec![grant(0, Privileges::SELECT), grant(3, Privileges::INSERT)];
        let access = ObjectAcl { object: 20_000, owner: RoleId(2), grants };
        let held = |name: &str| EffectiveRole::find(&view, name).unwrap().privileges(&access, ObjectClass::Relation).0;
        assert_eq!(held("r1"), ObjectClass::Relation.all(), "a member of the owner");
        assert_eq!(held("r3"), Privileges::SELECT.with(Privileges::INSERT));
        assert_eq!(held("r4"), Privileges::SELECT, "a member that does not inherit");
        assert!(EffectiveRole::find(&view, "r4").unwrap().is_member(RoleId(3)));
        assert_eq!(held("meridian"), ObjectClass::Relation.all());
    }
}
