//! The result of a life, in place of a history: counts, findings and samples. It does not grow with the calls.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::growth::{GrowthTrend, RESOURCES, ResourceSample, trend};
use super::model::{LifeAnomaly, LifeFinding};
use crate::Error;

const FILE: &str = "life.json";
/// Most findings of one kind that are kept. A lost chunk causes hundreds.
const FINDINGS_MAX: usize = 10_000;
/// Findings of one kind that are printed at once, since the report may be an hour away.
const FINDINGS_PRINTED: usize = 10;
/// Kinds of calls that must succeed at least once, or the run has not shown what it claims.
const REQUIRED: [&str; 8] = [
    "transaction",
    "check of rows",
    "check of aggregates",
    "ALTER TABLE",
    "consumption of a job",
    "check of the queue",
    "large UPDATE",
    "check of counters",
];
/// A kind of call that is required in a life with backups.
pub const BACKUP_CHECK: &str = "check of a backup";
/// The same in a life with a standby.
pub const STANDBY_CHECK: &str = "check of the standby";

#[derive(Default, Serialize, Deserialize)]
pub struct LifeSummary {
    /// The numbers of acknowledged, failed and unknown calls of each kind.
    pub calls: BTreeMap<String, [u64; 3]>,
    /// The same numbers for all of the tenants' writes.
    pub writes: [u64; 3],
    /// The longest call of each kind. For a probe, this includes its retries.
    #[serde(default)]
    pub longest: BTreeMap<String, Duration>,
    /// For each SQLSTATE, its count and first message.
    pub errors: BTreeMap<String, (u64, String)>,
    /// For each anomaly and subject, the second at which it was first seen.
    pub findings: BTreeMap<LifeAnomaly, BTreeMap<String, f64>>,
    /// Runs of each background task.
    pub tasks: BTreeMap<String, u64>,
    /// Replicas of chunks that were read at the end.
    pub copies_read: u64,
    /// Backups of the policy that were listed once and later no more. `None` in a life without backups.
    pub backups_expired: Option<usize>,
    #[serde(default)]
    pub has_standby: bool,
    /// Times without an acknowledged transaction that lasted over a second: their ends and lengths, in microseconds.
    pub gaps_us: Vec<(u64, u64)>,
    /// By node, and those of the backups' store.
    pub samples: BTreeMap<String, Vec<ResourceSample>>,
}

impl LifeSummary {
    pub fn read(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let bytes = std::fs::read(&path).map_err(|error| format!("could not read {}: {error}", path.display()))?;
        Ok(serde_json::from_slice(&bytes).map_err(|error| format!("{} is no summary: {error}", path.display()))?)
    }

    pub fn write(&self, directory: &Path) -> Result<(), Error> {
        Ok(std::fs::write(directory.join(FILE), serde_json::to_vec(self)?)?)
    }

    pub fn add(&mut self, (anomaly, subject): LifeFinding, seconds: f64) {
        let subjects = self.findings.entry(anomaly).or_default();
        if subjects.len() >= FINDINGS_MAX || subjects.contains_key(&subject) {
            return;
        }
        if subjects.len() < FINDINGS_PRINTED {
            println!("{seconds:6.1} s  {anomaly:?}: {subject}");
        }
        subjects.insert(subject, seconds);
    }

    pub fn note_duration(&mut self, kind: &str, duration: Duration) {
        let longest = self.longest.entry(kind.to_owned()).or_default();
        *longest = duration.max(*longest);
    }

    pub fn count(&self, anomaly: LifeAnomaly) -> usize {
        self.findings.get(&anomaly).map_or(0, BTreeMap::len)
    }

    /// The findings, the earliest first, and then all that grows.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (anomaly, subjects) in &self.findings {
            found.extend(subjects.iter().map(|(subject, at)| (*at, format!("{anomaly:?}: {subject}, at {at:.1} s"))));
        }
        found.sort_by(|one, other| one.0.total_cmp(&other.0));
        let mut lines: Vec<String> = found.into_iter().map(|(_, line)| line).collect();
        for (node, samples) in &self.samples {
            for (index, resource) in RESOURCES.iter().enumerate() {
                if let GrowthTrend::Grows { from, to } = trend(samples, index) {
                    lines.push(format!("Growth: {} of {node}, steadily from {from:.0} to {to:.0}", resource.name));
                }
            }
        }
        lines
    }

    /// The background tasks that never ran, and the required calls that never succeeded.
    pub fn omissions(&self) -> Vec<&str> {
        let tasks = self.tasks.iter().filter(|(_, count)| **count == 0).map(|(task, _)| task.as_str());
        let has_succeeded = |kind: &str| self.calls.get(kind).is_some_and(|counts| counts[0] > 0);
        let required = REQUIRED.into_iter().chain(self.backups_expired.map(|_| BACKUP_CHECK));
        let required = required.chain(self.has_standby.then_some(STANDBY_CHECK));
        let expiry = (self.backups_expired == Some(0)).then_some("expiry of a backup");
        tasks.chain(required.filter(|kind| !has_succeeded(kind))).chain(expiry).collect()
    }

    /// For each node, cells with the last and the greatest use of each resource, and its trend.
    pub fn usage(&self) -> impl Iterator<Item = (&String, [String; 3])> {
        let cell = |samples: &[ResourceSample], resource: usize| {
            let last = samples.last().map_or(0.0, |sample| sample.used[resource]);
            let most = samples.iter().map(|sample| sample.used[resource]).fold(0.0, f64::max);
            let trend = match trend(samples, resource) {
                GrowthTrend::TooShort => "too short to tell",
                GrowthTrend::Bounded => "bounded",
                GrowthTrend::Grows { .. } => "GROWS",
            };
            format!("{last:.0}, at most {most:.0}: {trend}")
        };
        self.samples.iter().map(move |(node, samples)| (node, std::array::from_fn(|resource| cell(samples, resource))))
    }
}
