//! Requests in their internal form. They are parsed from the wire once, at the edge.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use datafusion::physical_plan::ExecutionPlan;
use meridian_cluster::{MaintenanceKind, PlanObject};
use meridian_engine::{DecideTransaction, DeletedRows, ReplicaWrite, ResolvedSequences, WriteMode};
use meridian_fragment::{BARE_VERSION, SharedFragment, decode, decode_bare, fragment_version, leaf_of, leaves_of};
use meridian_proto::compression::Compression;
use meridian_proto::convert::ConvertError;
use meridian_proto::row_hash::{sort_distinct, unpack_hashes};
use meridian_proto::{
    CatalogVersion, ChunkId, CommandId, Epoch, Rejection, SchemaVersion, Sequence, ShardId, TransactionId, Ts,
    WIRE_VERSION, wire,
};

use crate::lock_queue::LockQueueEntry;
use crate::locks::{LockHashes, RequestedLocks};
use crate::successions::ReplacedRows;

/// A chunk with its epoch, as the sender knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRef {
    pub chunk: ChunkId,
    pub epoch: Epoch,
}

pub struct WriteCall {
    pub version: CatalogVersion,
    pub write: ReplicaWrite,
    /// The timestamp above which a write in one phase commits; `None` for a write intent.
    pub floor: Option<Ts>,
    /// Whether the write relies on locks in its chunk.
    pub has_locks: bool,
    /// The portion that has the rows.
    pub portion: Option<u64>,
    /// Locks that a write in one phase takes for itself.
    pub lock: Option<(RequestedLocks, LockQueueEntry)>,
    /// Columns in which each deleted row equals an added one.
    pub kept_columns: Vec<u32>,
    /// Keys that the shard locks and checks before it appends the rows.
    pub unique_keys: Vec<wire::LockedKey>,
    /// Whether the commit of a write in one phase releases all locks of its transaction.
    pub releases_locks: bool,
    /// What becomes of the deleted rows; `None` if the gateway does not tell (R60).
    pub replaced: Option<ReplacedRows>,
    /// Whether the answer may precede the sync (R86).
    pub allows_early_answer: bool,
}

pub struct ConfirmCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
    pub transaction: TransactionId,
    pub batch_count: u32,
    pub has_locks: bool,
}

pub struct LockCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
    pub transaction: TransactionId,
    pub wanted: RequestedLocks,
    pub has_locks: bool,
    pub wait: Duration,
    /// Rows that must be unchanged since this snapshot.
    pub rows: Option<DeletedRowsAtSnapshot>,
    /// The portion that has the locks and the rows.
    pub portion: Option<u64>,
    pub wants_time_max: bool,
    pub queue_entry: LockQueueEntry,
    pub search: Option<wire::KeySearch>,
    /// The parallel round that the request belongs to, or that it revokes.
    pub round: Option<u64>,
    pub revokes: bool,
    /// Whether changed rows are listed in the answer instead of being a conflict.
    pub reports_changed: bool,
    /// Set if locks are to be released instead.
    pub release: Option<LockRelease>,
    /// Rows to follow from this snapshot on (R60).
    pub successor_search: Option<(wire::SuccessorSearch, Ts)>,
    /// Whether the call waits for the write intents of other transactions.
    pub awaits_intents: bool,
}

/// The locks that were added from a lock mark on, up to that of the call (R58).
pub struct LockRelease {
    pub since: u64,
    /// `None` for all of them.
    pub only: Option<LockHashes>,
}

pub struct UndoCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
    pub transaction: TransactionId,
    pub from: CommandId,
    pub batch_count: u32,
}

pub struct DecideCall {
    pub version: CatalogVersion,
    pub record_chunk: ChunkRef,
    pub transaction: TransactionId,
    pub commit: bool,
    pub max_read: Ts,
    pub participants: Vec<ChunkId>,
    pub batch_count: u32,
    /// Whether the decision releases all locks of the transaction.
    pub releases_locks: bool,
}

pub struct ResolveCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
    pub transaction: TransactionId,
    pub commit: Option<Ts>,
}

pub struct OutcomeCall {
    pub version: CatalogVersion,
    pub record_chunk: ChunkRef,
    pub transaction: TransactionId,
    pub snapshot: Ts,
}

pub struct SealCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
}

pub struct MaintainCall {
    pub version: CatalogVersion,
    pub chunk: ChunkRef,
    pub maintenance: MaintenanceKind,
    /// Settings of the sender's transaction, in place of the table's.
    pub compression: Option<Compression>,
}

pub struct ChunkSizesCall {
    pub version: CatalogVersion,
    pub chunks: Vec<ChunkRef>,
}

#[derive(Clone)]
pub struct ScanCall {
    pub version: CatalogVersion,
    pub snapshot: Ts,
    /// Shows the scan its own transaction's write intents, from commands below this one.
    pub own: Option<(TransactionId, CommandId)>,
    pub shard: ShardId,
    /// Chunks to read, at least one.
    pub chunks: Vec<ChunkRef>,
    /// The plan: allowed operators over chunk scans.
    pub plan: Arc<dyn ExecutionPlan>,
    pub query: u64,
    pub is_measured: bool,
    /// Set if the rows are to be changed instead of returned.
    pub change: Option<wire::RowChange>,
    /// Set if the one row of the result is to be locked.
    pub lock: Option<Arc<LockCall>>,
}

impl TryFrom<wire::WriteRequest> for WriteCall {
    type Error = Rejection;

    fn try_from(wire: wire::WriteRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        let (mode, floor) = match required(wire.mode, "a write without mode")? {
            wire::write_request::Mode::OnePhase(at_once) => (WriteMode::OnePhase, Some(Ts(at_once.floor))),
            wire::write_request::Mode::Stage(intent) => {
                (WriteMode::Intent { record_chunk: ChunkId(intent.holder) }, None)
            }
        };
        let ChunkRef { chunk, epoch } = chunk_ref(wire.chunk)?;
        let replaced = wire.deleted.as_ref().and_then(|deleted| replaced_rows(deleted, &wire.rows));
        let write = ReplicaWrite {
            chunk,
            epoch,
            transaction: transaction(wire.transaction)?,
            resolved: ResolvedSequences {
                below: Sequence(wire.low_water),
                open: wire.open.into_iter().map(Sequence).collect(),
            },
            batch_number: wire.piece,
            command: CommandId(wire.command),
            snapshot: Ts(wire.snapshot),
            schema_version: SchemaVersion(wire.schema_version),
            mode,
            rows: wire.rows,
            deleted: wire.deleted.map(deleted_rows).transpose()?,
        };
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            write,
            floor,
            kept_columns: wire.kept_columns,
            has_locks: wire.has_locks,
            portion: wire.portion,
            // The locks that a shard takes for such keys must be checked after the sync.
            allows_early_answer: wire.allows_early_answer && wire.unique_keys.is_empty(),
            unique_keys: wire.unique_keys,
            releases_locks: wire.releases_locks && mode == WriteMode::OnePhase,
            replaced,
            lock: wire.lock.filter(|_| floor.is_some()).map(|lock| locks_of(&lock, chunk)).transpose()?,
        })
    }
}

impl TryFrom<wire::ConfirmIntentRequest> for ConfirmCall {
    type Error = Rejection;

    fn try_from(wire: wire::ConfirmIntentRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            chunk: chunk_ref(wire.chunk)?,
            transaction: transaction(wire.transaction)?,
            batch_count: wire.batch_count,
            has_locks: wire.has_locks,
        })
    }
}

impl TryFrom<wire::LockRequest> for LockCall {
    type Error = Rejection;

    fn try_from(wire: wire::LockRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        let snapshot = Ts(wire.snapshot);
        let chunk = chunk_ref(wire.chunk)?;
        let (wanted, queue_entry) = locks_of(&wire, chunk.chunk)?;
        let rows = wire.rows.map(|rows| deleted_rows(rows).map(|rows| (rows, snapshot))).transpose()?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            chunk,
            transaction: transaction(wire.transaction)?,
            wanted,
            queue_entry,
            has_locks: wire.has_locks,
            wait: Duration::from_millis(wire.wait_ms.into()),
            rows,
            portion: wire.portion,
            wants_time_max: wire.wants_time_max,
            search: wire.search,
            round: (wire.round != 0).then_some(wire.round),
            revokes: wire.revokes,
            reports_changed: wire.reports_changed,
            release: wire.release.map(LockRelease::try_from).transpose()?,
            successor_search: wire.successor_search.map(|search| (search, snapshot)),
            awaits_intents: wire.all || wire.awaits_intents,
        })
    }
}

impl TryFrom<wire::LockRelease> for LockRelease {
    type Error = Rejection;

    fn try_from(wire: wire::LockRelease) -> Result<Self, Rejection> {
        let only = wire.hashes.as_deref().map(hashes).transpose()?;
        Ok(Self { since: wire.since, only: only.map(LockHashes::from_iter) })
    }
}

fn locks_of(wire: &wire::LockRequest, chunk: ChunkId) -> Result<(RequestedLocks, LockQueueEntry), Rejection> {
    let wanted = RequestedLocks {
        exclusive: hashes(&wire.exclusive)?,
        shared: hashes(&wire.shared)?,
        all: wire.all,
        mark: wire.mark,
        per_row: wire.locks_per_row as usize,
    };
    Ok((wanted, LockQueueEntry { chunk, row_key: wire.row_key, priority: wire.ticket }))
}

impl TryFrom<wire::UndoRequest> for UndoCall {
    type Error = Rejection;

    fn try_from(wire: wire::UndoRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            chunk: chunk_ref(wire.chunk)?,
            transaction: transaction(wire.transaction)?,
            from: CommandId(wire.from),
            batch_count: wire.pieces,
        })
    }
}

impl TryFrom<wire::DecideRequest> for DecideCall {
    type Error = Rejection;

    fn try_from(wire: wire::DecideRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            record_chunk: chunk_ref(wire.holder)?,
            transaction: transaction(wire.transaction)?,
            commit: wire.commit,
            max_read: Ts(wire.max_read),
            participants: wire.participants.into_iter().map(ChunkId).collect(),
            batch_count: wire.pieces,
            releases_locks: wire.releases_locks,
        })
    }
}

impl From<DecideCall> for DecideTransaction {
    fn from(call: DecideCall) -> Self {
        let DecideCall {
            record_chunk: ChunkRef { chunk, epoch },
            transaction,
            commit,
            max_read,
            participants,
            batch_count,
            ..
        } = call;
        Self { chunk, epoch, transaction, commit, max_read, participants, batch_count }
    }
}

impl TryFrom<wire::ResolveRequest> for ResolveCall {
    type Error = Rejection;

    fn try_from(wire: wire::ResolveRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            chunk: chunk_ref(wire.chunk)?,
            transaction: transaction(wire.transaction)?,
            commit: (wire.commit != 0).then_some(Ts(wire.commit)),
        })
    }
}

impl TryFrom<wire::OutcomeRequest> for OutcomeCall {
    type Error = Rejection;

    fn try_from(wire: wire::OutcomeRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            record_chunk: chunk_ref(wire.holder)?,
            transaction: transaction(wire.transaction)?,
            snapshot: Ts(wire.snapshot),
        })
    }
}

impl TryFrom<wire::SealRequest> for SealCall {
    type Error = Rejection;

    fn try_from(wire: wire::SealRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        Ok(Self { version: CatalogVersion(wire.catalog_version), chunk: chunk_ref(wire.chunk)? })
    }
}

impl TryFrom<wire::MaintainRequest> for MaintainCall {
    type Error = Rejection;

    fn try_from(wire: wire::MaintainRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        let maintenance = match wire.action() {
            wire::MaintainAction::Compress => MaintenanceKind::Compress,
            wire::MaintainAction::Recompress => MaintenanceKind::Recompress,
            wire::MaintainAction::Decompress => MaintenanceKind::Decompress,
            wire::MaintainAction::Tier => MaintenanceKind::Tier,
            wire::MaintainAction::Purge => MaintenanceKind::Purge,
            wire::MaintainAction::Unspecified => return protocol(format!("maintenance {}", wire.action)),
        };
        let compression = wire.compression.map(Compression::try_from).transpose()?;
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            chunk: chunk_ref(wire.chunk)?,
            maintenance,
            compression,
        })
    }
}

impl TryFrom<wire::ChunkSizesRequest> for ChunkSizesCall {
    type Error = Rejection;

    fn try_from(wire: wire::ChunkSizesRequest) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;
        let chunks = wire.chunks.into_iter().map(|chunk| chunk_ref(Some(chunk))).collect::<Result<_, _>>()?;
        Ok(Self { version: CatalogVersion(wire.catalog_version), chunks })
    }
}

impl TryFrom<wire::ScanRequest> for ScanCall {
    type Error = Rejection;

    fn try_from(wire: wire::ScanRequest) -> Result<Self, Rejection> {
        let plan = match wire.fragment_version {
            BARE_VERSION => decode_bare(&wire.plan),
            version if version == fragment_version() => decode(&wire.plan),
            // R43: the gateway's next view shows this node's release.
            version => {
                let own = fragment_version();
                return Err(Rejection::Unavailable(format!(
                    "the plan has fragment version {version}, this node reads {own}"
                )));
            }
        };
        Self::new(wire, plan.map_err(|error| Rejection::Protocol(error.strip_backtrace())))
    }
}

impl ScanCall {
    /// Parses a request whose plan is passed as an object.
    pub fn of_object(wire: wire::ScanRequest, plan: &PlanObject) -> Result<Self, Rejection> {
        let plan = match plan.downcast_ref::<SharedFragment>() {
            Some(shared) => shared.instantiate().map_err(|error| error.strip_backtrace()),
            None => Err("the plan has an unexpected type".to_owned()),
        };
        Self::new(wire, plan.map_err(Rejection::Protocol))
    }

    fn new(wire: wire::ScanRequest, plan: Result<Arc<dyn ExecutionPlan>, Rejection>) -> Result<Self, Rejection> {
        check_wire_version(wire.wire_version)?;

        let own = wire.transaction.map(TransactionId::try_from).transpose();
        let shard = u16::try_from(wire.shard).map_err(|_| Rejection::Protocol(format!("shard {}", wire.shard)))?;
        let chunks: Vec<_> = wire.chunks.into_iter().map(|chunk| chunk_ref(Some(chunk))).collect::<Result<_, _>>()?;
        if chunks.is_empty() {
            return protocol("a scan of no chunks");
        }
        let plan = plan?;
        if leaves_of(&plan).is_empty() {
            return protocol("a fragment without a chunk scan");
        }
        if wire.change.is_some() && leaf_of(&plan).is_none() {
            return protocol("a change of rows from several chunk scans");
        }
        Ok(Self {
            version: CatalogVersion(wire.catalog_version),
            snapshot: Ts(wire.snapshot),
            own: own?.map(|transaction| (transaction, CommandId(wire.command))),
            shard: ShardId(shard),
            chunks,
            plan,
            query: wire.query,
            is_measured: wire.is_measured,
            change: wire.change,
            lock: wire.lock.map(LockCall::try_from).transpose()?.map(Arc::new),
        })
    }
}

pub fn deleted_rows(wire: wire::DeletedRows) -> Result<Arc<DeletedRows>, Rejection> {
    if !wire.hashes.len().is_multiple_of(size_of::<u128>()) {
        return protocol("a row hash is truncated");
    }
    let hashes = sort_distinct(unpack_hashes(&wire.hashes));
    let time = wire.time_min.zip(wire.time_max);
    let cover = wire.time_cover.as_chunks::<2>().0.iter().map(|[min, max]| (*min, *max)).collect();
    Ok(Arc::new(DeletedRows { time, cover, hashes: (!wire.all).then_some(hashes) }))
}

/// `written` are the new rows of the same write batch.
fn replaced_rows(deleted: &wire::DeletedRows, written: &Bytes) -> Option<ReplacedRows> {
    let new = match deleted.fate() {
        wire::RowFate::Unspecified => return None,
        wire::RowFate::Deleted => None,
        wire::RowFate::Replaced if deleted.successors.is_empty() => Some(written),
        wire::RowFate::Replaced => Some(&deleted.successors),
    };
    Some(ReplacedRows::of_request(unpack_hashes(&deleted.hashes).collect(), new))
}

fn hashes(bytes: &[u8]) -> Result<Vec<u64>, Rejection> {
    let (hashes, rest) = bytes.as_chunks::<8>();
    if !rest.is_empty() {
        return protocol("a lock hash is truncated");
    }
    Ok(hashes.iter().map(|hash| u64::from_le_bytes(*hash)).collect())
}

pub fn check_wire_version(version: u32) -> Result<(), Rejection> {
    if version == WIRE_VERSION {
        return Ok(());
    }
    protocol(format!("the message has wire version {version}, this node speaks {WIRE_VERSION}"))
}

pub fn chunk_ref(wire: Option<wire::ChunkRef>) -> Result<ChunkRef, Rejection> {
    let wire = required(wire, "a message without chunk")?;
    Ok(ChunkRef { chunk: ChunkId(wire.chunk), epoch: Epoch(wire.epoch) })
}

pub fn transaction(wire: Option<wire::Transaction>) -> Result<TransactionId, Rejection> {
    let wire = required(wire, "a message without transaction")?;
    TransactionId::try_from(wire).map_err(|error: ConvertError| error.into())
}

fn required<T>(value: Option<T>, otherwise: &str) -> Result<T, Rejection> {
    value.ok_or_else(|| Rejection::Protocol(otherwise.to_owned()))
}

fn protocol<T>(reason: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::Protocol(reason.into()))
}

/// Rows with the snapshot at which they were read.
pub type DeletedRowsAtSnapshot = (std::sync::Arc<meridian_engine::DeletedRows>, Ts);

#[cfg(test)]
mod tests {
    use super::*;

    fn scan() -> wire::ScanRequest {
        wire::ScanRequest {
            wire_version: WIRE_VERSION,
            fragment_version: fragment_version(),
            chunks: vec![wire::ChunkRef { chunk: 1, epoch: 1 }],
            ..Default::default()
        }
    }

    fn check(request: wire::ScanRequest, expected: &str) {
        let Err(rejection) = ScanCall::try_from(request) else { panic!("accepted") };
        assert!(rejection.to_string().contains(expected), "{rejection}");
        assert_eq!(rejection.sqlstate(), "08P01");
    }

    #[test]
    fn other_versions_are_rejected_by_name() {
        check(wire::ScanRequest { wire_version: 9, ..scan() }, "wire version 9");
        let other = ScanCall::try_from(wire::ScanRequest { fragment_version: 99, ..scan() });
        assert!(other.is_err_and(|rejection| rejection.is_routing()));
    }

    #[test]
    fn incomplete_requests_are_rejected() {
        check(wire::ScanRequest { chunks: Vec::new(), ..scan() }, "no chunks");
        check(wire::ScanRequest { shard: 70_000, ..scan() }, "shard 70000");
        check(wire::ScanRequest { plan: vec![1, 2, 3], ..scan() }, "bad request");
        check(scan(), "bad request");
        let write = wire::WriteRequest { wire_version: WIRE_VERSION, ..Default::default() };
        assert!(WriteCall::try_from(write).is_err());
        let chunk = Some(wire::ChunkRef { chunk: 1, epoch: 1 });
        let maintain = wire::MaintainRequest { wire_version: WIRE_VERSION, chunk, action: 9, ..Default::default() };
        assert!(MaintainCall::try_from(maintain).is_err());
    }
}
