//! Backups and restores while they run (R34). A restore builds its tables in the private schema of its pending DDL.
//! They appear in one entry, or are dropped with it.

use std::sync::Arc;

use meridian_proto::catalog::{CatalogObject, CatalogObjectKey, Chunk, ChunkCell, Table, TableKind};
use meridian_proto::command::CommandReply;
use meridian_proto::pending_ddl::{PendingDdlEntry, pending_ddl_of, private_namespace};
use meridian_proto::role::BOOTSTRAP;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, INVALID_SCHEMA_NAME, OBJECT_IN_USE, OBJECT_NOT_IN_PREREQUISITE_STATE};
use meridian_proto::transfer::{BackupTransfer, CounterFloors, LAST_BACKUP, LAST_RESTORE, TransferKind, TransferStep};
use meridian_proto::{CatalogVersion, ChunkId, FIRST_OID, Rejection, TimeUs, Ts};

use super::{Catalog, CommandOutcome, name_of};

/// The setting with the last number that a backup was given.
const LAST_NUMBER: &str = "backup.number";
/// The setting with the greatest timestamp of a restored row.
const ORACLE_FLOOR: &str = "oracle.floor";

impl Catalog {
    /// The caller takes back a step that fails.
    pub(super) fn step_transfer(
        &mut self,
        version: CatalogVersion,
        pending_ddl: PendingDdlEntry,
        step: TransferStep,
    ) -> CommandOutcome {
        let Some(mut transfer) = pending_ddl.transfer.clone() else {
            let TransferStep::Begin(transfer, floors) = step else { return Err(out_of_order()) };
            return self.begin_transfer(pending_ddl, transfer, floors);
        };
        match (step, transfer.kind.writes()) {
            (TransferStep::Discard, false) => {
                self.close_pending_ddl(&pending_ddl);
                return Ok(CommandReply::Done);
            }
            _ if pending_ddl.is_interrupted_restore() => {
                return Err(Rejection::Aborted("the restore was interrupted".to_owned()));
            }
            (TransferStep::DropChunks(chunks), false) => self.drop_restored_chunks(pending_ddl.oid, &chunks)?,
            (TransferStep::EndResumption, false) => transfer.resumption = None,
            (TransferStep::Report(progress), _) => transfer.progress = progress,
            (TransferStep::KeepDropped(keeps), true) => {
                transfer.forgettable = keeps.then(|| self.dropping.keys().copied().collect());
            }
            (TransferStep::Complete(at), true) => {
                return self.set_setting(LAST_BACKUP.to_owned(), Some(at.0.to_string()));
            }
            (TransferStep::AddTables(tables), false) => {
                for table in tables {
                    self.add_table(version, pending_ddl.oid, transfer.kind, table)?;
                }
            }
            (TransferStep::AddChunks(cells), false) => return self.add_chunks(pending_ddl.oid, &cells),
            (TransferStep::Publish(objects), false) => return self.publish(&pending_ddl, transfer.kind, objects),
            (TransferStep::ReplaceChunks(pairs), false) => return self.replace_chunks(pending_ddl.oid, &pairs),
            _ => return Err(out_of_order()),
        }
        self.put_pending_ddl(PendingDdlEntry { transfer: Some(transfer), ..pending_ddl });
        Ok(CommandReply::Done)
    }

    /// Timestamps up to this one may not be given out any more, since restored rows have them.
    #[must_use]
    pub fn oracle_floor(&self) -> Ts {
        Ts(self.number_in(ORACLE_FLOOR))
    }

    /// Whether a backup may still capture this dropped chunk.
    pub(super) fn is_kept_for_backup(&self, chunk: ChunkId) -> bool {
        self.transfers()
            .filter_map(|transfer| transfer.forgettable.as_ref())
            .any(|chunks| chunks.binary_search(&chunk).is_err())
    }

    /// Whether the table's chunks are being loaded. A second replica would be an empty one.
    pub(crate) fn is_being_restored(&self, table: &Table) -> bool {
        pending_ddl_of(&table.namespace)
            .and_then(|oid| self.pending_ddls.get(&oid))
            .is_some_and(|ddl| ddl.transfer.is_some())
    }

    fn transfers(&self) -> impl Iterator<Item = &BackupTransfer> {
        self.pending_ddls.values().filter_map(|pending_ddl| pending_ddl.transfer.as_ref())
    }

    fn number_in(&self, setting: &str) -> u64 {
        self.setting(setting).and_then(|number| number.parse().ok()).unwrap_or(0)
    }

    fn begin_transfer(
        &mut self,
        pending_ddl: PendingDdlEntry,
        mut transfer: BackupTransfer,
        floors: CounterFloors,
    ) -> CommandOutcome {
        let excludes = |kind: TransferKind| kind == TransferKind::Restore || (kind.writes() && transfer.kind.writes());
        if let Some(other) = self.transfers().find(|other| excludes(other.kind)) {
            let message = format!("the {} of \"{}\" is running", other.kind.name(), other.name);
            return Err(Rejection::catalog(OBJECT_IN_USE, message));
        }
        self.resume_restore(pending_ddl.oid, &transfer);
        if transfer.kind == TransferKind::Restore {
            self.check_empty(pending_ddl.oid)?;
            // An open transaction may hold OIDs that objects of the backup have.
            if self.pending_ddls.len() > 1 {
                return Err(not_empty("another session is changing it"));
            }
        }
        if transfer.kind.writes() {
            transfer.number = transfer.number.max(self.number_in(LAST_NUMBER)) + 1;
            self.set_setting(LAST_NUMBER.to_owned(), Some(transfer.number.to_string()))?;
        }
        self.raise_floors(floors)?;
        self.put_pending_ddl(PendingDdlEntry { transfer: Some(transfer), ..pending_ddl });
        Ok(CommandReply::Done)
    }

    pub(super) fn raise_floors(&mut self, floors: CounterFloors) -> Result<(), Rejection> {
        let counters = &mut self.counters;
        counters.oid = counters.oid.max(floors.oid);
        counters.hypertable = counters.hypertable.max(floors.hypertable);
        counters.job = counters.job.max(floors.job);
        if floors.timestamp > self.oracle_floor() {
            self.oracle_upto = self.oracle_upto.max(floors.timestamp);
            self.set_setting(ORACLE_FLOOR.to_owned(), Some(floors.timestamp.to_string()))?;
        }
        Ok(())
    }

    fn check_empty(&self, own: u32) -> Result<(), Rejection> {
        let tables = self.tables.values().filter(|table| pending_ddl_of(&table.namespace) != Some(own));
        let tables = tables.map(|table| format!("it has the table \"{}\"", table.name));
        let objects = self.objects.values().map(|object| format!("it has \"{}\"", object.name));
        let roles = self.roles.values().filter(|role| role.id != BOOTSTRAP);
        let roles = roles.map(|role| format!("it has the role \"{}\"", role.name));
        let jobs = self.jobs.keys().map(|job| format!("it has the job {job}"));
        let databases = self.databases.values().filter(|database| database.id.0 >= FIRST_OID);
        let databases = databases.map(|database| format!("it has the database \"{}\"", database.name));
        tables
            .chain(objects)
            .chain(roles)
            .chain(jobs)
            .chain(databases)
            .next()
            .map_or(Ok(()), |reason| Err(not_empty(&reason)))
    }

    fn add_table(
        &mut self,
        version: CatalogVersion,
        pending_ddl: u32,
        kind: TransferKind,
        mut table: Table,
    ) -> Result<(), Rejection> {
        if self.keep_resumed_table(pending_ddl, &table) {
            return Ok(());
        }
        if table.id.0 > self.counters.oid || self.tables.contains_key(&table.id) {
            return Err(Rejection::Protocol(format!("the OID {} is not free", table.id)));
        }
        (table.namespace, table.name) = (private_namespace(pending_ddl), table.id.to_string());
        (table.created, table.constraints) = (version, Vec::new());
        if let TableKind::Hypertable(hypertable) = &mut table.kind
            && hypertable.id == 0
        {
            self.counters.hypertable += 1;
            hypertable.id = self.counters.hypertable;
        }
        if kind == TransferKind::ChunkRestore {
            // A chunk's group decides its shard, so the chunks are loaded in the groups of the table that gets them.
            if table.groups().any(|group| !self.groups.contains_key(&group)) {
                return Err(Rejection::Conflict("a table was placed anew during its restore".to_owned()));
            }
        } else {
            table.group = match table.hypertable() {
                Some(hypertable) => self.hypertable_group(&table, hypertable, table.replication_factor, &[]),
                None => self.create_plain_group(table.id),
            };
            self.regroup_past(&mut table);
        }
        self.put_table(table);
        Ok(())
    }

    fn add_chunks(&mut self, pending_ddl: u32, cells: &[(ChunkCell, Option<TimeUs>)]) -> CommandOutcome {
        let mut added = Vec::with_capacity(cells.len());
        for (cell, created) in cells {
            if self.tables.get(&cell.table).is_none_or(|table| pending_ddl_of(&table.namespace) != Some(pending_ddl)) {
                return Err(out_of_order());
            }
            self.allocate_chunks(&[*cell], true, Some(created.unwrap_or(TimeUs(0))))?;
            let chunk = Chunk::clone(&self.chunks[&self.cells[cell]]);
            added.push(chunk.id);
            self.put_chunk(Chunk {
                in_sync: vec![chunk.primary],
                wanted: vec![chunk.primary],
                created: *created,
                ..chunk
            });
        }
        Ok(CommandReply::Chunks(added))
    }

    fn publish(
        &mut self,
        pending_ddl: &PendingDdlEntry,
        kind: TransferKind,
        objects: Vec<CatalogObject>,
    ) -> CommandOutcome {
        if kind == TransferKind::Restore {
            self.check_empty(pending_ddl.oid)?;
            self.set_setting(LAST_RESTORE.to_owned(), Some(pending_ddl.oid.to_string()))?;
            // The backup has all its databases, or none if its release knew only one.
            self.changed.extend(std::mem::take(&mut self.databases).into_keys().map(CatalogObjectKey::Database));
        }
        let mut tables = Vec::new();
        for object in objects {
            match object {
                CatalogObject::Table(table) => tables.push(table),
                part if kind == TransferKind::DatabaseRestore => self.publish_in_database(part)?,
                CatalogObject::Object(object) if kind == TransferKind::Restore => self.put_object(object),
                CatalogObject::Object(object) => {
                    self.within(object.database, |catalog| catalog.create_object(object, false, false))?;
                }
                CatalogObject::Database(database) if kind == TransferKind::Restore => self.put_database(database),
                CatalogObject::Role(role) => self.put_role(role),
                CatalogObject::Access(access) => self.put_access(access),
                CatalogObject::Comment(comment) => self.put_comment(comment),
                CatalogObject::Job(job) => self.put_job(job),
                CatalogObject::Setting(setting) => drop(self.set_setting(setting.name, Some(setting.value))?),
                other => return Err(Rejection::Protocol(format!("{:?} cannot be restored", other.key()))),
            }
        }
        for table in tables {
            self.within(table.database, |catalog| catalog.publish_table(pending_ddl.oid, table))?;
        }
        // A backup may be damaged in a way that its checksums do not show.
        self.validate().map_err(Rejection::Protocol)?;
        Ok(CommandReply::Done)
    }

    fn publish_table(&mut self, pending_ddl: u32, wanted: Table) -> Result<(), Rejection> {
        let Table { id, namespace, name, constraints, in_sync_min, .. } = wanted;
        let loaded = self.tables.get(&id).filter(|table| pending_ddl_of(&table.namespace) == Some(pending_ddl));
        let loaded = Arc::clone(loaded.ok_or_else(out_of_order)?);
        if !self.has_schema(&namespace) {
            return Err(Rejection::catalog(INVALID_SCHEMA_NAME, format!("schema \"{namespace}\" does not exist")));
        }
        if self.table_id(&namespace, &name).is_some() || self.object_by_name(&namespace, &name).is_some() {
            return Err(Rejection::catalog(DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
        }
        if let Some(chunk) = self.chunks_of(id).find(|chunk| chunk.is_replicated()) {
            return Err(Rejection::Conflict(format!("chunk {} was moved while it was restored", chunk.id)));
        }
        self.names.remove(&name_of(&loaded));
        self.put_table(Table { namespace, name, constraints, in_sync_min, ..Table::clone(&loaded) });
        Ok(())
    }
}

fn not_empty(reason: &str) -> Rejection {
    Rejection::Catalog {
        sqlstate: OBJECT_NOT_IN_PREREQUISITE_STATE.to_owned(),
        message: format!("a restore needs an empty cluster, and {reason}"),
        hint: Some("Start a new cluster, or bring parts back with restore_table or restore_database.".to_owned()),
    }
}

fn out_of_order() -> Rejection {
    Rejection::Protocol("a step that does not fit its transfer".to_owned())
}
