//! `state_agg`: the periods that something has spent in each of its states. A state is a text or an integer.

use std::collections::BTreeMap;

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use prost::Message;

/// At least one period. A period lasts until the next one starts, and the last one until the last row.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StateTimeline {
    #[prost(message, repeated, tag = "1")]
    pub periods: Vec<StatePeriod>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatePeriod {
    #[prost(sfixed64, tag = "1")]
    pub start: i64,
    #[prost(sfixed64, tag = "2")]
    pub end: i64,
    #[prost(message, required, tag = "3")]
    pub state: StateValue,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct StateValue {
    #[prost(string, tag = "1")]
    pub text: String,
    /// `None` for a text.
    #[prost(sint64, optional, tag = "2")]
    pub number: Option<i64>,
}

impl StateTimeline {
    /// Appends later periods. The last state lasts until the first of them.
    pub(super) fn extend(&mut self, later: impl IntoIterator<Item = StatePeriod>) {
        for next in later {
            match self.periods.last_mut() {
                Some(last) if last.state == next.state => last.end = next.end,
                Some(last) => {
                    last.end = next.start;
                    self.periods.push(next);
                }
                None => self.periods.push(next),
            }
        }
    }

    pub(super) fn ends(&self) -> Option<(i64, i64)> {
        Some((self.periods.first()?.start, self.periods.last()?.end))
    }

    pub(super) fn has_integers(&self) -> bool {
        self.periods.first().is_some_and(|first| first.state.number.is_some())
    }

    /// Rejects reading strings as integers, and the reverse.
    pub(super) fn with_integers(self, wanted: bool) -> Result<Self> {
        if self.has_integers() == wanted {
            return Ok(self);
        }
        let (has, lacks) = if wanted { ("strings", "integers") } else { ("integers", "strings") };
        Err(function_error(INVALID_PARAMETER_VALUE, format!("the states of this state_agg are {has}, not {lacks}")))
    }

    /// The timeline of a whole bucket, which begins with the last state of the bucket before. A bucket
    /// without periods stays in that state.
    pub(super) fn interpolated(self, start: i64, end: i64, before: Option<Self>) -> Result<Self> {
        let fitting =
            |states: Self| if self.periods.is_empty() { Ok(states) } else { states.with_integers(self.has_integers()) };
        let before = before.map(fitting).transpose()?;
        let mut whole = Self::default();
        if let Some(last) = before.and_then(|mut before| before.periods.pop()) {
            let is_late = self.ends().is_none_or(|(first, _)| start < first);
            whole.extend(is_late.then_some(StatePeriod { start, end: start, ..last }));
        }
        whole.extend(self.periods);
        if let Some(last) = whole.periods.last_mut() {
            last.end = last.end.max(end);
        }
        Ok(whole)
    }

    /// Microseconds in a state between two times.
    pub(super) fn duration_in(&self, state: &StateValue, start: i64, end: i64) -> i64 {
        let periods = self.periods.iter().filter(|period| period.state == *state);
        periods
            .map(|period| period.end.min(end).saturating_sub(period.start.max(start)).max(0))
            .fold(0, i64::saturating_add)
    }

    /// Microseconds in each state.
    pub(super) fn durations(&self) -> BTreeMap<&StateValue, i64> {
        let mut durations = BTreeMap::<_, i64>::new();
        for StatePeriod { start, end, state } in &self.periods {
            let duration = durations.entry(state).or_default();
            *duration = duration.saturating_add(end.saturating_sub(*start));
        }
        durations
    }

    pub(super) fn state_at(self, time: i64) -> Option<StateValue> {
        self.periods.into_iter().take_while(|period| period.start <= time).last().map(|period| period.state)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.periods.iter().map(|period| size_of::<StatePeriod>() + period.state.text.len()).sum()
    }
}
