//! The failure of a command: one line on stderr and an exit code.

use std::fmt;
use std::path::Path;

/// Success.
pub const EXIT_OK: u8 = 0;
/// The command was understood but could not be carried out.
pub const EXIT_FAILURE: u8 = 1;
/// The command line or the configuration is wrong. Nothing was changed.
pub const EXIT_USAGE: u8 = 2;

/// A line for the operator and an exit code for scripts.
#[derive(Debug, PartialEq, Eq)]
pub struct CommandFailure {
    code: u8,
    line: String,
    is_transient: bool,
}

impl CommandFailure {
    /// A failure outside of this process: a disk, a port, another node.
    pub fn failed(line: impl fmt::Display) -> Self {
        Self { code: EXIT_FAILURE, line: one_line(&line.to_string()), is_transient: false }
    }

    /// A failure that depends on the moment, such as a lost connection. A command that runs for long tries again.
    pub fn transient(line: impl fmt::Display) -> Self {
        Self { is_transient: true, ..Self::failed(line) }
    }

    /// The command line or the configuration is wrong.
    pub fn usage(line: impl fmt::Display) -> Self {
        Self { code: EXIT_USAGE, ..Self::failed(line) }
    }

    /// A failed access to a file or directory. A full disk, a read-only disk and missing permissions have messages of
    /// their own.
    pub fn path(what: &str, path: &Path, error: &std::io::Error) -> Self {
        let path = path.display();
        Self::failed(match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                format!("could not {what} {path}: the disk is full; free some space and start again")
            }
            std::io::ErrorKind::ReadOnlyFilesystem => {
                format!("could not {what} {path}: the disk is mounted read-only")
            }
            std::io::ErrorKind::PermissionDenied => {
                format!("could not {what} {path}: permission denied for this user")
            }
            _ => format!("could not {what} {path}: {error}"),
        })
    }

    pub fn code(&self) -> u8 {
        self.code
    }

    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

/// Removes line breaks, which messages of libraries may have. Operators read logs line by line.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_one_line() {
        assert_eq!(CommandFailure::failed("a\n  b\n").to_string(), "a b");
    }

    #[test]
    fn full_disk_has_its_own_message() {
        let error = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(
            CommandFailure::path("write to", Path::new("/data"), &error).to_string(),
            "could not write to /data: the disk is full; free some space and start again"
        );
    }
}
