//! The rows of one chunk, with tombstones that name them by value (R19), and the changes that its primary remembers.

use std::sync::Arc;

use meridian_engine::DeletedRows;
use meridian_engine::successors::{LaterTombstone, RecalledChange, RowHashes, RowSuccessors, find_successors};
use meridian_proto::{CommandId, TransactionId, Ts};

/// The values of a row. They are few, so that a table without a key soon has equal rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub id: u8,
    pub value: u8,
}

/// A number that all versions of a row share. Only the checker knows it, as PostgreSQL knows a row's address.
pub type Address = u64;

/// An old row with its new version; `None` if it is deleted.
pub type Change = (Row, Option<Row>);

struct StoredRow {
    row: Row,
    address: Address,
    commit: Ts,
}

struct CommittedWrite {
    tombstone: LaterTombstone,
    changes: Vec<Change>,
    is_forgotten: bool,
}

#[derive(Default)]
pub struct Chunk {
    rows: Vec<StoredRow>,
    writes: Vec<CommittedWrite>,
    /// The timestamp of the last commit.
    pub now: Ts,
}

impl Row {
    pub fn hash(self) -> u128 {
        spread(1000 + u128::from(self.id) * 256 + u128::from(self.value))
    }

    pub fn key_hash(self) -> u128 {
        spread(1 + u128::from(self.id))
    }
}

fn spread(number: u128) -> u128 {
    number * 0x9e37_79b9_7f4a_7c15
}

impl Chunk {
    /// The rows of the latest state, in order.
    pub fn read(&self) -> Vec<(Row, Address)> {
        let mut rows: Vec<_> = self.rows.iter().map(|stored| (stored.row, stored.address)).collect();
        rows.sort_unstable();
        rows
    }

    pub fn insert(&mut self, row: Row) {
        self.now.0 += 1;
        self.rows.push(StoredRow { row, address: self.now.0, commit: self.now });
    }

    /// Commits a statement's changes under a tombstone of `snapshot`. Returns the addresses of the changed rows.
    pub fn commit(
        &mut self,
        transaction: TransactionId,
        snapshot: Ts,
        changes: Vec<Change>,
    ) -> Result<Vec<Address>, String> {
        let is_hit =
            |stored: &mut StoredRow| stored.commit <= snapshot && changes.iter().any(|(old, _)| *old == stored.row);
        let mut hidden: Vec<StoredRow> = self.rows.extract_if(.., is_hit).collect();
        self.now.0 += 1;

        let mut addresses = Vec::new();
        for (old, new) in &changes {
            let position = hidden.iter().position(|stored| stored.row == *old);
            let address = hidden.remove(position.ok_or(format!("a statement changes {old:?} that is gone"))?).address;
            self.rows.extend(new.map(|row| StoredRow { row, address, commit: self.now }));
            addresses.push(address);
        }
        if let Some(lost) = hidden.first() {
            return Err(format!("a tombstone hides {:?} that its statement has not picked", lost.row));
        }

        let mut hashes: Vec<u128> = changes.iter().map(|(old, _)| old.hash()).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let rows = Arc::new(DeletedRows { hashes: Some(hashes), ..DeletedRows::default() });
        let tombstone = LaterTombstone { transaction, command: CommandId(0), snapshot, commit: Some(self.now), rows };
        self.writes.push(CommittedWrite { tombstone, changes, is_forgotten: false });
        Ok(addresses)
    }

    /// Evicts the last write from the primary's memory. Its tombstone stays.
    pub fn forget_last_write(&mut self) {
        if let Some(write) = self.writes.last_mut() {
            write.is_forgotten = true;
        }
    }

    pub fn is_changed(&self, row: Row, snapshot: Ts) -> bool {
        self.writes_after(snapshot).any(|write| write.tombstone.names(row.hash()))
    }

    /// Whether a later write has left a moved marker for the row's key.
    pub fn has_moved(&self, row: Row, snapshot: Ts) -> bool {
        let mut changes = self.writes_after(snapshot).flat_map(|write| &write.changes);
        changes.any(|(old, new)| old.id == row.id && new.is_some_and(|new| new.id != old.id))
    }

    pub fn find_successors(&self, rows: &[Row], snapshot: Ts) -> RowSuccessors<Row> {
        let hashes: Vec<u128> = rows.iter().map(|row| row.hash()).collect();
        let tombstones: Vec<_> = self.writes_after(snapshot).map(|write| write.tombstone.clone()).collect();
        find_successors(&hashes, &tombstones, |tombstone, hit| self.recall(tombstone, hit))
    }

    fn recall(&self, tombstone: &LaterTombstone, hit: &RowHashes) -> Vec<RecalledChange<Row>> {
        let is_recalled = |write: &&CommittedWrite| write.tombstone.commit == tombstone.commit && !write.is_forgotten;
        let changes = self.writes.iter().filter(is_recalled).flat_map(|write| &write.changes);
        let sought = changes.filter(|(old, _)| hit.contains(&old.hash()));
        sought.map(|(old, new)| RecalledChange { old: old.hash(), new: new.map(|new| (new.hash(), new)) }).collect()
    }

    fn writes_after(&self, snapshot: Ts) -> impl Iterator<Item = &CommittedWrite> {
        self.writes.iter().filter(move |write| write.tombstone.commit > Some(snapshot))
    }
}
