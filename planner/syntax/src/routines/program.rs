//! The syntax tree of PL/pgSQL. Each SQL statement within it is parsed when it first runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_proto::sqlstate::{ASSERT_FAILURE, QUERY_CANCELED};

use super::names::names_in;
use crate::grammar::SqlGrammar;
use crate::statement::{CursorDirection, Statement};

#[derive(Debug, Default)]
pub struct PlProgram {
    pub on_conflict: OnConflict,
    pub block: PlBlock,
    /// Whether a FETCH or MOVE may go back. Cursors then keep their rows, unless they are declared NO SCROLL.
    pub moves_backward: bool,
}

/// The meaning of a name that is both a variable and a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnConflict {
    #[default]
    Error,
    Variable,
    Column,
}

/// A statement of SQL. An expression is the SELECT that computes it.
#[derive(Debug)]
pub struct EmbeddedSql {
    /// Key of the statement in caches.
    pub id: u64,
    pub text: String,
    /// The grammar that was active when the statement was made.
    pub grammar: SqlGrammar,
    parsed: OnceLock<Box<ParsedSql>>,
}

#[derive(Debug)]
pub struct ParsedSql {
    /// Only the text of an EXECUTE can have several.
    pub statements: Vec<Statement>,
    /// The dotted names, each of which may begin with a variable.
    pub names: Vec<Vec<String>>,
}

#[derive(Debug, Default)]
pub struct PlBlock {
    pub label: Option<String>,
    pub declarations: Vec<PlDeclaration>,
    pub body: Vec<PlLine>,
    pub handlers: Vec<ExceptionHandler>,
}

#[derive(Debug)]
pub enum PlDeclaration {
    Variable { name: String, type_name: String, is_constant: bool, not_null: bool, value: Option<EmbeddedSql> },
    Alias { name: String, of: PlTarget },
    Cursor { name: String, definition: Arc<CursorDefinition> },
}

/// The declaration of a bound cursor.
#[derive(Debug)]
pub struct CursorDefinition {
    pub scrolls: Option<bool>,
    /// Names and types.
    pub parameters: Vec<(String, String)>,
    pub query: EmbeddedSql,
}

#[derive(Debug)]
pub struct OpenCursor {
    pub variable: PlTarget,
    pub scrolls: Option<bool>,
    pub query: CursorQuery,
}

#[derive(Debug)]
pub enum CursorQuery {
    /// The arguments have the order of the parameters.
    Bound(Arc<CursorDefinition>, Vec<EmbeddedSql>),
    Unbound(PlQuery),
}

#[derive(Debug)]
pub enum CursorMotion {
    Fixed(CursorDirection),
    Counted(fn(i64) -> CursorDirection, EmbeddedSql),
}

#[derive(Debug)]
pub struct ExceptionHandler {
    /// SQLSTATEs and their classes; `None` for OTHERS.
    pub conditions: Vec<Option<String>>,
    pub body: Vec<PlLine>,
}

#[derive(Debug)]
pub struct PlLine {
    pub number: u64,
    pub step: PlStatement,
}

/// The parts of a name such as `label.record.field`.
pub type PlTarget = Vec<String>;

#[derive(Debug)]
pub enum PlStatement {
    Block(PlBlock),
    Assign {
        target: PlTarget,
        index: Option<EmbeddedSql>,
        /// With an index: the target's whole new value, for a target that is no array.
        whole: Option<EmbeddedSql>,
        value: EmbeddedSql,
    },
    /// IF and CASE. Conditions name the subject as [`SUBJECT`]. Without `otherwise`, one of them must hold.
    Choose {
        subject: Option<EmbeddedSql>,
        branches: Vec<(EmbeddedSql, Vec<PlLine>)>,
        otherwise: Option<Vec<PlLine>>,
    },
    Loop {
        label: Option<String>,
        over: LoopKind,
        body: Vec<PlLine>,
    },
    /// EXIT and CONTINUE.
    Leave {
        continues: bool,
        label: Option<String>,
        condition: Option<EmbeddedSql>,
    },
    Return(Option<EmbeddedSql>),
    ReturnNext(Option<EmbeddedSql>),
    ReturnQuery(PlQuery),
    Raise(PlRaise),
    /// RAISE without arguments.
    RaiseAgain,
    Assert {
        condition: EmbeddedSql,
        message: Option<EmbeddedSql>,
    },
    Perform(EmbeddedSql),
    Run {
        source: PlQuery,
        into: Option<IntoClause>,
    },
    /// `targets` has an entry for each argument, with its name if it is a plain one.
    Call {
        call: EmbeddedSql,
        targets: Vec<Option<PlTarget>>,
    },
    Open(OpenCursor),
    /// MOVE has no targets.
    Fetch {
        variable: PlTarget,
        motion: CursorMotion,
        targets: Option<Vec<PlTarget>>,
    },
    Close(PlTarget),
    Diagnostics(Vec<(PlTarget, String)>),
    EndTransaction {
        commits: bool,
    },
}

/// Name of the variable with the subject of a CASE.
pub const SUBJECT: &str = "case subject";

#[derive(Debug)]
pub enum LoopKind {
    While(Option<EmbeddedSql>),
    Range { name: String, is_reverse: bool, from: EmbeddedSql, to: EmbeddedSql, by: Option<EmbeddedSql> },
    Rows { targets: Vec<PlTarget>, source: PlQuery },
    Elements { targets: Vec<PlTarget>, array: EmbeddedSql },
    Cursor { record: String, open: OpenCursor },
}

#[derive(Debug)]
pub enum PlQuery {
    Static(EmbeddedSql),
    /// EXECUTE
    Dynamic {
        text: EmbeddedSql,
        using: Vec<EmbeddedSql>,
    },
}

/// INTO
#[derive(Debug)]
pub struct IntoClause {
    pub is_strict: bool,
    pub targets: Vec<PlTarget>,
}

#[derive(Debug)]
pub struct PlRaise {
    pub severity: &'static str,
    /// Name or SQLSTATE of the condition.
    pub condition: Option<String>,
    /// The message, split at the places of the arguments.
    pub message_parts: Vec<String>,
    pub arguments: Vec<EmbeddedSql>,
    pub options: Vec<(String, EmbeddedSql)>,
}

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
