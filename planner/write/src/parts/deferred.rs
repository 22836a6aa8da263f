//! The foreign keys that a transaction defers, and the dangling keys that its COMMIT must check.

use std::collections::BTreeMap;

use arrow::array::ArrayRef;
use arrow::compute::concat;
use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::ConstraintTiming;

use super::after_events::DanglingKeys;
use super::unique::KeyHashSet;

/// Most keys of one constraint that wait for the commit without a lookup, some 10 MB. Of further keys, only the
/// missing ones are noted.
const POSTPONED_MAX: usize = 1 << 18;
/// Number of keys from which no further notes join one check.
const CHECKED_KEYS_MAX: usize = 1 << 16;

#[derive(Default)]
pub struct DeferredConstraints {
    pub modes: ConstraintModes,
    dangling: Vec<DanglingKeys>,
    /// Hashes of the noted keys that were not looked up, by the OID of their constraint.
    postponed: BTreeMap<u32, KeyHashSet>,
}

/// The effects of SET CONSTRAINTS, which a rollback to a savepoint undoes.
#[derive(Clone, Default)]
pub struct ConstraintModes {
    pub defers_all: Option<bool>,
    pub by_oid: BTreeMap<u32, bool>,
}

impl DeferredConstraints {
    pub fn is_empty(&self) -> bool {
        self.dangling.is_empty()
    }

    /// Notes keys for a later check. Returns false if their constraint is immediate.
    pub(crate) fn defer(&mut self, keys: &DanglingKeys) -> bool {
        let defers = self.defers(keys.constraint, keys.timing);
        if defers {
            self.dangling.push(keys.clone());
        }
        defers
    }

    /// Whether keys of a constraint can be noted without a lookup.
    pub(crate) fn may_postpone(&self, constraint: u32, timing: ConstraintTiming) -> bool {
        self.defers(constraint, timing) && self.postponed.get(&constraint).is_none_or(|keys| keys.len() < POSTPONED_MAX)
    }

    /// Returns false if the key was noted before.
    pub(crate) fn note_postponed(&mut self, constraint: u32, hash: u128) -> bool {
        self.postponed.entry(constraint).or_default().insert(hash)
    }

    /// The keys to check: all at the commit, otherwise those whose constraints are immediate now. The notes of many
    /// small statements are joined, since each check takes calls of its own.
    pub fn find_due(&self, commits: bool) -> Result<Vec<DanglingKeys>, SqlError> {
        let mut groups: Vec<(usize, Vec<&DanglingKeys>)> = Vec::new();
        for keys in self.dangling.iter().filter(|keys| commits || !self.defers(keys.constraint, keys.timing)) {
            let key_count = keys.values[0].len();
            match groups.iter_mut().find(|(count, group)| *count < CHECKED_KEYS_MAX && are_alike(group[0], keys)) {
                Some((count, group)) => {
                    *count += key_count;
                    group.push(keys);
                }
                None => groups.push((key_count, vec![keys])),
            }
        }
        groups.iter().map(|(_, group)| join_notes(group)).collect()
    }

    fn defers(&self, constraint: u32, timing: ConstraintTiming) -> bool {
        let chosen = self.modes.by_oid.get(&constraint).copied().or(self.modes.defers_all);
        timing.is_deferrable && chosen.unwrap_or(timing.is_deferred)
    }
}

/// The transaction may have changed the type of a key between two notes.
fn are_alike(one: &DanglingKeys, other: &DanglingKeys) -> bool {
    one.constraint == other.constraint
        && one.was_deleted == other.was_deleted
        && one.values.iter().zip(&other.values).all(|(one, other)| one.data_type() == other.data_type())
}

fn join_notes(notes: &[&DanglingKeys]) -> Result<DanglingKeys, SqlError> {
    let column = |part: usize| concat(&notes.iter().map(|keys| keys.values[part].as_ref()).collect::<Vec<_>>());
    let values: Vec<ArrayRef> = (0..notes[0].values.len()).map(column).collect::<Result<_, _>>()?;
    Ok(DanglingKeys { values, ..notes[0].clone() })
}
