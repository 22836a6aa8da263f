//! The manifest of a chunk backup: without undecided transactions, and without commits after a cut.

use std::collections::BTreeMap;

use meridian_proto::{TransactionId, Ts};

use super::{ManifestV3, SegmentV2, StateV3};
use crate::replica::{InvalidatedRange, InvalidationLog};

impl ManifestV3 {
    /// Notes commits that the log did not know yet.
    pub fn resolve(&mut self, commits: &[(TransactionId, Ts)]) {
        let commits: BTreeMap<_, _> = commits.iter().map(|(id, at)| ((id.producer.0, id.sequence.0), at.0)).collect();
        for run in self.segments.iter_mut().filter_map(|segment| segment.run.as_mut()) {
            run.commit = run.commit.or(commits.get(&(run.producer, run.sequence)).copied());
        }
        for tombstone in &mut self.state.tombstones {
            tombstone.commit = tombstone.commit.or(commits.get(&tombstone.transaction).copied());
        }
        let known =
            self.state.invalidations.iter().map(|(time, commit)| InvalidatedRange { time: *time, commit: Ts(*commit) });
        let mut invalidations = InvalidationLog(known.collect());
        for intent in &self.state.intents {
            if let Some((time, commit)) = intent.time.zip(commits.get(&intent.transaction)) {
                invalidations.note(time, Ts(*commit));
            }
        }
        self.state.invalidations = invalidations.0.iter().map(|range| (range.time, range.commit.0)).collect();
    }

    /// Leaves out the tombstones and the whole segments that a reader at `snapshot` does not see.
    pub fn cut(&mut self, snapshot: Ts) {
        let is_seen = |commit: Option<u64>| commit.is_some_and(|commit| commit <= snapshot.0);
        self.segments.retain(|segment| is_seen(segment.least_commit()));
        let StateV3 { epoch, lsn, horizon, schema_version, mut tombstones, mut invalidations, .. } =
            std::mem::take(&mut self.state);
        tombstones.retain(|tombstone| is_seen(tombstone.commit));
        // A refresh at the cut or later has seen every change that is left.
        invalidations.iter_mut().for_each(|(_, commit)| *commit = snapshot.0.min(*commit));
        self.state = StateV3 { epoch, lsn, horizon, schema_version, tombstones, invalidations, ..StateV3::default() };
    }
}

impl SegmentV2 {
    /// Gives a committed run the transaction of producer 0, which no gateway is. Any other could be a new cluster's.
    pub fn forget_transaction(&mut self) {
        if let Some(run) = &mut self.run {
            (run.producer, run.sequence, run.command) = (0, self.segment, 0);
        }
    }
}
