//! A limit of bytes a second, shared by several tasks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Unused time that may be caught up on. Without it, each late timer would lower the rate.
const BURST: Duration = Duration::from_millis(100);

pub struct ByteThrottle {
    /// 0: no limit.
    rate: u64,
    /// Time at which the bytes so far are paid for.
    paid_at: Mutex<Instant>,
}

impl ByteThrottle {
    pub fn new(rate: u64) -> Self {
        Self { rate, paid_at: Mutex::new(Instant::now()) }
    }

    pub async fn pass(&self, bytes: u64) {
        let wait = self.book(bytes, Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    fn book(&self, bytes: u64, now: Instant) -> Duration {
        if self.rate == 0 {
            return Duration::ZERO;
        }
        let mut paid_at = self.paid_at.lock();
        *paid_at = now.max(*paid_at) + Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        paid_at.saturating_duration_since(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_share_the_rate_and_idle_time_is_not_saved_up() {
        let (throttle, now, second) = (ByteThrottle::new(1000), Instant::now(), Duration::from_secs(1));
        assert_eq!(throttle.book(1000, now), second - BURST);
        assert_eq!(throttle.book(1000, now), 2 * second - BURST);
        assert_eq!(throttle.book(1000, now + 60 * second), second - BURST);
        assert_eq!(ByteThrottle::new(0).book(1000, now), Duration::ZERO);
    }
}
