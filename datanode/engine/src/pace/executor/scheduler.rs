//! The scheduler of a shard's tasks and timers. The queue that has used the least time for its shares runs next.
//!
//! By itself it is the portable event loop: it needs only a clock and a way to park its thread, and disk I/O runs on
//! other threads, which wake its tasks. [`super::ring`] runs it beside io_uring.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::QueueLatency;
use super::tasks::{MAIN, TaskHandle, TaskTable};
use super::timers::TimerQueue;

/// Shares of the main task's queue.
const MAIN_SHARES: usize = 1000;
/// Shortest wait for which the thread parks. The kernel may add 50 us to a wait, a fifth of a slice of long work.
const PARK_MIN: Duration = Duration::from_micros(10);
/// Least time that a queue is charged for a turn. A coarse clock may not have advanced, and the queue must give way.
const CHARGE_MIN: Duration = Duration::from_micros(1);
/// Most time that a queue is charged for a turn. In a longer turn the thread was descheduled, as under a CPU quota.
const CHARGE_MAX: Duration = Duration::from_millis(5);

thread_local! {
    static CURRENT: RefCell<Option<Rc<ShardLoop>>> = const { RefCell::new(None) };
}

pub struct ShardLoop {
    /// Whether the thread has io_uring for its files.
    pub has_ring: bool,
    tasks: Rc<TaskTable>,
    timers: TimerQueue,
    scheduler: Arc<Mutex<Scheduler>>,
}

/// The ready tasks. Wakers add to them from any thread.
#[derive(Default)]
struct Scheduler {
    queues: Vec<RunQueue>,
    /// Virtual time of the queue that was picked last.
    virtual_now: u128,
    /// The waker of a loop that waits for io_uring, and so is not parked.
    idle_waker: Option<Waker>,
}

struct RunQueue {
    shares: usize,
    latency: QueueLatency,
    /// Picoseconds that the queue has run, divided by its shares.
    virtual_time: u128,
    ready: VecDeque<Arc<TaskWaker>>,
}

pub(super) struct TaskWaker {
    task: u64,
    queue: usize,
    is_queued: AtomicBool,
    scheduler: Weak<Mutex<Scheduler>>,
    thread: Thread,
}

/// Sets the thread's loop while it exists. When dropped, it cancels all remaining tasks where they stand.
pub(super) struct LoopScope(Rc<ShardLoop>);

pub(super) enum LoopStep<T> {
    /// Some tasks have run.
    Busy,
    /// No task is ready. The next timer, if any, is due after this time.
    Idle(Option<Duration>),
    Finished(T),
}

/// Runs a future on this thread, together with the tasks that it starts.
pub fn run<T>(future: impl Future<Output = T>) -> T {
    let scope = LoopScope::enter(false);
    let mut main = pin!(future);
    let mut batch = Vec::new();
    loop {
        match scope.event_loop().step(main.as_mut(), &mut batch) {
            LoopStep::Busy => {}
            LoopStep::Idle(wait) => ShardLoop::park(wait),
            LoopStep::Finished(result) => return result,
        }
    }
}

/// The loop that this thread runs.
pub fn current() -> Option<Rc<ShardLoop>> {
    CURRENT.with_borrow(Clone::clone)
}

impl ShardLoop {
    pub fn add_queue(&self, shares: usize, latency: QueueLatency) -> usize {
        self.scheduler.lock().add_queue(shares, latency)
    }

    pub fn spawn<T: 'static>(&self, queue: usize, future: impl Future<Output = T> + 'static) -> TaskHandle<T> {
        let task = self.tasks.insert(future);
        self.schedule(task.number, queue);
        task
    }

    /// Yields at least once, however short the wait is.
    pub async fn sleep(&self, wait: Duration) {
        let Some(until) = Instant::now().checked_add(wait) else { return std::future::pending().await };
        let mut has_yielded = false;
        self.timers.wait(until, || std::mem::replace(&mut has_yielded, true) && Instant::now() >= until).await;
    }

    fn schedule(&self, task: u64, queue: usize) {
        let (scheduler, thread) = (Arc::downgrade(&self.scheduler), thread::current());
        let waker = TaskWaker { task, queue, is_queued: AtomicBool::new(true), scheduler, thread };
        self.scheduler.lock().push(Arc::new(waker));
    }

    /// Fires the timers that are due, and runs the tasks of one queue. `batch` only lends its memory.
    pub(super) fn step<F: Future>(
        &self,
        mut main: Pin<&mut F>,
        batch: &mut Vec<Arc<TaskWaker>>,
    ) -> LoopStep<F::Output> {
        let now = Instant::now();
        while self.timers.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.timers.fire_next();
        }
        let Some(queue) = self.scheduler.lock().pick(batch) else {
            return LoopStep::Idle(self.timers.next_deadline().map(|deadline| deadline - now));
        };

        for ready in batch.drain(..) {
            // A swap, so that the poll sees the writes of a waker that found the task queued.
            ready.is_queued.swap(false, Ordering::AcqRel);
            let (task, waker) = (ready.task, Waker::from(ready));
            if task != MAIN {
                self.tasks.poll(task, &waker);
            } else if let Poll::Ready(result) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                return LoopStep::Finished(result);
            }
        }
        self.scheduler.lock().charge(queue, now.elapsed());
        LoopStep::Busy
    }

    /// Whether a task is ready, or only pauses between two slices.
    pub(super) fn has_work(&self) -> bool {
        let is_pausing = self.timers.next_deadline().is_some_and(|deadline| deadline < Instant::now() + PARK_MIN);
        is_pausing || self.scheduler.lock().has_ready_task()
    }

    /// Waits until a task is woken, at most for `wait`. After a wake-up since the last step, it returns at once.
    pub(super) fn park(wait: Option<Duration>) {
        match wait {
            None => thread::park(),
            Some(wait) if wait < PARK_MIN => std::hint::spin_loop(),
            Some(wait) => thread::park_timeout(wait),
        }
    }

    /// Lets the next task that becomes ready wake `waker` instead of the thread. Returns false if one is ready already.
    pub(super) fn wake_when_ready(&self, waker: Waker) -> bool {
        let mut scheduler = self.scheduler.lock();
        if scheduler.has_ready_task() {
            return false;
        }
        scheduler.idle_waker = Some(waker);
        true
    }

    pub(super) fn forget_waker(&self) {
        self.scheduler.lock().idle_waker = None;
    }
}

impl Scheduler {
    fn has_ready_task(&self) -> bool {
        self.queues.iter().any(|queue| !queue.ready.is_empty())
    }

    fn add_queue(&mut self, shares: usize, latency: QueueLatency) -> usize {
        self.queues.push(RunQueue { shares, latency, virtual_time: 0, ready: VecDeque::new() });
        self.queues.len() - 1
    }

    fn push(&mut self, task: Arc<TaskWaker>) {
        let queue = &mut self.queues[task.queue];
        // An idle queue saves no time up, or it would starve the others later.
        queue.virtual_time = queue.virtual_time.max(self.virtual_now);
        queue.ready.push_back(task);
    }

    fn pick(&mut self, batch: &mut Vec<Arc<TaskWaker>>) -> Option<usize> {
        let runnable = self.queues.iter_mut().enumerate().filter(|(_, queue)| !queue.ready.is_empty());
        let (number, queue) = runnable.min_by_key(|(_, queue)| (queue.virtual_time, queue.latency))?;
        self.virtual_now = queue.virtual_time;
        match queue.latency {
            // All waiting writes run before the commit loop does, and so share one sync.
            QueueLatency::Urgent => batch.extend(queue.ready.drain(..)),
            QueueLatency::Relaxed => batch.extend(queue.ready.pop_front()),
        }
        Some(number)
    }

    fn charge(&mut self, queue: usize, used: Duration) {
        let queue = &mut self.queues[queue];
        queue.virtual_time += used.clamp(CHARGE_MIN, CHARGE_MAX).as_nanos() * 1000 / queue.shares as u128;
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel)
            && let Some(scheduler) = self.scheduler.upgrade()
        {
            let idle_waker = {
                let mut scheduler = scheduler.lock();
                scheduler.push(Arc::clone(&self));
                scheduler.idle_waker.take()
            };
            match idle_waker {
                Some(waker) => waker.wake(),
                None => self.thread.unpark(),
            }
        }
    }
}

impl LoopScope {
    pub(super) fn enter(has_ring: bool) -> Self {
        let timers = TimerQueue::default();
        let event_loop = Rc::new(ShardLoop { has_ring, tasks: Rc::default(), timers, scheduler: Arc::default() });
        let before = CURRENT.replace(Some(Rc::clone(&event_loop)));
        assert!(before.is_none(), "an event loop does not run within another one");

        event_loop.schedule(MAIN, event_loop.add_queue(MAIN_SHARES, QueueLatency::Relaxed));
        Self(event_loop)
    }

    pub(super) fn event_loop(&self) -> &ShardLoop {
        &self.0
    }
}

impl Drop for LoopScope {
    fn drop(&mut self) {
        self.0.tasks.cancel_all();
        CURRENT.set(None);
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::oneshot;

    use super::*;
    use crate::pace::executor::sleep;
    use crate::testing::spawn;

    fn add_busy_queue(scheduler: &mut Scheduler, shares: usize) {
        let queue = scheduler.add_queue(shares, QueueLatency::Relaxed);
        let (is_queued, thread) = (AtomicBool::new(true), thread::current());
        scheduler.push(Arc::new(TaskWaker { task: 1, queue, is_queued, scheduler: Weak::new(), thread }));
    }

    /// How many of these equal slices each queue gets.
    fn divide(scheduler: &mut Scheduler, slices: usize) -> Vec<usize> {
        let (mut counts, mut batch) = (vec![0; scheduler.queues.len()], Vec::new());
        for _ in 0..slices {
            let queue = scheduler.pick(&mut batch).unwrap();
            counts[queue] += 1;
            scheduler.charge(queue, Duration::from_micros(250));
            scheduler.push(batch.pop().unwrap());
        }
        counts
    }

    #[test]
    fn queues_share_time_without_idle_credit() {
        let mut scheduler = Scheduler::default();
        add_busy_queue(&mut scheduler, 1000);
        add_busy_queue(&mut scheduler, 200);
        assert_eq!(divide(&mut scheduler, 1200), [1000, 200]);
        add_busy_queue(&mut scheduler, 100);
        assert_eq!(divide(&mut scheduler, 130), [100, 20, 10]);
    }

    #[test]
    fn a_queue_does_not_pay_for_a_descheduled_thread() {
        let mut scheduler = Scheduler::default();
        add_busy_queue(&mut scheduler, 1000);
        add_busy_queue(&mut scheduler, 1000);
        scheduler.charge(0, Duration::from_secs(1));
        assert_eq!(divide(&mut scheduler, 40), [10, 30]);
    }

    #[test]
    fn no_wake_up_from_another_thread_is_lost() {
        let (requests, received) = std::sync::mpsc::channel::<oneshot::Sender<usize>>();
        thread::spawn(move || received.iter().enumerate().for_each(|(number, answer)| answer.send(number).unwrap()));
        run(async {
            for number in 0..5000 {
                let (answer, answered) = oneshot::channel();
                requests.send(answer).unwrap();
                assert_eq!(answered.await, Ok(number));
            }
        });
    }

    #[test]
    fn only_detached_tasks_outlive_their_handles() {
        let owners = Rc::new(());
        let hold = |owner: Rc<()>| async move {
            sleep(Duration::from_secs(3600)).await;
            drop(owner);
        };
        run(async {
            let task = spawn(hold(Rc::clone(&owners)));
            spawn(hold(Rc::clone(&owners))).detach();
            let start = Instant::now();
            sleep(Duration::from_millis(2)).await;
            assert!(start.elapsed() >= Duration::from_millis(2));
            drop(task);
            assert_eq!(Rc::strong_count(&owners), 2);
        });
        assert_eq!(Rc::strong_count(&owners), 1);
    }
}
