//! Runs a chunk's replica: one input, then its effects and the records that became acknowledged, all without a yield.

use std::rc::Rc;

use meridian_proto::{ChunkId, Rejection};

use super::Inner;
use super::chunk::{ChunkState, ShardChunk};
use super::commit::RecordAuthor;
use super::pending::StartedRequest;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::record::{LocalRecord, RecordBody};
use crate::replica::{ReplicaEffect, ReplicaReply};

impl<D: Disk> Inner<D> {
    /// Runs a request from its arrival to its answer.
    pub async fn step<T>(
        &self,
        chunk: ChunkId,
        step: impl FnOnce(&mut ChunkState<D>) -> Result<ReplicaReply<T>, Rejection>,
    ) -> Result<T, Rejection> {
        self.check_alive()?;
        self.start(&self.chunk(chunk)?, step)?.finish().await
    }

    /// Gives a request to the replica.
    pub fn start<T>(
        &self,
        chunk: &Rc<ShardChunk<D>>,
        step: impl FnOnce(&mut ChunkState<D>) -> Result<ReplicaReply<T>, Rejection>,
    ) -> Result<StartedRequest<T>, Rejection> {
        self.check_alive()?;
        if chunk.is_leaving() {
            return Err(Rejection::Dropping(chunk.id));
        }
        self.drive(chunk, |state| {
            let step = step(state);
            // A new epoch may reject earlier callers. This caller must not be among them.
            self.carry_out(chunk, state);
            if matches!(step, Ok(ReplicaReply::Wait { .. })) {
                self.commits.hurry();
            }
            Ok(state.pending.start(step?))
        })
    }

    /// Gives any input to the replica.
    pub fn drive<T>(&self, chunk: &Rc<ShardChunk<D>>, input: impl FnOnce(&mut ChunkState<D>) -> T) -> T {
        let (result, applied) = self.counting(chunk, |state| {
            let result = input(state);
            self.carry_out(chunk, state);
            (result, state.replica.next_replicated().is_some().then(|| state.apply_replicated()))
        });
        match applied {
            None => {}
            Some(Ok(_)) => {
                self.note_work(chunk);
                self.flush_if_due();
            }
            Some(Err(reason)) => self.fail(EngineError::Rows(reason)),
        }
        result
    }

    /// Applies the records that were synced, or that waited for a flush or a purge.
    pub fn resume(&self, chunk: &Rc<ShardChunk<D>>) {
        self.drive(chunk, |_| ());
    }

    fn carry_out(&self, chunk: &Rc<ShardChunk<D>>, state: &mut ChunkState<D>) {
        for effect in state.replica.take_effects() {
            match effect {
                ReplicaEffect::Log(record) => {
                    match &record.body {
                        RecordBody::Rows(rows) => {
                            state.pending.hold_rows(record.lsn, None, record.bytes());
                            if let Some(deleted) = &rows.deleted {
                                state.pending.hold_tombstone(record.lsn, deleted.memory_bytes());
                            }
                        }
                        RecordBody::Local(LocalRecord::Cut) => state.pending.drop_rows_after(record.lsn),
                        _ => {}
                    }
                    if state.replica.has_peers() {
                        self.outbox.want_ticks(chunk.id);
                    }
                    self.enqueue(record, RecordAuthor::Replica(Rc::clone(chunk)));
                }
                ReplicaEffect::Reject { after, rejection } => {
                    // The rejected records may be cut, and others take their place.
                    state.footprints.clear();
                    state.pending.reject_after(after, &rejection);
                }
                ReplicaEffect::Send(outgoing) if self.commits.is_deferring.get() => {
                    self.outbox.defer(chunk.id, outgoing)
                }
                ReplicaEffect::Send(outgoing) => self.outbox.push(chunk.id, outgoing),
            }
        }
    }

    /// Schedules the background work that the chunk's acknowledged records need.
    pub fn note_work(&self, chunk: &ShardChunk<D>) {
        let state = chunk.state.borrow();
        let folded = state.replica.state();
        if !folded.intents.is_empty() {
            self.intents.chunks.borrow_mut().insert(chunk.id);
        }
        if !folded.tombstones.is_empty() {
            self.rewrites.due.note_tombstones(chunk.id);
        }
        if folded.compression_request.is_some() {
            self.rewrites.due.note_compression_request(chunk.id);
        }
        if state.awaits_purge() {
            self.rewrites.due.raise();
        }
    }
}
