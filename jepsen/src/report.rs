//! The verdict and the figures of a run, as Markdown.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;

use crate::checker::{HistoryAnomaly, HistoryViolations, check_with_backups};
use crate::history::{BackupOperation, ClientOperation, History, OperationOutcome, seconds};
use crate::life::{self, LifeSummary, RESOURCES};
use crate::settings::{Workload, names};

/// Most violations that a report lists. One lost chunk causes thousands.
const VIOLATIONS_SHOWN: usize = 20;

pub struct RunReport {
    history: History,
    violations: HistoryViolations,
    life: Option<LifeSummary>,
}

impl RunReport {
    pub fn new(history: History, life: Option<LifeSummary>) -> Self {
        Self { violations: check_with_backups(&history.operations, &history.backups), history, life }
    }

    pub fn is_valid(&self) -> bool {
        self.verdict() == "valid"
    }

    /// A run without faults, or in which a workload or the backups never succeeded, proves nothing and is void. A life
    /// needs no faults, but each of its background tasks.
    fn verdict(&self) -> &'static str {
        let History { settings, operations, backups, faults, .. } = &self.history;
        let has_written = |workload: &Workload| operations.iter().any(|write| write.is_progress_of(*workload));
        let lacks_backups = settings.backups && !backups.iter().any(BackupOperation::is_acknowledged);
        let is_void = match &self.life {
            Some(life) => !life.omissions().is_empty(),
            None => faults.is_empty() || lacks_backups || !settings.workloads.iter().all(has_written),
        };
        if !self.found().is_empty() {
            "INVALID"
        } else if is_void {
            "VOID"
        } else {
            "valid"
        }
    }

    /// The findings that make the run invalid.
    fn found(&self) -> Vec<String> {
        let of_life = self.life.iter().flat_map(LifeSummary::violations);
        self.history.incidents.iter().cloned().chain(self.violations.lines()).chain(of_life).collect()
    }

    fn lost_and_doubled(&self) -> [usize; 2] {
        match &self.life {
            Some(life) => [life::LifeAnomaly::Lost, life::LifeAnomaly::Doubled].map(|anomaly| life.count(anomaly)),
            None => [HistoryAnomaly::Lost, HistoryAnomaly::Doubled].map(|anomaly| self.violations.count(anomaly)),
        }
    }

    /// The numbers of acknowledged, failed and unknown operations, as cells.
    fn counts(&self, is_counted: impl Fn(&ClientOperation) -> bool) -> String {
        counts(self.history.operations.iter().filter(|one| is_counted(one)).map(|one| &one.outcome))
    }

    /// For each workload, the longest time without writes that ended within a span, as cells.
    fn gaps(&self, span_us: RangeInclusive<u64>) -> String {
        if let Some(life) = &self.life {
            let gaps = life.gaps_us.iter().filter(|(end_us, _)| span_us.contains(end_us)).map(|(_, gap_us)| *gap_us);
            return gaps.max().map_or("under 1 s".to_owned(), |gap_us| format!("{:.1} s", seconds(gap_us)));
        }
        let History { settings, operations, end_us, .. } = &self.history;
        let longest = |workload| {
            let writes = operations.iter().filter(|write| write.is_progress_of(workload) && write.end_us < *end_us);
            let times: Vec<u64> = [0].into_iter().chain(writes.map(|write| write.end_us)).chain([*end_us]).collect();
            let gaps = times.windows(2).filter(|pair| span_us.contains(&pair[1])).map(|pair| pair[1] - pair[0]);
            format!("{:.1} s", seconds(gaps.max().unwrap_or(0)))
        };
        settings.writing().into_iter().map(longest).collect::<Vec<_>>().join(" | ")
    }

    fn gap_columns(&self) -> String {
        let workloads = self.history.settings.writing().into_iter().chain(self.life.as_ref().map(|_| Workload::Life));
        let columns = workloads.map(|workload| format!("gap: {}", names(&[workload])));
        columns.collect::<Vec<_>>().join(" | ")
    }

    fn write_counts(&self, f: &mut Formatter) -> fmt::Result {
        writeln!(f, "\n{}", header("operations | acknowledged | failed | unknown"))?;
        let settings = &self.history.settings;
        let shuffles = settings.workloads.iter().copied().filter(|workload| *workload == Workload::Shuffles);
        for workload in settings.writing().into_iter().chain(shuffles) {
            for (kind, is_write) in [("writes", true), ("reads", false)] {
                let counts = self.counts(|one| one.call.workload() == workload && one.call.is_write() == is_write);
                writeln!(f, "| {} {kind} | {counts} |", names(&[workload]))?;
            }
        }
        for (kind, [acknowledged, failed, unknown]) in self.life.iter().flat_map(|life| &life.calls) {
            writeln!(f, "| {kind} | {acknowledged} | {failed} | {unknown} |")?;
        }
        if self.history.settings.workloads.contains(&Workload::Moves) {
            writeln!(f, "| moves | {} |", self.counts(|one| one.call.workload() == Workload::Moves))?;
        }
        let backups = &self.history.backups;
        if !backups.is_empty() {
            writeln!(f, "| backups | {} |", counts(backups.iter().map(|backup| &backup.outcome)))?;
            let restored = backups.iter().filter(|backup| backup.stored.as_ref().is_some_and(|it| it.reads.is_ok()));
            writeln!(f, "| of these, restored | {} |", counts(restored.map(|backup| &backup.outcome)))?;
        }
        Ok(())
    }

    fn write_faults(&self, f: &mut Formatter) -> fmt::Result {
        writeln!(f, "\n{}", header(&format!("fault | at | lasted | recovery | {}", self.gap_columns())))?;
        for (index, fault) in self.history.faults.iter().enumerate() {
            let next_us = self.history.faults.get(index + 1).map_or(u64::MAX, |next| next.start_us);
            let times_us = [fault.start_us, fault.healed_us - fault.start_us, fault.recovered_us - fault.healed_us];
            let times = times_us.map(|time_us| format!("{:.1} s", seconds(time_us))).join(" | ");
            let gaps = self.gaps(fault.start_us..=next_us);
            writeln!(f, "| {} {} | {times} | {gaps} |", names(&[fault.nemesis]), fault.victims)?;
        }
        writeln!(f, "| longest time without writes | | | | {} |", self.gaps(0..=u64::MAX))
    }

    fn write_errors(&self, f: &mut Formatter) -> fmt::Result {
        let mut errors = self.life.as_ref().map_or_else(BTreeMap::new, |life| life.errors.clone());
        let History { operations, backups, .. } = &self.history;
        let outcomes = operations.iter().map(|one| &one.outcome).chain(backups.iter().map(|one| &one.outcome));
        for (code, message) in outcomes.filter_map(|outcome| outcome.error()?.split_once(": ")) {
            errors.entry(code.to_owned()).or_insert((0, message.to_owned())).0 += 1;
        }
        writeln!(f, "\n{}", header("error | count | first message"))?;
        errors.iter().try_for_each(|(code, (count, message))| writeln!(f, "| {code} | {count} | {message} |"))
    }

    fn table_row(&self) -> String {
        let History { settings, faults, .. } = &self.history;
        let writes = match &self.life {
            Some(life) => life.writes.map(|count| count.to_string()).join(" | "),
            None => self.counts(|one| one.call.is_write() && one.call.workload() != Workload::Moves),
        };
        let [lost, doubled] = self.lost_and_doubled();
        let (nemeses, gaps) = (names(&settings.nemeses), self.gaps(0..=u64::MAX));
        format!("| {nemeses} | {} | {} | {writes} | {lost} | {doubled} | {gaps} |\n", self.verdict(), faults.len())
    }
}

impl Display for RunReport {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let [lost, doubled] = self.lost_and_doubled();
        writeln!(f, "# Verdict: {}\n\n`{}`\n", self.verdict(), self.history.settings.command())?;
        let counts = match self.life.as_ref().map(|life| life.count(life::LifeAnomaly::Changed)) {
            Some(changed) => format!("{lost} rows lost, {doubled} doubled, {changed} changed"),
            None => format!("{lost} writes lost, {doubled} doubled"),
        };
        let found = self.found();
        writeln!(f, "{counts}, {} violations in all.", found.len())?;
        found.iter().take(VIOLATIONS_SHOWN).try_for_each(|line| writeln!(f, "- {line}"))?;
        self.life.iter().try_for_each(|life| write_life(life, f))?;
        self.write_counts(f)?;
        self.write_faults(f)?;
        self.write_errors(f)
    }
}

/// One row for each run. The runs have the same workloads.
pub fn table(reports: &[RunReport]) -> String {
    let gaps = reports.first().map_or_default(RunReport::gap_columns);
    let columns = format!("nemesis | verdict | faults | acknowledged | failed | unknown | lost | doubled | {gaps}");
    format!("{}\n{}", header(&columns), reports.iter().map(RunReport::table_row).collect::<String>())
}

fn write_life(life: &LifeSummary, f: &mut Formatter) -> fmt::Result {
    let omissions = life.omissions();
    if !omissions.is_empty() {
        writeln!(f, "\nNever ran: {}.", omissions.join(", "))?;
    }
    writeln!(
        f,
        "\n{} writes were acknowledged. {} chunk replicas were read at the end.",
        life.writes[0], life.copies_read
    )?;
    life.backups_expired.iter().try_for_each(|count| writeln!(f, "{count} backups were seen to expire."))?;
    writeln!(f, "\n{}", header("call | longest"))?;
    life.longest.iter().try_for_each(|(kind, longest)| writeln!(f, "| {kind} | {:.2} s |", longest.as_secs_f64()))?;
    writeln!(f, "\n{}", header("background task | runs"))?;
    life.tasks.iter().try_for_each(|(task, count)| writeln!(f, "| {task} | {count} |"))?;
    writeln!(f, "\n{}", header(&format!("node | {}", RESOURCES.map(|resource| resource.name).join(" | "))))?;
    life.usage().try_for_each(|(node, cells)| writeln!(f, "| {node} | {} |", cells.join(" | ")))
}

fn counts<'a>(outcomes: impl Iterator<Item = &'a OperationOutcome>) -> String {
    let (mut acknowledged, mut failed, mut unknown) = (0, 0, 0);
    for outcome in outcomes {
        match outcome {
            OperationOutcome::Acknowledged(_) => acknowledged += 1,
            OperationOutcome::Failed(_) => failed += 1,
            OperationOutcome::Unknown(_) => unknown += 1,
        }
    }
    format!("{acknowledged} | {failed} | {unknown}")
}

fn header(columns: &str) -> String {
    format!("| {columns} |\n|{}", "---|".repeat(columns.split('|').count()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The report of a life without faults, in whose summary one field is replaced.
    fn report(field: &str, value: Value) -> String {
        let settings = json!({
            "workloads": ["Life"], "nemeses": [], "minutes": 1, "seed": 1, "rate": 1, "copies": 2, "proxy": false, "set": []
        });
        let history = json!({"settings": settings, "start_unix_us": 0, "operations": [], "faults": [], "end_us": 1, "incidents": []});
        let mut life = json!(LifeSummary::default());
        let of_tenants = ["transaction", "check of rows", "check of aggregates", "ALTER TABLE"];
        let of_shared_rows = ["consumption of a job", "check of the queue", "large UPDATE", "check of counters"];
        for kind in of_tenants.into_iter().chain(of_shared_rows) {
            life["calls"][kind] = json!([1, 0, 0]);
        }
        life[field] = value;
        RunReport::new(serde_json::from_value(history).unwrap(), serde_json::from_value(life).unwrap()).to_string()
    }

    #[test]
    fn life_verdict_follows_tasks_rows_and_leaks() {
        let leak: Vec<_> =
            (0..100).map(|second| json!({"seconds": second, "process": 1, "used": [9, second, 9]})).collect();
        for (field, value, expected) in [
            ("tasks", json!({"purge": 1}), ["Verdict: valid", "| purge | 1 |"]),
            ("tasks", json!({"purge": 0}), ["Verdict: VOID", "Never ran: purge."]),
            ("calls", json!({"transaction": [0, 5, 5]}), ["Verdict: VOID", "Never ran: transaction, "]),
            (
                "findings",
                json!({"Changed": {"a": 1, "b": 2}}),
                ["Verdict: INVALID", "0 rows lost, 0 doubled, 2 changed"],
            ),
            ("backups_expired", json!(0), ["Verdict: VOID", "Never ran: check of a backup, expiry of a backup."]),
            ("samples", json!({"dn1": leak}), ["Verdict: INVALID", "Growth: disk in MiB of dn1"]),
        ] {
            let report = report(field, value);
            assert!(expected.iter().all(|words| report.contains(words)), "{expected:?} is missing in:\n{report}");
        }
    }
}
