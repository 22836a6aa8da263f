//! Inserts that wait for their round. A paced queue runs one round at a time, and lets the members of the last one
//! return before the next starts (R65). Its messages thus follow the duration of rounds, and not the number of inserts.

use std::time::{Duration, Instant};

/// Rounds that run at a time, unless the queue is paced: one is being synced while the next one travels.
const RUNNING_MAX: usize = 2;
/// Size of a round: a quarter of the longest write.
const ROUND_BYTES_MAX: usize = 16 << 20;
/// Size from which a round is not paced. Inserts that find it full commit alone, so it starts well before that.
const FULL_BYTES: usize = ROUND_BYTES_MAX / 2;
/// Duration of rounds from which they are paced. Timers cannot wait for less than half of it.
const PACED_DURATION_MIN: Duration = Duration::from_millis(2);
/// Longest time for which a round holds back the next one, so that a commit that hangs stops no others. With a shorter
/// one, groups would shrink just when an overloaded cluster needs them most.
pub const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// Age up to which a batch that is being decoded is awaited, in durations of a round. A gateway with so much to decode
/// is the bottleneck, and loses no time by waiting.
const INCOMING_AGE_ROUNDS: u32 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundNumber(u64);

pub struct RoundQueue<M> {
    may_pace: bool,
    waiting: Vec<M>,
    waiting_bytes: usize,
    /// The rounds that hold back the next one, oldest first.
    running: Vec<RunningRound>,
    /// The rounds that have outlasted their patience, and that no later one has overtaken.
    stalled: Vec<RunningRound>,
    /// The latest round that has ended.
    last_ended: RoundNumber,
    last_number: RoundNumber,
    last_duration: Duration,
    expected: Option<ExpectedMembers>,
}

struct RunningRound {
    number: RoundNumber,
    member_count: usize,
    /// The time from which no other round waits for this one.
    stalled_at: Instant,
    started_at: Instant,
}

/// The writers that were in flight when a round ended, and the end of the wait for them.
#[derive(Clone, Copy)]
struct ExpectedMembers {
    count: usize,
    until: Instant,
}

#[derive(Clone, Copy)]
pub struct QueuedInsert {
    pub bytes: usize,
    /// The time for which it holds back others, if it runs alone.
    pub patience: Duration,
    /// Whether several other batches are being decoded, with which it could share a round.
    pub has_followers: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum QueueEntry {
    /// The insert commits by itself at once. With a number it counts as a round, whose end must be noted.
    Alone(Option<RoundNumber>),
    /// The insert waits, and its caller must start the round.
    First,
    Joined,
}

impl<M> RoundQueue<M> {
    #[must_use]
    pub fn new(may_pace: bool) -> Self {
        Self {
            may_pace,
            waiting: Vec::new(),
            waiting_bytes: 0,
            running: Vec::new(),
            stalled: Vec::new(),
            last_ended: RoundNumber::default(),
            last_number: RoundNumber::default(),
            last_duration: Duration::ZERO,
            expected: None,
        }
    }

    pub fn enter(&mut self, member: impl FnOnce() -> M, insert: QueuedInsert, now: Instant) -> QueueEntry {
        let QueuedInsert { bytes, patience, has_followers } = insert;
        self.forget_past(now);
        if self.waiting.is_empty() && !has_followers && self.has_room_for_one() {
            return QueueEntry::Alone(Some(self.begin(1, patience, now)));
        }
        if self.waiting_bytes + bytes > ROUND_BYTES_MAX {
            return QueueEntry::Alone(None);
        }

        self.waiting.push(member());
        self.waiting_bytes += bytes;
        if self.waiting.len() == 1 { QueueEntry::First } else { QueueEntry::Joined }
    }

    /// The time until which the waiting members stay, unless others come or a round ends. `None`: they may start.
    pub fn wait_until(&mut self, now: Instant) -> Option<Instant> {
        self.forget_past(now);
        let is_paced = self.is_paced() && !self.is_full();
        let running_max = if is_paced { 1 } else { RUNNING_MAX };
        if self.running.len() >= running_max {
            return self.running.iter().map(|round| round.stalled_at).min();
        }

        let expected = self.expected?;
        (is_paced && self.waiting.len() < expected.count).then_some(expected.until)
    }

    /// Starts a round with all waiting members. It holds back others for `patience`, or for twice the last round's
    /// duration if that is longer.
    pub fn start(&mut self, patience: Duration, now: Instant) -> (RoundNumber, Vec<M>) {
        let members = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        (self.begin(members.len(), patience, now), members)
    }

    /// Notes the end of a round. Its members must hear of it afterwards, or those that return would count twice.
    ///
    /// A stalled round that a later one has overtaken was held up by its own chunks, and says nothing of the next
    /// round. Any other stalled round is a sign of overload, and sets the pace.
    pub fn end(&mut self, number: RoundNumber, now: Instant) {
        self.last_ended = self.last_ended.max(number);
        self.forget_past(now);

        let stalled_members: usize = self.stalled.iter().map(|round| round.member_count).sum();
        let in_flight = self.running_members() + stalled_members + self.waiting.len();
        let ended = take_round(&mut self.running, number).or_else(|| take_round(&mut self.stalled, number));
        let Some(ended) = ended else { return };

        let count = self.expected.map_or(in_flight, |expected| expected.count.max(in_flight));
        self.last_duration = (now - ended.started_at).min(PATIENCE_MAX);
        self.expected = Some(ExpectedMembers { count, until: now + self.last_duration / 2 });
    }

    /// The time for which shards may hold back the next round, to join it with those of other gateways.
    #[must_use]
    pub fn hold(&self) -> Duration {
        if self.is_paced() { self.last_duration / 2 } else { Duration::ZERO }
    }

    /// The age up to which the next round waits for a batch that is being decoded.
    #[must_use]
    pub fn incoming_age_max(&self) -> Duration {
        if !self.is_paced() || self.is_full() {
            return Duration::ZERO;
        }
        (self.last_duration * INCOMING_AGE_ROUNDS).min(PATIENCE_MAX)
    }

    #[must_use]
    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.waiting_bytes >= FULL_BYTES
    }

    /// Whether the queue has no members and expects none.
    pub fn is_idle(&mut self, now: Instant) -> bool {
        self.forget_past(now);
        self.waiting.is_empty() && self.running.is_empty() && self.expected.is_none()
    }

    /// Two writers gain nothing by waiting for one another.
    fn has_room_for_one(&self) -> bool {
        if !self.is_paced() {
            return self.running.len() < RUNNING_MAX;
        }
        self.running_members() < RUNNING_MAX && self.expected.is_none_or(|expected| expected.count <= RUNNING_MAX)
    }

    fn is_paced(&self) -> bool {
        self.may_pace && self.last_duration >= PACED_DURATION_MIN
    }

    fn running_members(&self) -> usize {
        self.running.iter().map(|round| round.member_count).sum()
    }

    fn begin(&mut self, member_count: usize, patience: Duration, now: Instant) -> RoundNumber {
        self.last_number.0 += 1;
        self.expected = None;

        let number = self.last_number;
        let patience = patience.max(self.last_duration * 2).min(PATIENCE_MAX);
        self.running.push(RunningRound { number, member_count, stalled_at: now + patience, started_at: now });
        number
    }

    fn forget_past(&mut self, now: Instant) {
        self.stalled.extend(self.running.extract_if(.., |round| round.stalled_at <= now));
        self.stalled.retain(|round| round.number >= self.last_ended);
        self.expected.take_if(|expected| expected.until <= now);
    }
}

fn take_round(rounds: &mut Vec<RunningRound>, number: RoundNumber) -> Option<RunningRound> {
    let position = rounds.iter().position(|round| round.number == number)?;
    Some(rounds.remove(position))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(200);
    const INSERT: QueuedInsert = QueuedInsert { bytes: 100, patience: PATIENCE, has_followers: false };

    fn enter_alone(queue: &mut RoundQueue<()>, now: Instant) -> RoundNumber {
        match queue.enter(|| (), INSERT, now) {
            QueueEntry::Alone(Some(number)) => number,
            other => panic!("the insert is no round of its own: {other:?}"),
        }
    }

    #[test]
    fn inserts_that_all_outlast_their_patience_begin_to_share_rounds() {
        let mut queue = RoundQueue::new(true);
        let start = Instant::now();
        let numbers: Vec<RoundNumber> = (0..4).map(|at| enter_alone(&mut queue, start + PATIENCE * at)).collect();

        let now = start + PATIENCE * 5;
        queue.end(numbers[0], now);
        assert_eq!(queue.enter(|| (), INSERT, now), QueueEntry::First);
        assert_eq!(queue.wait_until(now), Some(now + PATIENCE * 5 / 2));
    }

    #[test]
    fn a_stalled_round_that_was_overtaken_delays_nobody() {
        let mut queue = RoundQueue::new(true);
        let start = Instant::now();
        let slow = enter_alone(&mut queue, start);
        let quick = enter_alone(&mut queue, start + PATIENCE);
        queue.end(quick, start + PATIENCE + Duration::from_millis(10));

        queue.end(slow, start + PATIENCE * 5);
        assert_eq!(queue.hold(), Duration::from_millis(5));
    }
}
