//! Objects of the catalog.

use super::collation_of;
use super::{ConvertError, convert_all, error, into_all, narrow, required};
use crate::catalog::{
    CatalogDelta, CatalogObject, CatalogObjectKey, Chunk, ChunkCell, ChunkState, ClusterSetting, Dimension,
    DimensionDivision, Hypertable, Node, NodeRole, NodeState, PastInterval, PastSlots, PlacementFlags, PlacementGroup,
    SpaceDimension, Table, TableKind,
};
use crate::chosen_slots::ChosenSlots;
use crate::compression::{Compression, OrderBy};
use crate::ids::{
    CatalogVersion, ChunkId, ColumnId, DatabaseId, Epoch, GroupId, Incarnation, JobId, NodeId, RoleId, SchemaVersion,
    Slot, TableId,
};
use crate::missing::MissingValue;
use crate::modifier::TypeModifier;
use crate::release::{ClusterVersion, Release};
use crate::schema::{Column, TableSchema};
use crate::time::{TimeRange, TimeUs};
use crate::types::SqlType;
use crate::wire;

impl From<Column> for wire::Column {
    fn from(column: Column) -> Self {
        Self {
            id: column.id.0.into(),
            name: column.name,
            sql_type: column.sql_type.stored_name(),
            not_null: column.not_null,
            default_sql: column.default,
            modifier: column.modifier.and_then(|modifier| modifier.base(&column.sql_type)).map(TypeModifier::typmod),
            domain: column.modifier.and_then(TypeModifier::domain_oid),
            missing: column.missing.map(|missing| missing.encoded().to_vec()),
            collation: column.collation.map(|collation| collation.stored()),
        }
    }
}

impl TryFrom<wire::Column> for Column {
    type Error = ConvertError;

    fn try_from(wire: wire::Column) -> Result<Self, ConvertError> {
        let Some(sql_type) = SqlType::parse_stored(&wire.sql_type) else {
            return error(format!("unknown type {:.64?} of column {:.64?}", wire.sql_type, wire.name));
        };
        let modifier = wire.modifier.map(|typmod| match TypeModifier::of_typmod(&sql_type, typmod) {
            Some(modifier) => Ok(modifier),
            None => error(format!("type {sql_type} has no modifier {typmod}")),
        });
        let modifier = modifier.transpose()?;
        let missing = wire.missing.map(|bytes| match MissingValue::decode(&bytes, &sql_type) {
            Some(missing) => Ok(missing),
            None => error(format!("the missing value of column {:.64?} is no {sql_type}", wire.name)),
        });
        let missing = missing.transpose()?;
        Ok(Self {
            id: ColumnId(narrow(wire.id, "column id")?),
            name: wire.name,
            modifier: wire.domain.map(|oid| TypeModifier::of_domain(oid, modifier)).or(modifier),
            sql_type,
            not_null: wire.not_null,
            default: wire.default_sql,
            missing,
            collation: wire.collation.as_deref().map(collation_of).transpose()?,
        })
    }
}

impl From<TableSchema> for wire::TableSchema {
    fn from(schema: TableSchema) -> Self {
        Self { version: schema.version.0, columns: into_all(schema.columns) }
    }
}

impl TryFrom<wire::TableSchema> for TableSchema {
    type Error = ConvertError;

    fn try_from(wire: wire::TableSchema) -> Result<Self, ConvertError> {
        Ok(Self { version: SchemaVersion(wire.version), columns: convert_all(wire.columns)? })
    }
}

impl From<SpaceDimension> for wire::SpaceDimension {
    fn from(dimension: SpaceDimension) -> Self {
        Self { column: dimension.column.0.into(), cells: dimension.cells }
    }
}

impl TryFrom<wire::SpaceDimension> for SpaceDimension {
    type Error = ConvertError;

    fn try_from(wire: wire::SpaceDimension) -> Result<Self, ConvertError> {
        if wire.cells == 0 {
            return error("space dimension without cells");
        }
        Ok(Self { column: ColumnId(narrow(wire.column, "column id")?), cells: wire.cells })
    }
}

impl From<Dimension> for wire::Dimension {
    fn from(dimension: Dimension) -> Self {
        let division = match dimension.division {
            DimensionDivision::Partitions(count) => wire::dimension::Division::Partitions(count),
            DimensionDivision::Interval(width) => wire::dimension::Division::Interval(width),
        };
        Self { column: dimension.column.0.into(), division: Some(division) }
    }
}

impl TryFrom<wire::Dimension> for Dimension {
    type Error = ConvertError;

    fn try_from(wire: wire::Dimension) -> Result<Self, ConvertError> {
        let division = match required(wire.division, "division of a dimension")? {
            wire::dimension::Division::Partitions(count) => DimensionDivision::Partitions(count),
            wire::dimension::Division::Interval(width) => DimensionDivision::Interval(width),
        };
        Ok(Self { column: ColumnId(narrow(wire.column, "column id")?), division })
    }
}

impl From<Hypertable> for wire::Hypertable {
    fn from(hypertable: Hypertable) -> Self {
        Self {
            id: hypertable.id,
            time_column: hypertable.time_column.0.into(),
            chunk_interval_us: hypertable.chunk_interval_us,
            past_intervals: into_all(hypertable.past_intervals),
            past_slots: into_all(hypertable.past_slots),
            integer_now: hypertable.integer_now,
            space: into_all(hypertable.space),
            declared: into_all(hypertable.declared),
            compression: hypertable.compression.map(Into::into),
            series: hypertable.series.map(Into::into),
            chosen: (hypertable.chosen != ChosenSlots::default()).then(|| hypertable.chosen.into()),
        }
    }
}

impl TryFrom<wire::Hypertable> for Hypertable {
    type Error = ConvertError;

    fn try_from(wire: wire::Hypertable) -> Result<Self, ConvertError> {
        if wire.chunk_interval_us <= 0 {
            return error("chunk interval is not positive");
        }
        Ok(Self {
            id: wire.id,
            time_column: ColumnId(narrow(wire.time_column, "column id")?),
            chunk_interval_us: wire.chunk_interval_us,
            past_intervals: convert_all(wire.past_intervals)?,
            past_slots: convert_all(wire.past_slots)?,
            integer_now: wire.integer_now,
            space: convert_all(wire.space)?,
            declared: convert_all(wire.declared)?,
            compression: wire.compression.map(TryInto::try_into).transpose()?,
            series: wire.series.map(TryInto::try_into).transpose()?,
            chosen: wire.chosen.unwrap_or_default().try_into()?,
        })
    }
}

impl From<PastSlots> for wire::PastSlots {
    fn from(PastSlots { range, group, cells, hidden_key }: PastSlots) -> Self {
        Self { start: range.start.0, end: range.end.0, group: group.0, cells, hidden_key: hidden_key.map(Into::into) }
    }
}

impl TryFrom<wire::PastSlots> for PastSlots {
    type Error = ConvertError;

    fn try_from(wire: wire::PastSlots) -> Result<Self, ConvertError> {
        if wire.cells.contains(&0) {
            return error("a past dimension has no cells");
        }
        Ok(Self {
            range: TimeRange { start: TimeUs(wire.start), end: TimeUs(wire.end) },
            group: GroupId(wire.group),
            cells: wire.cells,
            hidden_key: wire.hidden_key.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<PastInterval> for wire::PastInterval {
    fn from(past: PastInterval) -> Self {
        Self { before: past.before.0, chunk_interval_us: past.chunk_interval_us }
    }
}

impl TryFrom<wire::PastInterval> for PastInterval {
    type Error = ConvertError;

    fn try_from(wire: wire::PastInterval) -> Result<Self, ConvertError> {
        if wire.chunk_interval_us <= 0 {
            return error("past chunk interval is not positive");
        }
        Ok(Self { before: TimeUs(wire.before), chunk_interval_us: wire.chunk_interval_us })
    }
}

impl From<Compression> for wire::Compression {
    fn from(compression: Compression) -> Self {
        Self {
            segment_by: compression.segment_by.into_iter().map(|column| column.0.into()).collect(),
            order_by: into_all(compression.order_by),
        }
    }
}

impl TryFrom<wire::Compression> for Compression {
    type Error = ConvertError;

    fn try_from(wire: wire::Compression) -> Result<Self, ConvertError> {
        if wire.order_by.is_empty() {
            return error("compression without order");
        }
        let segment_by = wire.segment_by.into_iter().map(|column| narrow(column, "column id").map(ColumnId));
        Ok(Self { segment_by: segment_by.collect::<Result<_, _>>()?, order_by: convert_all(wire.order_by)? })
    }
}

impl From<OrderBy> for wire::OrderBy {
    fn from(order: OrderBy) -> Self {
        Self { column: order.column.0.into(), descending: order.descending, nulls_first: order.nulls_first }
    }
}

impl TryFrom<wire::OrderBy> for OrderBy {
    type Error = ConvertError;

    fn try_from(wire: wire::OrderBy) -> Result<Self, ConvertError> {
        let column = ColumnId(narrow(wire.column, "column id")?);
        Ok(Self { column, descending: wire.descending, nulls_first: wire.nulls_first })
    }
}

impl From<Table> for wire::Table {
    fn from(table: Table) -> Self {
        let hypertable = match table.kind {
            TableKind::Reference => None,
            TableKind::Hypertable(hypertable) => Some(hypertable.into()),
        };
        Self {
            id: table.id.0,
            namespace: table.namespace,
            name: table.name,
            schema: Some(table.schema.into()),
            hypertable,
            group: table.group.0,
            replication_factor: table.replication_factor.into(),
            in_sync_min: if table.in_sync_min > 1 { table.in_sync_min.into() } else { 0 },
            created: table.created.0,
            constraints: into_all(table.constraints),
            last_column: table.last_column.0.into(),
            generated: into_all(table.generated),
            database: table.database.wire(),
            skips_foreign_keys: table.skips_foreign_keys,
            row_security: Some(*table.row_security).filter(|security| security.is_used()).map(Into::into),
        }
    }
}

impl TryFrom<wire::Table> for Table {
    type Error = ConvertError;

    fn try_from(wire: wire::Table) -> Result<Self, ConvertError> {
        let kind = match wire.hypertable {
            None => TableKind::Reference,
            Some(hypertable) => TableKind::Hypertable(hypertable.try_into()?),
        };
        let schema: TableSchema = required(wire.schema, "table schema")?.try_into()?;
        let greatest = schema.columns.iter().map(|column| column.id).max().unwrap_or_default();
        Ok(Self {
            id: TableId(wire.id),
            namespace: wire.namespace,
            name: wire.name,
            last_column: greatest.max(ColumnId(narrow(wire.last_column, "column id")?)),
            schema,
            kind,
            group: GroupId(wire.group),
            replication_factor: narrow(wire.replication_factor, "replication factor")?,
            in_sync_min: narrow(wire.in_sync_min.max(1), "minimum of in-sync replicas")?,
            created: CatalogVersion(wire.created),
            constraints: convert_all(wire.constraints)?,
            generated: convert_all(wire.generated)?,
            database: DatabaseId::of_wire(wire.database),
            skips_foreign_keys: wire.skips_foreign_keys,
            row_security: Box::new(wire.row_security.unwrap_or_default().try_into()?),
        })
    }
}

fn raw_nodes(nodes: Vec<NodeId>) -> Vec<u64> {
    nodes.into_iter().map(u64::from).collect()
}

fn node_ids(raw: Vec<u64>) -> Vec<NodeId> {
    raw.into_iter().map(NodeId).collect()
}

impl From<PlacementGroup> for wire::PlacementGroup {
    fn from(group: PlacementGroup) -> Self {
        Self {
            id: group.id.0,
            key: group.key,
            origin: if group.origin == group.id { 0 } else { group.origin.0 },
            detached: raw_nodes(group.detached),
            blocked: raw_nodes(group.blocked),
            replication_factor: group.replication_factor.into(),
            slots: group.slots.into_iter().map(|nodes| wire::NodeIds { ids: raw_nodes(nodes) }).collect(),
        }
    }
}

impl TryFrom<wire::PlacementGroup> for PlacementGroup {
    type Error = ConvertError;

    fn try_from(wire: wire::PlacementGroup) -> Result<Self, ConvertError> {
        Ok(Self {
            id: GroupId(wire.id),
            key: wire.key,
            origin: GroupId(if wire.origin == 0 { wire.id } else { wire.origin }),
            detached: node_ids(wire.detached),
            blocked: node_ids(wire.blocked),
            replication_factor: narrow(wire.replication_factor, "replication factor")?,
            slots: wire.slots.into_iter().map(|nodes| node_ids(nodes.ids)).collect(),
        })
    }
}

impl From<ChunkState> for wire::ChunkState {
    fn from(state: ChunkState) -> Self {
        match state {
            ChunkState::Active => Self::Active,
            ChunkState::Dropping => Self::Dropping,
        }
    }
}

fn chunk_state(raw: i32) -> Result<ChunkState, ConvertError> {
    match wire::ChunkState::try_from(raw) {
        Ok(wire::ChunkState::Active) => Ok(ChunkState::Active),
        Ok(wire::ChunkState::Dropping) => Ok(ChunkState::Dropping),
        _ => error(format!("unknown chunk state {raw}")),
    }
}

impl From<Chunk> for wire::Chunk {
    fn from(chunk: Chunk) -> Self {
        Self {
            id: chunk.id.0,
            oid: chunk.oid,
            created: chunk.created.map(|time| time.0),
            table: chunk.table.0,
            slot: chunk.slot.0,
            start: chunk.range.start.0,
            end: chunk.range.end.0,
            epoch: chunk.epoch.0,
            primary: chunk.primary.0,
            wanted: if chunk.wanted == chunk.in_sync { Vec::new() } else { raw_nodes(chunk.wanted) },
            suspects: raw_nodes(chunk.suspects),
            operation: chunk.operation,
            in_sync: raw_nodes(chunk.in_sync),
            followers: raw_nodes(chunk.lagging),
            state: wire::ChunkState::from(chunk.state).into(),
            shard_turn: chunk.shard_offset,
        }
    }
}

impl TryFrom<wire::Chunk> for Chunk {
    type Error = ConvertError;

    fn try_from(wire: wire::Chunk) -> Result<Self, ConvertError> {
        if wire.start >= wire.end {
            return error(format!("chunk {} has an empty time range", wire.id));
        }
        Ok(Self {
            id: ChunkId(wire.id),
            oid: wire.oid,
            created: wire.created.map(TimeUs),
            table: TableId(wire.table),
            slot: Slot(wire.slot),
            range: TimeRange { start: TimeUs(wire.start), end: TimeUs(wire.end) },
            epoch: Epoch(wire.epoch),
            primary: NodeId(wire.primary),
            wanted: node_ids(if wire.wanted.is_empty() { wire.in_sync.clone() } else { wire.wanted }),
            suspects: node_ids(wire.suspects),
            operation: wire.operation,
            in_sync: node_ids(wire.in_sync),
            lagging: node_ids(wire.followers),
            state: chunk_state(wire.state)?,
            shard_offset: wire.shard_turn,
        })
    }
}

impl From<NodeRole> for wire::NodeRole {
    fn from(role: NodeRole) -> Self {
        match role {
            NodeRole::Access => Self::Access,
            NodeRole::Data => Self::Data,
        }
    }
}

impl TryFrom<wire::NodeRole> for NodeRole {
    type Error = ConvertError;

    fn try_from(wire: wire::NodeRole) -> Result<Self, ConvertError> {
        match wire {
            wire::NodeRole::Access => Ok(Self::Access),
            wire::NodeRole::Data => Ok(Self::Data),
            wire::NodeRole::Unspecified => error("node without a role"),
        }
    }
}

impl From<NodeState> for wire::NodeState {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Live => Self::Live,
            NodeState::Dead => Self::Dead,
            NodeState::Draining => Self::Draining,
        }
    }
}

impl TryFrom<wire::NodeState> for NodeState {
    type Error = ConvertError;

    fn try_from(wire: wire::NodeState) -> Result<Self, ConvertError> {
        match wire {
            wire::NodeState::Live => Ok(Self::Live),
            wire::NodeState::Dead => Ok(Self::Dead),
            wire::NodeState::Draining => Ok(Self::Draining),
            wire::NodeState::Unspecified => error("node without a state"),
        }
    }
}

pub(super) fn node_role(raw: i32) -> Result<NodeRole, ConvertError> {
    wire::NodeRole::try_from(raw).or_else(|_| error(format!("unknown node role {raw}")))?.try_into()
}

pub(super) fn node_state(raw: i32) -> Result<NodeState, ConvertError> {
    wire::NodeState::try_from(raw).or_else(|_| error(format!("unknown node state {raw}")))?.try_into()
}

impl From<Node> for wire::Node {
    fn from(node: Node) -> Self {
        Self {
            id: node.id.0,
            role: wire::NodeRole::from(node.role).into(),
            address: node.address,
            sql_address: node.sql_address,
            name: node.name,
            incarnation: node.incarnation.0,
            shards: node.shards.into(),
            state: wire::NodeState::from(node.state).into(),
            zone: node.flags.zone,
            is_draining: node.flags.is_draining,
            is_unavailable: node.flags.is_unavailable,
            is_full: node.flags.is_full,
            is_lost: node.flags.is_lost,
            is_stopping: node.flags.is_stopping,
            is_slow: node.flags.is_slow,
            release: Some(node.release.into()),
        }
    }
}

impl TryFrom<wire::Node> for Node {
    type Error = ConvertError;

    fn try_from(wire: wire::Node) -> Result<Self, ConvertError> {
        Ok(Self {
            id: NodeId(wire.id),
            role: node_role(wire.role)?,
            address: wire.address,
            sql_address: wire.sql_address,
            name: wire.name,
            incarnation: Incarnation(wire.incarnation),
            shards: narrow(wire.shards, "shard count")?,
            state: node_state(wire.state)?,
            flags: PlacementFlags {
                zone: wire.zone,
                is_draining: wire.is_draining,
                is_unavailable: wire.is_unavailable,
                is_full: wire.is_full,
                is_lost: wire.is_lost,
                is_stopping: wire.is_stopping,
                is_slow: wire.is_slow,
            },
            release: wire.release.unwrap_or_default().into(),
        })
    }
}

impl From<Release> for wire::Release {
    fn from(release: Release) -> Self {
        Self { number: release.number, cluster_version: release.version.0 }
    }
}

impl From<wire::Release> for Release {
    fn from(wire: wire::Release) -> Self {
        Self { number: wire.number, version: ClusterVersion(wire.cluster_version) }
    }
}

impl From<ClusterSetting> for wire::Setting {
    fn from(setting: ClusterSetting) -> Self {
        Self { name: setting.name, value: setting.value }
    }
}

impl TryFrom<wire::Setting> for ClusterSetting {
    type Error = ConvertError;

    fn try_from(wire: wire::Setting) -> Result<Self, ConvertError> {
        Ok(Self { name: wire.name, value: wire.value })
    }
}

impl From<CatalogObject> for wire::CatalogObject {
    fn from(catalog_object: CatalogObject) -> Self {
        use wire::catalog_object::CatalogObject as Wire;
        let catalog_object = match catalog_object {
            CatalogObject::Table(table) => Wire::Table(table.into()),
            CatalogObject::Group(group) => Wire::Group(group.into()),
            CatalogObject::Chunk(chunk) => Wire::Chunk(chunk.into()),
            CatalogObject::Node(node) => Wire::Node(node.into()),
            CatalogObject::Setting(setting) => Wire::Setting(setting.into()),
            CatalogObject::Object(object) => Wire::Object(object.into()),
            CatalogObject::Role(role) => Wire::Role(role.into()),
            CatalogObject::Access(access) => Wire::Access(access.into()),
            CatalogObject::PendingDdl(pending_ddl) => Wire::Workspace(pending_ddl.into()),
            CatalogObject::Comment(comment) => Wire::Comment(comment.into()),
            CatalogObject::Job(job) => Wire::Job(job.into()),
            CatalogObject::Database(database) => Wire::Database(database.into()),
        };
        Self { catalog_object: Some(catalog_object) }
    }
}

impl TryFrom<wire::CatalogObject> for CatalogObject {
    type Error = ConvertError;

    fn try_from(wire: wire::CatalogObject) -> Result<Self, ConvertError> {
        use wire::catalog_object::CatalogObject as Wire;
        Ok(match required(wire.catalog_object, "catalog object")? {
            Wire::Table(table) => Self::Table(table.try_into()?),
            Wire::Group(group) => Self::Group(group.try_into()?),
            Wire::Chunk(chunk) => Self::Chunk(chunk.try_into()?),
            Wire::Node(node) => Self::Node(node.try_into()?),
            Wire::Setting(setting) => Self::Setting(setting.try_into()?),
            Wire::Object(object) => Self::Object(object.try_into()?),
            Wire::Role(role) => Self::Role(role.try_into()?),
            Wire::Access(access) => Self::Access(access.try_into()?),
            Wire::Workspace(pending_ddl) => Self::PendingDdl(pending_ddl.try_into()?),
            Wire::Comment(comment) => Self::Comment(comment.try_into()?),
            Wire::Job(job) => Self::Job(job.try_into()?),
            Wire::Database(database) => Self::Database(database.try_into()?),
        })
    }
}

impl From<CatalogObjectKey> for wire::CatalogObjectKey {
    fn from(key: CatalogObjectKey) -> Self {
        use wire::catalog_object_key::Key as Wire;
        let key = match key {
            CatalogObjectKey::Table(id) => Wire::Table(id.0),
            CatalogObjectKey::Group(id) => Wire::Group(id.0),
            CatalogObjectKey::Chunk(id) => Wire::Chunk(id.0),
            CatalogObjectKey::Node(id) => Wire::Node(id.0),
            CatalogObjectKey::Setting(name) => Wire::Setting(name),
            CatalogObjectKey::Object(oid) => Wire::Object(oid),
            CatalogObjectKey::Role(role) => Wire::Role(role.0),
            CatalogObjectKey::Access(object) => Wire::Access(object),
            CatalogObjectKey::PendingDdl(oid) => Wire::Workspace(oid),
            CatalogObjectKey::Comment(object, column) => {
                Wire::Comment(wire::Comment { object, column: column.0.into(), text: String::new() })
            }
            CatalogObjectKey::Job(job) => Wire::Job(job.0),
            CatalogObjectKey::Database(id) => Wire::Database(id.wire()),
        };
        Self { key: Some(key) }
    }
}

impl TryFrom<wire::CatalogObjectKey> for CatalogObjectKey {
    type Error = ConvertError;

    fn try_from(wire: wire::CatalogObjectKey) -> Result<Self, ConvertError> {
        use wire::catalog_object_key::Key as Wire;
        Ok(match required(wire.key, "key of a catalog object")? {
            Wire::Table(id) => Self::Table(TableId(id)),
            Wire::Group(id) => Self::Group(GroupId(id)),
            Wire::Chunk(id) => Self::Chunk(ChunkId(id)),
            Wire::Node(id) => Self::Node(NodeId(id)),
            Wire::Setting(name) => Self::Setting(name),
            Wire::Role(role) => Self::Role(RoleId(role)),
            Wire::Access(object) => Self::Access(object),
            Wire::Workspace(oid) => Self::PendingDdl(oid),
            Wire::Comment(key) => Self::Comment(key.object, ColumnId(narrow(key.column, "column id")?)),
            Wire::Job(job) => Self::Job(JobId(job)),
            Wire::Database(id) => Self::Database(DatabaseId::of_wire(id)),
            Wire::Object(oid) => Self::Object(oid),
        })
    }
}

impl From<CatalogDelta> for wire::CatalogDelta {
    fn from(delta: CatalogDelta) -> Self {
        Self {
            from: delta.from.0,
            to: delta.to.0,
            changed: into_all(delta.changed),
            removed: into_all(delta.removed),
            is_continued: false,
        }
    }
}

impl TryFrom<wire::CatalogDelta> for CatalogDelta {
    type Error = ConvertError;

    fn try_from(wire: wire::CatalogDelta) -> Result<Self, ConvertError> {
        Ok(Self {
            from: CatalogVersion(wire.from),
            to: CatalogVersion(wire.to),
            changed: convert_all(wire.changed)?,
            removed: convert_all(wire.removed)?,
        })
    }
}

impl From<ChunkCell> for wire::Cell {
    fn from(cell: ChunkCell) -> Self {
        Self { table: cell.table.0, slot: cell.slot.0, start: cell.start.0 }
    }
}

impl TryFrom<wire::Cell> for ChunkCell {
    type Error = ConvertError;

    fn try_from(wire: wire::Cell) -> Result<Self, ConvertError> {
        Ok(Self { table: TableId(wire.table), slot: Slot(wire.slot), start: TimeUs(wire.start) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::constraint::{
        Constraint, ConstraintKind, ForeignKey, GeneratedColumn, GeneratedKind, KeyConstraint, ReferenceAction,
    };
    use crate::object::{ObjectKind, SchemaObject, Sequence, View};

    fn object(kind: ObjectKind) -> CatalogObject {
        CatalogObject::Object(SchemaObject {
            oid: 16_500,
            database: DatabaseId(16_400),
            namespace: "public".into(),
            name: "o".into(),
            kind,
        })
    }

    fn constraints() -> Vec<Constraint> {
        let key = KeyConstraint {
            is_primary: true,
            parts: vec!["abs(price)".into()],
            condition: Some("price > 1".into()),
            options: vec![crate::constraint::KeyPartOptions { is_descending: true, ..Default::default() }],
            included: vec!["name".into()],
            ..KeyConstraint::default()
        };
        let foreign = ForeignKey {
            table: TableId(16_384),
            columns: vec![ColumnId(1)],
            on_delete: ReferenceAction::Cascade,
            on_update: ReferenceAction::NoAction,
            timing: crate::constraint::ConstraintTiming { is_deferrable: true, is_deferred: false },
            is_full: true,
            set_on_delete: vec![0],
        };
        let kinds =
            [ConstraintKind::Key(key), ConstraintKind::Check("price > 0".into()), ConstraintKind::Foreign(foreign)];
        let named = |(oid, kind)| Constraint { oid, name: format!("c{oid}"), columns: vec![ColumnId(2)], kind };
        (16_400..).zip(kinds).map(named).collect()
    }

    fn table(kind: TableKind) -> Table {
        let column = |id, name: &str, sql_type, default: Option<&str>| Column {
            id: ColumnId(id),
            name: name.to_owned(),
            sql_type,
            not_null: id == 1,
            default: default.map(str::to_owned),
            modifier: None,
            missing: None,
            collation: None,
        };
        Table {
            id: TableId(16_390),
            database: DatabaseId(16_385),
            skips_foreign_keys: true,
            row_security: Box::default(),
            namespace: "public".into(),
            name: "weather".into(),
            schema: TableSchema {
                version: SchemaVersion(2),
                columns: vec![
                    column(1, "time", SqlType::Timestamptz, Some("now()")),
                    column(2, "origin", SqlType::Varchar(Some(3)), None),
                    column(7, "price", SqlType::Numeric(Some((12, 2))), Some("")),
                    column(8, "tags", SqlType::Array(Box::new(SqlType::Text)), None),
                ],
            },
            kind,
            group: GroupId(3),
            replication_factor: 2,
            in_sync_min: 2,
            created: CatalogVersion(77),
            constraints: constraints(),
            last_column: ColumnId(9),
            generated: vec![
                GeneratedColumn { column: ColumnId(2), kind: GeneratedKind::Identity { is_always: true } },
                GeneratedColumn { column: ColumnId(7), kind: GeneratedKind::Stored("1".into()) },
            ],
        }
    }

    fn catalog_objects() -> Vec<CatalogObject> {
        let hypertable = Hypertable {
            id: 1,
            time_column: ColumnId(1),
            chunk_interval_us: 5,
            past_intervals: vec![PastInterval { before: TimeUs(-3), chunk_interval_us: 4 }],
            past_slots: vec![PastSlots {
                range: TimeRange::ALL,
                group: GroupId(2),
                cells: vec![3],
                hidden_key: Some(crate::chosen_slots::HiddenKey { columns: vec![ColumnId(2)], slots: 8 }),
            }],
            chosen: ChosenSlots { cuts: vec![TimeUs(5)], follows_cluster: true, ..ChosenSlots::default() },
            integer_now: Some("public.tick".into()),
            series: Some(crate::series::SeriesLayout {
                columns: vec![ColumnId(2)],
                reason: crate::series::SeriesReason::Index,
                since: TimeUs(7),
            }),
            space: vec![SpaceDimension { column: ColumnId(2), cells: 16 }],
            declared: vec![
                Dimension { column: ColumnId(2), division: DimensionDivision::Partitions(3) },
                Dimension { column: ColumnId(3), division: DimensionDivision::Interval(9) },
            ],
            compression: Some(Compression {
                segment_by: vec![ColumnId(2)],
                order_by: vec![OrderBy { column: ColumnId(1), descending: true, nulls_first: false }],
            }),
        };
        let node = Node {
            id: NodeId(4),
            role: NodeRole::Data,
            address: "127.0.0.1:5435".into(),
            sql_address: None,
            name: "dn1".into(),
            incarnation: Incarnation(9),
            shards: 2,
            state: NodeState::Draining,
            flags: PlacementFlags { zone: "a".into(), is_full: true, ..PlacementFlags::default() },
            release: Release::own().clone(),
        };
        let access =
            Node { role: NodeRole::Access, sql_address: Some("a:1".into()), state: NodeState::Dead, ..node.clone() };
        let chunk = Chunk {
            id: ChunkId(u64::MAX),
            oid: 16_400,
            created: Some(TimeUs(5)),
            table: TableId(16_390),
            slot: Slot(15),
            range: TimeRange { start: TimeUs(i64::MIN), end: TimeUs(-7) },
            epoch: Epoch(3),
            primary: NodeId(4),
            in_sync: vec![NodeId(4), NodeId(5)],
            lagging: vec![NodeId(6)],
            suspects: vec![NodeId(5)],
            wanted: vec![NodeId(6), NodeId(4)],
            operation: Some("move".into()),
            state: ChunkState::Active,
            shard_offset: 3,
        };
        let dropping = Chunk { state: ChunkState::Dropping, lagging: vec![], ..chunk.clone() };
        vec![
            CatalogObject::Table(table(TableKind::Reference)),
            CatalogObject::Table(table(TableKind::Hypertable(hypertable))),
            CatalogObject::Group(PlacementGroup {
                id: GroupId(3),
                key: "text:16".into(),
                origin: GroupId(2),
                detached: vec![NodeId(7)],
                blocked: vec![NodeId(6)],
                replication_factor: 2,
                slots: vec![vec![NodeId(4), NodeId(5)], vec![], vec![NodeId(5)]],
            }),
            CatalogObject::Chunk(chunk),
            CatalogObject::Chunk(dropping),
            CatalogObject::Node(Node { state: NodeState::Live, ..node.clone() }),
            CatalogObject::Node(node),
            CatalogObject::Node(access),
            CatalogObject::Setting(ClusterSetting { name: "timezone".into(), value: "UTC".into() }),
            object(ObjectKind::Schema),
            object(ObjectKind::View(View {
                query: "SELECT 1".into(),
                columns: vec!["a".into()],
                types: vec![SqlType::Int4],
                collations: vec![Some(crate::collation::Collation::of_names())],
                continuous: None,
                materialized: Some(crate::object::MaterializedStorage { table: TableId(16_390), is_populated: true }),
                options: crate::object::ViewOptions {
                    is_invoker: false,
                    is_barrier: true,
                    reloptions: vec!["security_barrier=on".into()],
                },
            })),
            object(ObjectKind::Sequence(Sequence { next: None, ..Sequence::default() })),
            object(ObjectKind::Sequence(Sequence {
                owner: Some((TableId(16_390), ColumnId(1))),
                ..Sequence::default()
            })),
        ]
    }

    #[test]
    fn every_catalog_object_survives_the_round_trip() {
        for catalog_object in catalog_objects() {
            assert_eq!(CatalogObject::try_from(wire::CatalogObject::from(catalog_object.clone())), Ok(catalog_object));
        }
    }

    #[test]
    fn deltas_with_every_key_survive_the_round_trip() {
        let removed: Vec<_> = catalog_objects().iter().map(CatalogObject::key).collect();
        let delta =
            CatalogDelta { from: CatalogVersion(1), to: CatalogVersion(u64::MAX), changed: catalog_objects(), removed };
        assert_eq!(CatalogDelta::try_from(wire::CatalogDelta::from(delta.clone())), Ok(delta));
        let cell = ChunkCell { table: TableId(1), slot: Slot(2), start: TimeUs(-3) };
        assert_eq!(ChunkCell::try_from(wire::Cell::from(cell)), Ok(cell));
    }

    #[test]
    fn missing_or_out_of_range_fields_are_errors() {
        assert!(CatalogObject::try_from(wire::CatalogObject::default()).is_err());
        assert!(CatalogObjectKey::try_from(wire::CatalogObjectKey::default()).is_err());
        assert!(Table::try_from(wire::Table::default()).is_err());
        assert!(Chunk::try_from(wire::Chunk::default()).is_err());
        assert!(Node::try_from(wire::Node { role: 99, state: 1, ..Default::default() }).is_err());
        assert!(Node::try_from(wire::Node { role: 1, state: 0, ..Default::default() }).is_err());
        assert!(Node::try_from(wire::Node { role: 1, state: 1, shards: 70_000, ..Default::default() }).is_err());
        assert!(Column::try_from(wire::Column { sql_type: "geometry".into(), ..Default::default() }).is_err());
        assert!(Hypertable::try_from(wire::Hypertable::default()).is_err());
        assert!(SpaceDimension::try_from(wire::SpaceDimension::default()).is_err());
    }
}
