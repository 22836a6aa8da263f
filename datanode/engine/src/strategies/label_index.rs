//! An inverted index from labels to the series of a row group. It yields candidates, which a predicate then tests.

use arrow::array::{Array, BooleanBufferBuilder, StringArray};
use arrow::buffer::BooleanBuffer;
use meridian_proto::labels::{label_hash, labels_of};

use crate::pace::breathe;

/// Series that are parsed without a pause: some 100 us.
const STEP_SERIES: u32 = 256;

pub(super) struct LabelIndex {
    /// Hashes of labels, each with a series that has it, sorted.
    postings: Box<[(u32, u32)]>,
    /// Series whose documents are not flat, and which are candidates for any label.
    unindexed: BooleanBuffer,
}

impl LabelIndex {
    pub async fn build(documents: &StringArray) -> Self {
        let (mut postings, mut unindexed) = (Vec::new(), BooleanBufferBuilder::new(documents.len()));
        for (series, document) in (0..).zip(documents) {
            let labels = document.and_then(labels_of);
            unindexed.append(labels.is_none());
            postings.extend(labels.into_iter().flatten().map(|label| (label_hash(label.name, label.value), series)));
            if series % STEP_SERIES == 0 {
                breathe().await;
            }
        }
        postings.sort_unstable_by_key(|(hash, _)| *hash);
        Self { postings: postings.into(), unindexed: unindexed.finish() }
    }

    /// The series that may have one of these labels.
    pub fn candidates(&self, hashes: &[u32]) -> BooleanBuffer {
        let mut found = BooleanBufferBuilder::new(self.unindexed.len());
        found.append_buffer(&self.unindexed);
        for hash in hashes {
            let from = self.postings.partition_point(|(other, _)| other < hash);
            for (_, series) in self.postings[from..].iter().take_while(|(other, _)| other == hash) {
                found.set_bit(*series as usize, true);
            }
        }
        found.finish()
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.postings) + self.unindexed.len() / 8
    }
}
