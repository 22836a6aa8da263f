//! Joins and batches evaluate expressions for rows that a query excludes. A statement that fails on a value may
//! therefore run once more, with a slower plan that evaluates only the rows and branches that it needs.
//!
//! The writes and notices of the first attempt are undone, and the values that it drew from sequences are skipped. A
//! statement that has had any other side effect runs only once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// The facts about a statement's plans that decide on a second attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanHazards {
    /// Whether a lazy plan would give fewer rows to an expression that may fail.
    pub is_speculative: bool,
    /// The same for an overflow, or a subquery with too many rows. Ordinary plans take no care to avoid these.
    pub may_overflow: bool,
    /// Whether a failing row takes the earlier rows of its batch with it.
    pub fails_in_batches: bool,
    /// Whether a call has side effects, or runs a routine.
    pub has_effects: bool,
    /// Whether two runs at one snapshot may give different rows.
    pub may_vary: bool,
    /// Whether a volatile call is the cause of that.
    pub is_volatile: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct EvaluationState {
    pub is_lazy: bool,
    /// Whether a second attempt would be costly or impossible, because of a trigger or a cursor.
    pub is_cautious: bool,
    /// Whether the reader of the rows may stop before the last, as a cursor does.
    pub stops_early: bool,
    /// Number of rows after which the reader stops, as `SELECT INTO` does.
    pub rows_max: Option<usize>,
    /// [`SharedEvaluation::irreversible_count`] at the start of the statement.
    pub earlier_irreversible_count: u64,
    pub hazards: PlanHazards,
    /// Whether the statement is a blind write whose view may be outdated (R63). Its calls must only compute.
    pub has_assumed_view: bool,
    /// Whether the statement calls a function that may wait for another session or for a time.
    pub may_wait: bool,
}

/// The state of a session's current statement.
#[derive(Clone, Debug, Default)]
pub struct SharedEvaluation {
    state: Arc<Mutex<EvaluationState>>,
    irreversible_count: Arc<AtomicU64>,
}

impl SharedEvaluation {
    /// The state for a session that runs a function of this statement.
    #[must_use]
    pub fn nested(&self) -> Self {
        Self { state: Arc::default(), irreversible_count: Arc::clone(&self.irreversible_count) }
    }

    /// Number of the calls and statements that must not be repeated, also within the routines that statements run.
    #[must_use]
    pub fn irreversible_count(&self) -> u64 {
        self.irreversible_count.load(Ordering::Relaxed)
    }

    /// Whether a rollback would undo all that the statement has done so far.
    #[must_use]
    pub fn is_reversible(&self) -> bool {
        self.irreversible_count() == self.get().earlier_irreversible_count
    }

    pub fn note_irreversible(&self) {
        self.irreversible_count.fetch_add(1, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> EvaluationState {
        *self.lock()
    }

    pub fn set(&self, state: EvaluationState) {
        *self.lock() = state;
    }

    pub fn make_cautious(&self) {
        self.lock().is_cautious = true;
    }

    pub fn note_possible_wait(&self) {
        self.lock().may_wait = true;
    }

    pub fn note(&self, more: PlanHazards) {
        let known = &mut self.lock().hazards;
        known.is_speculative |= more.is_speculative;
        known.may_overflow |= more.may_overflow;
        known.fails_in_batches |= more.fails_in_batches;
        known.has_effects |= more.has_effects;
        known.may_vary |= more.may_vary;
        known.is_volatile |= more.is_volatile;
    }

    /// Whether the statement's plans are the ordinary ones, which the plan cache holds.
    #[must_use]
    pub fn is_eager(&self) -> bool {
        let state = self.get();
        !state.is_lazy && !state.stops_early
    }

    fn lock(&self) -> MutexGuard<'_, EvaluationState> {
        self.state.lock()
    }
}
