//! Notices a shard or a disk that hangs. Such a node keeps its connections and its heartbeats, so nobody else can tell.
//! The times of its syncs also show a slow disk (R69).

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use meridian_engine::Shard;
use meridian_engine::disk::BLOCK_BYTES;
use meridian_proto::pace::RecentSamples;
use meridian_proto::{Rejection, ShardId};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, error, info};

use crate::bridge::{ShardHandle, ShardLane};

/// Pause between two questions to a part.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Interval at which a part that has not answered is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pause before a shard with a full inbox is asked again.
const FULL_INBOX_PAUSE: Duration = Duration::from_millis(50);

pub struct Watchdog<S = Shard> {
    shards: Vec<ShardHandle<S>>,
    directory: PathBuf,
    /// A file without a name in the data directory. Its lock keeps a hung disk from taking more than one thread.
    probe: Arc<Mutex<Option<File>>>,
    hung_after: Duration,
    /// The parts that have not answered for `hung_after`.
    silent: watch::Sender<BTreeMap<WatchedPart, Silence>>,
    sync_times: watch::Sender<RecentSamples<Duration>>,
    /// Whether a readiness probe has come since the disk was last asked.
    is_probed: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Silence {
    /// The shard computes. A heavy statement keeps all replicas busy alike, so a failover would not help.
    Busy,
    Hung,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WatchedPart {
    Disk,
    Shard(ShardId),
}

impl<S: Clone + 'static> Watchdog<S> {
    pub fn new(shards: Vec<ShardHandle<S>>, directory: PathBuf, hung_after: Duration) -> Self {
        Self {
            shards,
            directory,
            probe: Arc::default(),
            hung_after,
            silent: watch::Sender::default(),
            sync_times: watch::Sender::default(),
            is_probed: AtomicBool::new(false),
        }
    }

    /// Asks all parts for as long as the node runs. While `asks_disk` is false, the disk is asked only after a probe.
    pub async fn run(self: Arc<Self>, asks_disk: impl Fn() -> bool) {
        let watch = async |part| loop {
            sleep(ASK_EVERY).await;
            if part != WatchedPart::Disk || asks_disk() || self.is_probed.swap(false, Ordering::Relaxed) {
                self.await_answer(part).await;
            }
        };
        join_all(self.parts().map(&watch)).await;
    }

    /// Answers a readiness probe like [`Self::trouble`], and has the disk asked for the next one.
    pub fn answer_probe(&self) -> Option<String> {
        self.is_probed.store(true, Ordering::Relaxed);
        self.trouble()
    }

    /// Names the parts that do not answer, if any.
    pub fn trouble(&self) -> Option<String> {
        let silent: Vec<String> = self.silent.borrow().keys().map(WatchedPart::to_string).collect();
        let verb = if silent.len() == 1 { "does" } else { "do" };
        (!silent.is_empty()).then(|| format!("{} {verb} not answer", silent.join(", ")))
    }

    /// The median time of the last syncs of one block.
    pub fn sync_time(&self) -> Option<Duration> {
        self.sync_times.borrow().median()
    }

    pub fn is_hung(&self) -> bool {
        self.silent.borrow().values().any(|why| *why == Silence::Hung)
    }

    /// Proves that all parts answer now. A hang that has just begun fails this check, too.
    pub async fn check(&self) -> Result<(), Rejection> {
        if let Some(trouble) = self.trouble() {
            return Err(Rejection::Unavailable(trouble));
        }
        let ask = async |part| {
            let late = |_| Rejection::Unavailable(format!("{part} does not answer"));
            timeout(self.hung_after, self.ask(part)).await.map_err(late)
        };
        join_all(self.parts().map(&ask)).await.into_iter().collect()
    }

    fn parts(&self) -> impl Iterator<Item = WatchedPart> {
        self.shards.iter().map(|shard| WatchedPart::Shard(shard.shard())).chain([WatchedPart::Disk])
    }

    async fn await_answer(&self, part: WatchedPart) {
        let (started, mut answer) = (Instant::now(), pin!(self.ask(part)));
        let (mut work, mut worked_at, mut told_at) = (self.work_of(part), started, started);
        while timeout(LOOK_EVERY, &mut answer).await.is_err() {
            let newest = self.work_of(part);
            if newest != work {
                (work, worked_at) = (newest, Instant::now());
            }
            if started.elapsed() < self.hung_after {
                continue;
            }
            let why = if worked_at.elapsed() < self.hung_after { Silence::Busy } else { Silence::Hung };
            self.silent.send_if_modified(|silent| silent.insert(part, why) != Some(why));
            if told_at.elapsed() >= self.hung_after {
                told_at = Instant::now();
                error!(silent_s = started.elapsed().as_secs(), ?why, "{part} does not answer");
            }
        }
        if self.silent.send_if_modified(|silent| silent.remove(&part).is_some()) {
            info!(silent_s = started.elapsed().as_secs(), "{part} answers again");
        }
    }

    fn work_of(&self, part: WatchedPart) -> Option<Duration> {
        match part {
            WatchedPart::Disk => None,
            WatchedPart::Shard(id) => self.shards[usize::from(id.0)].processor_time(),
        }
    }

    /// An error counts as an answer: a full disk and a stopped shard do not hang.
    async fn ask(&self, part: WatchedPart) {
        match part {
            WatchedPart::Disk => {
                let (mut probe, directory) = (Arc::clone(&self.probe).lock_owned().await, self.directory.clone());
                match tokio::task::spawn_blocking(move || sync_block(&mut probe, &directory)).await {
                    Ok(Ok(time)) => self.sync_times.send_modify(|times| times.note(time)),
                    Ok(Err(error)) => debug!(%error, "the watchdog's test write failed"),
                    Err(_) => {}
                }
            }
            WatchedPart::Shard(id) => {
                let shard = &self.shards[usize::from(id.0)];
                while let Err(Rejection::Overloaded(_)) = shard.call(ShardLane::Control, |_| async { Ok(()) }).await {
                    sleep(FULL_INBOX_PAUSE).await;
                }
            }
        }
    }
}

impl fmt::Display for WatchedPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk => f.write_str("the disk"),
            Self::Shard(shard) => write!(f, "shard {shard}"),
        }
    }
}

/// Overwrites one block and syncs it, as a commit of the WAL does. Returns the time that this took.
fn sync_block(probe: &mut Option<File>, directory: &Path) -> io::Result<Duration> {
    let file = match probe {
        Some(file) => file,
        None => probe.insert(tempfile::tempfile_in(directory)?),
    };
    let started = Instant::now();
    file.write_all_at(&[0; BLOCK_BYTES], 0)?;
    file.sync_data()?;
    Ok(started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bridge::{ShardThread, start_shard};

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_shard_hangs_until_it_answers_and_fails_the_check_from_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let shard = start_shard(ShardThread::for_test(), || async { Ok(((), ())) }).await.unwrap().0;
        let watchdog = |hung_after| Arc::new(Watchdog::new(vec![shard.clone()], directory.path().into(), hung_after));
        let patient = watchdog(PATIENCE);
        assert_eq!(patient.check().await, Ok(()));
        assert_eq!(directory.path().read_dir().unwrap().count(), 0, "the probe has no name");

        let (release, released) = flume::bounded::<()>(0);
        // Blocks the whole thread, as a stuck system call would.
        let stuck = shard.submit(ShardLane::Control, |()| async move { Ok(released.recv()) }).await.unwrap();
        let watchdog = watchdog(Duration::from_millis(100));
        assert_eq!(watchdog.trouble(), None);
        assert_eq!(watchdog.check().await, Err(Rejection::Unavailable("shard 0 does not answer".to_owned())));

        let running = tokio::spawn(Arc::clone(&watchdog).run(|| false));
        let mut silent = watchdog.silent.subscribe();
        timeout(PATIENCE, silent.wait_for(|silent| silent.values().eq([&Silence::Hung]))).await.unwrap().unwrap();
        assert!(watchdog.is_hung());
        assert_eq!(watchdog.trouble().as_deref(), Some("shard 0 does not answer"));
        drop((release, stuck));
        timeout(PATIENCE, silent.wait_for(BTreeMap::is_empty)).await.unwrap().unwrap();
        running.abort();
        shard.stop(PATIENCE, |()| async {}).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_shard_that_computes_is_silent_but_not_hung() {
        let shard = start_shard(ShardThread::for_test(), || async { Ok(((), ())) }).await.unwrap().0;
        let watchdog = Arc::new(Watchdog::new(vec![shard.clone()], PathBuf::new(), Duration::from_secs(1)));
        let (release, released) = flume::bounded::<()>(0);
        let compute = |()| async move {
            while !released.is_disconnected() {
                std::hint::spin_loop();
            }
            Ok(())
        };
        let busy = shard.submit(ShardLane::Control, compute).await.unwrap();
        let (mut silent, running) = (watchdog.silent.subscribe(), tokio::spawn(Arc::clone(&watchdog).run(|| false)));
        timeout(PATIENCE, silent.changed()).await.unwrap().unwrap();
        assert_eq!(*silent.borrow(), BTreeMap::from([(WatchedPart::Shard(ShardId(0)), Silence::Busy)]));
        drop((release, busy));
        running.abort();
        shard.stop(PATIENCE, |()| async {}).await;
    }

    #[tokio::test]
    async fn a_disk_error_is_no_hang() {
        let watchdog = Watchdog::<()>::new(Vec::new(), "/no/such/directory".into(), PATIENCE);
        assert_eq!(watchdog.check().await, Ok(()));
    }
}
