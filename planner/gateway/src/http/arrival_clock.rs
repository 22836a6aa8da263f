//! The time of lines that bring none. Points of one series and time merge, so no two requests may get the same.

use std::sync::atomic::{AtomicI64, Ordering};

/// Most lead over the machine's clock. A larger one means that the clock was set back, which the times then follow.
const LEAD_MAX_US: i64 = 1000;

pub struct ArrivalClock {
    last_us: AtomicI64,
}

impl ArrivalClock {
    pub const fn new() -> Self {
        Self { last_us: AtomicI64::new(0) }
    }

    /// `now_us` is the machine's clock. Another thread may have read it later, and still have come here first.
    pub fn assign_time(&self, now_us: i64) -> i64 {
        let mut last_us = self.last_us.load(Ordering::Relaxed);
        loop {
            let is_taken = (now_us..now_us + LEAD_MAX_US).contains(&last_us);
            let time_us = if is_taken { last_us + 1 } else { now_us };
            match self.last_us.compare_exchange(last_us, time_us, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return time_us,
                Err(newer_us) => last_us = newer_us,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_one_microsecond_get_different_times() {
        let clock = ArrivalClock::new();
        let readings = [5000, 5000, 4999, 5010, 2000];
        assert_eq!(readings.map(|now_us| clock.assign_time(now_us)), [5000, 5001, 5002, 5010, 2000]);
    }
}
