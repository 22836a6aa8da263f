//! Joins and batches evaluate expressions for rows that a query excludes. A statement that fails on a value may
//! therefore run once more, with a slower plan that evaluates only the rows and branches that it needs.
//!
//! The side effects of the first attempt are undone. A statement that has had any other runs only once.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_proto::object::SequenceRange;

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
    /// [`EffectLog::irreversible_count`] at the start of the statement.
    pub earlier_irreversible_count: u64,
    pub hazards: PlanHazards,
}

/// The side effects of a client's statement, and of the code that it runs, which no rollback undoes.
#[derive(Clone, Debug, Default)]
pub struct EffectLog {
    /// Number of the calls and statements that must not be repeated.
    pub irreversible_count: u64,
    /// The last consecutive values of each sequence.
    pub drawn: Vec<DrawnValues>,
}

#[derive(Clone, Copy, Debug)]
pub struct DrawnValues {
    pub sequence: u32,
    pub range: SequenceRange,
    /// The result of `currval` before the first value.
    pub previous: Option<i64>,
    /// The number of times that the access node had discarded its reserved values.
    pub discard_count: u64,
}

/// The state of a session's current statement.
#[derive(Clone, Debug, Default)]
pub struct SharedEvaluation {
    state: Arc<Mutex<EvaluationState>>,
    effects: Arc<Mutex<EffectLog>>,
}

impl SharedEvaluation {
    /// The state for a session that runs a function of this statement.
    #[must_use]
    pub fn nested(&self) -> Self {
        Self { state: Arc::default(), effects: Arc::clone(&self.effects) }
    }

    pub fn effects(&self) -> MutexGuard<'_, EffectLog> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note_irreversible(&self) {
        self.effects().irreversible_count += 1;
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EffectLog {
    pub(crate) fn note_drawn(&mut self, values: DrawnValues) {
        match self.drawn.iter_mut().find(|known| known.sequence == values.sequence) {
            Some(known) if known.end() == Some(values.range.first) && known.discard_count == values.discard_count => {
                known.range.count += values.range.count;
            }
            Some(known) => *known = values,
            None => self.drawn.push(values),
        }
    }

    /// Forgets the values that were drawn since the log was `earlier`, and returns them.
    pub fn take_drawn_since(&mut self, earlier: &Self) -> Vec<DrawnValues> {
        let is_new = |values: &DrawnValues| {
            let is_start = |old: &&DrawnValues| {
                (old.sequence, old.range.first, old.discard_count)
                    == (values.sequence, values.range.first, values.discard_count)
            };
            let Some(old) = earlier.drawn.iter().find(is_start) else { return Some(*values) };
            let (first, count) =
                (old.end()?, values.range.count.checked_sub(old.range.count).filter(|count| *count > 0)?);
            let range = SequenceRange { first, count, ..values.range };
            Some(DrawnValues { range, previous: Some(first - range.increment), ..*values })
        };
        std::mem::replace(&mut self.drawn, earlier.drawn.clone()).iter().filter_map(is_new).collect()
    }
}

impl DrawnValues {
    /// The value after the last one.
    pub(crate) fn end(&self) -> Option<i64> {
        self.range.first.checked_add(self.range.increment.checked_mul(i64::try_from(self.range.count).ok()?)?)
    }
}
