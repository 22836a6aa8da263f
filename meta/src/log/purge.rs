//! Decides when entries may be deleted from disk: once a saved Raft snapshot includes them. Raft asks for it as soon as
//! a snapshot exists in memory. If the power failed before that snapshot was saved, the member would have neither
//! snapshot nor entries, and could not start again.

use super::EntryId;

/// The purge that Raft wants, and the limit that the saved snapshot sets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LogPurge {
    wanted: Option<EntryId>,
    /// Index of the last entry in the saved snapshot.
    covered: Option<u64>,
}

impl LogPurge {
    #[must_use]
    pub fn new(covered: Option<u64>) -> Self {
        Self { wanted: None, covered }
    }

    /// Requests the deletion of entries up to `upto`, which the newest snapshot includes.
    pub fn want(&mut self, upto: EntryId) {
        if self.wanted.is_none_or(|wanted| wanted.index < upto.index) {
            self.wanted = Some(upto);
        }
    }

    /// Notes that a durable snapshot includes the entries up to `index`.
    pub fn cover(&mut self, index: u64) {
        self.covered = self.covered.max(Some(index));
    }

    /// The purge that can be done now, if any.
    pub fn take_allowed(&mut self) -> Option<EntryId> {
        self.wanted.take_if(|wanted| self.covered >= Some(wanted.index))
    }

    /// Whether the log must wait for its purge. This is so when Raft wants to purge beyond `last`, the last entry on
    /// disk: the next entry then follows the snapshot, not the log.
    #[must_use]
    pub fn holds_up(&self, last: Option<EntryId>) -> bool {
        self.wanted.is_some_and(|wanted| last.is_none_or(|last| last.index < wanted.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> EntryId {
        EntryId { term: 1, node: 1, index }
    }

    #[test]
    fn entries_are_purged_once_a_saved_snapshot_covers_them() {
        let mut purge = LogPurge::new(Some(5));
        purge.want(id(5));
        assert_eq!(purge.take_allowed(), Some(id(5)));
        purge.want(id(9));
        purge.want(id(7));
        assert_eq!(purge.take_allowed(), None);
        purge.cover(8);
        assert_eq!(purge.take_allowed(), None);
        purge.cover(12);
        assert_eq!((purge.take_allowed(), purge.take_allowed()), (Some(id(9)), None));
    }

    #[test]
    fn a_log_that_ends_before_the_snapshot_waits_for_it() {
        let mut purge = LogPurge::new(None);
        assert!(!purge.holds_up(None));
        purge.want(id(9));
        assert!(purge.holds_up(None) && purge.holds_up(Some(id(8))) && !purge.holds_up(Some(id(9))));
    }
}
