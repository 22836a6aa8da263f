//! The order among the writers of a row (R21). A writer that has waited finds the row changed, and runs its statement
//! again. Meanwhile it keeps its turn: later statements wait a moment before they try for the lock.
//!
//! A turn ends by itself and is never kept during a wait for a lock, so it can cause no deadlock.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_proto::ChunkId;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longest time for which a turn is kept. Its statement comes back or gives it up, unless it waits for something else.
const KEPT: Duration = Duration::from_millis(250);

/// A statement's place among the writers of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    pub chunk: ChunkId,
    /// Hash of the row's key; 0 for any row of the chunk.
    pub row_key: u64,
    /// Lower tickets come first. 0 takes no turn.
    pub ticket: u64,
}

#[derive(Default)]
pub struct Turns {
    /// The turns that are kept, each with its end.
    kept: Mutex<Vec<(Turn, Instant)>>,
    given_up: Notify,
}

impl Turn {
    fn precedes(self, other: Self) -> bool {
        let may_share_row = self.row_key == other.row_key || self.row_key == 0 || other.row_key == 0;
        self.chunk == other.chunk && may_share_row && self.ticket < other.ticket
    }

    fn is_of(self, other: Self) -> bool {
        (self.chunk, self.ticket) == (other.chunk, other.ticket)
    }
}

impl Turns {
    pub fn keep(&self, turn: Turn) {
        let (now, mut kept) = (Instant::now(), self.lock());
        kept.retain(|(other, end)| *end > now && !other.is_of(turn));
        kept.extend((turn.ticket > 0).then_some((turn, now + KEPT)));
    }

    pub fn give_up(&self, turn: Turn) {
        if self.lock().extract_if(.., |(other, _)| other.is_of(turn)).count() > 0 {
            self.given_up.notify_waiters();
        }
    }

    /// Whether an earlier turn is kept.
    pub fn is_preceded(&self, turn: Turn) -> bool {
        self.lock().iter().any(|(other, end)| other.precedes(turn) && *end > Instant::now())
    }

    /// Waits until no earlier turn is kept. Those that are kept anew meanwhile cannot make the wait endless.
    pub async fn wait_for(&self, turn: Turn, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + 2 * KEPT);
        loop {
            let given_up = self.given_up.notified();
            let end = self.lock().iter().filter(|(other, _)| other.precedes(turn)).map(|(_, end)| *end).max();
            let Some(end) = end.map(|end| end.min(deadline)).filter(|end| *end > Instant::now()) else { return };
            self.keep(turn);
            // The end of the earlier turns is a reason to look again, too.
            let _ = tokio::time::timeout_at(end, given_up).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Turn, Instant)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn turn(row_key: u64, ticket: u64) -> Turn {
        Turn { chunk: ChunkId(1), row_key, ticket }
    }

    #[test]
    fn a_turn_precedes_later_writers_of_its_row_only() {
        let precedes = |other| turn(7, 5).precedes(other);
        assert!(precedes(turn(7, 6)) && precedes(turn(0, 6)));
        assert!(!precedes(turn(7, 4)) && !precedes(turn(8, 6)) && !precedes(turn(7, 0)));
        assert!(!precedes(Turn { chunk: ChunkId(2), ..turn(7, 6) }));
    }

    #[tokio::test]
    async fn a_turn_ends_when_it_is_given_up_or_by_itself() {
        let turns = Turns::default();
        turns.keep(turn(7, 5));
        turns.give_up(turn(7, 5));
        assert!(turns.wait_for(turn(7, 6), Instant::now() + 9 * KEPT).now_or_never().is_some());
        let started = Instant::now();
        turns.keep(turn(7, 5));
        turns.wait_for(turn(7, 6), Instant::now() + 9 * KEPT).await;
        assert!(started.elapsed() >= KEPT);
    }
}
