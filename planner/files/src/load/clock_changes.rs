//! Local times at a change of clocks. An hour occurs twice in autumn, and only the order of the rows tells which of the
//! two a row means. SQL always takes the later one.

use std::ops::RangeInclusive;

use meridian_pgtypes::TimeZone;
use meridian_proto::time::{US_PER_DAY, US_PER_SECOND};

use super::options::{ClockChoice, LoadOptions};

/// Rows whose time is earlier than SQL's reading of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierRows {
    /// Positions among the rows of the file, from 0.
    pub rows: RangeInclusive<u64>,
    pub shift_us: i64,
}

/// Reads the local times of a column in the order of their rows. An error has its line and its reason.
pub struct ClockChanges {
    zone: TimeZone,
    choice: Option<ClockChoice>,
    /// The last time before `repeated`, and the number of successive rows that have it.
    previous: Option<(i64, usize)>,
    /// Successive rows within one repeated hour.
    repeated: Vec<LocalRow>,
    earlier: Vec<EarlierRows>,
}

#[derive(Clone, Copy)]
struct LocalRow {
    position: u64,
    line: u64,
    local_us: i64,
    shift_us: i64,
}

impl ClockChanges {
    #[must_use]
    pub fn new(options: &LoadOptions) -> Self {
        let zone = options.format.time_zone.clone();
        Self { zone, choice: options.clock_choice, previous: None, repeated: Vec::new(), earlier: Vec::new() }
    }

    pub fn push(&mut self, position: u64, line: u64, local_us: i64) -> Result<(), (u64, String)> {
        let (reading_count, shift_us) = self.count_readings(local_us);
        let row = LocalRow { position, line, local_us, shift_us };
        let is_same_night =
            self.repeated.last().is_none_or(|last| last.local_us.abs_diff(local_us) < US_PER_DAY as u64);
        if reading_count != 2 || !is_same_night {
            self.finish_hour(Some(local_us))?;
        }

        match reading_count {
            2 => self.repeated.push(row),
            0 => {
                self.apply_choice(&[row], "does not occur", "an offset for --timezone if the clock is never changed")?
            }
            _ => {
                let equal = self.previous.filter(|(time_us, _)| *time_us == local_us);
                self.previous = Some((local_us, equal.map_or(0, |(_, count)| count) + 1));
            }
        }
        Ok(())
    }

    /// The rows in ascending order.
    pub fn finish(mut self) -> Result<Vec<EarlierRows>, (u64, String)> {
        self.finish_hour(None)?;
        Ok(self.earlier)
    }

    /// How often clocks show a time, and by how much they change near it.
    fn count_readings(&self, local_us: i64) -> (usize, i64) {
        const DAY_S: i64 = US_PER_DAY / US_PER_SECOND;
        let local_s = local_us.div_euclid(US_PER_SECOND);
        let offset_s_at = |utc_s: i64| i64::from(self.zone.rules().offset_s_at(utc_s));
        let offsets_s = [offset_s_at(local_s - DAY_S), offset_s_at(local_s + DAY_S)];
        if offsets_s[0] == offsets_s[1] {
            return (1, 0);
        }
        let count = offsets_s.into_iter().filter(|offset_s| offset_s_at(local_s - offset_s) == *offset_s).count();
        (count, (offsets_s[0] - offsets_s[1]).abs() * US_PER_SECOND)
    }

    /// `next_us` is the time of the row after the repeated ones.
    fn finish_hour(&mut self, next_us: Option<i64>) -> Result<(), (u64, String)> {
        let rows = std::mem::take(&mut self.repeated);
        let Some(first) = rows.first() else { return Ok(()) };
        let previous_us = self.previous.map(|(time_us, _)| time_us);
        let is_descending = previous_us.or(next_us).is_some()
            && previous_us.is_none_or(|time_us| time_us > first.local_us)
            && next_us.is_none_or(|time_us| time_us < first.local_us);

        let Some(turn) = self.find_turn(&rows, is_descending) else {
            return self.apply_choice(&rows, "occurs twice", "rows in the order of their times");
        };
        self.add_earlier(if is_descending { &rows[turn..] } else { &rows[..turn] });
        Ok(())
    }

    /// The position at which the rows go through the hour for the second time.
    fn find_turn(&self, rows: &[LocalRow], is_descending: bool) -> Option<usize> {
        let is_turn = |at: &usize| {
            let (before, after) = (rows[at - 1].local_us, rows[*at].local_us);
            if is_descending { after > before } else { after < before }
        };
        let mut turns = (1..rows.len()).filter(is_turn);
        if let Some(turn) = turns.next() {
            return turns.next().is_none().then_some(turn);
        }

        // Hourly rows never turn back. They have one time twice as often as the time before it.
        let usual_count = self.previous.map_or(1, |(_, count)| count);
        let is_one_time = rows.iter().all(|row| row.local_us == rows[0].local_us);
        (is_one_time && rows.len() == 2 * usual_count).then_some(usual_count)
    }

    fn apply_choice(&mut self, rows: &[LocalRow], fault: &str, remedy: &str) -> Result<(), (u64, String)> {
        match self.choice {
            Some(ClockChoice::Earlier) => self.add_earlier(rows),
            Some(ClockChoice::Later) => {}
            None => {
                let flags = format!("use --clock-change earlier or later, or {remedy}");
                return Err((rows[0].line, format!("this time {fault} in {}: {flags}", self.zone.name())));
            }
        }
        Ok(())
    }

    fn add_earlier(&mut self, rows: &[LocalRow]) {
        for LocalRow { position, shift_us, .. } in rows {
            match self.earlier.last_mut() {
                Some(last) if last.rows.end() + 1 == *position && last.shift_us == *shift_us => {
                    last.rows = *last.rows.start()..=*position;
                }
                _ => self.earlier.push(EarlierRows { rows: *position..=*position, shift_us: *shift_us }),
            }
        }
    }
}

/// The shift of one row. `earlier` is in ascending order.
pub(super) fn shift_us_of(earlier: &[EarlierRows], position: u64) -> Option<i64> {
    let found = earlier.get(earlier.partition_point(|range| *range.rows.end() < position))?;
    found.rows.contains(&position).then_some(found.shift_us)
}
