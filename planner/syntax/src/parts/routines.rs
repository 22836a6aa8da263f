//! Definitions and calls of routines and triggers. A body is still a text here.

use meridian_proto::object::Trigger;
use sqlparser::ast;

use crate::grammar::SqlGrammar;
use crate::name::QualifiedName;

#[derive(Clone, Debug)]
pub struct CallStatement {
    pub name: QualifiedName,
    pub arguments: Vec<ast::FunctionArg>,
}

#[derive(Debug)]
pub enum RoutineDdl {
    CreateRoutine {
        routine: RoutineDefinition,
        replaces: bool,
    },
    AlterRoutine(RoutineName, RoutineChange),
    DropRoutines {
        names: Vec<RoutineName>,
        if_exists: bool,
        cascade: bool,
    },
    CreateTrigger(CreateTrigger),
    /// `name` is `None` for all triggers of the table.
    AlterTriggers {
        table: QualifiedName,
        name: Option<String>,
        change: TriggerChange,
    },
}

#[derive(Debug)]
pub enum RoutineChange {
    Rename(String),
    Move(String),
    Options(String),
    Comment(String),
}

#[derive(Debug)]
pub enum TriggerChange {
    Enable {
        is_on: bool,
        /// Whether ALL was written, which includes the checks and actions of foreign keys.
        is_all: bool,
    },
    Rename(String),
    Comment(String),
    Drop {
        if_exists: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutineDefinition {
    pub name: QualifiedName,
    pub is_procedure: bool,
    pub aggregate: Option<Box<AggregateOptions>>,
    pub parameters: Vec<RoutineParameter>,
    /// Name of the result's type; `None` if the parameters determine it.
    pub returns: Option<String>,
    pub returns_set: bool,
    pub language: String,
    pub body: String,
    /// Whether the body was written as BEGIN ATOMIC. The session gives its names their schemas before it is stored.
    pub has_atomic_body: bool,
    /// `STABLE` or `IMMUTABLE`; `None` for a volatile routine.
    pub stability: Option<&'static str>,
    pub is_strict: bool,
    /// Whether the routine runs with its owner's privileges.
    pub is_definer: bool,
    /// Parameters of the session that have other values during a call.
    pub settings: Vec<(String, String)>,
    /// The settings of SET FROM CURRENT. The session fills in their values before it stores the routine.
    pub settings_from_current: Vec<String>,
    /// The grammar of the body and the defaults.
    pub grammar: SqlGrammar,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutineParameter {
    pub mode: ParameterMode,
    pub name: Option<String>,
    pub type_name: String,
    pub default: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
    Variadic,
    /// A column of RETURNS TABLE.
    Table,
}

/// A routine as DROP, ALTER, GRANT and COMMENT name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutineName {
    /// `None` for ROUTINE.
    pub is_procedure: Option<bool>,
    pub is_aggregate: bool,
    pub name: QualifiedName,
    /// Types of the input parameters; `None` if the name must be unique.
    pub types: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AggregateOptions {
    /// SFUNC
    pub step: QualifiedName,
    /// STYPE
    pub state_type: String,
    /// FINALFUNC
    pub finish: Option<QualifiedName>,
    /// FINALFUNC_EXTRA
    pub finish_takes_arguments: bool,
    /// INITCOND
    pub initial: Option<String>,
}

#[derive(Clone, Debug)]
pub struct CreateTrigger {
    /// The trigger without the ids of the names below.
    pub trigger: Trigger,
    pub table: QualifiedName,
    pub function: QualifiedName,
    pub replaces: bool,
}
