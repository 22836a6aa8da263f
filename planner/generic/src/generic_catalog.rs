//! A statement's catalog while it plans for the cache. It records each lookup, and gives the plan scans and calls that
//! know nothing of the statement.

use std::fmt;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::logical_expr::ScalarUDF;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::InlinableFunction;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::{DomainTypes, EnumTypes};
use meridian_planner_catalog::collations::built_in_collation;
use meridian_planner_catalog::routines::lookup::DISTRIBUTED_EXEC;
use meridian_planner_catalog::statement_catalog::{StatementCatalog, has_hidden};
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::functions::late_call::late_call;
use meridian_planner_logical::functions::session::find_reading;
use meridian_planner_logical::relations::{AppliedPolicies, RelationMetadata, RelationProvider};
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::collation::Collation;
use meridian_proto::object::View;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use meridian_proto::types::RecordType;
use parking_lot::{Mutex, MutexGuard};
use sqlparser::ast;

use crate::generic_rows::generic_transition_table;
use crate::generic_scan::GenericTable;
use crate::lookups::{CatalogLookups, LookupScope, Question, enter};

#[derive(Clone)]
pub struct GenericCatalog {
    catalog: Arc<StatementCatalog>,
    /// The steps from the statement's own catalog to this one.
    scopes: Vec<LookupScope>,
    findings: Arc<Mutex<CatalogFindings>>,
}

/// Everything that a plan has taken from a [`GenericCatalog`].
#[derive(Default)]
pub struct CatalogFindings {
    pub lookups: CatalogLookups,
    /// The kernels of the plan's late calls, by number.
    pub(crate) kernels: Vec<LateKernel>,
    /// The reason for which the plan serves no other statement. The binder may pass over a failed lookup.
    pub refusal: Option<String>,
}

/// The way in which a statement finds its own kernel for a late call.
pub(crate) enum LateKernel {
    Routine { scopes: Vec<LookupScope>, call: ResolvedCall },
    Session(String),
}

impl LateKernel {
    pub(crate) fn find(
        &self,
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<Arc<ScalarUDF>, SqlError> {
        let lost = || SqlError::new(INTERNAL_ERROR, "a cached plan has lost a function");
        match self {
            Self::Routine { scopes, call } if scopes.is_empty() => catalog.routine(call, environment),
            Self::Routine { scopes, call } => enter(catalog, scopes).ok_or_else(lost)?.routine(call, environment),
            Self::Session(name) => find_reading(name, environment).ok_or_else(lost),
        }
    }
}

impl GenericCatalog {
    pub fn new(catalog: &StatementCatalog) -> Self {
        Self { catalog: Arc::new(catalog.untracked()), scopes: Vec::new(), findings: Arc::default() }
    }

    pub fn finish(self) -> CatalogFindings {
        let mut findings = std::mem::take(&mut *self.findings());
        findings.lookups.named = self.catalog.named.ids();
        findings
    }

    fn within(&self, scope: LookupScope) -> Option<Box<dyn RelationProvider>> {
        let catalog = Arc::new(scope.enter(&self.catalog)?);
        let scopes = self.scopes.iter().cloned().chain([scope]).collect();
        Some(Box::new(Self { catalog, scopes, findings: Arc::clone(&self.findings) }))
    }

    fn record(&self, question: Question) {
        self.findings().lookups.record(&self.catalog, &self.scopes, question);
    }

    fn refuse(&self, reason: String) -> SqlError {
        SqlError::unsupported(self.findings().refusal.get_or_insert(reason).clone())
    }

    fn find_table(&self, name: &QualifiedName) -> Option<Arc<dyn TableProvider>> {
        self.record(Question::Relation(name.clone()));
        if let Some(table) = self.catalog.transition_table(name.schema.as_deref(), &name.name) {
            return Some(generic_transition_table(table));
        }

        match self.catalog.resolve(name) {
            Some(table) if self.catalog.is_populated(table.id) && !has_hidden(&table) => {
                Some(Arc::new(GenericTable::new(table)))
            }
            _ => {
                if self.catalog.find(name.schema.as_deref(), &name.name).is_some() {
                    self.refuse(format!("the rows of \"{}\" are chosen while the statement is planned", name.name));
                }
                None
            }
        }
    }

    /// The stand-in for `kernel`, which each statement finds again by `source`.
    fn call_late(&self, kernel: &ScalarUDF, source: LateKernel) -> Result<Arc<ScalarUDF>, SqlError> {
        let kernels = &mut self.findings().kernels;
        // Equal calls get different numbers, so that the optimizer leaves each in its condition, where it can prune.
        let stand_in = late_call(kernels.len(), kernel)?;
        kernels.push(source);
        Ok(stand_in)
    }

    fn findings(&self) -> MutexGuard<'_, CatalogFindings> {
        self.findings.lock()
    }

    fn types(&self) -> Arc<dyn ObjectLookup> {
        self.record(Question::Types);
        RelationProvider::objects(self.catalog.as_ref())
    }
}

impl RelationProvider for GenericCatalog {
    fn cluster_version(&self) -> ClusterVersion {
        self.catalog.cluster_version()
    }

    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        self.record(Question::MayRead(qualified(schema, name)));
        self.catalog.may_read(schema, name)
    }

    fn check_relation_name(&self, text: &str) -> Result<(), SqlError> {
        self.record(Question::MayName(text.to_owned()));
        self.catalog.check_relation_name(text)
    }

    fn policies(&self, name: &QualifiedName) -> Result<Option<AppliedPolicies>, SqlError> {
        self.record(Question::Policies(name.clone()));
        let Some(applied) = self.catalog.policies(name)? else { return Ok(None) };

        // The query of an aggregate is bound by relations without checks, which record nothing.
        self.findings().lookups.is_incomplete |= applied.aggregate.is_some();
        let lost = || SqlError::new(INTERNAL_ERROR, "a policy has no catalog");
        Ok(Some(AppliedPolicies { relations: self.within(LookupScope::Policy).ok_or_else(lost)?, ..applied }))
    }

    fn of_view(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn RelationProvider>> {
        self.record(Question::Relation(qualified(schema, name)));
        self.within(LookupScope::View(qualified(schema, name)))
    }

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>> {
        self.find_table(&qualified(schema, name))
    }

    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        self.record(Question::Relation(name.clone()));
        self.catalog.target(name)
    }

    fn target_rows(&self, name: &QualifiedName, table: &Arc<Table>) -> Option<Arc<dyn TableProvider>> {
        if self.catalog.resolve(name).is_some() {
            return self.find_table(name);
        }

        // The name is that of a view, whose lookups the binder has made.
        self.find_table(&qualified(Some(&table.namespace), &table.name))
    }

    fn facts(&self, name: &QualifiedName) -> RelationMetadata {
        self.record(Question::Relation(name.clone()));
        self.catalog.facts(name)
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Result<Option<(View, Arc<ast::Query>)>, SqlError> {
        self.record(Question::Relation(qualified(schema, name)));
        RelationProvider::view(self.catalog.as_ref(), schema, name)
    }

    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError> {
        if built_in_collation(name).is_none() {
            self.record(Question::Types);
        }
        self.catalog.find_collation(name)
    }

    /// A plan serves one database, whose collation never changes.
    fn default_collation(&self) -> Option<Arc<Collation>> {
        self.catalog.database_collation()
    }

    fn is_in_view(&self) -> bool {
        self.catalog.is_in_view
    }

    fn function(&self, name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
        self.call_late(&*find_reading(name, environment)?, LateKernel::Session(name.to_owned())).ok()
    }

    fn user_functions(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        self.record(Question::Routines(name.clone()));
        if !self.catalog.routines(name).is_empty() {
            self.record(Question::Types);
        }
        self.catalog.user_functions(name)
    }

    fn routine(
        &self,
        call: &ResolvedCall,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<Arc<ScalarUDF>, SqlError> {
        if call.function.runs_in_session() || call.function.name == DISTRIBUTED_EXEC {
            return Err(self.refuse(format!("the plan calls {}", call.function.name)));
        }
        let kernel = self.catalog.routine(call, environment)?;
        self.call_late(&kernel, LateKernel::Routine { scopes: self.scopes.clone(), call: call.clone() })
    }

    /// A plan with a denied call is not cached, since a cached plan is not checked again.
    fn check_routine_call(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Result<(), SqlError> {
        self.catalog.check_routine_call(call, environment).map_err(|rejection| self.refuse(rejection.message))
    }

    /// The lookup of the function's name has recorded its definition, and whether the role may call it.
    fn inlinable_function(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Option<InlinableFunction> {
        self.catalog.inlinable_function(call, environment)
    }

    fn has_visible_effects(&self, routine: &str) -> bool {
        self.record(Question::HasEffects(routine.to_owned()));
        self.catalog.has_visible_effects(routine)
    }

    fn objects(&self) -> Arc<dyn ObjectLookup> {
        Arc::new(GenericObjects(self.clone()))
    }

    fn enums(&self) -> EnumTypes {
        self.record(Question::Types);
        self.catalog.enums()
    }
}

/// Finds users' types, but no OIDs or names. Those of chunks change without any DDL.
struct GenericObjects(GenericCatalog);

impl fmt::Debug for GenericObjects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("GenericObjects")
    }
}

impl ObjectLookup for GenericObjects {
    fn find(&self, catalog_type: CatalogType, _name: &str) -> Result<u32, SqlError> {
        Err(self.0.refuse(format!("the plan reads a {}", catalog_type.name())))
    }

    fn name(&self, catalog_type: CatalogType, _oid: u32) -> Result<Option<String>, SqlError> {
        Err(self.0.refuse(format!("the plan writes a {}", catalog_type.name())))
    }

    fn domains(&self) -> DomainTypes {
        self.0.types().domains()
    }

    fn composite(&self, oid: u32) -> Option<Arc<RecordType>> {
        self.0.types().composite(oid)
    }

    fn composite_named(&self, name: &QualifiedName) -> Option<Arc<RecordType>> {
        self.0.types().composite_named(name)
    }

    fn finds_citext(&self, name: &QualifiedName) -> bool {
        self.0.types().finds_citext(name)
    }
}

fn qualified(schema: Option<&str>, name: &str) -> QualifiedName {
    QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() }
}
