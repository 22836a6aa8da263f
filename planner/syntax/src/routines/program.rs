//! Operations on the syntax tree of PL/pgSQL. Each SQL statement within it is parsed when it first runs.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_proto::sqlstate::{ASSERT_FAILURE, QUERY_CANCELED};

use super::names::names_in;
use crate::grammar::SqlGrammar;
use crate::statement::Statement;
pub use crate::statement::{
    CursorDefinition, CursorMotion, CursorQuery, EmbeddedSql, ExceptionHandler, IntoClause, LoopKind, OnConflict,
    OpenCursor, ParsedSql, PlBlock, PlDeclaration, PlLine, PlProgram, PlQuery, PlRaise, PlStatement, PlTarget,
};

/// Name of the variable with the subject of a CASE.
pub const SUBJECT: &str = "case subject";

impl EmbeddedSql {
    pub fn statement(text: impl Into<String>) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            text: text.into(),
            grammar: SqlGrammar::active(),
            parsed: OnceLock::new(),
        }
    }

    pub fn parsed(&self, parse: &dyn Fn(&str) -> Result<Vec<Statement>, SqlError>) -> Result<&ParsedSql, SqlError> {
        if let Some(parsed) = self.parsed.get() {
            return Ok(parsed);
        }
        let parsed = ParsedSql { statements: parse(&self.text)?, names: interruptible(|| names_in(&self.text))? };
        Ok(self.parsed.get_or_init(|| parsed.into()))
    }

    pub fn expression(text: &str) -> Self {
        Self::statement(format!("SELECT {text}"))
    }
}

/// The field in `(target).marker[value][1].a`, which means the target with the value in the place of that part.
pub const ASSIGNED: &str = "meridian.assigned";

impl ExceptionHandler {
    pub fn catches(&self, sqlstate: &str) -> bool {
        self.conditions.iter().any(|condition| match condition {
            // A canceled statement and a failed assertion must be caught by name.
            None => ![QUERY_CANCELED, ASSERT_FAILURE].contains(&sqlstate),
            Some(condition) => sqlstate.starts_with(condition.strip_suffix("000").unwrap_or(condition)),
        })
    }
}

impl PlStatement {
    /// The statement's name in the context of an error.
    pub fn title(&self) -> &'static str {
        match self {
            Self::Block(_) => "statement block",
            Self::Assign { .. } => "assignment",
            Self::Choose { subject: None, otherwise: Some(_), .. } => "IF",
            Self::Choose { .. } => "CASE",
            Self::Loop { .. } => "LOOP",
            Self::Leave { continues: true, .. } => "CONTINUE",
            Self::Leave { .. } => "EXIT",
            Self::Return(_) => "RETURN",
            Self::ReturnNext(_) => "RETURN NEXT",
            Self::ReturnQuery(_) => "RETURN QUERY",
            Self::Raise(_) | Self::RaiseAgain => "RAISE",
            Self::Assert { .. } => "ASSERT",
            Self::Perform(_) => "PERFORM",
            Self::Run { source: PlQuery::Static(_), .. } => "SQL statement",
            Self::Run { .. } => "EXECUTE",
            Self::Call { .. } => "CALL",
            Self::Open(_) => "OPEN",
            Self::Fetch { targets: None, .. } => "MOVE",
            Self::Fetch { .. } => "FETCH",
            Self::Close(_) => "CLOSE",
            Self::Diagnostics(_) => "GET DIAGNOSTICS",
            Self::EndTransaction { commits: true } => "COMMIT",
            Self::EndTransaction { .. } => "ROLLBACK",
        }
    }
}
