//! The binder's questions to a catalog.

use std::sync::Arc;

use meridian_planner_syntax::name::Name;
use meridian_proto::catalog::Table as TableDefinition;
use meridian_proto::row_security::Policy;
use meridian_proto::schema::Column;
use sqlparser::ast;

use crate::Result;
use crate::registry::{Function, Handle, Kind};
use crate::tree::{Expr, Table};
use crate::types::DomainType;
use crate::types::{Field, Type};

pub trait Catalog {
    /// A relation that the statement's role may read.
    fn relation(&self, name: &Name) -> Result<Found<'_>>;

    /// Like [`Self::relation`], whether or not the role may read it.
    fn definition(&self, name: &Name) -> Result<Found<'_>> {
        self.relation(name)
    }

    /// Fails if the text names a relation in a schema that the role may not use.
    fn check_relation_name(&self, _text: &str) -> Result<()> {
        Ok(())
    }

    /// The policies on a table, a chunk or the stored rows of a continuous aggregate; `None` if the role is exempt.
    fn policies(&self, table: &Name) -> Result<Option<TablePolicies<'_>>>;

    /// A type that a user has created, or the row type of a relation.
    fn user_type(&self, name: &Name) -> Option<Type>;

    /// A domain, and its base type.
    fn domain(&self, name: &Name) -> Option<(Arc<DomainType>, Field)>;

    fn domain_by_oid(&self, oid: u32) -> Option<(Arc<DomainType>, Field)>;

    /// The functions and procedures of this name that users have created.
    fn routines(&self, name: &Name) -> Result<Vec<Arc<Function>>>;

    /// The type that a kernel returns for these arguments; `None` if it rejects them.
    fn derive(&self, kernel: &str, kind: Kind, arguments: &[Expr]) -> Option<Type>;

    /// Tells the client that a clause has no effect.
    fn note_ignored(&self, _clause: &str) -> Result<()> {
        Ok(())
    }

    /// Whether the result is cached for later statements.
    fn is_generic(&self) -> bool {
        false
    }

    /// Whether the query that is bound is the stored one of a view.
    fn is_in_view(&self) -> bool {
        false
    }
}

/// The further questions of a statement that writes or locks rows.
pub trait TargetCatalog {
    /// The definition of a table whose rows may change.
    fn target(&self, name: &Name) -> Result<Arc<TableDefinition>>;

    /// The [`Table::handle`] for all stored columns of a target.
    fn scan(&self, name: &Name, table: &Arc<TableDefinition>) -> Result<Handle>;

    fn column(&self, column: &Column) -> Field;
}

pub enum Found<'a> {
    Table(Table),
    View(View<'a>),
}

/// Row-level security of one table for one role.
pub struct TablePolicies<'a> {
    pub table: Arc<TableDefinition>,
    /// The columns that conditions can name.
    pub columns: Vec<Field>,
    /// The role's policies; `None` if the table only inherits some.
    pub own: Option<Vec<Policy>>,
    /// The catalog of the conditions.
    pub catalog: Box<dyn Catalog + 'a>,
    /// The query of the continuous aggregate that the table stores, with a catalog that checks nothing.
    pub aggregate: Option<(Arc<ast::Query>, Box<dyn Catalog + 'a>)>,
}

pub struct View<'a> {
    /// The name with its schema.
    pub name: Name,
    pub query: Arc<ast::Query>,
    /// The columns as they were at CREATE. One of type `unknown` has the type that the query gives it.
    pub columns: Vec<Field>,
    /// Whether the view has `security_barrier`.
    pub is_barrier: bool,
    pub check_option: CheckOption,
    /// False for a continuous aggregate, and for the query of a materialized view.
    pub is_plain: bool,
    /// The catalog of the view's query.
    pub catalog: Box<dyn Catalog + 'a>,
}

/// The views whose conditions a written row must satisfy: none, this one, or also all below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    None,
    Local,
    Cascaded,
}
