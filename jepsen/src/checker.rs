//! Pure functions from operations to the promises that they break, one module for each workload.

mod violations;
mod set;
mod append;
mod register;
mod bank;
mod cycles;
mod lists;
mod backups;
#[cfg(test)]
mod tests;

use crate::history::{BackupOperation, ClientOperation};
pub use violations::{HistoryAnomaly, HistoryViolations};

/// The reads of the backups come last, so that the operations keep the numbers that they have in the history.
pub fn check_with_backups(operations: &[ClientOperation], backups: &[BackupOperation]) -> HistoryViolations {
    let mut violations = check(&[operations, &backups::reads(operations, backups)].concat());
    backups::check(backups, &mut violations);
    violations
}

fn check(operations: &[ClientOperation]) -> HistoryViolations {
    let mut violations = HistoryViolations::default();
    append::check(operations, &mut violations);
    register::check(operations, &mut violations);
    bank::check(operations, &mut violations);
    lists::check(operations, &mut violations);
    for operation in operations {
        if let Some(error) = operation.error().filter(|error| error.starts_with("XX")) {
            violations.add(HistoryAnomaly::InternalError, error.to_owned(), operation);
        }
    }
    violations
}
