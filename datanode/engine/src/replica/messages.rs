//! Messages between the replicas of a chunk, and the effects that a replica asks of its owner. Any message may be lost,
//! repeated or overtaken.

use meridian_proto::replicas::{InSyncProposal, LogPosition};
use meridian_proto::{Epoch, Lsn, NodeId, Rejection};

use crate::record::LogRecord;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Append(AppendRecords),
    Progress(LogProgress),
    /// A node's answer to an append for a chunk of which it has no replica.
    Missing(Epoch),
    /// A replica's answer to a primary that lacks acknowledged records, because it runs on an old copy of its disk.
    Ahead(Epoch),
}

/// Records from the primary. Without records it asks for a [`LogProgress`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRecords {
    pub epoch: Epoch,
    /// Last position of each recent epoch in the primary's log, by which the receiver aligns.
    pub epoch_ends: Vec<LogPosition>,
    /// Last LSN that the whole in-sync set holds (R8).
    pub acknowledged: Lsn,
    /// LSN before the first record.
    pub previous: Lsn,
    pub records: Vec<LogRecord>,
}

/// The log of an aligned replica, in sync or lagging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogProgress {
    pub epoch: Epoch,
    pub durable: Lsn,
    /// Greatest [`AppendRecords::acknowledged`] that the sender has seen.
    pub acknowledged: Lsn,
    /// End of the sender's log, if it rejected records that would have left a gap (R8).
    pub gap_after: Option<Lsn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaEffect {
    /// Write the record to the WAL, in order, and report the result.
    Log(LogRecord),
    /// Reject the callers that wait for an LSN above `after`.
    Reject {
        after: Lsn,
        rejection: Rejection,
    },
    Send(OutboxEntry),
}

/// A message or request that leaves the node. The replica repeats it until it sees the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutboxEntry {
    Message {
        to: NodeId,
        message: PeerMessage,
    },
    /// A request to the meta group. The answer is a new epoch.
    Proposal(InSyncProposal),
    /// A copy of the chunk for a lagging replica that the retained records cannot bring up to date (R9).
    Copy {
        to: NodeId,
        epoch: Epoch,
    },
    /// A request to the meta group to take this replica out of the in-sync set: it lacks acknowledged records.
    Outdated,
}

impl PeerMessage {
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        match self {
            Self::Append(AppendRecords { epoch, .. })
            | Self::Progress(LogProgress { epoch, .. })
            | Self::Missing(epoch)
            | Self::Ahead(epoch) => *epoch,
        }
    }
}
