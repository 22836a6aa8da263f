//! Commit records that follow their last write intents in one sync (R47), and the footprints of writes (R48).

use futures::future::try_join_all;
use meridian_engine::{AppendedWrite, Decide, Write};
use meridian_proto::{Refusal, Ts};

use super::counts::Change;
use super::table::Row;
use super::world::{Activity, Replica, StatementBug, World};

impl World {
    /// Appends a transaction's last writes, one for each chunk, and its commit record if the shard agrees. Returns the
    /// floor for a second request to commit, which finds the commit record or writes it.
    pub async fn write_and_decide(
        &self,
        primary: &Replica,
        writes: Vec<(Write, Change)>,
        floor: Ts,
    ) -> Result<Ts, Refusal> {
        try_join_all(writes.iter().map(|(write, _)| primary.wait_for_room(write))).await?;
        let (transaction, mut appended, mut chunks) = (writes[0].0.transaction, Vec::new(), Vec::new());
        for (write, change) in writes {
            // The power may fail with the commit on the disk and nothing acknowledged.
            self.with_open(transaction, |open| {
                open.changes.push(change);
                open.pieces.insert(write.chunk, write.piece + 1);
            });
            appended.push(primary.append_now(&write, &[])?);
            chunks.push(write.chunk);
        }
        let (chunk, pieces) = self.with_open(transaction, |open| (open.holder, open.pieces[&open.holder]));
        let (epoch, participants) = (self.epoch(), self.chunks.clone());
        let decide = Decide { chunk, epoch, transaction, commit: true, max_read: floor, participants, pieces };
        if let Some(decided) = primary.decide_behind(decide, &chunks) {
            decided.await?;
            self.count(if chunks.len() > 1 { Activity::SharedSyncOfTwoChunks } else { Activity::SharedSync });
        }
        let written = try_join_all(appended.into_iter().map(AppendedWrite::acknowledged)).await?;
        Ok(written.iter().map(|written| written.max_read).fold(floor, Ts::max))
    }

    /// The positions of the columns in which each removed row equals an added one.
    pub fn kept_columns(&self, Change { removed, added, .. }: &Change) -> Vec<u32> {
        let is_kept = |position: &u32| {
            let value = |row: &Row| row.lasting_values()[*position as usize];
            self.statement_bug == Some(StatementBug::AllColumnsKept)
                || removed.iter().all(|old| added.iter().any(|new| value(old) == value(new)))
        };
        (0..3).filter(is_kept).collect()
    }
}
