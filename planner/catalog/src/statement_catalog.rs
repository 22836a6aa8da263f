//! The tables that a statement can use: those of its catalog view, with the changes of its own transaction.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use datafusion::catalog::TableProvider;
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::logical_expr::LogicalPlanBuilder;
use meridian_cluster::CatalogView;
use meridian_planner_base::activity::ActivityRegistry;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_physical::analyze::StatisticsCollector;
use meridian_planner_physical::maintenance::ChunkMaintenance;
use meridian_planner_physical::source::FragmentSource;
use meridian_planner_physical::table::{MeridianTable, TableReader};
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_proto::catalog::{CatalogDelta, CatalogObject, CatalogObjectKey, Hypertable, Table, TableKind};
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::RefreshState;
use meridian_proto::database::DatabaseChange;
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::{AccessChange, ObjectAcl, ObjectName};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::WRONG_OBJECT_TYPE;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::{CatalogVersion, ChunkId, ColumnId, NodeId, TableId};
use parking_lot::{Mutex, MutexGuard};

use crate::actor::EffectiveRole;
use crate::audited_call::AuditedCall;
use crate::backups::BackupAccess;
use crate::role_changes::RoleChanges;
use crate::transition_tables::{TransitionTable, TransitionTables};

pub const PUBLIC: &str = "public";

/// The part of a statement's catalog that only its own session sees, above all the DDL of the open transaction.
#[derive(Clone, Debug, Default)]
pub struct CatalogOverlay {
    pub created: Vec<TableId>,
    pub dropped: Vec<TableId>,
    /// Empty tables that get other dimensions at the commit.
    pub repartitioned: Vec<TableId>,
    /// Sequences, views, types and schemas that the transaction created or changed.
    pub objects: Vec<Arc<SchemaObject>>,
    pub dropped_objects: Vec<u32>,
    pub dropped_chunks: Arc<BTreeMap<ChunkId, DroppedChunk>>,
    /// Definitions of the created and altered tables.
    pub altered: BTreeMap<TableId, Arc<Table>>,
    pub comments: Vec<ObjectComment>,
    pub database_changes: Vec<DatabaseChange>,
    /// Changes of owners and privileges, with the OIDs of their objects.
    pub access: Vec<(u32, AccessChange)>,
    pub roles: RoleChanges,
    /// Refresh states of the continuous aggregates that the transaction has refreshed, by OID.
    pub refreshed: BTreeMap<u32, RefreshState>,
    /// The catalog at the snapshot that the transaction keeps.
    pub first_view: Option<Arc<CatalogView>>,
    /// Whether a column has become NOT NULL since that snapshot, whose rows may still have NULL in it.
    pub has_former_nulls: bool,
    /// Changes of jobs and of dimensions, made by functions.
    pub jobs: Vec<MetaCommand>,
    /// SQL schema of the session's temporary tables.
    pub temporary: Option<String>,
    /// The session that runs users' functions. Its type depends on this catalog, so it is not named here.
    pub host: Option<Arc<dyn Any + Send + Sync>>,
    /// Whether expressions are compiled only to find their mistakes. No routine runs then, even with constants.
    pub runs_no_routines: bool,
    /// Whether a routine or a DO block runs the statement.
    pub is_nested: bool,
    /// The call of a built-in function that this catalog serves.
    pub call: Option<Arc<AuditedCall>>,
    /// Number of triggers within which the statement runs.
    pub trigger_depth: i32,
    /// The tables of the trigger whose own function runs the statement.
    pub transition_tables: TransitionTables,
    /// Whether the statement runs in a function that may only read, while its transaction may write.
    pub has_writing_caller: bool,
    /// The data node to whose chunks `distributed_exec` limits the hypertables.
    pub node: Option<NodeId>,
    pub past: Option<AsOfState>,
    /// Tables into which the statement may insert through a view, and whose identity columns it may thus advance.
    pub inserted_through_views: Vec<TableId>,
}

/// The earlier state that a transaction `AS OF SYSTEM TIME` reads.
#[derive(Clone, Debug)]
pub struct AsOfState {
    pub time_entry: TimeIndexEntry,
    /// Version of the last statement's view, and the sorted OIDs of the tables and objects that are unchanged since the
    /// past snapshot. `None` before the first snapshot, when statements are only described.
    pub unaltered: Option<(CatalogVersion, Arc<[u32]>)>,
    /// The role that chose the time.
    pub began_as: String,
    /// The role of the running statement.
    pub runs_as: String,
}

/// A chunk that the open transaction drops at its commit.
#[derive(Clone, Debug)]
pub struct DroppedChunk {
    pub table: TableId,
    /// Whether the chunk still has its rows, which the transaction must not see.
    pub is_hidden: bool,
    /// Number of the transaction's write batches in the chunk when it was hidden or emptied.
    pub write_batch_count: u32,
}

fn has_new_not_null(earlier: &Table, later: &Table) -> bool {
    let accepted_null = |id: ColumnId| earlier.schema.column(id).is_some_and(|column| !column.not_null);
    earlier.schema.version != later.schema.version
        && later.schema.columns.iter().any(|column| column.not_null && accepted_null(column.id))
}

impl CatalogOverlay {
    /// The view with the transaction's grants, and without the dropped chunks that still have their rows.
    pub fn apply_to(&self, view: Arc<CatalogView>) -> Arc<CatalogView> {
        let view = self.apply_access(view);
        let hidden = self.dropped_chunks.iter().filter(|(_, dropped)| dropped.is_hidden).map(|(chunk, _)| *chunk);
        if self.dropped_chunks.is_empty() { view } else { without_chunks(&view, hidden) }
    }

    /// The view with the transaction's roles, owners and grants.
    pub fn apply_access(&self, view: Arc<CatalogView>) -> Arc<CatalogView> {
        let view = self.roles.apply_to(view);
        if self.access.is_empty() { view } else { with_access(&view, &self.access) }
    }

    /// Whether a role may have other rights in the transaction than outside of it.
    pub fn changes_rights(&self) -> bool {
        !self.access.is_empty() || !self.roles.is_empty()
    }

    /// Notes a GRANT, a REVOKE or a new owner. A name without an object is rejected at the commit.
    pub fn note_access(&mut self, view: &CatalogView, name: &ObjectName, change: AccessChange) {
        let is_schema = |object: &SchemaObject| object.kind == ObjectKind::Schema;
        let oids: Vec<u32> = match name {
            ObjectName::Database(id) => vec![id.0],
            ObjectName::Schema(name) if name == PUBLIC => vec![view.current_database().public_schema()],
            ObjectName::Schema(name) => self
                .objects_of(view)
                .filter(|object| is_schema(object) && object.name == *name)
                .map(|object| object.oid)
                .collect(),
            ObjectName::Relation { namespace, name } => match self.find(view, namespace, name) {
                Some(table) => {
                    // The query of a materialized view has the owner of its table.
                    let is_query = |object: &&Arc<SchemaObject>| {
                        object.materialized().is_some_and(|stored| stored.table == table.id)
                    };
                    let query = matches!(change, AccessChange::Own(_)).then(|| self.objects_of(view).find(is_query));
                    [table.id.0].into_iter().chain(query.flatten().map(|query| query.oid)).collect()
                }
                None => {
                    let mut objects = self.objects_of(view).filter(|object| !is_schema(object));
                    let object = objects.find(|object| object.namespace == *namespace && object.name == *name);
                    // The hypertable of a continuous aggregate has the owner and the privileges of its view.
                    let store =
                        object.and_then(|object| object.continuous()).map(|aggregate| aggregate.materialization.0);
                    object.map(|object| object.oid).into_iter().chain(store).collect()
                }
            },
        };
        self.access.extend(oids.into_iter().map(|oid| (oid, change)));
    }

    /// Takes a new chunk interval, which needs no lock, into the tables that the transaction has only given dimensions.
    pub fn follow_intervals(&mut self, view: &CatalogView) {
        for table in self.altered.values_mut() {
            let Some(stored) = view.table(table.id) else { continue };
            let (Some(own), Some(newest)) = (table.hypertable(), stored.hypertable()) else { continue };
            if own.chunk_interval_us == newest.chunk_interval_us && own.past_intervals == newest.past_intervals {
                continue;
            }
            let (chunk_interval_us, past_intervals) = (newest.chunk_interval_us, newest.past_intervals.clone());
            let followed = Hypertable { chunk_interval_us, past_intervals, ..own.clone() };
            let undeclared = Hypertable { declared: newest.declared.clone(), ..followed.clone() };
            let mut changed = Table { kind: TableKind::Hypertable(undeclared), ..Table::clone(table) };
            changed.schema.version = stored.schema.version;
            if changed.definition() == stored.definition() {
                *table = Arc::new(Table { kind: TableKind::Hypertable(followed), ..changed });
            }
        }
    }

    /// Notes the catalog at the snapshot that the transaction keeps. `view` is the newest one.
    pub fn keep_snapshot(&mut self, first_view: Arc<CatalogView>, view: &CatalogView) {
        let is_narrowed = |first: &Arc<Table>| view.table(first.id).is_some_and(|now| has_new_not_null(first, now));
        self.has_former_nulls = !first_view.has_definitions_of(view) && first_view.tables().any(is_narrowed);
        self.first_view = Some(first_view);
    }

    /// Whether the statement sees today's tables and objects, and no others.
    pub fn is_empty(&self) -> bool {
        self.has_shared_definitions() && self.transition_tables.is_none()
    }

    /// Whether the transaction sees today's tables and objects, and has changed none.
    pub fn has_shared_definitions(&self) -> bool {
        self.has_no_changes() && !self.has_former_nulls
    }

    fn has_no_changes(&self) -> bool {
        self.dropped.is_empty()
            && self.altered.is_empty()
            && self.objects.is_empty()
            && self.dropped_objects.is_empty()
            && !self.changes_rights()
            && self.database_changes.is_empty()
            && self.dropped_chunks.is_empty()
            && self.jobs.is_empty()
            && self.node.is_none()
            && self.past.is_none()
    }

    pub fn find(&self, view: &CatalogView, namespace: &str, name: &str) -> Option<Arc<Table>> {
        let candidates = self.altered.values().chain(view.table_by_name(namespace, name));
        candidates
            .filter_map(|table| self.table(table))
            .find(|table| table.namespace == namespace && table.name == name)
    }

    /// A table of the catalog with the transaction's changes; `None` if it was dropped or is private to others.
    pub fn table(&self, table: &Arc<Table>) -> Option<Arc<Table>> {
        let table = self.altered.get(&table.id).unwrap_or(table);
        (self.shows(&table.namespace) && !self.dropped.contains(&table.id)).then(|| Arc::clone(table))
    }

    /// The objects of the catalog with the transaction's changes.
    pub fn objects_of<'a>(&'a self, view: &'a CatalogView) -> impl Iterator<Item = &'a Arc<SchemaObject>> {
        let stored = view.objects().filter(|object| self.objects.iter().all(|own| own.oid != object.oid));
        stored
            .chain(&self.objects)
            .filter(|object| self.shows(&object.namespace) && !self.dropped_objects.contains(&object.oid))
    }

    fn shows(&self, namespace: &str) -> bool {
        pending_ddl_of(namespace).is_none() || self.temporary.as_deref() == Some(namespace)
    }
}

fn with_access(view: &CatalogView, changes: &[(u32, AccessChange)]) -> Arc<CatalogView> {
    let mut changed = BTreeMap::new();
    for (oid, change) in changes {
        changed.entry(*oid).or_insert_with(|| ObjectAcl::clone(&view.access(*oid))).change(*change);
    }
    let changed = changed.into_values().map(CatalogObject::Access).collect();
    let delta = CatalogDelta { from: view.version(), to: view.version(), changed, removed: Vec::new() };
    Arc::new(view.apply(&delta).expect("the delta starts at the view's version"))
}

fn without_chunks(view: &CatalogView, chunks: impl Iterator<Item = ChunkId>) -> Arc<CatalogView> {
    let removed = chunks.map(CatalogObjectKey::Chunk).collect();
    let delta = CatalogDelta { from: view.version(), to: view.version(), changed: Vec::new(), removed };
    Arc::new(view.apply(&delta).expect("the delta starts at the view's version"))
}

/// A table without the columns that the transaction has dropped.
pub fn without_hidden(mut table: Arc<Table>) -> Arc<Table> {
    if has_hidden(&table) {
        Arc::make_mut(&mut table).schema.columns.retain(|column| !column.is_hidden());
    }
    table
}

/// The stored rows of a table or of its chunk, without the columns that the open transaction has dropped.
pub(crate) fn select_shown_columns(table: &Table, rows: Arc<dyn TableProvider>) -> Option<Arc<dyn TableProvider>> {
    if !has_hidden(table) {
        return Some(rows);
    }

    let shown = 0..table.schema.columns.iter().filter(|column| !column.is_hidden()).count();
    let scan = LogicalPlanBuilder::scan("stored", provider_as_source(rows), None).and_then(|scan| scan.select(shown));
    Some(Arc::new(ViewTable::new(scan.and_then(LogicalPlanBuilder::build).ok()?, None)))
}

pub fn has_hidden(table: &Table) -> bool {
    table.schema.columns.last().is_some_and(Column::is_hidden)
}

/// Commands of functions in a transaction block, which the session makes a part of the transaction's DDL.
#[derive(Clone, Debug, Default)]
pub struct DeferredCommands(Arc<Mutex<Vec<MetaCommand>>>);

impl DeferredCommands {
    pub fn push(&self, command: MetaCommand) {
        self.lock().push(command);
    }

    pub fn commands(&self) -> Vec<MetaCommand> {
        self.lock().clone()
    }

    pub fn take(&self) -> Vec<MetaCommand> {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<MetaCommand>> {
        self.0.lock()
    }
}

/// The catalog of one statement.
#[derive(Clone, Debug)]
pub struct StatementCatalog {
    pub view: Arc<CatalogView>,
    /// The role that the statement runs as.
    pub actor: Arc<EffectiveRole>,
    pub overlay: Arc<CatalogOverlay>,
    pub source: Arc<dyn FragmentSource>,
    /// Whether a name is a relation of `pg_catalog`, which hides tables of other schemas.
    pub is_system_name: fn(&str) -> bool,
    pub maintenance: Arc<dyn ChunkMaintenance>,
    /// `None` without a cluster.
    pub backups: Option<BackupAccess>,
    pub database: String,
    /// Schemas in which names without one are searched, after the temporary schema.
    pub search_path: Vec<String>,
    /// Whether names are those of a view's text, which temporary tables must not shadow.
    pub is_in_view: bool,
    /// The role whose privileges on relations count within a view; `None` outside, and with `security_invoker`.
    pub view_owner: Option<Arc<EffectiveRole>>,
    pub policy_subject: PolicySubject,
    /// The session's count of relations that `view_owner` may read and `actor` may not.
    pub privileged_reads: Arc<AtomicU64>,
    /// Whether plans may use specialized scan strategies instead of the plain scan.
    pub uses_scan_strategies: bool,
    /// Takes the statistics of tables.
    pub statistics_collector: Arc<StatisticsCollector>,
    /// Settings of the session, which the system catalogs show.
    pub settings: Arc<Mutex<SessionSettings>>,
    /// Sessions of the access node.
    pub activity: Arc<ActivityRegistry>,
    pub named: NamedTables,
    /// Changes by functions that wait for the commit; `None` outside of a transaction block.
    pub deferred: Option<DeferredCommands>,
    /// Whether the statement runs between BEGIN and COMMIT.
    pub is_in_block: bool,
}

/// The role whose policies of row-level security hold.
#[derive(Clone, Debug, Default)]
pub enum PolicySubject {
    /// The role whose privileges on relations count.
    #[default]
    Privileged,
    /// The same, except on a table that its owner's DDL rewrites.
    ExemptOn(TableId),
    /// The reader of the continuous aggregate whose query this is.
    Reader(Arc<EffectiveRole>),
    /// No role: constraints and refreshes see all rows.
    Exempt,
}

/// The stored tables that a transaction has used, in the version that it saw first.
#[derive(Clone, Debug, Default)]
pub struct NamedTables(Arc<Mutex<BTreeMap<TableId, Arc<Table>>>>);

impl NamedTables {
    fn note(&self, table: &Arc<Table>) {
        self.lock().entry(table.id).or_insert_with(|| Arc::clone(table));
    }

    /// Forgets all tables but these.
    pub fn retain(&self, ids: &[TableId]) {
        self.lock().retain(|id, _| ids.contains(id));
    }

    pub fn ids(&self) -> Vec<TableId> {
        self.lock().keys().copied().collect()
    }

    /// The name of a table that was dropped since the transaction used it, or one of whose names has passed to another
    /// table or column. The transaction must fail then, since it would read other rows under the same names.
    pub fn replaced_in(&self, view: &CatalogView) -> Option<String> {
        self.lock().values().find(|table| is_replaced(table, view)).map(|table| table.name.clone())
    }

    /// The name of a table that had a chunk `before` which it has no longer. The snapshot has lost those rows.
    pub fn shrunk_since(&self, before: &CatalogView, view: &CatalogView) -> Option<String> {
        if before.version() == view.version() {
            return None;
        }
        let has_shrunk = |table: &&Arc<Table>| before.chunks_of(table.id).any(|chunk| view.chunk(chunk.id).is_none());
        self.lock().values().find(has_shrunk).map(|table| table.name.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, Arc<Table>>> {
        self.0.lock()
    }
}

fn is_replaced(used: &Table, view: &CatalogView) -> bool {
    let Some(now) = view.table(used.id) else { return true };
    if now.schema.version == used.schema.version {
        return false;
    }

    let has_table_name = view.table_by_name(&used.namespace, &used.name).is_some_and(|other| other.id != used.id);
    let has_view_name = view.objects().any(|object| object.namespace == used.namespace && object.name == used.name);
    let has_passed =
        |column: &Column| now.schema.columns.iter().any(|other| other.name == column.name && other.id != column.id);
    has_table_name || has_view_name || used.schema.columns.iter().any(has_passed)
}

impl StatementCatalog {
    /// Finds the table with this name.
    pub fn resolve(&self, name: &QualifiedName) -> Option<Arc<Table>> {
        if name.schema.is_none() && (self.is_system_name)(&name.name) {
            return None;
        }
        let table = self.overlay.find(&self.view, self.namespace_of(name)?, &name.name)?;
        self.table(table.id)
    }

    /// A transition table hides all other relations of its name, but not from views and policies.
    pub fn transition_table(&self, schema: Option<&str>, name: &str) -> Option<&TransitionTable> {
        if schema.is_some() || self.is_in_view {
            return None;
        }
        self.transition_tables().iter().find(|table| table.name == name)
    }

    /// The tables of the trigger whose own function runs the statement.
    pub fn transition_tables(&self) -> &[TransitionTable] {
        self.overlay.transition_tables.as_deref().unwrap_or_default()
    }

    pub fn table(&self, id: TableId) -> Option<Arc<Table>> {
        let stored = self.view.table(id)?;
        if !self.overlay.created.contains(&id) {
            self.named.note(stored);
        }
        self.overlay.table(stored)
    }

    /// A catalog for tables that the statement does not read, so that their changes do not end its transaction.
    #[must_use]
    pub fn untracked(&self) -> Self {
        Self { named: NamedTables::default(), ..self.clone() }
    }

    /// The catalog that the system catalogs list. A read-only transaction that keeps its snapshot gets the same in
    /// every statement: pg_dump joins the results of many queries, and fails on a rule of a table that it has not seen.
    pub(crate) fn at_snapshot(&self) -> Self {
        // A transaction may have become read-only after its own DDL.
        let has_no_ddl =
            self.overlay.has_no_changes() && self.overlay.created.is_empty() && self.overlay.comments.is_empty();
        let is_read_only = self.settings().is_on("transaction_read_only");
        match &self.overlay.first_view {
            Some(first) if has_no_ddl && is_read_only => Self { view: Arc::clone(first), ..self.clone() },
            _ => self.clone(),
        }
    }

    /// The schemas in which a name is searched, in order. The temporary schema is first, unless the path names it.
    pub fn namespaces<'a>(&'a self, name: &'a QualifiedName) -> impl Iterator<Item = &'a str> {
        let schema = name.schema.as_deref();
        let temporary =
            self.overlay.temporary.as_deref().filter(|_| schema.map_or(!self.is_in_view, |schema| schema == TEMPORARY));
        let path: &[String] = if schema.is_none() { &self.search_path } else { &[] };

        // A SECURITY DEFINER routine names it last, so that its caller's temporary tables hide none of its tables.
        let (before, after) = path.split_at(path.iter().position(|searched| searched == TEMPORARY).unwrap_or(0));
        before.iter().map(String::as_str).chain(temporary).chain(schema).chain(after.iter().map(String::as_str))
    }

    /// Whether a name without a schema may mean an object of this schema.
    pub(crate) fn searches(&self, namespace: &str) -> bool {
        self.overlay.temporary.iter().chain(&self.search_path).any(|searched| searched == namespace)
    }

    /// The first searched schema that has a table or an object of this name.
    pub fn namespace_of<'a>(&'a self, name: &'a QualifiedName) -> Option<&'a str> {
        self.namespaces(name).find(|namespace| {
            self.overlay.find(&self.view, namespace, &name.name).is_some()
                || self.object_in(namespace, &name.name).is_some()
        })
    }

    fn object_in(&self, namespace: &str, name: &str) -> Option<&Arc<SchemaObject>> {
        self.overlay
            .objects_of(&self.view)
            .find(|object| object.name == name && object.namespace == namespace && object.kind != ObjectKind::Schema)
    }

    /// All stored columns of a table, hidden ones included.
    pub fn stored_rows(&self, table: &Arc<Table>) -> Arc<dyn TableProvider> {
        let mut reader = self.reader_of(table);
        if let Some(node) = self.overlay.node.filter(|_| table.hypertable().is_some()) {
            let elsewhere = self.view.chunks_of(table.id).filter(|chunk| chunk.primary != node);
            reader.view = without_chunks(&self.view, elsewhere.map(|chunk| chunk.id));
        }
        Arc::new(MeridianTable::new(self.with_former_nulls(table), reader))
    }

    /// The definition by which a table is read. It accepts the NULLs that the transaction's snapshot may have (R18).
    pub fn with_former_nulls(&self, table: &Arc<Table>) -> Arc<Table> {
        let first = self.overlay.first_view.as_ref().and_then(|first_view| first_view.table(table.id));
        let Some(first) = first.filter(|first| self.overlay.has_former_nulls && has_new_not_null(first, table)) else {
            return Arc::clone(table);
        };

        let time = table.hypertable().map(|hypertable| hypertable.time_column);
        Arc::new(Table { schema: table.schema.with_nulls_of(&first.schema, time), ..Table::clone(table) })
    }

    pub(crate) fn provider(&self, table: &Arc<Table>) -> Option<Arc<dyn TableProvider>> {
        select_shown_columns(table, self.stored_rows(table))
    }

    /// All comments by object and column, with the transaction's changes.
    pub fn comments(&self) -> BTreeMap<(u32, ColumnId), &str> {
        let own = self.overlay.comments.iter().map(|comment| ((comment.object, comment.column), comment.text.as_str()));
        let mut all: BTreeMap<_, _> = self.view.comments().chain(own).collect();
        all.retain(|_, text| !text.is_empty());
        all
    }

    pub(crate) fn settings(&self) -> MutexGuard<'_, SessionSettings> {
        self.settings.lock()
    }

    /// Reads the tables of this catalog.
    pub fn reader(&self) -> TableReader {
        let (view, source) = (Arc::clone(&self.view), Arc::clone(&self.source));
        TableReader {
            view,
            source,
            uses_scan_strategies: self.uses_scan_strategies,
            statistics_collector: Arc::clone(&self.statistics_collector),
            hides_rows: false,
        }
    }

    /// Sequences, views, types and schemas, with the transaction's changes.
    pub fn objects(&self) -> Vec<Arc<SchemaObject>> {
        self.overlay.objects_of(&self.view).cloned().collect()
    }

    /// Finds the sequence, view or type with this name.
    pub fn object(&self, name: &QualifiedName) -> Option<Arc<SchemaObject>> {
        self.object_in(self.namespace_of(name)?, &name.name).cloned()
    }

    /// Finds a table to write to; fails if there is none.
    pub fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        let table = self.resolve(name).ok_or_else(|| match self.object(name) {
            Some(_) => SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name)),
            None => name.not_found(),
        })?;
        self.check_not_materialized(&table).map(|()| table)
    }

    pub fn check_not_materialized(&self, table: &Table) -> Result<(), SqlError> {
        if self.query_of(table.id).is_none() {
            return Ok(());
        }
        Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is a materialized view, not a table", table.name))
            .with_hint("Use REFRESH, ALTER or DROP MATERIALIZED VIEW."))
    }

    /// The hidden view that fills a table; `None` unless the table is a materialized view.
    pub fn query_of(&self, table: TableId) -> Option<&Arc<SchemaObject>> {
        self.overlay
            .objects_of(&self.view)
            .find(|object| object.materialized().is_some_and(|storage| storage.table == table))
    }

    /// False for a materialized view that was last refreshed WITH NO DATA.
    pub fn is_populated(&self, table: TableId) -> bool {
        self.query_of(table).and_then(|query| query.materialized()).is_none_or(|storage| storage.is_populated)
    }
}
