//! Blind inserts run beside DDL, dropped chunks and deletions of their keys, through views that lag (R63). Each commit
//! asks for its floor while its write intents travel (R4). The coordinator is the product's code, and the rest a model.

use meridian_cluster::coordinator::{CommitAction, CommitCoordinator};
use meridian_proto::{ChunkId, Ts};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEPS: usize = 600;
const CHUNKS: usize = 2;
const KEYS: u8 = 3;
const GATEWAYS: usize = 2;
const WRITES_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlindWriteBug {
    /// The version of the floor's answer is not compared with the view.
    ViewNotConfirmed,
    /// A round confirms only the view of its first member.
    MemberViewIgnored,
    /// The newer view is not searched for the written chunks.
    DroppedChunkIgnored,
    /// An error of the binder is reported from the gateway's view.
    ErrorNotConfirmed,
    /// A missing chunk is created before the view is confirmed.
    ChunkCreatedUnconfirmed,
    /// The newest timestamp that the gateway has seen serves as the floor.
    SeenTimestampAsFloor,
    /// A snapshot from before the wait for a table lock serves as the floor.
    FloorBeforeTableLock,
    /// A key whose tombstone is later than the search's snapshot counts as free.
    LaterTombstoneIgnored,
    /// A participant that has made a write intent wait does not raise its `max_read`.
    WaitNotReported,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct BlindWriteCounts {
    pub commits_by_assumed_view: u64,
    pub outdated_views: u64,
    pub taken_keys: u64,
    pub waits: u64,
}

/// One version of the catalog.
#[derive(Clone, Copy, Default)]
struct SimView {
    /// Number of the changes of definitions, privileges and table locks. An odd one forbids the insert.
    definition: u32,
    /// Number of the creations and drops of each cell's chunk. The cell has a chunk while it is even.
    chunks: [u32; CHUNKS],
}

#[derive(Clone, Copy, Default)]
struct SimGateway {
    version: usize,
    newest_timestamp: Ts,
}

#[derive(Default)]
struct SimChunk {
    max_read: Ts,
    rows: Vec<SimRow>,
    /// The locked keys, each with the number of its write.
    locks: Vec<(u8, u64)>,
}

struct SimRow {
    key: u8,
    commit: Ts,
    deleted: Option<Ts>,
}

/// A statement, which may share its transaction with others (R50).
struct Member {
    key: u8,
    /// The newest version when the statement began, and the one that it is bound with.
    began_at: usize,
    bound_at: usize,
    is_confirmed: bool,
}

struct Write {
    number: u64,
    gateway: usize,
    members: Vec<Member>,
    is_deletion: bool,
    snapshot: Ts,
    chunks: Vec<usize>,
    unsent: Vec<usize>,
    has_waited: bool,
    floor: Option<(Ts, usize)>,
    core: CommitCoordinator,
    /// The last snapshot that somebody took while knowing that the write had not happened.
    must_exceed: Ts,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<BlindWriteBug>,
    now: Ts,
    versions: Vec<SimView>,
    gateways: [SimGateway; GATEWAYS],
    chunks: [SimChunk; CHUNKS],
    writes: Vec<Write>,
    counts: BlindWriteCounts,
}

/// Returns the events of a seed, or its first broken promise.
pub fn run(seed: u64, bug: Option<BlindWriteBug>) -> Result<BlindWriteCounts, String> {
    let mut world = World {
        random: ChaCha8Rng::seed_from_u64(seed),
        bug,
        now: Ts(0),
        versions: vec![SimView::default()],
        gateways: Default::default(),
        chunks: Default::default(),
        writes: Vec::new(),
        counts: BlindWriteCounts::default(),
    };

    for _ in 0..STEPS {
        world.step()?;
    }
    Ok(world.counts)
}

impl SimView {
    fn allows_insert(self) -> bool {
        self.definition.is_multiple_of(2)
    }

    fn has_chunk(self, chunk: usize) -> bool {
        self.chunks[chunk].is_multiple_of(2)
    }
}

impl SimRow {
    fn is_visible(&self, snapshot: Ts) -> bool {
        self.commit <= snapshot && self.deleted.is_none_or(|deleted| deleted > snapshot)
    }
}

impl World {
    fn step(&mut self) -> Result<(), String> {
        let gateway = self.random.random_range(0..GATEWAYS);
        let chunk = self.random.random_range(0..CHUNKS);
        match self.random.random_range(0..100) {
            0..2 => self.change_catalog(|view| view.definition += 1),
            2..5 if !self.newest_view().allows_insert() => self.change_catalog(|view| view.definition += 1),
            5 if self.newest_view().has_chunk(chunk) => self.change_catalog(|view| view.chunks[chunk] += 1),
            6..12 => self.gateways[gateway].version = self.newest_version(),
            12..14 => self.chunks[chunk].max_read = self.issue(),
            14..30 if self.writes.len() < WRITES_MAX => self.begin_insert(gateway)?,
            30..40 if self.writes.len() < WRITES_MAX => self.begin_deletion(gateway, chunk),
            _ => self.advance()?,
        }
        Ok(())
    }

    fn has(&self, bug: BlindWriteBug) -> bool {
        self.bug == Some(bug)
    }

    fn newest_version(&self) -> usize {
        self.versions.len() - 1
    }

    fn newest_view(&self) -> SimView {
        self.versions[self.newest_version()]
    }

    /// The change is acknowledged at once. No data node hears of it, so only the gateway's check can honour it.
    fn change_catalog(&mut self, change: impl Fn(&mut SimView)) {
        let mut view = self.newest_view();
        change(&mut view);
        self.versions.push(view);
    }

    /// Each call leaves room for a commit above it (R33).
    fn issue(&mut self) -> Ts {
        self.now = Ts(self.now.0 + 2);
        self.now
    }

    /// Asks the oracle, and waits for the view of its answer.
    fn ask(&mut self, gateway: usize) -> (Ts, usize) {
        let timestamp = self.issue();
        let version = self.newest_version();
        self.gateways[gateway] = SimGateway { version, newest_timestamp: timestamp };
        (timestamp, version)
    }

    /// Begins an insert, or lets it join one that has neither sent nor asked anything.
    fn begin_insert(&mut self, gateway: usize) -> Result<(), String> {
        let began_at = self.newest_version();
        let must_exceed = self.issue();
        let asks_first = self.random.random_bool(0.3);
        let mut floor = if asks_first { Some(self.ask(gateway)) } else { None };
        let SimGateway { version: bound_at, newest_timestamp: snapshot } = self.gateways[gateway];

        if !self.versions[bound_at].allows_insert() {
            // The ordinary way, which reports the error, takes a snapshot first.
            let is_stale = self.newest_view().allows_insert() && self.has(BlindWriteBug::ErrorNotConfirmed);
            return if is_stale { Err("an error came from a stale view".to_owned()) } else { Ok(()) };
        }

        let key = self.random.random_range(0..KEYS);
        let member = Member { key, began_at, bound_at, is_confirmed: asks_first };
        let count = self.random.random_range(1..=CHUNKS);
        let chunks = (0..CHUNKS).sample(&mut self.random, count);
        if let Some(missing) = chunks.iter().find(|chunk| !self.versions[bound_at].has_chunk(**chunk)) {
            return self.create_chunk(gateway, &member, *missing);
        }

        let can_take = |write: &&mut Write| {
            let is_fresh = write.floor.is_none() && write.unsent == chunks && write.chunks == chunks;
            is_fresh && write.gateway == gateway && !write.is_deletion && write.members.iter().all(|one| one.key != key)
        };
        if let Some(round) = self.writes.iter_mut().find(can_take) {
            round.members.push(member);
            round.snapshot = round.snapshot.max(snapshot);
            round.must_exceed = must_exceed;
            return Ok(());
        }

        if self.has(BlindWriteBug::SeenTimestampAsFloor) && bound_at == began_at {
            floor = Some((snapshot, bound_at));
        }
        let mut write = Write { floor, must_exceed, ..self.new_write(gateway, member, snapshot, chunks) };
        if asks_first && self.random.random_bool(0.2) {
            self.wait_for_table_lock(&mut write);
        }
        self.writes.push(write);
        Ok(())
    }

    fn new_write(&self, gateway: usize, member: Member, snapshot: Ts, chunks: Vec<usize>) -> Write {
        Write {
            number: self.now.0,
            gateway,
            members: vec![member],
            is_deletion: false,
            snapshot,
            unsent: chunks.clone(),
            chunks,
            has_waited: false,
            floor: None,
            core: CommitCoordinator::default(),
            must_exceed: snapshot,
        }
    }

    /// The lock's holder takes a snapshot before it lets the write go on.
    fn wait_for_table_lock(&mut self, write: &mut Write) {
        write.must_exceed = self.issue();
        if !self.has(BlindWriteBug::FloorBeforeTableLock) {
            write.floor = None;
        }
    }

    /// The statement's rows are left out, since it goes on as one that has asked first.
    fn create_chunk(&mut self, gateway: usize, member: &Member, chunk: usize) -> Result<(), String> {
        if !self.has(BlindWriteBug::ChunkCreatedUnconfirmed) {
            let (_, version) = self.ask(gateway);
            if self.versions[version].definition != self.versions[member.bound_at].definition {
                return Ok(());
            }
        }
        if !self.versions[member.began_at].allows_insert() {
            return Err("a forbidden insert has created a chunk".to_owned());
        }

        if !self.newest_view().has_chunk(chunk) {
            self.change_catalog(|view| view.chunks[chunk] += 1);
        }
        Ok(())
    }

    /// A deletion has no lock on its row before its write intent arrives, so that intent may have to wait.
    fn begin_deletion(&mut self, gateway: usize, chunk: usize) {
        let (snapshot, version) = self.ask(gateway);
        let key = self.random.random_range(0..KEYS);
        let member = Member { key, began_at: version, bound_at: version, is_confirmed: true };
        self.writes.push(Write { is_deletion: true, ..self.new_write(gateway, member, snapshot, vec![chunk]) });
    }

    fn advance(&mut self) -> Result<(), String> {
        let Some(at) = (0..self.writes.len()).choose(&mut self.random) else { return Ok(()) };
        let mut write = self.writes.swap_remove(at);

        let goes_on = match write.floor {
            None if write.unsent.is_empty() || self.random.random_bool(0.5) => {
                write.floor = Some(self.ask(write.gateway));
                true
            }
            Some(floor) if write.unsent.is_empty() => {
                self.decide(&mut write, floor)?;
                false
            }
            _ => self.deliver_intent(&mut write),
        };

        if goes_on {
            self.writes.push(write);
        } else {
            self.chunks.iter_mut().for_each(|chunk| chunk.locks.retain(|(_, holder)| *holder != write.number));
        }
        Ok(())
    }

    /// Returns false if the chunk rejects the write.
    fn deliver_intent(&mut self, write: &mut Write) -> bool {
        let at = write.unsent[0];
        let is_own_key = |key: u8| write.members.iter().any(|member| member.key == key);
        if self.chunks[at].locks.iter().any(|(key, _)| is_own_key(*key)) {
            if write.is_deletion {
                write.has_waited = true;
                write.must_exceed = self.issue();
                self.counts.waits += 1;
            }
            return write.is_deletion;
        }

        let ignores_tombstones = self.has(BlindWriteBug::LaterTombstoneIgnored);
        let mut rows = self.chunks[at].rows.iter().filter(|row| is_own_key(row.key));
        if write.is_deletion {
            if !rows.any(|row| row.is_visible(write.snapshot) && row.deleted.is_none()) {
                return false;
            }
            // R31: a tombstone raises `max_read` to its snapshot.
            self.chunks[at].max_read = self.chunks[at].max_read.max(write.snapshot);
        } else if rows.any(|row| row.deleted.is_none_or(|deleted| deleted > write.snapshot && !ignores_tombstones)) {
            self.counts.taken_keys += 1;
            return false;
        }

        if write.has_waited && !self.has(BlindWriteBug::WaitNotReported) {
            self.chunks[at].max_read = self.issue();
        }
        self.chunks[at].locks.extend(write.members.iter().map(|member| (member.key, write.number)));
        write.unsent.remove(0);
        write.core.next_intent(ChunkId(at as u64));
        write.core.note_acknowledged(self.chunks[at].max_read);
        true
    }

    fn decide(&mut self, write: &mut Write, (floor, version): (Ts, usize)) -> Result<(), String> {
        if !self.confirms_views(write, version) {
            self.counts.outdated_views += 1;
            return Ok(());
        }

        write.core.note_snapshot(write.snapshot.max(floor));
        let CommitAction::Decide(decide) = write.core.end() else { unreachable!("the write has intents") };
        let commit = Ts(1 + decide.floor.max(self.chunks[decide.record_chunk.0 as usize].max_read).0);
        if commit <= write.must_exceed {
            return Err(format!("the commit at {commit} is visible at the earlier snapshot {}", write.must_exceed));
        }

        for member in &write.members {
            for chunk in &write.chunks {
                if write.is_deletion {
                    let rows = self.chunks[*chunk].rows.iter_mut();
                    rows.filter(|row| row.key == member.key).for_each(|row| _ = row.deleted.get_or_insert(commit));
                } else {
                    self.add_row(member, *chunk, commit)?;
                }
            }
        }
        Ok(())
    }

    fn confirms_views(&self, write: &Write, version: usize) -> bool {
        let newer = self.versions[version];
        let holds = |member: &Member| {
            let bound = self.versions[member.bound_at];
            let has_chunks = write.chunks.iter().all(|chunk| bound.chunks[*chunk] == newer.chunks[*chunk]);
            (bound.definition == newer.definition || self.has(BlindWriteBug::ViewNotConfirmed))
                && (has_chunks || self.has(BlindWriteBug::DroppedChunkIgnored))
        };

        let checked_count = if self.has(BlindWriteBug::MemberViewIgnored) { 1 } else { write.members.len() };
        write.members[..checked_count].iter().all(|member| member.is_confirmed || holds(member))
    }

    fn add_row(&mut self, member: &Member, chunk: usize, commit: Ts) -> Result<(), String> {
        let bound = self.versions[member.bound_at];
        let began = self.versions[member.began_at];
        if bound.definition != began.definition {
            return Err("an insert has ignored DDL that was acknowledged before it began".to_owned());
        }
        if bound.chunks[chunk] != began.chunks[chunk] {
            return Err("an insert is lost in a chunk that was dropped before it began".to_owned());
        }

        let rows = &mut self.chunks[chunk].rows;
        if rows.iter().any(|row| row.key == member.key && row.deleted.is_none_or(|deleted| deleted > commit)) {
            return Err(format!("key {} has two rows at {commit}", member.key));
        }
        rows.push(SimRow { key: member.key, commit, deleted: None });
        self.counts.commits_by_assumed_view += u64::from(!member.is_confirmed);
        Ok(())
    }
}
