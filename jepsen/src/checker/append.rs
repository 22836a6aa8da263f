//! Appends form a growing set, and a read shows each of their rows once or none of them.

use super::set::{Set, by_end};
use super::violations::{Anomaly, Violations};
use crate::history::{Call, Operation};

pub fn check(operations: &[Operation], violations: &mut Violations) {
    let appends = operations.iter().filter_map(|operation| match operation.call {
        Call::Append { id, .. } => Some((id, operation)),
        _ => None,
    });
    let mut set = Set::new("append", appends.collect());
    for read in by_end(operations) {
        let (&Call::ReadAppends { from }, Some(shown)) = (&read.call, read.rows()) else { continue };
        set.check(read, from, shown.iter().map(|row| row[0]), violations);
        for row in shown {
            let (id, count, marks) = (row[0], row[1], row[2]);
            let Some(&Call::Append { rows, .. }) = set.write(id).map(|write| &write.call) else { continue };
            // Equal markers carry over when they are added, so their sum has fewer bits than terms.
            if count > i64::from(marks.count_ones()) {
                violations.add(Anomaly::Doubled, format!("append {id}"), read);
            } else if marks != (1 << rows) - 1 {
                violations.add(Anomaly::Torn, format!("append {id} with {count} of {rows} rows"), read);
            }
        }
    }
}
