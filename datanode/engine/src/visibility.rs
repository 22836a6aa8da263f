//! MVCC visibility. A reader sees rows committed at or below its snapshot, write intents that it knows to be committed
//! there, and the rows of its own earlier commands.

use std::collections::BTreeMap;

use meridian_proto::{CommandId, TransactionId, Ts};

use crate::scan::ScanSpec;

#[derive(Clone, Debug, Default)]
pub struct ReaderView {
    pub snapshot: Ts,
    pub own: Option<(TransactionId, CommandId)>,
    /// Commit timestamps that the reader learned from commit records.
    pub resolved: BTreeMap<TransactionId, Ts>,
}

/// Outcome of a write intent, as far as the chunk knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntentOutcome {
    Undecided,
    Committed(Ts),
    Aborted,
}

impl ReaderView {
    #[must_use]
    pub fn of(scan: &ScanSpec) -> Self {
        Self { snapshot: scan.snapshot, own: scan.own, resolved: scan.resolved.iter().copied().collect() }
    }

    #[must_use]
    pub fn sees(&self, commit: Ts) -> bool {
        commit <= self.snapshot
    }

    /// Whether these are the reader's own writes, from its current command or a later one.
    #[must_use]
    pub fn is_own_later(&self, transaction: TransactionId, command: CommandId) -> bool {
        self.own.is_some_and(|(own, current)| own == transaction && command >= current)
    }

    /// Whether a write intent's rows of this command are visible.
    #[must_use]
    pub fn sees_intent(&self, transaction: TransactionId, command: CommandId, outcome: IntentOutcome) -> bool {
        match outcome {
            IntentOutcome::Committed(commit) => self.sees(commit),
            IntentOutcome::Aborted => false,
            IntentOutcome::Undecided => match self.own {
                Some((own, before)) if own == transaction => command < before,
                _ => self.resolved.get(&transaction).is_some_and(|commit| self.sees(*commit)),
            },
        }
    }
}
