//! How long a rolling upgrade may stall a write, and a clock that leaves out the time of schema changes. Those lock
//! writers out with or without an upgrade.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

pub const STALL_MAX: Duration = Duration::from_secs(1);
/// Lets the access nodes' logs name each stalled statement, and those that were slow at the same time.
pub const LOG_SLOW_STATEMENTS: &str = "ALTER DATABASE meridian SET log_min_duration_statement = '250ms'";

pub struct StallClock {
    /// The reading when the clock was last started or stopped.
    reading: Cell<Duration>,
    running_since: Cell<Option<Instant>>,
}

impl StallClock {
    pub fn start() -> Self {
        Self { reading: Cell::default(), running_since: Cell::new(Some(Instant::now())) }
    }

    pub fn now(&self) -> Duration {
        self.reading.get() + self.running_since.get().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Stops the clock for a schema change. Only one runs at a time.
    pub async fn stopped_for<T>(&self, change: impl Future<Output = T>) -> T {
        self.reading.set(self.now());
        self.running_since.set(None);
        let result = change.await;
        self.running_since.set(Some(Instant::now()));
        result
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test]
    async fn schema_changes_do_not_count() {
        let (started, clock, pause) = (Instant::now(), StallClock::start(), Duration::from_millis(10));
        sleep(pause).await;
        clock.stopped_for(async { sleep(pause * 3).await }).await;
        sleep(pause).await;
        let reading = clock.now();
        assert!((pause * 2..=started.elapsed() - pause * 3).contains(&reading), "{reading:?}");
    }
}
