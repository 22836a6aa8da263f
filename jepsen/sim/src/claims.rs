//! A request for an exclusive lock waits among shared holders that overlap, on a simulated clock (R59). The lock table
//! and its claims are the product's code. The request must get its turn, and must not hold the others for long.

use std::time::{Duration, Instant};

use meridian_engine::locks::{LockTable, RequestedLocks, WaitId};
use meridian_proto::{ChunkId, ProducerId, Sequence, TransactionId};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const CHUNK: ChunkId = ChunkId(1);
const ROW: u64 = 1;
const SHARER_COUNT: usize = 8;
const TICK: Duration = Duration::from_millis(10);
/// Time for which a rare long transaction holds its lock. It outlasts every claim.
const LONG_HOLD: Duration = Duration::from_secs(10);
/// Longest delay of anybody who does not wait for a long transaction: all claims in a row, of 0.25 to 2 s.
const DELAY_MAX: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimBug {
    /// New requests do not look for claims.
    ClaimIgnored,
    /// A claim lasts until its request is granted.
    ClaimNeverExpires,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClaimCounts {
    pub yields: u64,
    /// Requests that have yielded to a claim, and were granted before the claim's own request.
    pub expiries: u64,
}

#[derive(Clone, Copy)]
enum Sharer {
    Asking { since: Instant },
    Holding { id: TransactionId, until: Instant },
}

struct World {
    random: ChaCha8Rng,
    bug: Option<ClaimBug>,
    table: LockTable,
    started: Instant,
    now: Instant,
    sharers: [Sharer; SHARER_COUNT],
    /// The wait of the exclusive request, from its first attempt on.
    wait: Option<WaitId>,
    /// The end of the only long transaction; `None` before its start.
    long_end: Option<Instant>,
    counts: ClaimCounts,
}

/// Returns the events of a seed, or its first broken promise.
pub fn run(seed: u64, bug: Option<ClaimBug>) -> Result<ClaimCounts, String> {
    let started = Instant::now();
    let mut world = World {
        random: ChaCha8Rng::seed_from_u64(seed),
        bug,
        table: LockTable::default(),
        started,
        now: started,
        sharers: [Sharer::Asking { since: started }; SHARER_COUNT],
        wait: None,
        long_end: None,
        counts: ClaimCounts::default(),
    };

    loop {
        for at in 0..SHARER_COUNT {
            world.advance_sharer(at)?;
        }
        if world.try_exclusive() {
            return Ok(world.counts);
        }

        if world.now > world.long_end.unwrap_or(started) + DELAY_MAX {
            return Err("the exclusive request starves".to_owned());
        }
        world.now += TICK;
    }
}

impl World {
    fn advance_sharer(&mut self, at: usize) -> Result<(), String> {
        match self.sharers[at] {
            Sharer::Holding { id, until } if until <= self.now => {
                self.table.release(id);
                self.sharers[at] = Sharer::Asking { since: self.now + TICK };
            }
            Sharer::Holding { .. } => {}
            Sharer::Asking { since } if since + DELAY_MAX < self.now => {
                return Err("a claim holds a request back for too long".to_owned());
            }
            Sharer::Asking { since } => self.try_shared(at, since),
        }
        Ok(())
    }

    fn try_shared(&mut self, at: usize, since: Instant) {
        let id = transaction(self.random.random_range(1..u64::MAX));
        let wanted = RequestedLocks { shared: vec![ROW], ..RequestedLocks::default() };
        let asked_at = if self.bug == Some(ClaimBug::ClaimNeverExpires) { self.started } else { self.now };
        let is_claimed = self.table.waits.claimed_until(CHUNK, id, &wanted, None, asked_at).is_some();
        if is_claimed && self.bug != Some(ClaimBug::ClaimIgnored) {
            self.counts.yields += 1;
            return;
        }

        self.table.acquire(CHUNK, id, &wanted, self.now).expect("the run ends with the exclusive lock");
        if self.now > since + TICK {
            self.counts.expiries += 1;
        }

        let mut until = self.now + TICK * self.random.random_range(3..20);
        if self.long_end.is_none() && self.random.random_bool(0.05) {
            until = self.now + LONG_HOLD;
            self.long_end = Some(until);
        }
        self.sharers[at] = Sharer::Holding { id, until };
    }

    /// Returns whether the exclusive request is granted.
    fn try_exclusive(&mut self) -> bool {
        if self.wait.is_some_and(|wait| !self.table.waits.is_due(wait)) {
            return false;
        }

        let id = transaction(0);
        let wanted = RequestedLocks { exclusive: vec![ROW], ..RequestedLocks::default() };
        let Err(holders) = self.table.acquire(CHUNK, id, &wanted, self.now) else { return true };
        match self.wait {
            Some(wait) => self.table.waits.renew(wait, holders, self.now),
            None => self.wait = Some(self.table.waits.begin(id, holders, Some((CHUNK, &wanted)))),
        }
        false
    }
}

fn transaction(sequence: u64) -> TransactionId {
    TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
}
