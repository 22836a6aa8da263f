//! The time index entries of the leader's rounds, from the oracle until they are in the Raft log (R33).

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, SystemTime};

use meridian_proto::command::MetaCommand;
use meridian_proto::time_index::{TIME_INDEX_SPACING_US, TimeIndexEntry, TimeIndexGap};
use meridian_proto::{NodeId, TimeUs, Ts};
use parking_lot::MutexGuard;
use tracing::debug;

use super::TimestampOracle;
use crate::catalog::CommandProposal;
use crate::catalog::TimeIndex;
use crate::raft::{Leadership, RaftFailure, RaftGroup};

/// Shortest time between two Raft entries that extend the time index.
const LOG_PAUSE: Duration = Duration::from_secs(1);
/// Longest wait for such an entry, or for a round of the leader's own.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after such a round has failed.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Most time index entries that wait while the log takes none: those of a busy hour.
const UNLOGGED_MAX: usize = 36_000;
/// Most time index entries in one Raft entry: 1,024 x 24 bytes = 24 KiB.
const BATCH_ENTRIES_MAX: usize = 1024;
/// Free space below which a member's disk is spared the time index. Its log uses the reserve at half of this.
const FREE_BYTES_MIN: u64 = 8 << 20;

/// The time index entries that the log does not have yet. Pure.
#[derive(Debug, Default)]
pub(super) struct TimeIndexBuffer {
    /// The last entry, logged or not, with the term of leadership that made it.
    last: Option<(Leadership, TimeIndexEntry)>,
    entries: VecDeque<TimeIndexEntry>,
    /// Snapshot of a waiting entry before which entries may be lost: those of an earlier leader, or too many of ours.
    gap_before: Option<Ts>,
    /// Nodes whose disks are nearly full.
    full: BTreeSet<NodeId>,
}

impl TimeIndexBuffer {
    /// Adds the entry of a round. It replaces a waiting entry of the same period. A round that a later one has
    /// overtaken needs no entry.
    pub(super) fn push(&mut self, leadership: Leadership, entry: TimeIndexEntry) {
        if self.last.is_some_and(|(last_term, last)| (last_term, last.snapshot) > (leadership, entry.snapshot)) {
            return;
        }
        if self.last_of(leadership).is_none() {
            self.entries.clear();
            self.gap_before = Some(entry.snapshot);
        }
        let period = |entry: &TimeIndexEntry| entry.time.0.div_euclid(TIME_INDEX_SPACING_US);
        if self.entries.back().is_some_and(|last| period(last) == period(&entry)) {
            self.entries.pop_back();
        }
        self.entries.push_back(entry);
        self.last = Some((leadership, entry));
        if self.entries.len() > UNLOGGED_MAX {
            self.entries.pop_front();
            self.gap_before = self.entries.front().map(|first| first.snapshot);
        }
    }

    fn last_of(&self, leadership: Leadership) -> Option<TimeIndexEntry> {
        self.last.filter(|(last_leadership, _)| *last_leadership == leadership).map(|(_, entry)| entry)
    }

    /// The oldest waiting entries, and whether they follow a gap.
    fn oldest(&self, count: usize) -> (Vec<TimeIndexEntry>, bool) {
        (self.entries.iter().take(count).copied().collect(), self.gap_before.is_some())
    }

    /// Like [`Self::oldest`]; `None` for the entries of another term. Its leader may have been deposed before it made
    /// them (R62).
    fn oldest_of(&self, leadership: Leadership, count: usize) -> Option<(Vec<TimeIndexEntry>, bool)> {
        self.last_of(leadership).map(|_| self.oldest(count))
    }

    fn forget_upto(&mut self, logged: Ts) {
        self.entries.retain(|entry| entry.snapshot > logged);
        self.gap_before = self.gap_before.filter(|gap| *gap > logged);
    }
}

impl TimestampOracle {
    /// The time index entry for `time`, logged or not. The caller has had this member's leadership confirmed.
    pub(crate) async fn time_entry_at(
        &self,
        group: &RaftGroup,
        time: TimeUs,
    ) -> Result<Result<TimeIndexEntry, TimeIndexGap>, RaftFailure> {
        if group.leadership().and_then(|leadership| self.unlogged().last_of(leadership)).is_none() {
            self.next().await?;
        }
        Ok(self.time_index(group).at(time, now()))
    }

    /// The time index, with the entries that are not logged yet. The caller has had this member's leadership confirmed.
    pub(crate) fn time_index(&self, group: &RaftGroup) -> TimeIndex {
        // The waiting entries are read first, since they leave only after the catalog has them.
        let waiting = group.leadership().and_then(|leadership| self.unlogged().oldest_of(leadership, UNLOGGED_MAX));
        let mut index = group.read(|state| state.catalog.time_index());
        if let Some((unlogged, follows_gap)) = waiting {
            index.append(&unlogged, follows_gap);
        }
        index
    }

    /// Notes the free space that a node has reported.
    pub(crate) fn note_free_space(&self, node: NodeId, free_bytes: u64) {
        let full = &mut self.unlogged().full;
        if free_bytes < FREE_BYTES_MIN {
            full.insert(node)
        } else {
            full.remove(&node)
        };
    }

    /// Has a round of the oracle made at the start of a leadership and after DDL, since no statement may follow.
    pub(super) async fn index_changes(&self, group: &RaftGroup) {
        let mut progress = group.progress();
        loop {
            progress.borrow_and_update();
            let (leadership, noted) = (group.leadership(), group.read(|state| state.catalog.last_noted()));
            let is_due = |table| self.unlogged().last_of(table).is_none_or(|last| last.version < noted);
            if leadership.is_some_and(is_due) {
                if !matches!(tokio::time::timeout(STEP_TIMEOUT, self.next()).await, Ok(Ok(_))) {
                    tokio::time::sleep(ROUND_PAUSE).await;
                }
                continue;
            }
            tokio::select! {
                changed = progress.changed() => if changed.is_err() { return },
                () = group.leadership_changed(leadership) => {}
            }
        }
    }

    /// Logs the waiting entries. An idle oracle has none.
    pub(super) async fn log_time_entries(&self, group: &RaftGroup) {
        loop {
            if self.unlogged().entries.is_empty() {
                self.entry_added.notified().await;
                continue;
            }
            if self.has_space(group) {
                self.log_oldest(group).await;
            }
            tokio::time::sleep(LOG_PAUSE).await;
        }
    }

    /// Whether a quorum can log the index without its reserve, which must last for the entries that the group needs.
    fn has_space(&self, group: &RaftGroup) -> bool {
        let voters = group.membership().voters;
        let full = self.unlogged().full.iter().filter(|node| voters.contains(&node.0)).count();
        !group.is_short_of_space() && full * 2 < voters.len()
    }

    async fn log_oldest(&self, group: &RaftGroup) {
        let leadership = group.leadership();
        let (entries, follows_gap) = {
            let mut unlogged = self.unlogged();
            match leadership.and_then(|leadership| unlogged.oldest_of(leadership, BATCH_ENTRIES_MAX)) {
                Some(oldest) => oldest,
                None => return unlogged.entries.clear(),
            }
        };
        let Some(upto) = entries.last().map(|entry| entry.snapshot) else { return };

        // R62: this member may have been deposed before it made the entries, and may lead again when it proposes them.
        let confirmed = tokio::time::timeout(STEP_TIMEOUT, group.confirm()).await;
        if !matches!(confirmed, Ok(Ok(read)) if Some(read.leadership) == leadership) {
            return;
        }

        let command = MetaCommand::AppendTimeIndex { entries, follows_gap };
        let proposal = CommandProposal::once(command);
        match tokio::time::timeout(STEP_TIMEOUT, group.propose(&proposal)).await {
            Ok(Ok(_)) => self.unlogged().forget_upto(upto),
            failed => debug!(?failed, "could not log time index entries yet"),
        }
    }

    fn unlogged(&self) -> MutexGuard<'_, TimeIndexBuffer> {
        self.unlogged.lock()
    }
}

/// The time by this member's clock.
pub(crate) fn now() -> TimeUs {
    TimeUs(i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use meridian_proto::CatalogVersion;

    use super::*;

    fn term(term: u64) -> Leadership {
        Leadership { term, leader: NodeId(1) }
    }

    fn entry(time_ms: u64) -> TimeIndexEntry {
        TimeIndexEntry { time: TimeUs(time_ms as i64 * 1000), snapshot: Ts(time_ms), version: CatalogVersion(1) }
    }

    #[test]
    fn the_last_round_of_each_period_waits_and_a_new_term_follows_a_gap() {
        let mut unlogged = TimeIndexBuffer::default();
        [10, 90, 110, 400, 410].into_iter().for_each(|time| unlogged.push(term(1), entry(time)));
        assert_eq!(unlogged.oldest(9), (vec![entry(90), entry(110), entry(410)], true));
        unlogged.forget_upto(Ts(110));
        assert_eq!(unlogged.oldest(9), (vec![entry(410)], false));
        unlogged.push(term(3), entry(900));
        assert_eq!(unlogged.oldest(9), (vec![entry(900)], true));
    }

    #[test]
    fn an_overtaken_round_adds_no_entry() {
        let mut unlogged = TimeIndexBuffer::default();
        unlogged.push(term(2), entry(500));
        unlogged.push(term(2), entry(300));
        unlogged.push(term(1), entry(700));
        assert_eq!(unlogged.oldest_of(term(2), 9), Some((vec![entry(500)], true)));
        assert_eq!(unlogged.oldest_of(term(3), 9), None);
    }

    #[test]
    fn unlogged_entries_are_bounded_and_leave_a_gap() {
        let mut unlogged = TimeIndexBuffer::default();
        unlogged.push(term(1), entry(0));
        unlogged.forget_upto(Ts(0));
        (1..=UNLOGGED_MAX as u64 + 1).for_each(|period| unlogged.push(term(1), entry(period * 100)));
        assert_eq!((unlogged.entries.len(), unlogged.oldest(1)), (UNLOGGED_MAX, (vec![entry(200)], true)));
    }
}
