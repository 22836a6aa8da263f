//! The output of commands on stdout.

pub mod table;

use crate::failure::CommandFailure;

/// Prints a JSON document on stdout.
pub fn print_json(document: &serde_json::Value) -> Result<(), CommandFailure> {
    print_line(&format!("{document:#}"))
}

/// Prints a line on stdout. A closed pipe (`| head`) is no failure: the reader has seen enough.
pub fn print_line(line: &str) -> Result<(), CommandFailure> {
    use std::io::Write;
    match writeln!(std::io::stdout().lock(), "{line}") {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(CommandFailure::failed(format!("could not write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}
