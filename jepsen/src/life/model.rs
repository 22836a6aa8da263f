//! The rows that a tenant must have. Only its one writer changes them, so they pass through one row of states.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use serde::{Deserialize, Serialize};

/// States that are kept for reads under way. A read that outlasts so many writes is not judged.
const STATES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LifeTable {
    /// One row for each tenant, with the number of its transactions.
    Tenants,
    Devices,
    /// A hypertable with a key, a foreign key and retention.
    Readings,
    /// A hypertable without a key, in which many rows are equal.
    Events,
    /// A hypertable with retention, and with only a key. So its writes check the key themselves.
    Samples,
}

/// The time is 0 in plain tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantRow {
    pub table: LifeTable,
    pub device: i64,
    pub time: i64,
    pub value: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LifeAnomaly {
    Lost,
    Doubled,
    Changed,
    /// A row that was deleted, or never committed.
    Ghost,
    BrokenConstraint,
    WrongAggregate,
    UnexpectedError,
    /// A write that took too long in a rolling upgrade.
    Stall,
}

pub type LifeFinding = (LifeAnomaly, String);

/// The latest states of a tenant's rows.
pub struct TenantModel {
    /// Oldest first.
    committed: VecDeque<Rc<[TenantRow]>>,
    /// The number of states before the first of `committed`.
    forgotten: usize,
    /// The state after a write that is under way, or whose outcome is unknown.
    pending: Option<Rc<[TenantRow]>>,
}

impl TenantModel {
    pub fn new(rows: Vec<TenantRow>) -> Self {
        Self { committed: VecDeque::from([rows.into()]), forgotten: 0, pending: None }
    }

    pub fn current(&self) -> &[TenantRow] {
        &self.committed[self.committed.len() - 1]
    }

    pub fn pending(&self) -> Option<&[TenantRow]> {
        self.pending.as_deref()
    }

    /// The number of the current state.
    pub fn version(&self) -> usize {
        self.forgotten + self.committed.len() - 1
    }

    pub fn start_write(&mut self, after: Vec<TenantRow>) {
        self.pending = Some(after.into());
    }

    pub fn finish_write(&mut self, is_committed: bool) {
        self.committed.extend(self.pending.take().filter(|_| is_committed));
        if self.committed.len() > STATES_MAX {
            self.committed.pop_front();
            self.forgotten += 1;
        }
    }

    /// Compares a read that began at a version with the nearest of the states that it may have seen.
    pub fn judge(&self, version: usize, seen: &[TenantRow], kept_from: i64) -> Vec<LifeFinding> {
        nearest_differences(&self.states_since(version), seen, kept_from)
    }

    /// The states that the rows may have had from a version until now. Empty if some are forgotten.
    pub fn states_since(&self, version: usize) -> Vec<Rc<[TenantRow]>> {
        let Some(first) = version.checked_sub(self.forgotten) else { return Vec::new() };
        self.committed.iter().skip(first).chain(&self.pending).cloned().collect()
    }
}

pub fn nearest_differences(states: &[Rc<[TenantRow]>], seen: &[TenantRow], kept_from: i64) -> Vec<LifeFinding> {
    states.iter().map(|state| differences(state, seen, kept_from)).min_by_key(Vec::len).unwrap_or_default()
}

/// One finding for each wrong row. Readings and samples before `kept_from` may have been dropped, and do not count.
pub fn differences(expected: &[TenantRow], seen: &[TenantRow], kept_from: i64) -> Vec<LifeFinding> {
    let mut places: BTreeMap<_, [Vec<TenantRow>; 2]> = BTreeMap::new();
    for (side, rows) in [expected, seen].into_iter().enumerate() {
        for row in rows.iter().filter(|row| row.is_kept(kept_from)) {
            places.entry(row.place()).or_default()[side].push(*row);
        }
    }
    places.values().flat_map(|[expected, seen]| differences_at_place(expected, seen)).collect()
}

fn differences_at_place(expected: &[TenantRow], seen: &[TenantRow]) -> Vec<LifeFinding> {
    let (mut missing, mut findings) = (expected.to_vec(), Vec::new());
    let mut surplus = seen.to_vec();
    surplus.retain(|row| missing.iter().position(|other| other == row).map(|at| missing.remove(at)).is_none());
    // Equal rows get numbers, so that each of them is a finding of its own.
    for (number, row) in (1..).zip(surplus) {
        findings.push(match missing.pop() {
            Some(right) => (LifeAnomaly::Changed, format!("{row} in place of the value {} (#{number})", right.value)),
            None if expected.contains(&row) => (LifeAnomaly::Doubled, format!("{row} (#{number})")),
            None => (LifeAnomaly::Ghost, format!("{row} (#{number})")),
        });
    }
    findings.extend((1..).zip(missing).map(|(number, row)| (LifeAnomaly::Lost, format!("{row} (#{number})"))));
    findings
}

impl LifeTable {
    pub const ALL: [Self; 5] = [Self::Tenants, Self::Devices, Self::Readings, Self::Events, Self::Samples];

    pub fn has_time(self) -> bool {
        matches!(self, Self::Readings | Self::Events | Self::Samples)
    }
}

impl TenantRow {
    /// The row without its value: the primary key, in a table that has one.
    pub fn place(&self) -> (LifeTable, i64, i64) {
        (self.table, self.device, self.time)
    }

    pub fn is_kept(&self, kept_from: i64) -> bool {
        !matches!(self.table, LifeTable::Readings | LifeTable::Samples) || self.time >= kept_from
    }
}

impl Display for LifeTable {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(["tenants", "devices", "readings", "events", "samples"][*self as usize])
    }
}

impl Display for TenantRow {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} (device {}, time {}, value {})", self.table, self.device, self.time, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows of one device, from pairs of time and value.
    fn rows(table: LifeTable, pairs: &[(i64, i64)]) -> Vec<TenantRow> {
        pairs.iter().map(|&(time, value)| TenantRow { table, device: 1, time, value }).collect()
    }

    fn anomalies(findings: Vec<LifeFinding>) -> Vec<LifeAnomaly> {
        findings.into_iter().map(|(anomaly, _)| anomaly).collect()
    }

    #[test]
    fn each_wrong_row_is_named_by_its_kind() {
        let expected = rows(LifeTable::Events, &[(1, 0), (1, 0), (1, 0), (2, 1)]);
        let check = |seen: &[(i64, i64)]| anomalies(differences(&expected, &rows(LifeTable::Events, seen), 10));
        assert_eq!(check(&[(2, 1), (1, 0), (1, 0), (1, 0)]), []);
        assert_eq!(check(&[(1, 0), (2, 1)]), [LifeAnomaly::Lost, LifeAnomaly::Lost]);
        assert_eq!(check(&[(1, 0), (1, 0), (1, 0), (2, 1), (2, 1)]), [LifeAnomaly::Doubled]);
        assert_eq!(check(&[(1, 0), (1, 2), (1, 0), (2, 1)]), [LifeAnomaly::Changed]);
        assert_eq!(check(&[(1, 0), (1, 0), (1, 0), (2, 1), (3, 1)]), [LifeAnomaly::Ghost]);
    }

    #[test]
    fn only_readings_past_their_retention_may_be_missing() {
        let expected = rows(LifeTable::Readings, &[(9, 0), (10, 0)]);
        assert_eq!(anomalies(differences(&expected, &[], 10)), [LifeAnomaly::Lost]);
    }

    #[test]
    fn a_read_may_see_any_state_of_its_time_and_no_other() {
        let state = |value| rows(LifeTable::Devices, &[(0, value)]);
        let mut model = TenantModel::new(state(0));
        for (value, is_committed) in [(1, true), (2, false), (3, true)] {
            model.start_write(state(value));
            model.finish_write(is_committed);
        }
        model.start_write(state(4));
        let possible: Vec<_> = (0..6).filter(|value| model.judge(1, &state(*value), 0).is_empty()).collect();
        assert_eq!(possible, [1, 3, 4]);
    }

    #[test]
    fn old_states_are_forgotten() {
        let mut model = TenantModel::new(Vec::new());
        for value in 0..1000 {
            model.start_write(rows(LifeTable::Devices, &[(0, value)]));
            model.finish_write(true);
        }
        assert_eq!((model.version(), model.committed.len()), (1000, STATES_MAX));
        assert_eq!(anomalies(model.judge(1000, &[], 0)), [LifeAnomaly::Lost]);
    }
}
