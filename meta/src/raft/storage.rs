//! Implements openraft's log storage with our log.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::Result;
use std::ops::RangeBounds;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{BasicNode, EntryPayload, LogState, Membership, OptionalSend, RaftLogReader};

use super::{CommandBytes, RaftEntry, RaftLogId, RaftVote, TypeConfig, to_entry_id, to_raft_id};
use crate::log::{LogStore, MemberConfig, MetaLogEntry, RaftPayload, StoredVote};

/// Most bytes of entries in one message, unless it has only one. A new leader sends an unfinished message again.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct RaftStorage(pub(super) LogStore);

impl RaftLogReader<TypeConfig> for RaftStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>> {
        Ok(self.0.entries(range, usize::MAX).into_iter().map(to_raft_entry).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>> {
        Ok(self.0.entries(start..end, MESSAGE_BYTES_MAX).into_iter().map(to_raft_entry).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>> {
        Ok(self.0.vote().map(to_raft_vote))
    }
}

impl RaftLogStorage<TypeConfig> for RaftStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>> {
        let (purged, last) = self.0.bounds();
        Ok(LogState { last_purged_log_id: purged.map(to_raft_id), last_log_id: last.map(to_raft_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<()> {
        self.0.save_vote(from_raft_vote(vote)).await
    }

    /// Raft waits for the sync. So a member whose disk stalls or is full neither leads nor queues up entries. Raft also
    /// takes a saved vote as proof that all earlier entries are durable, and our log lets a vote pass waiting entries.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(from_raft_entry).collect();
        self.0.append_and_sync(entries).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<RaftLogId>) -> Result<()> {
        self.0.truncate(last_kept.map_or(0, |last| last.index + 1)).await
    }

    async fn purge(&mut self, log_id: RaftLogId) -> Result<()> {
        self.0.purge(to_entry_id(&log_id)).await
    }
}

pub(super) fn to_raft_vote(vote: StoredVote) -> RaftVote {
    match vote.committed {
        true => RaftVote::new_committed(vote.term, vote.node),
        false => RaftVote::new(vote.term, vote.node),
    }
}

pub(super) fn from_raft_vote(vote: &RaftVote) -> StoredVote {
    StoredVote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

pub(super) fn to_raft_entry(entry: MetaLogEntry) -> RaftEntry {
    let payload = match entry.payload {
        RaftPayload::Blank => EntryPayload::Blank,
        RaftPayload::Command(bytes) => EntryPayload::Normal(CommandBytes(bytes)),
        RaftPayload::Members(members) => EntryPayload::Membership(to_raft_membership(members)),
    };
    openraft::Entry { log_id: to_raft_id(entry.id), payload }
}

pub(super) fn from_raft_entry(entry: RaftEntry) -> MetaLogEntry {
    let payload = match entry.payload {
        EntryPayload::Blank => RaftPayload::Blank,
        EntryPayload::Normal(CommandBytes(bytes)) => RaftPayload::Command(bytes),
        EntryPayload::Membership(membership) => RaftPayload::Members(from_raft_membership(&membership)),
    };
    MetaLogEntry { id: to_entry_id(&entry.log_id), payload }
}

pub(super) fn to_raft_membership(members: MemberConfig) -> Membership<u64, BasicNode> {
    let mut nodes: BTreeMap<_, _> = members.voters.iter().flatten().map(|node| (*node, BasicNode::default())).collect();
    nodes.extend(members.addresses.into_iter().map(|(node, address)| (node, BasicNode::new(address))));
    Membership::new(members.voters, nodes).expect("every voter has a node")
}

pub(super) fn from_raft_membership(membership: &Membership<u64, BasicNode>) -> MemberConfig {
    MemberConfig {
        voters: membership.get_joint_config().clone(),
        addresses: membership.nodes().map(|(node, basic)| (*node, basic.addr.clone())).collect(),
    }
}
