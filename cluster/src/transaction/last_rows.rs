//! Sends the last rows of a transaction in the way that costs its commit least: in one phase, at once, or together
//! with the request to commit (R47).

use meridian_proto::rows::batch_bytes;
use meridian_proto::{Rejection, SchemaVersion};

use super::bundles::{BUNDLE_CHUNKS_MAX, TableBatch, encode_writes};
use super::change::ChunkWrite;
use super::{StatementStamp, Transaction};

/// Size of the last rows up to which the commit record's shard waits for the other shards, to save a sync.
const KEPT_BYTES_MAX: usize = 128 << 10;

impl Transaction {
    /// Writes batches whose rows take `bytes`. Small ones are left to the commit, unless one phase is enough.
    pub(super) async fn write_last(
        &mut self,
        batches: Vec<TableBatch>,
        bytes: usize,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.end_incoming();
        self.core.note_snapshot(stamp.snapshot);
        if let [only] = &batches[..]
            && !self.core.has_writes()
            && self.relies_only_on(only.write.chunk)
        {
            return self.write_in_one_phase(only, stamp).await;
        }
        self.leave_to_commit(batches, bytes, stamp).await
    }

    /// Tells that only new rows and the commit follow the next change, which therefore need not be awaited.
    pub fn expect_commit(&mut self) {
        self.expects_commit = true;
    }

    pub(super) async fn leave_change_to_commit(
        &mut self,
        writes: Vec<ChunkWrite>,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        let bytes = writes.iter().map(|write| batch_bytes(&write.rows)).sum();
        let as_batch = |write| TableBatch { write, schema_version, unique_keys: Vec::new() };
        self.leave_to_commit(writes.into_iter().map(as_batch).collect(), bytes, stamp).await
    }

    /// Registers write intents that nothing reads before the commit, and that the commit waits for.
    async fn leave_to_commit(
        &mut self,
        batches: Vec<TableBatch>,
        bytes: usize,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        // All shards work on a large batch at the same time.
        if batches.len() > BUNDLE_CHUNKS_MAX || bytes > KEPT_BYTES_MAX {
            return self.start_table_batches(batches, stamp).await;
        }

        let encoded = encode_writes(self.register_intents(batches, stamp));
        self.unsent.extend(encoded.inspect_err(|rejection| self.failed = Some(rejection.clone()))?);
        Ok(())
    }

    async fn write_in_one_phase(&mut self, batch: &TableBatch, stamp: StatementStamp) -> Result<(), Rejection> {
        let chunk = batch.write.chunk;
        self.confirm_old_locks().await?;

        let header = self.core.only_batch(chunk);
        let mut request = self.inner.batch_request(self.id, header, &batch.write.rows, batch.schema_version, stamp)?;
        request.has_locks = self.has_locks_in(chunk);
        if !batch.unique_keys.is_empty() {
            // The write releases the locks of its keys itself, but they need renewals while it waits.
            self.inner.open.note_locks(self.id.sequence.0, chunk);
            request.unique_keys.clone_from(&batch.unique_keys);
        }
        self.send_in_one_phase(chunk, request).await
    }
}
