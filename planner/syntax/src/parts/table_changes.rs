//! The actions of ALTER TABLE, some of which also apply to views and sequences.

use meridian_proto::SqlType;
use meridian_proto::constraint::ConstraintTiming;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::row_security::PolicyCommand;
use sqlparser::ast::{self, SequenceOptions};

use super::constraints::WrittenConstraint;
use super::roles::RoleSpec;
use super::tables::NewColumn;
use crate::name::QualifiedName;

#[derive(Clone, Debug)]
pub struct TableChange {
    pub table: QualifiedName,
    pub if_exists: bool,
    pub actions: Vec<TableAction>,
    /// Command tag that the client gets when the change is done.
    pub tag: &'static str,
}

#[derive(Clone, Debug)]
pub enum TableAction {
    AddColumn(Box<NewColumn>),
    DropColumn {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    RenameColumn {
        from: String,
        to: String,
    },
    RenameTable {
        to: String,
        /// The schema before the new name. PostgreSQL allows none; here it may be the table's own.
        schema: Option<String>,
    },
    RenameConstraint {
        from: String,
        to: String,
    },
    SetNotNull {
        column: String,
        not_null: bool,
    },
    SetDefault {
        column: String,
        default: Option<Box<ast::Expr>>,
    },
    SetType(NewType),
    EnableRowSecurity(bool),
    ForceRowSecurity(bool),
    Policy {
        name: String,
        change: PolicyChange,
    },
    /// SET or RESET of options that only views have.
    ViewOptions(Vec<OptionChange>),
    /// SET or RESET of `min_in_sync_replicas`.
    SetInSyncMin(u16),
    /// Statistics, storage or options of a column, which have no effect.
    TuneColumn {
        column: String,
    },
    SetSchema {
        to: String,
    },
    /// ADD GENERATED ... AS IDENTITY
    AddIdentity {
        column: String,
        is_always: bool,
        sequence: SequenceChange,
    },
    AlterIdentity {
        column: String,
        change: IdentityChange,
    },
    /// DROP EXPRESSION, after which a generated column is an ordinary one.
    DropExpression {
        column: String,
        if_exists: bool,
    },
    AddConstraint(WrittenConstraint),
    /// ALTER CONSTRAINT of a foreign key.
    SetTiming {
        name: String,
        timing: ConstraintTiming,
    },
    /// ADD PRIMARY KEY or UNIQUE with USING INDEX. Without a name, the constraint takes that of the index.
    AdoptIndex {
        name: Option<String>,
        index: String,
        is_primary: bool,
    },
    /// Every constraint is valid, so this only checks the name.
    ValidateConstraint {
        name: String,
    },
    DropConstraint {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    Own {
        owner: RoleSpec,
    },
    /// With `if_not_exists`, an existing index of that name is kept.
    AddIndex {
        index: WrittenConstraint,
        if_not_exists: bool,
        is_concurrent: bool,
    },
}

#[derive(Clone, Debug)]
pub enum PolicyChange {
    Create { command: PolicyCommand, is_permissive: bool, clauses: PolicyClauses },
    Alter(PolicyClauses),
    Rename(String),
    Drop { if_exists: bool },
}

#[derive(Clone, Debug)]
pub struct PolicyClauses {
    pub roles: Option<Vec<RoleSpec>>,
    pub using: Option<Box<ast::Expr>>,
    pub check: Option<Box<ast::Expr>>,
}

#[derive(Clone, Debug)]
pub enum IdentityChange {
    Drop {
        if_exists: bool,
    },
    SetAlways(bool),
    /// RESTART, and SET of the sequence's options.
    Options(SequenceChange),
}

#[derive(Clone, Debug)]
pub struct NewType {
    pub column: String,
    pub sql_type: SqlType,
    pub modifier: Option<TypeModifier>,
    pub user_type: Option<QualifiedName>,
    pub collation: Option<QualifiedName>,
    pub using: Option<Box<ast::Expr>>,
}

/// The options of a sequence, as written.
#[derive(Clone, Debug, Default)]
pub struct SequenceChange {
    pub(crate) sql_type: Option<SqlType>,
    pub(crate) options: Vec<SequenceOptions>,
    /// OWNED BY a table's column, or by NONE.
    pub owner: Option<Option<(QualifiedName, String)>>,
    /// RESTART, with or without a value.
    pub restart: Option<Option<i64>>,
    /// SEQUENCE NAME of an identity column.
    pub name: Option<String>,
}

/// One option of a view in SET or RESET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionChange {
    pub name: String,
    /// The checked value; `None` for RESET.
    pub value: Option<String>,
}
