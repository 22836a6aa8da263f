//! The catalog of a standby (R56). Definitions are those of the source, with their OIDs. Chunks and their placement
//! are the standby's own.

use std::collections::BTreeSet;

use meridian_proto::archive::{ReplayPhase, STANDBY_POSITION, STANDBY_STALE_TABLES, StandbyPosition};
use meridian_proto::catalog::{CatalogObject, CatalogObjectKey, Chunk, PastSlots, Table, TableKind};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::job::Job;
use meridian_proto::object::ObjectComment;
use meridian_proto::sqlstate::READ_ONLY_SQL_TRANSACTION;
use meridian_proto::transfer::CatalogReplay;
use meridian_proto::{CatalogVersion, Rejection, TimeRange};

use super::{Catalog, CommandOutcome, chunk_cell, name_of};

impl Catalog {
    pub(super) fn expect_setting(&self, name: &str, value: Option<&str>) -> CommandOutcome {
        if self.setting(name) == value {
            Ok(CommandReply::Done)
        } else {
            Err(Rejection::Conflict(format!("{name} has changed")))
        }
    }

    pub(super) fn is_standby(&self) -> bool {
        self.setting(STANDBY_POSITION).is_some()
    }

    pub(super) fn lacks_replayed_rows(&self) -> bool {
        let position = self.setting(STANDBY_POSITION).and_then(StandbyPosition::parse);
        position.is_some_and(|position| position.phase == ReplayPhase::Rows)
            || self.setting(STANDBY_STALE_TABLES).is_some()
    }

    /// Sessions reject most writes themselves. This also stops those that began before the cluster became a standby.
    pub(super) fn check_standby_takes(&self, command: &MetaCommand) -> Result<(), Rejection> {
        let is_ddl = matches!(
            command,
            MetaCommand::CreateTable(_)
                | MetaCommand::CreateObject { .. }
                | MetaCommand::CreateRole(_)
                | MetaCommand::EditRole(_)
                | MetaCommand::EditDatabase(_)
                | MetaCommand::CreateJob(_)
                | MetaCommand::DropJob { .. }
                | MetaCommand::AlterTable { .. }
                | MetaCommand::ChooseSlots { .. }
                | MetaCommand::DropTable { .. }
                | MetaCommand::AlterObject(_)
                | MetaCommand::DropObject { .. }
                | MetaCommand::SetRefreshState { .. }
                | MetaCommand::AdvanceSequence { count: 1.., .. }
                | MetaCommand::CreateDatabase { .. }
        );
        if is_ddl && self.is_standby() {
            return Err(Rejection::catalog(READ_ONLY_SQL_TRANSACTION, "cannot change the catalog during recovery"));
        }
        Ok(())
    }

    pub(super) fn replay(&mut self, version: CatalogVersion, replay: CatalogReplay) -> CommandOutcome {
        let before = self.clone();
        self.try_replay(version, replay).inspect_err(|_| *self = before)
    }

    fn try_replay(&mut self, version: CatalogVersion, replay: CatalogReplay) -> CommandOutcome {
        let CatalogReplay { floors, removed, mut changed } = replay;
        let is_table = |object: &CatalogObject| matches!(object, CatalogObject::Table(_));
        let needs_validation = !removed.is_empty() || changed.iter().any(is_table);
        self.raise_floors(floors)?;
        self.free_oids_of(&changed);
        removed.into_iter().try_for_each(|key| self.remove_replayed(key))?;
        // Chunks need their tables.
        changed.sort_by_key(|object| !is_table(object));
        changed.into_iter().try_for_each(|object| self.put_replayed(version, object))?;
        if needs_validation {
            self.validate().map_err(Rejection::Protocol)?;
        }
        Ok(CommandReply::Done)
    }

    /// The source may give an object the OID that one of the standby's chunks has.
    fn free_oids_of(&mut self, objects: &[CatalogObject]) {
        let mut oids = BTreeSet::new();
        for object in objects {
            match object {
                CatalogObject::Table(table) => {
                    oids.extend(table.part_oids().chain([table.id.0]));
                }
                CatalogObject::Object(object) if !self.objects.contains_key(&object.oid) => oids.extend([object.oid]),
                _ => {}
            }
        }
        if oids.is_empty() {
            return;
        }
        let colliding: Vec<_> = self.chunks.values().filter(|chunk| oids.contains(&chunk.oid)).cloned().collect();
        for chunk in colliding {
            let oid = self.next_oid();
            self.put_chunk(Chunk { oid, ..Chunk::clone(&chunk) });
        }
    }

    /// Nothing cascades: the step names each object that went, and a sequence may have outlived its table.
    fn remove_replayed(&mut self, key: CatalogObjectKey) -> Result<(), Rejection> {
        match key.clone() {
            CatalogObjectKey::Table(id) => {
                self.drop_chunks_of(id);
                if let Some(table) = self.tables.remove(&id) {
                    self.names.remove(&name_of(&table));
                    self.drop_groups_if_unused(&table);
                }
            }
            CatalogObjectKey::Chunk(id) => {
                if let Some(table) = self.chunks.get(&id).map(|chunk| chunk.table) {
                    self.drop_chunks(table, &[id])?;
                }
            }
            CatalogObjectKey::Setting(name) => drop(self.set_setting(name, None)?),
            CatalogObjectKey::Object(oid) => self.remove_object(oid),
            CatalogObjectKey::Role(id) => drop(self.roles.remove(&id)),
            CatalogObjectKey::Access(oid) => self.forget_access(oid),
            CatalogObjectKey::Job(id) => self.remove_job(id),
            CatalogObjectKey::Comment(object, column) => {
                self.put_comment(ObjectComment { object, column, text: String::new() })
            }
            CatalogObjectKey::Database(id) => drop(self.databases.remove(&id)),
            other => return Err(Rejection::Protocol(format!("{other:?} cannot be replayed"))),
        }
        self.changed.insert(key);
        Ok(())
    }

    fn put_replayed(&mut self, version: CatalogVersion, object: CatalogObject) -> Result<(), Rejection> {
        match object {
            CatalogObject::Table(table) => self.put_replayed_table(version, table),
            CatalogObject::Chunk(chunk) => drop(self.allocate_chunks(&[chunk_cell(&chunk)], true, chunk.created)?),
            CatalogObject::Setting(setting) => drop(self.set_setting(setting.name, Some(setting.value))?),
            CatalogObject::Object(object) => self.put_object(object),
            CatalogObject::Role(role) => self.put_role(role),
            CatalogObject::Access(access) => self.put_access(access),
            CatalogObject::Job(job) => {
                let history = self.jobs.get(&job.id).map(|own| own.history.clone()).unwrap_or_default();
                self.put_job(Job { history, ..job });
            }
            CatalogObject::Comment(comment) => self.put_comment(comment),
            CatalogObject::Database(database) => self.put_database(database),
            other => return Err(Rejection::Protocol(format!("{:?} cannot be replayed", other.key()))),
        }
        Ok(())
    }

    fn put_replayed_table(&mut self, version: CatalogVersion, mut table: Table) {
        let own = self.tables.get(&table.id).cloned();
        table.created = own.as_ref().map_or(version, |own| own.created);
        if let Some(own) = &own {
            table.schema.version.0 = own.schema.version.0 + 1;
            table.last_column = table.last_column.max(own.last_column);
            // Another table of the step may have taken the name already.
            if self.names.get(&name_of(own)) == Some(&own.id) {
                self.names.remove(&name_of(own));
            }
        }
        self.place_replayed(&mut table, own.as_deref());
        self.fit_ranges(&table);
        let placed = table.clone();
        own.iter().for_each(|own| self.keep_groups_of_chunks(&mut table, own));
        self.put_table(table);
        self.drop_groups_if_unused(&placed);
        own.iter().for_each(|own| self.drop_groups_if_unused(own));
    }

    /// Gives a table groups of this cluster. Its present group stays unless the slots have changed.
    fn place_replayed(&mut self, table: &mut Table, own: Option<&Table>) {
        let own = own.filter(|own| own.hypertable().is_some() == table.hypertable().is_some());
        let nodes = u16::try_from(self.data_nodes().count()).unwrap_or(u16::MAX).max(1);
        table.replication_factor = own.map_or(table.replication_factor.min(nodes), |own| own.replication_factor);
        table.in_sync_min = table.in_sync_min.min(table.hypertable().map_or(nodes, |_| table.replication_factor));
        let space = |table: &Table| {
            let hypertable = table.hypertable()?;
            Some((hypertable.space.clone(), hypertable.chosen.hidden_key.as_ref().map(|key| key.slots)))
        };
        table.group = match (own.filter(|own| space(own) == space(table)), table.hypertable()) {
            (Some(own), _) => own.group,
            (None, Some(hypertable)) => self.hypertable_group(table, hypertable, table.replication_factor, &[]),
            (None, None) => self.create_plain_group(table.id),
        };
        self.regroup_past(table);
    }

    /// A chunk's group decides its shard, so existing chunks keep their groups (R41).
    fn keep_groups_of_chunks(&self, table: &mut Table, own: &Table) {
        for chunk in self.chunks_of(table.id) {
            let (start, group) = (chunk.range.start, own.group_at(chunk.range.start));
            if table.group_at(start) == group {
                continue;
            }
            let hidden_key = table.hidden_key_at(start).cloned();
            let kept = PastSlots { range: chunk.range, group, cells: table.space_cells_at(start), hidden_key };
            let TableKind::Hypertable(hypertable) = &mut table.kind else { return };
            let sides =
                [TimeRange { end: start, ..TimeRange::ALL }, TimeRange { start: chunk.range.end, ..TimeRange::ALL }];
            let around =
                |past: &PastSlots| sides.map(|side| PastSlots { range: past.range.within(side), ..past.clone() });
            let others = hypertable.past_slots.iter().flat_map(around).filter(|past| past.range.start < past.range.end);
            hypertable.past_slots = others.chain([kept]).collect();
            hypertable.past_slots.sort_by_key(|past| past.range.start);
        }
    }
}
