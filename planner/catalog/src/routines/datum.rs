//! Values of variables and arguments, with their types.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::StructArray;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int32Array, StringArray, new_null_array};
use arrow::compute::cast;
use arrow::datatypes::{Field, Int32Type};
use meridian_pgtypes::builder;
use meridian_pgtypes::records::{pack, unpack};
use meridian_pgtypes::{ColumnBuilder, FormatSettings, to_text};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::casts::{CastContext, context_of};
use meridian_planner_binder::derivation::DerivedCollation;
use meridian_planner_binder::registry::TypePattern;
use meridian_planner_binder::types::{self, EnumType, EnumTypes, Typmod, anonymous_record};
use meridian_planner_syntax::routines::qualified;
use meridian_proto::SqlType;
use meridian_proto::arrays::ArrayLayout;
use meridian_proto::collation::Collation;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::packed::PackedType;
use meridian_proto::slices::single_row;
use meridian_proto::types::RecordField;

#[derive(Clone, Debug, Eq)]
pub struct DatumType {
    pub sql: SqlType,
    /// Name of a type whose values are held as those of `sql`: an enum, a domain, `oid`, `regclass` and the like.
    pub name: Option<Arc<str>>,
    /// That of a variable or a field with this type; `None` for that of the call.
    pub collation: Option<Arc<Collation>>,
    /// The digits of a variable or a field with this type, as in `timestamp(3)`. Only assignments apply them.
    pub modifier: Option<TypeModifier>,
}

/// A value needs no conversion for another collation or modifier.
impl PartialEq for DatumType {
    fn eq(&self, other: &Self) -> bool {
        self.sql == other.sql && self.name == other.name
    }
}

impl Hash for DatumType {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.sql, &self.name).hash(state);
    }
}

/// Names and types of the fields of a record.
pub type DatumFields = Arc<[(String, DatumType)]>;

/// Values of one type. A variable has exactly one.
#[derive(Clone, Debug)]
pub struct Datum {
    pub values: ArrayRef,
    pub value_type: DatumType,
}

impl From<SqlType> for DatumType {
    fn from(sql: SqlType) -> Self {
        let brackets = if matches!(sql, SqlType::Array(_)) { "[]" } else { "" };
        let named = sql.record().filter(|record| !record.name.is_empty());
        Self {
            name: named.map(|record| (qualified(&record.namespace, &record.name) + brackets).into()),
            sql,
            collation: None,
            modifier: None,
        }
    }
}

impl DatumType {
    pub fn named(name: &str) -> Self {
        Self { sql: SqlType::Text, name: Some(name.into()), collation: None, modifier: None }
    }

    pub fn of_bound(bound: &types::ExprType, typmod: Option<Typmod>) -> Self {
        match bound.in_routines(typmod) {
            (sql, None) => sql.into(),
            (sql, name) => Self { sql, name: name.map(Arc::from), collation: None, modifier: None },
        }
    }

    /// Like [`Self::of_bound`]. The row of a relation keeps its name, from which polymorphic routines build statements.
    pub(crate) fn of_argument(bound: &types::ExprType) -> Self {
        let mut held = Self::of_bound(bound, None);
        if held.is_anonymous()
            && let (types::ExprType::Record(row), SqlType::Record(record)) = (bound, &mut held.sql)
            && let Some(name) = &row.name
            && let Some(namespace) = &name.schema
        {
            let record = Arc::make_mut(record);
            record.namespace.clone_from(namespace);
            record.name.clone_from(&name.name);
            record.shown = qualified(namespace, &name.name);
            return held.sql.into();
        }
        held
    }

    /// The type of records that belong to no composite type.
    pub fn of_record(fields: &DatumFields) -> Self {
        let field =
            |(name, own): &(String, Self)| (name.clone(), (own.sql.clone(), own.name.as_deref().map(str::to_owned)));
        anonymous_record(fields.iter().map(field)).into()
    }

    /// Whether this is a type of [`Self::of_record`], or an array of one.
    pub fn is_anonymous(&self) -> bool {
        self.sql.record().is_some_and(|record| record.name.is_empty())
    }

    /// The pattern of a type such as `anyelement`, which each call replaces.
    pub fn polymorphic(&self) -> Option<TypePattern> {
        TypePattern::polymorphic(self.name.as_deref()?)
    }

    /// The type as the binder knows it. A domain is its base type there.
    pub fn bound(&self, name: &str, enums: &EnumTypes) -> types::BoundField {
        let (plain, typmod) = types::ExprType::of_sql(&self.sql);
        let expr_type = match (&self.sql, self.name.as_deref()) {
            _ if let Some(element) = self.element() => element.bound("", enums).value_type.array(),
            _ if let Some(fields) = self.is_anonymous().then(|| self.fields()).flatten() => {
                types::ExprType::record(fields.iter().map(|(name, field)| field.bound(name, enums)).collect())
            }
            (SqlType::Record(record), _) => types::ExprType::of_composite(record, enums),
            (_, Some(own)) => {
                let as_enum = enums.0.iter().find(|known| qualified(&known.namespace, &known.name) == own);
                let as_enum = as_enum.cloned().map(types::ExprType::Enum);
                let as_summary = SummaryType::of_path(own).map(types::ExprType::Summary);
                CatalogType::parse(own).map(types::ExprType::of_catalog).or(as_enum).or(as_summary).unwrap_or(plain)
            }
            (_, None) => plain,
        };
        let collation = DerivedCollation::declared(self.collation.clone());
        types::BoundField { typmod, ..types::BoundField::new(name, expr_type) }.with_collation(&collation)
    }

    fn element(&self) -> Option<Self> {
        let SqlType::Array(element) = &self.sql else { return None };
        let plain = Self::from(SqlType::clone(element));
        let name = self.name.as_deref().and_then(|name| name.strip_suffix("[]"));
        Some(Self { name: name.map(Arc::from).or(plain.name), ..plain })
    }

    /// An array of an enum type.
    pub(crate) fn of_labels(enum_type: &EnumType) -> Self {
        let name = format!("{}[]", qualified(&enum_type.namespace, &enum_type.name));
        Self { sql: SqlType::Array(Box::new(SqlType::Text)), name: Some(name.into()), collation: None, modifier: None }
    }

    pub fn of_field(field: &Field, enums: &EnumTypes) -> Result<Self, SqlError> {
        if let Some(catalog_type) = CatalogType::of_field(field)
            .filter(|catalog_type| catalog_type.is_named() || *catalog_type == CatalogType::Oid)
        {
            return Ok(Self::named(catalog_type.name()));
        }
        if let Some(summary) = SummaryType::of_field(field) {
            return Ok(Self::of_bound(&types::ExprType::Summary(summary), None));
        }
        if let Some(oid) = TypeModifier::of_field(field).and_then(TypeModifier::type_oid)
            && let Some(enum_type) = enums.by_oid(oid & !ARRAY_OID_BIT)
        {
            return Ok(if oid == enum_type.oid {
                Self::named(&qualified(&enum_type.namespace, &enum_type.name))
            } else {
                Self::of_labels(enum_type)
            });
        }
        let unknown = || SqlError::unsupported(format!("routines cannot use values of type {}", field.data_type()));
        let plain = SqlType::of_field(field).map(Self::from).ok_or_else(unknown)?;
        Ok(Self { collation: Collation::of_field(field), modifier: TypeModifier::of_field(field), ..plain })
    }

    /// The type whose cast applies the modifier; `None` if an assignment changes no value of this type.
    pub fn rounding_type(&self) -> Option<Self> {
        let modifier = self.modifier?;
        let rounds =
            matches!(modifier, TypeModifier::Digits(_) | TypeModifier::Interval { .. } | TypeModifier::Numeric { .. });
        if !rounds || self.name.is_some() {
            return None;
        }
        Some(Self { name: Some(modifier.type_name(&self.sql).into()), ..self.clone() })
    }

    /// The fields of a composite type; `None` for any other.
    pub fn fields(&self) -> Option<DatumFields> {
        let SqlType::Record(record) = &self.sql else { return None };
        let field = |field: &RecordField| {
            let plain = Self::from(field.sql_type.clone());
            let name = field.path.as_deref().map(Arc::from).or(plain.name);
            let modifier = field.typmod.and_then(|typmod| TypeModifier::of_typmod(&field.sql_type, typmod));
            (field.name.clone(), Self { name, sql: plain.sql, collation: field.collation.clone(), modifier })
        };
        Some(record.fields.iter().map(field).collect())
    }

    pub fn shown(&self) -> String {
        self.name.as_deref().map_or_else(|| self.sql.to_string(), str::to_owned)
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.sql, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_))
    }

    /// Whether an assignment to a type needs SQL's cast, since the value's text would give another result.
    pub fn is_assigned_by_cast(&self, to: &Self) -> bool {
        let [from, wanted] = [self, to].map(|datum_type| types::ExprType::of_sql(&datum_type.sql).0);
        // A cast would truncate a string that an assignment must reject.
        let is_cast = |value_type: &types::ExprType| {
            let element = value_type.innermost();
            !element.is_string() && !element.is_bits() && element.composite().is_none()
        };
        let has_cast = context_of(&from, &wanted).is_some_and(|first| first <= CastContext::Assignment);
        let has_cast = has_cast && to.sql.record().is_none();
        (has_cast && is_cast(&from) && is_cast(&wanted)) || (to.sql == SqlType::Text && self.is_respelled())
    }

    /// Whether the cast to a text differs from the type's text form.
    pub fn is_respelled(&self) -> bool {
        matches!(self.sql, SqlType::Bool | SqlType::Char(_) | SqlType::Packed(PackedType::Inet))
    }
}

impl Datum {
    /// Brings values into the Arrow type that columns of their SQL type have.
    pub fn new(values: &ArrayRef, value_type: DatumType) -> Result<Self, SqlError> {
        let (values, wanted) = (&pack(&value_type.sql, values), value_type.sql.arrow());
        let is_unlimited = |sql_type: &SqlType| matches!(sql_type, SqlType::Numeric(None));
        let values = match (SqlType::of_arrow(values.data_type()), &value_type.sql) {
            _ if *values.data_type() == wanted => Arc::clone(values),
            // A plan holds numerics as decimals where they fit, and Arrow has no cast from those.
            (Some(held), sql)
                if is_unlimited(sql) || matches!(sql, SqlType::Array(element) if is_unlimited(element)) =>
            {
                let (format, mut builder) = (FormatSettings::default(), ColumnBuilder::new(sql, values.len()));
                for row in 0..values.len() {
                    match to_text(&held, values, row, &format) {
                        Some(text) => builder.push_text(text.as_bytes(), &format)?,
                        None => builder.push_null(),
                    }
                }
                builder.finish()
            }
            _ => cast(values, &wanted)?,
        };
        Ok(Self { values, value_type })
    }

    /// Values of a composite type with these fields.
    pub fn of_fields(fields: &[Self], count: usize, value_type: &DatumType) -> Result<Self, SqlError> {
        let columns =
            fields.iter().map(|field| unpack(&field.value_type.sql, &field.values)).collect::<Result<Vec<_>, _>>()?;
        let names = builder::record_fields(columns.iter().map(|column| column.data_type().clone()));
        let records: ArrayRef = Arc::new(StructArray::try_new_with_length(names, columns, None, count)?);
        Self::new(&records, value_type.clone())
    }

    /// The reverse of [`Self::of_fields`]; `None` for other types.
    pub fn fields(&self) -> Option<(DatumFields, Vec<Self>)> {
        let (fields, records) = (self.value_type.fields()?, unpack(&self.value_type.sql, &self.values).ok()?);
        let columns = fields.iter().zip(records.as_struct_opt()?.columns());
        let values = columns
            .map(|((_, field_type), values)| Self {
                values: pack(&field_type.sql, values),
                value_type: field_type.clone(),
            })
            .collect();
        Some((fields, values))
    }

    pub fn null(value_type: &DatumType) -> Self {
        Self { values: new_null_array(&value_type.sql.arrow(), 1), value_type: value_type.clone() }
    }

    pub fn text(text: Option<&str>) -> Self {
        Self { values: Arc::new(StringArray::from(vec![text])), value_type: SqlType::Text.into() }
    }

    pub fn integer(number: i32) -> Self {
        Self { values: Arc::new(Int32Array::from(vec![number])), value_type: SqlType::Int4.into() }
    }

    pub fn flag(flag: bool) -> Self {
        Self { values: Arc::new(BooleanArray::from(vec![flag])), value_type: SqlType::Bool.into() }
    }

    pub fn row(&self, row: usize) -> Self {
        Self { values: single_row(&self.values, row), value_type: self.value_type.clone() }
    }

    pub fn is_null(&self) -> bool {
        self.values.is_null(0)
    }

    pub fn is_true(&self) -> bool {
        !self.is_null() && self.values.as_boolean_opt().is_some_and(|flags| flags.value(0))
    }

    pub fn as_integer(&self) -> Option<i32> {
        self.values.as_primitive_opt::<Int32Type>()?.iter().next()?
    }

    pub fn shown(&self, format: &FormatSettings) -> Option<String> {
        to_text(&self.value_type.sql, &self.values, 0, format)
    }

    /// The elements of an array; `None` for other types.
    pub fn elements(&self) -> Option<Self> {
        let lists = self.values.as_list_opt::<i32>()?;
        let elements = ArrayLayout::elements_of(lists, 0);
        let values = lists.values().slice(elements.start, elements.len());
        Some(Self { values, value_type: self.value_type.element()? })
    }
}

/// The fields of a record in PostgreSQL's text form, as strings.
pub fn record_fields(text: &str) -> Option<Vec<Datum>> {
    let mut letters = text.strip_circumfix('(', ')')?.chars().peekable();
    let (mut fields, mut field, mut is_quoted) = (Vec::new(), None::<String>, false);
    while let Some(letter) = letters.next() {
        match letter {
            ',' if !is_quoted => fields.push(Datum::text(field.take().as_deref())),
            '\\' => field.get_or_insert_default().push(letters.next()?),
            '"' if !(is_quoted && letters.next_if_eq(&'"').is_some()) => {
                field.get_or_insert_default();
                is_quoted = !is_quoted;
            }
            _ => field.get_or_insert_default().push(letter),
        }
    }
    fields.push(Datum::text(field.as_deref()));
    Some(fields)
}
