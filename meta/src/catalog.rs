//! The catalog: the objects of the cluster and the places of their data. Every member applies the same commands in the
//! same order, and so has the same catalog. Applying is therefore synchronous, total and pure. A rejected command is an
//! ordinary answer.

mod hypertables;
mod groups;
mod slot_counts;
mod chosen_slots;
mod data_nodes;
mod attachments;
mod chunks;
mod compression;
mod tables;
mod constraints;
mod continuous;
mod databases;
mod dimensions;
mod timeline;
mod handovers;
mod history;
mod proposals;
mod compatible_changes;
mod time_index;
pub mod snapshot;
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
mod slow_nodes;
mod standby;
pub mod next_periods;

#[cfg(test)]
mod tests;
mod templates;
mod restores;
mod lost_chunks;
mod transfers;
mod upgrades;
mod validate;
mod pending_ddl;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use history::CatalogHistory;
use imbl::{OrdMap, OrdSet};
use meridian_proto::catalog::{
    CatalogDelta, CatalogObject, CatalogObjectKey, Chunk, ChunkCell, ChunkState, ClusterSetting, Node, NodeRole,
    PlacementGroup, Table,
};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::database::{Database, Databases};
use meridian_proto::job::{FIRST_JOB, Job};
use meridian_proto::object::{ObjectComment, SchemaObject};
use meridian_proto::pending_ddl::PendingDdlEntry;
use meridian_proto::placement::PlacementCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{ObjectAcl, Role};
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;
use meridian_proto::{
    CatalogVersion, ChunkId, ColumnId, DatabaseId, GroupId, JobId, NodeId, Rejection, RoleId, StartNonce, TableId, Ts,
};
pub(crate) use proposals::LeaderNonce;
use proposals::ProposalCache;
pub use proposals::{CommandProposal, ProposalResult};
use time_index::AlterationVersions;
pub(crate) use time_index::TimeIndex;

/// Largest catalog that debug builds validate after every command.
const VALIDATED_CHUNKS_MAX: usize = 10_000;
const VALIDATED_TABLES_MAX: usize = 200;

/// The result of a command.
pub type CommandOutcome = Result<CommandReply, Rejection>;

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
    cells: OrdMap<ChunkCell, ChunkId>,
    /// Dropped chunks. Other nodes may still ask for their decisions (R14).
    dropping: OrdMap<ChunkId, Arc<Chunk>>,
    /// The replicas of all chunks, dropped ones included, by node.
    replicas: OrdSet<(NodeId, ChunkId)>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    /// Nonce of each node's last start, if the start had one.
    start_nonces: BTreeMap<NodeId, StartNonce>,
    settings: BTreeMap<String, String>,
    /// Sequences, views and schemas, by oid.
    objects: OrdMap<u32, Arc<SchemaObject>>,
    /// Without the bootstrap role as long as nobody has changed it, and without PostgreSQL's predefined ones.
    roles: BTreeMap<RoleId, Arc<Role>>,
    /// Owners and grants by the object's oid; absent while they are the initial ones.
    access: OrdMap<u32, Arc<ObjectAcl>>,
    jobs: OrdMap<JobId, Arc<Job>>,
    pending_ddls: BTreeMap<u32, Arc<PendingDdlEntry>>,
    comments: BTreeMap<(u32, ColumnId), Arc<ObjectComment>>,
    /// Upper end of the timestamps that may have been given out.
    oracle_upto: Ts,
    time_index: TimeIndex,
    alterations: AlterationVersions,
    proposals: ProposalCache,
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
    pub fn apply(&mut self, index: u64, command: MetaCommand) -> CommandOutcome {
        let version = CatalogVersion(index);
        assert!(version > self.version, "entry {index} is applied after version {}", self.version);
        self.cluster_version().require(command.version(), "this change of the catalog")?;

        let changed_before = std::mem::take(&mut self.changed);
        let definitions = self.definitions();
        let lacked_rows = self.lacks_replayed_rows();
        let version_before = self.cluster_version();

        let outcome = match command {
            // Time index entries cannot conflict with pending DDL.
            command @ MetaCommand::AppendTimeIndex { .. } => self.apply_one(version, command),
            command if self.concerns_pending_ddl(&command) => self.apply_guarded(version, command),
            MetaCommand::Batch(commands) => self.apply_batch(version, commands),
            command => self.apply_one(version, command),
        };

        self.drop_stray_comments();
        if version_before < ClusterVersion::THIRD && self.cluster_version() >= ClusterVersion::THIRD {
            self.adopt_ingest_tables();
        }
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
    fn apply_batch(&mut self, version: CatalogVersion, commands: Vec<MetaCommand>) -> CommandOutcome {
        let before = self.clone();
        let mut created = Vec::new();
        let mut dropped = Vec::new();
        for command in &commands {
            if let MetaCommand::DropObject { oid } = command {
                dropped.push(*oid);
            }
        }

        let apply = |mut command: MetaCommand| {
            if let MetaCommand::CreateObject { object, .. } = &mut command {
                objects::name_created_owner(object, &created);
            }
            if let MetaCommand::AlterTable { table, from } = &mut command
                && let Some(now) = self.tables.get(&table.id)
                && (from.0 == 0 || before.tables.get(&table.id).is_some_and(|was| was.schema.version == *from))
            {
                *from = now.schema.version;
            }

            let name = match &command {
                MetaCommand::CreateTable(create) => Some((create.namespace.clone(), create.name.clone())),
                _ => None,
            };

            let reply = self.apply_one(version, command)?;
            created.extend(name.and_then(|(namespace, name)| self.table_id(&namespace, &name)));
            Ok(reply)
        };

        let replies: Result<Vec<_>, _> = commands.into_iter().map(apply).collect();
        match replies.and_then(|replies| self.check_changed_keys().map(|()| replies)) {
            Ok(replies) => {
                for oid in dropped {
                    self.pass_on_reached(&before, oid);
                }
                Ok(CommandReply::Batch(replies))
            }
            Err(rejection) => {
                *self = before;
                Err(rejection)
            }
        }
    }

    fn apply_one(&mut self, version: CatalogVersion, command: MetaCommand) -> CommandOutcome {
        self.check_standby_takes(&command)?;
        match command {
            MetaCommand::CreateTable(create) => self.create_table(version, create),
            MetaCommand::DropTable { namespace, name, if_exists } => self.drop_table(&namespace, &name, if_exists),
            MetaCommand::AlterTable { table, from } => self.alter_table(*table, from),
            MetaCommand::CreateHypertable(create) => self.create_hypertable(create),
            MetaCommand::SetCompression(set) => self.set_compression(&set),
            MetaCommand::ChooseSeries { table, schema_version, columns, reason } => {
                self.choose_series(table, schema_version, columns, reason)
            }
            MetaCommand::ChooseSlots { table, choice } => self.choose_slots(table, choice),
            MetaCommand::ChangeDimensions(change) => self.change_dimensions(change),
            MetaCommand::AllocateChunks { cells, takes_turns, at } => self.allocate_chunks(&cells, takes_turns, at),
            MetaCommand::JoinNode(join) => self.join_node(join),
            MetaCommand::StartNode { start, address, sql_address, shards, log_end, release } => {
                self.start_node(&start, nodes::StartAnnouncement { address, sql_address, shards, log_end, release })
            }
            MetaCommand::RaiseVersion(version) => self.raise_version(version),
            MetaCommand::ExpectSetting { name, value } => self.expect_setting(&name, value.as_deref()),
            MetaCommand::Replay(replay) => self.replay(version, replay),
            MetaCommand::Rehearsal => Ok(CommandReply::Done),
            MetaCommand::Placement(command) => self.apply_placement(command),
            MetaCommand::SetNodeState { node, state } => self.set_node_state(node, state),
            MetaCommand::RemoveNode { node } => self.remove_node(node),
            MetaCommand::SetSetting { name, value } => self.set_setting(name, value),
            MetaCommand::ReopenChunk { chunk, epoch } => self.reopen_chunk(chunk, epoch),
            MetaCommand::DropChunks { table, chunks } => self.drop_chunks(table, &chunks),
            MetaCommand::DropSealedChunks(sealed) => self.drop_sealed_chunks(&sealed),
            MetaCommand::ForgetChunks { chunks } => self.forget_chunks(&chunks),
            MetaCommand::CreateObject { object, replaces, if_not_exists } => {
                self.create_object(object, replaces, if_not_exists)
            }
            MetaCommand::AlterObject(object) => self.alter_object(object),
            MetaCommand::SetRefreshState { view, refresh_state, read_chunks } => {
                self.set_refresh_state(view, refresh_state, &read_chunks)
            }
            MetaCommand::DropObject { oid } => self.drop_object(oid),
            MetaCommand::AdvanceSequence { oid, count } => self.advance_sequence(oid, count),
            MetaCommand::CreateRole(role) => self.create_role(*role),
            MetaCommand::AlterRole(role) => self.alter_role(*role),
            MetaCommand::EditRole(edit) => self.edit_role(&edit),
            MetaCommand::DropRole { role } => self.drop_role(role),
            MetaCommand::ChangeAccess { object, change } => self.change_access(&object, change),
            MetaCommand::AllocateProducer => {
                self.counters.producer += 1;
                Ok(CommandReply::Producer(self.counters.producer.into()))
            }
            MetaCommand::ExtendOracle { upto } => self.extend_oracle(upto),
            MetaCommand::AppendTimeIndex { entries, follows_gap } => self.append_time_entries(&entries, follows_gap),
            MetaCommand::AllocateJob => self.allocate_job(),
            MetaCommand::CreateJob(job) => self.create_job(*job),
            MetaCommand::AlterJob(alter) => self.alter_job(*alter),
            MetaCommand::DropJob { id } => self.drop_job(id),
            MetaCommand::StartJob { id, run, node, at } => self.start_job(id, run, node, at),
            MetaCommand::FinishJob { id, run, at, next_start, failure } => {
                self.finish_job(id, run, at, next_start, failure)
            }
            MetaCommand::OpenPendingDdl { node } => self.open_pending_ddl(node),
            MetaCommand::AllocateOids { count } => self.allocate_oids(count),
            MetaCommand::SetComment(comment) => {
                self.put_comment(ObjectComment { object: self.scope.key_of(comment.object), ..comment });
                Ok(CommandReply::Done)
            }
            MetaCommand::CreateDatabase { database, owner, template } => {
                self.create_database(version, *database, owner, template)
            }
            MetaCommand::AlterDatabase(database) => self.alter_database(*database),
            MetaCommand::EditDatabase(edit) => self.edit_database(&edit),
            MetaCommand::DropDatabase(id) => self.drop_database(id),
            MetaCommand::ChangeDatabase(change) => self.change_database(&change),
            MetaCommand::FinishSchemaRename(rename) => self.finish_schema_rename(&rename),
            MetaCommand::PendingDdl { .. } | MetaCommand::Batch(_) => Err(Rejection::Protocol(
                "a batch of catalog commands cannot hold another batch or pending DDL".to_owned(),
            )),
        }
    }

    fn apply_placement(&mut self, command: PlacementCommand) -> CommandOutcome {
        match command {
            PlacementCommand::Propose { node, proposals } => self.grant_proposals(node, &proposals),
            PlacementCommand::DiscardReplica { chunk, node } => self.discard_replica(chunk, node)?,
            PlacementCommand::LoseNodes { nodes, doubtful } => self.lose_nodes(&nodes, &doubtful),
            PlacementCommand::HandOver(request) => self.hand_over(&request),
            PlacementCommand::Steer(steps) => steps.into_iter().for_each(|step| self.steer(step)),
            PlacementCommand::PlaceSlots { group, slots } => self.place_slots(group, slots),
            PlacementCommand::AlterNode { node, change } => self.alter_node(node, change)?,
            PlacementCommand::ReplaceNode { node } => return self.replace_node(node).map(CommandReply::Node),
            PlacementCommand::DeleteNode { node, force } => self.delete_node(node, force)?,
            PlacementCommand::AlterTables { tables, change, force } => self.alter_placement(&tables, change, force)?,
            PlacementCommand::MoveChunk(request) => self.move_chunk(request)?,
            PlacementCommand::CancelMove { operation } => self.cancel_move(&operation)?,
            PlacementCommand::PauseBalancing(is_paused) => {
                return self.set_setting(plan::BALANCING.to_owned(), is_paused.then(|| "paused".to_owned()));
            }
        }
        Ok(CommandReply::Done)
    }

    fn extend_oracle(&mut self, upto: Ts) -> CommandOutcome {
        if upto <= self.oracle_upto {
            return Err(Rejection::Protocol(format!("timestamps up to {} are given out already", self.oracle_upto)));
        }
        self.oracle_upto = upto;
        Ok(CommandReply::Done)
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
        self.replicas.range((node, ChunkId(0))..=(node, ChunkId(u64::MAX))).filter_map(|(_, id)| self.any_chunk(*id))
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
                CatalogObject::Setting(ClusterSetting { name: name.clone(), value: self.settings.get(name)?.clone() })
            }
            CatalogObjectKey::Object(oid) => CatalogObject::Object(SchemaObject::clone(self.objects.get(oid)?)),
            CatalogObjectKey::Role(id) => CatalogObject::Role(Role::clone(self.roles.get(id)?)),
            CatalogObjectKey::Access(object) => CatalogObject::Access(ObjectAcl::clone(self.access.get(object)?)),
            CatalogObjectKey::PendingDdl(oid) => {
                CatalogObject::PendingDdl(PendingDdlEntry::clone(self.pending_ddls.get(oid)?))
            }
            CatalogObjectKey::Comment(object, column) => {
                CatalogObject::Comment(ObjectComment::clone(self.comments.get(&(*object, *column))?))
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
            .chain(settings.map(|(name, value)| {
                CatalogObject::Setting(ClusterSetting { name: name.clone(), value: value.clone() })
            }))
            .chain(self.objects.values().map(|object| CatalogObject::Object(SchemaObject::clone(object))))
            .chain(self.roles.values().map(|role| CatalogObject::Role(Role::clone(role))))
            .chain(self.access.values().map(|access| CatalogObject::Access(ObjectAcl::clone(access))))
            .chain(
                self.pending_ddls
                    .values()
                    .map(|pending_ddl| CatalogObject::PendingDdl(PendingDdlEntry::clone(pending_ddl))),
            )
            .chain(self.comments.values().map(|comment| CatalogObject::Comment(ObjectComment::clone(comment))))
            .chain(self.jobs.values().map(|job| CatalogObject::Job(Job::clone(job))))
    }

    /// Keys of the objects that were created, changed or removed since the last call.
    pub fn take_changed(&mut self) -> Vec<CatalogObjectKey> {
        std::mem::take(&mut self.changed).into_iter().collect()
    }

    fn allocate_oids(&mut self, count: u32) -> CommandOutcome {
        let first = self.counters.oid + 1;
        let last = self.counters.oid.checked_add(count).filter(|last| *last < u32::MAX / 2);
        self.counters.oid = last.ok_or_else(|| Rejection::catalog(PROGRAM_LIMIT_EXCEEDED, "there are no OIDs left"))?;
        Ok(CommandReply::Oid(first))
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
            self.replicas.remove(&(node, id));
        }
        for node in chunk.nodes().filter(|node| before.as_ref().is_none_or(|before| !before.lists(*node))) {
            self.replicas.insert((node, id));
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

fn chunk_cell(chunk: &Chunk) -> ChunkCell {
    ChunkCell { table: chunk.table, slot: chunk.slot, start: chunk.range.start }
}
