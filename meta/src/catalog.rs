//! The catalog: the objects of the cluster and the places of their data. Every member applies the same commands in the
//! same order, and so has the same catalog. Applying is therefore synchronous, total and pure. A rejected command is an
//! ordinary answer.

mod hypertables;
mod groups;
mod data_nodes;
mod attachments;
mod chunks;
mod compression;
mod tables;
mod constraints;
mod continuous;
mod databases;
mod dimensions;
mod eras;
mod handovers;
mod history;
mod proposals;
mod compatible_changes;
mod time_marks;
pub mod image;
mod in_sync_min;
mod jobs;
mod moves;
mod nodes;
mod objects;
pub mod plan;
mod recovery;
mod replicas;
mod roles;
mod schemas;
mod series;
mod settings;
mod slots;
mod standby;

#[cfg(test)]
mod tests;
mod templates;
mod restores;
mod transfers;
mod upgrades;
mod validate;
mod workspaces;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use history::History;
use imbl::{OrdMap, OrdSet};
use meridian_proto::catalog::{
    CatalogDelta, CatalogObject, CatalogObjectKey, Cell, Chunk, ChunkState, Node, NodeRole, PlacementGroup, Setting,
    Table,
};
use meridian_proto::command::{Command, Reply};
use meridian_proto::database::{Database, Databases};
use meridian_proto::job::{FIRST_JOB, Job};
use meridian_proto::object::{Comment, Object};
use meridian_proto::placement::PlacementCommand;
use meridian_proto::role::{Access, Role};
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;
use meridian_proto::workspace::Workspace;
use meridian_proto::{
    CatalogVersion, ChunkId, ColumnId, DatabaseId, GroupId, JobId, NodeId, Refusal, RoleId, StartMark, TableId, Ts,
};
pub(crate) use proposals::LeaderMark;
use proposals::Proposals;
pub use proposals::{Answer, Proposal};
use time_marks::Alterations;
pub(crate) use time_marks::TimeMarks;

/// Largest catalog that debug builds validate after every command.
const VALIDATED_CHUNKS_MAX: usize = 10_000;
const VALIDATED_TABLES_MAX: usize = 200;

/// The result of a command.
pub type Outcome = Result<Reply, Refusal>;

/// The catalog's state. Clones share its objects, and the maps that grow with its tables and chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    version: CatalogVersion,
    counters: Counters,
    /// The database whose objects the running command names. Between commands it is the default one.
    scope: DatabaseId,
    /// Empty as long as they are those that a cluster begins with.
    databases: Databases,
    tables: OrdMap<TableId, Arc<Table>>,
    /// Tables by database, SQL schema and name.
    names: OrdMap<(DatabaseId, String, String), TableId>,
    groups: OrdMap<GroupId, Arc<PlacementGroup>>,
    chunks: OrdMap<ChunkId, Arc<Chunk>>,
    cells: OrdMap<Cell, ChunkId>,
    /// Dropped chunks. Other nodes may still ask for their decisions (R14).
    dropping: OrdMap<ChunkId, Arc<Chunk>>,
    /// The replicas of all chunks, dropped ones included, by node.
    copies: OrdSet<(NodeId, ChunkId)>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    /// Nonce of each node's last start, if the start had one.
    marks: BTreeMap<NodeId, StartMark>,
    settings: BTreeMap<String, String>,
    /// Sequences, views and schemas, by oid.
    objects: OrdMap<u32, Arc<Object>>,
    /// Without the bootstrap role as long as nobody has changed it, and without PostgreSQL's predefined ones.
    roles: BTreeMap<RoleId, Arc<Role>>,
    /// Owners and grants by the object's oid; absent while they are the initial ones.
    access: OrdMap<u32, Arc<Access>>,
    jobs: OrdMap<JobId, Arc<Job>>,
    workspaces: BTreeMap<u32, Arc<Workspace>>,
    comments: BTreeMap<(u32, ColumnId), Arc<Comment>>,
    /// Upper end of the timestamps that may have been given out.
    oracle_upto: Ts,
    time_marks: TimeMarks,
    alterations: Alterations,
    proposals: Proposals,
    /// Keys of objects that were created, changed or removed since the last [`Catalog::take_changed`].
    changed: BTreeSet<CatalogObjectKey>,
}

/// The last id given out, for each kind of object. No id is given twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Counters {
    oid: u32,
    hypertable: u32,
    group: u32,
    chunk: u64,
    node: u64,
    producer: u64,
    job: u32,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            oid: meridian_proto::FIRST_OID - 1,
            hypertable: 0,
            group: 0,
            chunk: 0,
            node: 0,
            producer: 0,
            job: FIRST_JOB - 1,
        }
    }
}

impl Catalog {
    /// Applies the command of the log entry at `index`. A rejected command changes nothing.
    ///
    /// # Panics
    /// When `index` is not above the last change: entries are applied in order, each once.
    pub fn apply(&mut self, index: u64, command: Command) -> Outcome {
        let version = CatalogVersion(index);
        assert!(version > self.version, "entry {index} is applied after version {}", self.version);
        self.cluster_version().require(command.version(), "this change of the catalog")?;
        let changed_before = std::mem::take(&mut self.changed);
        let (definitions, lacked_rows) = (self.definitions(), self.lacks_replayed_rows());
        let outcome = match command {
            // Time index entries cannot conflict with pending DDL.
            command @ Command::NoteMarks { .. } => self.apply_one(version, command),
            command if self.concerns_workspaces(&command) => self.apply_guarded(version, command),
            Command::Batch(commands) => self.apply_batch(version, commands),
            command => self.apply_one(version, command),
        };
        self.drop_stray_comments();
        self.update_series(&definitions.tables);
        self.publish_in_sync_mins(&definitions.tables);
        // A batch that was rolled back and a command without effect do not change the version.
        if !self.changed.is_empty() {
            self.version = version;
            self.note_alterations(&definitions);
            // R56: no reader of the past may land between a step's catalog and its rows.
            if lacked_rows {
                self.note_all_altered();
            }
        }
        self.changed.extend(changed_before);
        if self.chunks.len() <= VALIDATED_CHUNKS_MAX && self.tables.len() <= VALIDATED_TABLES_MAX {
            debug_assert_eq!(self.validate(), Ok(()));
        }
        outcome
    }

    /// Applies all commands of a batch or none (promise 4).
    fn apply_batch(&mut self, version: CatalogVersion, commands: Vec<Command>) -> Outcome {
        let before = self.clone();
        let dropped = |command: &Command| if let Command::DropObject { oid } = command { Some(*oid) } else { None };
        let (mut created, dropped) = (Vec::new(), commands.iter().filter_map(dropped).collect::<Vec<_>>());
        let apply = |mut command: Command| {
            if let Command::CreateObject { object, .. } = &mut command {
                objects::name_created_owner(object, &created);
            }
            if let Command::AlterTable { table, from } = &mut command
                && let Some(now) = self.tables.get(&table.id)
                && (from.0 == 0 || before.tables.get(&table.id).is_some_and(|was| was.schema.version == *from))
            {
                *from = now.schema.version;
            }
            let name = match &command {
                Command::CreateTable(create) => Some((create.namespace.clone(), create.name.clone())),
                _ => None,
            };
            let reply = self.apply_one(version, command)?;
            created.extend(name.and_then(|(namespace, name)| self.table_id(&namespace, &name)));
            Ok(reply)
        };
        let replies: Result<Vec<_>, _> = commands.into_iter().map(apply).collect();
        match replies.and_then(|replies| self.check_changed_keys().map(|()| replies)) {
            Ok(replies) => {
                dropped.into_iter().for_each(|oid| self.pass_on_reached(&before, oid));
                Ok(Reply::Batch(replies))
            }
            Err(refusal) => {
                *self = before;
                Err(refusal)
            }
        }
    }

    fn apply_one(&mut self, version: CatalogVersion, command: Command) -> Outcome {
        self.check_standby_takes(&command)?;
        match command {
            Command::CreateTable(create) => self.create_table(version, create),
            Command::DropTable { namespace, name, if_exists } => self.drop_table(&namespace, &name, if_exists),
            Command::AlterTable { table, from } => self.alter_table(*table, from),
            Command::CreateHypertable(create) => self.create_hypertable(create),
            Command::SetCompression(set) => self.set_compression(&set),
            Command::ChooseSeries { table, schema_version, columns, reason } => {
                self.choose_series(table, schema_version, columns, reason)
            }
            Command::ChangeDimensions(change) => self.change_dimensions(change),
            Command::AllocateChunks { cells, takes_turns, at } => self.allocate_chunks(&cells, takes_turns, at),
            Command::JoinNode(join) => self.join_node(join),
            Command::StartNode { start, address, sql_address, shards, log_end, release } => {
                self.start_node(&start, nodes::Announcement { address, sql_address, shards, log_end, release })
            }
            Command::RaiseVersion(version) => self.raise_version(version),
            Command::ExpectSetting { name, value } => self.expect_setting(&name, value.as_deref()),
            Command::Replay(replay) => self.replay(version, replay),
            Command::Rehearsal => Ok(Reply::Done),
            Command::Placement(command) => self.apply_placement(command),
            Command::SetNodeState { node, state } => self.set_node_state(node, state),
            Command::RemoveNode { node } => self.remove_node(node),
            Command::SetSetting { name, value } => self.set_setting(name, value),
            Command::ReopenChunk { chunk, epoch } => self.reopen_chunk(chunk, epoch),
            Command::DropChunks { table, chunks } => self.drop_chunks(table, &chunks),
            Command::DropSealedChunks(sealed) => self.drop_sealed_chunks(&sealed),
            Command::ForgetChunks { chunks } => self.forget_chunks(&chunks),
            Command::CreateObject { object, replaces, if_not_exists } => {
                self.create_object(object, replaces, if_not_exists)
            }
            Command::AlterObject(object) => self.alter_object(object),
            Command::SetProgress { view, progress, read_chunks } => self.set_progress(view, progress, &read_chunks),
            Command::DropObject { oid } => self.drop_object(oid),
            Command::AdvanceSequence { oid, count } => self.advance_sequence(oid, count),
            Command::CreateRole(role) => self.create_role(*role),
            Command::AlterRole(role) => self.alter_role(*role),
            Command::DropRole { role } => self.drop_role(role),
            Command::ChangeAccess { object, change } => self.change_access(&object, change),
            Command::AllocateProducer => {
                self.counters.producer += 1;
                Ok(Reply::Producer(self.counters.producer.into()))
            }
            Command::ExtendOracle { upto } => self.extend_oracle(upto),
            Command::NoteMarks { marks, follows_gap } => self.note_marks(&marks, follows_gap),
            Command::AllocateJob => self.allocate_job(),
            Command::CreateJob(job) => self.create_job(*job),
            Command::AlterJob(alter) => self.alter_job(*alter),
            Command::DropJob { id } => self.drop_job(id),
            Command::StartJob { id, run, node, at } => self.start_job(id, run, node, at),
            Command::FinishJob { id, run, at, next_start, failure } => {
                self.finish_job(id, run, at, next_start, failure)
            }
            Command::OpenWorkspace { node } => self.open_workspace(node),
            Command::AllocateOids { count } => self.allocate_oids(count),
            Command::SetComment(comment) => {
                self.put_comment(Comment { object: self.scope.key_of(comment.object), ..comment });
                Ok(Reply::Done)
            }
            Command::CreateDatabase { database, owner, template } => {
                self.create_database(version, *database, owner, template)
            }
            Command::AlterDatabase(database) => self.alter_database(*database),
            Command::DropDatabase(id) => self.drop_database(id),
            Command::ChangeDatabase(change) => self.change_database(&change),
            Command::FinishSchemaRename(rename) => self.finish_schema_rename(&rename),
            Command::Workspace { .. } | Command::Batch(_) => {
                Err(Refusal::Protocol("a batch within a batch".to_owned()))
            }
        }
    }

    fn apply_placement(&mut self, command: PlacementCommand) -> Outcome {
        match command {
            PlacementCommand::Propose { node, proposals } => self.grant_proposals(node, &proposals),
            PlacementCommand::DiscardCopy { chunk, node } => self.discard_copy(chunk, node)?,
            PlacementCommand::LoseNodes { nodes, doubtful } => self.lose_nodes(&nodes, &doubtful),
            PlacementCommand::HandOver(asked) => self.hand_over(&asked),
            PlacementCommand::Steer(steps) => steps.into_iter().for_each(|step| self.steer(step)),
            PlacementCommand::PlaceSlots { group, slots } => self.place_slots(group, slots),
            PlacementCommand::AlterNode { node, change } => self.alter_node(node, change)?,
            PlacementCommand::ReplaceNode { node } => return self.replace_node(node).map(Reply::Node),
            PlacementCommand::DeleteNode { node, force } => self.delete_node(node, force)?,
            PlacementCommand::AlterTables { tables, change, force } => self.alter_placement(&tables, change, force)?,
            PlacementCommand::MoveChunk(asked) => self.move_chunk(asked)?,
            PlacementCommand::CancelMove { operation } => self.cancel_move(&operation)?,
            PlacementCommand::PauseBalancing(is_paused) => {
                return self.set_setting(plan::BALANCING.to_owned(), is_paused.then(|| "paused".to_owned()));
            }
        }
        Ok(Reply::Done)
    }

    fn extend_oracle(&mut self, upto: Ts) -> Outcome {
        if upto <= self.oracle_upto {
            return Err(Refusal::Protocol(format!("timestamps up to {} are given out already", self.oracle_upto)));
        }
        self.oracle_upto = upto;
        Ok(Reply::Done)
    }

    #[must_use]
    pub fn version(&self) -> CatalogVersion {
        self.version
    }

    /// Upper end of the timestamps that may have been given out.
    #[must_use]
    pub fn oracle_upto(&self) -> Ts {
        self.oracle_upto
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    pub fn access_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes().filter(|node| node.role == NodeRole::Access)
    }

    /// Whether a node with this id is or was in the cluster.
    #[must_use]
    pub fn gave_node_id(&self, id: NodeId) -> bool {
        id.0 > 0 && id.0 <= self.counters.node
    }

    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        self.chunks.values()
    }

    /// The chunks of which a node has a replica, dropped ones included.
    pub fn chunks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Chunk>> {
        self.copies.range((node, ChunkId(0))..=(node, ChunkId(u64::MAX))).filter_map(|(_, id)| self.any_chunk(*id))
    }

    /// An active or a dropped chunk.
    pub(crate) fn any_chunk(&self, id: ChunkId) -> Option<&Arc<Chunk>> {
        self.chunks.get(&id).or_else(|| self.dropping.get(&id))
    }

    #[must_use]
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables.get(&id)
    }

    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// The newest state of an object; `None` if it was removed.
    #[must_use]
    pub fn catalog_object(&self, key: &CatalogObjectKey) -> Option<CatalogObject> {
        Some(match key {
            CatalogObjectKey::Table(id) => CatalogObject::Table(Table::clone(self.tables.get(id)?)),
            CatalogObjectKey::Group(id) => CatalogObject::Group(PlacementGroup::clone(self.groups.get(id)?)),
            CatalogObjectKey::Chunk(id) => CatalogObject::Chunk(Chunk::clone(self.any_chunk(*id)?)),
            CatalogObjectKey::Node(id) => CatalogObject::Node(Node::clone(self.nodes.get(id)?)),
            CatalogObjectKey::Setting(name) => {
                CatalogObject::Setting(Setting { name: name.clone(), value: self.settings.get(name)?.clone() })
            }
            CatalogObjectKey::Object(oid) => CatalogObject::Object(Object::clone(self.objects.get(oid)?)),
            CatalogObjectKey::Role(id) => CatalogObject::Role(Role::clone(self.roles.get(id)?)),
            CatalogObjectKey::Access(object) => CatalogObject::Access(Access::clone(self.access.get(object)?)),
            CatalogObjectKey::Workspace(oid) => CatalogObject::Workspace(Workspace::clone(self.workspaces.get(oid)?)),
            CatalogObjectKey::Comment(object, column) => {
                CatalogObject::Comment(Comment::clone(self.comments.get(&(*object, *column))?))
            }
            CatalogObjectKey::Job(id) => CatalogObject::Job(Job::clone(self.jobs.get(id)?)),
            CatalogObjectKey::Database(id) => CatalogObject::Database(Database::clone(self.databases.get(id)?)),
        })
    }

    /// The whole catalog as a change from nothing.
    #[must_use]
    pub fn whole(&self) -> CatalogDelta {
        CatalogDelta {
            from: CatalogVersion(0),
            to: self.version,
            changed: self.catalog_objects().collect(),
            removed: Vec::new(),
        }
    }

    /// All objects, copied one by one.
    pub fn catalog_objects(&self) -> impl Iterator<Item = CatalogObject> + Send + '_ {
        let settings = self.settings.iter();
        (self.groups.values().map(|group| CatalogObject::Group(PlacementGroup::clone(group))))
            .chain(self.nodes.values().map(|node| CatalogObject::Node(Node::clone(node))))
            .chain(self.databases.values().map(|database| CatalogObject::Database(Database::clone(database))))
            .chain(self.tables.values().map(|table| CatalogObject::Table(Table::clone(table))))
            .chain(
                self.chunks
                    .values()
                    .chain(self.dropping.values())
                    .map(|chunk| CatalogObject::Chunk(Chunk::clone(chunk))),
            )
            .chain(
                settings
                    .map(|(name, value)| CatalogObject::Setting(Setting { name: name.clone(), value: value.clone() })),
            )
            .chain(self.objects.values().map(|object| CatalogObject::Object(Object::clone(object))))
            .chain(self.roles.values().map(|role| CatalogObject::Role(Role::clone(role))))
            .chain(self.access.values().map(|access| CatalogObject::Access(Access::clone(access))))
            .chain(self.workspaces.values().map(|workspace| CatalogObject::Workspace(Workspace::clone(workspace))))
            .chain(self.comments.values().map(|comment| CatalogObject::Comment(Comment::clone(comment))))
            .chain(self.jobs.values().map(|job| CatalogObject::Job(Job::clone(job))))
    }

    /// Keys of the objects that were created, changed or removed since the last call.
    pub fn take_changed(&mut self) -> Vec<CatalogObjectKey> {
        std::mem::take(&mut self.changed).into_iter().collect()
    }

    fn allocate_oids(&mut self, count: u32) -> Outcome {
        let first = self.counters.oid + 1;
        let last = self.counters.oid.checked_add(count).filter(|last| *last < u32::MAX / 2);
        self.counters.oid = last.ok_or_else(|| Refusal::catalog(PROGRAM_LIMIT_EXCEEDED, "there are no OIDs left"))?;
        Ok(Reply::Oid(first))
    }

    fn next_oid(&mut self) -> u32 {
        self.counters.oid += 1;
        self.counters.oid
    }

    fn put_table(&mut self, table: Table) {
        self.changed.insert(CatalogObjectKey::Table(table.id));
        self.names.insert(name_of(&table), table.id);
        self.tables.insert(table.id, Arc::new(table));
    }

    fn put_group(&mut self, group: PlacementGroup) {
        self.changed.insert(CatalogObjectKey::Group(group.id));
        self.groups.insert(group.id, Arc::new(group));
    }

    fn put_chunk(&mut self, chunk: Chunk) {
        self.changed.insert(CatalogObjectKey::Chunk(chunk.id));
        let (id, chunk) = (chunk.id, Arc::new(chunk));
        let before = match chunk.state {
            ChunkState::Active => self.chunks.insert(id, Arc::clone(&chunk)),
            ChunkState::Dropping => self.dropping.insert(id, Arc::clone(&chunk)),
        };
        // A failover changes neither index, so unchanged entries are not written.
        if chunk.state == ChunkState::Active && before.as_deref().map(chunk_cell) != Some(chunk_cell(&chunk)) {
            self.cells.insert(chunk_cell(&chunk), id);
        }
        for node in before.iter().flat_map(|before| before.nodes()).filter(|node| !chunk.lists(*node)) {
            self.copies.remove(&(node, id));
        }
        for node in chunk.nodes().filter(|node| before.as_ref().is_none_or(|before| !before.lists(*node))) {
            self.copies.insert((node, id));
        }
    }

    fn put_node(&mut self, node: Node) {
        self.changed.insert(CatalogObjectKey::Node(node.id));
        self.nodes.insert(node.id, Arc::new(node));
    }
}

fn name_of(table: &Table) -> (DatabaseId, String, String) {
    (table.database, table.namespace.clone(), table.name.clone())
}

fn chunk_cell(chunk: &Chunk) -> Cell {
    Cell { table: chunk.table, slot: chunk.slot, start: chunk.range.start }
}
