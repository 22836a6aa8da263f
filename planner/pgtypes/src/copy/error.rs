//! Errors in COPY data, with their position.

use crate::error::ValueError;

/// An error in COPY data. `line` counts from 1 and includes the header. It is 0 if the error does not belong to a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CopyError {
    pub sqlstate: &'static str,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    pub line: u64,
    /// The column whose value was rejected.
    pub column: Option<String>,
    /// The rejected value if there is a column, otherwise the whole line. `None` if it cannot be shown.
    pub value: Option<String>,
    /// Whether the data is binary, and so is not shown.
    pub(crate) is_binary: bool,
    /// The position within the value, as described by its type.
    pub(crate) value_context: Option<String>,
}

/// Most bytes of a value or line in an error's context, as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 100;

impl CopyError {
    pub(crate) fn at_line(error: ValueError, line: u64) -> Self {
        let ValueError { sqlstate, message, detail, hint, context } = error;
        let (column, value) = (None, None);
        Self { sqlstate, message, detail, hint, line, column, value, is_binary: false, value_context: context }
    }

    /// PostgreSQL's CONTEXT field: `COPY t, line 2, column v: "x"`.
    #[must_use]
    pub fn context(&self, table: &str) -> Option<String> {
        if self.line == 0 {
            return None;
        }
        let place = format!("COPY {table}, line {}", self.line);
        let place = match (&self.column, &self.value) {
            (Some(column), _) if self.is_binary => format!("{place}, column {column}"),
            (None, _) if self.is_binary => place,
            (Some(column), Some(value)) => format!("{place}, column {column}: \"{}\"", shown(value)),
            (Some(column), None) => format!("{place}, column {column}: null input"),
            (None, Some(line)) => format!("{place}: \"{}\"", shown(line)),
            (None, None) => place,
        };
        Some(match &self.value_context {
            Some(inner) => format!("{inner}\n{place}"),
            None => place,
        })
    }
}

fn shown(value: &str) -> String {
    if value.len() <= SHOWN_BYTES_MAX {
        return value.to_owned();
    }
    format!("{}...", &value[..value.floor_char_boundary(SHOWN_BYTES_MAX)])
}
