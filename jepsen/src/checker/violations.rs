//! The findings of the checkers.

use std::collections::BTreeMap;

use crate::history::{ClientOperation, seconds};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryAnomaly {
    /// A read lacks a write that was acknowledged, or shown to a reader, before the read began.
    Lost,
    Doubled,
    /// A read shows a part of a transaction.
    Torn,
    /// A read shows a write that failed, or that nobody had sent.
    Ghost,
    /// No order of a register's operations agrees with real time.
    NotLinearizable,
    WrongBalance,
    /// Two reads of a list, of which neither is the beginning of the other.
    IncompatibleOrder,
    /// A read contradicts an earlier step of its own transaction.
    Inconsistent,
    /// A cycle of writes. This and the other cycles may also have edges of real time.
    G0,
    /// A read shows an element of a failed transaction.
    G1a,
    /// A read shows a list as it was in the middle of another transaction.
    G1b,
    /// A cycle of writes and of reads that saw them.
    G1c,
    /// A cycle with one read that missed a write.
    GSingle,
    /// A cycle with several reads that missed a write, no two of them in a row.
    GNonadjacent,
    /// A backup that the store lists cannot be verified or restored.
    BrokenBackup,
    InternalError,
}

/// For each anomaly and subject, the end of the first operation that showed it.
#[derive(Debug, Default)]
pub struct HistoryViolations(BTreeMap<(HistoryAnomaly, String), u64>);

impl HistoryViolations {
    pub fn add(&mut self, anomaly: HistoryAnomaly, subject: String, witness: &ClientOperation) {
        match &witness.backup {
            // A backup without an answer may have no end.
            Some(backup) => self.add_at(anomaly, format!("{subject} in backup {backup}"), witness.start_us),
            None => self.add_at(anomaly, subject, witness.end_us),
        }
    }

    pub fn add_at(&mut self, anomaly: HistoryAnomaly, subject: String, time_us: u64) {
        self.0.entry((anomaly, subject)).or_insert(time_us);
    }

    pub fn count(&self, anomaly: HistoryAnomaly) -> usize {
        self.0.keys().filter(|(found, _)| *found == anomaly).count()
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|((anomaly, subject), at_us)| format!("{anomaly:?}: {subject}, at {:.3} s", seconds(*at_us)))
    }
}
