//! Writers share rounds beside slow chunks, bad rows and lost answers (R50, R65, R66). The queue, the late chunks and
//! the verdicts are the product's code. A group's transaction is a model, since `cluster` checks transactions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::join_all;
use meridian_cluster::rounds::{
    GroupFailure, IncomingBatches, IncomingNumber, LateChunks, PATIENCE_MAX, QueueEntry, QueuedInsert, RecordNodes,
    RoundNumber, RoundQueue, Verdict,
};
use meridian_engine::pace::executor::{TaskQueue, now, simulate, sleep};
use meridian_engine::pace::{ShardSignal, wait_at_most};
use meridian_proto::{ChunkId, NodeId, Rejection};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const CHUNKS: u64 = 16;
const INSERTS_EACH: usize = 30;
const INSERT_BYTES: usize = 1000;
const ATTEMPTS_MAX: usize = 3;
/// The chunk that is slow or rejects writes. Only writers with odd numbers need it.
const FAULTY_CHUNK: ChunkId = ChunkId(0);
const SLOW_ANSWER: Duration = Duration::from_millis(400);
const CRAWLING_WRITERS: usize = 6;
/// Longest time for decoding a batch on a busy gateway: somewhat less than three rounds.
const DECODING_US_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundBug {
    /// R50: a group's floor is taken when its first member arrives.
    FloorBeforeLastMember,
    /// R50: members are answered when the write intents are durable.
    AnswerBeforeCommit,
    /// R65: a round does not wait for the members of the last one.
    Unpaced,
    /// R65: a round does not wait for the batches that are being decoded.
    IncomingIgnored,
    /// R65: a round waits for a batch however long its sender takes.
    IncomingAwaitedForever,
    /// R65: every insert waits for a round.
    LoneWriterQueues,
    /// R66: members are sent again although their group may have been applied.
    UnknownOutcomeRepeated,
    /// R66: all members get the error of their group.
    ErrorShared,
    /// R66: a member with a taken key stays in its group.
    TakenKeysNotNamed,
    /// R66: inserts that need a late chunk share the rounds of the others.
    LateChunksIgnored,
    /// R66: a commit record with one replica lies on a node that a member does not need.
    RecordOnForeignNode,
}

/// The circumstances of a run, which its seed picks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundLoad {
    LoneWriter,
    Healthy,
    /// All chunks answer slowly, so none is late.
    Overloaded,
    /// A few writers arrive far apart, and each insert takes longer than any patience for a late chunk.
    Crawling,
    /// Decoding a batch takes longer than a round.
    BusyGateway,
    /// One writer takes long to send each batch.
    SlowSender,
    SlowChunk,
    /// One writer's keys are always taken.
    RepeatingWriter,
    /// Any insert may have a taken key, a chunk may reject a write, and any answer may be lost.
    Faults,
    /// Each chunk is alone on its node, and one node never answers a request to commit.
    Unreplicated,
}

const LOADS: [RoundLoad; 10] = [
    RoundLoad::LoneWriter,
    RoundLoad::Healthy,
    RoundLoad::Overloaded,
    RoundLoad::Crawling,
    RoundLoad::BusyGateway,
    RoundLoad::SlowSender,
    RoundLoad::SlowChunk,
    RoundLoad::RepeatingWriter,
    RoundLoad::Faults,
    RoundLoad::Unreplicated,
];

struct SimInsert {
    chunks: Vec<ChunkId>,
    has_taken_key: bool,
    /// The newest timestamp at its arrival, which its commit must exceed (R4).
    seen: u64,
    applied_count: Cell<u32>,
}

/// The commit timestamp; `None` if the insert is to run alone.
type GroupAnswer = Result<Option<u64>, Rejection>;

struct SimMember {
    insert: Rc<SimInsert>,
    answer: oneshot::Sender<GroupAnswer>,
}

struct SimQueue {
    core: RefCell<RoundQueue<SimMember>>,
    changed: ShardSignal,
}

/// A running round, which ends when this is dropped.
struct SimRound<'a> {
    queue: &'a SimQueue,
    number: RoundNumber,
}

/// Whether the members of a group need a late chunk, and the node of their commit record if that matters.
type GroupKind = (bool, Option<NodeId>);

struct SimWorld {
    load: RoundLoad,
    bug: Option<RoundBug>,
    random: RefCell<ChaCha8Rng>,
    oracle: Cell<u64>,
    /// The queues of inserts without and with a late chunk.
    queues: [SimQueue; 2],
    incoming: RefCell<IncomingBatches>,
    incoming_ended: ShardSignal,
    late_chunks: RefCell<LateChunks>,
    transaction_count: Cell<usize>,
}

/// Runs one seed. The error describes the first broken promise.
pub fn run(seed: u64, bug: Option<RoundBug>) -> Result<RoundLoad, String> {
    let load = LOADS[seed as usize % LOADS.len()];
    let queue = || SimQueue { core: RefCell::new(RoundQueue::new(true)), changed: ShardSignal::default() };
    let world = Rc::new(SimWorld {
        load,
        bug,
        random: RefCell::new(ChaCha8Rng::seed_from_u64(seed)),
        oracle: Cell::new(0),
        queues: [queue(), queue()],
        incoming: RefCell::default(),
        incoming_ended: ShardSignal::default(),
        late_chunks: RefCell::default(),
        transaction_count: Cell::new(0),
    });

    let writer_count = match load {
        RoundLoad::LoneWriter => 1,
        RoundLoad::Crawling => CRAWLING_WRITERS,
        _ => 16 + world.below(16) as usize,
    };
    let written = simulate(seed, join_all((0..writer_count).map(|writer| world.write(writer))));
    written.into_iter().collect::<Result<(), String>>()?;

    // Writers need a few rounds to find one another, and more while the limit for late answers adapts to an overload.
    let transactions_max = match load {
        RoundLoad::Healthy | RoundLoad::BusyGateway => INSERTS_EACH * 3 / 2,
        RoundLoad::Overloaded | RoundLoad::Crawling | RoundLoad::RepeatingWriter => INSERTS_EACH * 3,
        RoundLoad::LoneWriter
        | RoundLoad::SlowSender
        | RoundLoad::SlowChunk
        | RoundLoad::Faults
        | RoundLoad::Unreplicated => usize::MAX,
    };
    let count = world.transaction_count.get();
    if count > transactions_max {
        return Err(format!("{load:?}: {writer_count} writers took too many transactions: {count}"));
    }
    Ok(load)
}

impl SimWorld {
    async fn write(self: &Rc<Self>, writer: usize) -> Result<(), String> {
        if self.load == RoundLoad::Crawling {
            sleep(2 * self.answer_time_max() * writer as u32 / CRAWLING_WRITERS as u32).await;
        }

        let mut slow_count = 0;
        for _ in 0..INSERTS_EACH {
            sleep(Duration::from_micros(self.below(2000))).await;
            let incoming = self.decode(writer).await;
            let insert = Rc::new(self.make_insert(writer));
            let started = now();
            let answer = self.insert(&insert, incoming).await;
            check_answer(&insert, &answer)?;
            if self.load == RoundLoad::Unreplicated && writer.is_multiple_of(2) && answer.is_err() {
                return Err(format!("writer {writer} has failed with a node that it does not need: {answer:?}"));
            }

            let duration = now() - started;
            if self.load == RoundLoad::LoneWriter && duration > 2 * self.answer_time_max() {
                return Err(format!("a lone writer has waited: {duration:?}"));
            }
            if self.load == RoundLoad::SlowSender && duration >= SLOW_ANSWER / 2 {
                return Err(format!("writer {writer} has waited for a slow sender: {duration:?}"));
            }
            slow_count += usize::from(duration >= SLOW_ANSWER);
        }

        // A writer may be in the round that first meets the slow chunk.
        if self.load == RoundLoad::SlowChunk && writer.is_multiple_of(2) && slow_count > 2 {
            return Err(format!("writer {writer} has waited {slow_count} times for a chunk that it does not need"));
        }
        Ok(())
    }

    /// Receives a batch. Returns `None` for an INSERT, which is not announced.
    async fn decode(&self, writer: usize) -> Option<IncomingNumber> {
        let duration = match self.load {
            RoundLoad::BusyGateway => Duration::from_micros(self.below(DECODING_US_MAX)),
            RoundLoad::SlowSender if writer == 0 => SLOW_ANSWER,
            RoundLoad::LoneWriter | RoundLoad::SlowSender | RoundLoad::Faults => Duration::from_millis(1),
            _ => return None,
        };

        let number = self.incoming.borrow_mut().begin(now());
        sleep(duration).await;
        Some(number)
    }

    async fn wait_for_incoming(&self, queue: &SimQueue) {
        let upto = self.incoming.borrow().last_number();
        loop {
            let ended = self.incoming_ended.next();
            let until = self.incoming.borrow().wait_until(upto, self.incoming_age_max(queue), now());
            let Some(until) = until else { return };
            wait_at_most(ended, until - now()).await;
        }
    }

    fn incoming_age_max(&self, queue: &SimQueue) -> Duration {
        match self.bug {
            Some(RoundBug::IncomingIgnored) => Duration::ZERO,
            Some(RoundBug::IncomingAwaitedForever) => PATIENCE_MAX,
            _ => queue.core.borrow().incoming_age_max(),
        }
    }

    fn make_insert(&self, writer: usize) -> SimInsert {
        let mut chunks: Vec<ChunkId> = (0..4).map(|_| ChunkId(1 + self.below(CHUNKS - 1))).collect();
        if !writer.is_multiple_of(2) {
            chunks.insert(0, FAULTY_CHUNK);
        }
        let has_taken_key = match self.load {
            RoundLoad::RepeatingWriter => writer == 0,
            RoundLoad::Faults => self.below(20) == 0,
            _ => false,
        };
        SimInsert { chunks, has_taken_key, seen: self.take_timestamp(), applied_count: Cell::new(0) }
    }

    async fn insert(
        self: &Rc<Self>,
        insert: &Rc<SimInsert>,
        incoming: Option<IncomingNumber>,
    ) -> Result<u64, Rejection> {
        if self.bug == Some(RoundBug::LoneWriterQueues) {
            sleep(self.answer_time_max()).await;
        }

        let is_late = self.needs_late_chunk(insert);
        let queue = &self.queues[usize::from(is_late)];
        let (answer, answered) = oneshot::channel();
        let member = || SimMember { insert: Rc::clone(insert), answer };
        let has_followers = self.incoming.borrow().has_followers(incoming, self.incoming_age_max(queue), now());
        let queued = QueuedInsert { bytes: INSERT_BYTES, patience: self.patience(is_late), has_followers };
        let entry = queue.core.borrow_mut().enter(member, queued, now());
        queue.changed.raise();
        if let Some(number) = incoming {
            self.incoming.borrow_mut().end(number);
            self.incoming_ended.raise();
        }

        let mut _round = None;
        if let QueueEntry::Alone(number) = entry {
            _round = number.map(|number| SimRound { queue, number });
        } else {
            if entry == QueueEntry::First {
                TaskQueue::Simulated.spawn(Rc::clone(self).run_round(is_late)).detach();
            }
            if let Some(commit) = answered.await.expect("every member is answered")? {
                return Ok(commit);
            }
        }

        let committed = self.commit(std::slice::from_ref(insert), insert.chunks[0], None, false).await;
        committed.map_err(|failure| failure.rejection)
    }

    async fn run_round(self: Rc<Self>, is_late: bool) {
        let early_floor = (self.bug == Some(RoundBug::FloorBeforeLastMember)).then(|| self.take_timestamp());
        let queue = &self.queues[usize::from(is_late)];
        loop {
            let changed = queue.changed.next();
            let until = queue.core.borrow_mut().wait_until(now());
            let Some(until) = until else { break };
            if self.bug == Some(RoundBug::Unpaced) {
                break;
            }
            wait_at_most(changed, until - now()).await;
        }
        self.wait_for_incoming(queue).await;

        let (number, members) = queue.core.borrow_mut().start(self.patience(is_late), now());
        let mut groups = BTreeMap::<GroupKind, Vec<SimMember>>::new();
        let mut record_nodes = RecordNodes::default();
        for member in members {
            let nodes: Vec<NodeId> = member.insert.chunks.iter().map(|chunk| NodeId(chunk.0)).collect();
            let needs_own_node =
                self.load == RoundLoad::Unreplicated && self.bug != Some(RoundBug::RecordOnForeignNode);
            let record_node = needs_own_node.then(|| record_nodes.pick(&nodes));
            groups.entry((is_late || self.needs_late_chunk(&member.insert), record_node)).or_default().push(member);
        }

        let round = Rc::new(SimRound { queue, number });
        let run_group = |(kind, members): (GroupKind, _)| {
            self.run_group(kind, members, (kind.0 == is_late).then(|| Rc::clone(&round)), early_floor)
        };
        let running = join_all(groups.into_iter().map(run_group));
        drop(round);
        running.await;
    }

    async fn run_group(
        &self,
        (is_late, record_node): GroupKind,
        mut members: Vec<SimMember>,
        round: Option<Rc<SimRound<'_>>>,
        early_floor: Option<u64>,
    ) {
        let mut answer = None;
        for _ in 0..ATTEMPTS_MAX {
            if members.is_empty() {
                break;
            }

            let inserts: Vec<Rc<SimInsert>> = members.iter().map(|member| Rc::clone(&member.insert)).collect();
            if self.bug == Some(RoundBug::AnswerBeforeCommit) {
                sleep(self.answer_time_max()).await;
                std::mem::take(&mut members).into_iter().for_each(|member| member.tell(Ok(Some(u64::MAX))));
            }

            let started = now();
            let record_chunk = record_node.map_or(inserts[0].chunks[0], |node| ChunkId(node.0));
            let committed = self.commit(&inserts, record_chunk, early_floor, true).await;
            if !is_late {
                self.late_chunks.borrow_mut().note_duration(now() - started);
            }
            match committed {
                Ok(commit) => {
                    answer = Some(commit);
                    break;
                }
                Err(failure) => members = self.sort_out(members, *failure),
            }
        }

        drop(round);
        members.into_iter().for_each(|member| member.tell(Ok(answer)));
    }

    /// Answers the members that leave a failed group, and returns the others.
    fn sort_out(&self, members: Vec<SimMember>, mut failure: GroupFailure) -> Vec<SimMember> {
        if failure.may_be_of_keys() && self.bug != Some(RoundBug::TakenKeysNotNamed) {
            failure.with_taken_keys = (0..members.len()).filter(|at| members[*at].insert.has_taken_key).collect();
        }
        if self.bug == Some(RoundBug::UnknownOutcomeRepeated) {
            failure.rejection = failure.rejection.not_applied();
        }

        let mut staying = Vec::new();
        for (position, member) in members.into_iter().enumerate() {
            let verdict = match self.bug {
                Some(RoundBug::ErrorShared) => Verdict::Fails(failure.rejection.clone()),
                _ => failure.judge(position, member.insert.chunks.iter().copied()),
            };
            match verdict {
                Verdict::Fails(rejection) => member.tell(Err(rejection)),
                Verdict::RunsAlone => member.tell(Ok(None)),
                Verdict::Stays => staying.push(member),
            }
        }
        staying
    }

    /// One transaction: write intents in all chunks, then the commit record.
    async fn commit(
        &self,
        inserts: &[Rc<SimInsert>],
        record_chunk: ChunkId,
        early_floor: Option<u64>,
        is_group: bool,
    ) -> Result<u64, Box<GroupFailure>> {
        self.transaction_count.update(|count| count + 1);
        let floor = early_floor.unwrap_or_else(|| self.take_timestamp());
        let fail = |rejection, rejected_chunks| {
            let with_taken_keys = Default::default();
            Box::new(GroupFailure { rejection, member_count: inserts.len(), rejected_chunks, with_taken_keys })
        };

        let mut chunks: Vec<ChunkId> = inserts.iter().flat_map(|insert| insert.chunks.iter().copied()).collect();
        chunks.sort_unstable();
        chunks.dedup();
        let answers = join_all(chunks.iter().map(|chunk| self.write_intent(*chunk, inserts, is_group))).await;
        let rejected: BTreeMap<_, _> =
            chunks.into_iter().zip(answers).filter_map(|(chunk, answer)| Some((chunk, answer.err()?))).collect();
        if let Some(first) = rejected.values().next().cloned() {
            return Err(fail(first, rejected));
        }

        sleep(self.answer_time()).await;
        let is_lost = match self.load {
            RoundLoad::Faults => self.below(10) == 0,
            RoundLoad::Unreplicated => record_chunk == FAULTY_CHUNK,
            _ => false,
        };
        if !is_lost || self.below(2) == 0 {
            inserts.iter().for_each(|insert| insert.applied_count.update(|count| count + 1));
        }
        if is_lost {
            return Err(fail(Rejection::OutcomeUnknown("no answer".to_owned()), BTreeMap::new()));
        }
        Ok(floor + 1)
    }

    async fn write_intent(&self, chunk: ChunkId, inserts: &[Rc<SimInsert>], is_group: bool) -> Result<(), Rejection> {
        let is_slow = self.load == RoundLoad::SlowChunk && chunk == FAULTY_CHUNK;
        let mut left = if is_slow { SLOW_ANSWER } else { self.answer_time() };
        let overdue_after = self.late_chunks.borrow().overdue_after();
        while is_group && left > overdue_after {
            sleep(overdue_after).await;
            left -= overdue_after;
            self.late_chunks.borrow_mut().note_overdue([chunk], now());
        }
        sleep(left).await;

        if inserts.iter().any(|insert| insert.has_taken_key && insert.chunks.contains(&chunk)) {
            return Err(Rejection::Aborted("a key is taken".to_owned()));
        }
        if self.load == RoundLoad::Faults && chunk == FAULTY_CHUNK {
            match self.below(10) {
                0 => return Err(Rejection::NodeDown("its node is dead".to_owned())),
                1 => return Err(Rejection::DiskFull("its disk is full".to_owned())),
                _ => {}
            }
        }
        Ok(())
    }

    fn needs_late_chunk(&self, insert: &SimInsert) -> bool {
        self.bug != Some(RoundBug::LateChunksIgnored)
            && self.late_chunks.borrow().has_any(insert.chunks.iter().copied(), now())
    }

    fn patience(&self, is_late: bool) -> Duration {
        if is_late { PATIENCE_MAX } else { self.late_chunks.borrow().patience() }
    }

    fn answer_time(&self) -> Duration {
        self.answer_time_max() - Duration::from_micros(self.below(2000))
    }

    fn answer_time_max(&self) -> Duration {
        Duration::from_millis(match self.load {
            RoundLoad::Overloaded => 150,
            RoundLoad::Crawling => 600,
            _ => 5,
        })
    }

    fn take_timestamp(&self) -> u64 {
        self.oracle.update(|last| last + 1);
        self.oracle.get()
    }

    fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().random_range(0..end)
    }
}

impl Drop for SimRound<'_> {
    fn drop(&mut self) {
        self.queue.core.borrow_mut().end(self.number, now());
        self.queue.changed.raise();
    }
}

impl SimMember {
    fn tell(self, answer: GroupAnswer) {
        // The send fails when the writer has stopped at a broken promise.
        let _ = self.answer.send(answer);
    }
}

fn check_answer(insert: &SimInsert, answer: &Result<u64, Rejection>) -> Result<(), String> {
    let applied_count = insert.applied_count.get();
    let broken = match answer {
        _ if applied_count > 1 => "an insert was applied twice",
        _ if applied_count == 1 && insert.has_taken_key => "a taken key was written",
        Ok(_) if applied_count == 0 => "an acknowledged insert is not committed",
        Ok(commit) if *commit <= insert.seen => "an insert has committed below an earlier timestamp",
        Ok(_) | Err(Rejection::OutcomeUnknown(_)) => return Ok(()),
        Err(_) if applied_count == 1 => "a rejected insert was applied",
        Err(Rejection::Aborted(_)) if insert.has_taken_key => return Ok(()),
        Err(Rejection::NodeDown(_) | Rejection::DiskFull(_)) if insert.chunks.contains(&FAULTY_CHUNK) => return Ok(()),
        Err(_) => "an insert got the error of another",
    };
    Err(format!("{broken}: {answer:?}"))
}
