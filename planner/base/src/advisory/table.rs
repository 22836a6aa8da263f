//! The advisory locks of one access node's sessions, and the search for deadlocks among the locks of all nodes.

use std::collections::{BTreeSet, HashMap};

use meridian_proto::wire::{AdvisoryKey as Key, AdvisoryLock, AdvisoryState};

/// The kind of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvisoryLockMode {
    pub is_shared: bool,
    /// Whether the lock ends with the transaction.
    pub of_transaction: bool,
}

/// A session's request for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvisoryRequest {
    pub pid: i32,
    pub key: Key,
    pub mode: AdvisoryLockMode,
    pub requested_us: i64,
}

impl AdvisoryRequest {
    pub(super) fn listed(&self, state: AdvisoryState) -> AdvisoryLock {
        let Self { pid, key, mode, requested_us } = *self;
        AdvisoryLock { key: Some(key), pid, is_shared: mode.is_shared, state: state.into(), asked_us: requested_us }
    }

    /// The furthest state among the locks that conflict with this one. `Waiting` if none is in the way.
    pub(super) fn conflicting_state(&self, locks: &[AdvisoryLock]) -> AdvisoryState {
        let own = self.listed(AdvisoryState::Waiting);
        locks.iter().filter(|other| conflict(&own, other)).map(AdvisoryLock::state).max().unwrap_or_default()
    }
}

/// Requests by key and number. A session that has locked twice has two entries, and must unlock twice.
#[derive(Debug, Default)]
pub(super) struct AdvisoryLockTable {
    entries: HashMap<Key, Vec<AdvisoryLockEntry>>,
    numbers: u64,
    len: usize,
}

#[derive(Debug)]
pub(super) struct AdvisoryLockEntry {
    pub number: u64,
    pub request: AdvisoryRequest,
    pub state: AdvisoryState,
}

impl AdvisoryLockTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn last_number(&self) -> u64 {
        self.numbers
    }

    /// Adds a waiting request, and returns its number.
    pub(super) fn add(&mut self, request: AdvisoryRequest) -> u64 {
        (self.numbers, self.len) = (self.numbers + 1, self.len + 1);
        let entry = AdvisoryLockEntry { number: self.numbers, request, state: AdvisoryState::Waiting };
        self.entries.entry(request.key).or_default().push(entry);
        self.numbers
    }

    pub(super) fn set(&mut self, key: Key, number: u64, state: AdvisoryState) {
        if let Some(entry) = self.entries.get_mut(&key).into_iter().flatten().find(|entry| entry.number == number) {
            entry.state = state;
        }
    }

    /// Removes the first chosen entry of a key. Returns whether there was one.
    pub(super) fn remove(&mut self, key: Key, is_chosen: impl Fn(&AdvisoryLockEntry) -> bool) -> bool {
        let Some(entries) = self.entries.get_mut(&key) else { return false };
        let Some(place) = entries.iter().position(is_chosen) else { return false };
        entries.swap_remove(place);
        if entries.is_empty() {
            self.entries.remove(&key);
        }
        self.len -= 1;
        true
    }

    /// Removes all chosen requests. Returns whether there were any.
    pub(super) fn remove_all(&mut self, is_chosen: impl Fn(&AdvisoryLockEntry) -> bool) -> bool {
        self.entries.retain(|_, entries| {
            entries.retain(|entry| !is_chosen(entry));
            !entries.is_empty()
        });
        let left = self.entries.values().map(Vec::len).sum();
        std::mem::replace(&mut self.len, left) != left
    }

    pub(super) fn list(&self, key: Option<Key>) -> Vec<AdvisoryLock> {
        let listed = |entry: &AdvisoryLockEntry| entry.request.listed(entry.state);
        match key {
            Some(key) => self.entries.get(&key).into_iter().flatten().map(listed).collect(),
            None => self.entries.values().flatten().map(listed).collect(),
        }
    }
}

pub(crate) fn conflict(one: &AdvisoryLock, other: &AdvisoryLock) -> bool {
    one.key == other.key && one.pid != other.pid && !(one.is_shared && other.is_shared)
}

/// Whether `request` is the latest in a circle of waits. Each circle has one such request, so one session gives up.
pub(super) fn closes_cycle(request: &AdvisoryRequest, locks: &[AdvisoryLock]) -> bool {
    let (granted, mut waiting): (Vec<AdvisoryLock>, Vec<_>) =
        locks.iter().partition(|lock| lock.state() == AdvisoryState::Granted);
    waiting.retain(|lock| (lock.asked_us, lock.pid) < (request.requested_us, request.pid));
    let (mut reached, mut open) = (BTreeSet::new(), vec![request.listed(AdvisoryState::Waiting)]);
    while let Some(wanted) = open.pop() {
        for held in granted.iter().filter(|held| conflict(&wanted, held) && reached.insert(held.pid)) {
            open.extend(waiting.iter().filter(|lock| lock.pid == held.pid));
        }
    }
    reached.contains(&request.pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlock_aborts_only_the_latest_request() {
        let mode = AdvisoryLockMode { is_shared: false, of_transaction: false };
        let request = |pid, number, requested_us| AdvisoryRequest {
            pid,
            key: Key { number, ..Key::default() },
            mode,
            requested_us,
        };
        let held = [1, 2, 3].map(|pid| request(pid, pid.into(), 0).listed(AdvisoryState::Granted));
        let waits = [request(1, 2, 10), request(2, 3, 30), request(3, 1, 20), request(4, 1, 40)];
        let all = [&held[..], &waits.map(|wait| wait.listed(AdvisoryState::Waiting))].concat();
        assert_eq!(waits.map(|wait| closes_cycle(&wait, &all)), [false, true, false, false]);
        assert!(!closes_cycle(&waits[1], &all[1..]), "the circle is open");
    }
}
