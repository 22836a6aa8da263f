//! Rows that the earlier parts of a statement have replaced. All parts read one snapshot, so a later part still finds
//! such a row. Replacing it again would leave two new rows for one.

use std::collections::{HashMap, HashSet};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::sqlstate::TRIGGERED_DATA_CHANGE_VIOLATION;

use super::row_identity::{hashes_of_rows, identities_of_rows, identity_key};
use super::unique::KeyHashSet;

#[derive(Default)]
pub struct ReplacedRows {
    /// In the order of writing, so that a rollback within the statement takes back the last ones.
    batches: Vec<ReplacedBatch>,
    /// Tables in which duplicates of replaced rows were written again.
    spared: HashSet<TableId>,
}

struct ReplacedBatch {
    table: TableId,
    hashes: Vec<u128>,
    /// The identities of the same rows; empty in a table without a key.
    identities: Vec<Option<u128>>,
    is_repointed: bool,
}

/// The replaced rows of one table, which a search must skip.
pub struct ReplacedFilter {
    rows: HashMap<u128, ReplacedDuplicates, PrehashedState>,
    pub has_spared: bool,
}

#[derive(Default)]
struct ReplacedDuplicates {
    count: u64,
    /// Whether the action of a foreign key has updated the row.
    is_repointed: bool,
}

impl ReplacedRows {
    pub fn note(&mut self, table: &Table, rows: &RecordBatch, is_repointed: bool) -> Result<(), SqlError> {
        let hashes = hashes_of_rows(table, rows)?;
        let identities = if identity_key(table).is_some() { identities_of_rows(table, rows)? } else { Vec::new() };
        self.batches.push(ReplacedBatch { table: table.id, hashes, identities, is_repointed });
        Ok(())
    }

    /// Fails if the statement has replaced two versions of a row that a later part follows. A function or a trigger has
    /// then made its newest version, which that part can neither see nor take for its statement's own change.
    pub(crate) fn check_replaced_once(&self, table: &Table, followed: &KeyHashSet) -> Result<(), SqlError> {
        let mut first_versions = HashMap::new();
        for batch in self.batches.iter().filter(|batch| batch.table == table.id) {
            for (identity, hash) in batch.identities.iter().zip(&batch.hashes) {
                let Some(identity) = identity.filter(|identity| followed.contains(identity)) else { continue };
                if *first_versions.entry(identity).or_insert(hash) != hash {
                    return Err(already_modified());
                }
            }
        }
        Ok(())
    }

    /// Adds the rows that a nested statement has replaced.
    pub fn absorb(&mut self, nested: Self) {
        self.spared.extend(nested.spared);
        self.batches.extend(nested.batches);
    }

    pub fn batch_count(&self) -> usize {
        self.batches.len()
    }

    pub fn roll_back_to(&mut self, batch_count: usize) {
        self.batches.truncate(batch_count);
    }

    pub(crate) fn note_spared(&mut self, table: &Table) {
        self.spared.insert(table.id);
    }

    pub fn has_spared(&self, table: &Table) -> bool {
        self.spared.contains(&table.id)
    }

    pub fn filter_for(&self, table: &Table) -> ReplacedFilter {
        let mut filter = ReplacedFilter { rows: HashMap::default(), has_spared: self.has_spared(table) };
        for batch in self.batches.iter().filter(|batch| batch.table == table.id) {
            for hash in &batch.hashes {
                let copies = filter.rows.entry(*hash).or_default();
                *copies = ReplacedDuplicates { count: copies.count + 1, is_repointed: batch.is_repointed };
            }
        }
        filter
    }
}

impl ReplacedFilter {
    /// The rows that are not replaced yet. Of two changes of a row only one takes place, as in PostgreSQL. The action
    /// of a foreign key would come on top of the change there, so such a row fails the statement.
    ///
    /// Each replaced copy answers for one row, and is used up by it.
    fn find_untouched(&mut self, table: &Table, rows: &RecordBatch) -> Result<BooleanArray, SqlError> {
        let is_untouched = |hash: u128| match self.rows.get_mut(&hash).filter(|copies| copies.count > 0) {
            Some(copies) if copies.is_repointed => Err(already_modified()),
            Some(copies) => {
                copies.count -= 1;
                Ok(Some(false))
            }
            None => Ok(Some(true)),
        };
        hashes_of_rows(table, rows)?.into_iter().map(is_untouched).collect()
    }

    /// The rows that are not replaced yet. Their first columns are the table's.
    pub fn skip(&mut self, table: &Table, rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
        Ok(filter_record_batch(rows, &self.find_untouched(table, rows)?)?)
    }
}

fn already_modified() -> SqlError {
    let message = "a row was already modified by an operation triggered by the current command";
    SqlError::new(TRIGGERED_DATA_CHANGE_VIOLATION, message).with_hint("Use separate statements.")
}
