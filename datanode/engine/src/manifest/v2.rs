//! The manifest of format version 2, which release 0.1.0 wrote: it cannot list open transactions below a low-water
//! mark.

use rkyv::{Archive, Deserialize, Serialize};

use super::{CompressionV2, ManifestV3, SegmentV2, SettledV3, TransactionV1};
use crate::stored::{SchemaV1, SortKeyV1};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ManifestV2 {
    pub table: u32,
    pub schemas: Vec<SchemaV1>,
    pub sort: SortKeyV1,
    pub epoch: u64,
    pub flushed_upto: u64,
    pub segment_next: u64,
    pub segments: Vec<SegmentV2>,
    pub low_waters: Vec<LowWaterV1>,
    pub transactions: Vec<TransactionV1>,
    pub compression: Option<CompressionV2>,
    pub history_upto: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LowWaterV1 {
    pub producer: u64,
    pub sequence: u64,
}

impl ManifestV2 {
    /// The same manifest in the newest version.
    pub fn upgrade(self) -> ManifestV3 {
        let settled = |low: LowWaterV1| SettledV3 { producer: low.producer, below: low.sequence, open: Vec::new() };
        ManifestV3 {
            table: self.table,
            schemas: self.schemas,
            sort: self.sort,
            epoch: self.epoch,
            flushed_upto: self.flushed_upto,
            segment_next: self.segment_next,
            segments: self.segments,
            settled: self.low_waters.into_iter().map(settled).collect(),
            transactions: self.transactions,
            compression: self.compression,
            history_upto: self.history_upto,
            deletions: Vec::new(),
        }
    }
}
