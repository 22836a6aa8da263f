//! The timers of a real or a simulated loop, ordered by deadline. The loop has the clock.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Instant;

#[derive(Default)]
pub struct TimerQueue {
    wakers: RefCell<BTreeMap<(Instant, u64), Waker>>,
    number_next: Cell<u64>,
}

/// The one entry that a timer has, however often it is polled.
struct TimerEntry<'a> {
    queue: &'a TimerQueue,
    key: (Instant, u64),
}

impl TimerQueue {
    /// Resolves once `has_expired` holds. The task is woken when the loop fires the timer.
    pub async fn wait(&self, deadline: Instant, mut has_expired: impl FnMut() -> bool) {
        let entry = TimerEntry { queue: self, key: (deadline, self.number_next.replace(self.number_next.get() + 1)) };
        let expiry = poll_fn(|context| {
            if has_expired() {
                return Poll::Ready(());
            }
            self.wakers.borrow_mut().insert(entry.key, context.waker().clone());
            Poll::Pending
        });
        expiry.await;
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.wakers.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    pub fn fire_next(&self) {
        let next = self.wakers.borrow_mut().pop_first();
        if let Some((_, waker)) = next {
            waker.wake();
        }
    }
}

impl Drop for TimerEntry<'_> {
    fn drop(&mut self) {
        self.queue.wakers.borrow_mut().remove(&self.key);
    }
}
