//! Tasks and timers of the event loop below a shard: glommio's, the portable one, or a simulated one. A shard uses its
//! event loop only through this module, so that it runs on each of them unchanged.

mod tasks;
mod timers;

pub(super) mod portable;
mod simulation;

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::FutureExt;
use glommio::{Latency, Shares, TaskQueueHandle};

use self::tasks::TaskHandle;
use super::PREEMPT_TIMER;

pub use self::simulation::{pause, simulate};

/// A queue of tasks. Queues divide processor time by their shares.
#[derive(Clone, Copy)]
pub enum TaskQueue {
    Glommio(TaskQueueHandle),
    Portable(usize),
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
    pub fn new(name: &str, shares: usize, latency: QueueLatency) -> Self {
        if is_simulated() {
            return Self::Simulated;
        }
        if let Some(portable) = portable::current() {
            return Self::Portable(portable.add_queue(shares, latency));
        }
        let latency = match latency {
            // `Latency::Matters` lets a wake-up from another thread interrupt long work. The preempt timer is off.
            QueueLatency::Urgent => Latency::Matters(PREEMPT_TIMER),
            QueueLatency::Relaxed => Latency::NotImportant,
        };
        Self::Glommio(glommio::executor().create_task_queue(Shares::Static(shares), latency, name))
    }

    /// Starts a task in this queue.
    pub fn spawn<T: 'static>(self, future: impl Future<Output = T> + 'static) -> ShardTask<T> {
        let task = match self {
            Self::Glommio(queue) => glommio::spawn_local_into(future, queue).ok().map(TaskBackend::Glommio),
            Self::Portable(queue) => {
                portable::current().map(|portable| TaskBackend::Own(portable.spawn(queue, future)))
            }
            Self::Simulated => simulation::current().map(|simulation| TaskBackend::Own(simulation.spawn(future))),
        };
        ShardTask(task.expect("a queue is used within its event loop"))
    }
}

/// A started task. It resolves to its result, and is cancelled where it stands when dropped.
pub struct ShardTask<T>(TaskBackend<T>);

enum TaskBackend<T> {
    Glommio(glommio::Task<T>),
    Own(TaskHandle<T>),
}

impl<T: 'static> ShardTask<T> {
    /// Lets the task run to its end without its handle.
    pub fn detach(self) {
        match self.0 {
            TaskBackend::Glommio(task) => drop(task.detach()),
            TaskBackend::Own(mut task) => task.is_detached = true,
        }
    }
}

impl<T> Future for ShardTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut self.0 {
            TaskBackend::Glommio(task) => task.poll_unpin(context),
            TaskBackend::Own(task) => task.poll(context),
        }
    }
}

/// Waits for this time, which is simulated within a simulation.
pub async fn sleep(wait: Duration) {
    if let Some(simulation) = simulation::current() {
        simulation.sleep(wait).await;
    } else if let Some(portable) = portable::current() {
        portable.sleep(wait).await;
    } else {
        glommio::timer::sleep(wait).await;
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
    portable::current().is_some()
}
