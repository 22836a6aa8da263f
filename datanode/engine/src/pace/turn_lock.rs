//! A lock for the tasks of one shard, which get it in the order in which they asked. Some may pass the others, but only
//! a few times in a row.
//!
//! The mutex of `futures` goes to whoever asks while it is free. A loop with a backlog asks again before the woken
//! waiter runs, and so keeps it for as long as the backlog lasts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

#[derive(Default)]
pub struct TurnLock {
    is_held: Cell<bool>,
    waiting: RefCell<BTreeMap<Ticket, Waker>>,
    tickets_given: Cell<u64>,
    /// Turns that others have had since the first ordinary waiter became the first.
    passes: Cell<u32>,
}

/// Holds the lock until it is dropped.
pub struct TurnGuard<'a>(&'a TurnLock);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TurnUrgency {
    /// Gets most turns while ordinary waiters are there.
    Urgent,
    /// Gets every second turn, however many ordinary waiters there are.
    Alternating,
    Ordinary,
}

impl TurnUrgency {
    /// Turns in a row that may go before an ordinary waiter's.
    fn passes_max(self) -> u32 {
        match self {
            Self::Urgent => 8,
            Self::Alternating => 1,
            Self::Ordinary => 0,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    urgency: TurnUrgency,
    number: u64,
}

/// A place in the queue, which is given up when it is dropped.
struct Place<'a> {
    lock: &'a TurnLock,
    ticket: Ticket,
}

impl TurnLock {
    pub async fn lock(&self) -> TurnGuard<'_> {
        self.lock_with(TurnUrgency::Ordinary).await
    }

    pub async fn lock_with(&self, urgency: TurnUrgency) -> TurnGuard<'_> {
        if let Some(guard) = self.try_lock() {
            return guard;
        }

        let number = self.tickets_given.get();
        self.tickets_given.set(number + 1);
        let place = Place { lock: self, ticket: Ticket { urgency, number } };
        poll_fn(|context| place.poll_turn(context)).await
    }

    /// Fails if the lock is held or anybody waits for it.
    pub fn try_lock(&self) -> Option<TurnGuard<'_>> {
        if self.is_held.get() || !self.waiting.borrow().is_empty() {
            return None;
        }
        self.passes.set(0);
        Some(self.take())
    }

    fn take(&self) -> TurnGuard<'_> {
        let was_held = self.is_held.replace(true);
        assert!(!was_held, "a lock has one holder");
        TurnGuard(self)
    }

    fn first_ordinary(&self) -> Option<Ticket> {
        let lowest = Ticket { urgency: TurnUrgency::Ordinary, number: 0 };
        self.waiting.borrow().range(lowest..).next().map(|(ticket, _)| *ticket)
    }

    /// The waiter that may take the lock now.
    fn next_turn(&self) -> Option<Ticket> {
        if self.is_held.get() {
            return None;
        }

        let first = *self.waiting.borrow().first_key_value()?.0;
        if self.passes.get() < first.urgency.passes_max() {
            return Some(first);
        }
        Some(self.first_ordinary().unwrap_or(first))
    }

    fn wake_next(&self) {
        if let Some(ticket) = self.next_turn() {
            self.waiting.borrow()[&ticket].wake_by_ref();
        }
    }
}

impl<'a> Place<'a> {
    fn poll_turn(&self, context: &Context<'_>) -> Poll<TurnGuard<'a>> {
        let lock = self.lock;
        lock.waiting.borrow_mut().insert(self.ticket, context.waker().clone());
        if lock.next_turn() != Some(self.ticket) {
            // The new ticket may have given the turn to a waiter that nobody has woken.
            lock.wake_next();
            return Poll::Pending;
        }

        let has_passed = lock.first_ordinary().is_some_and(|ordinary| ordinary != self.ticket);
        lock.passes.set(if has_passed { lock.passes.get() + 1 } else { 0 });
        Poll::Ready(lock.take())
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.lock.waiting.borrow_mut().remove(&self.ticket);
        // A waiter may be canceled after it was woken for its turn.
        self.lock.wake_next();
    }
}

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        self.0.is_held.set(false);
        self.0.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;
    use crate::pace::executor::{simulate, sleep};
    use crate::testing::spawn;

    const JOB: Duration = Duration::from_millis(10);

    #[test]
    fn urgent_waiters_come_first_and_the_others_in_their_order() {
        simulate(1, async {
            let lock = Rc::new(TurnLock::default());
            let order = Rc::new(RefCell::new(Vec::new()));
            let held = lock.lock().await;

            let mut tasks = Vec::new();
            for (name, urgency) in
                [("a", TurnUrgency::Ordinary), ("b", TurnUrgency::Ordinary), ("c", TurnUrgency::Urgent)]
            {
                let lock = Rc::clone(&lock);
                let order = Rc::clone(&order);
                tasks.push(spawn(async move {
                    let _held = lock.lock_with(urgency).await;
                    order.borrow_mut().push(name);
                    sleep(JOB).await;
                }));
                sleep(JOB).await;
            }

            drop(held);
            assert!(lock.try_lock().is_none());
            let _held = lock.lock().await;
            assert_eq!(*order.borrow(), ["c", "a", "b"]);
        });
    }

    /// The order of the turns of a loop, as dots, and of three ordinary waiters that came during its first turn.
    fn turns_beside_a_loop(urgency: TurnUrgency, jobs: usize) -> String {
        simulate(3, async move {
            let lock = TurnLock::default();
            let order = RefCell::new(String::new());
            let work = async |name, urgency| {
                let _held = lock.lock_with(urgency).await;
                order.borrow_mut().push(name);
                sleep(JOB).await;
            };

            let backlog = async {
                for _ in 0..jobs {
                    work('.', urgency).await;
                }
            };
            let others = futures::future::join_all(['a', 'b', 'c'].map(|name| work(name, TurnUrgency::Ordinary)));
            futures::join!(backlog, others);
            order.take()
        })
    }

    #[test]
    fn neither_a_loop_nor_the_other_waiters_starve() {
        assert_eq!(turns_beside_a_loop(TurnUrgency::Ordinary, 3), ".abc..");
        assert_eq!(turns_beside_a_loop(TurnUrgency::Alternating, 6), "..a.b.c..");
        assert_eq!(turns_beside_a_loop(TurnUrgency::Urgent, 20), ".........a........b...c");
    }

    #[test]
    fn a_waiter_that_is_canceled_at_its_turn_passes_it_on() {
        simulate(2, async {
            let lock = Rc::new(TurnLock::default());
            let held = lock.lock().await;
            let mut canceled = Box::pin(lock.lock());
            assert!((&mut canceled).now_or_never().is_none());

            let has_locked = Rc::new(Cell::new(false));
            let _next = spawn({
                let lock = Rc::clone(&lock);
                let has_locked = Rc::clone(&has_locked);
                async move {
                    let _held = lock.lock().await;
                    has_locked.set(true);
                }
            });
            sleep(JOB).await;

            drop(held);
            sleep(JOB).await;
            drop(canceled);
            sleep(JOB).await;
            assert!(has_locked.get());
        });
    }
}
