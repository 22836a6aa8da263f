//! The shard's scheduler as the only task of glommio, which serves it as a driver of io_uring.
//!
//! Each turn of glommio's own loop enters the kernel about ten times, to arm and cancel timers in three rings. So it
//! gets the thread only while an operation is in flight. A request that is answered from memory costs one futex wait.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::{pending, poll};
use glommio::timer::Timer;

use super::scheduler::{LoopScope, LoopStep, ShardLoop};
use crate::pace::{SLICE_BESIDE_WRITES, TURN};

/// Longest wait within glommio. It may park with its task ready, if a late wake-up arrives between its poll of the
/// rings and that task.
const STALL_MAX: Duration = Duration::from_millis(10);

thread_local! {
    static IN_FLIGHT_COUNT: Cell<usize> = const { Cell::new(0) };
    /// Whether a close or a cancellation waits to be submitted. No task waits for those.
    static HAS_LEFTOVERS: Cell<bool> = const { Cell::new(false) };
}

/// An operation that glommio has been asked for.
struct InFlight {
    is_complete: bool,
}

/// Runs a future together with the tasks that it starts. It must be the only task of a glommio executor.
pub async fn run<T>(future: impl Future<Output = T>) -> T {
    let scope = LoopScope::enter(true);
    let event_loop = scope.event_loop();
    let mut main = pin!(future);
    let mut batch = Vec::new();
    let mut polled_at = Instant::now();
    loop {
        match event_loop.step(main.as_mut(), &mut batch) {
            LoopStep::Finished(result) => return result,
            LoopStep::Busy if is_poll_due(polled_at) && event_loop.has_work() => poll_rings(TURN).await,
            LoopStep::Busy => continue,
            LoopStep::Idle(wait) if IN_FLIGHT_COUNT.get() > 0 => wait_in_rings(event_loop, wait).await,
            LoopStep::Idle(_) if HAS_LEFTOVERS.get() => poll_rings(TURN).await,
            LoopStep::Idle(wait) => {
                ShardLoop::park(wait);
                continue;
            }
        }
        polled_at = Instant::now();
    }
}

/// Awaits an operation of glommio. One that is awaited otherwise may never be submitted.
pub async fn on_ring<T>(operation: impl Future<Output = T>) -> T {
    let mut in_flight = InFlight::begin();
    let result = operation.await;
    in_flight.complete();
    result
}

/// Has the rings polled soon, for an operation that glommio has queued by itself.
pub fn note_leftover() {
    HAS_LEFTOVERS.set(true);
}

fn is_poll_due(polled_at: Instant) -> bool {
    (IN_FLIGHT_COUNT.get() > 0 || HAS_LEFTOVERS.get()) && polled_at.elapsed() >= SLICE_BESIDE_WRITES
}

/// Waits until any task is ready, or the next timer is due.
async fn wait_in_rings(event_loop: &ShardLoop, wait: Option<Duration>) {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    if event_loop.wake_when_ready(waker) {
        poll_rings(wait.map_or(STALL_MAX, |wait| wait.min(STALL_MAX))).await;
        event_loop.forget_waker();
    }
}

/// Gives glommio the thread until this task is woken, at the latest after `wait`.
async fn poll_rings(mut wait: Duration) {
    // A timer that has expired before its first poll wakes nobody.
    let _timer = loop {
        let mut timer = Timer::new(wait);
        if poll!(&mut timer).is_pending() {
            break timer;
        }
        wait = 2 * wait.max(TURN);
    };
    let mut backstop = Timer::new(wait + STALL_MAX);
    let _ = poll!(&mut backstop);

    HAS_LEFTOVERS.set(false);
    pending!();
}

impl InFlight {
    fn begin() -> Self {
        IN_FLIGHT_COUNT.set(IN_FLIGHT_COUNT.get() + 1);
        Self { is_complete: false }
    }

    fn complete(&mut self) {
        self.is_complete = true;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        IN_FLIGHT_COUNT.set(IN_FLIGHT_COUNT.get() - 1);
        if !self.is_complete {
            note_leftover();
        }
    }
}
