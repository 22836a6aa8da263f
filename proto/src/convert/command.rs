//! Commands and replies.

use super::catalog::{node_role, node_state};
use super::role::{change_access, read_change};
use super::{ConvertError, convert_all, into_all, narrow, required};
use crate::command::{CommandReply, CreateHypertable, CreateTable, JoinNode, MetaCommand, SetCompression};
use crate::compression::{CompressionChange, OrderByName};
use crate::database::{DatabaseChange, SchemaRename};
use crate::edit::CatalogEdit;
use crate::ids::{
    ChunkId, DatabaseId, Epoch, GroupId, Incarnation, JobId, NodeId, ProducerId, RoleId, SchemaVersion, StartNonce,
    TableId, Ts,
};
use crate::object::SequenceRange;
use crate::release::ClusterVersion;
use crate::replicas::LogEnd;
use crate::start::{PastStart, ProcessStart};
use crate::time::TimeUs;
use crate::wire;

impl From<PastStart> for wire::PastStart {
    fn from(past: PastStart) -> Self {
        Self { incarnation: past.incarnation.0, mark: past.nonce.0 }
    }
}

impl From<wire::PastStart> for PastStart {
    fn from(wire: wire::PastStart) -> Self {
        Self { incarnation: Incarnation(wire.incarnation), nonce: StartNonce(wire.mark) }
    }
}

impl From<ProcessStart> for wire::Start {
    fn from(start: ProcessStart) -> Self {
        Self {
            node: start.node.0,
            incarnation: start.incarnation.0,
            mark: start.nonce.0,
            before: into_all(start.before),
        }
    }
}

impl From<wire::Start> for ProcessStart {
    fn from(wire: wire::Start) -> Self {
        Self {
            node: NodeId(wire.node),
            incarnation: Incarnation(wire.incarnation),
            nonce: StartNonce(wire.mark),
            before: wire.before.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<LogEnd> for wire::start_node::LogEnd {
    fn from(end: LogEnd) -> Self {
        match end {
            LogEnd::Whole => Self::Whole,
            LogEnd::Unreadable => Self::Unreadable,
            LogEnd::Lost => Self::Lost,
        }
    }
}

impl From<wire::start_node::LogEnd> for LogEnd {
    fn from(end: wire::start_node::LogEnd) -> Self {
        use wire::start_node::LogEnd as Wire;
        match end {
            Wire::Whole => Self::Whole,
            Wire::Unreadable => Self::Unreadable,
            Wire::Lost => Self::Lost,
        }
    }
}

impl From<CreateTable> for wire::CreateTable {
    fn from(create: CreateTable) -> Self {
        Self {
            namespace: create.namespace,
            name: create.name,
            columns: into_all(create.columns),
            if_not_exists: create.if_not_exists,
            constraints: into_all(create.constraints),
            generated: into_all(create.generated),
        }
    }
}

impl TryFrom<wire::CreateTable> for CreateTable {
    type Error = ConvertError;

    fn try_from(wire: wire::CreateTable) -> Result<Self, ConvertError> {
        Ok(Self {
            namespace: wire.namespace,
            name: wire.name,
            columns: convert_all(wire.columns)?,
            if_not_exists: wire.if_not_exists,
            constraints: convert_all(wire.constraints)?,
            generated: convert_all(wire.generated)?,
        })
    }
}

impl From<CreateHypertable> for wire::CreateHypertable {
    fn from(create: CreateHypertable) -> Self {
        Self {
            namespace: create.namespace,
            table: create.table,
            time_column: create.time_column,
            space: create.space.into_iter().map(|(column, cells)| wire::SpaceSpec { column, cells }).collect(),
            chunk_interval_us: create.chunk_interval_us,
            replication_factor: create.replication_factor.map(u32::from),
            may_replicate: true,
            indexes: into_all(create.indexes),
            data_nodes: create.data_nodes,
            if_not_exists: create.if_not_exists,
            sealed: create.sealed.into_iter().map(|(chunk, epoch)| sealed_chunk(chunk, epoch)).collect(),
        }
    }
}

fn sealed_chunk(chunk: ChunkId, epoch: Epoch) -> wire::SealedChunk {
    wire::SealedChunk { chunk: chunk.0, epoch: epoch.0 }
}

impl TryFrom<wire::CreateHypertable> for CreateHypertable {
    type Error = ConvertError;

    fn try_from(wire: wire::CreateHypertable) -> Result<Self, ConvertError> {
        // An entry that an earlier release rejected must be rejected again when its log is replayed, as factor 0 is.
        let factor = wire.replication_factor.map(|factor| if factor > 1 && !wire.may_replicate { 0 } else { factor });
        Ok(Self {
            namespace: wire.namespace,
            table: wire.table,
            time_column: wire.time_column,
            space: wire.space.into_iter().map(|spec| (spec.column, spec.cells)).collect(),
            chunk_interval_us: wire.chunk_interval_us,
            replication_factor: factor.map(|n| narrow(n, "replication factor")).transpose()?,
            data_nodes: wire.data_nodes,
            indexes: convert_all(wire.indexes)?,
            if_not_exists: wire.if_not_exists,
            sealed: wire.sealed.into_iter().map(|sealed| (ChunkId(sealed.chunk), Epoch(sealed.epoch))).collect(),
        })
    }
}

impl From<SetCompression> for wire::SetCompression {
    fn from(set: SetCompression) -> Self {
        let enabled = set.change.is_some();
        let change = set.change.unwrap_or_default();
        let order_by = change.order_by.map(|columns| wire::OrderByNames { columns: into_all(columns) });
        Self {
            namespace: set.namespace,
            table: set.table,
            enabled,
            is_by_time_alone: set.is_by_time_alone,
            segment_by: change.segment_by.map(|names| wire::ColumnNames { names }),
            order_by,
        }
    }
}

impl TryFrom<wire::SetCompression> for SetCompression {
    type Error = ConvertError;

    fn try_from(wire: wire::SetCompression) -> Result<Self, ConvertError> {
        let change = CompressionChange {
            segment_by: wire.segment_by.map(|segment_by| segment_by.names),
            order_by: wire.order_by.map(|order_by| into_all(order_by.columns)),
        };
        Ok(Self {
            namespace: wire.namespace,
            table: wire.table,
            change: wire.enabled.then_some(change),
            is_by_time_alone: wire.is_by_time_alone,
        })
    }
}

impl From<OrderByName> for wire::OrderByName {
    fn from(order: OrderByName) -> Self {
        Self { column: order.column, descending: order.descending, nulls_first: order.nulls_first }
    }
}

impl From<wire::OrderByName> for OrderByName {
    fn from(wire: wire::OrderByName) -> Self {
        Self { column: wire.column, descending: wire.descending, nulls_first: wire.nulls_first }
    }
}

impl From<JoinNode> for wire::JoinNode {
    fn from(join: JoinNode) -> Self {
        Self {
            role: wire::NodeRole::from(join.role).into(),
            name: join.name,
            address: join.address,
            sql_address: join.sql_address,
            shards: join.shards.into(),
        }
    }
}

impl TryFrom<wire::JoinNode> for JoinNode {
    type Error = ConvertError;

    fn try_from(wire: wire::JoinNode) -> Result<Self, ConvertError> {
        Ok(Self {
            role: node_role(wire.role)?,
            name: wire.name,
            address: wire.address,
            sql_address: wire.sql_address,
            shards: narrow(wire.shards, "shard count")?,
        })
    }
}

impl From<MetaCommand> for wire::Command {
    fn from(command: MetaCommand) -> Self {
        use wire::command::Command as Wire;
        let command = match command {
            MetaCommand::CreateTable(create) => Wire::CreateTable(create.into()),
            MetaCommand::DropTable { namespace, name, if_exists } => {
                Wire::DropTable(wire::DropTable { namespace, name, if_exists })
            }
            MetaCommand::AlterTable { table, from } => {
                Wire::AlterTable(wire::AlterTable { table: Some((*table).into()), from: from.0 })
            }
            MetaCommand::CreateHypertable(create) => Wire::CreateHypertable(create.into()),
            MetaCommand::SetCompression(set) => Wire::SetCompression(set.into()),
            MetaCommand::ChooseSlots { table, choice } => {
                Wire::ChooseSlots(wire::ChooseSlots { table: table.0, choice: Some(choice.into()) })
            }
            MetaCommand::ChooseSeries { table, schema_version, columns, reason } => {
                Wire::ChooseSeries(wire::ChooseSeries {
                    table: table.0,
                    schema_version: schema_version.0,
                    columns: columns.into_iter().map(|column| column.0.into()).collect(),
                    reason: wire::SeriesReason::from(reason).into(),
                })
            }
            MetaCommand::ChangeDimensions(change) => Wire::ChangeDimensions(change.into()),
            MetaCommand::AllocateChunks { cells, takes_turns, at } => Wire::AllocateChunks(wire::AllocateChunks {
                cells: into_all(cells),
                takes_turns,
                at: at.map(|at| at.0),
            }),
            MetaCommand::JoinNode(join) => Wire::JoinNode(join.into()),
            MetaCommand::StartNode { start, address, sql_address, shards, log_end, release } => {
                Wire::StartNode(wire::StartNode {
                    release: Some(release.into()),
                    node: start.node.0,
                    incarnation: start.incarnation.0,
                    address,
                    sql_address,
                    shards: shards.into(),
                    mark: start.nonce.0,
                    before: into_all(start.before),
                    log_end: wire::start_node::LogEnd::from(log_end).into(),
                })
            }
            MetaCommand::Placement(command) => Wire::Placement(command.into()),
            MetaCommand::SetNodeState { node, state } => {
                Wire::SetNodeState(wire::SetNodeState { node: node.0, state: wire::NodeState::from(state).into() })
            }
            MetaCommand::RemoveNode { node } => Wire::RemoveNode(wire::RemoveNode { node: node.0 }),
            MetaCommand::SetSetting { name, value } => Wire::SetSetting(wire::SetSetting { name, value }),
            MetaCommand::ReopenChunk { chunk, epoch } => {
                Wire::ReopenChunk(wire::ReopenChunk { chunk: chunk.0, epoch: epoch.0 })
            }
            MetaCommand::SetRefreshState { view, refresh_state, read_chunks } => {
                let read_chunks = read_chunks.into_iter().map(u64::from).collect();
                Wire::SetProgress(wire::SetProgress { view, progress: Some(refresh_state.into()), read_chunks })
            }
            MetaCommand::DropChunks { table, chunks } => {
                let chunks = chunks.into_iter().map(u64::from).collect();
                Wire::DropChunks(wire::DropChunks { table: table.0, chunks })
            }
            MetaCommand::DropSealedChunks(sealed) => Wire::DropSealedChunks(wire::DropSealedChunks {
                sealed: sealed.into_iter().map(|(chunk, epoch)| sealed_chunk(chunk, epoch)).collect(),
            }),
            MetaCommand::ForgetChunks { chunks } => {
                Wire::ForgetChunks(wire::ForgetChunks { chunks: chunks.into_iter().map(|chunk| chunk.0).collect() })
            }
            MetaCommand::CreateObject { object, replaces, if_not_exists } => {
                Wire::CreateObject(wire::CreateObject { object: Some(object.into()), replaces, if_not_exists })
            }
            MetaCommand::AlterObject(object) => Wire::AlterObject(object.into()),
            MetaCommand::DropObject { oid } => Wire::DropObject(oid),
            MetaCommand::AdvanceSequence { oid, count } => Wire::AdvanceSequence(wire::AdvanceSequence { oid, count }),
            MetaCommand::CreateRole(role) => Wire::CreateRole((*role).into()),
            MetaCommand::AlterRole(role) => Wire::AlterRole((*role).into()),
            MetaCommand::EditRole(edit) => {
                let CatalogEdit { before, after } = *edit;
                Wire::EditRole(wire::RoleEdit { before: Some(before.into()), after: Some(after.into()) })
            }
            MetaCommand::EditDatabase(edit) => {
                let CatalogEdit { before, after } = *edit;
                Wire::EditDatabase(wire::DatabaseEdit { before: Some(before.into()), after: Some(after.into()) })
            }
            MetaCommand::DropRole { role } => Wire::DropRole(role.0),
            MetaCommand::ChangeAccess { object, change } => Wire::ChangeAccess(change_access(object, change)),
            MetaCommand::RaiseVersion(version) => Wire::RaiseVersion(version.0),
            MetaCommand::ExpectSetting { name, value } => Wire::ExpectSetting(wire::SetSetting { name, value }),
            MetaCommand::Replay(replay) => Wire::Replay(replay.into()),
            MetaCommand::Rehearsal => Wire::Rehearsal(true),
            MetaCommand::AllocateProducer => Wire::AllocateProducer(wire::AllocateProducer {}),
            MetaCommand::ExtendOracle { upto } => Wire::ExtendOracle(wire::ExtendOracle { upto: upto.0 }),
            MetaCommand::AppendTimeIndex { entries, follows_gap } => {
                Wire::NoteMarks(wire::NoteMarks { marks: into_all(entries), follows_gap })
            }
            MetaCommand::OpenPendingDdl { node } => Wire::OpenWorkspace(node.0),
            MetaCommand::PendingDdl { oid, step } => {
                Wire::Workspace(wire::WorkspaceStep { oid, step: Some(step.into()) })
            }
            MetaCommand::AllocateOids { count } => Wire::AllocateOids(count),
            MetaCommand::SetComment(comment) => Wire::SetComment(comment.into()),
            MetaCommand::CreateDatabase { database, owner, template } => Wire::CreateDatabase(wire::CreateDatabase {
                database: Some((*database).into()),
                owner: owner.0,
                template: template.wire(),
            }),
            MetaCommand::AlterDatabase(database) => Wire::AlterDatabase((*database).into()),
            MetaCommand::DropDatabase(id) => Wire::DropDatabase(id.wire()),
            MetaCommand::ChangeDatabase(DatabaseChange::CreatePublicSchema) => Wire::SetPublicSchema(true),
            MetaCommand::ChangeDatabase(DatabaseChange::DropPublicSchema) => Wire::SetPublicSchema(false),
            MetaCommand::ChangeDatabase(DatabaseChange::CreateExtension(name)) => Wire::CreateExtension(name),
            MetaCommand::ChangeDatabase(DatabaseChange::DropExtension(name)) => Wire::DropExtension(name),
            MetaCommand::FinishSchemaRename(SchemaRename { from, to, quoted_from, quoted_to }) => {
                Wire::FinishSchemaRename(wire::SchemaRename { from, to, quoted_from, quoted_to })
            }
            MetaCommand::AllocateJob => Wire::AllocateJob(wire::AllocateJob {}),
            MetaCommand::CreateJob(job) => Wire::CreateJob((*job).into()),
            MetaCommand::AlterJob(alter) => Wire::AlterJob((*alter).into()),
            MetaCommand::DropJob { id } => Wire::DropJob(id.0),
            MetaCommand::StartJob { id, run, node, at } => {
                Wire::StartJob(wire::StartJob { id: id.0, run, node: node.0, at: at.0 })
            }
            MetaCommand::FinishJob { id, run, at, next_start, failure } => Wire::FinishJob(wire::FinishJob {
                id: id.0,
                run,
                at: at.0,
                next_start: next_start.0,
                failure: failure.map(Into::into),
            }),
            MetaCommand::Batch(commands) => Wire::Batch(wire::CommandBatch { commands: into_all(commands) }),
        };
        Self { command: Some(command) }
    }
}

impl TryFrom<wire::Command> for MetaCommand {
    type Error = ConvertError;

    /// Batches within batches recurse. prost's limit for nested messages bounds the depth.
    fn try_from(wire: wire::Command) -> Result<Self, ConvertError> {
        use wire::command::Command as Wire;
        Ok(match required(wire.command, "command")? {
            Wire::CreateTable(create) => Self::CreateTable(create.try_into()?),
            Wire::DropTable(drop) => {
                Self::DropTable { namespace: drop.namespace, name: drop.name, if_exists: drop.if_exists }
            }
            Wire::AlterTable(alter) => Self::AlterTable {
                table: Box::new(required(alter.table, "table")?.try_into()?),
                from: SchemaVersion(alter.from),
            },
            Wire::CreateHypertable(create) => Self::CreateHypertable(create.try_into()?),
            Wire::SetCompression(set) => Self::SetCompression(set.try_into()?),
            Wire::ChooseSlots(choice) => Self::ChooseSlots { table: TableId(choice.table), choice: choice.try_into()? },
            Wire::ChooseSeries(choice) => choice.try_into()?,
            Wire::ChangeDimensions(change) => Self::ChangeDimensions(change.try_into()?),
            Wire::AllocateChunks(allocate) => Self::AllocateChunks {
                cells: convert_all(allocate.cells)?,
                takes_turns: allocate.takes_turns,
                at: allocate.at.map(TimeUs),
            },
            Wire::JoinNode(join) => Self::JoinNode(join.try_into()?),
            Wire::Placement(command) => Self::Placement(command.try_into()?),
            Wire::StartNode(start) => Self::StartNode {
                log_end: start.log_end().into(),
                release: start.release.unwrap_or_default().into(),
                start: ProcessStart {
                    node: NodeId(start.node),
                    incarnation: Incarnation(start.incarnation),
                    nonce: StartNonce(start.mark),
                    before: start.before.into_iter().map(Into::into).collect(),
                },
                address: start.address,
                sql_address: start.sql_address,
                shards: narrow(start.shards, "shard count")?,
            },
            Wire::SetNodeState(set) => Self::SetNodeState { node: NodeId(set.node), state: node_state(set.state)? },
            Wire::RemoveNode(remove) => Self::RemoveNode { node: NodeId(remove.node) },
            Wire::SetSetting(set) => Self::SetSetting { name: set.name, value: set.value },
            Wire::ReopenChunk(reopen) => Self::ReopenChunk { chunk: ChunkId(reopen.chunk), epoch: Epoch(reopen.epoch) },
            Wire::SetProgress(set) => Self::SetRefreshState {
                view: set.view,
                read_chunks: set.read_chunks.into_iter().map(ChunkId).collect(),
                refresh_state: required(set.progress, "refresh state of an aggregate")?.into(),
            },
            Wire::DropSealedChunks(drop) => Self::DropSealedChunks(
                drop.sealed.into_iter().map(|sealed| (ChunkId(sealed.chunk), Epoch(sealed.epoch))).collect(),
            ),
            Wire::DropChunks(drop) => {
                Self::DropChunks { table: TableId(drop.table), chunks: drop.chunks.into_iter().map(ChunkId).collect() }
            }
            Wire::ForgetChunks(forget) => {
                Self::ForgetChunks { chunks: forget.chunks.into_iter().map(ChunkId).collect() }
            }
            Wire::CreateObject(create) => Self::CreateObject {
                object: required(create.object, "object")?.try_into()?,
                replaces: create.replaces,
                if_not_exists: create.if_not_exists,
            },
            Wire::AlterObject(object) => Self::AlterObject(object.try_into()?),
            Wire::DropObject(oid) => Self::DropObject { oid },
            Wire::AdvanceSequence(advance) => Self::AdvanceSequence { oid: advance.oid, count: advance.count },
            Wire::CreateRole(role) => Self::CreateRole(Box::new(role.try_into()?)),
            Wire::AlterRole(role) => Self::AlterRole(Box::new(role.try_into()?)),
            Wire::EditRole(edit) => Self::EditRole(Box::new(CatalogEdit {
                before: required(edit.before, "role")?.try_into()?,
                after: required(edit.after, "role")?.try_into()?,
            })),
            Wire::EditDatabase(edit) => Self::EditDatabase(Box::new(CatalogEdit {
                before: required(edit.before, "database")?.try_into()?,
                after: required(edit.after, "database")?.try_into()?,
            })),
            Wire::DropRole(role) => Self::DropRole { role: RoleId(role) },
            Wire::ChangeAccess(change) => {
                let (object, change) = read_change(change)?;
                Self::ChangeAccess { object, change }
            }
            Wire::RaiseVersion(version) => Self::RaiseVersion(ClusterVersion(version)),
            Wire::ExpectSetting(wire::SetSetting { name, value }) => Self::ExpectSetting { name, value },
            Wire::Replay(replay) => Self::Replay(replay.try_into()?),
            Wire::Rehearsal(_) => Self::Rehearsal,
            Wire::AllocateProducer(_) => Self::AllocateProducer,
            Wire::ExtendOracle(extend) => Self::ExtendOracle { upto: Ts(extend.upto) },
            Wire::NoteMarks(note) => {
                Self::AppendTimeIndex { entries: into_all(note.marks), follows_gap: note.follows_gap }
            }
            Wire::OpenWorkspace(node) => Self::OpenPendingDdl { node: NodeId(node) },
            Wire::Workspace(step) => {
                Self::PendingDdl { oid: step.oid, step: required(step.step, "step of pending DDL")?.try_into()? }
            }
            Wire::AllocateOids(count) => Self::AllocateOids { count },
            Wire::SetComment(comment) => Self::SetComment(comment.try_into()?),
            Wire::CreateDatabase(create) => Self::CreateDatabase {
                database: Box::new(required(create.database, "database")?.try_into()?),
                owner: RoleId(create.owner),
                template: DatabaseId::of_wire(create.template),
            },
            Wire::AlterDatabase(database) => Self::AlterDatabase(Box::new(database.try_into()?)),
            Wire::DropDatabase(id) => Self::DropDatabase(DatabaseId::of_wire(id)),
            Wire::SetPublicSchema(true) => Self::ChangeDatabase(DatabaseChange::CreatePublicSchema),
            Wire::SetPublicSchema(false) => Self::ChangeDatabase(DatabaseChange::DropPublicSchema),
            Wire::CreateExtension(name) => Self::ChangeDatabase(DatabaseChange::CreateExtension(name)),
            Wire::DropExtension(name) => Self::ChangeDatabase(DatabaseChange::DropExtension(name)),
            Wire::FinishSchemaRename(wire::SchemaRename { from, to, quoted_from, quoted_to }) => {
                Self::FinishSchemaRename(SchemaRename { from, to, quoted_from, quoted_to })
            }
            Wire::AllocateJob(_) => Self::AllocateJob,
            Wire::CreateJob(job) => Self::CreateJob(Box::new(job.try_into()?)),
            Wire::AlterJob(alter) => Self::AlterJob(Box::new(alter.try_into()?)),
            Wire::DropJob(id) => Self::DropJob { id: JobId(id) },
            Wire::StartJob(start) => {
                Self::StartJob { id: JobId(start.id), run: start.run, node: NodeId(start.node), at: TimeUs(start.at) }
            }
            Wire::FinishJob(finish) => Self::FinishJob {
                id: JobId(finish.id),
                run: finish.run,
                at: TimeUs(finish.at),
                next_start: TimeUs(finish.next_start),
                failure: finish.failure.map(Into::into),
            },
            Wire::Batch(batch) => Self::Batch(convert_all(batch.commands)?),
        })
    }
}

impl From<CommandReply> for wire::Reply {
    fn from(reply: CommandReply) -> Self {
        use wire::reply::Reply as Wire;
        let reply = match reply {
            CommandReply::Done => Wire::Done(wire::Done {}),
            CommandReply::Skipped(notice) => Wire::Skipped(notice),
            CommandReply::Table { id, group } => Wire::Table(wire::TableReply { id: id.0, group: group.0 }),
            CommandReply::Hypertable { id, table, created } => {
                Wire::Hypertable(wire::HypertableReply { id, table: table.0, created })
            }
            CommandReply::Chunks(chunks) => {
                Wire::Chunks(wire::ChunksReply { chunks: chunks.into_iter().map(u64::from).collect() })
            }
            CommandReply::Node(node) => Wire::Node(node.0),
            CommandReply::Producer(producer) => Wire::Producer(producer.0),
            CommandReply::Sequence(SequenceRange { first, count, increment }) => {
                Wire::Sequence(wire::SequenceReply { first, count, increment })
            }
            CommandReply::Oid(oid) => Wire::Oid(oid),
            CommandReply::Job(id) => Wire::Job(id.0),
            CommandReply::Batch(replies) => Wire::Batch(wire::ReplyBatch { replies: into_all(replies) }),
        };
        Self { reply: Some(reply) }
    }
}

impl TryFrom<wire::Reply> for CommandReply {
    type Error = ConvertError;

    fn try_from(wire: wire::Reply) -> Result<Self, ConvertError> {
        use wire::reply::Reply as Wire;
        Ok(match required(wire.reply, "reply")? {
            Wire::Done(_) => Self::Done,
            Wire::Skipped(notice) => Self::Skipped(notice),
            Wire::Table(table) => Self::Table { id: TableId(table.id), group: GroupId(table.group) },
            Wire::Hypertable(hypertable) => {
                Self::Hypertable { id: hypertable.id, table: TableId(hypertable.table), created: hypertable.created }
            }
            Wire::Chunks(chunks) => Self::Chunks(chunks.chunks.into_iter().map(ChunkId).collect()),
            Wire::Node(node) => Self::Node(NodeId(node)),
            Wire::Producer(producer) => Self::Producer(ProducerId(producer)),
            Wire::Sequence(wire::SequenceReply { first, count, increment }) => {
                Self::Sequence(SequenceRange { first, count, increment })
            }
            Wire::Oid(oid) => Self::Oid(oid),
            Wire::Job(id) => Self::Job(JobId(id)),
            Wire::Batch(batch) => Self::Batch(convert_all(batch.replies)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::catalog::{ChunkCell, NodeRole, NodeState};
    use crate::ids::{ColumnId, Slot};
    use crate::schema::Column;
    use crate::types::SqlType;

    fn commands() -> Vec<MetaCommand> {
        let column = Column {
            id: ColumnId(0),
            name: "time".into(),
            sql_type: SqlType::Date,
            not_null: true,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        let hypertable = CreateHypertable {
            namespace: "public".into(),
            table: "weather".into(),
            time_column: "time".into(),
            space: vec![("origin".into(), Some(4)), ("b".into(), None)],
            chunk_interval_us: Some(7),
            replication_factor: Some(2),
            data_nodes: vec!["dn1".into()],
            if_not_exists: true,
            sealed: vec![(ChunkId(5), Epoch(6))],
            indexes: vec![],
        };
        let compression = |change| {
            MetaCommand::SetCompression(SetCompression {
                namespace: "public".into(),
                table: "weather".into(),
                change,
                is_by_time_alone: true,
            })
        };
        let order = OrderByName { column: "time".into(), descending: true, nulls_first: false };
        let join = JoinNode {
            role: NodeRole::Data,
            name: String::new(),
            address: "a:1".into(),
            sql_address: Some("a:2".into()),
            shards: 8,
        };
        vec![
            MetaCommand::CreateTable(CreateTable {
                namespace: "public".into(),
                name: "weather".into(),
                columns: vec![column],
                if_not_exists: true,
                constraints: vec![],
                generated: vec![],
            }),
            MetaCommand::DropTable { namespace: "public".into(), name: "weather".into(), if_exists: true },
            MetaCommand::CreateHypertable(CreateHypertable {
                chunk_interval_us: None,
                replication_factor: None,
                ..hypertable.clone()
            }),
            MetaCommand::CreateHypertable(hypertable),
            compression(None),
            MetaCommand::ChooseSlots { table: TableId(1), choice: crate::chosen_slots::SlotChoice::Cut(TimeUs(-3)) },
            MetaCommand::ChooseSeries {
                table: TableId(1),
                schema_version: SchemaVersion(2),
                columns: vec![crate::ColumnId(3)],
                reason: crate::series::SeriesReason::Size,
            },
            compression(Some(CompressionChange::default())),
            compression(Some(CompressionChange { segment_by: Some(vec![]), order_by: Some(vec![order]) })),
            MetaCommand::AllocateChunks {
                cells: vec![ChunkCell { table: TableId(1), slot: Slot(2), start: TimeUs(-3) }],
                takes_turns: true,
                at: None,
            },
            MetaCommand::JoinNode(join),
            MetaCommand::StartNode {
                start: ProcessStart {
                    node: NodeId(1),
                    incarnation: Incarnation(2),
                    nonce: StartNonce(u64::MAX),
                    before: vec![PastStart { incarnation: Incarnation(1), nonce: StartNonce(7) }],
                },
                address: "a:1".into(),
                sql_address: None,
                shards: 3,
                release: crate::release::Release::own().clone(),
                log_end: LogEnd::Unreadable,
            },
            MetaCommand::SetNodeState { node: NodeId(1), state: NodeState::Dead },
            MetaCommand::RemoveNode { node: NodeId(1) },
            MetaCommand::SetSetting { name: "a".into(), value: None },
            MetaCommand::SetSetting { name: "a".into(), value: Some(String::new()) },
            MetaCommand::ReopenChunk { chunk: ChunkId(1), epoch: Epoch(2) },
            MetaCommand::DropSealedChunks(vec![(ChunkId(1), Epoch(2))]),
            MetaCommand::ForgetChunks { chunks: vec![ChunkId(3), ChunkId(u64::MAX)] },
            MetaCommand::AllocateProducer,
            MetaCommand::ExtendOracle { upto: Ts(u64::MAX) },
            MetaCommand::AppendTimeIndex {
                entries: vec![wire::TimeMark { time: -1, snapshot: 2, version: 3 }.into()],
                follows_gap: true,
            },
            MetaCommand::Batch(vec![]),
        ]
    }

    #[test]
    fn every_command_survives_the_round_trip_as_bytes() {
        let mut all = commands();
        all.push(MetaCommand::Batch(commands()));
        for command in all {
            let bytes = wire::Command::from(command.clone()).encode_to_vec();
            let decoded = wire::Command::decode(bytes.as_slice()).unwrap();
            assert_eq!(MetaCommand::try_from(decoded), Ok(command));
        }
    }

    #[test]
    fn every_reply_survives_the_round_trip() {
        let replies = vec![
            CommandReply::Done,
            CommandReply::Skipped("relation \"a\" already exists, skipping".into()),
            CommandReply::Table { id: TableId(16_384), group: GroupId(1) },
            CommandReply::Hypertable { id: 1, table: TableId(16_384), created: true },
            CommandReply::Chunks(vec![ChunkId(1), ChunkId(2)]),
            CommandReply::Node(NodeId(1)),
            CommandReply::Producer(ProducerId(1)),
        ];
        let batch = CommandReply::Batch(replies.clone());
        for reply in replies.into_iter().chain([batch]) {
            assert_eq!(CommandReply::try_from(wire::Reply::from(reply.clone())), Ok(reply));
        }
    }

    #[test]
    fn an_empty_command_is_an_error_and_no_panic() {
        assert!(MetaCommand::try_from(wire::Command::default()).is_err());
        assert!(CommandReply::try_from(wire::Reply::default()).is_err());
    }

    #[test]
    fn deeply_nested_messages_are_rejected() {
        let mut command = wire::Command::from(MetaCommand::AllocateProducer);
        for _ in 0..200 {
            let batch = wire::CommandBatch { commands: vec![command] };
            command = wire::Command { command: Some(wire::command::Command::Batch(batch)) };
        }
        assert!(wire::Command::decode(command.encode_to_vec().as_slice()).is_err());
    }
}
