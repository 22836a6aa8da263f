//! The tables and functions that a statement can name, and the binder's view of them.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::logical_expr::ScalarUDF;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::InlinableFunction;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::EnumTypes;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::collation::Collation;
use meridian_proto::object::View;
use meridian_proto::release::ClusterVersion;
use meridian_proto::row_security::Policy;
use sqlparser::ast;

use crate::functions::identifiers::ObjectLookup;
use crate::subplan::SubplanRunner;

/// Looks up tables and functions for a statement.
pub trait RelationProvider: Send + Sync {
    /// Fails with 42501 if the statement's role may not read the relation.
    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError>;

    fn cluster_version(&self) -> ClusterVersion;

    /// For each column, whether the role may read it; `None` if it may read none. No cached plan relies on this.
    fn readable_columns(&self, _name: &QualifiedName) -> Option<Vec<bool>> {
        None
    }

    /// `None` if no row of the relation is hidden from the role.
    fn policies(&self, name: &QualifiedName) -> Result<Option<AppliedPolicies>, SqlError>;

    /// The relations as the query of a view may read them.
    fn of_view(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn RelationProvider>>;

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>>;

    /// The definition of a table whose rows may change.
    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError>;

    /// The rows of a target, with the columns that the transaction has dropped.
    fn target_rows(&self, name: &QualifiedName, table: &Arc<Table>) -> Option<Arc<dyn TableProvider>>;

    /// The facts about a table or a view that exists.
    fn facts(&self, name: &QualifiedName) -> RelationMetadata;

    fn view(&self, schema: Option<&str>, name: &str) -> Result<Option<(View, Arc<ast::Query>)>, SqlError>;

    /// Fails if the text names a relation in a schema that the role may not use.
    fn check_relation_name(&self, text: &str) -> Result<(), SqlError>;

    /// Whether these are the relations of a stored view's query.
    fn is_in_view(&self) -> bool {
        false
    }

    /// A kernel that reads or changes the catalog.
    fn function(&self, name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>>;

    /// The routines of this name that users have created.
    fn user_functions(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError>;

    /// The kernel for a call of one of [`Self::user_functions`].
    fn routine(&self, call: &ResolvedCall, environment: &Arc<StatementEnvironment>)
    -> Result<Arc<ScalarUDF>, SqlError>;

    /// Checks that the statement's role may make a call of one of [`Self::user_functions`].
    fn check_routine_call(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Result<(), SqlError>;

    /// The definition of one of [`Self::user_functions`], if a plan may contain its query in the place of a call.
    fn inlinable_function(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Option<InlinableFunction>;

    /// The objects by whose names `regclass` and similar types are read and written.
    fn objects(&self) -> Arc<dyn ObjectLookup>;

    fn enums(&self) -> EnumTypes;

    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError>;

    /// `None` if the database has no locale of its own.
    fn default_collation(&self) -> Option<Arc<Collation>>;

    /// Whether a routine of this name may write, raise a notice, or call a built-in function with side effects.
    fn has_visible_effects(&self, _routine: &str) -> bool {
        false
    }

    /// `None` if the plan belongs to no session, as a cached one does.
    fn subplan_runner(&self) -> Option<Arc<dyn SubplanRunner>> {
        None
    }
}

/// Relations that are found without checks of privileges. They are no [`RelationProvider`], so no planner takes them,
/// and no call is ever compiled with them. They only tell what the names of a stored definition mean.
pub struct UncheckedRelations(pub(crate) Box<dyn RelationProvider>);

impl UncheckedRelations {
    #[must_use]
    pub fn new(relations: Box<dyn RelationProvider>) -> Self {
        Self(relations)
    }
}

#[derive(Clone, Debug, Default)]
pub struct RelationMetadata {
    pub schema: Option<String>,
    /// Positions of the primary key's columns.
    pub key: Vec<usize>,
    /// Positions of the first column of each other index.
    pub indexed: Vec<usize>,
    pub is_hypertable: bool,
}

/// The source of the binder's `TablePolicies`, whose fields these are.
pub struct AppliedPolicies {
    pub table: Arc<Table>,
    pub own: Option<Vec<Policy>>,
    pub relations: Box<dyn RelationProvider>,
    pub aggregate: Option<(Arc<ast::Query>, UncheckedRelations)>,
}
