//! A chunk's description as files contain it: rkyv types with a version in their name, never changed in place. Column
//! types are stored as SQL text, which `proto` parses back.

use meridian_proto::missing::MissingValue;
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ColumnId, ProducerId, SchemaVersion, SegmentId, Sequence, SqlType, TransactionId};
use rkyv::rancor;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};

use crate::objects::is_object;
use crate::order::{OrderColumn, RowOrder};
use crate::scan::SortKey;

/// Separates a column's type from the hex digits of its missing value. A release without missing values rejects such a
/// type, so it never reads NULL instead.
const MISSING_MARKER: &str = " missing ";

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SchemaV1 {
    pub version: u32,
    pub columns: Vec<ColumnV1>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ColumnV1 {
    pub id: u16,
    pub name: String,
    /// The name of the type, and the missing value if the column has one.
    pub sql_type: String,
    pub not_null: bool,
    pub default: Option<String>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SortKeyV1 {
    pub segment_by: Vec<u16>,
    pub time: Option<u16>,
}

/// Body of a chunk spec record in the WAL.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SpecV1 {
    pub table: u32,
    pub schema: SchemaV1,
    pub sort: SortKeyV1,
}

/// A [`RowOrder`] as it is stored.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct OrderV2 {
    pub segment_by: Vec<u16>,
    pub order_by: Vec<OrderColumnV2>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct OrderColumnV2 {
    pub column: u16,
    pub descending: bool,
    pub nulls_first: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SegmentV2 {
    pub segment: u64,
    pub rows: u64,
    pub file_bytes: u64,
    /// Range of the commit timestamps. For a run of several commands: the range of those that were not rolled back.
    pub commits: Option<(u64, u64)>,
    /// Range of the time column, both ends inclusive; absent when it is not known or all are NULL.
    pub time: Option<(i64, i64)>,
    /// Transaction of a write intent's run, with its commit timestamp once it is decided; absent for other segments.
    pub run: Option<RunV1>,
    pub order: OrderV2,
    pub is_compressed: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CompressionV2 {
    pub order: OrderV2,
    /// Size of the segments that the compressed ones were made from.
    pub bytes_before: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RunV1 {
    pub producer: u64,
    pub sequence: u64,
    pub command: u32,
    pub commit: Option<u64>,
}

impl SegmentV2 {
    #[must_use]
    pub fn id(&self) -> SegmentId {
        SegmentId(self.segment)
    }

    /// Whether the segment lies in the tier.
    #[must_use]
    pub fn is_object(&self) -> bool {
        is_object(self.id())
    }
}

impl RunV1 {
    #[must_use]
    pub fn transaction(&self) -> TransactionId {
        TransactionId { producer: ProducerId(self.producer), sequence: Sequence(self.sequence) }
    }
}

impl From<&RowOrder> for OrderV2 {
    fn from(order: &RowOrder) -> Self {
        let column = |by: &OrderColumn| OrderColumnV2 {
            column: by.column.0,
            descending: by.descending,
            nulls_first: by.nulls_first,
        };
        let segment_by = order.segment_by.iter().map(|id| id.0).collect();
        Self { segment_by, order_by: order.order_by.iter().map(column).collect() }
    }
}

impl OrderV2 {
    #[must_use]
    pub fn order(&self) -> RowOrder {
        let column = |by: &OrderColumnV2| OrderColumn {
            column: ColumnId(by.column),
            descending: by.descending,
            nulls_first: by.nulls_first,
        };
        let segment_by = self.segment_by.iter().map(|id| ColumnId(*id)).collect();
        RowOrder { segment_by, order_by: self.order_by.iter().map(column).collect() }
    }
}

impl From<&TableSchema> for SchemaV1 {
    fn from(schema: &TableSchema) -> Self {
        let columns = schema.columns.iter().map(|column| ColumnV1 {
            id: column.id.0,
            name: column.name.clone(),
            sql_type: stored_type(column),
            not_null: column.not_null,
            default: column.default.clone(),
        });
        Self { version: schema.version.0, columns: columns.collect() }
    }
}

impl SchemaV1 {
    /// `None` when a type's name is unknown.
    #[must_use]
    pub fn schema(&self) -> Option<TableSchema> {
        let columns = self.columns.iter().map(|column| {
            let (sql_type, missing) = parse_type(&column.sql_type)?;
            Some(Column {
                id: ColumnId(column.id),
                name: column.name.clone(),
                sql_type,
                not_null: column.not_null,
                default: column.default.clone(),
                modifier: None,
                missing,
                collation: None,
            })
        });
        Some(TableSchema { version: SchemaVersion(self.version), columns: columns.collect::<Option<_>>()? })
    }
}

fn stored_type(column: &Column) -> String {
    let mut text = column.sql_type.stored_name();
    if let Some(missing) = &column.missing {
        text.push_str(MISSING_MARKER);
        let digits = missing.encoded().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        text.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    }
    text
}

fn parse_type(text: &str) -> Option<(SqlType, Option<MissingValue>)> {
    let Some((name, hex)) = text.split_once(MISSING_MARKER) else { return Some((SqlType::parse_stored(text)?, None)) };
    let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    let sql_type = SqlType::parse_stored(name)?;
    MissingValue::decode(&bytes, &sql_type).map(|missing| (sql_type, Some(missing)))
}

impl From<&SortKey> for SortKeyV1 {
    fn from(sort: &SortKey) -> Self {
        Self { segment_by: sort.segment_by.iter().map(|id| id.0).collect(), time: sort.time.map(|id| id.0) }
    }
}

impl SortKeyV1 {
    #[must_use]
    pub fn sort(&self) -> SortKey {
        SortKey { segment_by: self.segment_by.iter().map(|id| ColumnId(*id)).collect(), time: self.time.map(ColumnId) }
    }
}

/// Bytes of a stored value.
#[must_use]
pub fn to_bytes<T>(value: &T) -> AlignedVec
where
    T: for<'a> Serialize<
        rkyv::api::high::HighSerializer<AlignedVec, rkyv::ser::allocator::ArenaHandle<'a>, rancor::Error>,
    >,
{
    rkyv::to_bytes::<rancor::Error>(value).expect("plain values are always archived: memory is the only limit")
}

/// Decodes and validates a stored value from bytes of any alignment.
pub fn from_bytes<T>(bytes: &[u8]) -> Result<T, String>
where
    T: Archive,
    T::Archived: for<'a> rkyv::bytecheck::CheckBytes<rkyv::api::high::HighValidator<'a, rancor::Error>>
        + Deserialize<T, rkyv::api::high::HighDeserializer<rancor::Error>>,
{
    let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    rkyv::from_bytes::<T, rancor::Error>(&aligned).map_err(|error| error.to_string())
}
