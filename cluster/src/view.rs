//! The catalog at one version, immutable. A newer view shares all unchanged parts with it.
//!
//! A view is of the whole cluster, or of one database. That of a database has no table, chunk, object, job or comment
//! of another one, so a session needs no check to stay within its own.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use meridian_proto::archive::{ReplayPhase, STANDBY_POSITION, STANDBY_STALE_TABLES, StandbyPosition};
use meridian_proto::catalog::{
    CatalogDelta, CatalogObject, CatalogObjectKey, Chunk, ChunkCell, ChunkState, ClusterSetting, Node, NodeRole,
    NodeState, PlacementGroup, Table,
};
use meridian_proto::database::{Database, Databases, no_database, stored_or_initial};
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectComment, SchemaObject};
use meridian_proto::pending_ddl::PendingDdlEntry;
use meridian_proto::release::{CLUSTER_VERSION, ClusterVersion};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::role::{BOOTSTRAP, ObjectAcl, PUBLIC_SCHEMA_OID, Role};
use meridian_proto::slot::shard_of;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{
    CatalogVersion, ChunkId, ColumnId, DatabaseId, GroupId, JobId, NodeId, Rejection, RoleId, ShardId, Slot,
    StartNonce, TableId, TimeUs, timeline_segment,
};
use parking_lot::Mutex;

#[derive(Clone, Debug, Default)]
pub struct CatalogView {
    version: CatalogVersion,
    /// `None` for the whole cluster.
    scope: Option<DatabaseId>,
    narrowed: DatabaseViews,
    databases: Arc<Databases>,
    tables: Arc<BTreeMap<TableId, Arc<Table>>>,
    names: Arc<HashMap<(DatabaseId, String, String), TableId>>,
    groups: Arc<BTreeMap<GroupId, Arc<PlacementGroup>>>,
    /// By table, slot and start, so that a table's chunks are one range. A change of these persistent maps copies
    /// one path of their trees.
    chunks: OrdMap<ChunkCell, Arc<Chunk>>,
    chunks_by_id: OrdMap<ChunkId, Arc<Chunk>>,
    chunk_counts: OrdMap<TableId, usize>,
    replicas: OrdSet<(NodeId, ChunkId)>,
    /// Dropped chunks. They are asked only for their decisions (R14).
    dropping: OrdMap<ChunkId, Arc<Chunk>>,
    nodes: Arc<BTreeMap<NodeId, Arc<Node>>>,
    settings: Arc<BTreeMap<String, String>>,
    /// Sequences, views and schemas, by oid.
    objects: Arc<BTreeMap<u32, Arc<SchemaObject>>>,
    roles: Arc<BTreeMap<RoleId, Arc<Role>>>,
    /// Owners and grants by the object's oid; absent while they are the initial ones.
    access: Arc<BTreeMap<u32, Arc<ObjectAcl>>>,
    jobs: Arc<BTreeMap<JobId, Arc<Job>>>,
    pending_ddls: Arc<BTreeMap<u32, Arc<PendingDdlEntry>>>,
    comments: Arc<BTreeMap<(u32, ColumnId), Arc<ObjectComment>>>,
}

/// The views of single databases that were made of a view. A clone has none, since it is about to be changed.
#[derive(Debug, Default)]
struct DatabaseViews(Mutex<BTreeMap<DatabaseId, Arc<CatalogView>>>);

impl Clone for DatabaseViews {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The identity of a view's definitions and privileges. Unlike the view, it keeps none of them in memory.
#[derive(Clone, Debug, Default)]
pub struct DefinitionsVersion {
    tables: Weak<BTreeMap<TableId, Arc<Table>>>,
    objects: Weak<BTreeMap<u32, Arc<SchemaObject>>>,
    roles: Weak<BTreeMap<RoleId, Arc<Role>>>,
    access: Weak<BTreeMap<u32, Arc<ObjectAcl>>>,
    pending_ddls: Weak<BTreeMap<u32, Arc<PendingDdlEntry>>>,
}

impl DefinitionsVersion {
    #[must_use]
    pub fn of(view: &CatalogView) -> Self {
        Self {
            tables: Arc::downgrade(&view.tables),
            objects: Arc::downgrade(&view.objects),
            roles: Arc::downgrade(&view.roles),
            access: Arc::downgrade(&view.access),
            pending_ddls: Arc::downgrade(&view.pending_ddls),
        }
    }

    /// Like [`CatalogView::has_definitions_of`]. A weak pointer keeps its address from being used again.
    #[must_use]
    pub fn is_of(&self, view: &CatalogView) -> bool {
        self.tables.as_ptr() == Arc::as_ptr(&view.tables)
            && self.objects.as_ptr() == Arc::as_ptr(&view.objects)
            && self.roles.as_ptr() == Arc::as_ptr(&view.roles)
            && self.access.as_ptr() == Arc::as_ptr(&view.access)
            && self.pending_ddls.as_ptr() == Arc::as_ptr(&view.pending_ddls)
    }
}

/// A delta that does not start at the view's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a change from catalog version {from} does not apply to version {have}")]
pub struct DeltaGap {
    pub from: CatalogVersion,
    pub have: CatalogVersion,
}

impl CatalogView {
    #[must_use]
    pub fn version(&self) -> CatalogVersion {
        self.version
    }

    /// The same version as one database sees it.
    #[must_use]
    pub fn of_database(&self, id: DatabaseId) -> Arc<Self> {
        let mut known = self.narrowed.0.lock();
        Arc::clone(known.entry(id).or_insert_with(|| Arc::new(Self { scope: Some(id), ..self.clone() })))
    }

    /// The same version with the contents of all databases.
    #[must_use]
    pub fn whole(&self) -> Self {
        Self { scope: None, ..self.clone() }
    }

    /// The database in which names are looked up.
    #[must_use]
    pub fn current_database(&self) -> DatabaseId {
        self.scope.unwrap_or_default()
    }

    fn shows(&self, database: DatabaseId) -> bool {
        self.scope.is_none_or(|scope| scope == database)
    }

    fn shows_table(&self, id: TableId) -> bool {
        self.scope.is_none() || self.table(id).is_some()
    }

    /// A database, even one that is still being copied from its template.
    #[must_use]
    pub fn database(&self, id: DatabaseId) -> Option<&Arc<Database>> {
        stored_or_initial(&self.databases).get(&id)
    }

    /// All finished databases, by id.
    pub fn databases(&self) -> impl Iterator<Item = &Arc<Database>> {
        stored_or_initial(&self.databases).values().filter(|database| database.builder.is_none())
    }

    /// # Errors
    /// 3D000 if there is none.
    pub fn database_by_name(&self, name: &str) -> Result<&Arc<Database>, Rejection> {
        self.databases().find(|database| database.name == name).ok_or_else(|| no_database(name))
    }

    #[must_use]
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables.get(&id).filter(|table| self.shows(table.database))
    }

    #[must_use]
    pub fn table_by_name(&self, namespace: &str, name: &str) -> Option<&Arc<Table>> {
        self.tables.get(self.names.get(&(self.current_database(), namespace.to_owned(), name.to_owned()))?)
    }

    /// All tables, by id.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values().filter(|table| self.shows(table.database))
    }

    #[must_use]
    pub fn chunk(&self, id: ChunkId) -> Option<&Arc<Chunk>> {
        self.chunks_by_id.get(&id).filter(|chunk| self.shows_table(chunk.table))
    }

    /// Chunks that are new or differ from those of `older`, dropped ones included. Shared subtrees are skipped.
    pub fn changed_chunks<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a Arc<Chunk>> {
        let differences = older.chunks_by_id.diff(&self.chunks_by_id).chain(older.dropping.diff(&self.dropping));
        differences.filter_map(|difference| match difference {
            DiffItem::Add(_, chunk) | DiffItem::Update { new: (_, chunk), .. } => Some(chunk),
            DiffItem::Remove(..) => None,
        })
    }

    /// The chunks of which a node has a replica, by id.
    pub fn chunks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Chunk>> {
        self.replicas.range((node, ChunkId(0))..=(node, ChunkId(u64::MAX))).filter_map(|(_, id)| self.chunk(*id))
    }

    /// A dropped chunk, until all participants know its decisions.
    #[must_use]
    pub fn dropping(&self, id: ChunkId) -> Option<&Arc<Chunk>> {
        self.dropping.get(&id)
    }

    /// All dropped chunks, by id.
    pub fn all_dropping(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        self.dropping.values()
    }

    #[must_use]
    pub fn chunk_at(&self, cell: ChunkCell) -> Option<&Arc<Chunk>> {
        self.chunks.get(&cell).filter(|_| self.shows_table(cell.table))
    }

    /// A table's chunks by slot and start.
    pub fn chunks_of(&self, table: TableId) -> impl Iterator<Item = &Arc<Chunk>> {
        let first = ChunkCell { table, slot: 0.into(), start: TimeUs::NEG_INFINITY };
        let is_shown = self.shows_table(table);
        self.chunks.range(first..).take_while(move |(cell, _)| is_shown && cell.table == table).map(|(_, chunk)| chunk)
    }

    /// The chunks of a slot that start within a range of times, by start.
    pub fn chunks_within(
        &self,
        table: TableId,
        slot: Slot,
        starts: RangeInclusive<TimeUs>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Chunk>> {
        let is_shown = self.shows_table(table) && !starts.is_empty();
        let cells = ChunkCell { table, slot, start: *starts.start() }..=ChunkCell { table, slot, start: *starts.end() };
        is_shown.then(|| self.chunks.range(cells)).into_iter().flatten().map(|(_, chunk)| chunk)
    }

    /// The chunks of all slots that start at this time.
    pub fn chunks_of_period(&self, table: &Table, start: TimeUs) -> impl Iterator<Item = &Arc<Chunk>> {
        let slots = (0..table.slot_count_at(start)).map(Slot);
        slots.filter_map(move |slot| self.chunk_at(ChunkCell { table: table.id, slot, start }))
    }

    #[must_use]
    pub fn chunk_count(&self, table: TableId) -> usize {
        self.chunk_counts.get(&table).copied().filter(|_| self.shows_table(table)).unwrap_or(0)
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        self.chunks.values().filter(|chunk| self.shows_table(chunk.table))
    }

    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&Arc<PlacementGroup>> {
        self.groups.get(&id)
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    pub fn data_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes().filter(|node| node.role == NodeRole::Data)
    }

    pub fn slow_node(&self) -> Option<NodeId> {
        self.nodes().find(|node| node.flags.is_slow).map(|node| node.id)
    }

    /// The replica of this set that writes need not wait for (R61).
    pub fn spared_replica(&self, set: &ReplicaSet) -> Option<NodeId> {
        let zone_of = |id| self.node(id).map_or("", |node| node.flags.zone.as_str());
        self.slow_node().filter(|slow| set.can_spare(*slow, zone_of))
    }

    pub fn live_data_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.data_nodes().filter(|node| node.state == NodeState::Live)
    }

    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::of_setting(self.setting(CLUSTER_VERSION))
    }

    /// Whether the cluster follows the archive of another one, and takes no writes.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.settings.contains_key(STANDBY_POSITION)
    }

    /// Whether a standby's catalog is ahead of its rows (R56).
    #[must_use]
    pub fn lacks_replayed_rows(&self) -> bool {
        let position = self.setting(STANDBY_POSITION).and_then(StandbyPosition::parse);
        position.is_some_and(|position| position.phase == ReplayPhase::Rows)
    }

    /// Rejects a read of rows that the standby's source has never had together.
    pub fn check_replayed(&self) -> Result<(), Rejection> {
        if self.lacks_replayed_rows() {
            return Err(Rejection::Unavailable("the standby is replaying a change of a table".to_owned()));
        }
        Ok(())
    }

    /// Rejects a standby's read of a table that its source cannot read as a whole either (R80).
    pub fn check_not_stale(&self, tables: &[TableId]) -> Result<(), Rejection> {
        let Some(stale) = self.setting(STANDBY_STALE_TABLES) else { return Ok(()) };
        let mut stale = stale.split(' ').filter_map(|id| self.table(TableId(id.parse().ok()?)));
        match stale.find(|table| tables.contains(&table.id)) {
            Some(table) => Err(Rejection::Unavailable(format!(
                "the standby lacks commits to table \"{}\", since its source has lost a data node",
                table.name
            ))),
            None => Ok(()),
        }
    }

    /// Whether a chunk has had no primary for so long that backups and the archive go on without it (R80).
    #[must_use]
    pub fn is_lost(&self, chunk: &Chunk) -> bool {
        self.node(chunk.primary).is_some_and(|node| node.flags.is_lost)
            && self.cluster_version() >= ClusterVersion::THIRD
    }

    /// The timeline segment that a version of this view's history lies in.
    #[must_use]
    pub fn timeline_segment_at(&self, version: CatalogVersion) -> StartNonce {
        timeline_segment::at(&self.settings, version)
    }

    #[must_use]
    pub fn timeline(&self) -> CatalogTimeline {
        timeline_segment::timeline(&self.settings, self.version)
    }

    /// All objects, by oid.
    pub fn objects(&self) -> impl Iterator<Item = &Arc<SchemaObject>> {
        self.objects.values().filter(|object| self.shows(object.database))
    }

    /// All roles but PostgreSQL's predefined ones, by id.
    pub fn roles(&self) -> impl Iterator<Item = Arc<Role>> {
        let unchanged = (!self.roles.contains_key(&BOOTSTRAP)).then(|| Arc::new(Role::bootstrap()));
        unchanged.into_iter().chain(self.roles.values().cloned())
    }

    #[must_use]
    pub fn role_by_name(&self, name: &str) -> Option<Arc<Role>> {
        self.roles().find(|role| role.name == name)
    }

    /// Owner and grants of an object.
    #[must_use]
    pub fn access(&self, object: u32) -> Arc<ObjectAcl> {
        let object = self.current_database().key_of(object);
        self.access.get(&object).cloned().unwrap_or_else(|| Arc::new(ObjectAcl::initial(object)))
    }

    /// All jobs, by id.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values().filter(|job| self.shows_job(job))
    }

    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.jobs.get(&id).filter(|job| self.shows_job(job))
    }

    fn shows_job(&self, job: &Job) -> bool {
        self.shows(job.database) || job.is_backup_policy()
    }

    /// Comments by object and column. Those on databases belong to the cluster.
    pub fn comments(&self) -> impl Iterator<Item = ((u32, ColumnId), &str)> {
        let constraints = OnceCell::<HashSet<u32>>::new();
        let of_constraints = || self.tables().flat_map(|table| table.part_oids()).collect();
        let known_as = move |key: u32| {
            let Some(scope) = self.scope else { return Some(key) };
            let is_own = match (self.tables.get(&TableId(key)), self.objects.get(&key)) {
                _ if key == scope.public_schema() => return Some(PUBLIC_SCHEMA_OID),
                (Some(table), _) => table.database == scope,
                (_, Some(object)) => object.database == scope,
                _ => self.database(DatabaseId(key)).is_some() || constraints.get_or_init(of_constraints).contains(&key),
            };
            is_own.then_some(key)
        };
        self.comments
            .values()
            .filter_map(move |comment| Some(((known_as(comment.object)?, comment.column), comment.text.as_str())))
    }

    pub fn pending_ddls(&self) -> impl Iterator<Item = &Arc<PendingDdlEntry>> {
        self.pending_ddls.values()
    }

    #[must_use]
    pub fn pending_ddl(&self, oid: u32) -> Option<&Arc<PendingDdlEntry>> {
        self.pending_ddls.get(&oid)
    }

    /// The pending DDL that has fenced a table.
    #[must_use]
    pub fn fence_owner(&self, table: TableId) -> Option<&Arc<PendingDdlEntry>> {
        self.pending_ddls().find(|pending_ddl| pending_ddl.fence(table).is_some())
    }

    /// A table with the columns that data nodes store: those of its fence, if it has one.
    #[must_use]
    pub fn stored_table(&self, id: TableId) -> Option<Arc<Table>> {
        let table = self.table(id)?;
        Some(match self.pending_ddls().find_map(|pending_ddl| pending_ddl.fence(id)) {
            Some(claim) => Arc::new(Table { schema: claim.schema.clone(), ..Table::clone(table) }),
            None => Arc::clone(table),
        })
    }

    /// Whether the two views surely have the same chunks, tables and databases.
    #[must_use]
    pub fn has_chunks_of(&self, other: &Self) -> bool {
        self.chunks_by_id.ptr_eq(&other.chunks_by_id)
            && Arc::ptr_eq(&self.tables, &other.tables)
            && Arc::ptr_eq(&self.databases, &other.databases)
    }

    /// Whether surely no DDL lies between the two views.
    #[must_use]
    pub fn has_definitions_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.tables, &other.tables)
            && Arc::ptr_eq(&self.objects, &other.objects)
            && Arc::ptr_eq(&self.roles, &other.roles)
            && Arc::ptr_eq(&self.access, &other.access)
            && Arc::ptr_eq(&self.pending_ddls, &other.pending_ddls)
    }

    /// Whether the two views surely have the same settings and databases.
    #[must_use]
    pub fn has_settings_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.settings, &other.settings) && Arc::ptr_eq(&self.databases, &other.databases)
    }

    /// The primary of a chunk and the shard on which the chunk lies there.
    #[must_use]
    pub fn shard_of(&self, chunk: &Chunk) -> Option<(NodeId, ShardId)> {
        Some((chunk.primary, self.shard_on(chunk, chunk.primary)?))
    }

    /// The shard on which a node keeps its replica of a chunk.
    #[must_use]
    pub fn shard_on(&self, chunk: &Chunk, node: NodeId) -> Option<ShardId> {
        let shards = self.node(node)?.shards;
        let group = self.table(chunk.table)?.group_at(chunk.range.start);
        let origin = self.group(group).map_or(group, |group| group.origin);
        (shards > 0).then(|| shard_of(origin, chunk.slot, chunk.shard_offset, shards))
    }

    /// The view after a change.
    pub fn apply(&self, delta: &CatalogDelta) -> Result<Self, DeltaGap> {
        let whole = delta.from == CatalogVersion(0);
        if !whole && delta.from != self.version {
            return Err(DeltaGap { from: delta.from, have: self.version });
        }
        let mut next = if whole { Self { scope: self.scope, ..Self::default() } } else { self.clone() };
        next.version = delta.to;
        for key in &delta.removed {
            next.remove(key);
        }
        for catalog_object in &delta.changed {
            next.remove(&catalog_object.key());
            next.insert(catalog_object);
        }
        Ok(next)
    }

    /// The change that makes this view of `older`. From the empty view it is the whole catalog. Parts that the two
    /// share are not looked at.
    #[must_use]
    pub fn delta_since(&self, older: &Self) -> CatalogDelta {
        use {CatalogObject as Is, CatalogObjectKey as Key};
        // All fields are named, so that a new kind of object cannot be left out unawares.
        let Self {
            version,
            scope: _,
            narrowed: _,
            databases,
            tables,
            names: _,
            groups,
            chunks: _,
            chunks_by_id,
            chunk_counts: _,
            replicas: _,
            dropping,
            nodes,
            settings,
            objects,
            roles,
            access,
            jobs,
            pending_ddls,
            comments,
        } = self;
        let mut delta = CatalogDelta { from: older.version, to: *version, changed: Vec::new(), removed: Vec::new() };
        let to = &mut delta;
        compare(to, &older.tables, tables, |id| Key::Table(*id), |_, table| Is::Table(Table::clone(table)));
        compare(to, &older.groups, groups, |id| Key::Group(*id), |_, group| Is::Group(PlacementGroup::clone(group)));
        compare(to, &older.nodes, nodes, |id| Key::Node(*id), |_, node| Is::Node(Node::clone(node)));
        compare(
            to,
            &older.objects,
            objects,
            |oid| Key::Object(*oid),
            |_, object| Is::Object(SchemaObject::clone(object)),
        );
        compare(to, &older.roles, roles, |id| Key::Role(*id), |_, role| Is::Role(Role::clone(role)));
        compare(to, &older.access, access, |oid| Key::Access(*oid), |_, acl| Is::Access(ObjectAcl::clone(acl)));
        compare(to, &older.jobs, jobs, |id| Key::Job(*id), |_, job| Is::Job(Job::clone(job)));
        let database = |_: &DatabaseId, database: &Arc<Database>| Is::Database(Database::clone(database));
        compare(to, &older.databases, databases, |id| Key::Database(*id), database);
        let setting =
            |name: &String, value: &String| Is::Setting(ClusterSetting { name: name.clone(), value: value.clone() });
        compare(to, &older.settings, settings, |name| Key::Setting(name.clone()), setting);
        let pending_ddl = |_: &u32, ddl: &Arc<PendingDdlEntry>| Is::PendingDdl(PendingDdlEntry::clone(ddl));
        compare(to, &older.pending_ddls, pending_ddls, |oid| Key::PendingDdl(*oid), pending_ddl);
        let comment = |_: &(u32, ColumnId), comment: &Arc<ObjectComment>| Is::Comment(ObjectComment::clone(comment));
        compare(to, &older.comments, comments, |(oid, column)| Key::Comment(*oid, *column), comment);
        // A chunk that begins to drop is both removed and changed. `apply` removes first.
        for difference in older.chunks_by_id.diff(chunks_by_id).chain(older.dropping.diff(dropping)) {
            match difference {
                DiffItem::Add(_, chunk) | DiffItem::Update { new: (_, chunk), .. } => {
                    delta.changed.push(Is::Chunk(Chunk::clone(chunk)));
                }
                DiffItem::Remove(id, _) => delta.removed.push(Key::Chunk(*id)),
            }
        }
        delta
    }

    fn count_chunk(&mut self, table: TableId, by: isize) {
        match self.chunk_counts.get(&table).unwrap_or(&0).saturating_add_signed(by) {
            0 => self.chunk_counts.remove(&table),
            count => self.chunk_counts.insert(table, count),
        };
    }

    fn remove(&mut self, key: &CatalogObjectKey) {
        match key {
            CatalogObjectKey::Table(id) => {
                if let Some(table) = Arc::make_mut(&mut self.tables).remove(id) {
                    let name = (table.database, table.namespace.clone(), table.name.clone());
                    // The same delta may have given the name to another table.
                    if self.names.get(&name) == Some(id) {
                        Arc::make_mut(&mut self.names).remove(&name);
                    }
                }
            }
            CatalogObjectKey::Group(id) => {
                Arc::make_mut(&mut self.groups).remove(id);
            }
            CatalogObjectKey::Chunk(id) => {
                if let Some(chunk) = self.chunks_by_id.remove(id) {
                    self.chunks.remove(&cell_of(&chunk));
                    self.count_chunk(chunk.table, -1);
                    for node in chunk.nodes() {
                        self.replicas.remove(&(node, *id));
                    }
                }
                self.dropping.remove(id);
            }
            CatalogObjectKey::Node(id) => {
                Arc::make_mut(&mut self.nodes).remove(id);
            }
            CatalogObjectKey::Setting(name) => {
                Arc::make_mut(&mut self.settings).remove(name);
            }
            CatalogObjectKey::Object(oid) => {
                Arc::make_mut(&mut self.objects).remove(oid);
            }
            CatalogObjectKey::Role(id) => {
                Arc::make_mut(&mut self.roles).remove(id);
            }
            CatalogObjectKey::Access(object) => {
                Arc::make_mut(&mut self.access).remove(object);
            }
            CatalogObjectKey::PendingDdl(oid) => {
                Arc::make_mut(&mut self.pending_ddls).remove(oid);
            }
            CatalogObjectKey::Comment(object, column) => {
                Arc::make_mut(&mut self.comments).remove(&(*object, *column));
            }
            CatalogObjectKey::Database(id) => {
                Arc::make_mut(&mut self.databases).remove(id);
            }
            CatalogObjectKey::Job(id) => {
                Arc::make_mut(&mut self.jobs).remove(id);
            }
        }
    }

    fn insert(&mut self, catalog_object: &CatalogObject) {
        match catalog_object {
            CatalogObject::Table(table) => {
                Arc::make_mut(&mut self.names)
                    .insert((table.database, table.namespace.clone(), table.name.clone()), table.id);
                Arc::make_mut(&mut self.tables).insert(table.id, Arc::new(table.clone()));
            }
            CatalogObject::Group(group) => {
                Arc::make_mut(&mut self.groups).insert(group.id, Arc::new(group.clone()));
            }
            CatalogObject::Chunk(chunk) if chunk.state == ChunkState::Dropping => {
                self.dropping.insert(chunk.id, Arc::new(chunk.clone()));
            }
            CatalogObject::Chunk(chunk) => {
                let shared = Arc::new(chunk.clone());
                self.replicas.extend(chunk.nodes().map(|node| (node, chunk.id)));
                self.chunks_by_id.insert(chunk.id, Arc::clone(&shared));
                self.chunks.insert(cell_of(chunk), shared);
                self.count_chunk(chunk.table, 1);
            }
            CatalogObject::Node(node) => {
                Arc::make_mut(&mut self.nodes).insert(node.id, Arc::new(node.clone()));
            }
            CatalogObject::Setting(setting) => {
                Arc::make_mut(&mut self.settings).insert(setting.name.clone(), setting.value.clone());
            }
            CatalogObject::Object(object) => {
                Arc::make_mut(&mut self.objects).insert(object.oid, Arc::new(object.clone()));
            }
            CatalogObject::Role(role) => {
                Arc::make_mut(&mut self.roles).insert(role.id, Arc::new(role.clone()));
            }
            CatalogObject::Access(access) => {
                Arc::make_mut(&mut self.access).insert(access.object, Arc::new(access.clone()));
            }
            CatalogObject::PendingDdl(pending_ddl) => {
                Arc::make_mut(&mut self.pending_ddls).insert(pending_ddl.oid, Arc::new(pending_ddl.clone()));
            }
            CatalogObject::Comment(comment) => {
                Arc::make_mut(&mut self.comments).insert((comment.object, comment.column), Arc::new(comment.clone()));
            }
            CatalogObject::Database(database) => {
                Arc::make_mut(&mut self.databases).insert(database.id, Arc::new(database.clone()));
            }
            CatalogObject::Job(job) => {
                Arc::make_mut(&mut self.jobs).insert(job.id, Arc::new(job.clone()));
            }
        }
    }
}

/// Adds the differences between two maps of a kind of object to a delta.
fn compare<K: Ord, V: Eq>(
    delta: &mut CatalogDelta,
    older: &Arc<BTreeMap<K, V>>,
    newer: &Arc<BTreeMap<K, V>>,
    key: impl Fn(&K) -> CatalogObjectKey,
    object: impl Fn(&K, &V) -> CatalogObject,
) {
    if Arc::ptr_eq(older, newer) {
        return;
    }
    delta.removed.extend(older.keys().filter(|id| !newer.contains_key(id)).map(key));
    let changed = newer.iter().filter(|(id, value)| older.get(id) != Some(value));
    delta.changed.extend(changed.map(|(id, value)| object(id, value)));
}

fn cell_of(chunk: &Chunk) -> ChunkCell {
    ChunkCell { table: chunk.table, slot: chunk.slot, start: chunk.range.start }
}

/// The setting with the furthest position that a sequence had before it was set back. A text that is no number stands
/// for its end.
#[must_use]
pub fn sequence_reached(oid: u32) -> String {
    format!("sequence.reached.{oid}")
}

#[cfg(test)]
mod tests {
    use meridian_proto::{Epoch, Slot, TimeRange, TimeUs};

    use super::*;

    fn chunk(id: u64, table: u32, slot: u32, start: i64) -> CatalogObject {
        CatalogObject::Chunk(Chunk {
            id: ChunkId(id),
            oid: 20_000 + id as u32,
            created: None,
            table: TableId(table),
            slot: Slot(slot),
            range: TimeRange { start: TimeUs(start), end: TimeUs(start + 10) },
            epoch: Epoch(1),
            primary: NodeId(2),
            in_sync: vec![NodeId(2)],
            lagging: vec![],
            suspects: vec![],
            wanted: vec![NodeId(2)],
            operation: None,
            state: ChunkState::Active,
            shard_offset: 0,
        })
    }

    fn delta(from: u64, to: u64, changed: Vec<CatalogObject>, removed: Vec<CatalogObjectKey>) -> CatalogDelta {
        CatalogDelta { from: CatalogVersion(from), to: CatalogVersion(to), changed, removed }
    }

    #[test]
    fn chunks_of_a_table_come_by_slot_and_start() {
        let changed = vec![chunk(1, 7, 1, 0), chunk(2, 7, 0, 10), chunk(3, 7, 0, -10), chunk(4, 8, 0, 0)];
        let view = CatalogView::default().apply(&delta(0, 5, changed, vec![])).unwrap();
        let ids: Vec<_> = view.chunks_of(TableId(7)).map(|chunk| chunk.id.0).collect();
        assert_eq!(ids, [3, 2, 1]);
        let next = view.apply(&delta(5, 6, vec![], vec![CatalogObjectKey::Chunk(ChunkId(2))])).unwrap();
        assert!(next.chunk(ChunkId(2)).is_none());
        assert!(view.chunk(ChunkId(2)).is_some(), "an older view keeps what it had");
    }

    #[test]
    fn dropped_chunk_serves_only_commit_records() {
        let CatalogObject::Chunk(active) = chunk(1, 7, 0, 0) else { unreachable!() };
        let dropping = CatalogObject::Chunk(Chunk { state: ChunkState::Dropping, ..active.clone() });
        let view = CatalogView::default().apply(&delta(0, 5, vec![CatalogObject::Chunk(active)], vec![])).unwrap();
        let view = view.apply(&delta(5, 6, vec![dropping], vec![])).unwrap();
        assert_eq!((view.chunk(ChunkId(1)), view.chunks_of(TableId(7)).count()), (None, 0));
        assert!(view.dropping(ChunkId(1)).is_some());
        let view = view.apply(&delta(6, 7, vec![], vec![CatalogObjectKey::Chunk(ChunkId(1))])).unwrap();
        assert!(view.dropping(ChunkId(1)).is_none());
    }

    #[test]
    fn delta_between_views_is_minimal() {
        let made = |id: u64| chunk(id, 7, 0, id as i64 * 10);
        let mut view = CatalogView::default().apply(&delta(0, 1, (1..3000).map(made).collect(), vec![])).unwrap();
        let mut copy = CatalogView::default().apply(&view.delta_since(&CatalogView::default())).unwrap();
        for step in 1..500 {
            let id = step * 977 % 2999 + 1;
            let CatalogObject::Chunk(old) = made(id) else { unreachable!() };
            let state = if step % 2 == 0 { ChunkState::Dropping } else { ChunkState::Active };
            let setting = CatalogObject::Setting(ClusterSetting { name: step.to_string(), value: String::new() });
            let changed =
                vec![made(3000 + step), CatalogObject::Chunk(Chunk { epoch: Epoch(2), state, ..old }), setting];
            let removed =
                vec![CatalogObjectKey::Chunk(ChunkId(id + 1)), CatalogObjectKey::Setting((step - 1).to_string())];
            let next = view.apply(&delta(step, step + 1, changed, removed)).unwrap();
            let found = next.delta_since(&view);
            assert!(found.changed.len() == 3 && found.removed.len() <= 3, "{found:?}");
            (copy, view) = (copy.apply(&found).unwrap(), next);
        }
        assert!(copy.chunks_by_id.values().eq(view.chunks_by_id.values()));
        assert!(copy.dropping.values().eq(view.dropping.values()));
        assert_eq!(copy.settings, view.settings);
    }

    #[test]
    fn version_gap_needs_a_full_catalog() {
        let setting = CatalogObject::Setting(ClusterSetting { name: "a".to_owned(), value: "1".to_owned() });
        let view = CatalogView::default().apply(&delta(0, 5, vec![setting], vec![])).unwrap();
        assert!(view.apply(&delta(4, 6, vec![], vec![])).is_err());
        let whole = view.apply(&delta(0, 9, vec![], vec![])).unwrap();
        assert_eq!((whole.version(), whole.setting("a")), (CatalogVersion(9), None));
    }
}
