//! Joins and batches evaluate expressions for rows that a query excludes. A statement that fails on a value may
//! therefore run once more, with a slower plan that evaluates only the rows and branches that it needs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The facts about a statement's plans that decide on a second attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanHazards {
    /// Whether a lazy plan would give fewer rows to an expression that may fail.
    pub is_speculative: bool,
    /// The same for an overflow, or a subquery with too many rows. Ordinary plans take no care to avoid these.
    pub may_overflow: bool,
    /// Whether a failing row takes the earlier rows of its batch with it.
    pub fails_in_batches: bool,
    /// Whether a second attempt would repeat side effects or calls of routines.
    pub has_effects: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct EvaluationState {
    pub is_lazy: bool,
    /// Whether no second attempt can follow, because of a trigger or a cursor.
    pub runs_once: bool,
    /// Whether the reader of the rows may stop before the last, as a cursor does.
    pub stops_early: bool,
    pub hazards: PlanHazards,
}

/// The state of a session's current statement.
#[derive(Clone, Debug, Default)]
pub struct SharedEvaluation(Arc<Mutex<EvaluationState>>);

impl SharedEvaluation {
    #[must_use]
    pub fn get(&self) -> EvaluationState {
        *self.lock()
    }

    pub fn set(&self, state: EvaluationState) {
        *self.lock() = state;
    }

    pub fn forbid_second_attempt(&self) {
        self.lock().runs_once = true;
    }

    pub fn note(&self, more: PlanHazards) {
        let known = &mut self.lock().hazards;
        known.is_speculative |= more.is_speculative;
        known.may_overflow |= more.may_overflow;
        known.fails_in_batches |= more.fails_in_batches;
        known.has_effects |= more.has_effects;
    }

    /// Whether the statement's plans are the ordinary ones, which the plan cache holds.
    #[must_use]
    pub fn is_eager(&self) -> bool {
        let state = self.get();
        !state.is_lazy && !state.stops_early
    }

    fn lock(&self) -> MutexGuard<'_, EvaluationState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
