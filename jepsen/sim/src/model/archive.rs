//! Writes the continuous archive during a model run, as a runner and a data node do (R53). Time passes between any two
//! calls, so that transactions and maintenance come in between.

use std::time::Duration;

use futures::future::try_join_all;
use meridian_engine::pace::executor;
use meridian_engine::{DifferenceSpec, DifferenceStream, SimulatedDisk};
use meridian_proto::sqlstate::CANNOT_CONNECT_NOW;
use meridian_proto::{Rejection, TransactionId, Ts};

use super::archived::{ChunkDifference, ModelArchive, ModelArchiveStep};
use super::stored_backups::ModelBackups;
use super::table::ModelSchema;
use super::world::{ModelActivity, ModelReplica, ModelWorld, unexpected_rejection};

/// Longest outage of the archive. It exceeds every history, so that purges pass the last cut.
const OUTAGE_MAX_MS: u64 = 6000;

impl ModelWorld {
    /// Takes a backup, and then one step after another. A step that a crash interrupts is given up.
    pub async fn write_archive(&self, primary: &ModelReplica, archive: &ModelArchive) -> Result<(), String> {
        let backups = self.backups.as_ref().expect("an archive begins with a backup");
        loop {
            let first_cut = backups.complete.borrow().first().map(|backup| backup.cut);
            let head = archive.steps.borrow().last().map(|step| step.upto).or(first_cut);
            match head.filter(|_| backups.running.borrow().is_none()) {
                Some(since) => self.add_step(primary, archive, backups, since).await?,
                None => self.take_backup(primary, backups).await?,
            }
            let pause_max_ms = if self.one_in(16) { OUTAGE_MAX_MS } else { 400 };
            executor::sleep(Duration::from_millis(self.random(pause_max_ms))).await;
        }
    }

    async fn add_step(
        &self,
        primary: &ModelReplica,
        archive: &ModelArchive,
        backups: &ModelBackups,
        since: Ts,
    ) -> Result<(), String> {
        let cut = self.new_backup();
        match self.take_step(primary, archive, (since, cut.cut), cut.definition).await {
            Ok(step) => {
                self.count_step(&step);
                archive.steps.borrow_mut().push(step);
                // Every later backup has the cut of a step.
                backups.running.replace(self.one_in(16).then_some(cut));
            }
            Err(Rejection::Snapshot { .. }) => self.count(ModelActivity::OvertakenStep),
            Err(rejection) if self.tier.is_some() && rejection.sqlstate() == CANNOT_CONNECT_NOW => {
                self.count(ModelActivity::ReadDuringOutage);
            }
            Err(rejection) => {
                return Err(format!("the step from {since} to {}: {}", cut.cut, unexpected_rejection(rejection)));
            }
        }
        Ok(())
    }

    async fn take_step(
        &self,
        primary: &ModelReplica,
        archive: &ModelArchive,
        (since, upto): (Ts, Ts),
        definition: ModelSchema,
    ) -> Result<ModelArchiveStep, Rejection> {
        let chunks = self.chunks.iter().copied().map(|chunk| async move {
            let is_new = self.one_in(24);
            let since = (!is_new || archive.takes_new_for_old).then_some(since);
            let spec = DifferenceSpec { chunk, epoch: self.epoch(), since, upto };
            let Some(resolved) = self.begin_difference(primary, spec).await? else {
                return Ok(ChunkDifference { is_new, ..ChunkDifference::default() });
            };
            let difference = primary.difference(spec, &definition.schema().columns, &resolved)?;
            self.read_difference(difference, definition, is_new).await
        });
        Ok(ModelArchiveStep { upto, definition, differences: try_join_all(chunks).await? })
    }

    /// The commits of the chunk's write intents; `None` if the chunk has not changed.
    async fn begin_difference(
        &self,
        primary: &ModelReplica,
        spec: DifferenceSpec,
    ) -> Result<Option<Vec<(TransactionId, Ts)>>, Rejection> {
        self.stall().await;
        let Some(intents) = primary.begin_difference(spec).await? else {
            self.count(ModelActivity::IdleChunk);
            return Ok(None);
        };
        self.stall().await;
        let resolved = self.commits_of(primary, &intents, spec.upto).await?;
        resolved.iter().for_each(|_| self.count(ModelActivity::CommitHeardByStep));
        self.stall().await;
        Ok(Some(resolved))
    }

    async fn read_difference(
        &self,
        mut difference: DifferenceStream<SimulatedDisk>,
        definition: ModelSchema,
        is_new: bool,
    ) -> Result<ChunkDifference, Rejection> {
        let (tombstones, mut batches) = (difference.tombstones().to_vec(), Vec::new());
        self.stall().await;
        while let Some(batch) = difference.next().await? {
            // The model does not see the added columns.
            let expected = definition.batch(&definition.rows(&batch));
            assert_eq!(batch.columns(), expected.columns(), "a step has the columns of its cut");
            batches.extend((batch.num_rows() > 0).then_some(batch));
            if self.one_in(4) {
                self.stall().await;
            }
        }
        Ok(ChunkDifference { is_new, tombstones, batches })
    }

    /// Waits seldom, since only frequent cuts fall between the snapshot and the commit of a statement.
    async fn stall(&self) {
        if self.one_in(4) {
            self.random_pause().await;
        }
    }

    fn count_step(&self, step: &ModelArchiveStep) {
        self.count(ModelActivity::Step);
        step.differences
            .iter()
            .filter(|difference| difference.is_new)
            .for_each(|_| self.count(ModelActivity::NewChunk));
        for tombstone in step.differences.iter().flat_map(|difference| &difference.tombstones) {
            self.count(if tombstone.hashes.is_some() {
                ModelActivity::ArchivedHashes
            } else {
                ModelActivity::ArchivedRange
            });
        }
    }
}
