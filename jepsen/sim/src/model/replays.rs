//! Restores backups of a finished run into new clusters, and replays the later steps there (R55). After each step the
//! new cluster must have the model's rows at that step's cut.

use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, select};
use meridian_engine::{DeletedRows, ReplicaWrite, ResolveIntent, ResolvedSequences, WriteMode};
use meridian_proto::rows::encode_rows;
use meridian_proto::{ChunkId, CommandId, Rejection, TransactionId, Ts};

use super::archived::{ChunkDifference, ModelArchiveStep};
use super::stored_backups::ModelBackup;
use super::world::{ELSEWHERE, ModelActivity, ModelReplica, ModelWorld, NODES, unexpected_rejection};

impl ModelWorld {
    /// Replays the archive from its first backup, and from its last one.
    pub async fn check_archive(&self) -> Result<(), String> {
        let (Some(backups), Some(archive)) = (&self.backups, &self.archive) else { return Ok(()) };
        let (backups, steps) = (backups.complete.take(), archive.steps.take());
        for backup in backups.first().into_iter().chain(backups.iter().skip(1).next_back()) {
            let standby = self.successor(backup, backup.cut);
            let shard = standby.open_shard(&standby.new_disks()[0], NODES[0]).await?;
            standby.load_all(&shard, backup, backup.cut).await?;
            let replay = pin!(self.replay_after(backup, &steps, &standby, &shard));
            let Either::Left((replayed, _)) = select(replay, pin!(shard.tick_until_closed())).await else {
                return Err("a shard has closed during a replay".to_owned());
            };
            replayed?;
        }
        Ok(())
    }

    async fn replay_after(
        &self,
        backup: &ModelBackup,
        steps: &[ModelArchiveStep],
        standby: &Self,
        shard: &ModelReplica,
    ) -> Result<(), String> {
        for step in steps.iter().filter(|step| step.upto > backup.cut) {
            if step.definition != standby.definition.get() {
                self.count(ModelActivity::ReplayedColumnChange);
            }
            standby.model.replace(self.model.borrow().restored(step.upto, Self::id_in_successor));
            let replayed = async {
                standby.replay(shard, step).await.map_err(unexpected_rejection)?;
                standby.compare_latest(shard).await
            };
            let explain =
                |what| format!("the backup at {}, restored and replayed to {}: {what}", backup.cut, step.upto);
            replayed.await.map_err(explain)?;
            self.count(ModelActivity::ReplayedStep);
        }
        Ok(())
    }

    /// Changes the columns, and then writes the step as one transaction.
    async fn replay(&self, shard: &ModelReplica, step: &ModelArchiveStep) -> Result<(), Rejection> {
        self.definition.set(step.definition);
        for chunk in &self.chunks {
            shard.open_chunk(self.spec(*chunk)).await?;
        }
        let (transaction, snapshot, mut written) = (self.new_transaction(), self.timestamp(), Vec::new());
        for (chunk, difference) in self.chunks.iter().copied().zip(&step.differences) {
            let writes = self.writes_of(chunk, difference, transaction, snapshot);
            written.extend((!writes.is_empty()).then_some(chunk));
            for write in writes {
                shard.write(write).await?;
            }
        }
        let commit = Some(self.timestamp());
        for chunk in written {
            shard.resolve(ResolveIntent { chunk, epoch: self.epoch(), transaction, commit }).await?;
        }
        Ok(())
    }

    fn writes_of(
        &self,
        chunk: ChunkId,
        difference: &ChunkDifference,
        transaction: TransactionId,
        snapshot: Ts,
    ) -> Vec<ReplicaWrite> {
        let definition = self.definition.get();
        // A tombstone for all rows stands for the drop of the chunk that a new one replaces.
        let dropped = difference.is_new.then(DeletedRows::default);
        let tombstones = dropped.into_iter().chain(difference.tombstones.iter().cloned());
        let tombstones = tombstones.map(|tombstone| (Some(Arc::new(tombstone)), definition.batch(&[])));
        let records = tombstones.chain(difference.batches.iter().map(|batch| (None, batch.clone())));
        let writes = records.zip(0..).map(|((deleted, batch), batch_number)| ReplicaWrite {
            chunk,
            epoch: self.epoch(),
            transaction,
            resolved: ResolvedSequences::default(),
            batch_number,
            // With one command for all records, no tombstone hides a row of its own step (R19).
            command: CommandId(1),
            snapshot,
            schema_version: definition.schema().version,
            mode: WriteMode::Intent { record_chunk: ELSEWHERE },
            rows: encode_rows(&batch).expect("the model's types can be encoded"),
            deleted,
        });
        writes.collect()
    }

    async fn compare_latest(&self, shard: &ModelReplica) -> Result<(), String> {
        for chunk in &self.chunks {
            self.read(shard, *chunk, self.snapshot(), None).await?.ok_or("a new snapshot has ended")?;
        }
        self.model.borrow_mut().check()
    }
}
