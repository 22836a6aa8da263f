//! Appends form a growing set, and a read shows each of their rows once or none of them.

use super::set::{GrowOnlySet, by_end};
use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::{ClientCall, ClientOperation};

pub fn check(operations: &[ClientOperation], violations: &mut HistoryViolations) {
    let appends = operations.iter().filter_map(|operation| match operation.call {
        ClientCall::Append { id, .. } | ClientCall::ShuffleAppend { id, .. } => Some((id, operation)),
        _ => None,
    });
    let mut set = GrowOnlySet::new("append", appends.collect());
    for read in by_end(operations) {
        let (ClientCall::ReadAppends { from } | ClientCall::JoinAppends { from }) = read.call else { continue };
        let Some(shown) = read.rows() else { continue };
        set.check(read, from, shown.iter().map(|row| row[0]), violations);
        for row in shown {
            let (id, count, marks) = (row[0], row[1], row[2]);
            let Some(write) = set.write(id) else { continue };
            let (ClientCall::Append { rows, .. } | ClientCall::ShuffleAppend { rows, .. }) = write.call else {
                continue;
            };
            // Equal markers carry over when they are added, so their sum has fewer bits than terms.
            if count > i64::from(marks.count_ones()) {
                violations.add(HistoryAnomaly::Doubled, format!("append {id}"), read);
            } else if marks != (1 << rows) - 1 {
                violations.add(HistoryAnomaly::Torn, format!("append {id} with {count} of {rows} rows"), read);
            }
        }
    }
}
