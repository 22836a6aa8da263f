//! A pool of threads for the blocking system calls of one shard. Threads start on demand and end when they are idle.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Time without a call after which a thread ends. Starting one costs about as much as one read.
const IDLE_TIME: Duration = Duration::from_secs(10);

pub struct IoThreads {
    name: &'static str,
    threads_max: usize,
    idle_time: Duration,
    pool: Arc<Pool>,
}

#[derive(Default)]
struct Pool {
    state: Mutex<PoolState>,
    has_calls: Condvar,
}

#[derive(Default)]
struct PoolState {
    /// Calls that have not begun, each with the sender that wakes its task.
    queued: VecDeque<(Arc<CallSlot>, oneshot::Sender<()>)>,
    threads: usize,
    /// Calls that are queued or running.
    unfinished: usize,
}

/// A call, until it begins or is cancelled. The slot is locked while the call runs.
type CallSlot = Mutex<Option<Box<dyn FnOnce() + Send>>>;

/// Cancels a queued call when dropped.
struct CancelGuard {
    slot: Arc<CallSlot>,
    waits_if_running: bool,
}

impl IoThreads {
    pub fn new(name: &'static str, threads_max: usize) -> Self {
        Self { name, threads_max, idle_time: IDLE_TIME, pool: Arc::default() }
    }

    /// Runs a call that may outlive the future, such as a read.
    pub async fn run<T: Send + 'static>(&self, call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        self.run_guarded(call, false).await
    }

    /// Runs a call that changes a file or a name. Dropping the future blocks until a running call has ended: a late
    /// write could otherwise land in a file that was created again meanwhile.
    pub async fn run_change<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.run_guarded(call, true).await
    }

    pub fn run_detached(&self, call: impl FnOnce() + Send + 'static) {
        drop(self.submit(Box::new(call)));
    }

    async fn run_guarded<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
        waits_if_running: bool,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        let (slot, finished) = self.submit(Box::new(move || drop(sender.send(call()))));
        let _guard = CancelGuard { slot, waits_if_running };
        finished.await.and(result.await).expect("a system call does not panic")
    }

    fn submit(&self, call: Box<dyn FnOnce() + Send>) -> (Arc<CallSlot>, oneshot::Receiver<()>) {
        let (slot, (finish, finished)) = (Arc::new(Mutex::new(Some(call))), oneshot::channel());
        let mut state = self.pool.state.lock();
        state.queued.push_back((Arc::clone(&slot), finish));
        state.unfinished += 1;
        if state.threads < state.unfinished.min(self.threads_max) && self.start_thread().is_ok() {
            state.threads += 1;
        }
        if state.threads == 0 {
            // The process is at its limit of threads. Blocking the shard is better than failing its sync.
            self.pool.run_next(state);
        } else {
            drop(state);
            self.pool.has_calls.notify_one();
        }
        (slot, finished)
    }

    fn start_thread(&self) -> io::Result<()> {
        let (pool, idle_time) = (Arc::clone(&self.pool), self.idle_time);
        std::thread::Builder::new().name(self.name.to_owned()).spawn(move || pool.serve(idle_time)).map(drop)
    }
}

impl Pool {
    fn serve(&self, idle_time: Duration) {
        loop {
            let mut state = self.state.lock();
            self.has_calls.wait_while_for(&mut state, |state| state.queued.is_empty(), idle_time);
            if state.queued.is_empty() {
                state.threads -= 1;
                return;
            }
            self.run_next(state);
        }
    }

    fn run_next(&self, mut state: MutexGuard<'_, PoolState>) {
        let Some((slot, finish)) = state.queued.pop_front() else { return };
        drop(state);
        let mut running = slot.lock();
        if let Some(call) = running.take() {
            call();
        }
        drop(running);
        // The thread counts as free before the task wakes, or the task's next call would start another thread.
        self.state.lock().unfinished -= 1;
        // The receiver is gone if the call was cancelled or detached.
        let _ = finish.send(());
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let slot = if self.waits_if_running { Some(self.slot.lock()) } else { self.slot.try_lock() };
        if let Some(mut slot) = slot {
            *slot = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};
    use std::thread;

    use futures::FutureExt;
    use futures::executor::block_on;
    use futures::future::try_join_all;

    use super::*;

    #[test]
    fn a_running_change_has_ended_when_its_future_is_dropped() {
        let (threads, (events, seen)) = (IoThreads::new("test", 1), mpsc::channel());
        let mut change = Box::pin(threads.run_change(move || {
            events.send("began").unwrap();
            thread::sleep(Duration::from_millis(50));
            events.send("ended").map_err(io::Error::other)
        }));
        drop(change.as_mut().now_or_never());
        assert_eq!(seen.recv(), Ok("began"));
        drop(change);
        assert_eq!(seen.try_recv(), Ok("ended"));
    }

    #[test]
    fn a_queued_call_never_runs_after_its_future_is_dropped() {
        let (threads, (release, released), (ran, seen)) = (IoThreads::new("test", 1), mpsc::channel(), mpsc::channel());
        threads.run_detached(move || released.recv().unwrap());
        assert!(threads.run_change(move || ran.send(()).map_err(io::Error::other)).now_or_never().is_none());
        release.send(()).unwrap();
        assert!(seen.recv().is_err());
    }

    #[test]
    fn threads_start_for_concurrent_calls_and_end_when_idle() {
        let threads = IoThreads { idle_time: Duration::from_millis(1), ..IoThreads::new("test", 4) };
        for _ in 0..3 {
            let barriers = std::iter::repeat_n(Arc::new(Barrier::new(4)), 8);
            let calls = barriers.map(|barrier| threads.run(move || Ok(usize::from(barrier.wait().is_leader()))));
            assert_eq!(block_on(try_join_all(calls)).unwrap().iter().sum::<usize>(), 2);
            while let count @ 1.. = { threads.pool.state.lock().threads } {
                assert!(count <= 4);
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}
