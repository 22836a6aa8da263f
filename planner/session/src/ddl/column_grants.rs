//! GRANT and REVOKE on single columns, and the grants of a column that is dropped or replaced.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::role::{AccessChange, Grant, ObjectAcl, Privileges, WHOLE_OBJECT};
use meridian_proto::sqlstate::{DEPENDENT_OBJECTS_STILL_EXIST, INVALID_GRANT_OPERATION, UNDEFINED_COLUMN};
use meridian_proto::{ColumnId, RoleId};

use super::DdlExecutor;
use super::create_table::relation_name;

impl DdlExecutor<'_> {
    /// Takes all grants from a column, and gives them to its successor if it has one.
    pub(super) fn move_column_grants(
        &mut self,
        table: &Table,
        column: ColumnId,
        successor: Option<ColumnId>,
    ) -> Result<(), SqlError> {
        let access = self.session.current_catalog().view.access(table.id.0);
        for grant in access.grants.iter().copied().filter(|grant| grant.column == column) {
            let given = successor.map(|column| AccessChange::Grant(Grant { column, ..grant }));
            for change in [AccessChange::Revoke { grant, options_only: false }].into_iter().chain(given) {
                let object = relation_name(&table.namespace, &table.name);
                self.session.queue_ddl(MetaCommand::ChangeAccess { object, change })?;
            }
        }
        Ok(())
    }
}

/// The columns that a statement names, by their ids. `shown` is the name of the relation.
pub(super) fn find_granted_columns(
    named: &[(String, Privileges)],
    relation: u32,
    shown: &str,
    catalog: &StatementCatalog,
) -> Result<Vec<(ColumnId, Privileges)>, SqlError> {
    let mut found = Vec::new();
    for (name, privileges) in named {
        let columns = catalog.grantable_columns(relation);
        if columns.is_empty() {
            return Err(SqlError::new(INVALID_GRANT_OPERATION, "column privileges are only valid for relations"));
        }
        let Some((_, id)) = columns.into_iter().find(|(known, _)| known == name) else {
            let message = format!("column \"{name}\" of relation \"{shown}\" does not exist");
            return Err(SqlError::new(UNDEFINED_COLUMN, message));
        };
        found.push((id, *privileges));
    }
    Ok(found)
}

/// Adds a REVOKE for each grant on a column whose grantor loses the option by these changes.
///
/// # Errors
/// 2BP01 if there is such a grant, and no CASCADE.
pub(super) fn with_dependent_revokes(
    before: &ObjectAcl,
    mut changes: Vec<AccessChange>,
    cascade: bool,
) -> Result<Vec<AccessChange>, SqlError> {
    let mut after = before.clone();
    for change in &changes {
        after.change(*change);
    }

    for (grant, backed) in after.grants.iter().zip(keep_backed(&before.grants, &after.grants)) {
        let privileges = grant.privileges.without(backed.privileges);
        if privileges.is_empty() {
            continue;
        }
        if !cascade {
            return Err(SqlError::new(DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                .with_hint("Use CASCADE to revoke them too."));
        }
        changes.push(AccessChange::Revoke { grant: Grant { privileges, ..*grant }, options_only: false });
    }
    Ok(changes)
}

/// Each grant of `after`, without the privileges whose option its grantor had on the column `before`, and has lost.
/// The search starts from the owner's grants, so that a circle of grants does not back itself.
fn keep_backed(before: &[Grant], after: &[Grant]) -> Vec<Grant> {
    let mut backed = Vec::new();
    loop {
        let reduce = |grant: &Grant| {
            let Some(grantor) = grant.grantor else { return *grant };
            let kept = options_of(&backed, grantor, grant.column).with(options_of(after, grantor, WHOLE_OBJECT));
            let lost = options_of(before, grantor, grant.column).without(kept);
            Grant { privileges: grant.privileges.without(lost), grantable: grant.grantable.without(lost), ..*grant }
        };

        let wider: Vec<Grant> = after.iter().map(reduce).collect();
        if wider == backed {
            return backed;
        }
        backed = wider;
    }
}

fn options_of(grants: &[Grant], role: RoleId, column: ColumnId) -> Privileges {
    let own = grants.iter().filter(|grant| grant.grantee == role && grant.column == column);
    own.fold(Privileges::NONE, |all, grant| all.with(grant.grantable))
}
