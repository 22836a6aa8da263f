//! The sessions in the source. They reject unsupported sources, and avoid blocking the application.
//!
//! All readers share one snapshot, but hold locks only while they read a range. So a job of the source can compress or
//! drop a chunk between two ranges. Such a chunk looks empty under the snapshot, which [`SourceLayout`] notices.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio_postgres::{Client, Error};

use super::connection::{FailureContext, SqlEndpoint, first_row, is_final, literal};
use crate::failure::CommandFailure;

/// The last minor version of TimescaleDB 2 whose catalog is known here.
const MINOR_MAX: u32 = 32;
/// Longest time for which another session of the source waits for a reader. Its queries queue behind such a session.
const BLOCKING_MAX: Duration = Duration::from_secs(3);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Overrides the defaults of the source's database and role. A serializable reader could make a writer fail, and
/// compiling the catalog queries would take far longer than running them. Older versions lack the last two settings.
pub const SOURCE_SETTINGS: &str = "
    SET default_transaction_isolation = 'read committed'; SET jit = off; SET lock_timeout = 0;
    SET bytea_output = hex; SET quote_all_identifiers = off;
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('idle_session_timeout', 'transaction_timeout')";
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET lock_timeout = '30s'";
/// Without one of these settings, TimescaleDB leaves out compressed or tiered chunks.
const READ_ALL: &str = "SELECT set_config(name, 'on', false) FROM pg_settings WHERE name IN (
    'timescaledb.enable_optimizations', 'timescaledb.enable_transparent_decompression',
    'timescaledb.enable_columnarscan', 'timescaledb.enable_tiered_reads', 'timescaledb.enable_osm_reads')";
const EXTENSION: &str = "SELECT extversion, (
        SELECT min(name) FROM unnest(ARRAY['timescaledb.restoring', 'timescaledb.disable_load']) name
        WHERE nullif(current_setting(name, true), '')::boolean)
    FROM pg_extension WHERE extname = 'timescaledb'";
const FILES: &str = "
    WITH RECURSIVE parts AS (
        SELECT name, to_regclass(name)::oid AS part FROM unnest($1::text[]) name
        UNION ALL SELECT name, inhrelid FROM parts JOIN pg_inherits ON inhparent = part)
    SELECT name, format('file %s %s', oid, relfilenode) FROM parts JOIN pg_class ON oid = part";
/// A chunk's row changes when the chunk is compressed, recompressed or decompressed.
const CHUNKS: &str = "
    UNION ALL SELECT name, format('chunk %s %s', c.id, c.xmin) FROM unnest($1::text[]) name
    JOIN _timescaledb_catalog.hypertable h ON to_regclass(format('%I.%I', schema_name, table_name)) = to_regclass(name)
    JOIN _timescaledb_catalog.chunk c ON hypertable_id = h.id";

pub struct ImportSource {
    /// A session without the snapshot, which sees the source as it is now.
    present: Client,
    reader_ids: Vec<String>,
    pub has_timescaledb: bool,
}

/// Where the rows of some tables lie, as pairs of a table and one of its parts.
pub struct SourceLayout<'a> {
    source: &'a ImportSource,
    tables: Vec<String>,
    parts: BTreeSet<(String, String)>,
}

impl ImportSource {
    /// Opens `count` readers. `trusted` is a newer version of TimescaleDB for which the user vouches.
    pub async fn open(
        server: &SqlEndpoint,
        count: u16,
        trusted: Option<&str>,
    ) -> Result<(Self, Vec<Client>), CommandFailure> {
        let present = connect_source(server).await.tried("connect to the source")?;
        let extension = first_row(&present, EXTENSION).await.tried("read the source's extensions")?;
        if let [version, switch] = extension.as_slice() {
            check_extension(version, switch, trusted)?;
        }
        let (mut readers, mut reader_ids, mut snapshot) = (Vec::new(), Vec::new(), None);
        for _ in 0..count {
            let reader = connect_source(server).await.tried("connect to the source")?;
            reader_ids.push(begin(&reader, &mut snapshot).await.tried("take a snapshot of the source")?);
            readers.push(reader);
        }
        Ok((Self { present, reader_ids, has_timescaledb: !extension.is_empty() }, readers))
    }

    /// Whether the source is the access node of TimescaleDB multi-node, and has a distributed hypertable.
    pub async fn has_data_nodes(server: &SqlEndpoint) -> Result<bool, CommandFailure> {
        let source = connect_source(server).await.tried("connect to the source")?;
        let what = "read the source's hypertables";
        if first_row(&source, EXTENSION).await.tried(what)?.is_empty() {
            return Ok(false);
        }
        let query = "SELECT 1 FROM timescaledb_information.hypertables h WHERE to_jsonb(h)->>'is_distributed' = 'true'";
        // A version that has no such view is rejected later, with its reason.
        match first_row(&source, query).await {
            Err(error) if is_final(&error) => Ok(false),
            row => Ok(!row.tried(what)?.is_empty()),
        }
    }

    /// Runs the work, and ends it as soon as it has held up another session of the source for too long.
    pub async fn giving_way<T>(
        &self,
        work: impl Future<Output = Result<T, CommandFailure>>,
    ) -> Result<T, CommandFailure> {
        let blocked = tokio::select! {
            result = work => return result,
            blocked = self.await_blocked() => blocked.tried("watch the source's locks")?,
        };
        // A reader within a long statement would notice the closed connection only at its end.
        let ending = format!("SELECT pg_terminate_backend(id) FROM unnest(ARRAY[{}]) id", self.reader_ids.join(", "));
        self.present.batch_execute(&ending).await.tried("end the import's sessions in the source")?;
        Err(CommandFailure::failed(format!(
            "the import has given way to {blocked} of the source, which waited for one of its locks; \
             pause the source's jobs and migrations, and run the command again to resume"
        )))
    }

    async fn await_blocked(&self) -> Result<String, Error> {
        let readers = format!("ARRAY[{}]", self.reader_ids.join(", "));
        let query = format!(
            "SELECT format('process %s (%s)', pid, application_name) FROM pg_locks JOIN pg_stat_activity USING (pid)
             WHERE NOT granted AND pid <> ALL ({readers}) AND pg_blocking_pids(pid) && {readers} ORDER BY pid"
        );
        let mut last_free = Instant::now();
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            match first_row(&self.present, &query).await?.pop() {
                Some(blocked) if last_free.elapsed() > BLOCKING_MAX => return Ok(blocked),
                Some(_) => {}
                None => last_free = Instant::now(),
            }
        }
    }

    /// The layout of the tables at a reader's snapshot.
    pub async fn layout(&self, reader: &Client, tables: Vec<String>) -> Result<SourceLayout<'_>, CommandFailure> {
        Ok(SourceLayout { source: self, parts: self.parts(reader, &tables).await?, tables })
    }

    async fn parts(&self, client: &Client, tables: &[String]) -> Result<BTreeSet<(String, String)>, CommandFailure> {
        let query = format!("{FILES}{}", if self.has_timescaledb { CHUNKS } else { "" });
        let rows = client.query(&query, &[&tables]).await.tried("read the source's chunks")?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }
}

impl SourceLayout<'_> {
    /// Fails if rows may have escaped the snapshot. New chunks do no harm.
    pub async fn check_unchanged(&self) -> Result<(), CommandFailure> {
        let present = self.source.parts(&self.source.present, &self.tables).await?;
        let Some((table, _)) = self.parts.difference(&present).next() else { return Ok(()) };
        Err(CommandFailure::failed(format!(
            "the source has compressed, dropped or rewritten a part of {table} during the import, which hides rows \
             from its snapshot; pause the source's jobs, and run the command again to resume"
        )))
    }
}

pub async fn connect_source(server: &SqlEndpoint) -> Result<Client, Error> {
    let source = server.connect().await?;
    source.batch_execute(&format!("{SOURCE_SETTINGS}; {READ_ALL}")).await?;
    Ok(source)
}

/// Gives up a reader's locks. Its snapshot stays.
pub async fn release(reader: &Client) -> Result<(), CommandFailure> {
    reader.batch_execute("ROLLBACK TO unlocked").await.tried("release the locks in the source")
}

/// Begins a reader's transaction, and returns the id of its process. The first reader exports the snapshot.
async fn begin(reader: &Client, snapshot: &mut Option<String>) -> Result<String, Error> {
    reader.batch_execute(BEGIN_SNAPSHOT).await?;
    match snapshot {
        Some(name) => reader.batch_execute(&format!("SET TRANSACTION SNAPSHOT {}", literal(name))).await?,
        None => *snapshot = first_row(reader, "SELECT pg_export_snapshot()").await?.pop(),
    }
    Ok(first_row(reader, "SAVEPOINT unlocked; SELECT pg_backend_pid()").await?.concat())
}

/// `switch` is a setting that has turned the extension off, or empty.
fn check_extension(version: &str, switch: &str, trusted: Option<&str>) -> Result<(), CommandFailure> {
    let minor = version.strip_prefix("2.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    let reason = match minor {
        None => format!("it has TimescaleDB {version}, and the import knows only 2.0 to 2.{MINOR_MAX}"),
        Some(minor) if minor > MINOR_MAX && trusted != Some(version) => format!(
            "its TimescaleDB {version} is newer than 2.{MINOR_MAX}; \
             pass --trust-version {version}, and compare the row counts yourself"
        ),
        Some(_) if !switch.is_empty() => format!("{switch} is on, so compressed chunks would be read as empty"),
        Some(_) => return Ok(()),
    };
    Err(source_rejection(&reason))
}

pub fn source_rejection(reason: &str) -> CommandFailure {
    CommandFailure::failed(format!("the source is rejected: {reason}"))
}
