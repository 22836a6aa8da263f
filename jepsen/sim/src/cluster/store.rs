//! A replica's rows and a node's disk, reduced to what the protocol can tell apart.

use std::collections::BTreeMap;

use meridian_engine::manifest::StateV3;
use meridian_engine::record::{AddedRows, LogRecord, RecordBody};
use meridian_engine::replica::Replica;
use meridian_engine::tombstone::RowOrigin;
use meridian_engine::visibility::{IntentOutcome, ReaderView};
use meridian_meta::failover::LogEnd;
use meridian_proto::replicas::LogPosition;
use meridian_proto::{ChunkId, CommandId, Epoch, Lsn, TransactionId, Ts};

/// A row. Its number is unique, and serves as its time and its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SimRow {
    pub number: u32,
    /// Unique key within the chunk; 0: none.
    pub key: u8,
    /// Whether the row breaks the constraint that a run may add.
    pub is_violating: bool,
}

#[derive(Clone, Default)]
pub struct SimRows(Vec<Version>);

#[derive(Clone)]
struct Version {
    row: SimRow,
    transaction: TransactionId,
    command: CommandId,
    commit: Option<Ts>,
    /// Tombstones that hit the row. Like a segment's bitmaps, they are matched once.
    hits: Vec<Lsn>,
}

/// A manifest with its segments.
#[derive(Clone, Default)]
pub struct SimManifest {
    pub epoch: Epoch,
    pub state: StateV3,
    pub rows: SimRows,
}

#[derive(Default)]
pub struct SimStorage {
    pub manifests: BTreeMap<ChunkId, SimManifest>,
    pub log: Vec<LogRecord>,
    /// Records in the last batch of the log.
    pub last_batch: usize,
    /// Damage that the meta group has not learned of yet.
    pub damage: Option<LogEnd>,
    pub is_full: bool,
    /// Extra time of each sync.
    pub slow_ms: u64,
}

impl SimRow {
    pub fn added(self) -> AddedRows {
        let bytes = [&self.number.to_le_bytes()[..], &[self.key, self.is_violating.into()]].concat().into();
        AddedRows {
            count: 1,
            time: Some((self.number.into(), self.number.into())),
            is_light: false,
            bytes,
            ..Default::default()
        }
    }

    fn of(added: &AddedRows) -> Option<Self> {
        let [number @ .., key, is_violating] = *added.bytes.first_chunk::<6>()?;
        Some(Self { number: u32::from_le_bytes(number), key, is_violating: is_violating == 1 })
    }
}

impl SimRows {
    /// Applies the record that the replica has just acknowledged.
    pub fn apply(&mut self, replica: &Replica, record: &LogRecord) {
        if let Some((lsn, tombstone)) =
            replica.state().tombstones.get(record.lsn).map(|tombstone| (&record.lsn, tombstone))
        {
            let is_named =
                |row: SimRow| tombstone.rows.hashes.iter().flatten().any(|hash| *hash == u128::from(row.number));
            let was_seen = |version: &Version| {
                tombstone.saw(RowOrigin::Intent(version.transaction, version.command, version.commit))
            };
            self.0
                .iter_mut()
                .filter(|version| is_named(version.row) && was_seen(version))
                .for_each(|version| version.hits.push(*lsn));
        }
        match (&record.body, record.body.outcome()) {
            (RecordBody::Rows(rows), _) => {
                let (transaction, command, commit) = (rows.transaction, rows.command, rows.commit_state.commit());
                self.0.extend(SimRow::of(&rows.added).map(|row| Version {
                    row,
                    transaction,
                    command,
                    commit,
                    hits: Vec::new(),
                }));
            }
            (RecordBody::Undo { transaction, from }, _) => {
                self.0.retain(|version| version.transaction != *transaction || version.command < *from)
            }
            (_, Some((id, None))) => self.0.retain(|version| version.transaction != id),
            (_, Some((id, commit))) => self
                .0
                .iter_mut()
                .filter(|version| version.transaction == id)
                .for_each(|version| version.commit = commit),
            (_, None) => {}
        }
    }

    pub fn visible(&self, replica: &Replica, view: &ReaderView) -> Vec<SimRow> {
        let hides = |hit: &Lsn| replica.state().tombstones.get(*hit).is_some_and(|tombstone| tombstone.is_seen(view));
        let is_visible = |version: &&Version| {
            let outcome = version.commit.map_or(IntentOutcome::Undecided, IntentOutcome::Committed);
            view.sees_intent(version.transaction, version.command, outcome) && !version.hits.iter().any(hides)
        };
        self.0.iter().filter(is_visible).map(|version| version.row).collect()
    }

    /// Removes the rows of all committed tombstones (R24).
    pub fn purge(&mut self, replica: &mut Replica) {
        let committed =
            replica.state().tombstones.all().into_iter().filter_map(|(lsn, record)| Some((lsn, record.commit()?)));
        let purged: BTreeMap<Lsn, Ts> = committed.collect();
        replica.raise_gc_horizon(purged.values().max().copied().unwrap_or_default());
        self.0.retain(|version| !version.hits.iter().any(|hit| purged.contains_key(hit)));
        replica.forget_tombstones(|lsn| purged.contains_key(&lsn));
    }
}

impl SimStorage {
    pub fn holds(&self, chunk: ChunkId, position: LogPosition) -> bool {
        let is_flushed = self.manifests.get(&chunk).is_some_and(|manifest| manifest.state.lsn >= position.lsn.0);
        let last = self.log.iter().rfind(|record| {
            let is_cut = matches!(record.body, RecordBody::Local(_));
            record.chunk == chunk && record.lsn.0 + u64::from(is_cut) <= position.lsn.0
        });
        is_flushed || last.is_some_and(|record| record.position() == position)
    }

    /// Stores a manifest, and truncates the part of the log that manifests cover.
    pub fn flush(&mut self, chunk: ChunkId, manifest: SimManifest) {
        self.manifests.insert(chunk, manifest);
        let is_covered = |record: &&LogRecord| {
            self.manifests.get(&record.chunk).is_some_and(|manifest| manifest.state.lsn >= record.lsn.0)
        };
        let count = self.log.iter().take_while(is_covered).count();
        self.log.drain(..count);
    }

    pub fn remove(&mut self, chunk: ChunkId) {
        self.manifests.remove(&chunk);
        self.log.retain(|record| record.chunk != chunk);
        self.last_batch = 0;
    }
}
