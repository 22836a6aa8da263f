//! The progress of a statement that may be a blind write (R63), and what a session has learned from earlier ones.

use std::collections::HashMap;

use meridian_cluster::BlindBasis;

/// Most inserts that ask the oracle first after a repeated one. At worst, one in 257 is then bound twice.
const PAUSE_MAX: u32 = 256;
/// Most tables with such a pause in a session.
const TABLES_MAX: usize = 64;

#[derive(Default)]
pub(crate) enum BlindStage {
    /// The statement is an ordinary one.
    #[default]
    Off,
    /// The statement's next snapshot becomes its basis.
    Wanted {
        may_assume: bool,
    },
    Bound(BlindBasis),
}

/// The tables whose inserts had to be repeated with a snapshot, as for a sequence, a trigger or a taken key. Only the
/// binder can tell, and the next insert into such a table will most likely fare the same.
#[derive(Default)]
pub(crate) struct RepeatedInserts(HashMap<String, Pause>);

/// Counts inserts that ask the oracle first.
#[derive(Default)]
struct Pause {
    length: u32,
    remaining: u32,
}

impl RepeatedInserts {
    /// Whether the next insert into a table should be bound with the gateway's view.
    pub fn may_assume(&mut self, table: &str) -> bool {
        let Some(pause) = self.0.get_mut(table).filter(|pause| pause.remaining > 0) else { return true };
        pause.remaining -= 1;
        false
    }

    /// Doubles the table's pause.
    pub fn note_repeated(&mut self, table: &str) {
        if self.0.len() >= TABLES_MAX && !self.0.contains_key(table) {
            self.0.clear();
        }
        let pause = self.0.entry(table.to_owned()).or_default();
        pause.length = (pause.length * 2).clamp(1, PAUSE_MAX);
        pause.remaining = pause.length;
    }

    pub fn note_committed(&mut self, table: &str) {
        self.0.remove(table);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_whose_inserts_need_a_snapshot_is_tried_ever_more_rarely() {
        let mut inserts = RepeatedInserts::default();
        let mut tried = Vec::new();
        for number in 0..40 {
            if inserts.may_assume("t") {
                tried.push(number);
                inserts.note_repeated("t");
            }
        }
        assert_eq!(tried, [0, 2, 5, 10, 19, 36]);

        assert!(inserts.may_assume("other"));
        inserts.note_committed("t");
        assert!(inserts.may_assume("t"));
    }
}
