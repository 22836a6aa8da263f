//! Brings a shard's answer to a short statement through the runtime's poll of its sockets.
//!
//! When a foreign thread wakes a task, tokio wakes one thread to search for it, and that one wakes a second. The two
//! then swap the sockets and the connection, so each statement runs on cold caches. A task that the poll wakes stays on
//! the polling thread, and no other thread stirs.

use std::future::{Future, poll_fn};
use std::io::{self, PipeReader, PipeWriter, Write};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::runtime::Handle;
use tracing::warn;

/// Age up to which the wake-ups of a request are relayed. An older one may have much work to do with its answers, and
/// the second thread must then watch the sockets.
const RELAYED_AGE_MAX: Duration = Duration::from_millis(5);

pub struct WakeRelay(Option<Arc<WakerQueue>>);

/// The tasks to wake, and the pipe that tells of them. The pipe gets one byte whenever the queue stops being empty.
struct WakerQueue {
    tasks: Mutex<Vec<Waker>>,
    writer: PipeWriter,
    /// Keeps the pipe open, so that a write after the end of the runtime raises no SIGPIPE.
    _reader: PipeReader,
}

struct RelayedWaker {
    task: Waker,
    queue: Arc<WakerQueue>,
    until: Instant,
}

impl WakeRelay {
    /// Starts the relay's task, which ends with the relay. Without a pipe, all tasks are woken directly.
    pub fn start() -> Self {
        let queue = WakerQueue::start().inspect_err(|error| warn!(%error, "could not open the pipe for wake-ups"));
        Self(queue.ok())
    }

    /// Awaits the work for one request of a client.
    pub fn run<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let until = Instant::now() + RELAYED_AGE_MAX;
        poll_fn(move |context| {
            let Some(queue) = &self.0 else { return work.as_mut().poll(context) };
            let relayed = RelayedWaker { task: context.waker().clone(), queue: Arc::clone(queue), until };
            work.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::new(relayed))))
        })
    }
}

impl WakerQueue {
    fn start() -> io::Result<Arc<Self>> {
        let (reader, writer) = io::pipe()?;
        let receiver = pipe::Receiver::from_owned_fd(reader.try_clone()?.into())?;
        let queue = Arc::new(Self { tasks: Mutex::default(), writer, _reader: reader });
        tokio::spawn(wake_queued(receiver, Arc::downgrade(&queue)));
        Ok(queue)
    }

    fn push(&self, task: Waker) {
        let is_first = {
            let mut tasks = self.tasks.lock();
            tasks.push(task);
            tasks.len() == 1
        };

        // The lock is free by now, since the woken thread may take this one's core at once.
        if is_first && (&self.writer).write_all(&[0]).is_err() {
            self.wake_all(&mut Vec::new());
        }
    }

    /// `batch` only lends its memory.
    fn wake_all(&self, batch: &mut Vec<Waker>) {
        std::mem::swap(&mut *self.tasks.lock(), batch);
        batch.drain(..).for_each(Waker::wake);
    }
}

impl Wake for RelayedWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_foreign_thread = Handle::try_current().is_err();
        if is_foreign_thread && Instant::now() < self.until {
            self.queue.push(self.task.clone());
        } else {
            self.task.wake_by_ref();
        }
    }
}

async fn wake_queued(mut receiver: pipe::Receiver, queue: Weak<WakerQueue>) {
    let mut batch = Vec::new();
    // A read that leaves the buffer unfilled tells tokio that the pipe is empty, which saves a second read.
    let mut bytes = [0; 16];
    while receiver.read(&mut bytes).await.is_ok_and(|count| count > 0) {
        let Some(queue) = queue.upgrade() else { return };
        queue.wake_all(&mut batch);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_from_a_foreign_thread_is_lost() {
        let relay = Arc::new(WakeRelay::start());
        let (requests, received) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || received.iter().for_each(|answer| answer.send(()).unwrap()));

        let mut clients = tokio::task::JoinSet::new();
        for _ in 0..4 {
            let relay = Arc::clone(&relay);
            let requests = requests.clone();
            clients.spawn(async move {
                for _ in 0..1000 {
                    let (answer, answered) = oneshot::channel();
                    requests.send(answer).unwrap();
                    relay.run(pin!(answered)).await.unwrap();
                }
            });
        }
        clients.join_all().await;
    }
}
