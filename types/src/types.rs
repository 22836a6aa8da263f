//! SQL types and how they are held: SQL -> Arrow -> page.
//!
//! | SQL | Arrow | note |
//! |---|---|---|
//! | boolean | Boolean | |
//! | smallint, integer, bigint | Int16, Int32, Int64 | |
//! | real, double precision | Float32, Float64 | |
//! | numeric(p,s) | Decimal128(p,s) | |
//! | numeric | LargeBinary | any number, as [`crate::numeric`] writes it |
//! | text, varchar(n), char(n) | Utf8 | char(n) without the spaces at its end |
//! | timestamptz, timestamp | Timestamp(us, UTC), Timestamp(us) | infinities at the ends of i64 |
//! | date | Date32 | infinities at the ends of i32 |
//! | time | Time64(us) | |
//! | interval | Interval(MonthDayNano) | |
//! | uuid | FixedSizeBinary(16) | |
//! | bytea | Binary | |
//! | jsonb | Utf8 | PostgreSQL's normal form |
//! | json | Utf8 | as it was written |
//! | inet, cidr, timetz, ranges, bit strings, citext | Binary | as [`crate::packed`] writes them |
//! | T[] | List(T) | with any dimensions, as [`crate::arrays`] describes |
//! | composite types | Utf8 | PostgreSQL's text form under the default settings |

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};

use crate::collation::Collation;
use crate::packed::{PackedType, citext};

/// A column's SQL type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SqlType {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    /// Precision and scale; `None` for a numeric without limits.
    Numeric(Option<(u8, i8)>),
    Text,
    /// Length in characters; `None` for any length.
    Varchar(Option<u32>),
    /// Length in characters. Values are stored without trailing spaces, and shown padded.
    Char(u32),
    Timestamptz,
    Timestamp,
    Date,
    Time,
    Interval,
    Uuid,
    Bytea,
    Jsonb,
    Json,
    Packed(PackedType),
    Array(Box<SqlType>),
    /// A composite type, which only gateways know. Columns of the catalog have [`Self::stored`] in its place.
    Record(Arc<RecordType>),
}

/// A composite type, or the row type of a relation, with the types of its fields resolved.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordType {
    /// 0 for the row type of a relation.
    pub oid: u32,
    pub namespace: String,
    pub name: String,
    /// The name as `format_type` returns it.
    pub shown: String,
    pub fields: Vec<RecordField>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordField {
    pub name: String,
    pub sql_type: SqlType,
    /// OID of the declared type, which may be a domain or an enum that is held as `sql_type`.
    pub oid: u32,
    /// The name of a declared type that a user has created, with its schema.
    pub path: Option<String>,
    /// The modifier of the type or of its domain's base type, as the catalog stores it.
    pub typmod: Option<i32>,
    /// `None` for that of the type.
    pub collation: Option<Arc<Collation>>,
}

/// The bit by which the OID of the arrays of a user's type differs from the type's own. No allocated OID is that high.
pub const ARRAY_OID_BIT: u32 = 1 << 30;

/// Key of the Arrow field metadata with the name of the SQL type, for Arrow types that several SQL types share.
pub const SQL_TYPE_KEY: &str = "meridian.type";
/// First OID that the catalog assigns. Those below belong to PostgreSQL's own objects.
pub const FIRST_OID: u32 = 16_384;

/// Precision and scale of columns that were declared `numeric` before [`crate::numeric`] existed. They keep their
/// behaviour: a value that needs more digits is rejected, never rounded, and trailing zeros are not shown. No column
/// can be declared with this precision, which distinguishes them from numeric(38,16). Their values are decimals of
/// [`NUMERIC_DIGITS_MAX`] digits.
pub const NUMERIC_UNLIMITED: (u8, i8) = (39, 16);
/// Most digits of a numeric with precision and scale.
pub const NUMERIC_DIGITS_MAX: u8 = 38;
/// The name of numerics without limits in files and in the catalog. There, `numeric` means the older columns.
const STORED_NUMERIC: &str = "numeric(*)";
/// The name by which SQL finds citext under any search path, and without its extension.
const CITEXT_PATH: &str = "public.citext";
/// Time zone of every timestamptz array. Each session shows times in its own zone.
pub const UTC: &str = "UTC";

impl SqlType {
    /// The Arrow type of a column of this type.
    #[must_use]
    pub fn arrow(&self) -> DataType {
        match self {
            Self::Bool => DataType::Boolean,
            Self::Int2 => DataType::Int16,
            Self::Int4 => DataType::Int32,
            Self::Int8 => DataType::Int64,
            Self::Float4 => DataType::Float32,
            Self::Float8 => DataType::Float64,
            Self::Numeric(None) => DataType::LargeBinary,
            Self::Numeric(Some((precision, scale))) => {
                DataType::Decimal128((*precision).min(NUMERIC_DIGITS_MAX), *scale)
            }
            Self::Text | Self::Varchar(_) | Self::Char(_) | Self::Jsonb | Self::Json | Self::Record(_) => {
                DataType::Utf8
            }
            Self::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from(UTC))),
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Self::Uuid => DataType::FixedSizeBinary(16),
            Self::Bytea | Self::Packed(_) => DataType::Binary,
            Self::Array(element) => DataType::List(Arc::new(Field::new("item", element.arrow(), true))),
        }
    }

    /// An Arrow field of this type, with the SQL type in its metadata.
    #[must_use]
    pub fn field(&self, name: &str, nullable: bool) -> Field {
        Field::new(name, self.arrow(), nullable).with_metadata([(SQL_TYPE_KEY, self.stored().to_string())])
    }

    /// The type by which tables and views hold such values.
    #[must_use]
    pub fn stored(&self) -> Self {
        match self {
            Self::Record(_) => Self::Text,
            Self::Array(element) => Self::Array(Box::new(element.stored())),
            other => other.clone(),
        }
    }

    /// The reverse of [`Self::stored`].
    #[must_use]
    pub fn with_record(&self, record: Arc<RecordType>) -> Self {
        if let Self::Array(_) = self { Self::Array(Box::new(Self::Record(record))) } else { Self::Record(record) }
    }

    /// The composite type of the values, or of the elements of arrays.
    #[must_use]
    pub fn record(&self) -> Option<&Arc<RecordType>> {
        if let Self::Record(record) = self.innermost() { Some(record) } else { None }
    }

    /// The SQL type of an Arrow field: the one in its metadata, or else the natural one of its Arrow type.
    ///
    /// `None` for Arrow types that are not used for any SQL type.
    #[must_use]
    pub fn of_field(field: &Field) -> Option<Self> {
        if let Some(name) = field.metadata().get(SQL_TYPE_KEY)
            && let Some(sql_type) = Self::parse(name)
        {
            // Older columns without limits have the same type name.
            let older = sql_type.older();
            let named = std::iter::once(sql_type).chain(older);
            if let Some(found) = named.into_iter().find(|sql_type| sql_type.arrow() == *field.data_type()) {
                return Some(found);
            }
        }
        Self::of_arrow(field.data_type())
    }

    /// The natural SQL type of an Arrow type.
    #[must_use]
    pub fn of_arrow(data_type: &DataType) -> Option<Self> {
        Some(match data_type {
            DataType::Boolean => Self::Bool,
            DataType::Int8 | DataType::UInt8 | DataType::Int16 => Self::Int2,
            DataType::UInt16 | DataType::Int32 => Self::Int4,
            DataType::UInt32 | DataType::Int64 => Self::Int8,
            DataType::UInt64 => Self::Numeric(Some((20, 0))),
            DataType::Float16 | DataType::Float32 => Self::Float4,
            DataType::Float64 => Self::Float8,
            // Results that were computed from older columns without limits. A column that was declared numeric(38,16)
            // has its type in the metadata.
            DataType::Decimal128(NUMERIC_DIGITS_MAX, scale) if *scale == NUMERIC_UNLIMITED.1 => {
                Self::Numeric(Some(NUMERIC_UNLIMITED))
            }
            DataType::Decimal128(p, s) => Self::Numeric(Some((*p, *s))),
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null => Self::Text,
            DataType::Timestamp(_, Some(_)) => Self::Timestamptz,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::FixedSizeBinary(16) => Self::Uuid,
            DataType::LargeBinary => Self::Numeric(None),
            DataType::Binary | DataType::BinaryView => Self::Bytea,
            DataType::List(f) | DataType::LargeList(f) => Self::Array(Box::new(Self::of_field(f)?)),
            DataType::Dictionary(_, value) => Self::of_arrow(value)?,
            _ => return None,
        })
    }

    /// PostgreSQL's OID of the type (`pg_type.oid`).
    #[must_use]
    pub fn oid(&self) -> u32 {
        match self {
            Self::Bool => 16,
            Self::Bytea => 17,
            Self::Int8 => 20,
            Self::Int2 => 21,
            Self::Int4 => 23,
            Self::Text => 25,
            Self::Float4 => 700,
            Self::Float8 => 701,
            Self::Char(_) => 1042,
            Self::Varchar(_) => 1043,
            Self::Date => 1082,
            Self::Time => 1083,
            Self::Timestamp => 1114,
            Self::Timestamptz => 1184,
            Self::Interval => 1186,
            Self::Numeric(_) => 1700,
            Self::Uuid => 2950,
            Self::Jsonb => 3802,
            Self::Json => 114,
            Self::Packed(packed) => packed.oid(),
            Self::Record(record) if record.oid == 0 => Self::Text.oid(),
            Self::Record(record) => record.oid,
            Self::Array(element) => match **element {
                Self::Record(ref record) if record.oid != 0 => record.oid | ARRAY_OID_BIT,
                Self::Bool => 1000,
                Self::Bytea => 1001,
                Self::Int8 => 1016,
                Self::Int2 => 1005,
                Self::Int4 => 1007,
                Self::Text | Self::Array(_) | Self::Record(_) => 1009,
                Self::Float4 => 1021,
                Self::Float8 => 1022,
                Self::Char(_) => 1014,
                Self::Varchar(_) => 1015,
                Self::Date => 1182,
                Self::Time => 1183,
                Self::Timestamp => 1115,
                Self::Timestamptz => 1185,
                Self::Interval => 1187,
                Self::Numeric(_) => 1231,
                Self::Uuid => 2951,
                Self::Jsonb => 3807,
                Self::Json => 199,
                Self::Packed(packed) => packed.array_oid(),
            },
        }
    }

    /// PostgreSQL's type modifier (`pg_attribute.atttypmod`), -1 for none.
    #[must_use]
    pub fn typmod(&self) -> i32 {
        match self {
            Self::Numeric(Some(limits)) if *limits == NUMERIC_UNLIMITED => -1,
            Self::Numeric(Some((precision, scale))) => ((i32::from(*precision) << 16) | i32::from(*scale)) + 4,
            Self::Varchar(Some(length)) | Self::Char(length) => i32::try_from(*length).map_or(-1, |n| n + 4),
            Self::Packed(packed) => packed.length().map_or(-1, u32::cast_signed),
            Self::Array(element) => element.typmod(),
            _ => -1,
        }
    }

    /// PostgreSQL's size of a value in bytes (`pg_type.typlen`), -1 for a variable one.
    #[must_use]
    pub fn typlen(&self) -> i16 {
        match self {
            Self::Bool => 1,
            Self::Int2 => 2,
            Self::Int4 | Self::Float4 | Self::Date => 4,
            Self::Int8 | Self::Float8 | Self::Timestamp | Self::Timestamptz | Self::Time => 8,
            Self::Packed(PackedType::Timetz) => 12,
            Self::Interval | Self::Uuid => 16,
            _ => -1,
        }
    }

    /// Parses a name as [`fmt::Display`] prints it, or one of PostgreSQL's short names (`int4`, `timestamptz`, `_int4`
    /// not).
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.trim().to_ascii_lowercase();
        if let Some(element) = name.strip_suffix("[]") {
            return Some(Self::Array(Box::new(Self::parse(element)?)));
        }
        let (base, args) = match name.split_once('(') {
            Some((base, rest)) => (base.trim_end(), Some(rest.strip_suffix(')')?)),
            None => (name.as_str(), None),
        };
        let length = || args.map(|a| a.trim().parse::<u32>()).transpose().ok();
        Some(match (base, args) {
            ("boolean" | "bool", None) => Self::Bool,
            ("smallint" | "int2", None) => Self::Int2,
            ("integer" | "int" | "int4", None) => Self::Int4,
            ("bigint" | "int8", None) => Self::Int8,
            ("real" | "float4", None) => Self::Float4,
            ("double precision" | "float8", None) => Self::Float8,
            ("numeric" | "decimal", None) => Self::Numeric(None),
            ("numeric" | "decimal", Some(args)) => {
                let (precision, scale) = args.split_once(',').unwrap_or((args, "0"));
                let limits = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
                Self::Numeric(Some(limits))
            }
            ("text", None) => Self::Text,
            ("character varying" | "varchar", _) => Self::Varchar(length()?),
            ("character" | "char" | "bpchar", _) => Self::Char(length()?.unwrap_or(1)),
            ("timestamp with time zone" | "timestamptz", None) => Self::Timestamptz,
            ("timestamp without time zone" | "timestamp", None) => Self::Timestamp,
            ("date", None) => Self::Date,
            ("time without time zone" | "time", None) => Self::Time,
            ("interval", None) => Self::Interval,
            ("uuid", None) => Self::Uuid,
            ("bytea", None) => Self::Bytea,
            ("jsonb", None) => Self::Jsonb,
            ("json", None) => Self::Json,
            ("bit", _) => Self::Packed(PackedType::Bit(length()?.or(Some(1)))),
            ("\"bit\"", None) => Self::Packed(PackedType::Bit(None)),
            ("bit varying" | "varbit", _) => Self::Packed(PackedType::Varbit(length()?)),
            (CITEXT_PATH, None) => Self::Packed(PackedType::Citext),
            (name, None) => Self::Packed(PackedType::parse(name)?),
            _ => return None,
        })
    }

    /// For a type with numerics without limits: the type that its name meant in older releases.
    fn older(&self) -> Option<Self> {
        match self {
            Self::Numeric(None) => Some(Self::Numeric(Some(NUMERIC_UNLIMITED))),
            Self::Array(element) => Some(Self::Array(Box::new(element.older()?))),
            _ => None,
        }
    }

    /// The name in files and in the catalog.
    #[must_use]
    pub fn stored_name(&self) -> String {
        match self {
            Self::Numeric(None) => STORED_NUMERIC.to_owned(),
            Self::Packed(PackedType::Citext) => citext::NAME.to_owned(),
            Self::Array(element) => format!("{}[]", element.stored_name()),
            other => other.stored().to_string(),
        }
    }

    /// The type with this stored name.
    #[must_use]
    pub fn parse_stored(name: &str) -> Option<Self> {
        if let Some(element) = name.strip_suffix("[]") {
            return Some(Self::Array(Box::new(Self::parse_stored(element)?)));
        }
        match name {
            STORED_NUMERIC => Some(Self::Numeric(None)),
            "numeric" => Some(Self::Numeric(Some(NUMERIC_UNLIMITED))),
            name => Self::parse(name),
        }
    }

    /// The type of an array's elements, or else the type itself.
    #[must_use]
    pub fn innermost(&self) -> &Self {
        if let Self::Array(element) = self { element.innermost() } else { self }
    }

    /// Whether the values are bit strings, or arrays of them.
    #[must_use]
    pub fn has_bits(&self) -> bool {
        matches!(self.innermost(), Self::Packed(packed) if packed.is_bits())
    }

    /// Whether the values are citexts, or arrays of them.
    #[must_use]
    pub fn has_citext(&self) -> bool {
        *self.innermost() == Self::Packed(PackedType::Citext)
    }

    /// The type whose bit strings may have any length, as those of a parameter may.
    #[must_use]
    pub fn without_bit_length(&self) -> Self {
        match self {
            Self::Packed(packed) => Self::Packed(packed.with_length(None)),
            Self::Array(element) => Self::Array(Box::new(element.without_bit_length())),
            other => other.clone(),
        }
    }

    /// The type of a range's bounds.
    #[must_use]
    pub fn subtype(&self) -> Option<Self> {
        match self {
            Self::Packed(PackedType::Int4Range) => Some(Self::Int4),
            Self::Packed(PackedType::Int8Range) => Some(Self::Int8),
            Self::Packed(PackedType::NumRange) => Some(Self::Numeric(None)),
            Self::Packed(PackedType::TsRange) => Some(Self::Timestamp),
            Self::Packed(PackedType::TstzRange) => Some(Self::Timestamptz),
            Self::Packed(PackedType::DateRange) => Some(Self::Date),
            _ => None,
        }
    }

    /// Whether a column of this type can be the time dimension of a hypertable.
    #[must_use]
    pub fn is_time(&self) -> bool {
        matches!(
            self.of_times(),
            Self::Timestamptz | Self::Timestamp | Self::Date | Self::Int2 | Self::Int4 | Self::Int8
        )
    }

    /// The type of the times in a time column of this type.
    #[must_use]
    pub fn of_times(&self) -> &Self {
        if *self == Self::Uuid { &Self::Timestamptz } else { self }
    }
}

/// Writes the name that PostgreSQL's `format_type` returns.
impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool => f.write_str("boolean"),
            Self::Int2 => f.write_str("smallint"),
            Self::Int4 => f.write_str("integer"),
            Self::Int8 => f.write_str("bigint"),
            Self::Float4 => f.write_str("real"),
            Self::Float8 => f.write_str("double precision"),
            Self::Numeric(None | Some(NUMERIC_UNLIMITED)) => f.write_str("numeric"),
            Self::Numeric(Some((precision, scale))) => write!(f, "numeric({precision},{scale})"),
            Self::Text => f.write_str("text"),
            Self::Varchar(None) => f.write_str("character varying"),
            Self::Varchar(Some(length)) => write!(f, "character varying({length})"),
            Self::Char(length) => write!(f, "character({length})"),
            Self::Timestamptz => f.write_str("timestamp with time zone"),
            Self::Timestamp => f.write_str("timestamp without time zone"),
            Self::Date => f.write_str("date"),
            Self::Time => f.write_str("time without time zone"),
            Self::Interval => f.write_str("interval"),
            Self::Uuid => f.write_str("uuid"),
            Self::Bytea => f.write_str("bytea"),
            Self::Jsonb => f.write_str("jsonb"),
            Self::Json => f.write_str("json"),
            // Without quotes, the name would mean a length of 1.
            Self::Packed(PackedType::Bit(None)) => f.write_str("\"bit\""),
            Self::Packed(PackedType::Citext) => f.write_str(CITEXT_PATH),
            Self::Packed(packed) => match packed.length() {
                Some(length) => write!(f, "{}({length})", packed.name()),
                None => f.write_str(packed.name()),
            },
            Self::Record(record) => f.write_str(&record.shown),
            Self::Array(element) => write!(f, "{element}[]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_parsed_from_its_own_name() {
        for sql_type in [
            SqlType::Bool,
            SqlType::Numeric(Some((12, 2))),
            SqlType::Numeric(None),
            SqlType::Varchar(Some(10)),
            SqlType::Varchar(None),
            SqlType::Char(3),
            SqlType::Timestamptz,
            SqlType::Array(Box::new(SqlType::Int4)),
            SqlType::Uuid,
            SqlType::Json,
            SqlType::Packed(PackedType::Timetz),
            SqlType::Packed(PackedType::Bit(None)),
            SqlType::Packed(PackedType::Bit(Some(1))),
            SqlType::Packed(PackedType::Varbit(None)),
            SqlType::Packed(PackedType::Citext),
            SqlType::Array(Box::new(SqlType::Packed(PackedType::Varbit(Some(9))))),
            SqlType::Array(Box::new(SqlType::Packed(PackedType::Inet))),
        ] {
            assert_eq!(SqlType::parse(&sql_type.to_string()), Some(sql_type.clone()));
            assert_eq!(SqlType::of_field(&sql_type.field("c", true)), Some(sql_type));
        }
        let older = SqlType::Numeric(Some(NUMERIC_UNLIMITED));
        let olds = SqlType::Array(Box::new(older.clone()));
        assert_eq!(SqlType::of_field(&olds.field("c", true)), Some(olds));
        assert_eq!((older.to_string().as_str(), SqlType::of_field(&older.field("c", true))), ("numeric", Some(older)));
        assert_eq!(SqlType::parse("geometry"), None);
        assert_eq!(SqlType::parse("numeric(12"), None);
    }

    #[test]
    fn columns_of_older_files_keep_their_numerics() {
        let older = SqlType::Numeric(Some(NUMERIC_UNLIMITED));
        assert_eq!((SqlType::parse_stored("numeric"), older.stored_name().as_str()), (Some(older.clone()), "numeric"));
        for sql_type in [SqlType::Numeric(None), SqlType::Numeric(Some((12, 2))), SqlType::Date, older] {
            let array = SqlType::Array(Box::new(sql_type.clone()));
            assert_eq!(SqlType::parse_stored(&sql_type.stored_name()), Some(sql_type));
            assert_eq!(SqlType::parse_stored(&array.stored_name()), Some(array));
        }
    }

    #[test]
    fn type_modifiers_are_postgresqls() {
        assert_eq!(SqlType::Numeric(Some((12, 2))).typmod(), 786_438);
        assert_eq!(SqlType::Varchar(Some(10)).typmod(), 14);
        assert_eq!(SqlType::Text.typmod(), -1);
    }
}
