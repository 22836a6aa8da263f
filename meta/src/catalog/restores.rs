//! Restores that are interrupted and resumed (R51), and the definitions of a database that is restored beside others.

use meridian_proto::catalog::{CatalogObject, Table};
use meridian_proto::job::Job;
use meridian_proto::pending_ddl::{PendingDdlEntry, pending_ddl_of, private_namespace};
use meridian_proto::role::{BOOTSTRAP, EVERYBODY, Role};
use meridian_proto::transfer::{BackupTransfer, TransferKind};
use meridian_proto::{ChunkId, JobId, Rejection, RoleId};

use super::{Catalog, name_of};

impl Catalog {
    /// Closes pending DDL, unless it holds tables that a later restore can take over.
    pub(super) fn close_or_interrupt(&mut self, mut pending_ddl: PendingDdlEntry) {
        let resumable = pending_ddl.transfer.as_mut().filter(|transfer| transfer.resumption.is_some());
        match resumable.filter(|_| self.private_tables(pending_ddl.oid).next().is_some()) {
            Some(transfer) => {
                transfer.kind = TransferKind::Interrupted;
                self.put_pending_ddl(pending_ddl);
            }
            None => self.close_pending_ddl(&pending_ddl),
        }
    }

    /// Moves the tables of an equal interrupted restore into the pending DDL `own`. The restore of a whole cluster
    /// discards all others, since it needs their OIDs.
    pub(super) fn resume_restore(&mut self, own: u32, transfer: &BackupTransfer) {
        let interrupted = self.pending_ddls.values().filter(|pending_ddl| pending_ddl.is_interrupted_restore());
        for pending_ddl in interrupted.cloned().collect::<Vec<_>>() {
            if pending_ddl.transfer.as_ref().is_some_and(|earlier| earlier.resumption == transfer.resumption) {
                for table in self.private_tables(pending_ddl.oid).cloned().collect::<Vec<_>>() {
                    self.names.remove(&name_of(&table));
                    self.put_table(Table { namespace: private_namespace(own), ..Table::clone(&table) });
                }
            } else if transfer.kind != TransferKind::Restore {
                continue;
            }
            self.close_pending_ddl(&pending_ddl);
        }
    }

    /// Whether the pending DDL has this table from an interrupted restore. A table that differs is removed.
    pub(super) fn keep_resumed_table(&mut self, pending_ddl: u32, wanted: &Table) -> bool {
        let resumed = self.tables.get(&wanted.id).filter(|table| pending_ddl_of(&table.namespace) == Some(pending_ddl));
        let Some(resumed) = resumed else { return false };
        let is_equal = resumed.schema == wanted.schema
            && resumed.row_security == wanted.row_security
            && resumed.replication_factor == wanted.replication_factor;
        if !is_equal {
            self.remove_table(wanted.id);
        }
        is_equal
    }

    pub(super) fn drop_restored_chunks(&mut self, pending_ddl: u32, chunks: &[ChunkId]) -> Result<(), Rejection> {
        for id in chunks {
            let table = self.chunks.get(id).map(|chunk| chunk.table);
            if let Some(table) =
                table.filter(|table| pending_ddl_of(&self.tables[table].namespace) == Some(pending_ddl))
            {
                self.drop_chunks(table, &[*id])?;
            }
        }
        Ok(())
    }

    /// Creates a part of a restored database. Jobs get new ids, and a role only brings its default privileges there.
    pub(super) fn publish_in_database(&mut self, part: CatalogObject) -> Result<(), Rejection> {
        match part {
            CatalogObject::Database(database) => {
                self.check_database_name(&database.name)?;
                self.store_initial_databases();
                self.put_database(database);
            }
            CatalogObject::Job(job) => {
                job.action.iter().try_for_each(|action| self.check_restored_role(action.owner))?;
                self.counters.job += 1;
                self.put_job(Job { id: JobId(self.counters.job), ..job });
            }
            CatalogObject::Role(restored) => {
                let role = self.roles.get(&restored.id).map(|role| Role::clone(role));
                let mut role =
                    role.or_else(|| (restored.id == BOOTSTRAP).then(Role::bootstrap)).ok_or_else(dropped_role)?;
                role.defaults.extend(restored.defaults);
                role.revision += 1;
                self.put_role(role);
            }
            CatalogObject::Access(access) => {
                self.check_restored_role(access.owner)?;
                access.grants.iter().try_for_each(|grant| self.check_restored_role(grant.grantee))?;
                self.put_access(access);
            }
            CatalogObject::Object(object) => self.put_object(object),
            CatalogObject::Comment(comment) => self.put_comment(comment),
            CatalogObject::Setting(setting) => drop(self.set_setting(setting.name, Some(setting.value))?),
            other => return Err(Rejection::Protocol(format!("{:?} cannot be restored", other.key()))),
        }
        Ok(())
    }

    fn check_restored_role(&self, role: RoleId) -> Result<(), Rejection> {
        if role == EVERYBODY || self.has_role(role) { Ok(()) } else { Err(dropped_role()) }
    }
}

fn dropped_role() -> Rejection {
    Rejection::Conflict("a role of the database was dropped during its restore".to_owned())
}
