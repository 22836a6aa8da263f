//! Cooperative scheduling on a shard: long work yields between steps, and tasks of one shard wake one another.

pub mod executor;
pub mod probe;
mod turn_lock;
mod yield_budget;

pub mod event_loop;

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures::future::{Either, select};

pub use self::turn_lock::{TurnGuard, TurnLock, TurnUrgency};
pub use self::yield_budget::yield_core;

/// Longest time that long work runs before the executor polls its rings. A finished write of the log may stay unnoticed
/// for this long.
const SLICE: Duration = Duration::from_micros(250);
/// The same limit while somebody waits for a write. A write needs about six such polls: its record, the write and the
/// sync of the log, and the same again for the decision.
const SLICE_BESIDE_WRITES: Duration = Duration::from_micros(100);

/// A sleep that has ended by the executor's next poll.
const TURN: Duration = Duration::from_micros(1);

thread_local! {
    /// The current slice; `None` outside a shard.
    static CURRENT: Cell<Option<TimeSlice>> = const { Cell::new(None) };
    /// Writes of this shard that somebody waits for.
    static WRITES: Cell<usize> = const { Cell::new(0) };
}

/// The long work between two polls of the executor.
#[derive(Clone, Copy)]
struct TimeSlice {
    start: Instant,
    /// The number of tasks that have joined the slice, and when the last one did.
    joined_count: u32,
    last_joined: Instant,
    /// Whether other threads were offered the core.
    has_yielded: bool,
}

impl TimeSlice {
    /// The nth task that joins gets 1 / n of a slice in any case. So 64 scans delay a poll by less than five slices.
    fn is_used_up(self, now: Instant) -> bool {
        let length = if is_awaited() { SLICE_BESIDE_WRITES } else { SLICE };
        now - self.start >= length && (now - self.last_joined) * self.joined_count.max(1) >= length
    }
}

/// A write that somebody waits for. While it exists, long work of this shard yields more often.
pub struct AwaitedWrite(());

impl AwaitedWrite {
    #[must_use]
    pub fn begin() -> Self {
        WRITES.set(WRITES.get() + 1);
        Self(())
    }
}

impl Drop for AwaitedWrite {
    fn drop(&mut self) {
        WRITES.set(WRITES.get() - 1);
    }
}

/// Whether somebody waits for a write of this shard.
pub fn is_awaited() -> bool {
    WRITES.get() > 0
}

/// Begins a slice. From the first one on, [`breathe`] yields on this thread.
pub fn begin() {
    let now = Instant::now();
    CURRENT.set(Some(TimeSlice { start: now, joined_count: 0, last_joined: now, has_yielded: false }));
}

/// Gives a task that starts or resumes some time of its own. Tasks resume in the order in which they paused, so the
/// first would use up every slice, and a short query behind it would wait for one slice at each of its steps.
pub fn join() {
    if let Some(slice) = CURRENT.get() {
        let joined_count = slice.joined_count.saturating_add(1);
        CURRENT.set(Some(TimeSlice { joined_count, last_joined: Instant::now(), ..slice }));
    }
}

/// Yields to other tasks, and lets the executor notice finished I/O, once long work has used up its slice. Call it
/// about every 100 us: within a slice it only reads the clock.
pub async fn breathe() {
    if executor::is_simulated() {
        return executor::pause().await;
    }
    let Some(slice) = CURRENT.get().filter(|slice| slice.is_used_up(Instant::now())) else { return };
    // Once is enough, however many tasks pause for this slice.
    if !slice.has_yielded {
        CURRENT.set(Some(TimeSlice { has_yielded: true, ..slice }));
        yield_core();
    }
    let start = slice.start;
    // All long work of this thread pauses here, since a new slice begins only after the sleep.
    executor::sleep(TURN).await;
    if CURRENT.get().is_some_and(|current| current.start == start) {
        begin();
    } else {
        join();
    }
}

/// An event within a shard: [`Self::raise`] wakes every task that waits for it.
#[derive(Default)]
pub struct ShardSignal {
    raised: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
}

impl ShardSignal {
    pub fn raise(&self) {
        self.raised.set(self.raised.get() + 1);
        for waker in self.waiting.take() {
            waker.wake();
        }
    }

    /// Resolves at the next [`Self::raise`]. Call it before checking the condition, so that no event is missed.
    pub fn next(&self) -> SignalWait<'_> {
        SignalWait { signal: self, seen: self.raised.get() }
    }
}

pub struct SignalWait<'a> {
    signal: &'a ShardSignal,
    seen: u64,
}

impl Future for SignalWait<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.signal.raised.get() != self.seen {
            return Poll::Ready(());
        }
        let mut waiting = self.signal.waiting.borrow_mut();
        if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            waiting.push(context.waker().clone());
        }
        Poll::Pending
    }
}

/// Waits for the signal, but no longer than `wait`. True when the signal came.
pub async fn wait_at_most(signal: impl Future<Output = ()>, wait: Duration) -> bool {
    let timer = executor::sleep(wait);
    matches!(select(pin!(signal), pin!(timer)).await, Either::Left(_))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::testing;

    fn work() {
        let start = Instant::now();
        while start.elapsed() < Duration::from_micros(50) {
            std::hint::spin_loop();
        }
    }

    #[test]
    fn long_tasks_do_not_starve_timers() {
        testing::run(async {
            let fired = Rc::new(Cell::new(false));
            let tasks: Vec<_> = (0..3)
                .map(|_| {
                    let fired = Rc::clone(&fired);
                    testing::spawn(async move {
                        while !fired.get() {
                            work();
                            breathe().await;
                        }
                    })
                })
                .collect();
            executor::sleep(Duration::from_millis(2)).await;
            fired.set(true);
            for task in tasks {
                task.await;
            }
        });
    }

    #[test]
    fn short_steps_do_not_each_wait_for_a_slice_of_long_work() {
        testing::run(async {
            let short_steps = Rc::new(Cell::new(0));
            let seen = Rc::clone(&short_steps);
            let queue = executor::TaskQueue::new(1000, executor::QueueLatency::Relaxed);
            let long = queue.spawn(async move {
                let mut long_steps = 0;
                while seen.get() < 2000 {
                    work();
                    long_steps += 1;
                    breathe().await;
                }
                long_steps
            });
            let short = queue.spawn(async move {
                for step in 1..=2000 {
                    breathe().await;
                    short_steps.set(step);
                }
            });
            short.await;
            let long_steps = long.await;
            assert!(long_steps < 1000, "{long_steps}");
        });
    }

    #[test]
    fn a_pause_yields_although_its_timer_has_expired() {
        testing::run(async { assert!(futures::FutureExt::now_or_never(executor::sleep(Duration::ZERO)).is_none()) });
    }

    #[test]
    fn descheduled_executor_does_not_park_with_ready_tasks() {
        // A busy machine blocks the thread between two polls, too.
        testing::run(async {
            for _ in 0..50 {
                let task = testing::spawn(async { std::thread::sleep(Duration::from_millis(1)) });
                breathe().await;
                task.await;
            }
        });
    }
}
