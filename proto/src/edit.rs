//! Edits of roles and of their settings in a database. An edit waits for its transaction's commit, so it replaces only
//! the parts that it has changed, and concurrent edits of other parts stay.

use crate::database::Database;
use crate::role::Role;

/// An object as a statement found it, and as the statement left it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogEdit<T> {
    pub before: T,
    pub after: T,
}

/// Whether an edit and a concurrent one have given one part different values. That part keeps its present value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    Merged,
    Conflict,
}

impl CatalogEdit<Role> {
    pub fn merge_into(&self, role: &mut Role) -> MergeOutcome {
        // All fields are named, so that a new one cannot be left out unawares.
        let Role {
            id: _,
            revision: _,
            name,
            is_superuser,
            inherits,
            creates_roles,
            creates_databases,
            bypasses_row_security,
            can_login,
            connections_max,
            verifier,
            valid_until,
            member_of,
            settings,
            defaults,
        } = role;
        let Self { before, after } = self;
        // The editor's right to the role was checked while the role was no superuser.
        let was_promoted = *is_superuser && !before.is_superuser && !after.is_superuser;

        let outcomes = [
            merge(name, &before.name, &after.name),
            merge(is_superuser, &before.is_superuser, &after.is_superuser),
            merge(inherits, &before.inherits, &after.inherits),
            merge(creates_roles, &before.creates_roles, &after.creates_roles),
            merge(creates_databases, &before.creates_databases, &after.creates_databases),
            merge(bypasses_row_security, &before.bypasses_row_security, &after.bypasses_row_security),
            merge(can_login, &before.can_login, &after.can_login),
            merge(connections_max, &before.connections_max, &after.connections_max),
            merge(verifier, &before.verifier, &after.verifier),
            merge(valid_until, &before.valid_until, &after.valid_until),
            merge_entries(member_of, &before.member_of, &after.member_of, |membership| membership.role),
            merge_entries(settings, &before.settings, &after.settings, |(name, _)| name.clone()),
            merge_entries(defaults, &before.defaults, &after.defaults, |default| {
                (default.database, default.namespace.clone(), default.class, default.grant.grantee)
            }),
        ];
        if was_promoted || outcomes.contains(&MergeOutcome::Conflict) {
            return MergeOutcome::Conflict;
        }
        MergeOutcome::Merged
    }
}

impl CatalogEdit<Database> {
    /// Only the settings of a database change within a transaction.
    pub fn merge_into(&self, database: &mut Database) -> MergeOutcome {
        let Self { before, after } = self;
        merge_entries(&mut database.settings, &before.settings, &after.settings, |setting| {
            (setting.role, setting.name.clone())
        })
    }
}

fn merge<T: Clone + PartialEq>(present: &mut T, before: &T, after: &T) -> MergeOutcome {
    if before == after || present == after {
        return MergeOutcome::Merged;
    }
    if present != before {
        return MergeOutcome::Conflict;
    }

    present.clone_from(after);
    MergeOutcome::Merged
}

/// Merges lists with at most one entry for each key.
fn merge_entries<T: Clone + PartialEq, K: PartialEq>(
    present: &mut Vec<T>,
    before: &[T],
    after: &[T],
    key_of: impl Fn(&T) -> K,
) -> MergeOutcome {
    let mut outcome = MergeOutcome::Merged;
    for key in before.iter().chain(after).map(&key_of) {
        let position_in = |entries: &[T]| entries.iter().position(|entry| key_of(entry) == key);
        let entry_in = |entries: &[T]| position_in(entries).map(|position| entries[position].clone());

        let mut entry = entry_in(present);
        if merge(&mut entry, &entry_in(before), &entry_in(after)) == MergeOutcome::Conflict {
            outcome = MergeOutcome::Conflict;
        }
        match (position_in(present), entry) {
            (Some(position), Some(entry)) => present[position] = entry,
            (Some(position), None) => drop(present.remove(position)),
            (None, entry) => present.extend(entry),
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::RoleId;
    use crate::role::RoleMembership;

    fn member_of(groups: &[(u32, bool)]) -> Role {
        let membership = |(id, is_admin): &(u32, bool)| RoleMembership { role: RoleId(*id), is_admin: *is_admin };
        Role { member_of: groups.iter().map(membership).collect(), ..Role::default() }
    }

    #[test]
    fn concurrent_changes_of_other_parts_stay() {
        let edit =
            CatalogEdit { before: member_of(&[(1, false), (2, false)]), after: member_of(&[(2, false), (3, false)]) };
        let mut role = Role { can_login: true, ..member_of(&[(1, false), (4, false)]) };

        assert_eq!(edit.merge_into(&mut role), MergeOutcome::Merged);
        assert_eq!(role, Role { can_login: true, ..member_of(&[(4, false), (3, false)]) });
    }

    #[test]
    fn a_revoked_membership_does_not_come_back() {
        let edit = CatalogEdit { before: member_of(&[(1, true)]), after: member_of(&[(1, false)]) };
        let mut role = member_of(&[]);

        assert_eq!(edit.merge_into(&mut role), MergeOutcome::Conflict);
        assert_eq!(role, member_of(&[]));
    }

    #[test]
    fn an_edit_does_not_reach_a_role_that_has_become_a_superuser() {
        let edit = CatalogEdit { before: Role::default(), after: Role { can_login: true, ..Role::default() } };
        let mut role = Role { is_superuser: true, ..Role::default() };

        assert_eq!(edit.merge_into(&mut role), MergeOutcome::Conflict);
    }
}
