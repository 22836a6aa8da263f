//! The records that end a chunk's history: the floor of its commit timestamps (R38), and the tier record (R39).

use std::sync::Arc;

use meridian_proto::sqlstate::OBJECT_IN_USE;
use meridian_proto::{Epoch, Lsn, Rejection, SegmentId, Ts};

use super::Replica;
use super::planted::{EngineBug, is_planted};
use super::requests::ReplicaReply;
use crate::record::{LogRecord, RecordBody, TierV1};

impl Replica {
    /// Rejects older snapshots from now on, and tells all replicas that no later tombstone has one.
    pub fn raise_floor(&mut self, epoch: Epoch, floor: Ts) -> Result<ReplicaReply<()>, Rejection> {
        self.check(epoch)?;
        if floor <= self.state.floor {
            return Ok(ReplicaReply::Done(()));
        }
        // Later commits lie above the floor, as if a reader had been there.
        self.max_read = self.max_read.max(floor);
        self.raise_gc_horizon(floor);
        Ok(ReplicaReply::Wait { lsn: self.append(RecordBody::Floor(floor)), answer: () })
    }

    /// The end of the log, at which a round may begin: no record is pending and no transaction is undecided.
    pub fn quiet_end(&self, epoch: Epoch) -> Result<Lsn, Rejection> {
        self.check(epoch)?;
        if self.is_retired {
            return Err(Rejection::Dropping(self.chunk));
        }
        if self.is_short() {
            return Err(Rejection::Unavailable(self.shortage()));
        }
        let is_quiet = self.state.intents.is_empty() && self.appended() == self.acknowledged();
        if is_quiet { Ok(self.appended()) } else { Err(self.being_written()) }
    }

    /// Rejects a round that began at `begun` if the log has grown since.
    pub fn check_quiet_since(&self, epoch: Epoch, begun: Lsn) -> Result<(), Rejection> {
        if self.quiet_end(epoch)? == begun || is_planted(EngineBug::TieredDespiteWrites) {
            return Ok(());
        }
        Err(self.being_written())
    }

    /// Ends a round that began at `begun`.
    pub fn tier(&mut self, epoch: Epoch, begun: Lsn, tier: TierV1) -> Result<ReplicaReply<()>, Rejection> {
        self.check_quiet_since(epoch, begun)?;
        Ok(ReplicaReply::Wait { lsn: self.append(RecordBody::Tier(Arc::new(tier))), answer: () })
    }

    /// Whether a tier record only waits for its owner to apply it, or the records before it.
    #[must_use]
    pub fn has_replicated_tier_record(&self) -> bool {
        let ripe_upto = self.log.confirmed().min(self.durable());
        self.log.pending().take_while(|record| record.lsn <= ripe_upto).any(|record| tier_of(record).is_some())
    }

    #[must_use]
    pub fn has_pending_tier(&self) -> bool {
        self.log.pending().any(|record| tier_of(record).is_some())
    }

    /// The objects of the last tier record that is acknowledged, and of the pending ones.
    pub fn named_objects(&self) -> impl Iterator<Item = SegmentId> {
        let pending = self.log.pending().filter_map(tier_of).flat_map(|tier| &tier.objects).map(|object| object.id());
        self.state.objects.iter().copied().filter(|_| !is_planted(EngineBug::PurgedObjectsCollected)).chain(pending)
    }

    fn being_written(&self) -> Rejection {
        let message = format!("chunk {} is being written, and can be tiered once the writes have ended", self.chunk);
        Rejection::Statement { sqlstate: OBJECT_IN_USE.to_owned(), message }
    }
}

fn tier_of(record: &LogRecord) -> Option<&TierV1> {
    if let RecordBody::Tier(tier) = &record.body { Some(tier) } else { None }
}
