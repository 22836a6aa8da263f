//! Shared by the tests of this crate.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::pace::event_loop::{EventLoop, LoopChoice};
use crate::pace::executor::{self, QueueLatency, ShardTask, TaskQueue};

/// Runs a test on the event loop that a shard would get in this environment.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    run_on(LoopChoice::from_environment(), test)
}

pub fn run_on<T>(choice: LoopChoice, test: impl Future<Output = T>) -> T {
    let directory = tempfile::tempdir().unwrap();
    EventLoop::create(choice, Some(directory.path()), None).unwrap().run(Box::pin(test))
}

/// Starts a task beside the test.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> ShardTask<T> {
    TaskQueue::new(1000, QueueLatency::Relaxed).spawn(future)
}

/// Pause between two looks at a condition. A plain yield would keep the executor from its timers.
pub async fn tick() {
    executor::sleep(Duration::from_micros(200)).await;
}

/// With `MERIDIAN_WRITE_CORPUS=1`, adds the bytes to the corpus of a fuzz target, as a seed.
pub fn keep_in_corpus(target: &str, name: &str, bytes: &[u8]) {
    if std::env::var_os("MERIDIAN_WRITE_CORPUS").is_some() {
        let directory = corpus(target);
        std::fs::create_dir_all(&directory).expect("the tree can be written");
        std::fs::write(directory.join(name), bytes).expect("the tree can be written");
    }
}

/// The directory of a fuzz target's corpus.
pub fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target)
}
