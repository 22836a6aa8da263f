//! Transactions on lists have snapshot isolation, in agreement with real time.
//!
//! Elements are unique and never removed. So the longest read of a list gives the order of its writers, and each read
//! tells which of them it followed (Kingsbury and Alvaro, "Elle"). `T7` is the operation at place 7 of the history.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::cycles::{EventSpan, SerializationGraph};
use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::{ClientCall, ClientOperation, IntegerRows, ListStep};

/// All operations on one list.
#[derive(Default)]
struct List<'a> {
    /// By element.
    appends: BTreeMap<i64, Append>,
    reads: Vec<Read<'a>>,
}

struct Append {
    transaction: usize,
    /// The element that the transaction had appended to this list before.
    previous: Option<i64>,
    /// Whether the transaction appended nothing more to this list.
    is_last: bool,
}

struct Read<'a> {
    transaction: usize,
    elements: &'a [i64],
    /// The number of elements that came from the snapshot. The rest are the transaction's own.
    snapshot_length: usize,
}

struct Checker<'a> {
    operations: &'a [ClientOperation],
    violations: &'a mut HistoryViolations,
    lists: BTreeMap<i64, List<'a>>,
    graph: SerializationGraph,
}

pub fn check(operations: &[ClientOperation], violations: &mut HistoryViolations) {
    let mut checker = Checker { operations, violations, lists: BTreeMap::new(), graph: SerializationGraph::default() };
    for (transaction, operation) in operations.iter().enumerate() {
        if let ClientCall::Transact { steps, .. } = &operation.call {
            checker.add_steps(transaction, steps);
        }
        if let Some((snapshot, commit)) = spans(operation) {
            checker.graph.add_transaction(transaction, snapshot, commit);
        }
    }
    for (transaction, operation) in operations.iter().enumerate() {
        if let (ClientCall::ReadLists, Some(rows)) = (&operation.call, operation.rows()) {
            checker.add_whole_read(transaction, rows);
        }
    }
    let lists = std::mem::take(&mut checker.lists);
    let committed = committed(operations, &lists);
    for (key, list) in &lists {
        checker.check_loss(*key, list);
        if let Some(order) = checker.infer_order(*key, list) {
            checker.add_edges(*key, list, order, &committed);
        }
    }
    for cycle in checker.graph.into_cycles() {
        checker.violations.add(cycle.anomaly, cycle.text, &operations[cycle.witness]);
    }
}

impl<'a> Checker<'a> {
    /// Within a transaction, a list is its state in the snapshot followed by the transaction's own elements.
    fn add_steps(&mut self, transaction: usize, steps: &[ListStep]) {
        let mut rows = self.operations[transaction].rows().into_iter().flatten();
        let (mut appended, mut snapshots) = (BTreeMap::<i64, Vec<i64>>::new(), BTreeMap::new());
        for step in steps {
            let (ListStep::Append { key, .. } | ListStep::Read { key }) = *step;
            let (list, own) = (self.lists.entry(key).or_default(), appended.entry(key).or_default());
            if let ListStep::Append { element, .. } = *step {
                let previous = own.last().copied();
                if let Some(append) = previous.and_then(|previous| list.appends.get_mut(&previous)) {
                    append.is_last = false;
                }
                list.appends.insert(element, Append { transaction, previous, is_last: true });
                own.push(element);
            } else if let Some([_, elements @ ..]) = rows.next().map(Vec::as_slice) {
                let snapshot = elements.strip_suffix(own.as_slice());
                match snapshot.filter(|snapshot| *snapshots.entry(key).or_insert(*snapshot) == *snapshot) {
                    Some(snapshot) => list.reads.push(Read { transaction, elements, snapshot_length: snapshot.len() }),
                    None => {
                        let subject = format!("T{transaction} read list {key} as {elements:?} against its own steps");
                        self.report(HistoryAnomaly::Inconsistent, subject, transaction);
                    }
                }
            }
        }
    }

    /// A list without a row was read as empty.
    fn add_whole_read(&mut self, transaction: usize, rows: &'a IntegerRows) {
        let mut shown = BTreeMap::new();
        for (key, elements) in rows.iter().filter_map(|row| row.split_first()) {
            self.lists.entry(*key).or_default();
            if shown.insert(*key, elements).is_some() {
                self.report(HistoryAnomaly::Doubled, format!("list {key}"), transaction);
            }
        }
        for (key, list) in &mut self.lists {
            let elements = shown.get(key).copied().unwrap_or_default();
            list.reads.push(Read { transaction, elements, snapshot_length: elements.len() });
        }
    }

    /// The last read decides what is lost. An element that only an earlier read lacks shows as a cycle.
    fn check_loss(&mut self, key: i64, list: &List) {
        let Some(last) = list.reads.iter().max_by_key(|read| self.operations[read.transaction].start_us) else {
            return;
        };
        let shown: BTreeSet<_> = last.elements.iter().collect();
        for (element, append) in list.appends.iter().filter(|(element, _)| !shown.contains(element)) {
            let write = &self.operations[append.transaction];
            if write.rows().is_some() && write.end_us < self.operations[last.transaction].start_us {
                self.report(HistoryAnomaly::Lost, format!("element {element} of list {key}"), last.transaction);
            }
        }
    }

    /// The order of a list's elements. `None` if the reads agree on none, or show elements that cannot be there.
    fn infer_order(&mut self, key: i64, list: &List<'a>) -> Option<&'a [i64]> {
        let longest = list.reads.iter().max_by_key(|read| read.elements.len())?;
        let mut is_sound = self.check_elements(key, list, longest);
        if let Some(other) = list.reads.iter().find(|read| !longest.elements.starts_with(read.elements)) {
            let [one, another] = [other, longest].map(|read| format!("{:?} in T{}", read.elements, read.transaction));
            self.report(
                HistoryAnomaly::IncompatibleOrder,
                format!("list {key} is {one} and {another}"),
                other.transaction,
            );
            self.check_elements(key, list, other);
            is_sound = false;
        }
        is_sound.then_some(longest.elements)
    }

    fn check_elements(&mut self, key: i64, list: &List, read: &Read) -> bool {
        let (mut shown, mut is_sound) = (BTreeSet::new(), true);
        for element in read.elements {
            let anomaly = match list.appends.get(element) {
                _ if !shown.insert(*element) => HistoryAnomaly::Doubled,
                None => HistoryAnomaly::Ghost,
                Some(append) if self.operations[append.transaction].has_failed() => HistoryAnomaly::G1a,
                Some(append) if append.previous.is_some_and(|previous| !shown.contains(&previous)) => {
                    HistoryAnomaly::Torn
                }
                Some(_) => continue,
            };
            self.report(anomaly, format!("element {element} of list {key}"), read.transaction);
            is_sound = false;
        }
        is_sound
    }

    fn add_edges(&mut self, key: i64, list: &List, order: &[i64], committed: &BTreeSet<usize>) {
        let writers: Vec<usize> = order.iter().map(|element| list.appends[element].transaction).collect();
        writers.windows(2).for_each(|pair| self.graph.add_write_write(key, pair[0], pair[1]));
        // The readers of each version, by its length.
        let mut readers = vec![Vec::new(); order.len() + 1];
        for &Read { transaction, snapshot_length, .. } in &list.reads {
            if let Some(element) = order[..snapshot_length].last() {
                let append = &list.appends[element];
                if !append.is_last && append.transaction != transaction {
                    let subject =
                        format!("list {key} ends with {element} in T{transaction}, amid T{}", append.transaction);
                    self.report(HistoryAnomaly::G1b, subject, transaction);
                    continue;
                }
                self.graph.add_write_read(key, append.transaction, transaction);
            }
            readers[snapshot_length].push(transaction);
        }
        for (readers, next) in readers.iter().zip(&writers) {
            self.graph.add_read_write(key, readers, &[*next]);
        }
        // Committed elements that no read shows come after all that were shown.
        let shown: BTreeSet<_> = order.iter().collect();
        let unread = list.appends.iter().filter(|(element, _)| !shown.contains(element));
        let later: Vec<_> = unread.map(|(_, append)| append.transaction).filter(|it| committed.contains(it)).collect();
        if let Some(last) = writers.last() {
            later.iter().for_each(|writer| self.graph.add_write_write(key, *last, *writer));
        }
        self.graph.add_read_write(key, &readers[order.len()], &later);
    }

    fn report(&mut self, anomaly: HistoryAnomaly, subject: String, transaction: usize) {
        self.violations.add(anomaly, subject, &self.operations[transaction]);
    }
}

/// The writers that were acknowledged, and those with an unknown outcome of which any element was read.
fn committed(operations: &[ClientOperation], lists: &BTreeMap<i64, List>) -> BTreeSet<usize> {
    let mut writers = BTreeSet::new();
    for list in lists.values() {
        let shown: BTreeSet<_> = list.reads.iter().flat_map(|read| read.elements).collect();
        for (element, append) in &list.appends {
            let write = &operations[append.transaction];
            if write.rows().is_some() || (!write.has_failed() && shown.contains(element)) {
                writers.insert(append.transaction);
            }
        }
    }
    writers
}

/// The spans of the snapshot and of the commit, for an operation on lists that may have committed.
fn spans(operation: &ClientOperation) -> Option<(EventSpan, EventSpan)> {
    let ClientOperation { start_us, end_us, .. } = *operation;
    let (first_answer_us, commit_sent_us) = match operation.call {
        _ if operation.has_failed() => return None,
        ClientCall::Transact { first_answer_us, commit_sent_us, .. } => (first_answer_us, commit_sent_us),
        ClientCall::ReadLists => (None, None),
        _ => return None,
    };
    // A commit with an unknown outcome may happen at any later time.
    let latest_us = operation.rows().map_or(u64::MAX, |_| end_us);
    let snapshot = EventSpan { earliest_us: start_us, latest_us: first_answer_us.unwrap_or(latest_us) };
    Some((snapshot, EventSpan { earliest_us: commit_sent_us.unwrap_or(start_us), latest_us }))
}
