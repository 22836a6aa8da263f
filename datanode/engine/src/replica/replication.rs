//! Replication: the primary ships its log, and the other replicas align with it and report their progress.

use meridian_proto::replicas::LogPosition;
use meridian_proto::{Epoch, Lsn, NodeId};

use super::Replica;
use super::messages::{AppendRecords, LogProgress, OutboxEntry, PeerMessage, ReplicaEffect};
use super::peers::{PeerProgress, PeerTracker};
use super::planted::{EngineBug, is_planted};
use super::role::{ReplicaRole, RoleEvent};
use crate::record::{LocalRecord, LogRecord};

impl Replica {
    /// Takes a message of another replica. A message of another epoch is dropped: only the catalog gives epochs.
    pub fn deliver(&mut self, from: NodeId, message: PeerMessage) {
        if message.epoch() != self.set.epoch || self.role == ReplicaRole::Fenced {
            return;
        }
        match (message, self.role.leads()) {
            (PeerMessage::Append(append), false) if from == self.set.primary => self.on_append(append),
            (PeerMessage::Progress(progress), true) => self.on_progress(from, progress),
            (PeerMessage::Missing(_), true) => self.request_copy(from),
            (PeerMessage::Ahead(_), true) if self.set.in_sync.contains(&from) => self.resign_as_outdated(),
            _ => {}
        }
    }

    /// Retries messages that may have been lost, and proposes a change of the in-sync set when one is due.
    pub fn tick(&mut self) {
        if let Some(proposal) = self.peers.proposal.clone() {
            self.effects.push(ReplicaEffect::Send(OutboxEntry::Proposal(proposal)));
        }
        if self.is_outdated && self.set.in_sync.contains(&self.node) {
            self.effects.push(ReplicaEffect::Send(OutboxEntry::Outdated));
        }
        if !self.role.leads() {
            return;
        }
        self.peers.age_ticks = self.peers.age_ticks.saturating_add(1);
        self.peers.pick_closing_in(&self.set, self.log.confirmed(), &self.limits);
        self.confirm_held();
        let (appended, confirmed) = (self.appended(), self.log.confirmed());
        let mut behind = Vec::new();
        for (node, peer) in &mut self.peers.all {
            peer.copy_ticks = peer.copy_ticks.saturating_sub(1);
            peer.stalled_ticks = peer.stalled_ticks.saturating_add((peer.durable < appended).into());
            if peer.durable < appended || peer.acknowledged < confirmed {
                peer.silent_ticks = peer.silent_ticks.saturating_add(1);
                behind.push((*node, peer.sent));
            }
        }
        // A peer that has missed records answers an empty append with the place of its gap.
        behind.into_iter().for_each(|(node, sent)| self.send_append(node, sent, Vec::new()));
        self.propose_if_due();
    }

    /// Whether a tick has anything to do before the next record is appended.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        let is_behind = |peer: &PeerProgress| peer.durable.min(peer.acknowledged) < self.appended();
        let is_busy = !self.set.lagging.is_empty() || self.peers.all.values().any(is_behind);
        self.is_outdated || self.peers.proposal.is_some() || (self.role.leads() && is_busy)
    }

    /// Number of records that the slowest peer is not known to hold.
    #[must_use]
    pub fn lag_records(&self) -> u64 {
        if self.role.leads() { self.appended().0.saturating_sub(self.peers.unneeded().0) } else { 0 }
    }

    /// Size of the acknowledged records that are kept for lagging replicas.
    #[must_use]
    pub fn retained_bytes(&self) -> usize {
        self.log.retained_bytes()
    }

    /// Drops the records that are retained for lagging replicas. A replica that needs them gets a copy.
    pub fn forget_retained(&mut self) {
        self.log.trim(self.acknowledged(), 0);
    }

    /// Whether the log can continue a copy that ends at `upto`, with half of the budget left for further writes.
    #[must_use]
    pub fn can_continue(&self, upto: Lsn) -> bool {
        let tail = self.log.after(upto).take_while(|record| record.lsn <= self.acknowledged());
        self.log.reaches_back_to(upto)
            && tail.map(LogRecord::bytes).sum::<usize>() <= self.limits.retained_bytes_max / 2
    }

    /// Whether this primary has other replicas.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        !self.peers.all.is_empty()
    }

    /// Whether a copy of this epoch that ends at `upto` may replace this replica. A late copy must not take back
    /// records that the primary counts on (R7).
    #[must_use]
    pub fn accepts_copy(&self, epoch: Epoch, upto: Lsn) -> bool {
        epoch == self.set.epoch && self.role == ReplicaRole::Lagging && upto > self.appended()
    }

    fn on_append(&mut self, append: AppendRecords) {
        if self.role == ReplicaRole::Aligning {
            if self.is_ahead_of(&append.epoch_ends) {
                let message = PeerMessage::Ahead(self.set.epoch);
                return self.effects.push(ReplicaEffect::Send(OutboxEntry::Message { to: self.set.primary, message }));
            }
            self.align(&append.epoch_ends);
        }
        self.log.confirm(append.acknowledged);
        let before = self.appended();
        for record in append.records {
            if self.log.is_next(&record) && record.chunk == self.chunk && record.epoch <= append.epoch {
                self.push(LogRecord { acknowledged: self.log.confirmed().min(record.lsn), ..record });
            }
        }
        // New records are answered when they are durable.
        if self.appended() == before {
            self.report((append.previous > before).then_some(before));
        }
    }

    /// Whether acknowledged records lie beyond the end of the primary's log at its promotion.
    fn is_ahead_of(&self, epoch_ends: &[LogPosition]) -> bool {
        let sure = self.log.confirmed().min(self.appended());
        self.log.end().epoch < self.set.epoch && epoch_ends.iter().all(|end| end.lsn < sure)
    }

    fn resign_as_outdated(&mut self) {
        self.reject_waiting("the primary lacks acknowledged records");
        self.change_role(RoleEvent::PositionsLost);
        (self.is_outdated, self.peers) = (true, PeerTracker::default());
    }

    /// Cuts the log at the last position that it shares with the primary's (R8).
    fn align(&mut self, epoch_ends: &[LogPosition]) {
        // A record of the current epoch came from this primary, before a restart here.
        let is_aligned = self.log.end().epoch == self.set.epoch;
        let common = self.log.common_with(epoch_ends);
        if !is_aligned && common < self.appended() {
            self.log.cut(common);
            self.write_to_disk(LogRecord {
                lsn: common,
                ..LogRecord::local(self.chunk, self.set.epoch, LocalRecord::Cut)
            });
        }
        let is_in_sync = self.set.in_sync.contains(&self.node);
        self.change_role(if is_in_sync { RoleEvent::AlignedInSync } else { RoleEvent::AlignedBehind });
    }

    pub(super) fn report_durable(&mut self) {
        if is_planted(EngineBug::AppliesUnacknowledged) {
            self.log.confirm(self.durable());
        }
        if matches!(self.role, ReplicaRole::InSync | ReplicaRole::Lagging) {
            // One report is enough for a whole group commit.
            self.effects.pop_if(|last| matches!(last, ReplicaEffect::Send(OutboxEntry::Message { .. })));
            self.report(None);
        }
    }

    fn report(&mut self, gap_after: Option<Lsn>) {
        let (epoch, durable, acknowledged) = (self.set.epoch, self.durable(), self.log.confirmed());
        let message = PeerMessage::Progress(LogProgress { epoch, durable, acknowledged, gap_after });
        self.effects.push(ReplicaEffect::Send(OutboxEntry::Message { to: self.set.primary, message }));
    }

    fn on_progress(&mut self, from: NodeId, progress: LogProgress) {
        let appended = self.appended();
        let Some(peer) = self.peers.all.get_mut(&from).filter(|_| progress.durable <= appended) else { return };
        if progress.durable > peer.durable {
            (peer.durable, peer.stalled_ticks) = (progress.durable, 0);
        }
        peer.acknowledged = peer.acknowledged.max(progress.acknowledged);
        let sent = progress.gap_after.map_or(peer.sent, |end| end.min(appended)).max(peer.durable);
        peer.sent = sent;
        if !self.log.reaches_back_to(sent) {
            // The peer stays silent by this count, so it leaves the in-sync set and then gets its copy.
            return self.request_copy(from);
        }
        peer.silent_ticks = 0;
        self.confirm_held();
        if sent < appended {
            self.send_after(from, sent);
        }
        self.log.trim(self.peers.unneeded(), self.limits.retained_bytes_max);
        self.propose_if_due();
    }

    pub(super) fn confirm_held(&mut self) {
        if let Some(held) = self.peers.held(&self.set, self.durable()) {
            self.log.confirm(held);
        }
    }

    fn request_copy(&mut self, to: NodeId) {
        let is_possible = self.role == ReplicaRole::Primary && self.set.lagging.contains(&to);
        let Some(peer) = self.peers.all.get_mut(&to).filter(|peer| is_possible && peer.copy_ticks == 0) else { return };
        peer.copy_ticks = self.limits.lost_ticks;
        self.effects.push(ReplicaEffect::Send(OutboxEntry::Copy { to, epoch: self.set.epoch }));
    }

    fn propose_if_due(&mut self) {
        if self.peers.proposal.is_none() {
            self.peers.proposal = self.peers.pick_proposal(&self.set, self.log.confirmed(), &self.limits);
            self.effects.extend(self.peers.proposal.clone().map(OutboxEntry::Proposal).map(ReplicaEffect::Send));
        }
    }

    /// Sends the newest record to the peers that were sent all others.
    pub(super) fn send_newest(&mut self) {
        let previous = Lsn(self.appended().0 - 1);
        let current = self.peers.all.iter().filter(|(_, peer)| peer.sent == previous).map(|(node, _)| *node);
        for node in current.collect::<Vec<_>>() {
            self.send_after(node, previous);
        }
    }

    fn send_after(&mut self, to: NodeId, previous: Lsn) {
        let mut bytes = 0;
        let fits = |record: &&LogRecord| {
            let has_room = bytes < self.limits.message_bytes_max;
            bytes += record.bytes();
            has_room
        };
        let records: Vec<LogRecord> = self.log.after(previous).take_while(fits).cloned().collect();
        self.peers.all.entry(to).and_modify(|peer| peer.sent = Lsn(previous.0 + records.len() as u64));
        self.send_append(to, previous, records);
    }

    fn send_append(&mut self, to: NodeId, previous: Lsn, records: Vec<LogRecord>) {
        let (epoch, epoch_ends, acknowledged) = (self.set.epoch, self.peers.epoch_ends.clone(), self.log.confirmed());
        let message = PeerMessage::Append(AppendRecords { epoch, epoch_ends, acknowledged, previous, records });
        self.effects.push(ReplicaEffect::Send(OutboxEntry::Message { to, message }));
    }
}
