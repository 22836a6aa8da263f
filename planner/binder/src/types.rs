//! The types of expressions. A type's length or digits are no part of it, but a [`Typmod`] beside it.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::AsArray;
use arrow::array::{Array, ArrayRef, as_string_array};
use arrow::datatypes::{DataType, Field as ArrowField};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{ErrorObjectNames, SqlError};
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::qualified;
use meridian_proto::SqlType;
use meridian_proto::arrays::ArrayLayout;
use meridian_proto::collation::Collation;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::packed::PackedType;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::INVALID_TEXT_REPRESENTATION;
use meridian_proto::sqlstate::{CHECK_VIOLATION, NOT_NULL_VIOLATION};
use meridian_proto::types::{RecordField, RecordType, SQL_TYPE_KEY};

use crate::Result;
use crate::derivation::DerivedCollation;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ExprType {
    /// The type of a quoted literal, a NULL or a parameter, until its context gives it one.
    Unknown,
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    Varchar,
    Char,
    Timestamptz,
    Timestamp,
    Date,
    Time,
    Interval,
    Uuid,
    Bytea,
    Jsonb,
    Json,
    /// Never with a length, which is a [`Typmod`].
    Packed(PackedType),
    /// A type of the catalogs, but none of their arrays.
    Catalog(CatalogType),
    Summary(SummaryType),
    Enum(Arc<EnumType>),
    Array(Arc<ExprType>),
    Record(Arc<BoundRecord>),
    /// A result of one of DataFusion's own functions that SQL has no type for. Only such functions take it.
    Foreign(DataType),
}

pub const OID: ExprType = ExprType::Catalog(CatalogType::Oid);
pub const NAME: ExprType = ExprType::Catalog(CatalogType::Name);
pub const BIT: ExprType = ExprType::Packed(PackedType::Bit(None));
pub const VARBIT: ExprType = ExprType::Packed(PackedType::Varbit(None));
pub const CITEXT: ExprType = ExprType::Packed(PackedType::Citext);

/// The length or the digits that a column or a cast declares. An array's typmod applies to its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Typmod {
    Length(u32),
    /// Precision and scale of a numeric.
    Digits(u8, i8),
    Modifier(TypeModifier),
}

/// A column of a relation, or a field of a record.
#[derive(Clone, Debug, Eq)]
pub struct BoundField {
    pub name: String,
    pub value_type: ExprType,
    pub typmod: Option<Typmod>,
    pub collation: DerivedCollation,
}

/// Records that differ only in the collations of their fields have one type, and need no cast.
impl PartialEq for BoundField {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.value_type, self.typmod) == (&other.name, &other.value_type, other.typmod)
    }
}

impl Hash for BoundField {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.name, &self.value_type, self.typmod).hash(state);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BoundRecord {
    /// The composite type, or the relation whose row type this is; `None` for the type `record`.
    pub name: Option<QualifiedName>,
    pub fields: Vec<BoundField>,
    /// The form in which tables and results hold the values of a composite type.
    pub composite: Option<Arc<RecordType>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct EnumType {
    pub oid: u32,
    pub namespace: String,
    pub name: String,
    /// Whether the name alone finds the type.
    pub is_visible: bool,
    pub labels: Vec<String>,
}

/// The enum types of a statement's catalog.
#[derive(Clone, Debug, Default)]
pub struct EnumTypes(pub Vec<Arc<EnumType>>);

/// A domain with all that it inherits from the domains below it.
#[derive(Clone, Debug)]
pub struct DomainType {
    pub oid: u32,
    pub namespace: String,
    pub name: String,
    /// Whether the name alone finds the type.
    pub is_visible: bool,
    /// OIDs of this domain and of those below it.
    pub lineage: Vec<u32>,
    /// The base type and the default.
    pub value: Column,
    pub not_null: bool,
    /// Name and condition of each CHECK constraint, in the order in which they are tested.
    pub checks: Vec<(String, String)>,
    /// The path from a checked value to its parts that have the domain; empty if the value itself has it.
    pub path: Vec<DomainPathStep>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainPathStep {
    Elements,
    Field(usize),
}

/// The domains of a statement's catalog.
#[derive(Clone, Debug, Default)]
pub struct DomainTypes(pub Vec<Arc<DomainType>>);

/// PostgreSQL's `typcategory`. Values of different categories have no common type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TypeCategory {
    Array,
    BitString,
    Boolean,
    Composite,
    DateTime,
    Enum,
    Network,
    Number,
    Range,
    String,
    Timespan,
    Other,
}

impl ExprType {
    #[must_use]
    pub fn array(self) -> Self {
        Self::Array(Arc::new(self))
    }

    /// The type of an array that SQL makes of such values. Arrays get another dimension, and keep their type. Only the
    /// inside of a plan has arrays of arrays.
    #[must_use]
    pub fn stacked(self) -> Self {
        if let Self::Array(_) = self { self } else { self.array() }
    }

    #[must_use]
    pub fn record(fields: Vec<BoundField>) -> Self {
        Self::Record(Arc::new(BoundRecord { name: None, fields, composite: None }))
    }

    /// A composite type or the row type of a relation. Fields whose enum types `enums` lacks are text.
    #[must_use]
    pub fn of_composite(record: &Arc<RecordType>, enums: &EnumTypes) -> Self {
        let field = |field: &RecordField| {
            let modifier = field.typmod.and_then(|typmod| TypeModifier::of_typmod(&field.sql_type, typmod));
            let held =
                modifier.into_iter().fold(field.sql_type.field(&field.name, true), |held, summary| summary.mark(held));
            let held = field.collation.iter().fold(held, |held, collation| collation.mark(held));
            match (field.sql_type.record(), &field.sql_type) {
                (Some(inner), SqlType::Array(_)) => {
                    BoundField::new(&field.name, Self::of_composite(inner, enums).array())
                }
                (Some(inner), _) => BoundField::new(&field.name, Self::of_composite(inner, enums)),
                (None, _) => BoundField::of_arrow(&held, |oid| enums.by_oid(oid).cloned().map(Self::Enum)),
            }
        };
        let name = Some(QualifiedName { schema: Some(record.namespace.clone()), name: record.name.clone() });
        let composite = (record.oid != 0).then(|| Arc::clone(record));
        Self::Record(Arc::new(BoundRecord { name, fields: record.fields.iter().map(field).collect(), composite }))
    }

    /// The composite type of the values, or of the elements of arrays.
    #[must_use]
    pub fn composite(&self) -> Option<&Arc<RecordType>> {
        if let Self::Record(record) = self.innermost() { record.composite.as_ref() } else { None }
    }

    /// The type with no limit on the length of any field. A cast would truncate a string that an assignment rejects.
    #[must_use]
    pub fn without_lengths(&self) -> Self {
        let field = |field: &BoundField| BoundField {
            name: field.name.clone(),
            value_type: field.value_type.without_lengths(),
            typmod: field.typmod.filter(|typmod| !matches!(typmod, Typmod::Length(_))),
            collation: field.collation.clone(),
        };
        match self {
            Self::Array(element) => element.without_lengths().array(),
            Self::Record(record) => Self::Record(Arc::new(BoundRecord {
                fields: record.fields.iter().map(field).collect(),
                ..BoundRecord::clone(record)
            })),
            other => other.clone(),
        }
    }

    /// The type of the elements of an array, or of one of the catalogs' vectors.
    #[must_use]
    pub fn element(&self) -> Option<&Self> {
        match self {
            Self::Array(element) => Some(element),
            Self::Catalog(CatalogType::Int2Vector) => Some(&Self::Int2),
            Self::Catalog(CatalogType::OidVector) => Some(&Self::Catalog(CatalogType::Oid)),
            _ => None,
        }
    }

    /// The type of the values at the bottom of an array of any dimensions.
    #[must_use]
    pub fn innermost(&self) -> &Self {
        self.element().map_or(self, Self::innermost)
    }

    #[must_use]
    pub fn category(&self) -> TypeCategory {
        match self {
            Self::Bool => TypeCategory::Boolean,
            Self::Int2 | Self::Int4 | Self::Int8 | Self::Float4 | Self::Float8 | Self::Numeric => TypeCategory::Number,
            Self::Text | Self::Varchar | Self::Char | Self::Catalog(CatalogType::Name) => TypeCategory::String,
            Self::Timestamptz | Self::Timestamp | Self::Date | Self::Time => TypeCategory::DateTime,
            Self::Packed(PackedType::Timetz) => TypeCategory::DateTime,
            Self::Packed(PackedType::Inet | PackedType::Cidr) => TypeCategory::Network,
            Self::Packed(PackedType::Bit(_) | PackedType::Varbit(_)) => TypeCategory::BitString,
            Self::Packed(PackedType::Citext) => TypeCategory::String,
            Self::Packed(_) => TypeCategory::Range,
            Self::Interval => TypeCategory::Timespan,
            Self::Enum(_) => TypeCategory::Enum,
            Self::Record(_) => TypeCategory::Composite,
            other if other.is_oid() => TypeCategory::Number,
            other if other.element().is_some() => TypeCategory::Array,
            _ => TypeCategory::Other,
        }
    }

    /// Whether values of the same category are converted to this type when there is a choice.
    #[must_use]
    pub fn is_preferred(&self) -> bool {
        matches!(self, Self::Bool | Self::Float8 | Self::Text | Self::Timestamptz | Self::Interval)
            || *self == OID
            || *self == VARBIT
            || *self == Self::Packed(PackedType::Inet)
    }

    #[must_use]
    pub fn is_integer(&self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8)
    }

    #[must_use]
    pub fn is_float(&self) -> bool {
        matches!(self, Self::Float4 | Self::Float8)
    }

    /// Whether values are held as strings. A citext is not, although it has their category.
    #[must_use]
    pub fn is_string(&self) -> bool {
        self.category() == TypeCategory::String && *self != CITEXT
    }

    /// Whether values are citexts, or have some among their elements or fields.
    #[must_use]
    pub fn has_citext(&self) -> bool {
        match self.innermost() {
            Self::Record(record) => record.fields.iter().any(|field| field.value_type.has_citext()),
            other => *other == CITEXT,
        }
    }

    #[must_use]
    pub fn is_bits(&self) -> bool {
        self.category() == TypeCategory::BitString
    }

    /// Whether values have a collation: strings, their arrays, and literals that may still become either.
    #[must_use]
    pub fn is_collatable(&self) -> bool {
        match self {
            Self::Array(element) => element.is_collatable(),
            other => *other == Self::Unknown || other.is_string(),
        }
    }

    /// The collation of values that have none from a column or an operand.
    #[must_use]
    pub fn collation(&self) -> DerivedCollation {
        DerivedCollation::declared((*self.innermost() == NAME).then(Collation::of_names))
    }

    /// Whether values are packed times or dates, whose text form depends on the session.
    #[must_use]
    pub fn has_times(&self) -> bool {
        matches!(
            self,
            Self::Packed(
                PackedType::Timetz
                    | PackedType::TsRange
                    | PackedType::TstzRange
                    | PackedType::DateRange
                    | PackedType::TsMultirange
                    | PackedType::TstzMultirange
                    | PackedType::DateMultirange
            )
        )
    }

    /// Whether this is `oid`, or a type such as `regclass` that shows an OID by a name.
    #[must_use]
    pub fn is_oid(&self) -> bool {
        matches!(self, Self::Catalog(catalog_type) if *catalog_type == CatalogType::Oid || catalog_type.is_named())
    }

    /// The type and typmod of a column.
    #[must_use]
    pub fn of_sql(sql_type: &SqlType) -> (Self, Option<Typmod>) {
        let plain = match sql_type {
            SqlType::Bool => Self::Bool,
            SqlType::Int2 => Self::Int2,
            SqlType::Int4 => Self::Int4,
            SqlType::Int8 => Self::Int8,
            SqlType::Float4 => Self::Float4,
            SqlType::Float8 => Self::Float8,
            SqlType::Numeric(digits) => return (Self::Numeric, digits.map(|(all, scale)| Typmod::Digits(all, scale))),
            SqlType::Text => Self::Text,
            SqlType::Varchar(length) => return (Self::Varchar, length.map(Typmod::Length)),
            SqlType::Char(length) => return (Self::Char, Some(Typmod::Length(*length))),
            SqlType::Timestamptz => Self::Timestamptz,
            SqlType::Timestamp => Self::Timestamp,
            SqlType::Date => Self::Date,
            SqlType::Time => Self::Time,
            SqlType::Interval => Self::Interval,
            SqlType::Uuid => Self::Uuid,
            SqlType::Bytea => Self::Bytea,
            SqlType::Jsonb => Self::Jsonb,
            SqlType::Json => Self::Json,
            SqlType::Packed(packed) => {
                return (Self::Packed(packed.with_length(None)), packed.length().map(Typmod::Length));
            }
            SqlType::Record(record) => Self::of_composite(record, &EnumTypes::default()),
            SqlType::Array(element) => {
                let (element, typmod) = Self::of_sql(element);
                return (element.array(), typmod);
            }
        };
        (plain, None)
    }

    #[must_use]
    pub fn of_catalog(catalog_type: CatalogType) -> Self {
        match catalog_type {
            CatalogType::OidArray => OID.array(),
            other => other.element().map_or(Self::Catalog(other), |element| Self::Catalog(element).array()),
        }
    }

    /// The natural type of an Arrow type.
    #[must_use]
    pub fn of_arrow(data_type: &DataType) -> Self {
        match data_type {
            DataType::UInt64 => Self::Numeric,
            other => SqlType::of_arrow(other)
                .map_or_else(|| Self::Foreign(other.clone()), |sql_type| Self::of_sql(&sql_type).0),
        }
    }

    /// The type of a column that stores such values. Types that tables lack are held as the nearest one that they have.
    #[must_use]
    pub fn sql_type(&self, typmod: Option<Typmod>) -> SqlType {
        match (self, typmod) {
            (Self::Bool, _) => SqlType::Bool,
            (Self::Int2, _) => SqlType::Int2,
            (Self::Int4, _) => SqlType::Int4,
            (Self::Int8, _) => SqlType::Int8,
            (Self::Float4, _) => SqlType::Float4,
            (Self::Float8, _) => SqlType::Float8,
            (Self::Numeric, Some(Typmod::Digits(all, scale))) => SqlType::Numeric(Some((all, scale))),
            (Self::Numeric, _) => SqlType::Numeric(None),
            (Self::Varchar, Some(Typmod::Length(length))) => SqlType::Varchar(Some(length)),
            (Self::Varchar, _) => SqlType::Varchar(None),
            (Self::Char, Some(Typmod::Length(length))) => SqlType::Char(length),
            (Self::Timestamptz, _) => SqlType::Timestamptz,
            (Self::Timestamp, _) => SqlType::Timestamp,
            (Self::Date, _) => SqlType::Date,
            (Self::Time, _) => SqlType::Time,
            (Self::Interval, _) => SqlType::Interval,
            (Self::Uuid, _) => SqlType::Uuid,
            (Self::Bytea | Self::Summary(_), _) => SqlType::Bytea,
            (Self::Jsonb, _) => SqlType::Jsonb,
            (Self::Json, _) => SqlType::Json,
            (Self::Packed(packed), Some(Typmod::Length(length))) => SqlType::Packed(packed.with_length(Some(length))),
            (Self::Packed(packed), _) => SqlType::Packed(*packed),
            (Self::Record(record), _) if let Some(composite) = &record.composite => {
                SqlType::Record(Arc::clone(composite))
            }
            (Self::Array(element), _) => SqlType::Array(Box::new(element.sql_type(typmod))),
            (Self::Catalog(catalog_type), _)
                if !catalog_type.is_written_out() && catalog_type.arrow() == DataType::UInt32 =>
            {
                SqlType::Int8
            }
            _ => SqlType::Text,
        }
    }

    /// The Arrow type of such values. A numeric without a typmod may also be a decimal, where all its values fit one.
    #[must_use]
    pub fn arrow(&self, typmod: Option<Typmod>) -> DataType {
        match self {
            Self::Catalog(catalog_type) => catalog_type.arrow(),
            Self::Array(element) => DataType::new_list(element.arrow(typmod), true),
            Self::Record(record) => record_of(record.fields.iter().map(|field| field.value_type.arrow(field.typmod))),
            Self::Foreign(data_type) => data_type.clone(),
            other => other.sql_type(typmod).arrow(),
        }
    }

    /// The type of the values that routines hold for this type. Enums and OIDs are strings there.
    #[must_use]
    pub fn held_by_routines(&self) -> Self {
        match self {
            Self::Catalog(CatalogType::Void) => self.clone(),
            Self::Catalog(_) | Self::Enum(_) => Self::Text,
            Self::Array(element) => element.held_by_routines().array(),
            Self::Record(record) => Self::record(
                record
                    .fields
                    .iter()
                    .map(|field| BoundField { value_type: field.value_type.held_by_routines(), ..field.clone() })
                    .collect(),
            ),
            other => other.clone(),
        }
    }

    /// The stored form of [`Self::held_by_routines`], and the name of the type that its strings stand for.
    #[must_use]
    pub fn in_routines(&self, typmod: Option<Typmod>) -> (SqlType, Option<String>) {
        match self {
            Self::Catalog(CatalogType::Void | CatalogType::Name | CatalogType::Char | CatalogType::NodeTree) => {
                (SqlType::Text, None)
            }
            Self::Catalog(own) => (SqlType::Text, Some(own.name().to_owned())),
            Self::Summary(own) => (SqlType::Bytea, Some(own.path())),
            Self::Enum(own) => (SqlType::Text, Some(qualified(&own.namespace, &own.name))),
            Self::Array(element) => {
                let (element, name) = element.in_routines(typmod);
                (SqlType::Array(Box::new(element)), name.map(|name| name + "[]"))
            }
            Self::Record(record) if record.composite.is_none() => {
                let fields =
                    record.fields.iter().map(|field| (field.name.clone(), field.value_type.in_routines(field.typmod)));
                (anonymous_record(fields), None)
            }
            other => (other.sql_type(typmod), None),
        }
    }

    /// The type of the catalogs that this type is, also as an array.
    #[must_use]
    pub fn catalog_type(&self) -> Option<CatalogType> {
        match self {
            Self::Catalog(catalog_type) => Some(*catalog_type),
            Self::Array(element) => CatalogType::parse(&format!("{}[]", element.catalog_type()?.name())),
            _ => None,
        }
    }

    #[must_use]
    pub fn summary_type(&self) -> Option<SummaryType> {
        if let Self::Summary(summary) = self { Some(*summary) } else { None }
    }

    /// OID of an enum type, or of its arrays.
    #[must_use]
    pub fn enum_oid(&self) -> Option<u32> {
        match self {
            Self::Enum(enum_type) => Some(enum_type.oid),
            Self::Array(element) => Some(element.enum_oid()? | ARRAY_OID_BIT),
            _ => None,
        }
    }

    /// The name that `format_type` returns for the type with a typmod.
    #[must_use]
    pub fn shown(&self, typmod: Option<Typmod>) -> String {
        match (self, typmod) {
            (Self::Array(element), _) => format!("{}[]", element.innermost().shown(typmod)),
            (_, Some(Typmod::Modifier(modifier))) => modifier.type_name(&self.sql_type(None)),
            (Self::Packed(_), _) | (_, Some(_)) => self.sql_type(typmod).to_string(),
            (_, None) => self.to_string(),
        }
    }
}

/// A record type without a name, whose fields have types of [`ExprType::in_routines`].
pub fn anonymous_record(fields: impl Iterator<Item = (String, (SqlType, Option<String>))>) -> SqlType {
    let fields = fields.map(|(name, (sql_type, path))| RecordField {
        name,
        oid: sql_type.oid(),
        sql_type,
        path,
        typmod: None,
        collation: None,
    });
    SqlType::Record(Arc::new(RecordType {
        oid: 0,
        namespace: String::new(),
        name: String::new(),
        shown: "record".to_owned(),
        fields: fields.collect(),
    }))
}

/// The Arrow type of records with these fields. Names stay with the [`ExprType`].
pub fn record_of(fields: impl IntoIterator<Item = DataType>) -> DataType {
    DataType::Struct(meridian_pgtypes::builder::record_fields(fields))
}

impl fmt::Display for ExprType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::Char => f.write_str("character"),
            Self::Packed(packed) => f.write_str(packed.name()),
            Self::Catalog(catalog_type) => f.write_str(catalog_type.name()),
            Self::Summary(summary) => f.write_str(summary.name()),
            Self::Enum(enum_type) => f.write_str(&enum_type.shown()),
            Self::Array(element) => write!(f, "{}[]", element.innermost()),
            Self::Record(record) if let Some(composite) = &record.composite => f.write_str(&composite.shown),
            Self::Record(record) => match &record.name {
                Some(name) => f.write_str(&quote_identifier(&name.name)),
                None => f.write_str("record"),
            },
            Self::Foreign(_) => f.write_str("internal"),
            other => other.sql_type(None).fmt(f),
        }
    }
}

impl BoundField {
    #[must_use]
    pub fn new(name: impl Into<String>, value_type: ExprType) -> Self {
        Self { name: name.into(), collation: value_type.collation(), value_type, typmod: None }
    }

    /// The field as a parameter of a call with this collation.
    #[must_use]
    pub fn with_collation(self, collation: &DerivedCollation) -> Self {
        if self.value_type.is_collatable() { Self { collation: collation.clone(), ..self } } else { self }
    }

    /// The column that an Arrow field describes by its metadata.
    pub fn of_arrow(field: &ArrowField, user_type: impl FnOnce(u32) -> Option<ExprType>) -> Self {
        let (value_type, typmod) =
            match (CatalogType::of_field(field), SqlType::of_field(field), TypeModifier::of_field(field)) {
                (Some(catalog_type), ..) if catalog_type.arrow() == *field.data_type() => {
                    (ExprType::of_catalog(catalog_type), None)
                }
                _ if let Some(summary) = SummaryType::of_field(field) => (ExprType::Summary(summary), None),
                (_, _, Some(TypeModifier::UserType(oid))) => {
                    let element_type = user_type(oid & !ARRAY_OID_BIT).unwrap_or(ExprType::Text);
                    (if oid & ARRAY_OID_BIT == 0 { element_type } else { element_type.array() }, None)
                }
                (_, Some(sql_type), Some(modifier)) => {
                    (ExprType::of_sql(&sql_type).0, Some(Typmod::Modifier(modifier)))
                }
                (_, Some(sql_type), None) if field.metadata().contains_key(SQL_TYPE_KEY) => ExprType::of_sql(&sql_type),
                _ => (ExprType::of_arrow(field.data_type()), None),
            };
        let collation = match Collation::of_field(field) {
            None => value_type.collation(),
            declared => DerivedCollation::declared(declared),
        };
        Self { name: field.name().clone(), value_type, typmod, collation }
    }
}

impl EnumType {
    #[must_use]
    pub fn shown(&self) -> String {
        let name = quote_identifier(&self.name);
        if self.is_visible { name } else { format!("{}.{name}", quote_identifier(&self.namespace)) }
    }

    /// Fails with 22P02 unless all strings are labels, also those within arrays.
    pub fn check(&self, texts: &ArrayRef) -> Result<()> {
        if let Some(lists) = texts.as_list_opt::<i32>() {
            let mut all = (0..lists.len()).map(|row| ArrayLayout::elements_of(lists, row));
            return all.try_for_each(|slots| self.check(&lists.values().slice(slots.start, slots.len())));
        }
        as_string_array(texts).iter().flatten().try_for_each(|text| self.check_label(text))
    }

    pub(crate) fn check_label(&self, text: &str) -> Result<()> {
        if self.labels.iter().any(|label| label == text) {
            return Ok(());
        }
        let message = format!("invalid input value for enum {}: \"{text}\"", self.shown());
        Err(SqlError::new(INVALID_TEXT_REPRESENTATION, message))
    }
}

impl EnumTypes {
    #[must_use]
    pub fn by_oid(&self, oid: u32) -> Option<&Arc<EnumType>> {
        self.0.iter().find(|known| known.oid == oid)
    }

    #[must_use]
    pub fn by_name(&self, name: &QualifiedName) -> Option<&Arc<EnumType>> {
        self.0.iter().find(|known| {
            known.name == name.name
                && name.schema.as_ref().map_or(known.is_visible, |schema| *schema == known.namespace)
        })
    }
}

impl DomainType {
    #[must_use]
    pub fn shown(&self) -> String {
        let name = quote_identifier(&self.name);
        if self.is_visible { name } else { format!("{}.{name}", quote_identifier(&self.namespace)) }
    }

    /// The error for a value that fails a CHECK constraint, or else for a NULL.
    #[must_use]
    pub fn violation(&self, check: Option<&str>) -> SqlError {
        let domain = self.shown();
        let error = match check {
            Some(name) => SqlError::new(
                CHECK_VIOLATION,
                format!("value for domain {domain} violates check constraint \"{name}\""),
            ),
            None => SqlError::new(NOT_NULL_VIOLATION, format!("domain {domain} does not allow null values")),
        };
        let about = ErrorObjectNames {
            schema: self.namespace.clone(),
            constraint: check.map(str::to_owned),
            ..ErrorObjectNames::default()
        };
        SqlError { about: Some(Box::new(about)), ..error }
    }
}

impl DomainTypes {
    #[must_use]
    pub fn by_oid(&self, oid: u32) -> Option<&Arc<DomainType>> {
        self.0.iter().find(|known| known.oid == oid)
    }

    #[must_use]
    pub fn by_name(&self, name: &QualifiedName) -> Option<&Arc<DomainType>> {
        self.0.iter().find(|known| {
            known.name == name.name
                && name.schema.as_ref().map_or(known.is_visible, |schema| *schema == known.namespace)
        })
    }
}
