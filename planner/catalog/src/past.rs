//! Checks the reads of a transaction `AS OF SYSTEM TIME` (R33). The catalog has only today's definitions, so they must
//! fit the rows of that time. The past has deleted rows, so only a table's owner sees it.

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, SNAPSHOT_TOO_OLD};

use crate::actor::EffectiveRole;
use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    pub(crate) fn check_past_table(&self, table: &Table) -> Result<(), SqlError> {
        let Some(past) = &self.overlay.past else { return Ok(()) };
        // The owners of views and of SECURITY DEFINER routines lend their privileges for today's rows only.
        let access = self.view.access(table.id.0);
        let owns = |role: &&String| {
            EffectiveRole::find(&self.view, role).is_some_and(|role| role.is_superuser || role.owns(&access))
        };
        if ![&past.began_as, &past.runs_as].iter().all(owns) {
            let message = format!("must be owner of table {} to read it AS OF SYSTEM TIME", table.name);
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message));
        }
        if pending_ddl_of(&table.namespace).is_some() {
            let message = format!("temporary table \"{}\" cannot be read AS OF SYSTEM TIME", table.name);
            return Err(SqlError::new(SNAPSHOT_TOO_OLD, message));
        }
        if self.is_altered(table.id.0) {
            let message =
                format!("table \"{}\" was created or altered, or has lost chunks, since that time", table.name);
            return Err(SqlError::new(SNAPSHOT_TOO_OLD, message)
                .with_hint("Choose a later time, or get the table from a backup with restore_table()."));
        }
        table
            .schema
            .columns
            .iter()
            .flat_map(|column| self.types_within(column))
            .try_for_each(|object| self.check_past_object(&object))
    }

    pub(crate) fn check_past_object(&self, object: &SchemaObject) -> Result<(), SqlError> {
        let hint = "Choose a later time, or query the tables themselves.";
        let (kind, what, hint) = match &object.kind {
            _ if !self.is_altered(object.oid) => return Ok(()),
            ObjectKind::View(_) if object.continuous().is_some_and(|aggregate| aggregate.is_real_time) => {
                ("continuous aggregate", "created, altered or refreshed", hint)
            }
            ObjectKind::View(_) => ("view", "created or altered", hint),
            ObjectKind::Routine(_) => ("routine", "created or altered", hint),
            ObjectKind::Enum(_) | ObjectKind::Composite(_) => {
                ("type", "altered", "Choose a later time, or get the table from a backup with restore_table().")
            }
            ObjectKind::Domain(_)
            | ObjectKind::Collation(_)
            | ObjectKind::Sequence(_)
            | ObjectKind::Schema
            | ObjectKind::Trigger(_) => {
                return Ok(());
            }
        };
        let message = format!("{kind} \"{}\" was {what} since that time", object.name);
        Err(SqlError::new(SNAPSHOT_TOO_OLD, message).with_hint(hint))
    }

    pub(crate) fn check_past_routine(&self, oid: u32) -> Result<(), SqlError> {
        if !self.is_altered(oid) {
            return Ok(());
        }
        self.view.objects().filter(|object| object.oid == oid).try_for_each(|object| self.check_past_object(object))
    }

    fn is_altered(&self, oid: u32) -> bool {
        let unaltered = self.overlay.past.as_ref().and_then(|past| past.unaltered.as_ref());
        unaltered.is_some_and(|(_, oids)| oids.binary_search(&oid).is_err())
    }
}
