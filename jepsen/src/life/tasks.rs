//! Counts the runs of background tasks in the nodes' logs, which outlast restarts. A run logs the field `task`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;

use serde::Deserialize;

/// Tasks that must run beside the policies.
const REQUIRED: [&str; 8] =
    ["flush", "compaction", "compression", "purge", "scrub", "log recycling", "Raft snapshot", "chunk removal"];
/// Tasks that must run too, except in an older release.
const NEWER: [&str; 4] = ["backup", "backup collector", "restore", "indexing"];

/// Tasks that must run on nodes with a tier.
const OF_TIER: [&str; 2] = ["tiering", "tier collection"];

pub struct TaskCounter {
    /// Runs by task. A task that must run has an entry from the start.
    pub counts: BTreeMap<String, u64>,
    /// The damaged chunks that all passes of the scrub have met.
    pub damaged: u64,
    /// The names of the policies by their jobs.
    policies: BTreeMap<String, String>,
    read_bytes: BTreeMap<PathBuf, u64>,
}

#[derive(Deserialize)]
struct Event {
    task: String,
    job: Option<String>,
    #[serde(default)]
    damaged: u64,
}

impl TaskCounter {
    pub fn new(policies: BTreeMap<String, String>) -> Self {
        let names = REQUIRED.map(str::to_owned).into_iter().chain(policies.values().cloned());
        Self { counts: names.map(|name| (name, 0)).collect(), damaged: 0, policies, read_bytes: BTreeMap::new() }
    }

    pub fn require_newer(&mut self) {
        self.counts.extend(NEWER.map(|name| (name.to_owned(), 0)));
    }

    pub fn require_tier(&mut self) {
        self.counts.extend(OF_TIER.map(|name| (name.to_owned(), 0)));
    }

    /// Counts the whole lines that a log has gained since the last call.
    pub fn read(&mut self, log: PathBuf) -> io::Result<()> {
        let mut position = self.read_bytes.get(&log).copied().unwrap_or(0);
        let (mut reader, mut line) = (BufReader::new(File::open(&log)?), Vec::new());
        reader.seek(SeekFrom::Start(position))?;
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            position += line.len() as u64;
            if let Ok(Event { task, job, damaged }) = serde_json::from_slice(&line) {
                // Releases up to 0.2.0 have another name for it.
                let task = if task == "catalog image" { "Raft snapshot".to_owned() } else { task };
                let policy = job.and_then(|job| self.policies.get(&job).cloned());
                *self.counts.entry(policy.unwrap_or(task)).or_default() += 1;
                self.damaged += damaged;
            }
            line.clear();
        }
        self.read_bytes.insert(log, position);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn each_event_is_counted_once_while_a_log_grows() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        let mut tasks = TaskCounter::new([("1000".to_owned(), "retention".to_owned())].into());
        for text in [
            "{\"task\":\"flush\"}\nno JSON\n{\"message\":\"flush\"}\n{\"task\":\"flu",
            "sh\"}\n{\"task\":\"job\",\"job\":\"1000\"}\n{\"task\":\"scrub\",\"damaged\":2}\n",
        ] {
            log.write_all(text.as_bytes()).unwrap();
            tasks.read(log.path().to_owned()).unwrap();
        }
        assert_eq!(["flush", "retention", "scrub", "purge"].map(|task| tasks.counts[task]), [2, 1, 1, 0]);
        assert_eq!(tasks.damaged, 2);
    }
}
