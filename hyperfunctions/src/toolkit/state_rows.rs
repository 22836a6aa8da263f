//! The unsorted rows of an unfinished `state_agg`. Rows share their states, so none needs an allocation. Between nodes
//! they travel as a timeline in which each row is a period without length.

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::DATA_EXCEPTION;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, encode_varint, encoded_len_varint, message, skip_field};
use prost::{DecodeError, Message};

use super::point_bytes::{FIRST_MESSAGE_KEY, PAIR_BYTES, read_pair, write_pair};
use super::states::{StatePeriod, StateTimeline, StateValue};

/// The latest states among which that of a new row is looked for. Most things have only a few.
const SHARED_STATES_MAX: usize = 8;
/// The tag of [`StateTimeline::periods`].
const PERIODS: u32 = 1;
/// The tag of [`StatePeriod::state`].
const STATE: u32 = 3;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StateRows {
    /// The time of each row, and the position of its state.
    rows: Vec<(i64, usize)>,
    /// May have a state several times.
    states: Vec<StateValue>,
    /// Memory of the strings in `states`.
    text_bytes: usize,
    /// The last decoded row, whose string is reused.
    decoded: StatePeriod,
    /// The encoded state of that row, and its position. The next row mostly has the same one.
    decoded_state: (Vec<u8>, usize),
}

impl StateRows {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Adds a row whose state is a text, or a number with an empty text.
    pub(super) fn push(&mut self, time: i64, text: &str, number: Option<i64>) {
        let mut latest = self.states.iter().enumerate().rev().take(SHARED_STATES_MAX);
        let known = latest.find(|(_, state)| state.number == number && state.text == text).map(|(at, _)| at);
        self.rows.push((time, known.unwrap_or(self.states.len())));

        if known.is_none() {
            self.text_bytes += text.len();
            self.states.push(StateValue { text: text.to_owned(), number });
        }
    }

    pub(super) fn join(&mut self, other: Self) {
        let first = self.states.len();
        self.rows.extend(other.rows.into_iter().map(|(time, state)| (time, first + state)));
        self.states.extend(other.states);
        self.text_bytes += other.text_bytes;
    }

    pub(super) fn sort_into_timeline(&mut self) -> Result<StateTimeline> {
        // The stable sort only merges the ascending runs of chunks.
        self.rows.sort_by_key(|(time, _)| *time);

        let mut timeline = StateTimeline::default();
        let is_same = |one: usize, other: usize| one == other || self.states[one] == self.states[other];
        for run in self.rows.chunk_by(|one, next| is_same(one.1, next.1)) {
            let (start, state) = run[0];
            if timeline.periods.last().is_some_and(|last| last.end == start) {
                return Err(function_error(DATA_EXCEPTION, "state_agg has two different states at one time"));
            }
            timeline.extend([StatePeriod { start, end: run[run.len() - 1].0, state: self.states[state].clone() }]);
        }
        Ok(timeline)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let row_bytes = self.rows.capacity() * size_of::<(i64, usize)>();
        row_bytes + self.states.capacity() * size_of::<StateValue>() + self.text_bytes
    }

    /// Runs of rows with one state.
    fn runs(&self) -> impl Iterator<Item = (&StateValue, &[(i64, usize)])> {
        self.rows.chunk_by(|one, next| one.1 == next.1).map(|run| (&self.states[run[0].1], run))
    }
}

impl Message for StateRows {
    fn encode_raw(&self, bytes: &mut impl BufMut) {
        let mut head = Vec::new();
        let mut tail = Vec::new();
        for (state, run) in self.runs() {
            tail.clear();
            message::encode(STATE, state, &mut tail);
            head.clear();
            head.push(FIRST_MESSAGE_KEY);
            encode_varint((PAIR_BYTES + tail.len()) as u64, &mut head);

            for (time, _) in run {
                if *time == 0 {
                    message::encode(PERIODS, &period_at_zero(state), bytes);
                } else {
                    bytes.put_slice(&head);
                    bytes.put_slice(&write_pair(time.to_le_bytes(), time.to_le_bytes()));
                    bytes.put_slice(&tail);
                }
            }
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> std::result::Result<(), DecodeError> {
        if tag != PERIODS {
            return skip_field(wire_type, tag, bytes, context);
        }

        let (known, position) = &self.decoded_state;
        if wire_type == WireType::LengthDelimited
            && let Some((start, _, state @ [_, ..])) = read_pair(bytes.chunk())
            && state == known
        {
            self.rows.push((i64::from_le_bytes(start), *position));
            bytes.advance(1 + PAIR_BYTES + known.len());
            return Ok(());
        }

        let mut period = std::mem::take(&mut self.decoded);
        period.clear();
        message::merge(wire_type, &mut period, bytes, context)?;
        self.push(period.start, &period.state.text, period.state.number);

        let (known, position) = &mut self.decoded_state;
        known.clear();
        message::encode(STATE, &period.state, known);
        *position = self.rows[self.rows.len() - 1].1;
        self.decoded = period;
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        let mut length = 0;
        for (state, run) in self.runs() {
            let period_bytes = PAIR_BYTES + message::encoded_len(STATE, state);
            let row_bytes = 1 + encoded_len_varint(period_bytes as u64) + period_bytes;
            for (time, _) in run {
                length += if *time == 0 { message::encoded_len(PERIODS, &period_at_zero(state)) } else { row_bytes };
            }
        }
        length
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Its message has no fields for its times.
fn period_at_zero(state: &StateValue) -> StatePeriod {
    StatePeriod { start: 0, end: 0, state: state.clone() }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn rows_travel_as_periods_and_give_their_timeline() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for state_count in 1..30 {
            let mut rows = StateRows::default();
            let mut periods = Vec::new();
            for time in (0..101).map(|row| row * 37 % 101 - 50) {
                let text = "xxxxx".repeat((random.next_u32() % state_count) as usize);
                rows.push(time, &text, None);
                periods.push(StatePeriod { start: time, end: time, state: StateValue { text, number: None } });
            }

            let bytes = rows.encode_to_vec();
            assert_eq!(bytes, StateTimeline { periods: periods.clone() }.encode_to_vec());
            assert_eq!(rows.encoded_len(), bytes.len());

            periods.sort_by_key(|period| period.start);
            let mut expected = StateTimeline::default();
            expected.extend(periods);

            // Equal rows may come twice, unlike two states of one time.
            rows.join(StateRows::decode(&bytes[..]).unwrap());
            assert_eq!(rows.sort_into_timeline().unwrap(), expected);
            rows.push(i64::from(state_count), "other", None);
            assert!(rows.sort_into_timeline().is_err());
        }
    }
}
