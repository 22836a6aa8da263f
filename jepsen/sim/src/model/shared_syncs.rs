//! Commit records that follow their last write intents in one sync (R47), and the footprints of writes (R48).

use futures::future::try_join_all;
use meridian_engine::{AppendedWrite, DecideTransaction, ReplicaWrite};
use meridian_proto::{Rejection, Ts};

use super::counts::ModelChange;
use super::table::CountedRow;
use super::world::{ModelActivity, ModelReplica, ModelWorld, StatementBug};

impl ModelWorld {
    /// Appends a transaction's last writes, one for each chunk, and its commit record if the shard agrees. Returns the
    /// floor for a second request to commit, which finds the commit record or writes it.
    pub async fn write_and_decide(
        &self,
        primary: &ModelReplica,
        writes: Vec<(ReplicaWrite, ModelChange)>,
        floor: Ts,
    ) -> Result<Ts, Rejection> {
        try_join_all(writes.iter().map(|(write, _)| primary.wait_for_room(write))).await?;
        let (transaction, mut appended, mut chunks) = (writes[0].0.transaction, Vec::new(), Vec::new());
        for (write, change) in writes {
            // The power may fail with the commit on the disk and nothing acknowledged.
            self.with_open(transaction, |open| {
                open.changes.push(change);
                open.batch_counts.insert(write.chunk, write.batch_number + 1);
            });
            appended.push(primary.append_now(&write, &[])?);
            chunks.push(write.chunk);
        }
        let (chunk, batch_count) =
            self.with_open(transaction, |open| (open.record_chunk, open.batch_counts[&open.record_chunk]));
        let (epoch, participants) = (self.epoch(), self.chunks.clone());
        let decide =
            DecideTransaction { chunk, epoch, transaction, commit: true, max_read: floor, participants, batch_count };
        if let Some(decided) = primary.decide_behind(decide, &chunks) {
            decided.await?;
            self.count(if chunks.len() > 1 { ModelActivity::SharedSyncOfTwoChunks } else { ModelActivity::SharedSync });
        }
        let written = try_join_all(appended.into_iter().map(AppendedWrite::acknowledged)).await?;
        Ok(written.iter().map(|written| written.max_read).fold(floor, Ts::max))
    }

    /// The positions of the columns in which each removed row equals an added one.
    pub fn kept_columns(&self, ModelChange { removed, added, .. }: &ModelChange) -> Vec<u32> {
        let is_kept = |position: &u32| {
            let value = |row: &CountedRow| row.lasting_values()[*position as usize];
            self.statement_bug == Some(StatementBug::AllColumnsKept)
                || removed.iter().all(|old| added.iter().any(|new| value(old) == value(new)))
        };
        (0..3).filter(is_kept).collect()
    }
}
