//! The seeds that a test runs, on all cores. The environment can ask for others. If a seed fails, the smallest one is
//! reported with a command that runs it again.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use parking_lot::Mutex;

/// Number of seeds after which a long run reports its progress.
const PROGRESS_SEEDS: u64 = 10_000;

/// The seeds to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedRange {
    range: Range<u64>,
}

impl SeedRange {
    /// The seeds that the environment asks for. `MERIDIAN_SIM_SEED=17`: only that seed. `MERIDIAN_SIM_SEEDS=1000000`:
    /// that many, beginning with `MERIDIAN_SIM_FIRST`. Otherwise `most`.
    ///
    /// # Panics
    /// When one of these variables is not a number.
    #[must_use]
    pub fn asked(most: u64) -> Self {
        if let Some(seed) = number("MERIDIAN_SIM_SEED") {
            return Self { range: seed..seed + 1 };
        }
        let first = number("MERIDIAN_SIM_FIRST").unwrap_or(0);
        let count = number("MERIDIAN_SIM_SEEDS").unwrap_or(most);
        Self { range: first..first + count }
    }

    #[must_use]
    pub fn up_to(count: u64) -> Self {
        Self::within(0..count)
    }

    #[must_use]
    pub fn within(range: Range<u64>) -> Self {
        Self { range }
    }

    /// Runs all seeds. Returns their summaries in any order, or the smallest seed that failed. After a failure no
    /// further seed is started.
    pub fn run<S: Send, B: Send>(&self, run: impl Fn(u64) -> Result<S, B> + Sync) -> Result<Vec<S>, (u64, B)> {
        let next = AtomicU64::new(self.range.start);
        let summaries = Mutex::new(Vec::new());
        let broken: Mutex<Option<(u64, B)>> = Mutex::new(None);
        let work = || {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.range.end || broken.lock().is_some() {
                    return;
                }
                match run(seed) {
                    Ok(summary) => summaries.lock().push(summary),
                    Err(what) => keep_smallest(&mut broken.lock(), seed, what),
                }
                let done = seed + 1 - self.range.start;
                if done.is_multiple_of(PROGRESS_SEEDS) {
                    println!("{done} of {} seeds", self.range.end - self.range.start);
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(work);
            }
        });
        match broken.into_inner() {
            Some(broken) => Err(broken),
            None => Ok(summaries.into_inner()),
        }
    }
}

/// The command that runs a seed again. `test`: a part of the test's name.
#[must_use]
pub fn again(test: &str, seed: u64, plant: Option<impl Debug>) -> String {
    let plant = plant.map_or(String::new(), |plant| format!("MERIDIAN_SIM_PLANT={plant:?} "));
    format!("{plant}MERIDIAN_SIM_SEED={seed} cargo nextest run -p jepsen-sim {test}")
}

/// The bug to plant, from `MERIDIAN_SIM_PLANT=LogNotSynced`.
///
/// # Panics
/// When there is no bug with this name.
#[must_use]
pub fn planted<P>(named: impl Fn(&str) -> Option<P>) -> Option<P> {
    let name = std::env::var("MERIDIAN_SIM_PLANT").ok()?;
    Some(named(&name).unwrap_or_else(|| panic!("there is no bug {name} to plant")))
}

/// The broken promise of a seed that panicked.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    format!("panic: {}", text.unwrap_or("without words"))
}

fn keep_smallest<B>(broken: &mut Option<(u64, B)>, seed: u64, what: B) {
    if broken.as_ref().is_none_or(|(smallest, _)| seed < *smallest) {
        *broken = Some((seed, what));
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is no number: {value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_runs_once() {
        let seeds = SeedRange { range: 3..103 };
        let mut ran = seeds.run(Ok::<_, ()>).unwrap();
        ran.sort_unstable();
        assert_eq!(ran, (3..103).collect::<Vec<_>>());
    }

    #[test]
    fn the_smallest_broken_seed_is_named() {
        let run = |seed| if seed % 10 == 7 { Err("broken") } else { Ok(seed) };
        assert_eq!(SeedRange::up_to(100).run(run), Err((7, "broken")));
    }
}
