//! The log as Raft uses it. Entries are read from memory and written by one thread, in order. Appends that wait
//! together share one sync. After a failed write or sync nothing more is written: the content of the disk is unknown,
//! and a retry could report entries as durable that are not.
//!
//! A full disk is different: then nothing was written, and space may come back. The writer first uses up its reserve.
//! It reports that space is short, so that the leader accepts only entries that the group itself needs. When the
//! reserve is used up, the writer waits. Meanwhile the member neither votes nor leads. It continues by itself when
//! there is space again.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tracing::{debug, error, info, warn};

use super::purge::LogPurge;
use super::reserve::{FREE_BYTES_MIN, LogReserve};
use super::segment::RecoveredEntries;
use super::{
    DiskSpace, EntryId, LogError, LogFiles, MetaLogEntry, RaftPayload, RaftSnapshot, SnapshotFile, SnapshotStore,
    StoredVote, VoteFile,
};

/// Pause between two attempts to refill the reserve.
const LOOK_FOR_SPACE: Duration = Duration::from_secs(1);
/// Pause between two attempts to write to a full disk after the reserve is used up.
const WAIT_FOR_SPACE: Duration = Duration::from_millis(200);

/// Called when the write is durable, or with the error when it has failed.
pub type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The log of one member. Cheap to clone; all clones share it.
#[derive(Clone)]
pub struct LogStore(Arc<Inner>);

struct Inner {
    directory: PathBuf,
    memory: Mutex<Memory>,
    operations: Mutex<Sender<Operation>>,
    space: Arc<Space>,
}

/// Flags that the writer and the users of the log share.
#[derive(Default)]
struct Space {
    is_short: AtomicBool,
    /// Set at shutdown. The writer then fails on a full disk instead of waiting.
    is_closing: AtomicBool,
}

#[derive(Default)]
struct Memory {
    /// All entries since the last purge: about 10,000 x a few hundred bytes.
    entries: BTreeMap<u64, MetaLogEntry>,
    purged: Option<EntryId>,
    vote: Option<StoredVote>,
}

enum Operation {
    Append(Vec<MetaLogEntry>, SyncCallback),
    Truncate(u64, SyncCallback),
    Purge(EntryId, SyncCallback),
    Vote(StoredVote, SyncCallback),
    /// A durable snapshot includes the entries up to this index.
    Snapshot(u64),
    /// Fails all operations that wait for a snapshot.
    StopWaiting,
    /// Ends the writing thread.
    Close(SyncCallback),
}

/// The contents of a directory, with its log opened.
pub struct OpenedLog {
    pub store: LogStore,
    pub snapshots: SnapshotStore,
    /// Bytes of a torn append that were cut off.
    pub torn_bytes: u64,
}

impl LogStore {
    /// Opens the files in `directory` and starts the writing thread.
    ///
    /// # Errors
    /// When a file is damaged, or the files do not belong together.
    pub fn open(directory: &Path) -> Result<OpenedLog, LogError> {
        let vote_file = VoteFile::new(directory);
        let snapshot_file = SnapshotFile::new(directory);
        // The vote and snapshot files are read before the log is opened. Opening the log cuts off a torn end, and a
        // directory with a file of a newer format must stay unchanged.
        let (vote, snapshot) = (vote_file.read()?, snapshot_file.read()?);
        let (files, recovered) = LogFiles::open(&directory.join("log"))?;
        let has_log = !recovered.entries.is_empty() || recovered.previous.is_some();
        if vote.is_none() && has_log && !is_founded_only(&recovered) {
            return Err(LogError::damaged(vote_file.path(), 0, "it is missing, but there is a log"));
        }
        check_covered(&snapshot_file, snapshot.as_ref(), recovered.previous)?;

        let torn_bytes = recovered.torn_bytes;
        let memory = Memory { entries: recovered.entries, purged: recovered.previous, vote };
        let (sender, receiver) = channel();
        let space = Arc::<Space>::default();
        let writer = Writer {
            files,
            vote_file,
            reserve: LogReserve::open(directory),
            space: Arc::clone(&space),
            purge: LogPurge::new(snapshot.as_ref().and_then(|snapshot| snapshot.last).map(|last| last.index)),
            held: Vec::new(),
            looked: Instant::now(),
            is_used: false,
            failed: None,
        };
        thread::Builder::new()
            .name("meta-log".to_owned())
            .spawn(move || writer.run(&receiver))
            .map_err(LogError::io("start the writer of", directory))?;
        let (directory, memory, operations) = (directory.to_owned(), Mutex::new(memory), Mutex::new(sender));
        let store = Self(Arc::new(Inner { directory, memory, operations, space }));
        let snapshots = SnapshotStore::new(snapshot_file, store.clone(), snapshot);
        Ok(OpenedLog { store, snapshots, torn_bytes })
    }

    #[must_use]
    pub fn vote(&self) -> Option<StoredVote> {
        self.memory().vote
    }

    /// The last purged entry, and the last entry of the log.
    #[must_use]
    pub fn bounds(&self) -> (Option<EntryId>, Option<EntryId>) {
        let memory = self.memory();
        let last = memory.entries.last_key_value().map(|(_, entry)| entry.id);
        (memory.purged, last.or(memory.purged))
    }

    /// Entries of `range` in order, as many as fit `bytes_max`, at least one.
    #[must_use]
    pub fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> Vec<MetaLogEntry> {
        let memory = self.memory();
        let mut bytes = 0;
        let mut entries = Vec::new();
        for (_, entry) in memory.entries.range(range) {
            bytes += entry.payload_bytes();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    /// Appends entries. They can be read when this returns, and are durable when `done` is called.
    pub fn append(&self, entries: Vec<MetaLogEntry>, done: SyncCallback) {
        self.memory().entries.extend(entries.iter().map(|entry| (entry.id.index, entry.clone())));
        self.send(Operation::Append(entries, done));
    }

    /// Appends entries, and waits until they are durable.
    pub async fn append_and_sync(&self, entries: Vec<MetaLogEntry>) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The receiver is gone if its caller no longer waits.
        self.append(entries, Box::new(|result| drop(sender.send(result))));
        receiver.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Removes the entry at `index` and all later ones.
    pub async fn truncate(&self, index: u64) -> io::Result<()> {
        self.memory().entries.split_off(&index);
        self.wait(|done| Operation::Truncate(index, done)).await
    }

    /// Forgets all entries up to `upto`, which may lie after the end of the log. They are deleted from disk when the
    /// saved snapshot includes them.
    pub async fn purge(&self, upto: EntryId) -> io::Result<()> {
        {
            let mut memory = self.memory();
            memory.entries = memory.entries.split_off(&(upto.index + 1));
            memory.purged = memory.purged.max(Some(upto));
        }
        self.wait(|done| Operation::Purge(upto, done)).await
    }

    /// Notes that a durable snapshot includes the entries up to `index`.
    pub fn note_snapshot(&self, index: u64) {
        self.send(Operation::Snapshot(index));
    }

    pub async fn save_vote(&self, vote: StoredVote) -> io::Result<()> {
        self.wait(|done| Operation::Vote(vote, done)).await?;
        self.memory().vote = Some(vote);
        Ok(())
    }

    /// Whether the disk is full, or would be after another `bytes`. Then only entries that the group itself needs
    /// should be appended.
    ///
    /// This checks the disk itself, too. The writer alone notices a full disk only when an entry does not fit, and by
    /// then that entry is in the log.
    #[must_use]
    pub fn is_short_of_space(&self, bytes: usize) -> bool {
        let wanted = FREE_BYTES_MIN + bytes as u64;
        // If the file system does not tell its free space, the write is attempted.
        let is_full = || DiskSpace::of(&self.0.directory).is_ok_and(|space| space.free_bytes < wanted);
        self.0.space.is_short.load(Ordering::Acquire) || is_full()
    }

    /// Stops waiting for space and for snapshots: both now fail. Call this before stopping the group, which would
    /// otherwise wait for its writes.
    pub fn stop_waiting(&self) {
        self.0.space.is_closing.store(true, Ordering::Release);
        self.send(Operation::StopWaiting);
    }

    /// Ends the writing thread after all earlier operations.
    pub async fn close(&self) {
        self.stop_waiting();
        // An error means that the thread has already ended.
        let _ = self.wait(Operation::Close).await;
    }

    async fn wait(&self, operation: impl FnOnce(SyncCallback) -> Operation) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The receiver is gone if its caller no longer waits.
        self.send(operation(Box::new(|result| drop(sender.send(result)))));
        receiver.await.unwrap_or_else(|_| Err(closed()))
    }

    fn send(&self, operation: Operation) {
        let sent = self.0.operations.lock().send(operation);
        if let Err(unsent) = sent {
            unsent.0.answer(&Err(closed()));
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.memory.lock()
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

/// Whether the log has only the first entry of a new cluster. A founder saves its vote after that entry. If it is
/// killed in between, it has promised nothing to any other member, so it may start without a vote.
fn is_founded_only(recovered: &RecoveredEntries) -> bool {
    let only = recovered.entries.first_key_value().filter(|_| recovered.entries.len() == 1);
    recovered.previous.is_none()
        && only.is_some_and(|(index, entry)| *index == 0 && matches!(entry.payload, RaftPayload::Members(_)))
}

/// Checks that the snapshot reaches at least to the beginning of the log, so that no entry is missing between them.
fn check_covered(
    file: &SnapshotFile,
    snapshot: Option<&RaftSnapshot>,
    before_log: Option<EntryId>,
) -> Result<(), LogError> {
    let Some(before) = before_log else { return Ok(()) };
    let covered = snapshot.and_then(|snapshot| snapshot.last);
    if covered.is_none_or(|covered| covered.index < before.index) {
        let what = format!("it is missing or old: the log begins after entry {}", before.index);
        return Err(LogError::damaged(file.path(), 0, what));
    }
    Ok(())
}

impl MetaLogEntry {
    fn payload_bytes(&self) -> usize {
        match &self.payload {
            super::RaftPayload::Command(bytes) => bytes.len() + 64,
            super::RaftPayload::Blank | super::RaftPayload::Members(_) => 256,
        }
    }
}

impl Operation {
    fn answer(self, result: &io::Result<()>) {
        match self {
            Self::Append(_, done)
            | Self::Truncate(_, done)
            | Self::Purge(_, done)
            | Self::Vote(_, done)
            | Self::Close(done) => done(copy(result)),
            Self::Snapshot(_) | Self::StopWaiting => {}
        }
    }
}

fn copy(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

struct Writer {
    files: LogFiles,
    vote_file: VoteFile,
    reserve: LogReserve,
    space: Arc<Space>,
    purge: LogPurge,
    /// Operations that must wait until the snapshot is saved, in order. The log then continues after the snapshot.
    held: Vec<Operation>,
    /// Time of the last attempt to refill the reserve.
    looked: Instant,
    /// Whether anything was written. Until then the reserve is not filled, so that a directory that was only read stays
    /// unchanged.
    is_used: bool,
    failed: Option<String>,
}

impl Writer {
    fn run(mut self, operations: &Receiver<Operation>) {
        let mut next = self.wait(operations);
        while let Some(operation) = next.take() {
            match operation {
                Operation::Append(entries, done) if !self.is_held_up() => {
                    next = self.append_waiting(entries, done, operations);
                }
                Operation::Close(done) => {
                    self.give_up_held();
                    // The files are closed before the answer, since their next user may open them right after it.
                    drop(self.files);
                    done(Ok(()));
                    return;
                }
                operation => self.perform(operation),
            }
            next = next.or_else(|| self.wait(operations));
        }
    }

    fn perform(&mut self, operation: Operation) {
        match operation {
            Operation::Append(..) | Operation::Truncate(..) | Operation::Purge(..) if self.is_held_up() => {
                self.held.push(operation);
            }
            Operation::Append(entries, done) => {
                let result = self.attempt(|writer| writer.files.append(&entries));
                done(result);
            }
            Operation::Truncate(index, done) => {
                let result = self.attempt(|writer| writer.files.truncate(index));
                done(result);
            }
            Operation::Purge(upto, done) => {
                self.purge.want(upto);
                let result = self.purge_allowed();
                done(result);
            }
            Operation::Vote(vote, done) => {
                let result = self.attempt(|writer| writer.vote_file.save(vote));
                done(result);
            }
            Operation::Snapshot(index) => {
                self.purge.cover(index);
                // A failed purge makes every later write fail, and those report it.
                if self.purge_allowed().is_ok() {
                    let held = std::mem::take(&mut self.held);
                    held.into_iter().for_each(|operation| self.perform(operation));
                }
            }
            Operation::StopWaiting => self.give_up_held(),
            Operation::Close(_) => {}
        }
    }

    fn is_held_up(&self) -> bool {
        self.purge.holds_up(self.files.last())
    }

    fn purge_allowed(&mut self) -> io::Result<()> {
        match self.purge.take_allowed() {
            Some(upto) => self.attempt(|writer| writer.files.purge(upto)),
            None => Ok(()),
        }
    }

    fn give_up_held(&mut self) {
        for operation in self.held.drain(..) {
            operation.answer(&Err(closed()));
        }
    }

    /// Waits for the next operation, and refills the reserve meanwhile. `None` when there will be no more operations.
    fn wait(&mut self, operations: &Receiver<Operation>) -> Option<Operation> {
        loop {
            if !self.is_used || self.reserve.is_whole() {
                return operations.recv().ok();
            }
            let left = LOOK_FOR_SPACE.saturating_sub(self.looked.elapsed());
            if left.is_zero() {
                self.look_for_space();
                continue;
            }
            match operations.recv_timeout(left) {
                Ok(operation) => return Some(operation),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    fn look_for_space(&mut self) {
        self.looked = Instant::now();
        match self.reserve.fill() {
            Ok(()) => {
                if self.space.is_short.swap(false, Ordering::AcqRel) {
                    info!("there is space for the meta log again");
                }
            }
            Err(error) if error.is_disk_full() => self.note_short(&error),
            Err(error) => debug!(%error, "could not reserve space for the meta log"),
        }
    }

    fn note_short(&self, error: &LogError) {
        if !self.space.is_short.swap(true, Ordering::AcqRel) {
            warn!(%error, "the meta log takes only what the group itself needs until there is space again");
        }
    }

    /// Appends the entries together with all queued appends. Returns the operation after them.
    fn append_waiting(
        &mut self,
        mut entries: Vec<MetaLogEntry>,
        done: SyncCallback,
        operations: &Receiver<Operation>,
    ) -> Option<Operation> {
        let mut waiting = vec![done];
        let mut next = None;
        while let Ok(operation) = operations.try_recv() {
            match operation {
                Operation::Append(more, done) => {
                    entries.extend(more);
                    waiting.push(done);
                }
                other => {
                    next = Some(other);
                    break;
                }
            }
        }
        let result = self.attempt(|writer| writer.files.append(&entries));
        for done in waiting {
            done(copy(&result));
        }
        next
    }

    fn attempt(&mut self, mut write: impl FnMut(&mut Self) -> Result<(), LogError>) -> io::Result<()> {
        if let Some(reason) = &self.failed {
            return Err(io::Error::other(format!("an earlier write failed: {reason}")));
        }
        let mut is_waiting = false;
        let error = loop {
            match write(self) {
                Ok(()) => {
                    // The reserve is filled before the first answer: the disk may be full a moment later.
                    if !std::mem::replace(&mut self.is_used, true) {
                        self.look_for_space();
                    }
                    return Ok(());
                }
                Err(error) if error.is_disk_full() && !self.space.is_closing.load(Ordering::Acquire) => {
                    self.make_room(&error, &mut is_waiting);
                }
                Err(error) => break error,
            }
        };
        error!(%error, "the meta log cannot be written any more");
        self.failed = Some(error.to_string());
        Err(io::Error::other(error.to_string()))
    }

    /// Makes room by giving up a piece of the reserve. If none is left, waits.
    fn make_room(&mut self, error: &LogError, is_waiting: &mut bool) {
        self.note_short(error);
        match self.reserve.give() {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => debug!(%error, "could not use the reserved space of the meta log"),
        }
        if !std::mem::replace(is_waiting, true) {
            warn!(%error, "this access node neither votes nor leads until there is space for its log");
        }
        thread::sleep(WAIT_FOR_SPACE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> MetaLogEntry {
        MetaLogEntry { id: EntryId { term: 1, node: 1, index }, payload: RaftPayload::Command(vec![1; 100]) }
    }

    fn vote() -> StoredVote {
        StoredVote { term: 1, node: 1, committed: true }
    }

    #[tokio::test]
    async fn acknowledged_writes_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        store.save_vote(vote()).await.unwrap();
        store.append_and_sync((0..10).map(entry).collect()).await.unwrap();
        store.truncate(8).await.unwrap();
        store.close().await;
        let opened = LogStore::open(directory.path()).unwrap();
        assert_eq!(opened.store.vote(), Some(vote()));
        assert_eq!(opened.store.bounds(), (None, Some(entry(7).id)));
        assert_eq!(opened.store.entries(3..5, usize::MAX), [entry(3), entry(4)]);
        assert_eq!(opened.store.entries(3..8, 200).len(), 1, "at least one, however long");
    }

    fn snapshot(last: u64) -> RaftSnapshot {
        RaftSnapshot { last: Some(entry(last).id), ..RaftSnapshot::default() }
    }

    #[tokio::test]
    async fn a_purged_log_needs_its_snapshot() {
        let directory = tempfile::tempdir().unwrap();
        let OpenedLog { store, snapshots, .. } = LogStore::open(directory.path()).unwrap();
        store.save_vote(vote()).await.unwrap();
        store.append_and_sync((0..10).map(entry).collect()).await.unwrap();
        snapshots.save(&snapshot(20)).unwrap();
        store.purge(entry(20).id).await.unwrap();
        assert_eq!(store.bounds(), (Some(entry(20).id), Some(entry(20).id)));
        store.close().await;
        std::fs::remove_file(snapshots.path()).unwrap();
        let error = LogStore::open(directory.path()).err().unwrap().to_string();
        assert!(error.contains("image is damaged"), "{error}");
        SnapshotFile::new(directory.path()).save(&snapshot(20)).unwrap();
        assert!(LogStore::open(directory.path()).is_ok());
    }

    #[tokio::test]
    async fn a_crash_before_the_snapshot_is_saved_keeps_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let OpenedLog { store, snapshots, .. } = LogStore::open(directory.path()).unwrap();
        store.save_vote(vote()).await.unwrap();
        store.append_and_sync((0..10).map(entry).collect()).await.unwrap();
        store.purge(entry(20).id).await.unwrap();
        assert_eq!(store.bounds(), (Some(entry(20).id), Some(entry(20).id)));
        let (sender, mut appended) = oneshot::channel();
        store.append(vec![entry(21)], Box::new(|result| drop(sender.send(result))));
        // A vote does not wait for the snapshot.
        store.save_vote(StoredVote { term: 2, ..vote() }).await.unwrap();
        assert!(appended.try_recv().is_err(), "not durable before the snapshot is");
        let copy = tempfile::tempdir().unwrap();
        copy_all(directory.path(), copy.path());
        let killed = LogStore::open(copy.path()).unwrap();
        assert_eq!(killed.store.bounds(), (None, Some(entry(9).id)));

        snapshots.save(&snapshot(20)).unwrap();
        appended.await.unwrap().unwrap();
        store.close().await;
        let opened = LogStore::open(directory.path()).unwrap();
        assert_eq!(opened.store.bounds(), (Some(entry(20).id), Some(entry(21).id)));
    }

    fn copy_all(from: &Path, to: &Path) {
        for file in std::fs::read_dir(from).unwrap() {
            let (path, to) = (file.as_ref().unwrap().path(), to.join(file.as_ref().unwrap().file_name()));
            if path.is_dir() {
                std::fs::create_dir(&to).unwrap();
                copy_all(&path, &to);
            } else {
                std::fs::copy(path, to).unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_closed_log_waits_for_no_snapshot() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        store.purge(entry(20).id).await.unwrap();
        let (sender, appended) = oneshot::channel();
        store.append(vec![entry(21)], Box::new(|result| drop(sender.send(result))));
        store.stop_waiting();
        assert!(appended.await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_founder_that_was_killed_before_its_first_vote_goes_on() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        let first = MetaLogEntry { payload: RaftPayload::Members(super::super::MemberConfig::default()), ..entry(0) };
        store.append_and_sync(vec![first]).await.unwrap();
        store.close().await;
        let store = LogStore::open(directory.path()).unwrap().store;
        assert_eq!((store.vote(), store.bounds().1), (None, Some(entry(0).id)));
        store.append_and_sync(vec![entry(1)]).await.unwrap();
        store.close().await;
        assert!(LogStore::open(directory.path()).is_err(), "an entry after the first one was voted for");
    }

    #[tokio::test]
    async fn a_log_whose_vote_is_gone_is_not_opened() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        store.save_vote(vote()).await.unwrap();
        store.append_and_sync(vec![entry(0)]).await.unwrap();
        store.close().await;
        std::fs::remove_file(directory.path().join("vote")).unwrap();
        let error = LogStore::open(directory.path()).err().unwrap().to_string();
        assert!(error.contains("vote is damaged") && error.contains("missing"), "{error}");
    }

    #[tokio::test]
    async fn after_a_failed_write_nothing_more_is_acknowledged() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        store.save_vote(vote()).await.unwrap();
        store.append_and_sync(vec![entry(0)]).await.unwrap();
        // A directory in the place of the vote's temporary file makes the write fail.
        std::fs::create_dir(directory.path().join("vote.new")).unwrap();
        assert!(store.save_vote(StoredVote { term: 2, ..vote() }).await.is_err());
        std::fs::remove_dir(directory.path().join("vote.new")).unwrap();
        assert!(store.append_and_sync(vec![entry(1)]).await.is_err());
        assert!(store.save_vote(vote()).await.is_err());
        assert_eq!(store.vote(), Some(vote()));
    }

    #[tokio::test]
    async fn a_closed_log_answers_with_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(directory.path()).unwrap().store;
        store.close().await;
        assert!(store.save_vote(vote()).await.is_err());
    }
}
