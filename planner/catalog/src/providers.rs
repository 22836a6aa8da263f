//! Hands a statement's tables, views and functions to its planner.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::logical_expr::ScalarUDF;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_binder::binder::InlinableFunction;
use meridian_planner_binder::registry::{self, FunctionOverload};
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::{EnumType, EnumTypes};
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::relations::{AppliedPolicies, RelationMetadata, RelationProvider};
use meridian_planner_logical::subplan::SubplanRunner;
use meridian_planner_physical::table::MeridianTable;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::collation::Collation;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use sqlparser::ast;

use crate::maintenance;
use crate::relation::TableOrChunk;
use crate::routines::callee::RoutineCandidate;
use crate::routines::function::{FunctionHost, described, kernel_of};
use crate::statement_catalog::{StatementCatalog, select_shown_columns};
use crate::system::{PG_CATALOG, StatementObjects, is_system_name, system_table};
use crate::timescale::catalog_functions;
use crate::timescale::catalog_tables::{TIMESCALEDB_CATALOG, catalog_view, has_catalog_views};
use crate::timescale::cluster_views::cluster_view;
use crate::timescale::information::{TIMESCALEDB_INFORMATION, check_provided, information_table};
use crate::virtual_table::VirtualTable;
use crate::{chunk_oids, sequence_functions, system};

impl RelationProvider for StatementCatalog {
    fn cluster_version(&self) -> ClusterVersion {
        self.view.cluster_version()
    }

    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        if self.transition_table(schema, name).is_some() {
            return Ok(());
        }
        let written = QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() };
        if let Some(TableOrChunk::Chunk(table, _)) = self.named_chunk(&written) {
            self.check_relation(|catalog| catalog.check_table(&table, Privileges::SELECT))?;
            return self.check_past_table(&table);
        }
        check_provided(schema, name)?;
        self.check_relation(|catalog| catalog.check_read(schema, name))?;
        if self.overlay.past.is_some() {
            self.resolve(&written).map_or(Ok(()), |table| self.check_past_table(&table))?;
            self.object(&written).map_or(Ok(()), |object| self.check_past_object(&object))?;
        }
        Ok(())
    }

    fn readable_columns(&self, name: &QualifiedName) -> Option<Vec<bool>> {
        self.find_readable_columns(name)
    }

    fn policies(&self, name: &QualifiedName) -> Result<Option<AppliedPolicies>, SqlError> {
        if self.names_transition_table(name) { Ok(None) } else { self.applied_policies(name) }
    }

    fn of_view(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn RelationProvider>> {
        let view = self.object(&QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() })?;
        Some(Box::new(self.within_view(&view)))
    }

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some(table) = self.transition_table(schema, name) {
            let rows = Arc::clone(&table.rows);
            return Some(VirtualTable::of_batches(Arc::clone(&table.schema), move || Ok(rows.to_vec())));
        }
        // Reading a catalog uses none of the tables that it lists.
        let listed = &self.untracked();
        if let Some(table) = system_table(listed, schema, name).or_else(|| cluster_view(listed, schema, name)) {
            return Some(table);
        }
        if schema == Some(TIMESCALEDB_INFORMATION) {
            return information_table(listed, name);
        }
        if schema == Some(TIMESCALEDB_CATALOG) && has_catalog_views(listed) {
            return catalog_view(listed, name);
        }
        let name = QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() };
        if let Some(TableOrChunk::Chunk(table, chunk)) = self.named_chunk(&name) {
            let rows = MeridianTable::new(self.with_former_nulls(&table), self.reader_of(&table)).of_chunk(chunk.id);
            return select_shown_columns(&table, Arc::new(rows));
        }
        match self.resolve(&name) {
            Some(table) if self.is_populated(table.id) => self.provider(&table),
            Some(table) => Some(unpopulated(&table)),
            None => system::sequence_table(self, &name).or_else(|| system::statements_view(listed, &name)),
        }
    }

    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        if self.names_transition_table(name) {
            let message = format!("relation \"{}\" cannot be the target of a modifying statement", name.name);
            return Err(SqlError::unsupported(message));
        }
        StatementCatalog::target(self, name)
    }

    fn target_rows(&self, _name: &QualifiedName, table: &Arc<Table>) -> Option<Arc<dyn TableProvider>> {
        Some(self.stored_rows(table))
    }

    /// Searches in the planner's order, views first: a view's schema decides whose privileges its query has.
    fn facts(&self, name: &QualifiedName) -> RelationMetadata {
        if self.names_transition_table(name) {
            return RelationMetadata::default();
        }
        let within = |schema: &str| RelationMetadata { schema: Some(schema.to_owned()), ..RelationMetadata::default() };
        if let Some(view) = self.object(name).filter(|object| matches!(object.kind, ObjectKind::View(_))) {
            return within(&view.namespace);
        }
        if let Some(table) = self.resolve(name) {
            return RelationMetadata {
                key: key_of(&table),
                indexed: indexed_columns(&table),
                is_hypertable: table.hypertable().is_some(),
                ..within(&table.namespace)
            };
        }
        match &name.schema {
            None if is_system_name(&name.name) => within(PG_CATALOG),
            written => self.namespace_of(name).or(written.as_deref()).map_or_default(within),
        }
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Result<Option<(View, Arc<ast::Query>)>, SqlError> {
        if self.transition_table(schema, name).is_some() {
            return Ok(None);
        }
        let name = QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() };
        let Some(object) = self.object(&name) else { return Ok(None) };
        let ObjectKind::View(view) = &object.kind else { return Ok(None) };
        let query = match self.aggregate_of(&object) {
            Some(aggregate) => Arc::new(aggregate.shown_rows(self)?),
            None => parse_query_text(&view.query)?,
        };
        Ok(Some((view.clone(), query)))
    }

    fn check_relation_name(&self, text: &str) -> Result<(), SqlError> {
        let Ok(name @ QualifiedName { schema: Some(_), .. }) = QualifiedName::parse_in(&self.database, text) else {
            return Ok(());
        };
        self.namespace_of(&name).map_or(Ok(()), |namespace| self.check_lookup(namespace))
    }

    fn is_in_view(&self) -> bool {
        self.is_in_view
    }

    fn function(&self, name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
        maintenance::find(name, self, environment)
            .or_else(|| catalog_functions::find(name, self, environment))
            .or_else(|| system::find_function(name, &self.untracked(), environment))
            .or_else(|| sequence_functions::find(name, self, environment))
            .or_else(|| chunk_oids::find(name, self))
    }

    fn user_functions(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        let callees = self.callees(name, false)?;
        if callees.is_empty() {
            // Scripts name the schema into which they have installed TimescaleDB, which may be any.
            return Ok(registry::find(&name.name)
                .iter()
                .filter(|function| function.runs_in_session())
                .cloned()
                .collect());
        }
        let enums = self.enums();
        Ok(callees.into_iter().map(|callee| Arc::new(described(callee, &enums))).collect())
    }

    fn routine(
        &self,
        call: &ResolvedCall,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<Arc<ScalarUDF>, SqlError> {
        kernel_of(call, self, environment)
    }

    fn check_routine_call(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Result<(), SqlError> {
        self.check_call(&RoutineCandidate::of_call(call)?.callee, &environment.user)
    }

    fn inlinable_function(&self, call: &ResolvedCall, environment: &StatementEnvironment) -> Option<InlinableFunction> {
        self.find_inlinable(call, environment)
    }

    fn has_visible_effects(&self, routine: &str) -> bool {
        let host = self.overlay.host.as_ref().and_then(|host| host.downcast_ref::<Arc<dyn FunctionHost>>());
        host.is_some_and(|host| host.has_visible_effects(routine, self))
    }

    fn subplan_runner(&self) -> Option<Arc<dyn SubplanRunner>> {
        Some(Arc::<dyn FunctionHost>::clone(self.overlay.host.as_ref()?.downcast_ref()?))
    }

    fn objects(&self) -> Arc<dyn ObjectLookup> {
        Arc::new(StatementObjects::new(self.untracked()))
    }

    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError> {
        self.find_collation(name)
    }

    fn default_collation(&self) -> Option<Arc<Collation>> {
        self.database_collation()
    }

    fn enums(&self) -> EnumTypes {
        let to_enum = |object: &Arc<SchemaObject>| {
            let ObjectKind::Enum(labels) = &object.kind else { return None };
            let (namespace, name) = (object.namespace.clone(), object.name.clone());
            let is_visible = self.namespace_of(&QualifiedName { schema: None, name: name.clone() }) == Some(&namespace);
            Some(Arc::new(EnumType { oid: object.oid, namespace, name, is_visible, labels: labels.clone() }))
        };
        EnumTypes(self.overlay.objects_of(&self.view).filter_map(to_enum).collect())
    }
}

impl StatementCatalog {
    fn names_transition_table(&self, name: &QualifiedName) -> bool {
        self.transition_table(name.schema.as_deref(), &name.name).is_some()
    }
}

/// The error comes with the first read, since other views may be defined over this one meanwhile.
fn unpopulated(view: &Table) -> Arc<dyn TableProvider> {
    let message = format!("materialized view \"{}\" has not been populated", view.name);
    let error = SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("Use REFRESH MATERIALIZED VIEW.");
    VirtualTable::of_batches(view.schema.arrow(), move || Err(external(error.clone())))
}

/// Positions of the primary key's columns; none if the table has no such key.
fn indexed_columns(table: &Table) -> Vec<usize> {
    let indexes = table.constraints.iter().filter(|constraint| match &constraint.kind {
        ConstraintKind::Key(key) => !key.is_primary,
        other => matches!(other, ConstraintKind::Index(_)),
    });
    indexes.filter_map(|index| table.schema.position_of(*index.columns.first()?)).collect()
}

fn key_of(table: &Table) -> Vec<usize> {
    let ids = table.primary_key().into_iter().flat_map(|key| &key.columns);
    let place = |id: &_| table.schema.columns.iter().position(|column| column.id == *id);
    ids.map(place).collect::<Option<_>>().unwrap_or_default()
}
