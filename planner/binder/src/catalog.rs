//! The binder's questions to a catalog.

use std::sync::Arc;

use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table as TableDefinition;
use meridian_proto::collation::{BuiltInCollation, Collation};
use meridian_proto::row_security::Policy;
use meridian_proto::schema::Column;
use sqlparser::ast;

use crate::Result;
use crate::registry::{FunctionKind, FunctionOverload, OpaqueHandle};
use crate::tree::{BoundExpr, BoundTable};
use crate::types::DomainType;
use crate::types::{BoundField, ExprType};

pub trait BinderCatalog {
    /// A relation that the statement's role may read.
    fn relation(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>>;

    /// Like [`Self::relation`], whether or not the role may read it.
    fn definition(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>> {
        self.relation(name)
    }

    /// Fails if the text names a relation in a schema that the role may not use.
    fn check_relation_name(&self, _text: &str) -> Result<()> {
        Ok(())
    }

    /// For a relation that the role may not read as a whole: whether it may read each column. `None` if it may read
    /// none.
    fn readable_columns(&self, _name: &QualifiedName) -> Option<Vec<bool>> {
        None
    }

    /// The definition of a relation, if that is a hypertable.
    fn hypertable(&self, _name: &QualifiedName) -> Option<Arc<TableDefinition>> {
        None
    }

    /// The policies on a table, a chunk or the stored rows of a continuous aggregate; `None` if the role is exempt.
    fn policies(&self, table: &QualifiedName) -> Result<Option<TablePolicies<'_>>>;

    /// A type that a user has created, or the row type of a relation.
    fn user_type(&self, name: &QualifiedName) -> Option<ExprType>;

    /// A domain, and its base type.
    fn domain(&self, name: &QualifiedName) -> Option<(Arc<DomainType>, BoundField)>;

    fn domain_by_oid(&self, oid: u32) -> Option<(Arc<DomainType>, BoundField)>;

    /// A catalog without users' collations has only the built-in ones.
    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>> {
        BuiltInCollation::find(&name.name).map(|known| Arc::clone(&known.collation)).ok_or_else(|| name.not_found())
    }

    /// `None` if the database has no locale of its own.
    fn default_collation(&self) -> Option<Arc<Collation>> {
        None
    }

    /// The functions and procedures of this name that users have created.
    fn routines(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>>;

    /// The type that a kernel returns for these arguments; `None` if it rejects them.
    fn derive(&self, kernel: &str, kind: FunctionKind, arguments: &[BoundExpr]) -> Option<ExprType>;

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
    fn target(&self, name: &QualifiedName) -> Result<Arc<TableDefinition>>;

    /// The [`BoundTable::handle`] for all stored columns of a target.
    fn scan(&self, name: &QualifiedName, table: &Arc<TableDefinition>) -> Result<OpaqueHandle>;

    fn column(&self, column: &Column) -> BoundField;
}

pub enum ResolvedRelation<'a> {
    Table(BoundTable),
    View(ResolvedView<'a>),
}

/// Row-level security of one table for one role.
pub struct TablePolicies<'a> {
    pub table: Arc<TableDefinition>,
    /// The columns that conditions can name.
    pub columns: Vec<BoundField>,
    /// The role's policies; `None` if the table only inherits some.
    pub own: Option<Vec<Policy>>,
    /// The catalog of the conditions.
    pub catalog: Box<dyn BinderCatalog + 'a>,
    /// The query of the continuous aggregate that the table stores, with a catalog that checks nothing.
    pub aggregate: Option<(Arc<ast::Query>, Box<dyn BinderCatalog + 'a>)>,
}

pub struct ResolvedView<'a> {
    /// The name with its schema.
    pub name: QualifiedName,
    pub query: Arc<ast::Query>,
    /// The columns as they were at CREATE. One of type `unknown` has the type that the query gives it.
    pub columns: Vec<BoundField>,
    /// Whether the view has `security_barrier`.
    pub is_barrier: bool,
    pub check_option: CheckOption,
    /// False for a continuous aggregate, and for the query of a materialized view.
    pub is_plain: bool,
    /// The catalog of the view's query.
    pub catalog: Box<dyn BinderCatalog + 'a>,
}

/// The views whose conditions a written row must satisfy: none, this one, or also all below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    None,
    Local,
    Cascaded,
}
