//! The rows of small unresolved writes, by which a read by key passes over the writes of other keys (R48). Only a
//! primary has them. A transaction counts as touching every row unless all its write batches are listed.

use std::collections::BTreeMap;

use arrow::array::{ArrayRef, RecordBatch, Scalar};
use arrow::compute::kernels::cmp::eq;
use meridian_proto::{SchemaVersion, TransactionId};

use crate::replica::ReplicaWrite;

/// Size of a listed write batch. Each read by key compares all listed rows, which must cost less than a sync.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// Listed write batches of one transaction in a chunk: 512 KiB at most.
const BATCHES_MAX: u32 = 32;

/// Values that every row of a read must have.
pub struct PointFilter {
    pub schema_version: SchemaVersion,
    /// Values by the positions of their columns.
    pub values: Vec<(usize, Scalar<ArrayRef>)>,
}

#[derive(Default)]
pub struct WriteFootprints(BTreeMap<TransactionId, Vec<Footprint>>);

struct Footprint {
    schema_version: SchemaVersion,
    added: RecordBatch,
    /// Columns in which each deleted row equals an added one; `None` without deleted rows.
    kept_columns: Option<Vec<u32>>,
}

impl WriteFootprints {
    pub fn note(&mut self, write: &ReplicaWrite, added: &RecordBatch, kept_columns: &[u32]) {
        if write.rows.len() <= BATCH_BYTES_MAX && write.batch_number < BATCHES_MAX {
            let kept_columns = write.deleted.as_ref().map(|_| kept_columns.to_vec());
            let footprint = Footprint { schema_version: write.schema_version, added: added.clone(), kept_columns };
            self.0.entry(write.transaction).or_default().push(footprint);
        }
    }

    pub fn forget(&mut self, transaction: TransactionId) {
        self.0.remove(&transaction);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Whether a transaction with so many write batches in the log may add or delete a row that passes the filter.
    pub fn may_touch(&self, transaction: TransactionId, batch_count: usize, filter: &PointFilter) -> bool {
        let listed = self.0.get(&transaction).filter(|listed| listed.len() == batch_count);
        listed.is_none_or(|listed| listed.iter().any(|footprint| !footprint.excludes(filter)))
    }
}

impl Footprint {
    fn excludes(&self, filter: &PointFilter) -> bool {
        let lacks = |(position, value): &(usize, Scalar<ArrayRef>)| {
            let is_kept = self.kept_columns.as_ref().is_none_or(|kept| kept.contains(&(*position as u32)));
            let column = self.added.columns().get(*position).filter(|_| is_kept);
            column.is_some_and(|column| eq(column, value).is_ok_and(|equal| equal.true_count() == 0))
        };
        self.schema_version == filter.schema_version && filter.values.iter().any(lacks)
    }
}
