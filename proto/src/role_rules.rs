//! The rules for the roles of a cluster. A statement checks them against its transaction's roles, and the catalog
//! checks them again at the commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ids::RoleId;
use crate::rejection::Rejection;
use crate::role::{PREDEFINED, Role};
use crate::sqlstate::{
    DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_OBJECT, INVALID_GRANT_OPERATION, RESERVED_NAME, SYNTAX_ERROR,
    UNDEFINED_OBJECT,
};

/// Checks a new or changed role against the present ones, which include the bootstrap role.
pub fn check_role(role: &Role, present: &[Arc<Role>]) -> Result<(), Rejection> {
    let keeps_name = present.iter().any(|was| was.id == role.id && was.name == role.name);
    if !keeps_name {
        check_name(&role.name, present)?;
    }

    for membership in &role.member_of {
        check_group(role, membership.role, present)?;
    }
    Ok(())
}

/// The rejection of a drop while a role owns something or has a privilege.
#[must_use]
pub fn has_dependents(name: &str) -> Rejection {
    Rejection::Catalog {
        sqlstate: DEPENDENT_OBJECTS_STILL_EXIST.to_owned(),
        message: format!("role \"{name}\" cannot be dropped because some objects depend on it"),
        hint: Some("Use REASSIGN OWNED BY and DROP OWNED BY first.".to_owned()),
    }
}

/// The rejection of a drop of the bootstrap role or a predefined one.
#[must_use]
pub fn is_required(name: &str) -> Rejection {
    let message = format!("cannot drop role {name} because it is required by the database system");
    Rejection::catalog(DEPENDENT_OBJECTS_STILL_EXIST, message)
}

/// A role without its membership in a dropped one, and without default privileges for it. `None` if it had neither.
#[must_use]
pub fn without_dropped(role: &Role, dropped: RoleId) -> Option<Role> {
    let is_member = role.member_of.iter().any(|membership| membership.role == dropped);
    let has_defaults = role.defaults.iter().any(|default| default.grant.grantee == dropped);
    if !is_member && !has_defaults {
        return None;
    }

    let mut role = role.clone();
    role.member_of.retain(|membership| membership.role != dropped);
    role.defaults.retain(|default| default.grant.grantee != dropped);
    Some(role)
}

fn check_name(name: &str, present: &[Arc<Role>]) -> Result<(), Rejection> {
    if name.is_empty() {
        return Err(Rejection::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
    }
    if name.starts_with("pg_") || ["public", "none"].contains(&name) {
        return Err(Rejection::catalog(RESERVED_NAME, format!("role name \"{name}\" is reserved")));
    }
    if present.iter().any(|other| other.name == name) {
        return Err(Rejection::catalog(DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
    }
    Ok(())
}

/// A group must exist, and no role may be a member of itself.
fn check_group(role: &Role, group: RoleId, present: &[Arc<Role>]) -> Result<(), Rejection> {
    if PREDEFINED.iter().any(|(id, _)| *id == group) {
        return Ok(());
    }
    let Some(group) = present.iter().find(|other| other.id == group) else {
        return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("role {group} does not exist")));
    };

    if is_member(group.id, role.id, present) {
        let message = format!("role \"{}\" is a member of role \"{}\"", role.name, group.name);
        return Err(Rejection::catalog(INVALID_GRANT_OPERATION, message));
    }
    Ok(())
}

/// Whether `role` is `group`, or a member of it by any way. A transaction's own memberships may form a circle with
/// concurrent ones, so no role is visited twice.
fn is_member(role: RoleId, group: RoleId, present: &[Arc<Role>]) -> bool {
    let mut visited = BTreeSet::new();
    let mut open = vec![role];
    while let Some(next) = open.pop() {
        if visited.insert(next) {
            let memberships = present.iter().filter(|role| role.id == next).flat_map(|role| &role.member_of);
            open.extend(memberships.map(|membership| membership.role));
        }
    }
    visited.contains(&group)
}
