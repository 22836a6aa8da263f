//! The bridge between tokio and the shards: the only file that knows both runtimes.
//!
//! A shard is a thread with an event loop. The state that it owns (`S`) never leaves it.
//! Requests arrive through one bounded inbox as closures over `S`, and each runs as a task of its own. Answers return
//! through oneshot channels. A request that panics gets an error as its answer. A thread that panics ends the process,
//! since its state is lost.

use std::any::Any;
use std::future::Future;
use std::os::unix::thread::JoinHandleExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use meridian_engine::pace;
use meridian_engine::pace::event_loop::{EventLoop, LoopChoice};
use meridian_engine::pace::executor::{QueueLatency, TaskQueue};
use meridian_proto::sqlstate::INTERNAL_ERROR;
use meridian_proto::{Rejection, ShardId};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::time::ClockId;
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tracing::{error, info};

/// Stack of a shard's thread. Conditions are evaluated recursively, and some have a thousand parts. Unused stack takes
/// no memory.
pub(crate) const STACK_BYTES: usize = 8 << 20;
/// Requests of the write lane that a shard has at a time, waiting ones included.
pub const MAILBOX_MESSAGES_MAX: usize = 1024;
/// Scans that a shard runs at a time, without those that wait for their client to read. Further scans are queued.
pub const SCANS_MAX: usize = 64;
/// Scans of tiered chunks that a shard runs beside those. They keep their memory while they wait for the store.
const TIERED_SCANS_MAX: usize = 8;
/// Limit for a shard's open scans: running, queued, or waiting for their client to read.
const SCANS_OPEN_MAX: usize = 1 << 14;
/// Room in the inbox for control messages: heartbeats, status, shutdown.
const CONTROL_MESSAGES_MAX: usize = 64;
/// Room in the inbox for requests of the replication lane that have not begun yet.
const REPLICATION_MESSAGES_MAX: usize = 64;
/// Longest wait for room in the mailbox before a request is rejected.
const ROOM_WAIT: Duration = Duration::from_secs(5);
/// Shares of the core for the write lane, and as many for scans.
const LANE_SHARES: usize = 1000;

/// The configuration of a shard's thread.
pub struct ShardThread {
    pub shard: ShardId,
    pub shard_count: u16,
    pub event_loop: LoopChoice,
    /// The directory of the shard's files, if it has any.
    pub directory: Option<PathBuf>,
}

#[cfg(test)]
impl ShardThread {
    pub(crate) fn for_test() -> Self {
        Self { shard: ShardId(0), shard_count: 1, event_loop: LoopChoice::from_environment(), directory: None }
    }
}

/// The task queue of a shard in which a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardLane {
    /// Short requests, and requests that wait for the WAL.
    Write,
    /// Long requests, which yield to the others after each batch.
    Scan,
    /// New epochs and messages of other replicas. Writes wait for them, so they never wait for the room of writes.
    Replication,
    /// Heartbeats, status, shutdown. They run in the queue of the writes, without waiting for room.
    Control,
}

type Job<S> = Box<dyn FnOnce(S) -> LocalBoxFuture<'static, ()> + Send>;

/// A boxed request. The code that sends and answers it is compiled for each type of answer, not for each caller.
type Request<S, T> = Box<dyn FnOnce(S) -> LocalBoxFuture<'static, Result<T, Rejection>> + Send>;

/// The room that a request occupies in its lane.
#[derive(Default)]
struct Admission {
    until_start: Option<OwnedSemaphorePermit>,
    until_end: Option<OwnedSemaphorePermit>,
    place: Option<ScanSlot>,
}

enum Message<S> {
    Run {
        lane: ShardLane,
        job: Job<S>,
    },
    /// Ends the loop. Requests that were sent before have been started.
    Stop,
}

/// Sends requests to one shard. Cheap to clone.
pub struct ShardHandle<S>(Arc<Mailbox<S>>);

struct Mailbox<S> {
    shard: ShardId,
    /// This channel wakes the shard without holding a lock. The shard often takes its sender's core at once, and would
    /// go back to sleep on that lock.
    inbox: mpsc::Sender<Message<S>>,
    writes: Arc<Semaphore>,
    replication: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    tiered_scans: Arc<Semaphore>,
    scans_open: Arc<Semaphore>,
    thread: Mutex<Option<JoinHandle<()>>>,
    fallback_reason: Option<String>,
}

impl<S> Clone for ShardHandle<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A scan's place among the [`SCANS_MAX`] that a shard runs at a time.
pub struct ScanSlot {
    shard: ShardId,
    scans: Arc<Semaphore>,
    tiered_scans: Arc<Semaphore>,
    held: Option<OwnedSemaphorePermit>,
    _open: OwnedSemaphorePermit,
}

impl ScanSlot {
    /// Gives up the place, so that another scan can run. Call it before waiting for the client that reads the results.
    pub fn leave(&mut self) {
        self.held = None;
    }

    /// Exchanges the place for one among the scans of tiered chunks. A store that hangs then holds back no other scan.
    pub async fn move_to_tier(&mut self) -> Result<(), Rejection> {
        self.leave();
        self.scans = Arc::clone(&self.tiered_scans);
        self.enter().await
    }

    /// Waits for a place. Scans get places in the order in which they asked.
    pub async fn enter(&mut self) -> Result<(), Rejection> {
        if self.held.is_none() {
            let permit = Arc::clone(&self.scans).acquire_owned().await.map_err(|_| stopping(self.shard))?;
            self.held = Some(permit);
        }
        Ok(())
    }
}

/// The pending answer of a request.
pub struct ShardReply<T> {
    receiver: oneshot::Receiver<Result<T, Rejection>>,
    lane: ShardLane,
    shard: ShardId,
}

impl<T> Future for ShardReply<T> {
    type Output = Result<T, Rejection>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.receiver.poll_unpin(context).map(|answer| match answer {
            Ok(answer) => answer,
            Err(_) => Err(lost(self.lane, format!("shard {} has stopped", self.shard))),
        })
    }
}

/// Starts the thread of a shard. `open` runs on it first and creates the state that the shard owns.
///
/// # Errors
/// The error of `open`, or the reason why the demanded event loop cannot be used.
pub async fn start_shard<S, R, O, Fut>(options: ShardThread, open: O) -> Result<(ShardHandle<S>, R), String>
where
    S: Clone + 'static,
    R: Send + 'static,
    O: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = Result<(S, R), String>> + 'static,
{
    let (inbox, messages) =
        mpsc::channel(MAILBOX_MESSAGES_MAX + SCANS_MAX + REPLICATION_MESSAGES_MAX + CONTROL_MESSAGES_MAX);
    let (opened, opening) = oneshot::channel();
    let shard = options.shard;
    let thread = std::thread::Builder::new()
        .name(format!("shard-{shard}"))
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let run = AssertUnwindSafe(|| run_event_loop(&options, open, messages, opened));
            if let Err(panic) = catch_unwind(run) {
                let reason = panic_message(panic.as_ref());
                end_process(&format!("shard {shard} panicked: {reason}"));
            }
        })
        .map_err(|error| format!("could not start the thread of shard {shard}: {error}"))?;
    let (report, fallback_reason) = opening.await.map_err(|_| format!("the thread of shard {shard} ended"))??;
    let mailbox = Mailbox {
        shard,
        inbox,
        writes: Arc::new(Semaphore::new(MAILBOX_MESSAGES_MAX)),
        replication: Arc::new(Semaphore::new(REPLICATION_MESSAGES_MAX)),
        scans: Arc::new(Semaphore::new(SCANS_MAX)),
        tiered_scans: Arc::new(Semaphore::new(TIERED_SCANS_MAX)),
        scans_open: Arc::new(Semaphore::new(SCANS_OPEN_MAX)),
        thread: Mutex::new(Some(thread)),
        fallback_reason,
    };
    Ok((ShardHandle(Arc::new(mailbox)), report))
}

/// Ends the process: its memory or disk can no longer be trusted. Other nodes take over the chunks of which they have
/// replicas.
pub fn end_process(reason: &str) -> ! {
    error!(reason, "ending the process");
    eprintln!("meridian: {reason}");
    std::process::exit(1);
}

impl<S: Clone + 'static> ShardHandle<S> {
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// Why the shard has fallen back to the portable loop, and how it would get io_uring.
    #[must_use]
    pub fn fallback_reason(&self) -> Option<&str> {
        self.0.fallback_reason.as_deref()
    }

    /// Sends a request and waits for its answer. The request continues if the caller stops waiting.
    pub fn call<T, F, Fut>(&self, lane: ShardLane, request: F) -> BoxFuture<'_, Result<T, Rejection>>
    where
        T: Send + 'static,
        F: FnOnce(S) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, Rejection>> + 'static,
    {
        self.call_boxed(lane, Box::new(|owned| Box::pin(request(owned))))
    }

    /// Sends a request. Waits only for room in the mailbox, or for a place among the scans.
    ///
    /// # Errors
    /// `Overloaded` when there is no room for [`ROOM_WAIT`], `Unavailable` when the shard has stopped. In both cases
    /// the request was not applied.
    pub async fn submit<T, F, Fut>(&self, lane: ShardLane, request: F) -> Result<ShardReply<T>, Rejection>
    where
        T: Send + 'static,
        F: FnOnce(S) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, Rejection>> + 'static,
    {
        let admission = self.admit(lane).await?;
        self.start(lane, admission, Box::new(|owned| Box::pin(request(owned))))
    }

    /// Sends a scan once it has a place. The scan may give up its place while its results wait to be read. There is no
    /// timeout for the place: a caller that gives up drops the future.
    pub async fn submit_scan<T, F, Fut>(&self, scan: F) -> Result<ShardReply<T>, Rejection>
    where
        T: Send + 'static,
        F: FnOnce(S, ScanSlot) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, Rejection>> + 'static,
    {
        let place = self.take_place().await?;
        self.start(ShardLane::Scan, Admission::default(), Box::new(|owned| Box::pin(scan(owned, place))))
    }

    fn call_boxed<T: Send + 'static>(
        &self,
        lane: ShardLane,
        request: Request<S, T>,
    ) -> BoxFuture<'_, Result<T, Rejection>> {
        Box::pin(async move {
            let admission = self.admit(lane).await?;
            self.start(lane, admission, request)?.await
        })
    }

    async fn admit(&self, lane: ShardLane) -> Result<Admission, Rejection> {
        let mut admission = Admission::default();
        match lane {
            ShardLane::Scan => admission.place = Some(self.take_place().await?),
            ShardLane::Write => admission.until_end = Some(self.room(&self.0.writes).await?),
            ShardLane::Replication => {
                admission.until_start = Arc::clone(&self.0.replication).acquire_owned().await.ok()
            }
            ShardLane::Control => {}
        }
        Ok(admission)
    }

    async fn take_place(&self) -> Result<ScanSlot, Rejection> {
        let open = self.room(&self.0.scans_open).await?;
        let (scans, tiered_scans) = (Arc::clone(&self.0.scans), Arc::clone(&self.0.tiered_scans));
        let mut place = ScanSlot { shard: self.0.shard, scans, tiered_scans, held: None, _open: open };
        place.enter().await?;
        Ok(place)
    }

    fn start<T: Send + 'static>(
        &self,
        lane: ShardLane,
        admission: Admission,
        request: Request<S, T>,
    ) -> Result<ShardReply<T>, Rejection> {
        let shard = self.0.shard;
        let (sender, receiver) = oneshot::channel();
        let job: Job<S> = Box::new(move |owned| {
            Box::pin(async move {
                let _awaited =
                    matches!(lane, ShardLane::Write | ShardLane::Replication).then(pace::AwaitedWrite::begin);
                drop(admission.until_start);
                if lane == ShardLane::Scan {
                    pace::join();
                }
                let outcome = AssertUnwindSafe(async move { request(owned).await }).catch_unwind().await;
                drop((admission.until_end, admission.place));
                let answer = outcome.unwrap_or_else(|panic| Err(panicked(shard, lane, panic.as_ref())));
                // The receiver is gone if the caller was canceled.
                let _ = sender.send(answer);
            })
        });
        self.send(Message::Run { lane, job })?;
        Ok(ShardReply { receiver, lane, shard })
    }

    async fn room(&self, room: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Rejection> {
        match tokio::time::timeout(ROOM_WAIT, Arc::clone(room).acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(stopping(self.0.shard)),
            Err(_) => Err(Rejection::Overloaded(format!("shard {} had no room for {ROOM_WAIT:?}", self.0.shard))),
        }
    }

    /// Processor time that the shard's thread has used; `None` after its end.
    #[must_use]
    pub fn processor_time(&self) -> Option<Duration> {
        let thread = self.0.thread.lock();
        let mut clock = 0;
        // SAFETY: the lock keeps the thread from being joined, and the call writes only to our local.
        if unsafe { libc::pthread_getcpuclockid(thread.as_ref()?.as_pthread_t(), &raw mut clock) } != 0 {
            return None;
        }
        ClockId::from_raw(clock).now().ok().map(Duration::from)
    }

    fn send(&self, message: Message<S>) -> Result<(), Rejection> {
        self.0.inbox.try_send(message).map_err(|error| match error {
            TrySendError::Full(_) => Rejection::Overloaded(format!("the inbox of shard {} is full", self.0.shard)),
            TrySendError::Closed(_) => Rejection::Unavailable(format!("shard {} has stopped", self.0.shard)),
        })
    }

    /// Rejects new requests, waits for the running ones, then runs `close` on the shard and ends its thread.
    pub async fn stop<F, Fut>(&self, patience: Duration, close: F)
    where
        F: FnOnce(S) -> Fut + Send + 'static,
        Fut: Future<Output = ()> + 'static,
    {
        let shard = self.0.shard;
        let drained = async {
            // With all permits taken, no request runs or waits.
            let _writes = self.0.writes.acquire_many(MAILBOX_MESSAGES_MAX as u32).await;
            let _scans = self.0.scans_open.acquire_many(SCANS_OPEN_MAX as u32).await;
            self.close_rooms();
        };
        if tokio::time::timeout(patience, drained).await.is_err() {
            info!(%shard, "stopping shard with requests still running");
            self.close_rooms();
        }
        let closed = self.call(ShardLane::Control, |owned| async {
            close(owned).await;
            Ok(())
        });
        if let Err(error) = closed.await {
            error!(%shard, %error, "shard did not close");
        }
        // An error means that the shard's thread has already ended.
        let _ = self.send(Message::Stop);
        let thread = self.0.thread.lock().take();
        if let Some(thread) = thread {
            // The thread catches its own panics and ends the process for them, so there is nothing to handle here.
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }

    /// Rejects new requests from now on. A scan that gave up its place does not get another.
    fn close_rooms(&self) {
        for room in [&self.0.writes, &self.0.scans, &self.0.tiered_scans, &self.0.scans_open] {
            room.close();
        }
    }
}

/// The main function of a shard's thread.
fn run_event_loop<S, R, O, Fut>(
    options: &ShardThread,
    open: O,
    messages: mpsc::Receiver<Message<S>>,
    opened: oneshot::Sender<Result<(R, Option<String>), String>>,
) where
    S: Clone + 'static,
    R: Send + 'static,
    O: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = Result<(S, R), String>> + 'static,
{
    let core = pick_core(options.shard, options.shard_count, &allowed_cores(), core_count());
    let event_loop = match EventLoop::create(options.event_loop, options.directory.as_deref(), core) {
        Ok(event_loop) => event_loop,
        Err(reason) => {
            // Sending fails only if the caller of `start_shard` has given up.
            let _ = opened.send(Err(reason));
            return;
        }
    };
    let fallback_reason = event_loop.fallback_reason().map(str::to_owned);
    let open = || async { open().await.map(|(owned, report)| (owned, (report, fallback_reason))) };
    event_loop.run(async move {
        let queues = Queues {
            write: TaskQueue::new(LANE_SHARES, QueueLatency::Urgent),
            scan: TaskQueue::new(LANE_SHARES, QueueLatency::Relaxed),
        };
        queues.write.spawn(live(open, messages, opened, queues)).await;
    });
}

#[derive(Clone, Copy)]
struct Queues {
    write: TaskQueue,
    scan: TaskQueue,
}

async fn live<S, R, O, Fut>(
    open: O,
    mut messages: mpsc::Receiver<Message<S>>,
    opened: oneshot::Sender<Result<R, String>>,
    queues: Queues,
) where
    S: Clone + 'static,
    O: FnOnce() -> Fut,
    Fut: Future<Output = Result<(S, R), String>>,
{
    let owned = match open().await {
        Ok((owned, report)) => {
            if opened.send(Ok(report)).is_err() {
                return;
            }
            owned
        }
        Err(error) => {
            // Sending fails only if the caller of `start_shard` has given up.
            let _ = opened.send(Err(error));
            return;
        }
    };
    while let Some(Message::Run { lane, job }) = messages.recv().await {
        // A look-up or key search would otherwise pause for the slice of whoever worked before the shard was idle.
        pace::begin();
        let queue = match lane {
            ShardLane::Write | ShardLane::Replication | ShardLane::Control => queues.write,
            ShardLane::Scan => queues.scan,
        };
        queue.spawn(job(owned.clone())).detach();
    }
}

/// The core to pin a shard to. A node with fewer shards than `allowed` cores, or with a quota of fewer `granted` ones,
/// may share its host. All such nodes would crowd the first cores, so only a node with a core for each shard pins.
fn pick_core(shard: ShardId, shard_count: u16, allowed: &[usize], granted: usize) -> Option<usize> {
    let owns_cores = usize::from(shard_count) == allowed.len() && granted >= allowed.len();
    allowed.get(usize::from(shard.0)).copied().filter(|_| owns_cores)
}

/// Cores of this process's affinity mask. A container may be allowed only some of the machine's cores.
fn allowed_cores() -> Vec<usize> {
    // The main thread's mask is the process's.
    let Ok(set) = sched_getaffinity(Pid::this()) else { return Vec::new() };
    (0..CpuSet::count()).filter(|core| set.is_set(*core) == Ok(true)).collect()
}

/// Lets a thread that a pinned shard has started run on all other cores.
pub(crate) fn leave_pinned_core() -> nix::Result<()> {
    let (this_thread, mut others) = (Pid::from_raw(0), CpuSet::new());
    let inherited = sched_getaffinity(this_thread)?;
    allowed_cores()
        .into_iter()
        .filter(|core| inherited.is_set(*core) != Ok(true))
        .try_for_each(|core| others.set(core))?;
    if others == CpuSet::new() { Ok(()) } else { sched_setaffinity(this_thread, &others) }
}

/// Number of cores that this process may use by its affinity mask and its CPU quota, at least 1.
#[must_use]
pub fn core_count() -> usize {
    // A pinned shard would count only its own core, so the answer from before the pinning is kept.
    static COUNT: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    *COUNT
}

fn stopping(shard: ShardId) -> Rejection {
    Rejection::Unavailable(format!("shard {shard} is stopping"))
}

fn panicked(shard: ShardId, lane: ShardLane, panic: &(dyn Any + Send)) -> Rejection {
    let reason = panic_message(panic);
    error!(%shard, ?lane, reason, "request panicked");
    lost(lane, format!("shard {shard} failed: {reason}"))
}

/// The rejection for a request that may or may not have run.
fn lost(lane: ShardLane, reason: String) -> Rejection {
    match lane {
        ShardLane::Write | ShardLane::Replication => Rejection::OutcomeUnknown(reason),
        ShardLane::Scan | ShardLane::Control => {
            Rejection::Statement { sqlstate: INTERNAL_ERROR.to_owned(), message: reason }
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;

    async fn counter() -> ShardHandle<Rc<Cell<u64>>> {
        start_shard(ShardThread::for_test(), || async { Ok((Rc::new(Cell::new(0)), ())) }).await.unwrap().0
    }

    async fn stop(handle: &ShardHandle<Rc<Cell<u64>>>) {
        handle.stop(Duration::from_secs(5), |_| async {}).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn requests_are_answered_by_the_shard_that_owns_the_state() {
        let handle = counter().await;
        let calls = (0..500u64).map(|_| {
            let handle = handle.clone();
            tokio::spawn(async move {
                let count = |count: Rc<Cell<u64>>| async move {
                    count.set(count.get() + 1);
                    Ok(())
                };
                handle.call(ShardLane::Write, count).await.unwrap();
            })
        });
        for call in calls.collect::<Vec<_>>() {
            call.await.unwrap();
        }
        assert_eq!(handle.call(ShardLane::Scan, |count| async move { Ok(count.get()) }).await, Ok(500));
        stop(&handle).await;
        let rejected = handle.call(ShardLane::Write, |_| async { Ok(()) }).await;
        assert_matches!(rejected, Err(Rejection::Unavailable(_)));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_short_request_on_an_idle_shard_does_not_pause() {
        let handle = counter().await;
        for lane in [ShardLane::Scan, ShardLane::Write] {
            let mut went_through = false;
            // The kernel may take the core away for a whole slice, but not every time.
            for _ in 0..50 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let read = |_| async { Ok(futures::FutureExt::now_or_never(pace::breathe()).is_some()) };
                went_through |= handle.call(lane, read).await.unwrap();
            }
            assert!(went_through, "{lane:?}");
        }
        stop(&handle).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_panic_is_contained_and_answered() {
        let handle = counter().await;
        let scan = handle.call(ShardLane::Scan, |_| async { if true { panic!("planted") } else { Ok(()) } }).await;
        let Err(Rejection::Statement { sqlstate, message }) = scan else { panic!("{scan:?}") };
        assert_eq!(sqlstate, "XX000");
        assert!(message.contains("planted"), "{message}");
        let write = handle.call(ShardLane::Write, |_| async { if true { panic!("planted") } else { Ok(()) } }).await;
        assert_matches!(write, Err(Rejection::OutcomeUnknown(_)));
        assert_eq!(handle.call(ShardLane::Write, |count| async move { Ok(count.get()) }).await, Ok(0));
        stop(&handle).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_busy_scan_does_not_delay_a_write() {
        let handle = counter().await;
        let scan = handle
            .submit(ShardLane::Scan, |count: Rc<Cell<u64>>| async move {
                while count.get() == 0 {
                    std::hint::black_box((0..10_000u64).sum::<u64>());
                    pace::breathe().await;
                }
                Ok(())
            })
            .await
            .unwrap();
        let write = |count: Rc<Cell<u64>>| async move {
            count.set(1);
            Ok(())
        };
        tokio::time::timeout(Duration::from_secs(90), handle.call(ShardLane::Write, write)).await.unwrap().unwrap();
        scan.await.unwrap();
        stop(&handle).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_full_mailbox_rejects_requests() {
        let handle = counter().await;
        let (release, released) = flume::bounded::<()>(0);
        let mut waiting = Vec::new();
        for _ in 0..MAILBOX_MESSAGES_MAX {
            waiting.push(handle.submit(ShardLane::Write, wait_for(&released)).await.unwrap());
        }
        let rejected = handle.call(ShardLane::Write, |_| async { Ok(()) }).await;
        assert_matches!(rejected, Err(Rejection::Overloaded(_)));
        drop(release);
        for answer in waiting {
            answer.await.unwrap();
        }
        assert_eq!(handle.call(ShardLane::Write, |_| async { Ok(()) }).await, Ok(()));
        stop(&handle).await;
    }

    type BlockedRequest = LocalBoxFuture<'static, Result<(), Rejection>>;

    /// A request that ends when the sender is dropped.
    fn wait_for<S>(released: &flume::Receiver<()>) -> impl FnOnce(S) -> BlockedRequest + use<S> {
        let released = released.clone();
        move |_| {
            Box::pin(async move {
                let _ = released.recv_async().await;
                Ok(())
            })
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn scans_queue_for_a_slot() {
        let handle = counter().await;
        let (release, released) = flume::bounded::<()>(0);
        let mut running = Vec::new();
        for _ in 0..SCANS_MAX {
            running.push(handle.submit(ShardLane::Scan, wait_for(&released)).await.unwrap());
        }
        let late = handle.call(ShardLane::Scan, |_| async { Ok(()) });
        tokio::pin!(late);
        assert!(tokio::time::timeout(ROOM_WAIT + Duration::from_secs(1), &mut late).await.is_err());
        drop(release);
        assert_eq!(late.await, Ok(()));
        stop(&handle).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn paused_scans_block_no_other_scan() {
        let handle = counter().await;
        let (release, released) = flume::bounded::<()>(0);
        let mut unread = Vec::new();
        for _ in 0..3 * SCANS_MAX {
            let wait = wait_for(&released);
            let scan = |count: Rc<Cell<u64>>, mut place: ScanSlot| async move {
                place.leave();
                wait(()).await?;
                place.enter().await?;
                count.set(count.get() + 1);
                Ok(())
            };
            unread.push(handle.submit_scan(scan).await.unwrap());
        }
        assert_eq!(handle.call(ShardLane::Scan, |count| async move { Ok(count.get()) }).await, Ok(0));
        drop(release);
        for answer in unread {
            answer.await.unwrap();
        }
        assert_eq!(
            handle.call(ShardLane::Scan, |count| async move { Ok(count.get()) }).await,
            Ok(3 * SCANS_MAX as u64)
        );
        stop(&handle).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_shard_that_cannot_open_says_why() {
        let open = || async { Err::<(Rc<Cell<u64>>, ()), _>("no such directory".to_owned()) };
        let error = start_shard(ShardThread::for_test(), open).await.err().unwrap();
        assert_eq!(error, "no such directory");
    }

    #[test]
    fn shards_are_pinned_only_with_exactly_one_core_each() {
        let core = |shard_count, granted| pick_core(ShardId(1), shard_count, &[4, 6, 7], granted);
        assert_eq!([core(3, 3), core(2, 3), core(4, 3), core(3, 2)], [Some(6), None, None, None]);
    }
}
