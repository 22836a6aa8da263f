//! The resolved transactions of a gateway: every participant has logged their outcome, and none of their messages will
//! be repeated. A chunk forgets resolved transactions.

use meridian_proto::Sequence;

/// All sequences below `below`, except those in `open`. An idle transaction is listed in `open`, so that it keeps no
/// other transaction from being resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedSequences {
    pub below: Sequence,
    /// Sorted sequences that are not resolved.
    pub open: Vec<Sequence>,
}

impl ResolvedSequences {
    #[must_use]
    pub fn holds(&self, sequence: Sequence) -> bool {
        sequence < self.below && self.open.binary_search(&sequence).is_err()
    }

    /// Adds the report of another message of the same gateway. Messages may overtake one another, so a resolved
    /// sequence stays resolved. Returns true when more is resolved than before.
    pub fn join(&mut self, other: &Self) -> bool {
        let (older, newer) = if self.below <= other.below { (&*self, other) } else { (other, &*self) };
        let is_open = |sequence: &Sequence| *sequence >= older.below || older.open.binary_search(sequence).is_ok();
        let open: Vec<Sequence> = newer.open.iter().copied().filter(is_open).collect();
        let joined = Self { below: newer.below, open };
        let is_more = joined != *self;
        *self = joined;
        is_more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved_sequences(below: u64, open: &[u64]) -> ResolvedSequences {
        ResolvedSequences { below: Sequence(below), open: open.iter().copied().map(Sequence).collect() }
    }

    #[test]
    fn joining_unites_resolved_sequences() {
        let marks = [(5, vec![]), (9, vec![3, 7]), (9, vec![7]), (12, vec![3, 7, 10]), (1, vec![])];
        for (a, a_open) in &marks {
            for (b, b_open) in &marks {
                let (one, other) = (resolved_sequences(*a, a_open), resolved_sequences(*b, b_open));
                let mut joined = one.clone();
                let is_more = joined.join(&other);
                for sequence in (0..15).map(Sequence) {
                    assert_eq!(
                        joined.holds(sequence),
                        one.holds(sequence) || other.holds(sequence),
                        "{one:?} {other:?}"
                    );
                }
                assert_eq!(is_more, joined != one);
            }
        }
    }
}
