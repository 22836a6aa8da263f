//! The timestamp oracle. [`OracleCore`] decides, [`TimestampOracle`] runs it on the leader.
//!
//! R1 in steps. A window of timestamps is an entry of the log, so no two leaders ever have the same one. The leader
//! first takes a timestamp from its window. Then it reads the commit index, and a quorum confirms its leadership *for
//! the term that owns the window*. It waits until that index is applied, and answers with the timestamp and the catalog
//! version. Each round also makes a time index entry ([`time_index`]). Another member may take over the confirmation
//! ([`confirmation`]).

pub mod confirmation;
pub(crate) mod time_index;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_cluster::call_pacer::CallPacer;
use meridian_proto::command::MetaCommand;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::{CatalogVersion, Ts};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, warn};

use self::confirmation::ConfirmingCaller;
use self::time_index::TimeIndexBuffer;
use crate::catalog::CommandProposal;
use crate::raft::{Leadership, RaftFailure, RaftGroup};

/// Timestamps in one window. At a million statements a second this is one entry per second.
pub const WINDOW: u64 = 1_000_000;
/// Most calls that wait for a timestamp.
const WAITING_MAX: usize = 4096;
/// Attempts for one batch of calls before they fail. Each attempt loses at most the time of one heartbeat.
const ATTEMPTS: usize = 4;
/// Longest wait for an entry with a new window.
const EXTEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Decides which timestamps may be given out. Pure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OracleCore {
    window: Option<Window>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    /// The term of leadership that reserved this window. A later term of the same node reserves its own.
    leadership: Leadership,
    next: u64,
    upto: u64,
}

impl OracleCore {
    /// Adds a window that an applied entry of `leadership` reserved: the timestamps after `before`, up to `upto`.
    pub fn extend(&mut self, leadership: Leadership, before: Ts, upto: Ts) {
        assert!(before < upto, "a window has timestamps");
        match &mut self.window {
            Some(window) if window.leadership > leadership => {}
            Some(window) if window.leadership == leadership && window.upto == before.0 => window.upto = upto.0,
            Some(window) if window.leadership == leadership && window.upto > before.0 => {}
            _ => self.window = Some(Window { leadership, next: before.0 + 1, upto: upto.0 }),
        }
    }

    /// The first of `count` successive timestamps; `None` if the window of `leadership` has too few left.
    pub fn allocate(&mut self, leadership: Leadership, count: u64) -> Option<Ts> {
        let window = self.window.as_mut().filter(|window| window.leadership == leadership)?;
        let first = window.next;
        let next = first.checked_add(count).filter(|next| *next <= window.upto + 1)?;
        window.next = next;
        Some(Ts(first))
    }

    /// Gives up the timestamps up to `floor`.
    pub fn skip(&mut self, floor: Ts) {
        if let Some(window) = &mut self.window {
            window.next = window.next.max(floor.0.min(window.upto) + 1);
        }
    }

    /// Whether the leader should already reserve the next window.
    #[must_use]
    pub fn wants_more(&self, leadership: Leadership) -> bool {
        let window = self.window.filter(|window| window.leadership == leadership);
        window.is_none_or(|window| window.upto.saturating_sub(window.next) < WINDOW / 2)
    }
}

/// A timestamp with the catalog version that a statement at it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuedTimestamp {
    pub timestamp: Ts,
    pub version: CatalogVersion,
}

/// A timestamp that is valid once a majority of the voters has confirmed the leadership (R62).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnconfirmedTimestamp {
    pub stamp: IssuedTimestamp,
    pub leadership: Leadership,
    pub voters: BTreeSet<u64>,
}

type Waiter = oneshot::Sender<Result<IssuedTimestamp, RaftFailure>>;

/// The oracle of this member. It answers only while the member leads.
#[derive(Clone)]
pub struct TimestampOracle {
    waiting: mpsc::Sender<Waiter>,
    unlogged: Arc<Mutex<TimeIndexBuffer>>,
    /// Notified of each new time index entry.
    entry_added: Arc<Notify>,
    oracle: Arc<Mutex<OracleCore>>,
    /// Whether an entry that reserves the next window is in flight.
    extending: Arc<AtomicBool>,
    /// Asks the oracle of another member.
    pub caller: Arc<ConfirmingCaller>,
}

impl TimestampOracle {
    /// Starts the task that serves the calls and logs their time index entries. It runs until it is aborted.
    #[must_use]
    pub fn start(group: RaftGroup) -> (Self, JoinHandle<()>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let timestamps = Self {
            waiting: sender,
            unlogged: Arc::default(),
            entry_added: Arc::default(),
            oracle: Arc::default(),
            extending: Arc::default(),
            caller: Arc::default(),
        };
        let own = timestamps.clone();
        let runner = Runner { group: group.clone(), own: own.clone() };
        let task = async move {
            tokio::join!(runner.run(receiver), own.index_changes(&group), own.log_time_entries(&group));
        };
        (timestamps, tokio::spawn(task))
    }

    /// A timestamp above every one that was answered before this call.
    ///
    /// # Errors
    /// When this member does not lead, or no quorum confirms it.
    pub async fn next(&self) -> Result<IssuedTimestamp, RaftFailure> {
        let (sender, receiver) = oneshot::channel();
        let overloaded = |_| RaftFailure::Unavailable("too many statements wait for a timestamp".to_owned());
        self.waiting.try_send(sender).map_err(overloaded)?;
        receiver.await.unwrap_or_else(|_| Err(RaftFailure::Unavailable("the meta group is stopping".to_owned())))
    }

    /// Like [`Self::next`], for a caller that confirms the leader itself. `None` if it cannot, as while the voters
    /// change.
    pub async fn next_unconfirmed(&self, group: &RaftGroup) -> Result<Option<UnconfirmedTimestamp>, RaftFailure> {
        let Some(leadership) = group.leadership() else { return Ok(None) };

        // R1: first the timestamp, then the commit index. Its window was applied, so the index is of this term.
        let runner = Runner { group: group.clone(), own: self.clone() };
        let timestamp = runner.allocate(leadership, 2).await?;
        let claim = group.claim_leadership().await?;
        let Some(voters) = claim.voters else { return Ok(None) };
        if claim.leadership != leadership {
            return Ok(None);
        }

        group.wait_applied(claim.commit_index).await?;
        let stamp = self.finish_round(group, leadership, timestamp, 1);
        Ok(Some(UnconfirmedTimestamp { stamp, leadership, voters }))
    }

    /// Like [`Self::next`], in the caller's task. `None` unless this member is the whole group and need not wait.
    #[must_use]
    pub fn next_at_once(&self, group: &RaftGroup) -> Option<IssuedTimestamp> {
        let (leadership, floor) = (group.sole_leadership()?, group.read(|state| state.catalog.oracle_floor()));
        let timestamp = {
            let mut oracle = self.oracle.lock();
            oracle.skip(floor);
            // Only an ordinary round reserves the next window.
            (!oracle.wants_more(leadership)).then(|| oracle.allocate(leadership, 2))??
        };
        (group.sole_leadership() == Some(leadership)).then(|| self.finish_round(group, leadership, timestamp, 1))
    }

    /// Notes the time index entry of a round, whose `count` callers get the timestamps from `timestamp` on.
    fn finish_round(&self, group: &RaftGroup, leadership: Leadership, timestamp: Ts, count: u64) -> IssuedTimestamp {
        // Rounds overlap. The version is read under the lock, so that it never falls from one entry to the next.
        let mut unlogged = self.unlogged.lock();
        let version = group.read(|state| state.catalog.version());
        unlogged
            .push(leadership, TimeIndexEntry { time: time_index::now(), snapshot: Ts(timestamp.0 + count), version });
        drop(unlogged);

        self.entry_added.notify_one();
        IssuedTimestamp { timestamp, version }
    }
}

#[derive(Clone)]
struct Runner {
    group: RaftGroup,
    own: TimestampOracle,
}

impl Runner {
    async fn run(self, mut waiting: mpsc::Receiver<Waiter>) {
        let mut known = None;
        let mut batch = Vec::new();
        let mut pacer = CallPacer::default();
        let mut rounds = FuturesUnordered::new();
        loop {
            let next_batch = async {
                pacer.wait_for_turn().await;
                waiting.recv_many(&mut batch, WAITING_MAX).await
            };
            tokio::select! {
                Some(duration) = rounds.next() => pacer.note_answer(duration),
                count = next_batch => {
                    if count == 0 {
                        return;
                    }
                    rounds.push(self.serve(std::mem::take(&mut batch), pacer.note_sent()));
                }
                () = self.group.leadership_changed(known) => {
                    known = self.group.leadership();
                    // A new leader reserves its window before the first statement asks.
                    known.into_iter().for_each(|leadership| self.extend_ahead(leadership));
                }
            }
        }
    }

    /// Serves callers in one round, and returns its duration. Later callers get a later round.
    async fn serve(&self, batch: Vec<Waiter>, started: Instant) -> Duration {
        let round = self.round(batch.len() as u64).await;
        for (offset, waiter) in (0..).zip(batch) {
            let stamp =
                round.clone().map(|first| IssuedTimestamp { timestamp: Ts(first.timestamp.0 + offset), ..first });
            // Sending fails if the caller no longer waits.
            let _ = waiter.send(stamp);
        }
        started.elapsed()
    }

    async fn round(&self, count: u64) -> Result<IssuedTimestamp, RaftFailure> {
        let mut failure = RaftFailure::Unavailable("the leader has changed".to_owned());
        for _ in 0..ATTEMPTS {
            let Some(leadership) = self.group.leadership() else {
                return Err(RaftFailure::NotLeader(self.group.leader_address()));
            };
            // R1: first the timestamp, then the commit index and the confirmation. R33: one more goes to the time
            // index. No commit of a later round is at or below it.
            let timestamp = self.allocate(leadership, count + 1).await?;
            match self.group.confirm().await {
                Ok(confirmed) if confirmed.leadership == leadership => {
                    self.group.wait_applied(confirmed.index).await?;
                    return Ok(self.own.finish_round(&self.group, leadership, timestamp, count));
                }
                // This member lost its leadership and won it again in between. The timestamp is from the window of the
                // old term.
                Ok(confirmed) => debug!(?leadership, now = ?confirmed.leadership, "another leadership was confirmed"),
                Err(RaftFailure::Unavailable(reason)) => failure = RaftFailure::Unavailable(reason),
                Err(failure) => return Err(failure),
            }
        }
        Err(failure)
    }

    async fn allocate(&self, leadership: Leadership, count: u64) -> Result<Ts, RaftFailure> {
        loop {
            let floor = self.group.read(|state| state.catalog.oracle_floor());
            let (first, wants_more) = {
                let mut oracle = self.own.oracle.lock();
                oracle.skip(floor);
                (oracle.allocate(leadership, count), oracle.wants_more(leadership))
            };
            match first {
                Some(first) => {
                    if wants_more {
                        self.extend_ahead(leadership);
                    }
                    return Ok(first);
                }
                None if self.group.leadership() == Some(leadership) => self.extend().await?,
                None => return Err(RaftFailure::NotLeader(self.group.leader_address())),
            }
        }
    }

    /// Reserves the next window in the background, unless that is already in flight.
    fn extend_ahead(&self, leadership: Leadership) {
        if self.own.extending.swap(true, Ordering::AcqRel) {
            return;
        }
        let runner = self.clone();
        tokio::spawn(async move {
            if let Err(failure) = runner.extend().await {
                warn!(?leadership, ?failure, "could not reserve the next window of timestamps");
            }
            runner.own.extending.store(false, Ordering::Release);
        });
    }

    async fn extend(&self) -> Result<(), RaftFailure> {
        let upto = Ts(self.group.read(|state| state.catalog.oracle_upto()).0 + WINDOW);
        let proposal = CommandProposal::once(MetaCommand::ExtendOracle { upto });
        let proposed = tokio::time::timeout(EXTEND_TIMEOUT, self.group.propose(&proposal)).await;
        let late = |_| RaftFailure::Unavailable("no quorum accepted the next window of timestamps".to_owned());
        let (answer, leadership) = proposed.map_err(late)??;
        // The command was rejected because another window was applied in the meantime. The caller tries again.
        if answer.outcome.is_ok() {
            self.own.oracle.lock().extend(leadership, answer.oracle_before, upto);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::NodeId;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn leadership(term: u64, leader: u64) -> Leadership {
        Leadership { term, leader: NodeId(leader) }
    }

    #[test]
    fn timestamps_go_up_within_the_window_and_end_with_it() {
        let mut oracle = OracleCore::default();
        assert_eq!(oracle.allocate(leadership(1, 1), 1), None);
        oracle.extend(leadership(1, 1), Ts(0), Ts(3));
        assert_eq!(oracle.allocate(leadership(1, 1), 2), Some(Ts(1)));
        assert_eq!(oracle.allocate(leadership(1, 1), 2), None);
        assert_eq!(oracle.allocate(leadership(1, 1), 1), Some(Ts(3)));
        oracle.extend(leadership(1, 1), Ts(3), Ts(5));
        assert_eq!(oracle.allocate(leadership(1, 1), 2), Some(Ts(4)));
    }

    #[test]
    fn a_window_serves_only_its_own_term() {
        let mut oracle = OracleCore::default();
        oracle.extend(leadership(1, 1), Ts(0), Ts(10));
        assert_eq!(oracle.allocate(leadership(3, 1), 1), None);
        oracle.extend(leadership(3, 1), Ts(20), Ts(30));
        assert_eq!(oracle.allocate(leadership(3, 1), 1), Some(Ts(21)));
        // A late answer for the old term of leadership has no effect.
        oracle.extend(leadership(1, 1), Ts(30), Ts(40));
        assert_eq!(oracle.allocate(leadership(3, 1), 1), Some(Ts(22)));
    }

    #[test]
    fn the_next_window_is_reserved_at_half() {
        let mut oracle = OracleCore::default();
        assert!(oracle.wants_more(leadership(1, 1)));
        oracle.extend(leadership(1, 1), Ts(0), Ts(WINDOW));
        assert!(!oracle.wants_more(leadership(1, 1)));
        oracle.allocate(leadership(1, 1), WINDOW / 2 + 1);
        assert!(oracle.wants_more(leadership(1, 1)));
    }

    /// Leaders change at random. Each one extends the window from the applied state, which is the same for all.
    #[test]
    fn timestamps_strictly_increase_under_any_seed() {
        for seed in 0..300 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut oracles = vec![OracleCore::default(); 3];
            let (mut upto, mut last, mut now) = (0, 0, leadership(1, 0));
            for _ in 0..200 {
                let leader = now.leader.0 as usize;
                match random.random_range(0..10) {
                    0 => now = leadership(now.term + random.random_range(0..2), random.random_range(0..3)).max(now),
                    1..3 => {
                        let before = upto;
                        upto += random.random_range(1..5);
                        oracles[leader].extend(now, Ts(before), Ts(upto));
                    }
                    _ => {
                        if let Some(first) = oracles[leader].allocate(now, 1) {
                            assert!(first.0 > last, "seed {seed}: {first} after {last}");
                            last = first.0;
                        }
                    }
                }
            }
        }
    }
}
