//! Errors of statements with PostgreSQL's fields, as clients receive them.

use meridian_pgtypes::ValueError;
use meridian_pgtypes::copy::CopyError;
use meridian_proto::Rejection;
use meridian_proto::arrays::ArrayError;
use meridian_proto::catalog::Table;
use meridian_proto::compression::CompressionError;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, OUT_OF_MEMORY, SERIALIZATION_FAILURE};

/// An error response. The fields are those of PostgreSQL's "Error and Notice Message Fields".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    /// SQLSTATE, five characters.
    pub sqlstate: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// Character position in the statement, from 1.
    pub position: Option<u32>,
    /// The token at fault. It becomes the position where the statement's text is known.
    pub place: Option<Box<SourceLocation>>,
    /// PostgreSQL's CONTEXT, e.g. `COPY t, line 3, column v: "x"`.
    pub context: Option<String>,
    /// Table, column and constraint of a violated constraint.
    pub about: Option<Box<ErrorObjectNames>>,
    /// The cause of a 40001 that the engine itself has raised. A routine can raise the code, but cannot set this.
    pub conflict: Option<ConflictKind>,
}

/// A concurrent change that another attempt of the statement may not meet (R20).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictKind {
    /// Rows have changed since the snapshot. The next attempt keeps the locks on the other rows.
    ChangedRows,
    /// Any other cause, such as a schema change or a failover. A schema change may be waiting for the attempt's locks.
    Other,
}

/// The start of a token, as the tokenizer counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLocation {
    pub line: u32,
    pub column: u32,
    /// Whether the token before this one is meant, such as an operator, which has no place in the parser's tree.
    pub is_before: bool,
}

/// Names that PostgreSQL's protocol sends as separate fields, and drivers offer as such.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorObjectNames {
    pub schema: String,
    /// Empty for the constraint of a domain.
    pub table: String,
    pub column: Option<String>,
    pub constraint: Option<String>,
    /// The function of PostgreSQL that raises this error, where drivers know the error by that name.
    pub routine: Option<&'static str>,
}

impl SqlError {
    #[must_use]
    pub fn new(sqlstate: &str, message: impl Into<String>) -> Self {
        Self {
            sqlstate: sqlstate.to_owned(),
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            place: None,
            context: None,
            about: None,
            conflict: None,
        }
    }

    /// Error 40001 for a concurrent change. READ COMMITTED runs the statement again.
    #[must_use]
    pub fn conflict(message: impl Into<String>) -> Self {
        Self { conflict: Some(ConflictKind::Other), ..Self::new(SERIALIZATION_FAILURE, message) }
    }

    /// The conflict for rows that have changed since the statement read them.
    #[must_use]
    pub fn changed_rows() -> Self {
        let message = "could not serialize access due to concurrent update";
        Self { conflict: Some(ConflictKind::ChangedRows), ..Self::new(SERIALIZATION_FAILURE, message) }
    }

    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.conflict.is_some()
    }

    /// Adds the table, and the constraint if it has a name.
    #[must_use]
    pub fn about(mut self, table: &Table, constraint: Option<&str>) -> Self {
        let constraint = constraint.map(str::to_owned);
        let (schema, name) = (table.namespace.clone(), table.name.clone());
        self.about =
            Some(Box::new(ErrorObjectNames { schema, table: name, constraint, ..ErrorObjectNames::default() }));
        self
    }

    #[must_use]
    pub fn about_column(mut self, table: &Table, column: &str) -> Self {
        self = self.about(table, None);
        if let Some(about) = &mut self.about {
            about.column = Some(column.to_owned());
        }
        self
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    #[must_use]
    pub fn with_context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }

    #[must_use]
    pub fn with_routine(mut self, routine: &'static str) -> Self {
        self.about.get_or_insert_default().routine = Some(routine);
        self
    }

    #[must_use]
    pub fn with_position(mut self, position: usize) -> Self {
        self.position = u32::try_from(position).ok();
        self
    }

    /// Adds a place, unless the error has a nearer one.
    #[must_use]
    pub fn at(mut self, place: Option<SourceLocation>) -> Self {
        self.place = self.place.or_else(|| place.map(Box::new));
        self
    }

    /// For an error in another text than the statement's, such as a view's.
    #[must_use]
    pub fn without_place(mut self) -> Self {
        self.place = None;
        self
    }

    /// Error 0A000 for features of PostgreSQL that we do not support.
    #[must_use]
    pub fn unsupported(what: impl Into<String>) -> Self {
        Self::new(FEATURE_NOT_SUPPORTED, what)
    }
}

impl std::fmt::Display for SqlError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.message, self.sqlstate)
    }
}

impl std::error::Error for SqlError {}

const DISK_FULL_HINT: &str =
    "Free some space on that node's disk, or drop tables there; writes are taken again by themselves.";

impl From<Rejection> for SqlError {
    fn from(rejection: Rejection) -> Self {
        let mut error = Self::new(rejection.sqlstate(), rejection.to_string());
        // Nodes run no routines for one another, so this code is always the engine's own.
        if rejection.sqlstate() == SERIALIZATION_FAILURE {
            error.conflict = Some(ConflictKind::Other);
        }
        error.hint = hint_of(rejection);
        error
    }
}

impl SqlError {
    /// An error in the data of a COPY into `table`.
    #[must_use]
    pub fn of_copy(error: CopyError, table: &str) -> Self {
        let context = error.context(table);
        Self { detail: error.detail, hint: error.hint, context, ..Self::new(error.sqlstate, error.message) }
    }
}

impl From<ValueError> for SqlError {
    fn from(error: ValueError) -> Self {
        let mut rejected = Self::new(error.sqlstate, error.message);
        rejected.detail = error.detail;
        rejected.hint = error.hint;
        rejected.context = error.context;
        rejected
    }
}

impl From<ArrayError> for SqlError {
    fn from(error: ArrayError) -> Self {
        Self::new(error.sqlstate, error.message)
    }
}

impl From<CompressionError> for SqlError {
    fn from(error: CompressionError) -> Self {
        let mut sql = Self::new(error.sqlstate, error.message);
        sql.detail = error.detail.map(str::to_owned);
        sql.hint = error.hint.map(str::to_owned);
        sql
    }
}

/// Advice for the client or the operator.
fn hint_of(rejection: Rejection) -> Option<String> {
    let hint = match rejection {
        Rejection::Catalog { hint, .. } => return hint,
        // Several limits give this rejection, so its message names the setting.
        Rejection::Memory(_) => "Send it again later, or less at a time.",
        Rejection::Overloaded(_) => "Use fewer connections at once, and send it again later.",
        Rejection::DiskFull(_) => DISK_FULL_HINT,
        Rejection::Snapshot { .. } => {
            "Deleted rows are kept for \"data.history\". restore_table() gets an older state from a backup."
        }
        Rejection::Statement { sqlstate, .. } if sqlstate == OUT_OF_MEMORY => {
            "Ask for fewer rows or groups at once, or raise \"data.scan_memory\"."
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_errors_have_hints() {
        let full = |rejection: Rejection| SqlError::from(rejection);
        for (rejection, sqlstate, key) in [
            (Rejection::Memory("x".to_owned()), "53200", "less at a time"),
            (Rejection::Overloaded("x".to_owned()), "53300", "connections"),
            (Rejection::DiskFull("x".to_owned()), "53100", "space"),
            (
                Rejection::Statement { sqlstate: "53200".to_owned(), message: "x".to_owned() },
                "53200",
                "data.scan_memory",
            ),
        ] {
            let error = full(rejection);
            assert_eq!(error.sqlstate, sqlstate);
            assert!(error.hint.as_ref().is_some_and(|hint| hint.contains(key)), "{error:?}");
        }
        assert_eq!(full(Rejection::Conflict("x".to_owned())).hint, None);
        let hinted =
            Rejection::Catalog { sqlstate: "42P16".to_owned(), message: "x".to_owned(), hint: Some("y".to_owned()) };
        assert_eq!(full(hinted).hint.as_deref(), Some("y"));
    }
}
