//! Tests single actions of a shard: flush, compact, compress, decompress, or remove a chunk. The power is cut at each
//! disk operation, from the opening of the shard to the end of the action, and sometimes again during the next start.
//! After that, the shard must be exactly in its state before or after the action. Every row must be there, and no file
//! that belongs to neither state.

use std::iter::Sum;
use std::path::Path;

use futures::FutureExt;
use futures::future::{Either, select};
use meridian_engine::disk::simulated::DiskOmission;
use meridian_engine::pace::executor::simulate;
use meridian_engine::{
    ChunkSizes, ChunkSpec, CompactionLimits, CompressionOrder, ReplicaWrite, ResolvedSequences, ScanSpec, Shard,
    ShardOptions, SimulatedDisk, SortKey, WriteMode,
};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::rows::encode_rows;
use meridian_proto::{
    ChunkId, ColumnId, CommandId, Epoch, ProducerId, Rejection, SchemaVersion, Sequence, TableId, TransactionId, Ts,
};

use crate::engine::{EnginePlant, directory, options};
use crate::ledger;

const CHUNK: ChunkId = ChunkId(7);
/// A snapshot above every commit timestamp.
const SNAPSHOT: Ts = Ts(1000);
const WRITE_ROWS: i64 = 60;
/// Approximate number of disk operations of a start. The second power cut falls within them.
const OPEN_OPERATIONS: u64 = 30;

/// The action that is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardAction {
    /// Flushes rows and a write intent from memory, beside an existing segment.
    Flush,
    Compact,
    Compress,
    /// Compresses again a chunk that has received rows after its compression.
    Recompress,
    Decompress,
    Remove,
}

pub const ACTS: [ShardAction; 6] = [
    ShardAction::Flush,
    ShardAction::Compact,
    ShardAction::Compress,
    ShardAction::Recompress,
    ShardAction::Decompress,
    ShardAction::Remove,
];

/// Statistics of the power cuts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepsSummary {
    /// Number of disk operations at which the power was cut.
    pub cuts: u64,
    /// Number of cuts after which the action was not done; `found_after` counts the others.
    pub found_before: u64,
    pub found_after: u64,
}

impl Sum for StepsSummary {
    fn sum<I: Iterator<Item = Self>>(summaries: I) -> Self {
        summaries.fold(Self::default(), |all, one| Self {
            cuts: all.cuts + one.cuts,
            found_before: all.found_before + one.found_before,
            found_after: all.found_after + one.found_after,
        })
    }
}

/// The state of the chunk after a start; `None` if the chunk does not exist.
type RecoveredSizes = Option<ChunkSizes>;

/// Cuts the power once at every disk operation of the action. A planted bug takes effect only after the preparation.
pub fn run(act: ShardAction, seed: u64, plant: Option<EnginePlant>) -> Result<StepsSummary, String> {
    simulate(seed, async {
        let base = prepared(act, seed).await.map_err(|rejection| format!("{act:?} is not prepared: {rejection}"))?;
        let omission = plant.and_then(EnginePlant::omission);
        let disk = base.crash();
        let before = found(&disk, act, Epoch(2)).await?;
        let disk = base.crash();
        perform(&disk, act, Epoch(2)).await.map_err(|rejection| format!("{act:?} is rejected: {rejection}"))?;
        let operations = disk.operations();
        let after = found(&disk.crash(), act, Epoch(3)).await?;
        if before == after {
            return Err(format!("{act:?} changes nothing"));
        }
        let mut summary = StepsSummary::default();
        // One more cut than there are operations: the last one comes after the end of the action.
        for cut in 1..=operations + 1 {
            let what = |what: String| format!("{act:?} cut at operation {cut} of {operations}: {what}");
            let (disk, was_done) = interrupted(&base, act, cut, omission).await.map_err(what)?;
            let is_done = check(&disk, act, &before, &after).await.map_err(what)?;
            if was_done && !is_done {
                return Err(what("it was done and is undone".to_owned()));
            }
            summary.cuts += 1;
            summary.found_before += u64::from(!is_done);
            summary.found_after += u64::from(is_done);
        }
        Ok(summary)
    })
}

/// A synced disk on which the action can be done.
async fn prepared(act: ShardAction, seed: u64) -> Result<SimulatedDisk, Rejection> {
    let disk = SimulatedDisk::new(seed);
    let shard = open(&disk, Epoch(1), false).await?;
    let flushes = if act == ShardAction::Flush { 1 } else { 5 };
    for number in 0..flushes {
        write(&shard, number, WriteMode::OnePhase).await?;
        shard.flush().await?;
    }
    match act {
        ShardAction::Flush => {
            write(&shard, flushes, WriteMode::OnePhase).await?;
            write(&shard, flushes + 1, WriteMode::Intent { record_chunk: CHUNK }).await?;
        }
        ShardAction::Recompress => {
            shard.compress(CHUNK, Epoch(1), CompressionOrder::default()).await?;
            write(&shard, flushes, WriteMode::OnePhase).await?;
            shard.flush().await?;
        }
        ShardAction::Decompress => shard.compress(CHUNK, Epoch(1), CompressionOrder::default()).await.map(drop)?,
        ShardAction::Compact | ShardAction::Compress | ShardAction::Remove => {}
    }
    shard.close().await;
    Ok(disk)
}

/// The visible rows after the preparation.
fn rows_expected(act: ShardAction) -> Vec<i64> {
    let writes = match act {
        ShardAction::Flush => 2,
        ShardAction::Recompress => 6,
        ShardAction::Compact | ShardAction::Compress | ShardAction::Decompress | ShardAction::Remove => 5,
    };
    (0..writes * WRITE_ROWS).collect()
}

/// Runs the action until the power is cut at the given operation. Returns the disk, and whether the action had
/// finished.
async fn interrupted(
    base: &SimulatedDisk,
    act: ShardAction,
    cut: u64,
    omission: Option<DiskOmission>,
) -> Result<(SimulatedDisk, bool), String> {
    let disk = base.crash();
    if let Some(omission) = omission {
        disk.plant(omission);
    }
    disk.cut_power(cut);
    let performed = perform(&disk, act, Epoch(2));
    let ended = select(performed.boxed_local(), disk.power_lost().boxed_local()).await;
    match ended {
        Either::Left((Ok(()), _)) => Ok((disk.crash(), true)),
        Either::Left((Err(rejection), _)) => Err(format!("rejected: {rejection}")),
        Either::Right(_) => Ok((disk.crash(), false)),
    }
}

/// Checks the state after a cut, then completes the action if necessary. Returns whether it had already been done.
async fn check(
    disk: &SimulatedDisk,
    act: ShardAction,
    before: &RecoveredSizes,
    after: &RecoveredSizes,
) -> Result<bool, String> {
    let mut disk = disk.clone();
    if disk.digest().is_multiple_of(2) {
        // The power is cut again during the next start.
        disk.cut_power(1 + u64::from(disk.digest()) / 2 % OPEN_OPERATIONS);
        let opened = Shard::open_on(disk.clone(), plain_options());
        drop(select(opened.boxed_local(), disk.power_lost().boxed_local()).await);
        disk = disk.crash();
    }
    let now = found(&disk, act, Epoch(3)).await?;
    if now != *before && now != *after {
        return Err(format!("neither {before:?} nor {after:?} was found, but {now:?}"));
    }
    let is_done = now == *after;
    if !is_done {
        perform(&disk, act, Epoch(4)).await.map_err(|rejection| format!("rejected afterwards: {rejection}"))?;
        let now = found(&disk.crash(), act, Epoch(5)).await?;
        if now != *after {
            return Err(format!("done again it gives not {after:?}, but {now:?}"));
        }
    }
    Ok(is_done)
}

/// Opens the shard and performs the action.
async fn perform(disk: &SimulatedDisk, act: ShardAction, epoch: Epoch) -> Result<(), Rejection> {
    let shard = open(disk, epoch, act == ShardAction::Compact).await?;
    match act {
        ShardAction::Flush => shard.flush().await?,
        ShardAction::Compact => shard.compact().await.map(drop)?,
        ShardAction::Compress | ShardAction::Recompress => {
            shard.compress(CHUNK, epoch, CompressionOrder::default()).await.map(drop)?;
        }
        ShardAction::Decompress => shard.decompress(CHUNK, epoch).await.map(drop)?,
        ShardAction::Remove => shard.remove_chunk(CHUNK).await?,
    }
    shard.close().await;
    Ok(())
}

/// The state of the chunk after a start. Checks every row and file on the way.
async fn found(disk: &SimulatedDisk, act: ShardAction, epoch: Epoch) -> Result<RecoveredSizes, String> {
    let opened = Shard::open_on(disk.clone(), plain_options()).await;
    let (shard, _) = opened.map_err(|error| format!("the shard does not open: {error}"))?;
    let Some(sizes) = shard.chunk_sizes(CHUNK) else {
        let left = files(disk);
        return if left.is_empty() { Ok(None) } else { Err(format!("{left:?} are left of a removed chunk")) };
    };
    let named = |name: &String| name.ends_with(".seg") || name == "MANIFEST";
    let files = files(disk);
    let segments = files.iter().filter(|name| name.ends_with(".seg")).count() as u64;
    if segments != sizes.segments || !files.iter().all(named) {
        return Err(format!("{} segments, but these files: {files:?}", sizes.segments));
    }
    promote(&shard, epoch).await.map_err(|rejection| rejection.to_string())?;
    let rows = scanned(&shard, epoch).await?;
    if rows != rows_expected(act) {
        return Err(format!("{} rows instead of {}", rows.len(), rows_expected(act).len()));
    }
    shard.close().await;
    Ok(Some(sizes))
}

fn files(disk: &SimulatedDisk) -> Vec<String> {
    let chunk_directory = directory().join("chunks").join(CHUNK.to_string());
    let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
    disk.files(&chunk_directory).iter().filter_map(|path| name(path)).collect()
}

async fn open(disk: &SimulatedDisk, epoch: Epoch, compacts: bool) -> Result<Shard<SimulatedDisk>, Rejection> {
    let options = if compacts { options() } else { plain_options() };
    let (shard, _) = Shard::open_on(disk.clone(), options).await?;
    promote(&shard, epoch).await?;
    Ok(shard)
}

/// Options without automatic compaction.
fn plain_options() -> ShardOptions {
    let never = CompactionLimits { overlap_max: usize::MAX, small_count: usize::MAX, ..CompactionLimits::default() };
    ShardOptions { compaction: never, ..options() }
}

async fn promote(shard: &Shard<SimulatedDisk>, epoch: Epoch) -> Result<(), Rejection> {
    let sort = SortKey { segment_by: vec![ColumnId(2)], time: Some(ColumnId(1)) };
    let (table, schema, max_read) = (TableId(16_400), ledger::schema(), Ts(10));
    shard
        .create_chunk(ChunkSpec {
            chunk: CHUNK,
            table,
            replicas: ReplicaSet::alone(options().node, epoch),
            schema,
            sort,
            max_read,
        })
        .await
}

async fn write(shard: &Shard<SimulatedDisk>, number: i64, mode: WriteMode) -> Result<(), Rejection> {
    let rows = ledger::rows(number * WRITE_ROWS, WRITE_ROWS);
    let write = ReplicaWrite {
        chunk: CHUNK,
        epoch: Epoch(1),
        transaction: TransactionId { producer: ProducerId(1), sequence: Sequence(number as u64 + 1) },
        resolved: ResolvedSequences::default(),
        batch_number: 0,
        command: CommandId(0),
        snapshot: Ts(1),
        schema_version: SchemaVersion(1),
        mode,
        rows: encode_rows(&rows).expect("rows of the schema"),
        deleted: None,
    };
    shard.write(write).await.map(drop)
}

async fn scanned(shard: &Shard<SimulatedDisk>, epoch: Epoch) -> Result<Vec<i64>, String> {
    shard.begin_read(CHUNK, epoch, SNAPSHOT).await.map_err(|rejection| rejection.to_string())?;
    let scan = ScanSpec {
        chunk: CHUNK,
        epoch,
        snapshot: SNAPSHOT,
        columns: vec![0, 1, 2, 3],
        bounds: Vec::new(),
        any_of: Vec::new(),
        own: None,
        resolved: Vec::new(),
        batch_rows: 1000,
    };
    let mut stream = shard.scan(scan).map_err(|rejection| rejection.to_string())?;
    let mut rows = Vec::new();
    while let Some(batch) = stream.next().await {
        rows.extend(ledger::read(&batch.map_err(|rejection| rejection.to_string())?)?);
    }
    rows.sort_unstable();
    Ok(rows)
}
