//! The foreign keys that a transaction defers, and the dangling keys that its COMMIT must check.

use std::collections::BTreeMap;

use super::after_events::DanglingKeys;

#[derive(Default)]
pub(crate) struct DeferredConstraints {
    pub modes: ConstraintModes,
    pub(crate) dangling: Vec<DanglingKeys>,
}

/// The effects of SET CONSTRAINTS, which a rollback to a savepoint undoes.
#[derive(Clone, Default)]
pub(crate) struct ConstraintModes {
    pub(crate) defers_all: Option<bool>,
    pub(crate) by_oid: BTreeMap<u32, bool>,
}

impl DeferredConstraints {
    pub fn is_empty(&self) -> bool {
        self.dangling.is_empty()
    }

    /// Notes keys for a later check. Returns false if their constraint is immediate.
    pub(crate) fn defer(&mut self, keys: &DanglingKeys) -> bool {
        let defers = self.defers(keys);
        self.dangling.extend(defers.then(|| keys.clone()));
        defers
    }

    pub(crate) fn defers(&self, keys: &DanglingKeys) -> bool {
        let chosen = self.modes.by_oid.get(&keys.constraint).copied().or(self.modes.defers_all);
        keys.timing.is_deferrable && chosen.unwrap_or(keys.timing.is_deferred)
    }
}
