//! The continuous archive of a model run, as a faultless store would hold it. It outlives crashes, and has only whole
//! steps.

use std::cell::RefCell;

use arrow::array::RecordBatch;
use meridian_engine::DeletedRows;
use meridian_proto::Ts;

use super::table::ModelSchema;

pub struct ModelArchive {
    /// Whether the bug is planted that archives a new chunk like one of the last cut.
    pub takes_new_for_old: bool,
    /// The steps in order. The first one begins at the cut of the first backup.
    pub steps: RefCell<Vec<ModelArchiveStep>>,
}

pub struct ModelArchiveStep {
    pub upto: Ts,
    /// The table at `upto`.
    pub definition: ModelSchema,
    /// One difference for each chunk, in the world's order.
    pub differences: Vec<ChunkDifference>,
}

#[derive(Default)]
pub struct ChunkDifference {
    /// Whether the chunk has replaced that of the last cut, as after `restore_table`. Its rows keep their old commits.
    pub is_new: bool,
    pub tombstones: Vec<DeletedRows>,
    pub batches: Vec<RecordBatch>,
}
