//! Applies one archived step to a standby (R56). Every change names the position that it starts from, so a step is
//! applied once, whichever nodes try it.

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::archive::{ReplayPhase, STANDBY_POSITION, STANDBY_STALE_TABLES, StandbyPosition};
use meridian_proto::catalog::{CatalogObject, CatalogObjectKey, Chunk, ChunkCell, Table};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::BOOTSTRAP;
use meridian_proto::transfer::{CatalogReplay, CounterFloors};
use meridian_proto::{ChunkId, Rejection};
use meridian_store::{ArchiveFiles, VerifyDepth};

use crate::job_starts::set_start;
use crate::replay::{RecordKinds, ReplayTarget, ReplayTargets, chunks_of, has_tombstones};
use crate::restore::{STALE_SOURCE, floors, stale_tables};
use crate::runner::{BackupRunner, if_same, set};
use crate::step::{ArchivedStep, CatalogChanges};

pub(crate) struct StandbyStep<'a> {
    pub runner: &'a BackupRunner,
    pub files: &'a ArchiveFiles,
    pub step: &'a ArchivedStep,
    /// The view with the position that is to be left.
    pub view: Arc<CatalogView>,
}

impl StandbyStep<'_> {
    /// Leaves the state of the step before. A step with DDL and rows, or with too many tombstones, only reaches its
    /// first phase.
    pub async fn begin(mut self, earlier: &ArchivedStep) -> Result<(), Rejection> {
        if !self.step.descriptor.stale.is_empty() {
            self.view.cluster_version().require(ClusterVersion::THIRD, STALE_SOURCE)?;
        }
        let CatalogChanges { mut changed, removed } = self.step.catalog.changes_since(&earlier.catalog);
        changed.iter_mut().for_each(|object| self.keep_password(object, earlier));
        changed.extend(self.jobs_with_stale_starts(earlier));
        // Rows commit above the source's cut, so each refresh of an aggregate finds them as the source's would.
        let floors = CounterFloors { timestamp: self.step.cut().snapshot, ..floors(changed.iter()) };
        let removed: Vec<_> = removed.into_iter().filter_map(|key| self.own_key(key, earlier)).collect();
        if self.step.descriptor.objects.is_empty() {
            return self.advance(CatalogReplay { floors, removed, changed }, ReplayPhase::Done).await;
        }
        let has_ddl = changed.iter().any(|object| matches!(object, CatalogObject::Table(_)))
            || removed.iter().any(|key| matches!(key, CatalogObjectKey::Chunk(_)));
        if has_ddl {
            // Statements would wait for ever behind a damaged object.
            for object in self.step.descriptor.objects.iter().filter_map(|object| object.object.as_ref()) {
                self.files.check(object, VerifyDepth::Full).await?;
            }
            changed.iter_mut().for_each(|object| self.allow_nulls(object));
            return self.advance(CatalogReplay { floors, removed, changed }, ReplayPhase::Rows).await;
        }
        let chunks = changed.extract_if(.., |object| matches!(object, CatalogObject::Chunk(_))).collect();
        let allocation = MetaCommand::Replay(CatalogReplay { floors, removed: Vec::new(), changed: chunks });
        let allocated = self.runner.change_catalog(vec![if_same(&self.view, STANDBY_POSITION), allocation]).await?;
        if allocated.setting(STANDBY_POSITION) != self.view.setting(STANDBY_POSITION) {
            return Ok(());
        }
        self.view = allocated;

        let replay = CatalogReplay { floors, removed, changed };
        match self.commit_whole(&replay, ReplayPhase::Done).await {
            Err(Rejection::Memory(_)) if has_tombstones(self.files, &self.step.descriptor).await? => {
                self.advance(replay, ReplayPhase::Rows).await
            }
            committed => committed,
        }
    }

    pub async fn finish_rows(self) -> Result<(), Rejection> {
        let phase = if self.relaxed_tables().is_empty() { ReplayPhase::Done } else { ReplayPhase::Constraints };
        match self.commit_whole(&CatalogReplay::default(), phase).await {
            // Statements wait in this phase, so none sees a part of the step.
            Err(Rejection::Memory(_)) => {
                let condition = if_same(&self.view, STANDBY_POSITION);
                self.runner
                    .delete_in_parts(self.files, &self.step.descriptor, self.targets()?, Some(&condition))
                    .await?;
                self.commit(CatalogReplay::default(), phase, RecordKinds::Rows).await
            }
            committed => committed,
        }
    }

    pub async fn finish_constraints(self) -> Result<(), Rejection> {
        self.advance(CatalogReplay { changed: self.relaxed_tables(), ..CatalogReplay::default() }, ReplayPhase::Done)
            .await
    }

    async fn advance(&self, replay: CatalogReplay, phase: ReplayPhase) -> Result<(), Rejection> {
        self.runner.change_catalog(self.commands(replay, phase)).await.map(drop)
    }

    async fn commit_whole(&self, replay: &CatalogReplay, phase: ReplayPhase) -> Result<(), Rejection> {
        match self.commit(replay.clone(), phase, RecordKinds::All).await {
            // The shard has purged the tombstones of earlier steps since.
            Err(Rejection::Memory(_)) => self.commit(replay.clone(), phase, RecordKinds::All).await,
            committed => committed,
        }
    }

    async fn commit(&self, replay: CatalogReplay, phase: ReplayPhase, kinds: RecordKinds) -> Result<(), Rejection> {
        let transaction =
            self.runner.write_step_intents(self.files, &self.step.descriptor, self.targets()?, kinds).await?;
        let pending_ddl = self.runner.transactions.open_pending_ddl(self.runner.node).await?;
        transaction.commit_with(pending_ddl, self.commands(replay, phase)).await
    }

    fn commands(&self, replay: CatalogReplay, phase: ReplayPhase) -> Vec<MetaCommand> {
        let position = StandbyPosition { step: self.step.name, phase };
        // A replayed job keeps the standby's own history, so its start takes a command of its own.
        let starts = replay.changed.iter().filter_map(|object| {
            let CatalogObject::Job(job) = object else { return None };
            Some(set_start(job, job.history.next_start?))
        });
        let starts: Vec<_> = starts.collect();

        let mut commands = vec![if_same(&self.view, STANDBY_POSITION), MetaCommand::Replay(replay)];
        commands.extend(starts);
        commands.push(set(STANDBY_POSITION, position));
        let stale = stale_tables(&self.step.descriptor.stale, self.step.catalog.objects());
        commands.push(MetaCommand::SetSetting { name: STANDBY_STALE_TABLES.to_owned(), value: stale });
        commands
    }

    /// The jobs that the step leaves unchanged, but whose start an earlier release has not replayed.
    fn jobs_with_stale_starts(&self, earlier: &ArchivedStep) -> Vec<CatalogObject> {
        let stale = self.view.jobs().filter(|own| !own.runs_on_standby()).filter_map(|own| {
            let job = self.step.catalog.job(own.id)?;
            let is_stale = job.history.next_start.is_some_and(|start| own.history.next_start != Some(start));
            (is_stale && earlier.catalog.job(own.id) == Some(job)).then(|| CatalogObject::Job(job.clone()))
        });
        stale.collect()
    }

    fn targets(&self) -> Result<ReplayTargets, Rejection> {
        let target = |id: u64| {
            let chunk = self.own_chunk(self.step.catalog.chunk(ChunkId(id))?)?;
            let table = Arc::clone(self.view.table(chunk.table)?);
            Some((id, ReplayTarget { source_table: chunk.table, table, chunk: chunk.id }))
        };
        let lost = |id| Rejection::Protocol(format!("the standby has lost chunk {id} of its source; restore it anew"));
        chunks_of(&self.step.descriptor).map(|id| target(id).ok_or_else(|| lost(id))).collect()
    }

    fn own_key(&self, key: CatalogObjectKey, earlier: &ArchivedStep) -> Option<CatalogObjectKey> {
        let CatalogObjectKey::Chunk(id) = key else { return Some(key) };
        Some(CatalogObjectKey::Chunk(self.own_chunk(earlier.catalog.chunk(id)?)?.id))
    }

    fn own_chunk(&self, chunk: &Chunk) -> Option<&Arc<Chunk>> {
        self.view.chunk_at(ChunkCell { table: chunk.table, slot: chunk.slot, start: chunk.range.start })
    }

    /// The standby's superuser may have a password of its own. Only a new one of the source replaces it.
    fn keep_password(&self, object: &mut CatalogObject, earlier: &ArchivedStep) {
        if let CatalogObject::Role(role) = object
            && role.id == BOOTSTRAP
            && earlier.catalog.role(BOOTSTRAP).is_some_and(|was| was.verifier == role.verifier)
            && let Some(own) = self.view.roles().find(|own| own.id == BOOTSTRAP)
        {
            role.verifier.clone_from(&own.verifier);
        }
    }

    /// Keeps a column nullable until the step's tombstones have removed the rows that have NULL in it.
    fn allow_nulls(&self, object: &mut CatalogObject) {
        let CatalogObject::Table(table) = object else { return };
        let Some(own) = self.view.table(table.id) else { return };
        let time = table.hypertable().map(|hypertable| hypertable.time_column);
        for column in table.schema.columns.iter_mut().filter(|column| Some(column.id) != time) {
            column.not_null &= own.schema.column(column.id).map_or(column.missing.is_some(), |own| own.not_null);
        }
    }

    /// The step's tables whose columns are not the standby's yet.
    fn relaxed_tables(&self) -> Vec<CatalogObject> {
        let differs =
            |table: &&Table| self.view.table(table.id).is_some_and(|own| own.schema.columns != table.schema.columns);
        self.step.catalog.tables().filter(differs).cloned().map(CatalogObject::Table).collect()
    }
}
