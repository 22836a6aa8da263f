//! A follower's entries in the ledger.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use super::chunks::ChunkFact;
use super::positions::{SourceLsn, SourceSnapshot};
use super::ranges::RangeRecord;
use super::tables::TableShape;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, literal};
use crate::import::ledger::{ImportLedger, LedgerKey, TABLE};

/// The end of the last source transaction that the target has. It is missing until the slot is ready.
pub const POSITION: &str = "position";
/// The import may have created the slot.
pub const SLOT: &str = "slot";
/// The first copy is complete, and the aggregates and policies have followed.
pub const FILLED: &str = "filled";
/// A `--finish` asks the follower to end.
pub const FINISH_REQUEST: &str = "finish";
/// A `--check` asks for copies. The value lists tables and starts of ranges.
pub const REPAIR_REQUEST: &str = "repair";
/// These three are for the user.
pub const LAG: &str = "lag";
pub const WAITING: &str = "waiting";
pub const UPDATED: &str = "updated";

/// A connection's right to commit. A new run takes it from an earlier one, whose last commit may still be open.
#[derive(Clone)]
pub struct LaneFence {
    pub lane: usize,
    pub nonce: String,
}

#[derive(Serialize, Deserialize)]
struct StoredRange {
    /// The word for the user.
    state: String,
    snapshot: Option<String>,
    fingerprint: Option<String>,
}

impl LaneFence {
    /// Waits for the open commits of earlier runs, and makes their later ones fail.
    pub async fn raise(target: &Client, lane_count: usize, nonce: &str) -> Result<(), CommandFailure> {
        let lanes = (0..lane_count).map(|lane| key(&format!("lane {lane}")).replace(nonce));
        let script = format!("DELETE FROM {TABLE} WHERE entry LIKE 'lane %'; {}", lanes.collect::<Vec<_>>().join("; "));
        target.batch_execute(&script).await.tried("take over from an earlier run")
    }

    /// Precedes each COMMIT.
    pub async fn check(&self, target: &Client) -> Result<(), CommandFailure> {
        let (row, nonce) = (key(&format!("lane {}", self.lane)).condition(), literal(&self.nonce));
        let statement = format!("UPDATE {TABLE} SET value = {nonce} WHERE {row} AND value = {nonce}");
        match target.execute(&statement, &[]).await.tried("record the progress")? {
            1 => Ok(()),
            _ => Err(CommandFailure::transient("another run has taken over the import")),
        }
    }
}

pub fn key(name: &str) -> LedgerKey {
    LedgerKey::Follower(name.to_owned())
}

pub fn shape_key(table: &str) -> LedgerKey {
    key(&format!("shape {table}"))
}

/// The value is the time before which an aggregate has the source's stored rows, and no longer needs raw rows.
pub fn history_key(aggregate: &str) -> LedgerKey {
    key(&format!("history {aggregate}"))
}

pub fn range_key(table: &str, start: i64) -> LedgerKey {
    key(&format!("range {table} from {start}"))
}

pub fn range_entry(table: &str, start: i64, record: &RangeRecord) -> (LedgerKey, String) {
    let state = if record.snapshot.is_some() { "follows" } else { "waits" };
    let snapshot = record.snapshot.as_ref().map(SourceSnapshot::to_string);
    let stored = StoredRange { state: state.to_owned(), snapshot, fingerprint: record.fingerprint.clone() };
    (range_key(table, start), to_json(&stored))
}

pub fn chunk_entry(fact: &ChunkFact) -> (LedgerKey, String) {
    (key(&format!("chunk {}", to_json(fact))), String::new())
}

pub fn read_position(value: Option<&str>) -> Result<Option<SourceLsn>, CommandFailure> {
    value.map(|text| SourceLsn::parse(text).ok_or_else(|| damaged(text))).transpose()
}

pub fn read_shapes(ledger: &ImportLedger) -> Result<Vec<TableShape>, CommandFailure> {
    ledger.entries(&shape_key("")).map(|(_, shape)| from_json(shape)).collect()
}

pub fn read_chunk_facts(ledger: &ImportLedger) -> Result<Vec<ChunkFact>, CommandFailure> {
    ledger.entries(&key("chunk ")).map(|(fact, _)| from_json(fact)).collect()
}

/// The table, the start and the record of each range, in the order of these.
pub fn read_ranges(ledger: &ImportLedger) -> Result<Vec<(&str, i64, RangeRecord)>, CommandFailure> {
    let mut ranges = Vec::new();
    for (name, value) in ledger.entries(&key("range ")) {
        let (table, start) = name.rsplit_once(" from ").ok_or_else(|| damaged(name))?;
        let StoredRange { snapshot, fingerprint, .. } = from_json(value)?;
        let snapshot = snapshot.as_deref().and_then(SourceSnapshot::parse);
        let record = RangeRecord { snapshot, fingerprint };
        ranges.push((table, start.parse().map_err(|_| damaged(name))?, record));
    }
    ranges.sort_by_key(|(table, start, _)| (*table, *start));
    Ok(ranges)
}

pub fn follows(range: &str) -> Result<bool, CommandFailure> {
    Ok(from_json::<StoredRange>(range)?.snapshot.is_some())
}

pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

pub fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, CommandFailure> {
    serde_json::from_str(text).map_err(|_| damaged(text))
}

fn damaged(text: &str) -> CommandFailure {
    CommandFailure::failed(format!("{TABLE} has an entry that cannot be read: {text}"))
}
