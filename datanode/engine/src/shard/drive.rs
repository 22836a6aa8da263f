//! Runs a chunk's replica: one input, then its effects and the records that became acknowledged, all without a yield.

use std::rc::Rc;

use meridian_proto::{ChunkId, Refusal};

use super::Inner;
use super::chunk::{Chunk, ChunkState};
use super::commit::Author;
use super::pending::Started;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::record::{Body, Local};
use crate::replica::{Effect, Step};

impl<D: Disk> Inner<D> {
    /// Runs a request from its arrival to its answer.
    pub async fn step<T>(
        &self,
        chunk: ChunkId,
        step: impl FnOnce(&mut ChunkState<D>) -> Result<Step<T>, Refusal>,
    ) -> Result<T, Refusal> {
        self.check_alive()?;
        self.start(&self.chunk(chunk)?, step)?.finish().await
    }

    /// Gives a request to the replica.
    pub fn start<T>(
        &self,
        chunk: &Rc<Chunk<D>>,
        step: impl FnOnce(&mut ChunkState<D>) -> Result<Step<T>, Refusal>,
    ) -> Result<Started<T>, Refusal> {
        self.check_alive()?;
        if chunk.is_leaving() {
            return Err(Refusal::Dropping(chunk.id));
        }
        self.drive(chunk, |state| {
            let step = step(state);
            // A new epoch may reject earlier callers. This caller must not be among them.
            self.carry_out(chunk, state);
            if matches!(step, Ok(Step::Wait { .. })) {
                self.commits.hurry();
            }
            Ok(state.pending.start(step?))
        })
    }

    /// Gives any input to the replica.
    pub fn drive<T>(&self, chunk: &Rc<Chunk<D>>, input: impl FnOnce(&mut ChunkState<D>) -> T) -> T {
        let (result, applied) = self.counting(chunk, |state| {
            let result = input(state);
            self.carry_out(chunk, state);
            (result, state.replica.ripe().is_some().then(|| state.apply_ripe()))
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
    pub fn resume(&self, chunk: &Rc<Chunk<D>>) {
        self.drive(chunk, |_| ());
    }

    fn carry_out(&self, chunk: &Rc<Chunk<D>>, state: &mut ChunkState<D>) {
        for effect in state.replica.take_effects() {
            match effect {
                Effect::Log(record) => {
                    match &record.body {
                        Body::Rows(_) => state.pending.hold_rows(record.lsn, None, record.bytes()),
                        Body::Local(Local::Cut) => state.pending.drop_rows_after(record.lsn),
                        _ => {}
                    }
                    if state.replica.has_peers() {
                        self.outbox.want_ticks(chunk.id);
                    }
                    self.enqueue(record, Author::Replica(Rc::clone(chunk)));
                }
                Effect::Refuse { after, refusal } => {
                    // The rejected records may be cut, and others take their place.
                    state.footprints.clear();
                    state.pending.refuse_after(after, &refusal);
                }
                Effect::Send(outgoing) if self.commits.is_deferring.get() => self.outbox.defer(chunk.id, outgoing),
                Effect::Send(outgoing) => self.outbox.push(chunk.id, outgoing),
            }
        }
    }

    /// Schedules the background work that the chunk's acknowledged records need.
    pub fn note_work(&self, chunk: &Chunk<D>) {
        let state = chunk.state.borrow();
        let folded = state.replica.state();
        if !folded.stages.is_empty() {
            self.stages.chunks.borrow_mut().insert(chunk.id);
        }
        if !folded.deletions.is_empty() {
            self.rewrites.due.note_deletions(chunk.id);
        }
        if folded.wish.is_some() {
            self.rewrites.due.note_wish(chunk.id);
        }
        if state.awaits_purge() {
            self.rewrites.due.raise();
        }
    }
}
