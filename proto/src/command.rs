//! Commands to the catalog, the content of Raft entries. Meta answers each with a [`CommandReply`] or a rejection.
//!
//! Commands and objects are mutually recursive: pending DDL is a [`CatalogObject`] that holds commands, and the
//! commands of a restore or a standby hold objects.

use crate::chosen_slots::SlotChoice;
use crate::chunk::{Chunk, ChunkCell, IntentChunks, PlacementGroup};
use crate::compression::CompressionChange;
use crate::constraint::{Constraint, GeneratedColumn};
use crate::continuous::RefreshState;
use crate::database::{Database, DatabaseChange, SchemaRename};
use crate::edit::CatalogEdit;
use crate::ids::{
    ChunkId, ColumnId, DatabaseId, Epoch, GroupId, Incarnation, JobId, NodeId, ProducerId, RoleId, SchemaVersion,
    TableId, Ts,
};
use crate::job::{Job, JobSchedule, UserAction};
use crate::node::{Node, NodeRole, NodeState};
use crate::object::{ObjectComment, ObjectKind, SchemaObject, SequenceRange};
use crate::object_key::CatalogObjectKey;
use crate::packed::PackedType;
use crate::placement::{NodeChange, PlacementCommand};
use crate::release::{ClusterVersion, Release};
use crate::replicas::LogEnd;
use crate::role::{AccessChange, ObjectAcl, ObjectName, READ_SERVER_FILES, Role, WHOLE_OBJECT, WRITE_SERVER_FILES};
use crate::schema::Column;
use crate::series::SeriesReason;
use crate::setting::ClusterSetting;
use crate::start::ProcessStart;
use crate::table::{Dimension, Table, TableFence};
use crate::table_lock::TableLock;
use crate::time::TimeUs;
use crate::time_index::TimeIndexEntry;
use crate::transfer_state::{BackupTransfer, CounterFloors, TransferKind, TransferProgress};
use crate::types::SqlType;

/// A change of the catalog. Applying it is synchronous and total. A rejected command is an ordinary answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaCommand {
    CreateTable(CreateTable),
    DropTable {
        namespace: String,
        name: String,
        if_exists: bool,
    },
    /// Replaces a table's definition, unless the table has changed since its schema had the version `from`. In a batch
    /// that is the version before the batch, or 0 for any.
    AlterTable {
        table: Box<Table>,
        from: SchemaVersion,
    },
    CreateHypertable(CreateHypertable),
    SetCompression(SetCompression),
    ChangeDimensions(ChangeDimensions),
    /// Stores the series columns that a data node has chosen, unless the table has some. This is no DDL: the schema
    /// version stays. Rejected with `Conflict` if the table has another version.
    ChooseSeries {
        table: TableId,
        schema_version: SchemaVersion,
        columns: Vec<ColumnId>,
        reason: SeriesReason,
    },
    /// Changes the slots that Meridian chooses for a hypertable (R67, R68).
    ChooseSlots {
        table: TableId,
        choice: SlotChoice,
    },
    /// Creates chunks for cells. Idempotent: a cell keeps the chunk that it has.
    AllocateChunks {
        cells: Vec<ChunkCell>,
        /// Whether chunks of tables without a space key rotate over the shards of their node.
        takes_turns: bool,
        /// Time of creation, by the clock of the proposer.
        at: Option<TimeUs>,
    },
    /// Adds a node to the cluster, or changes the address of one. Idempotent by (role, name).
    JoinNode(JoinNode),
    /// Announces a new process of a node (R3). Raises the epoch of every chunk on the node, in the same entry.
    StartNode {
        start: ProcessStart,
        address: String,
        sql_address: Option<String>,
        shards: u16,
        log_end: LogEnd,
        release: Release,
    },
    Placement(PlacementCommand),
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    /// Removes a node. Rejected while the node has chunks.
    RemoveNode {
        node: NodeId,
    },
    SetSetting {
        name: String,
        value: Option<String>,
    },
    /// Fails its batch with `Conflict` unless the setting has this value.
    ExpectSetting {
        name: String,
        value: Option<String>,
    },
    Replay(CatalogReplay),
    /// Ends the seal of a chunk by raising its epoch. Does nothing if the epoch has changed.
    ReopenChunk {
        chunk: ChunkId,
        epoch: Epoch,
    },
    /// Marks chunks of a table as dropped (R14), and answers those that were there.
    DropChunks {
        table: TableId,
        chunks: Vec<ChunkId>,
    },
    /// Drops chunks that were sealed without rows in these epochs (R17). A chunk with another epoch stays.
    DropSealedChunks(Vec<(ChunkId, Epoch)>),
    /// Removes dropped chunks whose decisions all participants have logged (R14). Idempotent.
    ForgetChunks {
        chunks: Vec<ChunkId>,
    },
    AllocateProducer,
    /// Lets the leader that proposed it give out timestamps up to this one (R1). This does not change the catalog's
    /// version.
    ExtendOracle {
        upto: Ts,
    },
    /// Appends the leader's time index entries (R33). This does not change the catalog's version. Idempotent.
    AppendTimeIndex {
        entries: Vec<TimeIndexEntry>,
        /// Whether entries before the first one may have been lost.
        follows_gap: bool,
    },
    CreateObject {
        object: SchemaObject,
        /// CREATE OR REPLACE: replaces a view of the same name.
        replaces: bool,
        if_not_exists: bool,
    },
    /// Replaces an object's definition.
    AlterObject(SchemaObject),
    DropObject {
        oid: u32,
    },
    /// Replaces the refresh state of a continuous aggregate by its next revision.
    SetRefreshState {
        view: u32,
        refresh_state: RefreshState,
        /// The source's chunks at the refresh, if the aggregate was not in the catalog then.
        read_chunks: Vec<ChunkId>,
    },
    /// Takes up to `count` values of a sequence.
    AdvanceSequence {
        oid: u32,
        count: u64,
    },
    /// The catalog gives the role its id, unless the transaction has allocated one.
    CreateRole(Box<Role>),
    /// Replaces a role, unless it was changed since it had this revision.
    AlterRole(Box<Role>),
    /// Changes parts of a role. Rejected with `Conflict` if another transaction has changed the same ones.
    EditRole(Box<CatalogEdit<Role>>),
    DropRole {
        role: RoleId,
    },
    ChangeAccess {
        object: ObjectName,
        change: AccessChange,
    },
    /// Gives out the id of a new job.
    AllocateJob,
    /// Rejected if the table has a job with the same procedure.
    CreateJob(Box<Job>),
    AlterJob(Box<AlterJob>),
    DropJob {
        id: JobId,
    },
    /// Gives a node the lease of a job's next run, unless another node has it or had it.
    StartJob {
        id: JobId,
        /// Number of the run: one more than those that the node knows of.
        run: u64,
        node: NodeId,
        at: TimeUs,
    },
    FinishJob {
        id: JobId,
        run: u64,
        at: TimeUs,
        /// Not used if the job was given another time while it ran.
        next_start: TimeUs,
        failure: Option<JobFailure>,
    },
    /// Opens pending DDL for a transaction or session of an access node, and returns its OID.
    OpenPendingDdl {
        node: NodeId,
    },
    PendingDdl {
        oid: u32,
        step: PendingDdlStep,
    },
    /// Gives out consecutive OIDs for objects of an open transaction, and answers the first.
    AllocateOids {
        count: u32,
    },
    /// Replaces a comment. An empty text removes it.
    SetComment(ObjectComment),
    /// Creates a database with the definitions of a template, and answers its OID. The tables have no rows yet.
    CreateDatabase {
        database: Box<Database>,
        owner: RoleId,
        template: DatabaseId,
    },
    /// Replaces a database's properties, unless they were changed since they had this revision.
    AlterDatabase(Box<Database>),
    /// Like [`Self::EditRole`], for the settings of a database.
    EditDatabase(Box<CatalogEdit<Database>>),
    /// Drops a database with all that it contains.
    DropDatabase(DatabaseId),
    ChangeDatabase(DatabaseChange),
    /// Makes jobs, `integer_now` functions and default privileges follow. Rejected if a member has stayed behind.
    FinishSchemaRename(SchemaRename),
    /// Raises the cluster version (R43). Rejected unless every node runs a release that has it. Idempotent.
    RaiseVersion(ClusterVersion),
    /// Stands for a command of the next cluster version, in tests that mix two releases. It changes nothing.
    Rehearsal,
    /// DDL of one transaction: all or none, one catalog version (promise 4).
    Batch(Vec<MetaCommand>),
}

impl MetaCommand {
    /// The first cluster version that has this command, with the fields that it uses (R43).
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        match self {
            Self::EditRole(_) | Self::EditDatabase(_) | Self::ChooseSlots { .. } => ClusterVersion::THIRD,
            // An earlier release would take it for a grant on the whole table.
            Self::ChangeAccess { change: AccessChange::Grant(grant) | AccessChange::Revoke { grant, .. }, .. }
                if grant.column != WHOLE_OBJECT =>
            {
                ClusterVersion::THIRD
            }
            _ if self.restores_chosen_slots() || self.has_collations() => ClusterVersion::THIRD,
            _ if self.copied_objects().iter().any(has_collations_or_column_grants) => ClusterVersion::THIRD,
            _ if self.has_transition_tables() || self.has_table_without_columns() => ClusterVersion::THIRD,
            _ if self.has_key_options() => ClusterVersion::THIRD,
            _ if self.type_version() == ClusterVersion::THIRD => ClusterVersion::THIRD,
            Self::PendingDdl { step: PendingDdlStep::Transfer(step), .. } if step.restores_lost_chunks() => {
                ClusterVersion::THIRD
            }
            Self::CreateRole(role) if role.id != RoleId(0) => ClusterVersion::THIRD,
            Self::DropSealedChunks(_)
            | Self::ChooseSeries { .. }
            | Self::ChangeDatabase(_)
            | Self::FinishSchemaRename(_)
            | Self::SetCompression(SetCompression { is_by_time_alone: true, .. }) => ClusterVersion::SECOND,
            Self::ExpectSetting { .. } | Self::Replay(_) => ClusterVersion::SECOND,
            _ if self.names_file_role() => ClusterVersion::SECOND,
            Self::Rehearsal => ClusterVersion::NEXT,
            Self::Placement(PlacementCommand::AlterNode { change: NodeChange::Slow(_), .. }) => ClusterVersion::THIRD,
            Self::AlterTable { table, .. } if table.in_sync_min > 1 => ClusterVersion::SECOND,
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. }
                if tables.iter().any(|table| table.in_sync_min > 1) =>
            {
                ClusterVersion::SECOND
            }
            Self::Batch(commands) | Self::PendingDdl { step: PendingDdlStep::Prepare { commands, .. }, .. } => {
                commands.iter().map(Self::version).max().unwrap_or_default()
            }
            Self::CreateObject { object, .. } | Self::AlterObject(object) if object.view_options().is_some() => {
                ClusterVersion::SECOND
            }
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::Publish(restored)), .. }
                if restored.iter().any(has_view_options) =>
            {
                ClusterVersion::SECOND
            }
            Self::PendingDdl { step: PendingDdlStep::Transfer(step), .. } if step.extends_restores() => {
                ClusterVersion::SECOND
            }
            _ if self.has_missing_values() || self.has_row_security() => ClusterVersion::SECOND,
            _ => self.type_version(),
        }
    }

    /// The first cluster version that has the types of all columns that the command defines or copies.
    fn type_version(&self) -> ClusterVersion {
        let mut types = match self {
            Self::CreateObject { object, .. } | Self::AlterObject(object) => types_within(object),
            _ => self.columns().map(|column| &column.sql_type).collect(),
        };
        for copied in self.copied_objects() {
            match copied {
                CatalogObject::Table(table) => types.extend(table.schema.columns.iter().map(|column| &column.sql_type)),
                CatalogObject::Object(object) => types.extend(types_within(object)),
                _ => {}
            }
        }
        types.into_iter().map(version_of_type).max().unwrap_or_default()
    }

    fn has_collations(&self) -> bool {
        let is_own = match self {
            Self::CreateDatabase { database, .. } => database.collation.is_some(),
            Self::CreateObject { object, .. } | Self::AlterObject(object) => has_own_collations(object),
            _ => false,
        };
        is_own || self.columns().any(|column| column.collation.is_some())
    }

    fn has_transition_tables(&self) -> bool {
        let has_some = |object: &SchemaObject| match &object.kind {
            ObjectKind::Trigger(trigger) => trigger.has_transition_tables(),
            _ => false,
        };
        let is_copied = |copied: &CatalogObject| matches!(copied, CatalogObject::Object(object) if has_some(object));

        match self {
            Self::CreateObject { object, .. } | Self::AlterObject(object) => has_some(object),
            _ => self.copied_objects().iter().any(is_copied),
        }
    }

    fn has_table_without_columns(&self) -> bool {
        let is_copied = |copied: &CatalogObject| matches!(copied, CatalogObject::Table(table) if table.schema.columns.iter().any(Column::is_filler));
        self.columns().any(Column::is_filler) || self.copied_objects().iter().any(is_copied)
    }

    fn has_key_options(&self) -> bool {
        let has_some = |constraints: &[Constraint]| {
            let mut keys = constraints.iter().filter_map(Constraint::key);
            keys.any(|key| !key.options.is_empty() || !key.included.is_empty())
        };
        let is_copied =
            |copied: &CatalogObject| matches!(copied, CatalogObject::Table(table) if has_some(&table.constraints));

        match self {
            Self::CreateTable(create) => has_some(&create.constraints),
            Self::AlterTable { table, .. } => has_some(&table.constraints),
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. } => {
                tables.iter().any(|table| has_some(&table.constraints))
            }
            _ => self.copied_objects().iter().any(is_copied),
        }
    }

    /// The columns of the tables and types that the command defines.
    fn columns(&self) -> impl Iterator<Item = &Column> {
        let columns: Vec<&[Column]> = match self {
            Self::CreateTable(create) => vec![&create.columns],
            Self::AlterTable { table, .. } => vec![&table.schema.columns],
            Self::CreateObject { object, .. } | Self::AlterObject(object) => vec![object.parts()],
            Self::PendingDdl { step: PendingDdlStep::Fence(claim), .. } => vec![&claim.schema.columns],
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. } => {
                tables.iter().map(|table| table.schema.columns.as_slice()).collect()
            }
            _ => Vec::new(),
        };
        columns.into_iter().flatten()
    }

    /// The objects that a restore or a standby takes over from another catalog, which may have a later version.
    fn copied_objects(&self) -> &[CatalogObject] {
        match self {
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::Publish(restored)), .. } => {
                restored.as_slice()
            }
            Self::Replay(replay) => replay.changed.as_slice(),
            _ => &[],
        }
    }

    fn restores_chosen_slots(&self) -> bool {
        match self {
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. } => {
                tables.iter().any(Table::has_chosen_slots)
            }
            Self::Replay(replay) => replay
                .changed
                .iter()
                .any(|object| matches!(object, CatalogObject::Table(table) if table.has_chosen_slots())),
            _ => false,
        }
    }

    fn names_file_role(&self) -> bool {
        let is_new = |role: RoleId| [READ_SERVER_FILES, WRITE_SERVER_FILES].contains(&role);
        match self {
            Self::CreateRole(role) | Self::AlterRole(role) => role.member_of.iter().any(|group| is_new(group.role)),
            Self::ChangeAccess { change, .. } => match change {
                AccessChange::Own(role) => is_new(*role),
                AccessChange::Grant(grant) | AccessChange::Revoke { grant, .. } => is_new(grant.grantee),
            },
            _ => false,
        }
    }

    fn has_row_security(&self) -> bool {
        match self {
            Self::AlterTable { table, .. } => table.row_security.is_used(),
            Self::CreateRole(role) | Self::AlterRole(role) => role.bypasses_row_security,
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. } => {
                tables.iter().any(|table| table.row_security.is_used())
            }
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::Publish(restored)), .. } => {
                restored.iter().any(|object| matches!(object, CatalogObject::Role(role) if role.bypasses_row_security))
            }
            _ => false,
        }
    }

    fn has_missing_values(&self) -> bool {
        let any = |columns: &[Column]| columns.iter().any(|column| column.missing.is_some());
        match self {
            Self::AlterTable { table, .. } => any(&table.schema.columns),
            Self::PendingDdl { step: PendingDdlStep::Fence(claim), .. } => any(&claim.schema.columns),
            Self::PendingDdl { step: PendingDdlStep::Transfer(TransferStep::AddTables(tables)), .. } => {
                tables.iter().any(|table| any(&table.schema.columns))
            }
            _ => false,
        }
    }
}

/// The first cluster version whose catalog can hold the type (R43).
fn version_of_type(sql_type: &SqlType) -> ClusterVersion {
    match sql_type.innermost() {
        SqlType::Packed(PackedType::Bit(_) | PackedType::Varbit(_) | PackedType::Citext) => ClusterVersion::THIRD,
        SqlType::Packed(packed) if packed.range().is_some() => ClusterVersion::SECOND,
        _ => ClusterVersion::NONE,
    }
}

/// The types of a view's columns, or of the parts of a user's type.
fn types_within(object: &SchemaObject) -> Vec<&SqlType> {
    match &object.kind {
        ObjectKind::View(view) => view.types.iter().collect(),
        _ => object.parts().iter().map(|part| &part.sql_type).collect(),
    }
}

/// Whether the object is a collation, or a view whose columns have some.
fn has_own_collations(object: &SchemaObject) -> bool {
    match &object.kind {
        ObjectKind::View(view) => !view.collations.is_empty(),
        kind => matches!(kind, ObjectKind::Collation(_)),
    }
}

fn has_collations_or_column_grants(copied: &CatalogObject) -> bool {
    let is_collated = |column: &Column| column.collation.is_some();
    match copied {
        CatalogObject::Table(table) => table.schema.columns.iter().any(is_collated),
        CatalogObject::Object(object) => has_own_collations(object) || object.parts().iter().any(is_collated),
        CatalogObject::Database(database) => database.collation.is_some(),
        CatalogObject::Access(access) => access.grants.iter().any(|grant| grant.column != WHOLE_OBJECT),
        _ => false,
    }
}

fn has_view_options(restored: &CatalogObject) -> bool {
    matches!(restored, CatalogObject::Object(object) if object.view_options().is_some())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateTable {
    pub namespace: String,
    pub name: String,
    /// The catalog assigns the ids, in order, from 1. Ids given here are ignored.
    pub columns: Vec<Column>,
    pub if_not_exists: bool,
    /// Constraints name columns by the ids that the catalog will assign. Table 0 in a reference means this table.
    pub constraints: Vec<Constraint>,
    pub generated: Vec<GeneratedColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateHypertable {
    pub namespace: String,
    pub table: String,
    pub time_column: String,
    /// Hash dimensions: column and number of cells, `None` for the default number.
    pub space: Vec<(String, Option<u32>)>,
    /// Chunk interval; `None` for the default of the column's type.
    pub chunk_interval_us: Option<i64>,
    /// Replication factor; `None` for the setting `timescaledb.hypertable_replication_factor_default`, or else 1.
    pub replication_factor: Option<u16>,
    /// Names of the data nodes to use; empty for all.
    pub data_nodes: Vec<String>,
    pub if_not_exists: bool,
    /// All chunks of the table, which their primaries have sealed without rows in these epochs. The command is rejected
    /// if a chunk is missing here or has another epoch.
    pub sealed: Vec<(ChunkId, Epoch)>,
    /// Default indexes that the table gets with its dimensions.
    pub indexes: Vec<Constraint>,
}

/// `ALTER TABLE ... SET (timescaledb.compress ...)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetCompression {
    pub namespace: String,
    pub table: String,
    /// The new settings; `None` turns compression off.
    pub change: Option<CompressionChange>,
    /// Whether an empty `segment_by` is the user's wish, so that no series columns are chosen.
    pub is_by_time_alone: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeDimensions {
    pub namespace: String,
    pub table: String,
    pub change: DimensionChange,
    /// All chunks of the table, as in [`CreateHypertable`]. Needed for a change of hash dimensions only.
    pub sealed: Vec<(ChunkId, Epoch)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DimensionChange {
    /// Width of the chunks after the last one.
    ChunkInterval(i64),
    /// Function that returns the current integer time.
    IntegerNow(String),
    /// All hash dimensions, as in [`CreateHypertable`].
    Space(Vec<(String, Option<u32>)>),
    /// Other numbers of cells, or further hash dimensions, for the times that have no chunk yet (R41).
    Slots(Vec<(String, Option<u32>)>),
    /// New or changed declarations. Slots and chunks stay as they are.
    Declare(Vec<Dimension>),
}

/// A new definition of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterJob {
    pub id: JobId,
    pub config: String,
    pub schedule: JobSchedule,
    pub is_scheduled: bool,
    /// Time of the next run; `None` to keep it.
    pub next_start: Option<TimeUs>,
    pub action: Option<UserAction>,
    /// `None` to keep the name.
    pub name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFailure {
    pub sqlstate: String,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinNode {
    pub role: NodeRole,
    /// The node's name. If empty, the catalog names it `an1`, `dn1`, ...
    pub name: String,
    pub address: String,
    pub sql_address: Option<String>,
    pub shards: u16,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandReply {
    /// Done; there is nothing to return.
    Done,
    /// Nothing was done because of IF [NOT] EXISTS. Holds the text for a NOTICE.
    Skipped(String),
    Table {
        id: TableId,
        group: GroupId,
    },
    Hypertable {
        id: u32,
        table: TableId,
        created: bool,
    },
    Chunks(Vec<ChunkId>),
    Node(NodeId),
    Producer(ProducerId),
    Sequence(SequenceRange),
    Job(JobId),
    Oid(u32),
    Batch(Vec<CommandReply>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDdlEntry {
    pub oid: u32,
    /// The database whose objects the prepared DDL names.
    pub database: DatabaseId,
    /// Access node of the owner. Other nodes end the pending DDL once this incarnation is gone.
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub fences: Vec<TableFence>,
    /// The transaction's requests for strong locks, granted or not.
    pub locks: Vec<TableLock>,
    /// DDL that waits for the decision. The catalog rejects every change that would make this DDL fail.
    pub prepared: Vec<MetaCommand>,
    /// The transaction's rows; `None` until the DDL is prepared.
    pub intents: Option<IntentChunks>,
    /// Commit timestamp of the rows, once the DDL is applied.
    pub commit: Option<Ts>,
    /// The backup or restore that this entry is for.
    pub transfer: Option<BackupTransfer>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingDdlStep {
    /// Sets the stored columns of a table. The fence carries the schema version that it replaces.
    Fence(TableFence),
    /// Queues requests for strong locks. The catalog sets their places.
    Lock(Vec<TableLock>),
    /// Removes the requests with these numbers.
    Unlock(Vec<u64>),
    /// Prepares the DDL for the commit. Without intents there is no commit record, and the DDL is applied at once.
    Prepare {
        commands: Vec<MetaCommand>,
        intents: Option<IntentChunks>,
    },
    /// Applies the prepared DDL. Idempotent.
    Commit(Ts),
    Transfer(TransferStep),
    /// Drops the private schema and releases the fences and locks. Idempotent.
    Close {
        /// Whether the transaction was aborted, or all participants have logged its commit. Prepared DDL is not closed
        /// otherwise.
        is_resolved: bool,
    },
}

impl PendingDdlEntry {
    #[must_use]
    pub fn is_interrupted_restore(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.kind == TransferKind::Interrupted)
    }

    #[must_use]
    pub fn fence(&self, table: TableId) -> Option<&TableFence> {
        self.fences.iter().find(|claim| claim.table == table)
    }

    /// The write intents whose commit record the DDL waits for.
    #[must_use]
    pub fn in_doubt(&self) -> Option<&IntentChunks> {
        self.intents.as_ref().filter(|_| self.commit.is_none())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// A transfer that writes to the store gets a new number, above the one that it names.
    Begin(BackupTransfer, CounterFloors),
    /// Also proves that the pending DDL is still there.
    Report(TransferProgress),
    /// Keeps the chunks that are dropped from now on, or releases them.
    KeepDropped(bool),
    /// Notes a complete backup, with the time of its snapshot.
    Complete(TimeUs),
    /// Creates the tables in the pending DDL's private schema, without their constraints.
    AddTables(Vec<Table>),
    /// Creates chunks with one replica each, and answers their ids. Each cell comes with its time of creation.
    AddChunks(Vec<(ChunkCell, Option<TimeUs>)>),
    /// Gives the tables their names and constraints, and creates the other objects.
    Publish(Vec<CatalogObject>),
    /// Drops chunks of the pending DDL's tables.
    DropChunks(Vec<ChunkId>),
    /// Ends the pending DDL of a restore, and leaves nothing to resume.
    Discard,
    /// Makes a restore leave nothing to resume. Its chunks are about to get more than their backup's rows.
    EndResumption,
    /// Drops each lost chunk, and gives its place to a chunk of the pending DDL's tables, if there is one (R81).
    ReplaceChunks(Vec<(ChunkId, Option<ChunkId>)>),
}

impl TransferStep {
    /// Whether the step belongs to restores that resume, skip chunks or bring one database, which 0.2.0 lacks.
    #[must_use]
    pub fn extends_restores(&self) -> bool {
        match self {
            Self::Begin(transfer, _) => transfer.resumption.is_some() || transfer.kind == TransferKind::DatabaseRestore,
            step => matches!(step, Self::DropChunks(_) | Self::Discard | Self::EndResumption),
        }
    }

    fn restores_lost_chunks(&self) -> bool {
        match self {
            Self::Begin(transfer, _) => transfer.kind == TransferKind::ChunkRestore,
            step => matches!(step, Self::ReplaceChunks(_)),
        }
    }
}

/// The changes of its source's catalog that a standby applies (R56).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogReplay {
    pub floors: CounterFloors,
    /// Keys of the objects that go first. Chunks have the standby's ids.
    pub removed: Vec<CatalogObjectKey>,
    /// New and changed objects. A chunk stands for its cell, which gets a chunk unless it has one.
    pub changed: Vec<CatalogObject>,
}

/// One object of the catalog, as delivered to views.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogObject {
    Table(Table),
    Group(PlacementGroup),
    Chunk(Chunk),
    Node(Node),
    Setting(ClusterSetting),
    Object(SchemaObject),
    Role(Role),
    Access(ObjectAcl),
    Job(Job),
    PendingDdl(PendingDdlEntry),
    Comment(ObjectComment),
    Database(Database),
}

impl CatalogObject {
    #[must_use]
    pub fn key(&self) -> CatalogObjectKey {
        match self {
            Self::Table(table) => CatalogObjectKey::Table(table.id),
            Self::Group(group) => CatalogObjectKey::Group(group.id),
            Self::Chunk(chunk) => CatalogObjectKey::Chunk(chunk.id),
            Self::Node(node) => CatalogObjectKey::Node(node.id),
            Self::Setting(setting) => CatalogObjectKey::Setting(setting.name.clone()),
            Self::Object(object) => CatalogObjectKey::Object(object.oid),
            Self::Role(role) => CatalogObjectKey::Role(role.id),
            Self::Access(access) => CatalogObjectKey::Access(access.object),
            Self::PendingDdl(pending_ddl) => CatalogObjectKey::PendingDdl(pending_ddl.oid),
            Self::Comment(comment) => CatalogObjectKey::Comment(comment.object, comment.column),
            Self::Job(job) => CatalogObjectKey::Job(job.id),
            Self::Database(database) => CatalogObjectKey::Database(database.id),
        }
    }
}
