//! Samples what the nodes use, and tells whether it grows without bound. With bounded data, growth is a leak.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The start of a series that is not judged, since caches and chunks still fill: a third, but at least this time.
const WARM_UP_SECONDS: f64 = 30.0;
/// The same for a restarted process, which fills only as its replicas are repaired and its primaries come back.
const RESTART_WARM_UP_SECONDS: f64 = 90.0;
/// The same for a series that spans a restart. In a shorter one, a node that fills again looks like one that leaks.
const SPANNING_WARM_UP_SECONDS: f64 = 240.0;
/// The rest is cut into parts, whose medians are compared.
const PARTS: usize = 4;
const PART_SAMPLES_MIN: usize = 3;
/// A rise from the first part to the last counts from this share of the level.
const RISE_SHARE_MIN: f64 = 0.1;
/// Growth is steady if each step from part to part has this share of the rise. Even steps have a third each.
const STEP_SHARE_MIN: f64 = 0.15;
const MEBIBYTE: f64 = (1 << 20) as f64;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ResourceSample {
    pub seconds: f64,
    pub process: u32,
    /// In the order of [`RESOURCES`].
    pub used: [f64; 3],
}

pub struct TrackedResource {
    pub name: &'static str,
    /// A smaller rise is noise.
    rise_min: f64,
    /// Whether the end of a process frees it, so that a leak shows only between two restarts.
    ends_with_process: bool,
}

pub const RESOURCES: [TrackedResource; 3] = [
    TrackedResource { name: "memory in MiB", rise_min: 24.0, ends_with_process: true },
    TrackedResource { name: "disk in MiB", rise_min: 8.0, ends_with_process: false },
    TrackedResource { name: "descriptors", rise_min: 80.0, ends_with_process: true },
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GrowthTrend {
    TooShort,
    Bounded,
    Grows { from: f64, to: f64 },
}

impl ResourceSample {
    /// `None` if the process has ended. Memory is without mapped files, since the program is read in bit by bit.
    pub fn take(seconds: f64, process: u32, directory: &Path) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let kibibytes: f64 = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
        let descriptors = count_descriptors(process, directory)?;
        Some(Self {
            seconds,
            process,
            used: [kibibytes / 1024.0, disk_bytes(directory) as f64 / MEBIBYTE, descriptors as f64],
        })
    }

    /// A directory that belongs to no process.
    pub fn of_directory(seconds: f64, directory: &Path) -> Self {
        Self { seconds, process: 0, used: [0.0, disk_bytes(directory) as f64 / MEBIBYTE, 0.0] }
    }
}

/// Judges one resource of a node over the whole run, and over the time of each of its processes.
pub fn trend(samples: &[ResourceSample], resource: usize) -> GrowthTrend {
    let whole = trend_of_span(samples, resource);
    let lives = samples.chunk_by(|one, next| one.process == next.process);
    let mut trends = lives.filter(|_| RESOURCES[resource].ends_with_process).map(|life| trend_of_span(life, resource));
    trends.find(|trend| matches!(trend, GrowthTrend::Grows { .. })).unwrap_or(whole)
}

fn trend_of_span(samples: &[ResourceSample], resource: usize) -> GrowthTrend {
    let (Some(first), Some(last)) = (samples.first(), samples.last()) else { return GrowthTrend::TooShort };
    let warm_up_min = if first.process != last.process {
        SPANNING_WARM_UP_SECONDS
    } else if first.seconds > WARM_UP_SECONDS {
        RESTART_WARM_UP_SECONDS
    } else {
        WARM_UP_SECONDS
    };
    let warm = first.seconds + warm_up_min.max((last.seconds - first.seconds) / 3.0);
    let values: Vec<f64> = samples.iter().filter(|one| one.seconds >= warm).map(|one| one.used[resource]).collect();
    if values.len() < PARTS * PART_SAMPLES_MIN {
        return GrowthTrend::TooShort;
    }
    let part = |number: usize| median(&values[values.len() * number / PARTS..values.len() * (number + 1) / PARTS]);
    let levels: [f64; PARTS] = std::array::from_fn(part);
    let (from, to) = (levels[0], levels[PARTS - 1]);
    let is_large = to - from >= RESOURCES[resource].rise_min.max(from * RISE_SHARE_MIN);
    let is_steady = levels.windows(2).all(|pair| pair[1] - pair[0] >= (to - from) * STEP_SHARE_MIN);
    if is_large && is_steady { GrowthTrend::Grows { from, to } } else { GrowthTrend::Bounded }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// Leaves out one descriptor for each file of the directory. A node keeps its segments open up to a limit, so those
/// come and go with the chunks.
fn count_descriptors(process: u32, directory: &Path) -> Option<usize> {
    let directory = directory.canonicalize().ok()?;
    let mut own_files = HashSet::new();
    let mut count = 0;
    for entry in fs::read_dir(format!("/proc/{process}/fd")).ok()?.flatten() {
        let target = fs::read_link(entry.path()).unwrap_or_default();
        let is_own_file = target.starts_with(&directory) && target.exists();
        if !is_own_file || !own_files.insert(target) {
            count += 1;
        }
    }
    Some(count)
}

/// Files that vanish meanwhile count as empty.
fn disk_bytes(directory: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(metadata.blocks() * 512 + if metadata.is_dir() { disk_bytes(&entry.path()) } else { 0 })
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// For each resource, whether it grows in half an hour. `used` gets the seconds of the run and of the process.
    fn grows(restart_every: u32, used: impl Fn(f64, f64) -> f64) -> [bool; 3] {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let sample = |second: u32| {
            let noise = random.random_range(0.0..10.0) + if random.random_bool(0.05) { 500.0 } else { 0.0 };
            let used = used(second.into(), (second % restart_every).into()) + noise;
            ResourceSample { seconds: second.into(), process: second / restart_every, used: [used; 3] }
        };
        let samples: Vec<_> = (0..1800).step_by(3).map(sample).collect();
        [0, 1, 2].map(|resource| matches!(trend(&samples, resource), GrowthTrend::Grows { .. }))
    }

    const NEVER: u32 = u32::MAX;

    #[test]
    fn leaks_are_found() {
        assert_eq!(grows(NEVER, |run, _| 100.0 + run / 5.0), [true; 3]);
        assert_eq!(grows(NEVER, |run, _| 100.0 + run / 5.0 + run % 60.0), [true; 3], "under a sawtooth");
        assert_eq!(grows(100, |run, _| 100.0 + run / 5.0), [true; 3], "that outlast restarts");
        assert_eq!(grows(300, |_, age| 100.0 + age), [true, false, true], "that each restart frees");
    }

    #[test]
    fn warm_up_noise_and_restarts_are_no_leaks() {
        let warming = |age: f64, seconds: f64| 400.0 * (1.0 - (-age / seconds).exp());
        assert_eq!(grows(NEVER, |_, _| 100.0), [false; 3]);
        assert_eq!(grows(NEVER, |run, _| warming(run, 300.0)), [false; 3]);
        assert_eq!(grows(NEVER, |run, _| run.min(1000.0)), [false; 3], "a cache that fills late");
        assert_eq!(grows(NEVER, |run, _| 100.0 + run % 100.0), [false; 3], "a sawtooth");
        assert_eq!(grows(NEVER, |run, _| if run < 1200.0 { 100.0 } else { 200.0 }), [false; 3], "one step");
        assert_eq!(grows(200, |_, age| warming(age, 20.0)), [false; 3]);
    }

    #[test]
    fn a_node_that_fills_again_after_its_restart_has_no_leak() {
        let sample = |second: u32| {
            let used = f64::from(second.saturating_sub(40)) * 2.0;
            ResourceSample { seconds: second.into(), process: u32::from(second >= 40), used: [used; 3] }
        };
        assert_eq!(trend(&(0..130).map(sample).collect::<Vec<_>>(), 2), GrowthTrend::TooShort);
    }

    #[test]
    fn a_short_series_is_not_judged() {
        let sample =
            |second: u32| ResourceSample { seconds: second.into(), process: 1, used: [f64::from(second) * 100.0; 3] };
        assert_eq!(trend(&(0..40).map(sample).collect::<Vec<_>>(), 0), GrowthTrend::TooShort);
    }

    #[test]
    fn a_sample_measures_a_process_and_its_directory() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        let mut bytes = vec![0; 2 << 20];
        ChaCha8Rng::seed_from_u64(1).fill(&mut bytes[..]);
        fs::write(directory.path().join("inner/file"), &bytes).unwrap();
        let [memory, disk, descriptors] = ResourceSample::take(0.0, std::process::id(), directory.path()).unwrap().used;
        assert!(memory >= 2.0 && (2.0..3.0).contains(&disk) && descriptors >= 3.0, "{memory} {disk} {descriptors}");
    }
}
