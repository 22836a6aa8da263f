//! Copies one range for a follower, under a short snapshot of its own.

use std::sync::Arc;

use indicatif::ProgressBar;
use tokio_postgres::{Client, Error};

use super::chunks::ChunkMap;
use super::ends::FollowerEnds;
use super::positions::{SourceLsn, SourceSnapshot};
use super::ranges::CopyOrder;
use super::records::LaneFence;
use super::slot::{await_flushed, parse_lsn, parse_snapshot};
use super::tables::FollowedTable;
use super::times::TimeKind;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, first_row, literal};
use crate::import::rows::{CopyLane, ImportRange};

/// A reader that cannot have its locks at once comes back later. It never waits long enough to be part of a deadlock.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '200ms'";
const EXISTING: &str = "
    SELECT oid::regclass::text FROM unnest($1::text[], $2::text[]) chunks (schema, name)
    JOIN pg_class ON relname = name::name AND relnamespace = to_regnamespace(quote_ident(schema)) AND relkind = 'r'";
/// A chunk's row changes when the chunk is compressed, recompressed or decompressed.
const CHUNK_VERSIONS: &str = "
    SELECT id || ' ' || xmin FROM _timescaledb_catalog.chunk
    WHERE hypertable_id = $1::bigint AND id <> ALL ($2::bigint[])";

/// The rows of a table from `start` up to `end`, with what is known of their chunks.
pub struct SourceRange {
    pub table: Arc<FollowedTable>,
    pub condition: String,
    /// The schemas and names of the chunks that may have such rows.
    chunks: (Vec<String>, Vec<String>),
    other_chunk_ids: Vec<i64>,
}

/// A reader's transaction, which has the range's locks and then a snapshot.
pub struct RangeReading {
    pub snapshot: SourceSnapshot,
    /// A position after every commit that the snapshot sees.
    position: SourceLsn,
    chunk_versions: Vec<String>,
}

pub enum CopyOutcome {
    Copied {
        snapshot: SourceSnapshot,
        fingerprint: String,
        row_count: u64,
    },
    /// The source has changed or needed the table. The target is as it was.
    Postponed(CommandFailure),
}

impl SourceRange {
    pub fn new(table: Arc<FollowedTable>, start: i64, end: Option<i64>, map: &ChunkMap) -> Self {
        let (mut chunks, mut other_chunk_ids) = ((Vec::new(), Vec::new()), Vec::new());
        for (id, _, name) in map.living().filter(|(_, hypertable, _)| Some(*hypertable) == table.shape.hypertable_id) {
            let (first, chunk_end) = map.times_of(id, table.shape.time_dimension_id);
            if chunk_end > start && end.is_none_or(|end| first < end) {
                chunks.extend([name.clone()]);
            } else {
                other_chunk_ids.push(id);
            }
        }
        Self { condition: table.condition(start, end), table, chunks, other_chunk_ids }
    }

    /// Locks come before the snapshot, since compression and TRUNCATE hide rows from an older one.
    pub async fn begin_reading(&self, reader: &Client) -> Result<RangeReading, CommandFailure> {
        let shape = &self.table.shape;
        let what = format!("lock {}", shape.name);
        let mut relations =
            vec![format!("{}{}", if shape.hypertable_id.is_some() { "ONLY " } else { "" }, self.scanned())];
        let chunks = reader.query(EXISTING, &[&self.chunks.0, &self.chunks.1]).await.tried(&what)?;
        relations.extend(chunks.iter().map(|chunk| chunk.get::<_, String>(0)));
        let locking = format!("{BEGIN}; LOCK TABLE {} IN ACCESS SHARE MODE", relations.join(", "));
        reader.batch_execute(&locking).await.tried(&what)?;

        let query = format!(
            "SELECT txid_current_snapshot(), pg_current_wal_insert_lsn(),
                    string_agg(attnum || ' ' || attname, ' ' ORDER BY attnum)
             FROM pg_attribute
             WHERE attrelid = {} AND attrelid = to_regclass({}) AND attnum > 0 AND NOT attisdropped",
            shape.oid,
            literal(&shape.name)
        );
        let row = first_row(reader, &query).await.tried(&what)?;
        let [snapshot, position, columns] = <[String; 3]>::try_from(row).unwrap_or_default();
        let known: Vec<String> =
            shape.columns.iter().map(|column| format!("{} {}", column.number, column.name)).collect();
        if columns != known.join(" ") {
            return Err(CommandFailure::transient(format!("the source has changed the columns of {}", shape.name)));
        }
        let chunk_versions = self.read_chunk_versions(reader).await.tried(&what)?;
        Ok(RangeReading { snapshot: parse_snapshot(&snapshot)?, position: parse_lsn(&position)?, chunk_versions })
    }

    /// Fails if rows may have escaped the snapshot. Some forms of compression wait for no reader.
    pub async fn end_reading(&self, reader: &Client, reading: &RangeReading) -> Result<(), CommandFailure> {
        let what = "read the source's chunks";
        reader.batch_execute("COMMIT").await.tried(what)?;
        let versions = self.read_chunk_versions(reader).await.tried(what)?;
        if reading.chunk_versions.iter().all(|version| versions.contains(version)) {
            return Ok(());
        }
        Err(CommandFailure::transient(format!(
            "the source has compressed or dropped a chunk of {}",
            self.table.shape.name
        )))
    }

    async fn read_chunk_versions(&self, reader: &Client) -> Result<Vec<String>, Error> {
        let Some(hypertable) = self.table.shape.hypertable_id else { return Ok(Vec::new()) };
        let rows = reader.query(CHUNK_VERSIONS, &[&hypertable, &self.other_chunk_ids]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    fn scanned(&self) -> &str {
        let table = &self.table;
        if table.shape.hypertable_id.is_some() { &table.shape.name } else { &table.table.scanned }
    }
}

/// An error leaves open what the target has, so the run must begin anew.
pub async fn copy_range(
    ends: &FollowerEnds,
    range: &SourceRange,
    order: &CopyOrder,
    fence: &LaneFence,
) -> Result<CopyOutcome, CommandFailure> {
    let lane = CopyLane { source: ends.connect_reader().await?, target: ends.connect_writer().await? };
    let reading = match range.begin_reading(&lane.source).await {
        Ok(reading) => reading,
        Err(failure) => return Ok(CopyOutcome::Postponed(failure)),
    };
    let (rows, is_due) = match replace_rows(&lane, range, order, &reading).await {
        Ok(replaced) => replaced,
        Err(failure) if failure.is_transient() => return Ok(CopyOutcome::Postponed(failure)),
        Err(failure) => return Err(failure),
    };

    if is_due {
        fence.check(&lane.target).await?;
        lane.target.batch_execute("COMMIT").await.tried(&format!("copy {}", rows.target_rows))?;
        if let Some(difference) = rows.find_difference(&lane.target).await? {
            return Err(CommandFailure::failed(format!("the check failed: {difference}")));
        }
    }

    // A snapshot sees asynchronous commits. A crash would lose them, and give their ids to other transactions.
    await_flushed(&lane.source, reading.position).await?;
    let row_count = if is_due { rows.row_count } else { 0 };
    Ok(CopyOutcome::Copied { snapshot: reading.snapshot, fingerprint: rows.fingerprint, row_count })
}

/// Returns the source's range, and whether the target's rows were replaced in a transaction that is still open.
async fn replace_rows<'a>(
    lane: &CopyLane,
    range: &'a SourceRange,
    order: &CopyOrder,
    reading: &RangeReading,
) -> Result<(ImportRange<'a>, bool), CommandFailure> {
    let table = &range.table;
    let rows = ImportRange::measure(&lane.source, &table.table, &range.condition).await;
    let rows = rows.tried(&format!("read {}", table.shape.name))?;
    let what = format!("copy {}", rows.target_rows);

    let is_due = order.fingerprint.as_ref() != Some(&rows.fingerprint);
    if is_due {
        lane.target.batch_execute("BEGIN").await.tried(&what)?;
        if rows.row_count == 0 {
            drop_chunks(&lane.target, table, order).await.tried(&what)?;
        }
        lane.target.batch_execute(&format!("DELETE FROM {}", rows.target_rows)).await.tried(&what)?;
        if rows.row_count > 0 {
            rows.pipe(lane, &ProgressBar::hidden()).await.tried(&what)?;
        }
    }
    range.end_reading(&lane.source, reading).await?;
    Ok((rows, is_due))
}

/// Drops the chunks that lie wholly within the range. Unlike DELETE, that takes no time for each row.
async fn drop_chunks(target: &Client, table: &FollowedTable, order: &CopyOrder) -> Result<(), Error> {
    let Some((_, kind)) = table.time else { return Ok(()) };
    let kind = if kind == TimeKind::Uuid { TimeKind::Timestamptz } else { kind };
    let bounds = [("newer_than", Some(order.range.start)), ("older_than", order.end)];
    let bounds = bounds.into_iter().filter_map(|(name, time)| Some(format!(", {name} => {}", kind.literal(time?)?)));
    let bounds: String = bounds.collect();
    if bounds.is_empty() {
        return Ok(());
    }
    target.batch_execute(&format!("SELECT drop_chunks({}{bounds})", literal(&table.shape.name))).await
}
