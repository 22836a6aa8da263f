//! The tasks of a real or a simulated loop, by number. The loop decides which one is polled next.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures::future::LocalBoxFuture;

/// Number of the future that a loop was started with. That future is not in the table.
pub const MAIN: u64 = 0;

#[derive(Default)]
pub struct TaskTable {
    /// `None` while a task is polled.
    futures: RefCell<BTreeMap<u64, Option<LocalBoxFuture<'static, ()>>>>,
    number_last: Cell<u64>,
}

/// The owner of a task. Dropped, it cancels the task unless that is detached.
pub struct TaskHandle<T> {
    pub number: u64,
    pub is_detached: bool,
    table: Rc<TaskTable>,
    slot: Rc<ResultSlot<T>>,
}

/// Result of a task, and the waker of the task that waits for it.
struct ResultSlot<T> {
    result: Cell<Option<T>>,
    waiting: Cell<Option<Waker>>,
}

impl TaskTable {
    pub fn insert<T: 'static>(self: &Rc<Self>, future: impl Future<Output = T> + 'static) -> TaskHandle<T> {
        let slot = Rc::new(ResultSlot { result: Cell::new(None), waiting: Cell::new(None) });
        let number = self.number_last.get() + 1;
        self.number_last.set(number);
        let filled = Rc::clone(&slot);
        let future = async move {
            filled.result.set(Some(future.await));
            if let Some(waker) = filled.waiting.take() {
                waker.wake();
            }
        };
        self.futures.borrow_mut().insert(number, Some(Box::pin(future)));
        TaskHandle { number, is_detached: false, table: Rc::clone(self), slot }
    }

    /// Polls a task, unless it has ended.
    pub fn poll(&self, task: u64, waker: &Waker) {
        let taken = self.futures.borrow_mut().get_mut(&task).and_then(Option::take);
        let Some(mut future) = taken else { return };
        let is_done = future.as_mut().poll(&mut Context::from_waker(waker)).is_ready();
        if !is_done && let Some(slot) = self.futures.borrow_mut().get_mut(&task) {
            *slot = Some(future);
            return;
        }
        self.remove(task);
    }

    pub fn cancel_all(&self) {
        loop {
            let task = self.futures.borrow_mut().pop_first();
            if task.is_none() {
                break;
            }
        }
    }

    fn remove(&self, task: u64) {
        let removed = self.futures.borrow_mut().remove(&task);
        // Dropped outside of the borrow, because the future may own tasks, which are cancelled with it.
        drop(removed);
    }
}

impl<T> TaskHandle<T> {
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<T> {
        match self.slot.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                self.slot.waiting.set(Some(context.waker().clone()));
                Poll::Pending
            }
        }
    }
}

impl<T> Drop for TaskHandle<T> {
    fn drop(&mut self) {
        if !self.is_detached {
            // A task that is being polled is dropped when its poll ends.
            self.table.remove(self.number);
        }
    }
}
