//! Pending DDL of transactions and sessions (R16). The catalog guarantees that nobody else changes its fenced tables,
//! and that its prepared commands can be applied.

use std::sync::Arc;

use meridian_proto::catalog::{CatalogObjectKey, Table};
use meridian_proto::chosen_slots::SlotChoice;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::pending_ddl::{PendingDdlEntry, PendingDdlStep, TableFence, pending_ddl_of};
use meridian_proto::placement::PlacementCommand::{DiscardReplica, HandOver, LoseNodes, Propose, Steer};
use meridian_proto::table_lock::TableLock;
use meridian_proto::{CatalogVersion, ColumnId, NodeId, Rejection, TableId, Ts};

use super::tables::check_columns;
use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn open_pending_ddl(&mut self, node: NodeId) -> CommandOutcome {
        let unknown = || Rejection::Unavailable(format!("node {node} is not in the cluster"));
        let incarnation = self.nodes.get(&node).ok_or_else(unknown)?.incarnation;
        let oid = self.next_oid();
        self.put_pending_ddl(PendingDdlEntry {
            oid,
            database: self.scope,
            node,
            incarnation,
            fences: vec![],
            locks: vec![],
            prepared: vec![],
            intents: None,
            commit: None,
            transfer: None,
        });
        Ok(CommandReply::Oid(oid))
    }

    /// Whether a command might break a promise to pending DDL.
    pub(super) fn concerns_pending_ddl(&self, command: &MetaCommand) -> bool {
        let is_in_doubt = || self.pending_ddls.values().any(|pending_ddl| pending_ddl.in_doubt().is_some());
        match command {
            MetaCommand::PendingDdl { .. } => true,
            MetaCommand::StartNode { .. }
            | MetaCommand::Placement(
                Propose { .. } | DiscardReplica { .. } | LoseNodes { .. } | Steer(_) | HandOver(_),
            )
            | MetaCommand::SetNodeState { .. }
            | MetaCommand::ExtendOracle { .. }
            | MetaCommand::ChooseSeries { .. }
            | MetaCommand::AdvanceSequence { .. } => false,
            // The owner of a fence may load sparse rows. Both commands concern only periods without chunks.
            MetaCommand::AllocateChunks { .. } | MetaCommand::ChooseSlots { choice: SlotChoice::KeepWhole(_), .. } => {
                is_in_doubt()
            }
            _ => is_in_doubt() || self.pending_ddls.values().any(|pending_ddl| !pending_ddl.fences.is_empty()),
        }
    }

    /// Applies a command, and takes it back if it fails or breaks a promise.
    pub(super) fn apply_guarded(&mut self, version: CatalogVersion, command: MetaCommand) -> CommandOutcome {
        let before = self.clone();
        let (own, outcome) = match command {
            MetaCommand::PendingDdl { oid, step } => (Some(oid), self.step_pending_ddl(version, oid, step)),
            MetaCommand::Batch(commands) => (None, self.apply_batch(version, commands)),
            command => (None, self.apply_one(version, command)),
        };
        let checked = outcome.and_then(|reply| {
            self.check_fences(&before, own)?;
            self.check_prepared(version, own)?;
            Ok(reply)
        });
        checked.inspect_err(|_| *self = before)
    }

    fn check_fences(&self, before: &Self, own: Option<u32>) -> Result<(), Rejection> {
        let others = before.pending_ddls.values().filter(|pending_ddl| Some(pending_ddl.oid) != own);
        let mut claimed = others.flat_map(|other| &other.fences).filter_map(|claim| before.tables.get(&claim.table));
        claimed.find(|table| self.tables.get(&table.id) != Some(table)).map_or(Ok(()), |table| Err(busy(table)))
    }

    /// Commits all prepared DDL on trial. The commit records may come in either order.
    fn check_prepared(&self, version: CatalogVersion, own: Option<u32>) -> Result<(), Rejection> {
        let conflict = || Rejection::Conflict("a concurrent schema change is being committed".to_owned());
        let mut waiting: Vec<_> = self.pending_ddls.values().filter(|ddl| ddl.in_doubt().is_some()).collect();
        if waiting
            .iter()
            .filter_map(|ddl| ddl.in_doubt())
            .any(|intents| !self.chunks.contains_key(&intents.record_chunk))
        {
            return Err(conflict());
        }
        for _ in 0..waiting.len().min(2) {
            let mut trial = self.clone();
            for pending_ddl in &waiting {
                let before = trial.clone();
                let committed = trial.commit_pending_ddl(version, PendingDdlEntry::clone(pending_ddl), Ts(0));
                committed.map_err(|rejection| if own == Some(pending_ddl.oid) { rejection } else { conflict() })?;
                trial.check_fences(&before, Some(pending_ddl.oid))?;
            }
            waiting.reverse();
        }
        Ok(())
    }

    fn step_pending_ddl(&mut self, version: CatalogVersion, oid: u32, step: PendingDdlStep) -> CommandOutcome {
        let Some(mut pending_ddl) = self.pending_ddls.get(&oid).map(|pending_ddl| PendingDdlEntry::clone(pending_ddl))
        else {
            return match step {
                PendingDdlStep::Commit(_) | PendingDdlStep::Close { .. } => Ok(CommandReply::Done),
                _ => Err(Rejection::Aborted("its access node was declared dead".to_owned())),
            };
        };
        match (step, pending_ddl.intents.is_some()) {
            (PendingDdlStep::Fence(claim), false) => self.fence(pending_ddl, claim)?,
            (PendingDdlStep::Lock(locks), false) => {
                pending_ddl.locks.extend(locks.into_iter().map(|lock| TableLock { place: version, ..lock }));
                self.put_pending_ddl(pending_ddl);
            }
            (PendingDdlStep::Unlock(numbers), false) => {
                let numbers: std::collections::BTreeSet<u64> = numbers.into_iter().collect();
                pending_ddl.locks.retain(|lock| !numbers.contains(&lock.number));
                self.put_pending_ddl(pending_ddl);
            }
            (PendingDdlStep::Prepare { commands: prepared, intents: None }, false) => {
                self.commit_pending_ddl(version, PendingDdlEntry { prepared, ..pending_ddl }, Ts(0))?
            }
            (PendingDdlStep::Prepare { commands: prepared, intents }, false) => {
                self.put_pending_ddl(PendingDdlEntry { prepared, intents, ..pending_ddl })
            }
            (PendingDdlStep::Transfer(step), false) => return self.step_transfer(version, pending_ddl, step),
            (PendingDdlStep::Commit(_), true) if pending_ddl.commit.is_some() => {}
            (PendingDdlStep::Commit(commit), true) => self.commit_pending_ddl(version, pending_ddl, commit)?,
            (PendingDdlStep::Close { .. }, false) | (PendingDdlStep::Close { is_resolved: true }, true) => {
                self.close_or_interrupt(pending_ddl)
            }
            _ => return Err(Rejection::Conflict(format!("pending DDL {oid} is in another phase"))),
        }
        Ok(CommandReply::Done)
    }

    fn fence(&mut self, mut pending_ddl: PendingDdlEntry, mut claim: TableFence) -> Result<(), Rejection> {
        let dropped = || Rejection::Conflict(format!("table {} was dropped", claim.table));
        let table = self.tables.get(&claim.table).cloned().ok_or_else(dropped)?;
        let stored = pending_ddl.fence(table.id).map_or(&table.schema, |own| &own.schema);
        let is_taken =
            self.pending_ddls.values().any(|ddl| ddl.oid != pending_ddl.oid && ddl.fence(table.id).is_some());
        if is_taken || stored.version != claim.schema.version {
            return Err(busy(&table));
        }
        check_columns(&claim.schema.columns)?;
        claim.schema.version.0 += 1;
        if pending_ddl_of(&table.namespace) == Some(pending_ddl.oid) {
            let last_column = last_column(&table, &claim);
            self.put_table(Table { schema: claim.schema, last_column, ..Table::clone(&table) });
            return Ok(());
        }
        pending_ddl.fences.retain(|own| own.table != table.id);
        pending_ddl.fences.push(claim);
        self.put_pending_ddl(pending_ddl);
        Ok(())
    }

    /// Applies the prepared DDL. An unresolved tombstone names its rows by all stored columns, so a table that loses a
    /// column stays fenced until all participants know the commit.
    fn commit_pending_ddl(
        &mut self,
        version: CatalogVersion,
        mut pending_ddl: PendingDdlEntry,
        commit: Ts,
    ) -> Result<(), Rejection> {
        let private = self
            .private_tables(pending_ddl.oid)
            .map(|table| TableFence { table: table.id, schema: table.schema.clone() });
        pending_ddl.fences.extend(private);
        let mut commands = std::mem::take(&mut pending_ddl.prepared);
        commands.iter_mut().for_each(|command| self.renew_seals(&pending_ddl, command));
        self.within(pending_ddl.database, |catalog| catalog.apply_batch(version, commands))?;
        pending_ddl.fences.iter().for_each(|claim| self.supersede(claim));
        let narrows = |claim: &TableFence| {
            self.tables.get(&claim.table).is_some_and(|table| claim.schema.is_narrowed_by(&table.schema))
        };
        pending_ddl.fences.retain(narrows);
        // R56: a standby's next step may drop a column of any table.
        if (pending_ddl.fences.is_empty() && !self.is_standby()) || pending_ddl.intents.is_none() {
            self.close_pending_ddl(&pending_ddl);
        } else {
            self.put_pending_ddl(PendingDdlEntry { commit: Some(commit), ..pending_ddl });
        }
        Ok(())
    }

    /// A restart ends a seal, but a fence keeps the sealed table empty all the same.
    fn renew_seals(&self, pending_ddl: &PendingDdlEntry, command: &mut MetaCommand) {
        let sealed = match command {
            MetaCommand::CreateHypertable(create) => &mut create.sealed,
            MetaCommand::ChangeDimensions(change) => &mut change.sealed,
            _ => return,
        };
        for (id, epoch) in sealed {
            if let Some(chunk) = self.chunks.get(id).filter(|chunk| pending_ddl.fence(chunk.table).is_some()) {
                *epoch = chunk.epoch;
            }
        }
    }

    /// Gives a table a schema version above its fence's, since data nodes only move to newer versions.
    fn supersede(&mut self, claim: &TableFence) {
        let Some(before) = self.tables.get(&claim.table) else { return };
        let mut table = Table { last_column: last_column(before, claim), ..Table::clone(before) };
        table.schema.version.0 = table.schema.version.0.max(claim.schema.version.0 + 1);
        if table != **before {
            self.put_table(table);
        }
    }

    pub(super) fn close_pending_ddl(&mut self, pending_ddl: &PendingDdlEntry) {
        pending_ddl.fences.iter().for_each(|claim| self.supersede(claim));
        let tables: Vec<TableId> = self.private_tables(pending_ddl.oid).map(|table| table.id).collect();
        tables.into_iter().for_each(|table| self.remove_table(table));
        let objects = self.objects.values().filter(|object| pending_ddl_of(&object.namespace) == Some(pending_ddl.oid));
        let objects: Vec<u32> = objects.map(|object| object.oid).collect();
        objects.into_iter().for_each(|oid| self.remove_object(oid));
        self.drop_unfinished_databases(pending_ddl.oid);
        self.pending_ddls.remove(&pending_ddl.oid);
        self.changed.insert(CatalogObjectKey::PendingDdl(pending_ddl.oid));
    }

    pub(super) fn private_tables(&self, pending_ddl: u32) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values().filter(move |table| pending_ddl_of(&table.namespace) == Some(pending_ddl))
    }

    pub(super) fn put_pending_ddl(&mut self, pending_ddl: PendingDdlEntry) {
        self.changed.insert(CatalogObjectKey::PendingDdl(pending_ddl.oid));
        self.pending_ddls.insert(pending_ddl.oid, Arc::new(pending_ddl));
    }
}

fn last_column(table: &Table, claim: &TableFence) -> ColumnId {
    claim.schema.columns.iter().map(|column| column.id).fold(table.last_column, Ord::max)
}

fn busy(table: &Table) -> Rejection {
    Rejection::Conflict(format!("table \"{}\" is changed by another transaction", table.name))
}
