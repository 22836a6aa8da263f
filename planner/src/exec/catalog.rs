//! The tables that a statement can use: those of its catalog view, with the changes of its own transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::RecordBatch;
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::logical_expr::ScalarUDF;
use meridian_client::cluster::CatalogView;
use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::object::{Object, ObjectKind, View};
use meridian_proto::{SqlType, TableId};

use super::access::Actor;
use super::chunk_rows::rows_of;
use super::information::{TIMESCALEDB_INFORMATION, information_table};
use super::source::FragmentSource;
use super::system::{self, StatementObjects, system_table};
use super::table::{MeridianTable, TableReader};
use super::upkeep::{self, Upkeep};
use super::{catalog_functions, sequence_functions};
use crate::activity::Activity;
use crate::error::SqlError;
use crate::settings::Settings;
use crate::sql::environment::Environment;
use crate::sql::identifiers::Objects;
use crate::sql::plan::Relations;
use crate::sql::set_function::SetCall;
use crate::sql::statement::Name;

pub(crate) const PUBLIC: &str = "public";

/// A table that the open transaction created, with its rows. No other session knows it before the commit.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub table: Arc<Table>,
    pub rows: Vec<RecordBatch>,
}

/// Changes of a transaction's DDL that are visible only to its own later statements.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overlay {
    pub created: Vec<Pending>,
    pub dropped: Vec<TableId>,
    /// Sequences, views and schemas that the transaction created or replaced.
    pub objects: Vec<Arc<Object>>,
    pub dropped_objects: Vec<u32>,
    /// Tables after an ALTER TABLE.
    pub altered: BTreeMap<TableId, Arc<Table>>,
    /// Changes of jobs.
    pub jobs: Vec<Command>,
}

/// Commands of functions in a transaction block, which the session makes a part of the transaction's DDL.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deferred(Arc<Mutex<Vec<Command>>>);

impl Deferred {
    pub(crate) fn push(&self, command: Command) {
        self.lock().push(command);
    }

    pub(crate) fn commands(&self) -> Vec<Command> {
        self.lock().clone()
    }

    pub(crate) fn take(&self) -> Vec<Command> {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Command>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A table that a statement refers to.
#[derive(Clone, Debug)]
pub(crate) enum Found {
    Stored(Arc<Table>),
    /// Index into [`Overlay::created`].
    Pending(usize),
}

impl Overlay {
    /// Whether the transaction has changed no table or other object.
    pub(crate) fn is_empty(&self) -> bool {
        self.created.is_empty()
            && self.dropped.is_empty()
            && self.altered.is_empty()
            && self.objects.is_empty()
            && self.dropped_objects.is_empty()
            && self.jobs.is_empty()
    }

    pub(crate) fn find(&self, view: &CatalogView, namespace: &str, name: &str) -> Option<Found> {
        let own = |pending: &Pending| pending.table.namespace == namespace && pending.table.name == name;
        if let Some(index) = self.created.iter().position(own) {
            return Some(Found::Pending(index));
        }
        self.table(view.table_by_name(namespace, name)?).map(Found::Stored)
    }

    /// A table of the catalog with the transaction's changes; `None` if it was dropped.
    pub(crate) fn table(&self, table: &Arc<Table>) -> Option<Arc<Table>> {
        let table = self.altered.get(&table.id).unwrap_or(table);
        (!self.dropped.contains(&table.id)).then(|| Arc::clone(table))
    }
}

/// The catalog of one statement.
#[derive(Clone, Debug)]
pub(crate) struct StatementCatalog {
    pub view: Arc<CatalogView>,
    /// The role that the statement runs as.
    pub actor: Arc<Actor>,
    pub overlay: Arc<Overlay>,
    pub source: Arc<dyn FragmentSource>,
    pub upkeep: Arc<dyn Upkeep>,
    pub database: String,
    /// Whether names without a schema are searched in `public`.
    pub searches_public: bool,
    /// Whether plans may use specialized leaves instead of the plain scan.
    pub leaves: bool,
    /// Settings of the session, which the system catalogs show.
    pub settings: Arc<Mutex<Settings>>,
    /// Sessions of the access node.
    pub activity: Arc<Activity>,
    pub named: NamedTables,
    /// Changes by functions that wait for the commit; `None` outside of a transaction block.
    pub deferred: Option<Deferred>,
}

/// The stored tables that a transaction has used, in the version that it saw first.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamedTables(Arc<Mutex<BTreeMap<TableId, Arc<Table>>>>);

impl NamedTables {
    fn note(&self, table: &Arc<Table>) {
        self.lock().entry(table.id).or_insert_with(|| Arc::clone(table));
    }

    /// The name of a table that was dropped or altered since the transaction used it. The transaction must fail then:
    /// its snapshot has no rows for new columns or for a new table of the same name.
    pub(crate) fn changed_in(&self, view: &CatalogView) -> Option<String> {
        let is_changed =
            |table: &&Arc<Table>| view.table(table.id).is_none_or(|now| now.schema.version != table.schema.version);
        self.lock().values().find(is_changed).map(|table| table.name.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, Arc<Table>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StatementCatalog {
    /// Finds the table with this name.
    pub(crate) fn resolve(&self, name: &Name) -> Option<Found> {
        let namespace = match &name.schema {
            Some(schema) => schema,
            None if system::is_system_name(&name.name) => return None,
            None if self.searches_public => PUBLIC,
            None => return None,
        };
        let found = self.overlay.find(&self.view, namespace, &name.name);
        if let Some(Found::Stored(table)) = &found {
            self.named.note(table);
        }
        found
    }

    pub(crate) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the tables of this catalog.
    pub(crate) fn reader(&self) -> TableReader {
        TableReader { view: Arc::clone(&self.view), source: Arc::clone(&self.source), leaves: self.leaves }
    }

    fn provider(&self, found: Found) -> Option<Arc<dyn TableProvider>> {
        match found {
            Found::Stored(table) => Some(Arc::new(MeridianTable::new(table, self.reader()))),
            Found::Pending(index) => {
                let pending = &self.overlay.created[index];
                let schema = pending.table.schema.arrow();
                MemTable::try_new(schema, vec![pending.rows.clone()])
                    .ok()
                    .map(|t| Arc::new(t) as Arc<dyn TableProvider>)
            }
        }
    }

    /// Sequences, views and schemas, with the transaction's changes.
    pub(crate) fn objects(&self) -> Vec<Arc<Object>> {
        let is_left = |object: &&Arc<Object>| {
            let is_replaced = self.overlay.objects.iter().any(|own| own.oid == object.oid);
            !is_replaced && !self.overlay.dropped_objects.contains(&object.oid)
        };
        self.view.objects().filter(is_left).chain(&self.overlay.objects).cloned().collect()
    }

    /// Finds the sequence or view with this name.
    pub(crate) fn object(&self, name: &Name) -> Option<Arc<Object>> {
        let namespace = match &name.schema {
            Some(schema) => schema.as_str(),
            None if self.searches_public => PUBLIC,
            None => return None,
        };
        let is_it = |object: &Arc<Object>| {
            object.namespace == namespace && object.name == name.name && !matches!(object.kind, ObjectKind::Schema)
        };
        self.objects().into_iter().find(is_it)
    }

    /// Finds a table to write to; fails if there is none.
    pub(crate) fn target(&self, name: &Name) -> Result<(Found, Arc<Table>), SqlError> {
        let found = self.resolve(name).ok_or_else(|| name.not_found())?;
        let table = self.table_of(&found);
        Ok((found, table))
    }

    pub(super) fn all(&self) -> BTreeMap<(String, String), Found> {
        let mut all = BTreeMap::new();
        for table in self.view.tables().filter_map(|table| self.overlay.table(table)) {
            all.insert((table.namespace.clone(), table.name.clone()), Found::Stored(table));
        }
        for (index, pending) in self.overlay.created.iter().enumerate() {
            all.insert((pending.table.namespace.clone(), pending.table.name.clone()), Found::Pending(index));
        }
        all
    }
}

impl Relations for StatementCatalog {
    fn may_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        self.check_read(schema, name)
    }

    fn of_owner(&self, schema: Option<&str>, name: &str) -> Option<Box<dyn Relations>> {
        Some(Box::new(self.of_view(schema, name)))
    }

    fn find(&self, schema: Option<&str>, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some(table) = system_table(self, schema, name) {
            return Some(table);
        }
        if schema == Some(TIMESCALEDB_INFORMATION) {
            return information_table(self, name);
        }
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        self.resolve(&name).map_or_else(|| system::sequence_table(self, &name), |found| self.provider(found))
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Option<View> {
        let name = Name { schema: schema.map(str::to_owned), name: name.to_owned() };
        match &self.object(&name)?.kind {
            ObjectKind::View(view) => Some(view.clone()),
            ObjectKind::Sequence(_) | ObjectKind::Schema => None,
        }
    }

    fn function(&self, name: &str, environment: &Arc<Environment>) -> Option<Arc<ScalarUDF>> {
        upkeep::find(name, self, environment)
            .or_else(|| catalog_functions::find(name, self, environment))
            .or_else(|| system::find_function(name, self, environment))
            .or_else(|| sequence_functions::find(name, self, environment))
    }

    fn table_function(&self, name: &str) -> Option<Arc<dyn TableProvider>> {
        (name == system::KEYWORDS).then(system::keywords)
    }

    fn objects(&self) -> Arc<dyn Objects> {
        Arc::new(StatementObjects::new(self.clone()))
    }

    fn time_type(&self, relation: &str) -> Result<SqlType, SqlError> {
        let table = self.hypertable(relation)?;
        let time = table.hypertable().and_then(|hypertable| table.schema.column(hypertable.time_column));
        time.map(|column| column.sql_type.clone())
            .ok_or_else(|| SqlError::new("XX000", format!("table \"{}\" has no time column", table.name)))
    }

    fn rows_of(&self, call: SetCall) -> Result<Arc<dyn TableProvider>, SqlError> {
        rows_of(self, call)
    }
}
