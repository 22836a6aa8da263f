//! The accounting of a set that only grows. An acknowledged write must be in every later read, and a failed one in
//! none. A write with an unknown outcome may appear at any time, and must then stay.

use std::collections::{BTreeMap, BTreeSet};

use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::ClientOperation;

pub struct GrowOnlySet<'a> {
    noun: &'static str,
    writes: BTreeMap<i64, &'a ClientOperation>,
    /// The time from which each id is known to be in the set.
    known_us: BTreeMap<i64, u64>,
}

/// The operations in the order of their ends.
pub fn by_end(operations: &[ClientOperation]) -> Vec<&ClientOperation> {
    let mut sorted: Vec<_> = operations.iter().collect();
    sorted.sort_by_key(|operation| operation.end_us);
    sorted
}

impl<'a> GrowOnlySet<'a> {
    pub fn new(noun: &'static str, writes: BTreeMap<i64, &'a ClientOperation>) -> Self {
        let acknowledged = writes.iter().filter(|(_, write)| write.rows().is_some());
        Self { noun, known_us: acknowledged.map(|(id, write)| (*id, write.end_us)).collect(), writes }
    }

    pub fn write(&self, id: i64) -> Option<&'a ClientOperation> {
        self.writes.get(&id).copied()
    }

    /// Checks a read of all ids from `from` on. Reads must come in the order of their ends.
    pub fn check(
        &mut self,
        read: &ClientOperation,
        from: i64,
        ids: impl Iterator<Item = i64>,
        violations: &mut HistoryViolations,
    ) {
        let noun = self.noun;
        let mut found = |anomaly, id: i64| violations.add(anomaly, format!("{noun} {id}"), read);
        let mut shown = BTreeSet::new();
        for id in ids {
            if !shown.insert(id) {
                found(HistoryAnomaly::Doubled, id);
            }
            if self.write(id).is_none_or(|write| write.has_failed() || write.start_us > read.end_us) {
                found(HistoryAnomaly::Ghost, id);
            }
            let known_us = self.known_us.entry(id).or_insert(read.end_us);
            *known_us = read.end_us.min(*known_us);
        }
        for (id, known_us) in self.known_us.range(from..) {
            if *known_us < read.start_us && !shown.contains(id) {
                found(HistoryAnomaly::Lost, *id);
            }
        }
    }
}
