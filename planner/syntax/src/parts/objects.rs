//! Statements about views, sequences, schemas, types and comments.

use std::sync::Arc;

use meridian_proto::collation::Locale;
use meridian_proto::object::{Sequence, ViewOptions};
use sqlparser::ast;

use super::roles::RoleSpec;
use super::table_changes::{OptionChange, SequenceChange, TableAction};
use super::tables::CreateTable;
use crate::name::QualifiedName;

/// ALTER VIEW, SEQUENCE, TYPE or INDEX.
#[derive(Clone, Debug)]
pub struct AlterObject {
    pub kind: SchemaObjectKind,
    pub name: QualifiedName,
    pub if_exists: bool,
    pub change: ObjectChange,
}

#[derive(Clone, Debug)]
pub enum ObjectChange {
    Rename(String),
    Own(RoleSpec),
    /// Storage parameters or the tablespace of an index, which have no effect.
    Tune,
    Sequence(SequenceChange),
    /// A change of a domain, as one of its column.
    Domain(Vec<TableAction>),
    /// Changes of a composite type's attributes, as those of columns.
    Attributes(Vec<TableAction>),
    /// SET SCHEMA
    Move(String),
    ViewOptions(Vec<OptionChange>),
    /// RENAME COLUMN of a view.
    RenameColumn {
        from: String,
        to: String,
    },
    RenameLabel {
        from: String,
        to: String,
    },
    AddLabel {
        label: String,
        if_not_exists: bool,
        /// The neighbour, and whether the new label comes after it.
        beside: Option<(String, bool)>,
    },
}

#[derive(Clone, Debug)]
pub enum CommentTarget {
    Table(QualifiedName),
    Object(SchemaObjectKind, QualifiedName),
    Column(QualifiedName, String),
    Constraint(QualifiedName, String),
    Policy(QualifiedName, String),
    Materialized(QualifiedName),
    Database(String),
}

/// CREATE VIEW, SEQUENCE or SCHEMA.
#[derive(Clone, Debug)]
pub struct CreateObject {
    pub name: QualifiedName,
    pub kind: NewObject,
    pub replaces: bool,
    pub if_not_exists: bool,
}

#[derive(Clone, Debug)]
pub enum NewObject {
    /// A view. `columns` is empty if the names are those of the query.
    View {
        query: Arc<ast::Query>,
        columns: Vec<String>,
        options: ViewOptions,
    },
    Sequence {
        sequence: Sequence,
        owner: Option<(QualifiedName, String)>,
    },
    Schema {
        owner: Option<RoleSpec>,
    },
    Enum(Vec<String>),
    /// A domain, as a table with one column.
    Domain(Box<CreateTable>),
    /// A composite type, as a table with its attributes for columns.
    Composite(Box<CreateTable>),
    Collation(CollationSource),
}

#[derive(Clone, Debug)]
pub enum CollationSource {
    Locale(Locale),
    /// FROM another collation.
    Copy(QualifiedName),
}

/// DROP VIEW, SEQUENCE, SCHEMA or INDEX.
#[derive(Clone, Debug)]
pub struct DropObjects {
    pub kind: SchemaObjectKind,
    pub names: Vec<QualifiedName>,
    pub if_exists: bool,
    pub cascade: bool,
    /// DROP INDEX CONCURRENTLY.
    pub is_concurrent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaObjectKind {
    View,
    Sequence,
    Schema,
    Index,
    Type,
    Domain,
    Collation,
    Function,
    Trigger,
}

impl SchemaObjectKind {
    /// The word for this kind of object in statements and messages.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Sequence => "sequence",
            Self::Schema => "schema",
            Self::Index => "index",
            Self::Type => "type",
            Self::Domain => "domain",
            Self::Collation => "collation",
            Self::Function => "function",
            Self::Trigger => "trigger",
        }
    }

    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::View, Self::Sequence, Self::Schema, Self::Index, Self::Type, Self::Domain, Self::Collation]
            .into_iter()
            .find(|kind| kind.word() == word)
    }
}
