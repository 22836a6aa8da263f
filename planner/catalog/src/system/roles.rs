//! Roles, their memberships and privileges, as the catalogs show them.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::role::{
    EVERYBODY, Grant, ObjectAcl, ObjectClass, PREDEFINED, Privileges, Role, RoleMembership, WHOLE_OBJECT,
};
use meridian_proto::{ColumnId, RoleId, TimeUs};

use super::relations::{RelationRow, schemas};
use super::values::{CatalogValue, NamedRow, yes_or_no};
use crate::acl_item::{format_item, parse_item};
use crate::actor::{grantor_name, role_id, role_name};
use crate::statement_catalog::StatementCatalog;

/// PostgreSQL's placeholder for a password.
const HIDDEN: &str = "********";

/// All roles, predefined ones included.
fn all(catalog: &StatementCatalog) -> Vec<Arc<Role>> {
    let predefined = PREDEFINED
        .iter()
        .map(|(id, name)| Arc::new(Role { id: *id, name: (*name).to_owned(), inherits: true, ..Role::default() }));
    catalog.view.roles().chain(predefined).collect()
}

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<NamedRow>> {
    let roles = all(catalog);
    Some(match relation {
        "pg_authid" | "pg_roles" => roles.iter().map(|role| role_row(role, relation == "pg_roles")).collect(),
        "pg_user" | "pg_shadow" => {
            let users = roles.iter().filter(|role| role.can_login);
            users.map(|role| user_row(role, relation == "pg_user")).collect()
        }
        "pg_group" => roles.iter().filter(|role| !role.can_login).map(|role| group_row(role, &roles)).collect(),
        "pg_default_acl" => roles.iter().flat_map(|role| default_rows(catalog, role)).collect(),
        "pg_auth_members" => {
            roles.iter().flat_map(|role| role.member_of.iter().map(|membership| member_row(role, membership))).collect()
        }
        _ => return None,
    })
}

/// The default privileges of a role: one row for each schema and kind of object.
fn default_rows(catalog: &StatementCatalog, role: &Role) -> Vec<NamedRow> {
    let (schemas, owner) = (schemas(catalog), &role.name);
    let mut lists = BTreeMap::new();
    for default in role.defaults.iter().filter(|default| default.database == catalog.view.current_database()) {
        let find = |name| schemas.iter().find(|(_, known)| known == name).map(|(oid, _)| *oid);
        let Some(schema) = default.namespace.as_ref().map_or(Some(0), find) else { continue };
        let kind = match default.class {
            ObjectClass::Sequence => "S",
            ObjectClass::Schema => "n",
            _ => "r",
        };
        // A list for all schemas replaces the built-in one, so it names the owner too.
        let own = (schema == 0).then(|| format_item(owner, &default.class.all().letters(Privileges::NONE), owner));
        let grantee = role_name(&catalog.view, default.grant.grantee).unwrap_or_default();
        let item = format_item(&grantee, &default.grant.privileges.letters(default.grant.grantable), owner);
        lists.entry((schema, kind)).or_insert_with(|| Vec::from_iter(own)).push(item);
    }
    let row = |(place, ((schema, kind), list)): (u32, ((u32, &str), Vec<String>))| {
        vec![
            ("oid", (role.id.0 << 12 | place).into()),
            ("defaclrole", role.id.0.into()),
            ("defaclnamespace", schema.into()),
            ("defaclobjtype", kind.into()),
            ("defaclacl", list.into()),
        ]
    };
    (0..).zip(lists).map(row).collect()
}

/// The privileges of an item such as `ann=r*w/bob`, each as `grantor,grantee,privilege,is_grantable`.
pub(super) fn explode(catalog: &StatementCatalog, item: &str) -> Option<Vec<String>> {
    let (grantee, letters, grantor) = parse_item(item)?;
    let [grantor, grantee] = [grantor, grantee].map(|name| role_id(&catalog.view, &name).unwrap_or(EVERYBODY).0);
    let of_privilege = |name: &str| {
        let (_, after) = letters.split_once(&Privileges::named(name)?.letters(Privileges::NONE))?;
        Some(format!("{grantor},{grantee},{name},{}", after.starts_with('*')))
    };
    Some(Privileges(!0).names().filter_map(of_privilege).collect())
}

/// Whether the current role has any privilege on a relation. `information_schema` lists only such relations.
pub(super) fn may_see(catalog: &StatementCatalog, relation: &RelationRow) -> bool {
    let (held, _) = catalog.actor.privileges(&catalog.view.access(relation.oid), ObjectClass::Relation);
    let has_column = || {
        let wanted = [Privileges::SELECT, Privileges::INSERT, Privileges::UPDATE, Privileges::REFERENCES];
        wanted.into_iter().any(|wanted| catalog.has_any_column(relation.oid, wanted))
    };
    !held.is_empty() || has_column() || catalog.check_read(Some(&relation.schema), &relation.name).is_ok()
}

/// Whether the current role has a privilege other than SELECT on a relation or on one of its columns.
pub(super) fn may_change(catalog: &StatementCatalog, relation: u32) -> bool {
    let (held, _) = catalog.actor.privileges(&catalog.view.access(relation), ObjectClass::Relation);
    let of_columns = [Privileges::INSERT, Privileges::UPDATE, Privileges::REFERENCES];
    !held.without(Privileges::SELECT).is_empty()
        || of_columns.into_iter().any(|wanted| catalog.has_any_column(relation, wanted))
}

pub(super) fn is_owner(catalog: &StatementCatalog, object: u32) -> bool {
    catalog.actor.owns(&catalog.view.access(object))
}

fn role_row(role: &Role, is_public: bool) -> NamedRow {
    let limit = role.connections_max.map_or(-1, i64::from);
    let mut row = vec![
        ("oid", role.id.0.into()),
        ("rolname", role.name.as_str().into()),
        ("rolsuper", role.is_superuser.into()),
        ("rolinherit", role.inherits.into()),
        ("rolcreaterole", (role.creates_roles || role.is_superuser).into()),
        ("rolcreatedb", (role.creates_databases || role.is_superuser).into()),
        ("rolcanlogin", role.can_login.into()),
        ("rolreplication", role.is_superuser.into()),
        ("rolbypassrls", (role.bypasses_row_security || role.is_superuser).into()),
        ("rolconnlimit", limit.into()),
        ("rolpassword", password(role, is_public)),
        ("rolvaliduntil", until(role)),
    ];
    if is_public {
        row.push(("rolconfig", settings(role)));
    }
    row
}

fn user_row(role: &Role, is_public: bool) -> NamedRow {
    vec![
        ("usename", role.name.as_str().into()),
        ("usesysid", role.id.0.into()),
        ("usecreatedb", role.creates_databases.into()),
        ("usesuper", role.is_superuser.into()),
        ("userepl", role.is_superuser.into()),
        ("usebypassrls", (role.bypasses_row_security || role.is_superuser).into()),
        ("passwd", password(role, is_public)),
        ("valuntil", until(role)),
        ("useconfig", settings(role)),
    ]
}

fn password(role: &Role, is_public: bool) -> CatalogValue {
    if is_public { HIDDEN.into() } else { role.verifier.clone().into() }
}

fn until(role: &Role) -> CatalogValue {
    role.valid_until.map_or(CatalogValue::Null, |TimeUs(us)| CatalogValue::Time(us))
}

fn settings(role: &Role) -> CatalogValue {
    let texts: Vec<String> = role.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if texts.is_empty() { CatalogValue::Null } else { texts.into() }
}

fn group_row(group: &Role, roles: &[Arc<Role>]) -> NamedRow {
    let is_member = |role: &&Arc<Role>| role.member_of.iter().any(|membership| membership.role == group.id);
    let members = roles.iter().filter(is_member).map(|role| i64::from(role.id.0)).collect();
    vec![
        ("groname", group.name.as_str().into()),
        ("grosysid", group.id.0.into()),
        ("grolist", CatalogValue::Numbers(members)),
    ]
}

fn member_row(role: &Role, membership: &RoleMembership) -> NamedRow {
    vec![
        ("roleid", membership.role.0.into()),
        ("member", role.id.0.into()),
        ("grantor", meridian_proto::role::BOOTSTRAP.0.into()),
        ("admin_option", membership.is_admin.into()),
    ]
}

/// Rows of the views about roles in `information_schema`: the roles that the current one acts as.
pub(super) fn information(catalog: &StatementCatalog, view: &str) -> Option<Vec<NamedRow>> {
    let roles = all(catalog);
    let acting = roles.iter().filter(|role| catalog.actor.acts_as(role.id));
    Some(match view {
        "enabled_roles" => acting.map(|role| vec![("role_name", role.name.as_str().into())]).collect(),
        "applicable_roles" | "administrable_role_authorizations" => {
            let is_listed = |membership: &&RoleMembership| view == "applicable_roles" || membership.is_admin;
            let row = |role: &Role, membership: &RoleMembership| {
                vec![
                    ("grantee", role.name.as_str().into()),
                    ("role_name", role_name(&catalog.view, membership.role).into()),
                    ("is_grantable", yes_or_no(membership.is_admin).into()),
                ]
            };
            acting
                .flat_map(|role| role.member_of.iter().filter(is_listed).map(|membership| row(role, membership)))
                .collect()
        }
        _ => return None,
    })
}

/// Grants on an object that concern the current role: grantor, grantee, privilege, and whether it can be granted.
pub(super) fn grants(
    catalog: &StatementCatalog,
    oid: u32,
    class: ObjectClass,
) -> Vec<(String, String, &'static str, bool)> {
    grants_with_column(catalog, oid, class, WHOLE_OBJECT)
}

/// Like [`grants`], and also those on one column.
pub(super) fn grants_with_column(
    catalog: &StatementCatalog,
    oid: u32,
    class: ObjectClass,
    column: ColumnId,
) -> Vec<(String, String, &'static str, bool)> {
    let access = catalog.view.access(oid);
    let name = |role: RoleId| {
        if role == EVERYBODY { "PUBLIC".to_owned() } else { role_name(&catalog.view, role).unwrap_or_default() }
    };
    let own = Grant { grantable: class.all(), ..Grant::new(access.owner, class.all()) };
    let others = access.grants.iter().filter(|grant| [WHOLE_OBJECT, column].contains(&grant.column));
    let concerns =
        |role: RoleId| role == EVERYBODY || catalog.actor.acts_as(role) || catalog.actor.acts_as(access.owner);
    let of_role = |grant: Grant| {
        let (grantor, grantee) = (grantor_name(&catalog.view, &access, &grant), name(grant.grantee));
        grant.privileges.names().map(move |privilege| {
            let is_grantable = Privileges::named(privilege).is_some_and(|one| grant.grantable.has(one));
            (grantor.clone(), grantee.clone(), privilege, is_grantable)
        })
    };
    std::iter::once(own).chain(others.copied()).filter(|grant| concerns(grant.grantee)).flat_map(of_role).collect()
}

/// Name of the role that owns an object.
pub(super) fn owner_name(catalog: &StatementCatalog, object: u32) -> String {
    let access: Arc<ObjectAcl> = catalog.view.access(object);
    role_name(&catalog.view, access.owner).unwrap_or_default()
}
