//! Messages between gateways and primaries.

use meridian_engine::replica::{Answer, Decide, Decision, Question, Resolve, WriteAnswer, WriteRequest};
use meridian_proto::{ChunkId, Epoch, TransactionId, Ts};

/// Number of a gateway's call. The answer has the same number.
pub type CallId = u64;

#[derive(Clone, Debug)]
pub enum Request {
    Write(WriteRequest),
    Decide(Decide),
    Resolve(Resolve),
    Outcome(Question),
    /// Raises `max_read_ts`, then waits for pending records below the snapshot.
    BeginRead {
        epoch: Epoch,
        snapshot: Ts,
    },
    /// Reads the rows at the snapshot. `resolved`: the outcomes of foreign stages that the reader has learned.
    Read {
        epoch: Epoch,
        snapshot: Ts,
        resolved: Vec<(TransactionId, Ts)>,
    },
}

#[derive(Clone, Debug)]
pub enum Response {
    Written {
        answer: WriteAnswer,
        max_read: Ts,
    },
    Decided(Decision),
    Resolved,
    Outcome(Answer),
    ReadBegun {
        foreign: Vec<(TransactionId, ChunkId)>,
    },
    /// Number of visible pieces for each transaction.
    Rows(Vec<(TransactionId, usize)>),
    /// Refused. `retry`: the call may succeed later or with another epoch.
    Refused {
        retry: bool,
    },
}

/// A message in flight.
#[derive(Clone, Debug)]
pub enum Message {
    ToChunk { chunk: ChunkId, call: CallId, gateway: usize, request: Request },
    ToGateway { gateway: usize, call: CallId, response: Response },
}
