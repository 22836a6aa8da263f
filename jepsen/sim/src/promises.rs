//! The promises that every run must keep. A read shows a transaction completely or not at all, with each piece once. It
//! shows everything that was acknowledged before it began, and everything that an earlier read has shown. It never
//! shows a transaction that was reported as aborted.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::{ChunkId, TransactionId};

/// A transaction as its user knows it. Repeats under another identity have the same label.
pub type Label = u64;

/// The result of one read: number of pieces per transaction and chunk.
pub type Shown = BTreeMap<TransactionId, BTreeMap<ChunkId, usize>>;

#[derive(Default)]
pub struct Promises {
    labels: BTreeMap<TransactionId, Label>,
    wanted: BTreeMap<Label, BTreeMap<ChunkId, usize>>,
    acknowledged: BTreeSet<Label>,
    aborted: BTreeSet<Label>,
    shown: BTreeSet<Label>,
    pub reads: usize,
}

impl Promises {
    /// Notes the beginning of a transaction. `wanted`: number of pieces that it writes to each chunk.
    pub fn begin(&mut self, label: Label, id: TransactionId, wanted: BTreeMap<ChunkId, usize>) {
        self.labels.insert(id, label);
        self.wanted.insert(label, wanted);
    }

    /// Notes a further identity of the same transaction.
    pub fn rename(&mut self, label: Label, id: TransactionId) {
        self.labels.insert(id, label);
    }

    pub fn acknowledge(&mut self, label: Label) {
        self.acknowledged.insert(label);
    }

    pub fn abort(&mut self, label: Label) {
        self.aborted.insert(label);
    }

    /// The transactions that a read must show if it begins now.
    #[must_use]
    pub fn due(&self) -> BTreeSet<Label> {
        self.acknowledged.union(&self.shown).copied().collect()
    }

    #[must_use]
    pub fn acknowledged_count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Checks the result of a read. The error describes the first violated promise.
    pub fn read(&mut self, shown: &Shown, due: &BTreeSet<Label>) -> Result<(), String> {
        self.reads += 1;
        let mut found: BTreeMap<Label, BTreeMap<ChunkId, usize>> = BTreeMap::new();
        for (id, pieces) in shown {
            let label = self.labels.get(id).ok_or_else(|| format!("transaction {id} was never begun"))?;
            let chunks = found.entry(*label).or_default();
            for (chunk, count) in pieces {
                *chunks.entry(*chunk).or_default() += count;
            }
        }
        for (label, pieces) in &found {
            if pieces != &self.wanted[label] {
                return Err(format!("transaction {label} shows {pieces:?} of {:?}", self.wanted[label]));
            }
            if self.aborted.contains(label) {
                return Err(format!("transaction {label} was aborted and is shown"));
            }
        }
        if let Some(missing) = due.iter().find(|label| !found.contains_key(label)) {
            return Err(format!("transaction {missing} was acknowledged or shown before and is not"));
        }
        self.shown.extend(found.keys());
        Ok(())
    }
}
