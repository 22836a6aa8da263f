//! The plan of a task and its report, as they travel. Both ends run the same release (R73).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use meridian_fragment::OperatorTiming;
use meridian_proto::{
    CatalogVersion, ChunkId, CommandId, Epoch, NodeId, ProducerId, Sequence, ShardId, Slot, TableId, TransactionId, Ts,
    wire,
};

use crate::prune::ScanTarget;
use crate::source::{PartitionTraffic, ReadStamp};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TaskPlan {
    #[prost(uint32, tag = "1")]
    pub stage: u32,
    /// The operators of one lane, each after its inputs.
    #[prost(message, repeated, tag = "2")]
    pub steps: Vec<Step>,
    /// Whether the lanes unite their rows for the gateway.
    #[prost(bool, tag = "3")]
    pub is_last: bool,
    /// A sort with the order in which the lanes are merged; empty for none.
    #[prost(bytes = "bytes", tag = "4")]
    pub merge: Bytes,
    #[prost(bool, tag = "5")]
    pub is_measured: bool,
    /// Set in the last stage, if its rows are inserted.
    #[prost(message, optional, tag = "6")]
    pub sink: Option<SinkStep>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SinkStep {
    #[prost(message, required, tag = "1")]
    pub table: wire::Table,
    /// Projections, each after its input.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub completion: Vec<Bytes>,
    /// The node of the task.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// An older view may have chunks that were dropped before the statement.
    #[prost(uint64, tag = "4")]
    pub catalog_version: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Step {
    #[prost(oneof = "StepKind", tags = "1, 2, 3, 4, 5, 6")]
    pub kind: Option<StepKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum StepKind {
    #[prost(message, tag = "1")]
    Scan(ScanStep),
    #[prost(message, tag = "2")]
    Rows(RowsStep),
    /// The position of an input of the stage.
    #[prost(uint32, tag = "3")]
    Shuffled(u32),
    /// An operator with one input.
    #[prost(bytes = "bytes", tag = "4")]
    Operator(Bytes),
    #[prost(bytes = "bytes", tag = "5")]
    Join(Bytes),
    /// The number of inputs whose rows are united.
    #[prost(uint32, tag = "6")]
    Union(u32),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScanStep {
    #[prost(bytes = "bytes", tag = "1")]
    pub schema: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub fragment: Bytes,
    #[prost(message, required, tag = "3")]
    pub stamp: StampMessage,
    #[prost(message, repeated, tag = "4")]
    pub targets: Vec<TargetMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RowsStep {
    #[prost(bytes = "bytes", tag = "1")]
    pub schema: Bytes,
    /// Empty in all tasks but one.
    #[prost(bytes = "bytes", tag = "2")]
    pub rows: Bytes,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct StampMessage {
    #[prost(uint64, tag = "1")]
    snapshot: u64,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(message, optional, tag = "3")]
    transaction: Option<wire::Transaction>,
    #[prost(uint32, tag = "4")]
    command: u32,
    #[prost(uint64, tag = "5")]
    query: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TargetMessage {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint32, tag = "2")]
    shard: u32,
    #[prost(message, repeated, tag = "3")]
    chunks: Vec<ChunkMessage>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct ChunkMessage {
    #[prost(uint64, tag = "1")]
    chunk: u64,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint32, tag = "3")]
    table: u32,
    #[prost(uint32, tag = "4")]
    slot: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TaskReport {
    #[prost(uint32, tag = "1")]
    pub stage: u32,
    #[prost(uint64, tag = "2")]
    pub rows_sent: u64,
    #[prost(uint64, tag = "3")]
    pub bytes_sent: u64,
    /// One for each step of the plan.
    #[prost(message, repeated, tag = "4")]
    pub steps: Vec<StepReport>,
}

/// The work of a step in all lanes of a task.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StepReport {
    #[prost(message, required, tag = "1")]
    pub timing: TimingMessage,
    #[prost(uint64, tag = "2")]
    pub bytes_spilled: u64,
    /// One for each target of a scan.
    #[prost(message, repeated, tag = "3")]
    pub traffic: Vec<TrafficMessage>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct TimingMessage {
    #[prost(uint64, tag = "1")]
    loops: u64,
    #[prost(uint64, tag = "2")]
    rows: u64,
    #[prost(uint64, tag = "3")]
    first_us: u64,
    #[prost(uint64, tag = "4")]
    total_us: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TrafficMessage {
    #[prost(uint64, tag = "1")]
    rows: u64,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(uint64, tag = "3")]
    elapsed_us: u64,
    #[prost(uint64, tag = "4")]
    retries: u64,
    #[prost(message, required, tag = "5")]
    remote: wire::ScanStatistics,
}

impl From<ReadStamp> for StampMessage {
    fn from(stamp: ReadStamp) -> Self {
        Self {
            snapshot: stamp.snapshot.0,
            version: stamp.version.0,
            transaction: stamp.own.map(|(transaction, _)| transaction.into()),
            command: stamp.own.map_or(0, |(_, command)| command.0),
            query: stamp.query,
        }
    }
}

impl From<StampMessage> for ReadStamp {
    fn from(stamp: StampMessage) -> Self {
        let id_of = |own: wire::Transaction| TransactionId {
            producer: ProducerId(own.producer),
            sequence: Sequence(own.sequence),
        };
        Self {
            snapshot: Ts(stamp.snapshot),
            version: CatalogVersion(stamp.version),
            own: stamp.transaction.map(|own| (id_of(own), CommandId(stamp.command))),
            query: stamp.query,
        }
    }
}

impl From<&ScanTarget> for TargetMessage {
    fn from(target: &ScanTarget) -> Self {
        let chunks = target.entries().map(|((chunk, epoch), (table, slot))| ChunkMessage {
            chunk: chunk.0,
            epoch: epoch.0,
            table: table.0,
            slot: slot.0,
        });
        Self { node: target.node.0, shard: target.shard.0.into(), chunks: chunks.collect() }
    }
}

impl From<&TargetMessage> for ScanTarget {
    fn from(target: &TargetMessage) -> Self {
        let entry = |chunk: &ChunkMessage| {
            ((ChunkId(chunk.chunk), Epoch(chunk.epoch)), (TableId(chunk.table), Slot(chunk.slot)))
        };
        Self::new(NodeId(target.node), ShardId(target.shard as u16), target.chunks.iter().map(entry))
    }
}

impl From<OperatorTiming> for TimingMessage {
    fn from(OperatorTiming { loops, rows, first, total }: OperatorTiming) -> Self {
        Self { loops, rows, first_us: first.as_micros() as u64, total_us: total.as_micros() as u64 }
    }
}

impl From<TimingMessage> for OperatorTiming {
    fn from(TimingMessage { loops, rows, first_us, total_us }: TimingMessage) -> Self {
        Self { loops, rows, first: Duration::from_micros(first_us), total: Duration::from_micros(total_us) }
    }
}

impl TrafficMessage {
    pub fn of(traffic: &PartitionTraffic) -> Self {
        Self {
            rows: traffic.rows.load(Ordering::Relaxed),
            bytes: traffic.bytes.load(Ordering::Relaxed),
            elapsed_us: traffic.elapsed_us.load(Ordering::Relaxed),
            retries: traffic.retries.load(Ordering::Relaxed),
            remote: traffic.remote(),
        }
    }

    pub fn add_to(&self, traffic: &PartitionTraffic) {
        traffic.note_rows(self.rows as usize, self.bytes);
        traffic.elapsed_us.fetch_add(self.elapsed_us, Ordering::Relaxed);
        traffic.retries.fetch_add(self.retries, Ordering::Relaxed);
        traffic.note_remote(&self.remote);
    }
}
