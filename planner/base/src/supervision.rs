//! Keeps a statement within its time and memory while it is parsed and planned.
//!
//! Planning never awaits, so it passes checkpoints instead. A checkpoint reserves what the thread has allocated since
//! planning began, and looks for a cancel and the timeout. It leaves the planning by unwinding, since parser and
//! planner try alternatives after an error, and many of their walks cannot fail.

use std::any::Any;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::common::runtime::JoinSetTracer;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use futures::future::BoxFuture;
use meridian_fragment::{EndableWork, MemoryAccount, charged, inherit_account, thread_bytes};
use meridian_proto::sqlstate::{OUT_OF_MEMORY, QUERY_CANCELED};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio_util::sync::CancellationToken;

use crate::error::SqlError;

/// Memory that planning takes without a reservation, so that ordinary statements are planned beside a full pool.
const UNRESERVED_BYTES: usize = 8 << 20;
/// Time between two checks. Checkpoints in between only read the clock.
const CHECK_PERIOD: Duration = Duration::from_millis(2);
/// Time after which planning leaves the other tasks of its thread to another thread.
const TIME_SLICE: Duration = Duration::from_millis(50);

thread_local! {
    static STRETCH: RefCell<Option<PollScope>> = const { RefCell::new(None) };
}

/// The supervision of a running statement. The node may end the statement while this exists.
pub struct StatementSupervision {
    limits: Arc<PlanningLimits>,
    endable: EndableWork,
}

/// The limits of a statement's planning.
pub struct PlanningLimits {
    pub cancel: CancellationToken,
    pub deadline: Option<Instant>,
    pub pool: Arc<dyn MemoryPool>,
}

/// The work of a statement between two awaits, which stays on one thread.
struct PollScope {
    limits: Arc<PlanningLimits>,
    is_interruptible: bool,
    /// `None` before the first checkpoint.
    planning: Option<Progress>,
}

struct Progress {
    /// The thread's bytes at the first checkpoint.
    start_bytes: isize,
    next_check: Instant,
    time_slice_end: Instant,
    memory: Option<MemoryReservation>,
}

/// The payload with which a checkpoint unwinds.
struct Interruption(SqlError);

impl StatementSupervision {
    pub fn begin(cancel: CancellationToken, timeout: Option<Duration>, pool: Arc<dyn MemoryPool>) -> Self {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let limits = Arc::new(PlanningLimits { cancel: cancel.clone(), deadline, pool });
        Self { limits, endable: EndableWork::new(move || cancel.cancel()) }
    }

    pub fn run<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.in_poll_scope(|| work.as_mut().poll(context)))
    }

    /// Parses a text. The reservation counts its trees, if they are large.
    pub fn parse<T>(
        &self,
        parse: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<(T, Option<MemoryReservation>), SqlError> {
        self.in_poll_scope(|| {
            let start_bytes = thread_bytes();
            let trees = parse()?;
            let mut memory = STRETCH.with_borrow_mut(|stretch| stretch.as_mut()?.planning.as_mut()?.memory.take());
            self.limits.reserve(&mut memory, bytes_since(start_bytes))?;
            Ok((trees, memory))
        })
    }

    /// The statement's error, if the node has ended it for lack of memory.
    pub fn failure(&self) -> Option<SqlError> {
        let hint = "Send it again later, or ask for less at a time, or give the node more memory.";
        self.endable.was_ended().then(|| SqlError::new(OUT_OF_MEMORY, EndableWork::REASON).with_hint(hint))
    }

    fn in_poll_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        charged(Some(self.endable.account()), || self.limits.in_poll_scope(work))
    }
}

impl PlanningLimits {
    /// Awaits a routine that a plan calls. It may run on any of the statement's threads.
    pub fn run<F: Future>(self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let limits = Arc::new(self);
        poll_fn(move |context| limits.in_poll_scope(|| work.as_mut().poll(context)))
    }

    fn in_poll_scope<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        let inner = PollScope { limits: Arc::clone(self), is_interruptible: false, planning: None };
        let _outer = OuterScopeGuard { poll_scope: STRETCH.replace(Some(inner)), start_bytes: thread_bytes() };
        work()
    }

    async fn ended(&self) -> SqlError {
        let Some(deadline) = self.deadline else {
            self.cancel.cancelled().await;
            return canceled();
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(deadline.into()) => timed_out(),
            () = self.cancel.cancelled() => canceled(),
        }
    }

    fn reserve(&self, memory: &mut Option<MemoryReservation>, bytes: usize) -> Result<(), SqlError> {
        let bytes = bytes.saturating_sub(UNRESERVED_BYTES);
        if bytes == 0 {
            *memory = None;
            return Ok(());
        }
        let memory = memory.get_or_insert_with(|| MemoryConsumer::new("planning").register(&self.pool));
        memory.try_resize(bytes).map_err(|_| {
            SqlError::new(OUT_OF_MEMORY, "out of memory")
                .with_detail(format!("The statement's syntax tree and plan need more than {} MiB.", bytes >> 20))
                .with_hint("Send shorter statements, load rows with COPY, or raise \"sql.memory\".")
        })
    }
}

/// The stretch around a nested one. Dropping this resumes it.
struct OuterScopeGuard {
    poll_scope: Option<PollScope>,
    start_bytes: isize,
}

impl Drop for OuterScopeGuard {
    fn drop(&mut self) {
        // A nested routine hands rows to other threads, so its allocations say nothing about the outer planning.
        if let Some(progress) = self.poll_scope.as_mut().and_then(|stretch| stretch.planning.as_mut()) {
            progress.start_bytes = progress.start_bytes.wrapping_add(thread_bytes().wrapping_sub(self.start_bytes));
        }
        let inner = STRETCH.replace(self.poll_scope.take());
        if inner.is_some_and(|inner| inner.planning.is_some())
            && let Some(account) = MemoryAccount::current()
        {
            account.set_planning_bytes(0);
        }
    }
}

/// Runs a step of parsing or planning, which a [`checkpoint`] may end with an error. The step must change no state
/// that outlives it.
pub fn interruptible<T>(step: impl FnOnce() -> Result<T, SqlError>) -> Result<T, SqlError> {
    if set_interruptible(true) != Some(false) {
        return step();
    }
    let result = catch_unwind(AssertUnwindSafe(|| {
        checkpoint();
        step().inspect(|_| checkpoint())
    }));
    set_interruptible(false);
    result.unwrap_or_else(|payload| match payload.downcast::<Interruption>() {
        Ok(interruption) => Err(interruption.0),
        Err(panic) => resume_unwind(panic),
    })
}

/// Runs a step that nothing interrupts, for a caller that takes any error for an answer.
pub fn uninterrupted<T>(step: impl FnOnce() -> T) -> T {
    let _outer = OuterScopeGuard { poll_scope: STRETCH.take(), start_bytes: thread_bytes() };
    step()
}

/// Ends the outermost [`interruptible`] step if the statement must stop. Does nothing outside of such a step.
pub fn checkpoint() {
    checkpoint_before(0);
}

/// A [`checkpoint`] that also requires room for `bytes` more.
pub fn checkpoint_before(bytes: usize) {
    let checked = STRETCH.with_borrow_mut(|stretch| match stretch {
        Some(stretch) if stretch.is_interruptible => stretch.check(bytes),
        _ => Ok(()),
    });
    if let Err(error) = checked {
        resume_unwind(Box::new(Interruption(error)));
    }
}

/// Blocks the thread until `work` is done, or until its statement is canceled or runs out of time. On a thread that
/// is outside of [`StatementSupervision::run`] and [`PlanningLimits::run`], only `work` itself ends the wait.
pub fn block_on<T>(work: impl Future<Output = T>) -> Result<T, SqlError> {
    let limits = STRETCH.with_borrow(|stretch| stretch.as_ref().map(|stretch| Arc::clone(&stretch.limits)));
    let supervised = async {
        let Some(limits) = limits else { return Ok(work.await) };
        let mut work = pin!(work);
        tokio::select! {
            biased;
            error = limits.ended() => Err(error),
            // A stretch of its own keeps the work's checkpoints from unwinding through the runtime.
            done = poll_fn(|context| limits.in_poll_scope(|| work.as_mut().poll(context))) => Ok(done),
        }
    };
    match Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => {
            tokio::task::block_in_place(|| runtime.block_on(supervised))
        }
        // Only tests run on one thread. Its timers and sockets stand still during the wait.
        _ => futures::executor::block_on(tokio::task::unconstrained(supervised)),
    }
}

impl PollScope {
    fn check(&mut self, more_bytes: usize) -> Result<(), SqlError> {
        let now = Instant::now();
        let progress = self.planning.get_or_insert_with(|| Progress {
            start_bytes: thread_bytes(),
            next_check: now + CHECK_PERIOD,
            time_slice_end: now + TIME_SLICE,
            memory: None,
        });
        if now < progress.next_check && more_bytes < UNRESERVED_BYTES {
            return Ok(());
        }
        if now >= progress.time_slice_end {
            leave_tasks_to_others();
            progress.time_slice_end = now + TIME_SLICE;
        }
        if self.limits.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(timed_out());
        }
        if self.limits.cancel.is_cancelled() {
            return Err(canceled());
        }
        let bytes = bytes_since(progress.start_bytes);
        self.limits.reserve(&mut progress.memory, bytes.saturating_add(more_bytes))?;
        MemoryAccount::current().inspect(|account| account.set_planning_bytes(bytes));
        progress.next_check = now + CHECK_PERIOD;
        Ok(())
    }
}

fn timed_out() -> SqlError {
    SqlError::new(QUERY_CANCELED, "canceling statement due to statement timeout")
}

fn canceled() -> SqlError {
    SqlError::new(QUERY_CANCELED, "canceling statement due to user request")
}

/// Returns the former value; `None` outside of a statement.
fn set_interruptible(value: bool) -> Option<bool> {
    STRETCH.with_borrow_mut(|stretch| Some(std::mem::replace(&mut stretch.as_mut()?.is_interruptible, value)))
}

fn bytes_since(start_bytes: isize) -> usize {
    usize::try_from(thread_bytes().wrapping_sub(start_bytes)).unwrap_or(0)
}

/// Lets another thread take over this one's tasks and sockets. Heartbeats and the cancel request would wait otherwise.
fn leave_tasks_to_others() {
    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        // Tokio takes the tasks back unless the other thread has begun with them.
        tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(1)));
    }
}

/// Charges the tasks that DataFusion's operators spawn to their statement.
pub struct InheritedAccounts;

type Spawned = Box<dyn Any + Send>;

impl JoinSetTracer for InheritedAccounts {
    fn trace_future(&self, task: BoxFuture<'static, Spawned>) -> BoxFuture<'static, Spawned> {
        Box::pin(inherit_account(task))
    }

    fn trace_block(&self, task: Box<dyn FnOnce() -> Spawned + Send>) -> Box<dyn FnOnce() -> Spawned + Send> {
        let account = MemoryAccount::current();
        Box::new(move || charged(account.as_ref(), task))
    }
}
