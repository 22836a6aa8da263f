//! Pure functions from operations to the promises that they break, one module for each workload.

mod violations;
mod set;
mod append;
mod register;
mod bank;
mod cycles;
mod lists;
#[cfg(test)]
mod tests;

use crate::history::Operation;
pub use violations::{Anomaly, Violations};

/// Checks operations, which are in the order of their ends.
pub fn check(operations: &[Operation]) -> Violations {
    let mut violations = Violations::default();
    append::check(operations, &mut violations);
    register::check(operations, &mut violations);
    bank::check(operations, &mut violations);
    lists::check(operations, &mut violations);
    for operation in operations {
        if let Some(error) = operation.error().filter(|error| error.starts_with("XX")) {
            violations.add(Anomaly::InternalError, error.to_owned(), operation);
        }
    }
    violations
}
