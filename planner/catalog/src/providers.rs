//! Hands a statement's tables, views and functions to its planner.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::logical_expr::ScalarUDF;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::plan::Relations;
use meridian_planner_logical::set_function::SetCall;
use meridian_planner_logical::types::enums::{EnumType, Enums};
use meridian_planner_logical::types::identifiers::Objects;
use meridian_planner_physical::table::MeridianTable;
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::routines::calls::{Binding, CallName, Place};
use meridian_proto::SqlType;
use meridian_proto::object::{Object, ObjectKind, View};
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use crate::relation::Relation;
use crate::statement_catalog::{PUBLIC, StatementCatalog};
use crate::system::{StatementObjects, system_table};
use crate::timescale::chunk_rows::rows_of;
use crate::timescale::cluster_views::cluster_view;
use crate::timescale::information::{TIMESCALEDB_INFORMATION, information_table};
use crate::timescale::{catalog_functions, maintenance};
use crate::{sequence_functions, system};

impl Relations for StatementCatalog {
    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        match self.named_chunk(&Name { schema: schema.map(str::to_owned), name: name.to_owned() }) {
            Some(Relation::Chunk(table, _)) => self.check_table(&table, Privileges::SELECT),
            _ => self.check_read(schema, name),
        }
    }

    fn of_owner(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn Relations>> {
        // A view's text names the schema of every relation outside of `public`.
        Some(Box::new(Self { search_path: vec![PUBLIC.to_owned()], is_in_view: true, ..self.of_view(schema, name) }))
    }

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some((_, rows)) = self.overlay.results.iter().rev().find(|(result, _)| result == name) {
            return Some(Arc::clone(rows));
        }
        if let Some(table) = system_table(self, schema, name).or_else(|| cluster_view(self, schema, name)) {
            return Some(table);
        }
        if schema == Some(TIMESCALEDB_INFORMATION) {
            return information_table(self, name);
        }
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        if let Some(Relation::Chunk(table, chunk)) = self.named_chunk(&name) {
            return Some(Arc::new(MeridianTable::new(table, self.reader()).of_chunk(chunk.id)));
        }
        self.resolve(&name).map_or_else(|| system::sequence_table(self, &name), |table| self.provider(&table))
    }

    fn is_hypertable(&self, name: &Name) -> bool {
        self.resolve(name).is_some_and(|table| table.hypertable().is_some())
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Result<Option<View>, SqlError> {
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        let Some(object) = self.object(&name) else { return Ok(None) };
        let ObjectKind::View(view) = &object.kind else { return Ok(None) };
        let Some(aggregate) = self.aggregate_of(&object) else { return Ok(Some(view.clone())) };
        Ok(Some(View { query: aggregate.shown_rows(self)?, ..view.clone() }))
    }

    fn function(&self, name: &str, environment: &Arc<Environment>) -> Option<Arc<ScalarUDF>> {
        maintenance::find(name, self, environment)
            .or_else(|| catalog_functions::find(name, self, environment))
            .or_else(|| system::find_function(name, self, environment))
            .or_else(|| sequence_functions::find(name, self, environment))
    }

    fn has_routine(&self, name: &str) -> bool {
        self.has_routine(name)
    }

    fn bind_call(
        &self,
        call: &CallName,
        place: Place,
        environment: &Arc<Environment>,
    ) -> Result<Option<Binding>, SqlError> {
        self.bind_call(call, place, environment)
    }

    fn table_function(&self, name: &str) -> Option<Arc<dyn TableProvider>> {
        (name == system::KEYWORDS).then(system::keywords)
    }

    fn objects(&self) -> Arc<dyn Objects> {
        Arc::new(StatementObjects::new(self.clone()))
    }

    fn enums(&self) -> Enums {
        let of = |object: &Arc<Object>| {
            let ObjectKind::Enum(labels) = &object.kind else { return None };
            let (namespace, name) = (object.namespace.clone(), object.name.clone());
            let is_visible = self.namespace_of(&Name { schema: None, name: name.clone() }) == Some(&namespace);
            Some(Arc::new(EnumType { oid: object.oid, namespace, name, is_visible, labels: labels.clone() }))
        };
        Enums(self.overlay.objects_of(&self.view).filter_map(of).collect())
    }

    fn time_type(&self, relation: &str) -> Result<SqlType, SqlError> {
        let table = self.hypertable(relation)?;
        let time = table.hypertable().and_then(|hypertable| table.schema.column(hypertable.time_column));
        time.map(|column| column.sql_type.clone())
            .ok_or_else(|| SqlError::new(INTERNAL_ERROR, format!("table \"{}\" has no time column", table.name)))
    }

    fn rows_of(&self, call: SetCall) -> Result<Arc<dyn TableProvider>, SqlError> {
        rows_of(self, call)
    }
}
