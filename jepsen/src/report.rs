//! The verdict and the figures of a run, as Markdown.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;

use crate::checker::{Anomaly, Violations, check};
use crate::history::{History, Operation, Outcome, seconds};
use crate::settings::{Workload, names};

/// Most violations that a report lists. One lost chunk causes thousands.
const VIOLATIONS_SHOWN: usize = 20;

pub struct Report {
    history: History,
    violations: Violations,
}

impl Report {
    pub fn new(history: History) -> Self {
        Self { violations: check(&history.operations), history }
    }

    pub fn is_valid(&self) -> bool {
        self.verdict() == "valid"
    }

    /// A run without faults, or with a workload that never succeeded, proves nothing and is void.
    fn verdict(&self) -> &'static str {
        let History { settings, operations, faults, incidents, .. } = &self.history;
        let has_written = |workload: &Workload| operations.iter().any(|write| write.is_progress_of(*workload));
        if self.violations.lines().next().is_some() || !incidents.is_empty() {
            "INVALID"
        } else if faults.is_empty() || !settings.workloads.iter().all(has_written) {
            "VOID"
        } else {
            "valid"
        }
    }

    /// The numbers of acknowledged, failed and unknown operations, as cells.
    fn counts(&self, is_counted: impl Fn(&Operation) -> bool) -> String {
        let (mut acknowledged, mut failed, mut unknown) = (0, 0, 0);
        for operation in self.history.operations.iter().filter(|operation| is_counted(operation)) {
            match operation.outcome {
                Outcome::Acknowledged(_) => acknowledged += 1,
                Outcome::Failed(_) => failed += 1,
                Outcome::Unknown(_) => unknown += 1,
            }
        }
        format!("{acknowledged} | {failed} | {unknown}")
    }

    /// For each workload, the longest time without writes that ended within a span, as cells.
    fn gaps(&self, span_us: RangeInclusive<u64>) -> String {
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
        let columns =
            self.history.settings.writing().into_iter().map(|workload| format!("gap: {}", names(&[workload])));
        columns.collect::<Vec<_>>().join(" | ")
    }

    fn write_counts(&self, f: &mut Formatter) -> fmt::Result {
        writeln!(f, "\n{}", header("operations | acknowledged | failed | unknown"))?;
        for workload in self.history.settings.writing() {
            for (kind, is_write) in [("writes", true), ("reads", false)] {
                let counts = self.counts(|one| one.call.workload() == workload && one.call.is_write() == is_write);
                writeln!(f, "| {} {kind} | {counts} |", names(&[workload]))?;
            }
        }
        if self.history.settings.workloads.contains(&Workload::Moves) {
            writeln!(f, "| moves | {} |", self.counts(|one| one.call.workload() == Workload::Moves))?;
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
        let mut errors = BTreeMap::new();
        for (code, message) in self.history.operations.iter().filter_map(|one| one.error()?.split_once(": ")) {
            errors.entry(code).or_insert((0, message)).0 += 1;
        }
        writeln!(f, "\n{}", header("error | count | first message"))?;
        errors.iter().try_for_each(|(code, (count, message))| writeln!(f, "| {code} | {count} | {message} |"))
    }

    fn table_row(&self) -> String {
        let History { settings, faults, .. } = &self.history;
        let writes = self.counts(|one| one.call.is_write() && one.call.workload() != Workload::Moves);
        let [lost, doubled] = [Anomaly::Lost, Anomaly::Doubled].map(|anomaly| self.violations.count(anomaly));
        let (nemeses, gaps) = (names(&settings.nemeses), self.gaps(0..=u64::MAX));
        format!("| {nemeses} | {} | {} | {writes} | {lost} | {doubled} | {gaps} |\n", self.verdict(), faults.len())
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let [lost, doubled] = [Anomaly::Lost, Anomaly::Doubled].map(|anomaly| self.violations.count(anomaly));
        writeln!(f, "# Verdict: {}\n\n`{}`\n", self.verdict(), self.history.settings.command())?;
        let found: Vec<String> = self.history.incidents.iter().cloned().chain(self.violations.lines()).collect();
        writeln!(f, "{lost} writes lost, {doubled} doubled, {} violations in all.", found.len())?;
        found.iter().take(VIOLATIONS_SHOWN).try_for_each(|line| writeln!(f, "- {line}"))?;
        self.write_counts(f)?;
        self.write_faults(f)?;
        self.write_errors(f)
    }
}

/// One row for each run. The runs have the same workloads.
pub fn table(reports: &[Report]) -> String {
    let gaps = reports.first().map(Report::gap_columns).unwrap_or_default();
    let columns = format!("nemesis | verdict | faults | acknowledged | failed | unknown | lost | doubled | {gaps}");
    format!("{}\n{}", header(&columns), reports.iter().map(Report::table_row).collect::<String>())
}

fn header(columns: &str) -> String {
    format!("| {columns} |\n|{}", "---|".repeat(columns.split('|').count()))
}
