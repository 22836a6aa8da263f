//! The syntax tree of PL/pgSQL. Each SQL statement within it is parsed when it first runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_proto::sqlstate::{ASSERT_FAILURE, QUERY_CANCELED};

use super::names::names_in;
use crate::grammar::SqlGrammar;
use crate::statement::{Direction, Statement};

#[derive(Debug, Default)]
pub struct Program {
    pub on_conflict: OnConflict,
    pub block: Block,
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
pub struct Sql {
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
pub struct Block {
    pub label: Option<String>,
    pub declarations: Vec<Declaration>,
    pub body: Vec<Line>,
    pub handlers: Vec<Handler>,
}

#[derive(Debug)]
pub enum Declaration {
    Variable { name: String, type_name: String, is_constant: bool, not_null: bool, value: Option<Sql> },
    Alias { name: String, of: Target },
    Cursor { name: String, definition: Arc<CursorDefinition> },
}

/// The declaration of a bound cursor.
#[derive(Debug)]
pub struct CursorDefinition {
    pub scrolls: Option<bool>,
    /// Names and types.
    pub parameters: Vec<(String, String)>,
    pub query: Sql,
}

#[derive(Debug)]
pub struct OpenCursor {
    pub variable: Target,
    pub scrolls: Option<bool>,
    pub query: CursorQuery,
}

#[derive(Debug)]
pub enum CursorQuery {
    /// The arguments have the order of the parameters.
    Bound(Arc<CursorDefinition>, Vec<Sql>),
    Unbound(Source),
}

#[derive(Debug)]
pub enum CursorMotion {
    Fixed(Direction),
    Counted(fn(i64) -> Direction, Sql),
}

#[derive(Debug)]
pub struct Handler {
    /// SQLSTATEs and their classes; `None` for OTHERS.
    pub conditions: Vec<Option<String>>,
    pub body: Vec<Line>,
}

#[derive(Debug)]
pub struct Line {
    pub number: u64,
    pub step: Step,
}

/// The parts of a name such as `label.record.field`.
pub type Target = Vec<String>;

#[derive(Debug)]
pub enum Step {
    Block(Block),
    Assign {
        target: Target,
        index: Option<Sql>,
        /// With an index: the target's whole new value, for a target that is no array.
        whole: Option<Sql>,
        value: Sql,
    },
    /// IF and CASE. Conditions name the subject as [`SUBJECT`]. Without `otherwise`, one of them must hold.
    Choose {
        subject: Option<Sql>,
        branches: Vec<(Sql, Vec<Line>)>,
        otherwise: Option<Vec<Line>>,
    },
    Loop {
        label: Option<String>,
        over: Iteration,
        body: Vec<Line>,
    },
    /// EXIT and CONTINUE.
    Leave {
        continues: bool,
        label: Option<String>,
        condition: Option<Sql>,
    },
    Return(Option<Sql>),
    ReturnNext(Option<Sql>),
    ReturnQuery(Source),
    Raise(Raise),
    /// RAISE without arguments.
    RaiseAgain,
    Assert {
        condition: Sql,
        message: Option<Sql>,
    },
    Perform(Sql),
    Run {
        source: Source,
        into: Option<Destination>,
    },
    /// `targets` has an entry for each argument, with its name if it is a plain one.
    Call {
        call: Sql,
        targets: Vec<Option<Target>>,
    },
    Open(OpenCursor),
    /// MOVE has no targets.
    Fetch {
        variable: Target,
        motion: CursorMotion,
        targets: Option<Vec<Target>>,
    },
    Close(Target),
    Diagnostics(Vec<(Target, String)>),
    EndTransaction {
        commits: bool,
    },
}

/// Name of the variable with the subject of a CASE.
pub const SUBJECT: &str = "case subject";

#[derive(Debug)]
pub enum Iteration {
    While(Option<Sql>),
    Range { name: String, is_reverse: bool, from: Sql, to: Sql, by: Option<Sql> },
    Rows { targets: Vec<Target>, source: Source },
    Elements { targets: Vec<Target>, array: Sql },
    Cursor { record: String, open: OpenCursor },
}

#[derive(Debug)]
pub enum Source {
    Static(Sql),
    /// EXECUTE
    Dynamic {
        text: Sql,
        using: Vec<Sql>,
    },
}

/// INTO
#[derive(Debug)]
pub struct Destination {
    pub is_strict: bool,
    pub targets: Vec<Target>,
}

#[derive(Debug)]
pub struct Raise {
    pub severity: &'static str,
    /// Name or SQLSTATE of the condition.
    pub condition: Option<String>,
    /// The message, split at the places of the arguments.
    pub pieces: Vec<String>,
    pub arguments: Vec<Sql>,
    pub options: Vec<(String, Sql)>,
}

impl Sql {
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

impl Handler {
    pub fn catches(&self, sqlstate: &str) -> bool {
        self.conditions.iter().any(|condition| match condition {
            // A canceled statement and a failed assertion must be caught by name.
            None => ![QUERY_CANCELED, ASSERT_FAILURE].contains(&sqlstate),
            Some(condition) => sqlstate.starts_with(condition.strip_suffix("000").unwrap_or(condition)),
        })
    }
}

impl Step {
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
            Self::Run { source: Source::Static(_), .. } => "SQL statement",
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
