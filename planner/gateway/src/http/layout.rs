//! The tables of points: which column takes a tag or a field, and the DDL that creates or widens a table.
//!
//! A new table of line protocol has a hash of each point's tags in its key. A key of the tags themselves would have to
//! be replaced, and checked against all rows, whenever a new tag appears.

use std::fmt::Write as _;
use std::sync::Arc;

use arrow::array::{ArrayRef, FixedSizeBinaryArray, Int16Array, RecordBatch};
use arrow::datatypes::{Field, Schema};
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::chosen_slots::SERIES_COLUMN as SERIES;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use ring::digest::{SHA256, digest};

use super::points::{IngestProtocol, PointGroup, TIME};
use super::remote_write::{LABELS, with_labels_as_sent};
use crate::call::load::{NAME_BYTES_MAX, column_definition, identifier, qualified};
use meridian_planner_files::import::column_type;

/// The column with the nanoseconds that `time` lacks. Senders add one to keep two events of the same moment apart.
pub const NANOS: &str = "_nanos";
/// The age at which chunks are compressed: one chunk interval, after which few points still arrive.
const COMPRESS_AFTER: &str = "7 days";
/// Bytes of the hash that ends a shortened name.
const NAME_HASH_BYTES: usize = 4;

/// The columns that the points of a protocol find.
pub struct PointTableLayout<'a> {
    protocol: IngestProtocol,
    table: Option<&'a Table>,
    pub has_series: bool,
    has_nanos: bool,
}

impl<'a> PointTableLayout<'a> {
    /// The layout of an existing relation. `table` is `None` if that is no table.
    pub fn of(protocol: IngestProtocol, table: Option<&'a Table>) -> Self {
        let is_in_key = |name: &str, sql_type: SqlType| {
            let mut keys =
                table.iter().flat_map(|table| &table.constraints).filter(|constraint| constraint.key().is_some());
            column(table, name)
                .is_some_and(|column| column.sql_type == sql_type && keys.any(|key| key.columns.contains(&column.id)))
        };
        Self {
            protocol,
            table,
            has_series: is_in_key(SERIES, SqlType::Uuid),
            has_nanos: is_in_key(NANOS, SqlType::Int2),
        }
    }

    /// The group with the table's names for its columns, and with the columns that the table's key needs.
    pub fn fit(&self, group: &PointGroup) -> Result<PointGroup, SqlError> {
        if self.protocol == IngestProtocol::RemoteWrite {
            let is_jsonb = column(self.table, LABELS).is_none_or(|labels| labels.sql_type == SqlType::Jsonb);
            return if is_jsonb { Ok(group.clone()) } else { with_labels_as_sent(group) };
        }
        let (identity, keys) = group.names();
        let tags: Vec<_> =
            identity[1..].iter().map(|tag| self.tag_name(tag, keys.binary_search(tag).is_ok())).collect();
        let others = keys.iter().map(|key| self.field_name(key, &tags));
        let names = [TIME.to_owned()].into_iter().chain(tags.iter().cloned()).chain(others);
        let renamed =
            group.rows.schema_ref().fields().iter().zip(names).map(|(field, name)| Field::clone(field).with_name(name));
        let mut columns: Vec<(Field, ArrayRef)> = renamed.zip(group.rows.columns().iter().cloned()).collect();
        let own = self.own_columns(group)?;
        let identity_count = group.identity_count + own.len();
        columns.splice(group.identity_count..group.identity_count, own);
        let (fields, columns): (Vec<_>, _) = columns.into_iter().unzip();
        Ok(PointGroup {
            rows: RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?,
            identity_count,
            ..group.clone()
        })
    }

    fn own_columns(&self, group: &PointGroup) -> Result<Vec<(Field, ArrayRef)>, SqlError> {
        let mut columns = Vec::<(Field, ArrayRef)>::new();
        if self.has_series {
            let hashes: Vec<[u8; 16]> = group.ids.iter().map(|id| id.series).collect();
            let series = FixedSizeBinaryArray::try_new(16, hashes.into_flattened().into(), None)?;
            columns.push((SqlType::Uuid.field(SERIES, true), Arc::new(series)));
        }
        if self.has_nanos {
            let nanos = Int16Array::from_iter_values(
                group.ids.iter().map(|id| i16::try_from(id.time_ns.rem_euclid(1000)).unwrap_or_default()),
            );
            columns.push((SqlType::Int2.field(NANOS, true), Arc::new(nanos)));
        }
        Ok(columns)
    }

    /// `is_field`: the line also has a field of this key.
    fn tag_name(&self, key: &str, is_field: bool) -> String {
        let is_no_text =
            |column: &Column| !matches!(column.sql_type, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_));
        self.name(key, "tag", is_field && column(self.table, &shortened(key)).is_some_and(is_no_text))
    }

    fn field_name(&self, key: &str, tag_names: &[String]) -> String {
        self.name(key, "field", tag_names.contains(&shortened(key)))
    }

    /// A key whose name is taken gets its kind after `::`, as in InfluxQL. Once that column exists, it keeps the key.
    fn name(&self, key: &str, kind: &str, is_taken: bool) -> String {
        let is_reserved = key == TIME || (key == SERIES && self.has_series) || (key == NANOS && self.has_nanos);
        let apart = shortened(&format!("{key}::{kind}"));
        if is_taken || is_reserved || column(self.table, &apart).is_some() { apart } else { shortened(key) }
    }
}

/// The script that creates the hypertable for a group, which is not fitted yet.
pub fn create_table(
    protocol: IngestProtocol,
    table: &QualifiedName,
    group: &PointGroup,
    view: &CatalogView,
) -> Result<String, SqlError> {
    let fitted = PointTableLayout { protocol, table: None, has_series: true, has_nanos: true }.fit(group)?;
    let (identity, _) = fitted.names();
    let (key, space, series) = match protocol {
        // Rows that SQL inserts have no hash, and the key lets them pass.
        IngestProtocol::Lines => (line_key(), SERIES, &identity[1..identity.len() - 1]),
        IngestProtocol::RemoteWrite => {
            // Release 0.3.0 cannot hash jsonb. Such a table gets `labels` as a hidden key after the upgrade.
            let space = if view.cluster_version() < ClusterVersion::THIRD { identity[1] } else { LABELS };
            (format!("NULLS NOT DISTINCT ({}, {TIME})", identity[1..].join(", ")), space, &identity[1..])
        }
    };
    let mut fields = fitted.rows.schema_ref().fields().to_vec();
    fields.sort_by_key(|field| [SERIES, NANOS].contains(&field.name().as_str()));
    let columns = fields.iter().map(|field| column_definition(field)).collect::<Result<Vec<_>, _>>()?.join(", ");
    create_script(&qualified(table)?, &columns, &key, space, series)
}

/// The script that creates a table of line protocol. `columns` are the definitions of its time, tags and fields.
pub fn create_line_table(name: &str, columns: &str, tags: &[&str]) -> Result<String, SqlError> {
    let columns = format!("{columns}, {SERIES} uuid, {NANOS} smallint");
    create_script(name, &columns, &line_key(), SERIES, &[tags, &[SERIES]].concat())
}

fn line_key() -> String {
    format!("({SERIES}, {TIME}, {NANOS})")
}

/// `name` is quoted already.
fn create_script(name: &str, columns: &str, key: &str, space: &str, series: &[&str]) -> Result<String, SqlError> {
    let segment_by = literal(&series.iter().map(|name| identifier(name)).collect::<Result<Vec<_>, _>>()?.join(", "));
    Ok(format!(
        "CREATE TABLE {name} ({columns}, UNIQUE {key}) WITH (tsdb.hypertable, tsdb.partition_column = '{TIME}', \
         tsdb.hash_partitions = '{space}', tsdb.segmentby = {segment_by}); \
         SELECT add_compression_policy({}, INTERVAL '{COMPRESS_AFTER}', if_not_exists => true)",
        literal(name)
    ))
}

/// The definition for another bucket's copy of a table. Buckets may disagree about the type of a field, so a column
/// that ingest has made takes the group's type if it could not hold the group's values.
pub fn with_field_types(protocol: IngestProtocol, table: &Table, group: &PointGroup) -> Result<Table, SqlError> {
    use SqlType::{Bool, Float8, Int8, Numeric, Text};
    let (layout, mut copy) = (PointTableLayout::of(protocol, Some(table)), table.clone());
    let has_expressions = !table.generated.is_empty()
        || table.constraints.iter().any(|constraint| matches!(constraint.kind, ConstraintKind::Check(_)));
    if !layout.has_series || has_expressions {
        return Ok(copy);
    }
    let fitted = layout.fit(group)?;
    for field in &fitted.rows.schema_ref().fields()[fitted.identity_count..] {
        let sent = column_type(field)?;
        if let Some(column) = copy.schema.columns.iter_mut().find(|column| column.name == *field.name())
            && (column.default.is_none() && column.modifier.is_none())
            && matches!(
                (&column.sql_type, &sent),
                (Bool | Text, _) | (Int8, Float8) | (Int8 | Float8 | Numeric(_), Bool | Text)
            )
        {
            column.sql_type = sent;
        }
    }
    Ok(copy)
}

/// Gives a group's points other series, so that they replace no point of the bucket that the table belongs to.
pub fn with_salted_series(group: &PointGroup, salt: &str) -> PointGroup {
    let (mask, mut group) = (digest(&SHA256, salt.as_bytes()), group.clone());
    for id in &mut group.ids {
        id.series.iter_mut().zip(mask.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
    }
    group
}

/// The statement that adds the columns of a fitted group.
pub fn add_columns(table: &QualifiedName, group: &PointGroup) -> Result<String, SqlError> {
    let fields = group.rows.schema_ref().fields().iter().filter(|field| field.name() != TIME);
    let actions = fields.map(|field| Ok(format!("ADD COLUMN IF NOT EXISTS {}", column_definition(field)?)));
    Ok(format!("ALTER TABLE {} {}", qualified(table)?, actions.collect::<Result<Vec<_>, SqlError>>()?.join(", ")))
}

/// A name that is too long for SQL keeps its start, and ends with a hash of the whole. The rule must never change.
pub fn shortened(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let mut short = format!("{}_", &name[..name.floor_char_boundary(NAME_BYTES_MAX - 1 - 2 * NAME_HASH_BYTES)]);
    for byte in &digest(&SHA256, name.as_bytes()).as_ref()[..NAME_HASH_BYTES] {
        let _ = write!(short, "{byte:02x}");
    }
    short
}

fn column<'a>(table: Option<&'a Table>, name: &str) -> Option<&'a Column> {
    let schema = &table?.schema;
    schema.columns.get(schema.position(name)?)
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
