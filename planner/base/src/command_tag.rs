//! The command tag, which tells a client what its statement has done. It becomes a string only on its way out.

use std::borrow::Cow;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandTag {
    /// A command, and the number of rows that it has returned or changed.
    Counted(RowCommand, u64),
    /// ROLLBACK, or the COMMIT of a failed transaction.
    Rollback,
    /// The name of any other command, such as `CREATE TABLE`.
    Named(Cow<'static, str>),
}

/// A command that returns or changes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCommand {
    Select,
    Insert,
    Update,
    Delete,
    Merge,
    Fetch,
    Move,
    Copy,
    Show,
    Explain,
    Call,
}

impl CommandTag {
    /// The number of rows that were returned or changed; 0 for a command without rows.
    #[must_use]
    pub fn row_count(&self) -> u64 {
        match self {
            Self::Counted(_, rows) => *rows,
            Self::Rollback | Self::Named(_) => 0,
        }
    }
}

impl RowCommand {
    #[must_use]
    pub fn with_count(self, rows: u64) -> CommandTag {
        CommandTag::Counted(self, rows)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Select => "SELECT",
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Merge => "MERGE",
            Self::Fetch => "FETCH",
            Self::Move => "MOVE",
            Self::Copy => "COPY",
            Self::Show => "SHOW",
            Self::Explain => "EXPLAIN",
            Self::Call => "CALL",
        }
    }
}

/// The tag as PostgreSQL sends it.
impl fmt::Display for CommandTag {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The zero was once the OID of the new row.
            Self::Counted(RowCommand::Insert, rows) => write!(output, "INSERT 0 {rows}"),
            Self::Counted(command @ (RowCommand::Show | RowCommand::Explain | RowCommand::Call), _) => {
                output.write_str(command.name())
            }
            Self::Counted(command, rows) => write!(output, "{} {rows}", command.name()),
            Self::Rollback => output.write_str("ROLLBACK"),
            Self::Named(name) => output.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_count_rows_where_postgresql_does() {
        assert_eq!(RowCommand::Select.with_count(5).to_string(), "SELECT 5");
        assert_eq!(RowCommand::Insert.with_count(1).to_string(), "INSERT 0 1");
        assert_eq!(RowCommand::Show.with_count(1).to_string(), "SHOW");
        assert_eq!(RowCommand::Explain.with_count(7).to_string(), "EXPLAIN");
    }
}
