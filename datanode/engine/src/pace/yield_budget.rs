//! Lets other threads run on this core, within a budget. A thread with a short job returns the core at once. A busy one
//! keeps it for milliseconds after each yield, which would leave a scan only a fraction of its fair share.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// In the long run, yields take at most one part in so many of a thread's time.
const YIELDED_PART: u32 = 4;
/// Time that yields may take in a burst: the steps of a few statements.
const BURST: Duration = Duration::from_millis(4);

thread_local! {
    static BUDGET: Cell<YieldBudget> = Cell::new(YieldBudget { refilled_at: Instant::now() });
}

/// A token bucket of time.
#[derive(Clone, Copy)]
struct YieldBudget {
    refilled_at: Instant,
}

impl YieldBudget {
    fn allows(self, now: Instant) -> bool {
        self.refilled_at <= now + BURST * YIELDED_PART
    }

    /// A yield counts as one burst at most, since the whole process may have been stopped meanwhile.
    fn after_yield(self, start: Instant, length: Duration) -> Self {
        Self { refilled_at: self.refilled_at.max(start) + length.min(BURST) * YIELDED_PART }
    }
}

/// Runs the threads that wait for this core. Otherwise they would wait for the kernel's next turn, some milliseconds.
pub fn yield_core() {
    let (budget, start) = (BUDGET.get(), Instant::now());
    if budget.allows(start) {
        std::thread::yield_now();
        BUDGET.set(budget.after_yield(start, start.elapsed()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of yields in a second of work with 4000 pauses, if the nth yield takes `length_us(n)`.
    fn yield_count(length_us: impl Fn(u64) -> u64) -> u64 {
        let (mut now, mut count) = (Instant::now(), 0);
        let mut budget = YieldBudget { refilled_at: now };
        for _ in 0..4000 {
            now += Duration::from_micros(250);
            if budget.allows(now) {
                let length = Duration::from_micros(length_us(count));
                (budget, now, count) = (budget.after_yield(now, length), now + length, count + 1);
            }
        }
        count
    }

    #[test]
    fn short_jobs_always_get_the_core() {
        assert_eq!(yield_count(|n| if n % 32 == 0 { 2000 } else { 1 }), 4000);
        assert_eq!(yield_count(|n| if n == 0 { 60_000_000 } else { 1 }), 4000);
    }

    #[test]
    fn a_busy_thread_is_given_a_quarter_of_the_time() {
        assert!((105..=115).contains(&yield_count(|_| 3000)));
    }
}
