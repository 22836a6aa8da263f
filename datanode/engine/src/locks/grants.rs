//! The locks of one transaction in one chunk, in the order of their grants. A lock is listed once, under the request
//! that added it. So an early release never takes a lock on which an earlier request relies (R58).

use super::request::LockHashes;

/// Locks by the place where they are kept.
#[derive(Default)]
pub(super) struct LockLists {
    /// Exclusive locks in the chunk's common table.
    pub common: Vec<u64>,
    /// Exclusive locks in the transaction's own set.
    pub exclusive: Vec<u64>,
    pub shared: Vec<u64>,
}

/// The lengths of the [`LockLists`] at some time.
#[derive(Clone, Copy)]
pub(super) struct GrantPosition([usize; 3]);

#[derive(Default)]
pub(super) struct GrantedLocks {
    pub locks: LockLists,
    /// The lock marks of the granted requests in ascending order, each with the position of its first lock.
    marks: Vec<(u64, GrantPosition)>,
    pub last: Option<LastGrant>,
}

/// A transaction's last request in a chunk.
#[derive(Clone, Copy)]
pub(super) struct LastGrant {
    /// `None` unless the request was part of a parallel round.
    pub round: Option<u64>,
    pub start: GrantPosition,
    pub is_first: bool,
}

impl LockLists {
    pub fn count(&self) -> usize {
        self.common.len() + self.exclusive.len() + self.shared.len()
    }
}

impl GrantedLocks {
    /// Notes a request whose new locks follow.
    pub fn begin_request(&mut self, mark: u64, round: Option<u64>, is_first: bool) {
        let LockLists { common, exclusive, shared } = &self.locks;
        let start = GrantPosition([common.len(), exclusive.len(), shared.len()]);
        if mark > self.newest_mark() {
            self.marks.push((mark, start));
        }
        self.last = Some(LastGrant { round, start, is_first });
    }

    pub fn newest_mark(&self) -> u64 {
        self.marks.last().map_or(0, |(mark, _)| *mark)
    }

    /// The position of the first lock that was granted under this mark or a later one.
    pub fn position_of(&self, mark: u64) -> Option<GrantPosition> {
        let index = self.marks.partition_point(|(earlier, _)| *earlier < mark);
        self.marks.get(index).map(|(_, start)| *start)
    }

    /// Removes and returns the locks from a position on: those in `only`, or else all.
    pub fn take_from(&mut self, GrantPosition(start): GrantPosition, only: Option<&LockHashes>) -> LockLists {
        let take = |list: &mut Vec<u64>, start: usize| -> Vec<u64> {
            list.extract_if(start.., |hash| only.is_none_or(|only| only.contains(hash))).collect()
        };
        let taken = LockLists {
            common: take(&mut self.locks.common, start[0]),
            exclusive: take(&mut self.locks.exclusive, start[1]),
            shared: take(&mut self.locks.shared, start[2]),
        };

        // The positions behind `start` are void. The locks that remain there count as granted under the earliest mark.
        let is_void =
            |GrantPosition(position): GrantPosition| position.iter().zip(start).any(|(at, start)| *at > start);
        let newest_mark = self.newest_mark();
        while self.marks.last().is_some_and(|(_, position)| is_void(*position)) {
            self.marks.pop();
        }
        self.begin_request(newest_mark, None, false);
        taken
    }
}
