//! Tasks and timers of the event loop below a shard: a real one or a simulated one. A shard uses its
//! event loop only through this module, so that it runs on each of them unchanged.

mod tasks;
mod timers;

pub(super) mod scheduler;
pub(crate) mod ring;
mod simulation;

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use self::scheduler::ShardLoop;
use self::tasks::TaskHandle;

pub use self::simulation::{pause, simulate};

/// A queue of tasks. Queues divide processor time by their shares.
#[derive(Clone, Copy)]
pub enum TaskQueue {
    Real(usize),
    Simulated,
}

/// How soon the tasks of a queue must run after their wake-up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueLatency {
    /// Short tasks for which a writer waits.
    Urgent,
    Relaxed,
}

impl TaskQueue {
    /// A queue of this thread's event loop.
    #[must_use]
    pub fn new(shares: usize, latency: QueueLatency) -> Self {
        if is_simulated() {
            return Self::Simulated;
        }
        Self::Real(current_loop().add_queue(shares, latency))
    }

    /// Starts a task in this queue.
    pub fn spawn<T: 'static>(self, future: impl Future<Output = T> + 'static) -> ShardTask<T> {
        ShardTask(match self {
            Self::Real(queue) => current_loop().spawn(queue, future),
            Self::Simulated => simulation::current().expect("a queue is used within its simulation").spawn(future),
        })
    }
}

/// A started task. It resolves to its result, and is cancelled where it stands when dropped.
pub struct ShardTask<T>(TaskHandle<T>);

impl<T: 'static> ShardTask<T> {
    /// Lets the task run to its end without its handle.
    pub fn detach(mut self) {
        self.0.is_detached = true;
    }
}

impl<T> Future for ShardTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.poll(context)
    }
}

/// Waits for this time, which is simulated within a simulation.
pub async fn sleep(wait: Duration) {
    match simulation::current() {
        Some(simulation) => simulation.sleep(wait).await,
        None => current_loop().sleep(wait).await,
    }
}

/// The current time, which a simulation advances itself.
#[must_use]
pub fn now() -> Instant {
    simulation::current().map_or_else(Instant::now, |simulation| simulation.now())
}

/// Whether this thread runs a simulation.
#[must_use]
pub fn is_simulated() -> bool {
    simulation::current().is_some()
}

/// Whether this thread runs the portable loop.
#[must_use]
pub fn is_portable() -> bool {
    scheduler::current().is_some_and(|event_loop| !event_loop.has_ring)
}

fn current_loop() -> Rc<ShardLoop> {
    scheduler::current().expect("tasks and timers are used within an event loop")
}
