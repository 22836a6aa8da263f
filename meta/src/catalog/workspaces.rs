//! Pending DDL of transactions and sessions (R16). The catalog guarantees that nobody else changes its fenced tables,
//! and that its prepared commands can be applied.

use std::sync::Arc;

use meridian_proto::catalog::{CatalogObjectKey, Table};
use meridian_proto::command::{Command, Reply};
use meridian_proto::placement::PlacementCommand::{DiscardCopy, HandOver, LoseNodes, Propose, Steer};
use meridian_proto::table_lock::TableLock;
use meridian_proto::workspace::{Claim, Workspace, WorkspaceStep, workspace_of};
use meridian_proto::{CatalogVersion, ColumnId, NodeId, Refusal, TableId, Ts};

use super::tables::check_columns;
use super::{Catalog, Outcome};

impl Catalog {
    pub(super) fn open_workspace(&mut self, node: NodeId) -> Outcome {
        let unknown = || Refusal::Unavailable(format!("node {node} is not in the cluster"));
        let incarnation = self.nodes.get(&node).ok_or_else(unknown)?.incarnation;
        let oid = self.next_oid();
        self.put_workspace(Workspace {
            oid,
            database: self.scope,
            node,
            incarnation,
            claims: vec![],
            locks: vec![],
            prepared: vec![],
            stages: None,
            commit: None,
            transfer: None,
        });
        Ok(Reply::Oid(oid))
    }

    /// Whether a command might break a promise to pending DDL.
    pub(super) fn concerns_workspaces(&self, command: &Command) -> bool {
        let is_in_doubt = || self.workspaces.values().any(|workspace| workspace.in_doubt().is_some());
        match command {
            Command::Workspace { .. } => true,
            Command::StartNode { .. }
            | Command::Placement(Propose { .. } | DiscardCopy { .. } | LoseNodes { .. } | Steer(_) | HandOver(_))
            | Command::SetNodeState { .. }
            | Command::ExtendOracle { .. }
            | Command::ChooseSeries { .. }
            | Command::AdvanceSequence { .. } => false,
            Command::AllocateChunks { .. } => is_in_doubt(),
            _ => is_in_doubt() || self.workspaces.values().any(|workspace| !workspace.claims.is_empty()),
        }
    }

    /// Applies a command, and takes it back if it fails or breaks a promise.
    pub(super) fn apply_guarded(&mut self, version: CatalogVersion, command: Command) -> Outcome {
        let before = self.clone();
        let (own, outcome) = match command {
            Command::Workspace { oid, step } => (Some(oid), self.step_workspace(version, oid, step)),
            Command::Batch(commands) => (None, self.apply_batch(version, commands)),
            command => (None, self.apply_one(version, command)),
        };
        let checked = outcome.and_then(|reply| {
            self.check_claims(&before, own)?;
            self.check_prepared(version, own)?;
            Ok(reply)
        });
        checked.inspect_err(|_| *self = before)
    }

    fn check_claims(&self, before: &Self, own: Option<u32>) -> Result<(), Refusal> {
        let others = before.workspaces.values().filter(|workspace| Some(workspace.oid) != own);
        let mut claimed = others.flat_map(|other| &other.claims).filter_map(|claim| before.tables.get(&claim.table));
        claimed.find(|table| self.tables.get(&table.id) != Some(table)).map_or(Ok(()), |table| Err(busy(table)))
    }

    /// Commits all prepared DDL on trial. The commit records may come in either order.
    fn check_prepared(&self, version: CatalogVersion, own: Option<u32>) -> Result<(), Refusal> {
        let conflict = || Refusal::Conflict("a concurrent schema change is being committed".to_owned());
        let mut waiting: Vec<_> = self.workspaces.values().filter(|of| of.in_doubt().is_some()).collect();
        if waiting.iter().filter_map(|of| of.in_doubt()).any(|stages| !self.chunks.contains_key(&stages.holder)) {
            return Err(conflict());
        }
        for _ in 0..waiting.len().min(2) {
            let mut trial = self.clone();
            for workspace in &waiting {
                let before = trial.clone();
                let committed = trial.commit_workspace(version, Workspace::clone(workspace), Ts(0));
                committed.map_err(|refusal| if own == Some(workspace.oid) { refusal } else { conflict() })?;
                trial.check_claims(&before, Some(workspace.oid))?;
            }
            waiting.reverse();
        }
        Ok(())
    }

    fn step_workspace(&mut self, version: CatalogVersion, oid: u32, step: WorkspaceStep) -> Outcome {
        let Some(mut workspace) = self.workspaces.get(&oid).map(|workspace| Workspace::clone(workspace)) else {
            return match step {
                WorkspaceStep::Commit(_) | WorkspaceStep::Close { .. } => Ok(Reply::Done),
                _ => Err(Refusal::Aborted("its access node was taken for dead".to_owned())),
            };
        };
        match (step, workspace.stages.is_some()) {
            (WorkspaceStep::Claim(claim), false) => self.claim(workspace, claim)?,
            (WorkspaceStep::Lock(locks), false) => {
                workspace.locks.extend(locks.into_iter().map(|lock| TableLock { place: version, ..lock }));
                self.put_workspace(workspace);
            }
            (WorkspaceStep::Unlock(numbers), false) => {
                let numbers: std::collections::BTreeSet<u64> = numbers.into_iter().collect();
                workspace.locks.retain(|lock| !numbers.contains(&lock.number));
                self.put_workspace(workspace);
            }
            (WorkspaceStep::Prepare { commands: prepared, stages: None }, false) => {
                self.commit_workspace(version, Workspace { prepared, ..workspace }, Ts(0))?
            }
            (WorkspaceStep::Prepare { commands: prepared, stages }, false) => {
                self.put_workspace(Workspace { prepared, stages, ..workspace })
            }
            (WorkspaceStep::Transfer(step), false) => return self.step_transfer(version, workspace, step),
            (WorkspaceStep::Commit(_), true) if workspace.commit.is_some() => {}
            (WorkspaceStep::Commit(commit), true) => self.commit_workspace(version, workspace, commit)?,
            (WorkspaceStep::Close { .. }, false) | (WorkspaceStep::Close { is_resolved: true }, true) => {
                self.close_or_interrupt(workspace)
            }
            _ => return Err(Refusal::Conflict(format!("pending DDL {oid} is in another phase"))),
        }
        Ok(Reply::Done)
    }

    fn claim(&mut self, mut workspace: Workspace, mut claim: Claim) -> Result<(), Refusal> {
        let dropped = || Refusal::Conflict(format!("table {} was dropped", claim.table));
        let table = self.tables.get(&claim.table).cloned().ok_or_else(dropped)?;
        let stored = workspace.claim(table.id).map_or(&table.schema, |own| &own.schema);
        let is_taken = self.workspaces.values().any(|of| of.oid != workspace.oid && of.claim(table.id).is_some());
        if is_taken || stored.version != claim.schema.version {
            return Err(busy(&table));
        }
        check_columns(&claim.schema.columns)?;
        claim.schema.version.0 += 1;
        if workspace_of(&table.namespace) == Some(workspace.oid) {
            let last_column = last_column(&table, &claim);
            self.put_table(Table { schema: claim.schema, last_column, ..Table::clone(&table) });
            return Ok(());
        }
        workspace.claims.retain(|own| own.table != table.id);
        workspace.claims.push(claim);
        self.put_workspace(workspace);
        Ok(())
    }

    /// Applies the prepared DDL. An unresolved tombstone names its rows by all stored columns, so a table that loses a
    /// column stays fenced until all participants know the commit.
    fn commit_workspace(
        &mut self,
        version: CatalogVersion,
        mut workspace: Workspace,
        commit: Ts,
    ) -> Result<(), Refusal> {
        let private = self.private_tables(workspace.oid).map(|of| Claim { table: of.id, schema: of.schema.clone() });
        workspace.claims.extend(private);
        let mut commands = std::mem::take(&mut workspace.prepared);
        commands.iter_mut().for_each(|command| self.renew_seals(&workspace, command));
        self.within(workspace.database, |catalog| catalog.apply_batch(version, commands))?;
        workspace.claims.iter().for_each(|claim| self.supersede(claim));
        let narrows = |claim: &Claim| {
            self.tables.get(&claim.table).is_some_and(|table| claim.schema.is_narrowed_by(&table.schema))
        };
        workspace.claims.retain(narrows);
        // R56: a standby's next step may drop a column of any table.
        if (workspace.claims.is_empty() && !self.is_standby()) || workspace.stages.is_none() {
            self.close_workspace(&workspace);
        } else {
            self.put_workspace(Workspace { commit: Some(commit), ..workspace });
        }
        Ok(())
    }

    /// A restart ends a seal, but a fence keeps the sealed table empty all the same.
    fn renew_seals(&self, workspace: &Workspace, command: &mut Command) {
        let sealed = match command {
            Command::CreateHypertable(create) => &mut create.sealed,
            Command::ChangeDimensions(change) => &mut change.sealed,
            _ => return,
        };
        for (id, epoch) in sealed {
            if let Some(chunk) = self.chunks.get(id).filter(|chunk| workspace.claim(chunk.table).is_some()) {
                *epoch = chunk.epoch;
            }
        }
    }

    /// Gives a table a schema version above its fence's, since data nodes only move to newer versions.
    fn supersede(&mut self, claim: &Claim) {
        let Some(before) = self.tables.get(&claim.table) else { return };
        let mut table = Table { last_column: last_column(before, claim), ..Table::clone(before) };
        table.schema.version.0 = table.schema.version.0.max(claim.schema.version.0 + 1);
        if table != **before {
            self.put_table(table);
        }
    }

    pub(super) fn close_workspace(&mut self, workspace: &Workspace) {
        workspace.claims.iter().for_each(|claim| self.supersede(claim));
        let tables: Vec<TableId> = self.private_tables(workspace.oid).map(|table| table.id).collect();
        tables.into_iter().for_each(|table| self.remove_table(table));
        let objects = self.objects.values().filter(|object| workspace_of(&object.namespace) == Some(workspace.oid));
        let objects: Vec<u32> = objects.map(|object| object.oid).collect();
        objects.into_iter().for_each(|oid| self.remove_object(oid));
        self.drop_unfinished_databases(workspace.oid);
        self.workspaces.remove(&workspace.oid);
        self.changed.insert(CatalogObjectKey::Workspace(workspace.oid));
    }

    pub(super) fn private_tables(&self, workspace: u32) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values().filter(move |table| workspace_of(&table.namespace) == Some(workspace))
    }

    pub(super) fn put_workspace(&mut self, workspace: Workspace) {
        self.changed.insert(CatalogObjectKey::Workspace(workspace.oid));
        self.workspaces.insert(workspace.oid, Arc::new(workspace));
    }
}

fn last_column(table: &Table, claim: &Claim) -> ColumnId {
    claim.schema.columns.iter().map(|column| column.id).fold(table.last_column, Ord::max)
}

fn busy(table: &Table) -> Refusal {
    Refusal::Conflict(format!("table \"{}\" is changed by another transaction", table.name))
}
