//! Reads log files after a crash. A batch is written only after the one before it was synced, and the first record of a
//! file names the end of the file before it. So a valid batch behind an unreadable one means that acknowledged bytes
//! have changed.
//!
//! | | where reading stops | later in the file | a later file has records | then |
//! |---|---|---|---|---|
//! | A | zeros, or records of the file's previous use | nothing | no | the log ends here |
//! | B | a whole batch | | | its records are valid, acknowledged or not |
//! | C | a batch that is not whole: the power failed meanwhile | nothing | no | cut: it was never acknowledged |
//! | D | anything but a whole batch | a valid record of a later batch | | damage |
//! | E | anything but a whole batch, before the end that the next file names | | yes | damage |
//! | F | no readable header, or that of the previous use | no valid record | no | never used: made ready again |
//! | G | no readable header, or that of the previous use | a valid record | | damage |
//! | H | a file between two others is missing | | yes | damage |
//!
//! The search for valid records stops at the log's [reach](super::reach), since none was written beyond it.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::path::PathBuf;

use meridian_proto::ChunkId;

use super::batch::{self, KIND_CHUNKS, KIND_MARKER, KIND_START, UnreadableBatch};
use super::header::{self, HEADER_BYTES, WAL_FORMAT_VERSION, WalOwner};
use super::{Wal, WalOptions, WalPosition, reach};
use crate::disk::simulated::{SkippedCheck, overlooks};
use crate::disk::{BLOCK_BYTES, Disk, DiskFile};
use crate::error::EngineError;
use crate::layout;
use crate::record::LogRecord;

/// A torn batch that was cut off. None of its writes was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornBatch {
    pub path: PathBuf,
    pub position: u64,
    pub reason: String,
}

/// The result of the WAL's recovery.
#[derive(Clone, Debug, Default)]
pub struct WalReport {
    pub file_count: usize,
    pub records: u64,
    pub bytes: u64,
    pub cut: Option<TornBatch>,
    /// Chunks that had a manifest when one of the files was begun.
    pub listed: BTreeSet<ChunkId>,
    /// Whether an older release wrote one of the files.
    pub is_old: bool,
}

/// A log file, found by its name.
#[derive(Clone, Debug)]
pub(super) struct WalFileEntry {
    pub sequence: u64,
    pub path: PathBuf,
    pub bytes: u64,
    /// Format version of its header.
    pub version: u32,
    pub state: FileState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileState {
    /// Has records. Names the end of the previous file, unless its first batch cannot be read.
    Begun { previous_end: Option<u64> },
    /// Has a header, but no records.
    Ready,
    /// Row F: needs a new header.
    Raw,
}

/// Reads all files in order and hands each record to `visit` with its position.
pub async fn recover<D: Disk>(
    disk: &D,
    options: &WalOptions,
    mut visit: impl FnMut(WalPosition, LogRecord) -> Result<(), EngineError>,
) -> Result<(Wal<D>, WalReport), EngineError> {
    let reach = reach::load(disk, options).await;
    let files = list(disk, options, reach).await?;
    check_sequences(&files)?;
    let mut report = WalReport { file_count: files.len(), ..WalReport::default() };
    let mut ends = Vec::with_capacity(files.len());
    // An earlier process may have written records without a sync. Such records can be read now, but a power cut could
    // still take them away. So all records are made durable before anybody learns of them.
    disk.sync_directory(&options.directory).await?;
    for (index, file) in files.iter().enumerate() {
        let next = files.get(index + 1..).unwrap_or_default();
        let until = next.iter().find_map(|next| match next.state {
            FileState::Begun { previous_end } if next.sequence == file.sequence + 1 => Some(previous_end),
            _ => None,
        });
        let end = match file.state {
            FileState::Begun { .. } => {
                report.is_old |= file.version < WAL_FORMAT_VERSION;
                let opened = disk.open(&file.path).await?;
                opened.sync().await?;

                let mut bytes = Vec::new();
                let limit = until.flatten().unwrap_or_else(|| search_limit(reach, file.sequence));
                read_upto(&opened, limit, &mut bytes).await?;
                read_file((file, &opened), bytes, until, &mut report, &mut visit).await?
            }
            FileState::Ready | FileState::Raw => HEADER_BYTES as u64,
        };
        ends.push(end);
    }
    Ok((Wal::resume(disk.clone(), options.clone(), files, &ends).await?, report))
}

/// The offset in a file from which on it has no record.
fn search_limit(reach: Option<WalPosition>, sequence: u64) -> u64 {
    let Some(reach) = reach else { return u64::MAX };
    match sequence.cmp(&reach.file) {
        Ordering::Less => u64::MAX,
        Ordering::Equal => reach.offset,
        Ordering::Greater => 0,
    }
}

/// Extends `bytes`, which are the beginning of the file, up to an offset or the file's end.
async fn read_upto(file: &impl DiskFile, limit: u64, bytes: &mut Vec<u8>) -> Result<(), EngineError> {
    const STEP_BYTES: usize = 4 << 20;
    let size = usize::try_from(file.size().await?.min(limit)).unwrap_or(usize::MAX);
    bytes.reserve_exact(size.saturating_sub(bytes.len()));
    while bytes.len() < size {
        let read = file.read_at(bytes.len() as u64, STEP_BYTES.min(size - bytes.len())).await?;
        if read.is_empty() {
            break;
        }
        bytes.extend_from_slice(&read);
    }
    Ok(())
}

async fn list<D: Disk>(
    disk: &D,
    options: &WalOptions,
    reach: Option<WalPosition>,
) -> Result<Vec<WalFileEntry>, EngineError> {
    let mut files = Vec::new();
    for name in disk.list(&options.directory).await? {
        let path = options.directory.join(&name);
        if let Some(sequence) = layout::wal_sequence(&name) {
            files.push(examine(disk, options.owner, sequence, path, search_limit(reach, sequence)).await?);
        }
    }
    // Only after every header was found to be ours: nothing in a foreign directory may be touched.
    for name in disk.list(&options.directory).await? {
        if name.ends_with(layout::TEMPORARY_SUFFIX) {
            disk.remove(&options.directory.join(name)).await?;
        }
    }
    files.sort_by_key(|file| file.sequence);
    Ok(files)
}

/// Rows F and G; also tells whether the file has records.
async fn examine<D: Disk>(
    disk: &D,
    owner: WalOwner,
    sequence: u64,
    path: PathBuf,
    limit: u64,
) -> Result<WalFileEntry, EngineError> {
    let file = disk.open(&path).await?;
    let bytes = file.size().await?;
    let head = file.read_at(0, HEADER_BYTES + BLOCK_BYTES).await?;
    let named = header::decode(&head, owner, &path)?;
    let version = named.map_or(WAL_FORMAT_VERSION, |(_, version)| version);
    let named = named.map(|(found, _)| found);
    if let Some(found) = named.filter(|found| *found > sequence) {
        return Err(EngineError::corruption(&path, 40, format!("the header is that of file {found}")));
    }
    let first = batch::record_at(&head, sequence, HEADER_BYTES).ok();
    let previous_end = first
        .filter(|first| first.kind == KIND_START)
        .and_then(|first| first.payload.first_chunk().map(|end| u64::from_le_bytes(*end)));
    drop(head);
    let has_records = previous_end.is_some() || {
        let mut searched = Vec::new();
        read_upto(&file, limit, &mut searched).await?;
        batch::later_batch(&searched, sequence, 0).is_some()
    };
    let state = match (named, has_records) {
        (Some(found), true) if found == sequence => FileState::Begun { previous_end },
        (Some(found), false) if found == sequence => FileState::Ready,
        (_, true) => return Err(EngineError::corruption(&path, 0, "the header cannot be read")),
        (_, false) => FileState::Raw,
    };
    Ok(WalFileEntry { sequence, path, bytes, version, state })
}

/// Row H: the files up to the last one that was begun follow one another.
fn check_sequences(files: &[WalFileEntry]) -> Result<(), EngineError> {
    let begun = |file: &WalFileEntry| matches!(file.state, FileState::Begun { .. });
    let used = files.iter().rposition(begun).map_or(0, |last| last + 1);
    for (index, file) in files[..used].iter().enumerate() {
        if !begun(file) {
            return Err(EngineError::corruption(&file.path, 0, "no record in a file that is followed by others"));
        }
        if index > 0 && files[index - 1].sequence + 1 != file.sequence {
            let reason = format!("the files between {} and {} are missing", files[index - 1].sequence, file.sequence);
            return Err(EngineError::corruption(&file.path, 0, reason));
        }
    }
    Ok(())
}

/// Rows A to E. `until` is `Some` when the next file has records, and holds the end of this file if the next one names
/// it. `bytes` are the part of the file in which records are expected. Returns the position of the next batch.
async fn read_file(
    (file, opened): (&WalFileEntry, &impl DiskFile),
    mut bytes: Vec<u8>,
    until: Option<Option<u64>>,
    report: &mut WalReport,
    visit: &mut impl FnMut(WalPosition, LogRecord) -> Result<(), EngineError>,
) -> Result<u64, EngineError> {
    let mut start = HEADER_BYTES;
    let mut is_whole = false;
    loop {
        if until.flatten() == Some(start as u64) {
            return Ok(start as u64);
        }
        match batch::batch_at(&bytes, file.sequence, start) {
            Ok(records) => {
                for record in &records {
                    report.records += 1;
                    report.listed.extend(listed_in(record));
                    visit_record(file, record, visit)?;
                }
                let batch_bytes = records[0].batch_bytes;
                report.bytes += batch_bytes as u64;
                start = batch::next_start(start, batch_bytes);
            }
            // A batch is never cut on the word of the reach, nor does the log end where the read has stopped.
            Err(_) if !is_whole && (start >= bytes.len() || batch::begins_at(&bytes, file.sequence, start)) => {
                read_upto(opened, u64::MAX, &mut bytes).await?;
                is_whole = true;
            }
            Err(unreadable) => return end_of(file, &bytes, start, until, unreadable, report),
        }
    }
}

fn end_of(
    file: &WalFileEntry,
    bytes: &[u8],
    start: usize,
    until: Option<Option<u64>>,
    unreadable: UnreadableBatch,
    report: &mut WalReport,
) -> Result<u64, EngineError> {
    let damage = |reason: String| Err(EngineError::corruption(&file.path, unreadable.position as u64, reason));
    if let Some(end) = until.flatten() {
        return damage(format!("{}; the log goes on to byte {end} and into the next file", unreadable.reason));
    }
    let later = batch::later_batch(bytes, file.sequence, start).filter(|_| !overlooks(SkippedCheck::LaterBatches));
    if let Some(later) = later {
        return damage(format!("{}; a later record can be read at byte {later}", unreadable.reason));
    }
    if until.is_some() {
        // The next file's first batch is torn or rotten, so the end of this file is unknown. `examine` found valid
        // records behind that batch, so it is rot, and reading the next file will report it.
        return Ok(start as u64);
    }
    // Rows A and C end alike, but a batch that was begun in the file's current use is reported as cut.
    if batch::begins_at(bytes, file.sequence, start) {
        report.cut = Some(TornBatch {
            path: file.path.clone(),
            position: unreadable.position as u64,
            reason: unreadable.reason,
        });
    }
    Ok(start as u64)
}

/// The chunks that a file's second record names.
fn listed_in(record: &batch::WalRecord<'_>) -> impl Iterator<Item = ChunkId> {
    let names = if record.kind == KIND_CHUNKS { record.payload } else { &[] };
    names.as_chunks::<8>().0.iter().map(|id| ChunkId(u64::from_le_bytes(*id)))
}

fn visit_record(
    file: &WalFileEntry,
    found: &batch::WalRecord<'_>,
    visit: &mut impl FnMut(WalPosition, LogRecord) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    if matches!(found.kind, KIND_START | KIND_MARKER | KIND_CHUNKS) {
        return Ok(());
    }
    // The checksum is right, so these bytes were written like this: by a newer release, or by a bug of ours.
    let record = LogRecord::decode(file.version, found.kind, found.payload)
        .map_err(|reason| EngineError::corruption(&file.path, found.position as u64, reason))?;
    visit(WalPosition { file: file.sequence, offset: found.position as u64 }, record).map_err(|error| match error {
        EngineError::Rows(reason) => EngineError::corruption(&file.path, found.position as u64, reason),
        other => other,
    })
}
