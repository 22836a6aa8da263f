//! Lets the small rounds of several gateways share a shard's sync and its messages to other replicas (R65). A sync ends
//! long before the replicas have answered, so the log's own group commit would seldom join them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use meridian_engine::pace::wait_at_most;
use tokio::sync::Notify;

/// Longest time for which a wave holds back the next, so that a slow replica delays no writes to other chunks for long.
const WAVE_DURATION_MAX: Duration = Duration::from_millis(20);

/// The bundles that a shard appends together form a wave. Later ones wait until it is acknowledged.
#[derive(Default)]
pub(crate) struct AppendPacer {
    wave: Mutex<Wave>,
    ended: Notify,
}

#[derive(Default)]
struct Wave {
    number: u64,
    /// Number of the bundles that are not acknowledged yet.
    running: usize,
    started_at: Option<Instant>,
}

/// A bundle's place in its wave, until this is dropped.
pub(crate) struct WaveGuard<'a> {
    pacer: &'a AppendPacer,
    number: u64,
}

impl AppendPacer {
    /// Runs on the shard, which thus resumes all waiting bundles before it syncs or sends the first.
    pub async fn join_wave(&self) -> WaveGuard<'_> {
        let ended = self.ended.notified();
        let (awaited, left) = {
            let wave = self.lock();
            (wave.number, wave.time_left())
        };
        if !left.is_zero() {
            wait_at_most(ended, left).await;
        }

        let mut wave = self.lock();
        if wave.number == awaited {
            *wave = Wave { number: awaited + 1, running: 0, started_at: Some(Instant::now()) };
        }
        wave.running += 1;
        WaveGuard { pacer: self, number: wave.number }
    }

    fn lock(&self) -> MutexGuard<'_, Wave> {
        self.wave.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wave {
    fn time_left(&self) -> Duration {
        match self.started_at {
            Some(started_at) if self.running > 0 => WAVE_DURATION_MAX.saturating_sub(started_at.elapsed()),
            _ => Duration::ZERO,
        }
    }
}

impl Drop for WaveGuard<'_> {
    fn drop(&mut self) {
        let mut wave = self.pacer.lock();
        if wave.number == self.number {
            wave.running -= 1;
            if wave.running == 0 {
                self.pacer.ended.notify_waiters();
            }
        }
    }
}
