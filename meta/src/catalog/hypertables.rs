//! Hypertables. An empty plain table becomes one when it gets dimensions.

use std::sync::Arc;

use meridian_proto::catalog::{CHUNK_INTERVAL_US_DEFAULT, Hypertable, SpaceDimension, Table, TableKind};
use meridian_proto::chosen_slots::ChosenSlots;
use meridian_proto::command::{CommandReply, CreateHypertable};
use meridian_proto::packed::PackedType;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{
    DUPLICATE_DIMENSION, FEATURE_NOT_SUPPORTED, HYPERTABLE_EXISTS, INSUFFICIENT_NUM_DATA_NODES,
    INVALID_PARAMETER_VALUE, UNDEFINED_COLUMN, UNDEFINED_OBJECT, UNDEFINED_TABLE, WRONG_OBJECT_TYPE,
};
use meridian_proto::{ColumnId, NodeId, Rejection, SchemaVersion, SqlType};

use super::{Catalog, CommandOutcome};

/// TimescaleDB's limit of partitions of a dimension, and of a replication factor (`PG_INT16_MAX`).
pub(super) const INT16_MAX: u32 = 32_767;
/// Most cells of all dimensions together. It keeps a group's list of slots small.
pub(super) const SLOTS_MAX: u32 = 65_536;

impl Catalog {
    pub(super) fn create_hypertable(&mut self, create: CreateHypertable) -> CommandOutcome {
        let Some(id) = self.table_id(&create.namespace, &create.table) else {
            return Err(Rejection::catalog(UNDEFINED_TABLE, format!("relation \"{}\" does not exist", create.table)));
        };
        let table = Arc::clone(&self.tables[&id]);
        if table.hypertable().is_some() {
            let message = format!("table \"{}\" is already a hypertable", table.name);
            if create.if_not_exists {
                return Ok(CommandReply::Skipped(format!("{message}, skipping")));
            }
            return Err(Rejection::catalog(HYPERTABLE_EXISTS, message));
        }
        let time = column(&table, &create.time_column)?.clone();
        let chunk_interval_us = chunk_interval(&time, create.chunk_interval_us)?;
        let space = self.space_dimensions(&table, &create.space, time.id)?;
        let pinned = self.chosen_data_nodes(&create.data_nodes)?;
        let replication_factor = self.replication_factor(&create, &pinned)?;
        table.check_in_sync_min(replication_factor)?;
        check_keys(&table, time.id, &space)?;
        self.check_no_reference_to(&table)?;
        self.check_sealed(&table, &create.sealed)?;
        let mut table = Arc::unwrap_or_clone(table);
        table.constraints.extend(create.indexes);
        self.admit_constraints(&mut table)?;

        // The command cannot be rejected from here on.
        let has_no_number = matches!(create.space[..], [(_, None)]);
        let follows_cluster = has_no_number && self.cluster_version() >= ClusterVersion::THIRD;
        self.counters.hypertable += 1;
        let id_given = self.counters.hypertable;
        let hypertable = Hypertable {
            id: id_given,
            time_column: time.id,
            chunk_interval_us,
            past_intervals: vec![],
            past_slots: vec![],
            chosen: ChosenSlots { follows_cluster, ..ChosenSlots::default() },
            series: None,
            integer_now: None,
            space,
            declared: vec![],
            compression: None,
        };
        self.turn_into_hypertable(&table, hypertable, replication_factor, &pinned);
        Ok(CommandReply::Hypertable { id: id_given, table: id, created: true })
    }

    /// Gives a table dimensions. Its chunks have no rows, and are dropped.
    pub(super) fn turn_into_hypertable(
        &mut self,
        table: &Table,
        hypertable: Hypertable,
        replication_factor: u16,
        pinned: &[NodeId],
    ) {
        let mut schema = table.schema.clone();
        for column in &mut schema.columns {
            column.not_null |= column.id == hypertable.time_column;
        }
        // A writer with the old definition is rejected by its schema version (R18). Until the data nodes know the new
        // version, the seal rejects it (R17).
        schema.version = SchemaVersion(schema.version.0 + 1);
        self.drop_chunks_of(table.id);
        // The old group is removed first. Otherwise its slots would count as load of their node when the new slots are
        // placed.
        self.tables.remove(&table.id);
        self.drop_groups_if_unused(table);
        let group = self.hypertable_group(table, &hypertable, replication_factor, pinned);
        let kind = TableKind::Hypertable(hypertable);
        self.put_table(Table { schema, kind, group, replication_factor, ..table.clone() });
    }

    pub(super) fn space_dimensions(
        &self,
        table: &Table,
        space: &[(String, Option<u32>)],
        time: ColumnId,
    ) -> Result<Vec<SpaceDimension>, Rejection> {
        let mut dimensions: Vec<SpaceDimension> = Vec::new();
        for (name, cells) in space {
            let column = column(table, name)?;
            if column.id == time || dimensions.iter().any(|other| other.column == column.id) {
                return Err(Rejection::catalog(
                    DUPLICATE_DIMENSION,
                    format!("column \"{name}\" is already a dimension"),
                ));
            }
            let is_too_new = column.sql_type == SqlType::Jsonb && self.cluster_version() < ClusterVersion::THIRD;
            if is_too_new || hash_class(&column.sql_type).is_none() {
                let message = format!("column \"{name}\" of type {} cannot be a space dimension", column.sql_type);
                let sqlstate = if column.sql_type.has_citext() { FEATURE_NOT_SUPPORTED } else { WRONG_OBJECT_TYPE };
                return Err(Rejection::catalog(sqlstate, message));
            }
            let cells = cells.unwrap_or_else(|| self.default_cells(table, column));
            if !(1..=INT16_MAX).contains(&cells) {
                return Err(invalid_with_hint(
                    format!("invalid number of partitions for dimension \"{name}\""),
                    format!("A closed (space) dimension must specify between 1 and {INT16_MAX} partitions."),
                ));
            }
            dimensions.push(SpaceDimension { column: column.id, cells });
        }
        let slots = dimensions.iter().try_fold(1_u32, |product, dimension| product.checked_mul(dimension.cells));
        if slots.is_none_or(|slots| slots > SLOTS_MAX) {
            let message = format!("the partitions of all space dimensions multiply to more than {SLOTS_MAX}");
            return Err(Rejection::catalog(INVALID_PARAMETER_VALUE, message));
        }
        Ok(dimensions)
    }

    /// Ids of the named data nodes, sorted; empty when no node is named.
    fn chosen_data_nodes(&self, names: &[String]) -> Result<Vec<NodeId>, Rejection> {
        let mut chosen = Vec::new();
        for name in names {
            let Some(node) = self.data_nodes().find(|node| node.name == *name) else {
                return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("server \"{name}\" does not exist")));
            };
            chosen.push(node.id);
        }
        chosen.sort();
        chosen.dedup();
        Ok(chosen)
    }

    fn replication_factor(&self, create: &CreateHypertable, pinned: &[NodeId]) -> Result<u16, Rejection> {
        let factor = create.replication_factor.unwrap_or_else(|| self.default_factor());
        let chosen = self.data_nodes().filter(|node| pinned.is_empty() || pinned.contains(&node.id));
        let nodes = chosen.filter(|node| !node.flags.is_draining).count();
        if nodes == 0 {
            return Err(Rejection::Catalog {
                sqlstate: INSUFFICIENT_NUM_DATA_NODES.to_owned(),
                message: "no data nodes can be assigned to the hypertable".to_owned(),
                hint: Some("Add data nodes to the database.".to_owned()),
            });
        }
        check_factor(&create.table, factor, nodes)?;
        Ok(factor)
    }
}

pub(super) fn check_factor(table: &str, factor: u16, nodes: usize) -> Result<(), Rejection> {
    if factor == 0 || u32::from(factor) > INT16_MAX {
        return Err(invalid_with_hint(
            "invalid replication factor".to_owned(),
            format!("A hypertable's replication factor must be between 1 and {INT16_MAX}."),
        ));
    }
    if usize::from(factor) > nodes {
        return Err(Rejection::Catalog {
            sqlstate: INSUFFICIENT_NUM_DATA_NODES.to_owned(),
            message: format!("replication factor too large for hypertable \"{table}\""),
            hint: Some("Decrease the replication factor or attach more data nodes to the hypertable.".to_owned()),
        });
    }
    Ok(())
}

fn column<'a>(table: &'a Table, name: &str) -> Result<&'a Column, Rejection> {
    let found = table.schema.columns.iter().find(|column| column.name == name);
    found.ok_or_else(|| Rejection::catalog(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))
}

/// Checks that all keys include the dimensions and that no foreign key refers to the table.
pub(super) fn check_keys(table: &Table, time: ColumnId, space: &[SpaceDimension]) -> Result<(), Rejection> {
    let mut made = table.clone();
    made.kind = TableKind::Hypertable(Hypertable {
        id: 0,
        time_column: time,
        chunk_interval_us: 1,
        past_intervals: vec![],
        past_slots: vec![],
        chosen: ChosenSlots::default(),
        series: None,
        integer_now: None,
        space: space.to_vec(),
        declared: vec![],
        compression: None,
    });
    made.check_keys()
}

fn invalid_with_hint(message: String, hint: String) -> Rejection {
    Rejection::Catalog { sqlstate: INVALID_PARAMETER_VALUE.to_owned(), message, hint: Some(hint) }
}

/// The chunk interval of a time column, in the column's unit.
pub(super) fn chunk_interval(time: &Column, requested: Option<i64>) -> Result<i64, Rejection> {
    let (default, max) = match time.sql_type.of_times() {
        SqlType::Timestamptz | SqlType::Timestamp | SqlType::Date => (CHUNK_INTERVAL_US_DEFAULT, i64::MAX),
        SqlType::Int2 => (10_000, i64::from(i16::MAX)),
        SqlType::Int4 => (100_000, i64::from(i32::MAX)),
        SqlType::Int8 => (1_000_000, i64::MAX),
        _ => {
            return Err(Rejection::Catalog {
                sqlstate: WRONG_OBJECT_TYPE.to_owned(),
                message: format!("invalid type for dimension \"{}\"", time.name),
                hint: Some("Use an integer, timestamp, or date type.".to_owned()),
            });
        }
    };
    let interval = requested.unwrap_or(default);
    if !(1..=max).contains(&interval) {
        return Err(Rejection::catalog(
            INVALID_PARAMETER_VALUE,
            format!("invalid interval: must be between 1 and {max}"),
        ));
    }
    Ok(interval)
}

/// Name of the class of types whose equal values have the same slot hash (R22). `None` for a type that cannot be
/// hashed.
pub(super) fn hash_class(sql_type: &SqlType) -> Option<&'static str> {
    Some(match sql_type {
        SqlType::Bool => "bool",
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => "int",
        SqlType::Float4 | SqlType::Float8 => "float",
        SqlType::Numeric(_) => "numeric",
        SqlType::Text | SqlType::Varchar(_) => "text",
        SqlType::Char(_) => "char",
        SqlType::Timestamptz | SqlType::Timestamp => "timestamp",
        SqlType::Date => "date",
        SqlType::Time => "time",
        SqlType::Uuid => "uuid",
        SqlType::Bytea => "bytea",
        SqlType::Jsonb => "jsonb",
        SqlType::Packed(PackedType::NumRange | PackedType::NumMultirange | PackedType::Citext)
        | SqlType::Interval
        | SqlType::Json
        | SqlType::Array(_)
        | SqlType::Record(_) => {
            return None;
        }
        SqlType::Packed(_) => "packed",
    })
}
