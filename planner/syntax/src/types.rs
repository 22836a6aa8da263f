//! Converts type names in statements to our types.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::{missing_type, unknown_type};
use meridian_proto::SqlType;
use meridian_proto::collation::BuiltInCollation;
use meridian_proto::modifier::{DIGITS_MAX, IntervalFieldSet, TypeModifier};
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::ast::{
    self, ArrayElemTypeDef, CharacterLength, DataType, ExactNumberInfo, ObjectName, ObjectNamePart, TimezoneInfo,
};

use crate::name::{QualifiedName, identifier, object_name};

/// The schema of rows that a gateway creates itself.
pub fn row_schema(columns: &[(&str, SqlType)]) -> SchemaRef {
    let field = |(name, sql_type): &(&str, SqlType)| sql_type.field(name, true);
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

pub const VARCHAR_LENGTH_MAX: u32 = 10_485_760;
/// Most bits that a type may declare, as in PostgreSQL.
const BIT_LENGTH_MAX: u32 = 8 * VARCHAR_LENGTH_MAX;

/// The SQL type for a type name.
pub fn sql_type(data_type: &DataType) -> Result<SqlType, SqlError> {
    Ok(match data_type {
        DataType::Bool | DataType::Boolean => SqlType::Bool,
        DataType::Int2(None) | DataType::SmallInt(None) => SqlType::Int2,
        DataType::Int(None) | DataType::Int4(None) | DataType::Integer(None) => SqlType::Int4,
        DataType::Int8(None) | DataType::BigInt(None) => SqlType::Int8,
        DataType::Float4 | DataType::Real => SqlType::Float4,
        DataType::Float8 | DataType::DoublePrecision => SqlType::Float8,
        DataType::Float(precision) => float(*precision)?,
        DataType::Numeric(limits) | DataType::Decimal(limits) | DataType::Dec(limits) => match numeric_limits(*limits)?
        {
            Some((precision, scale)) if TypeModifier::of_numeric(precision, scale).is_none() => {
                SqlType::Numeric(Some((precision as u8, scale as i8)))
            }
            _ => SqlType::Numeric(None),
        },
        DataType::Text => SqlType::Text,
        DataType::Varchar(length) | DataType::CharacterVarying(length) | DataType::CharVarying(length) => {
            SqlType::Varchar(character_length(*length)?)
        }
        DataType::Char(length) | DataType::Character(length) => SqlType::Char(character_length(*length)?.unwrap_or(1)),
        DataType::Timestamp(_, zone) => match zone {
            TimezoneInfo::None | TimezoneInfo::WithoutTimeZone => SqlType::Timestamp,
            TimezoneInfo::WithTimeZone | TimezoneInfo::Tz => SqlType::Timestamptz,
        },
        DataType::Date => SqlType::Date,
        DataType::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => SqlType::Time,
        DataType::Time(..) => SqlType::Packed(PackedType::Timetz),
        DataType::Interval { .. } => SqlType::Interval,
        DataType::Uuid => SqlType::Uuid,
        DataType::Bytea => SqlType::Bytea,
        DataType::Bit(length) => bits(PackedType::Bit(None), length.or(Some(1)))?,
        DataType::BitVarying(length) | DataType::VarBit(length) => bits(PackedType::Varbit(None), *length)?,
        DataType::JSONB => SqlType::Jsonb,
        DataType::JSON => SqlType::Json,
        _ if let Some(element) = element_type(data_type)
            && modifier(element)?.is_some() =>
        {
            let element = element.to_string().to_ascii_lowercase();
            return Err(SqlError::unsupported(format!("arrays of type {element} are not supported"))
                .with_hint("Leave out the digits: arrays then keep all of them."));
        }
        _ if let Some(element) = element_type(data_type) => SqlType::Array(Box::new(sql_type(element)?)),
        DataType::Custom(..) if let Some(spelled) = keyword_form(data_type) => sql_type(&spelled)?,
        DataType::Custom(name, arguments) => custom(&unquoted(name), &argument_texts(arguments))?,
        other => {
            let name = other.to_string();
            return Err(missing_type(&name).unwrap_or_else(|| unknown_type(&name)));
        }
    })
}

/// `timestamptz(3)` for `"timestamptz"(3)` or `pg_catalog.timestamptz(3)`, and likewise for other digits.
fn keyword_form(data_type: &DataType) -> Option<DataType> {
    let DataType::Custom(name, arguments) = data_type else { return None };
    let arguments = argument_texts(arguments);
    let digits = arguments.first()?.parse().ok()?;
    let name = unquoted(name).to_ascii_lowercase();
    Some(match (name.strip_prefix("pg_catalog.").unwrap_or(&name), &arguments[1..]) {
        ("time", []) => DataType::Time(Some(digits), TimezoneInfo::None),
        ("timetz", []) => DataType::Time(Some(digits), TimezoneInfo::Tz),
        ("timestamp", []) => DataType::Timestamp(Some(digits), TimezoneInfo::None),
        ("timestamptz", []) => DataType::Timestamp(Some(digits), TimezoneInfo::Tz),
        ("bit", []) => DataType::Bit(Some(digits)),
        ("varbit", []) => DataType::VarBit(Some(digits)),
        ("numeric", []) => DataType::Numeric(ExactNumberInfo::Precision(digits)),
        ("numeric", [scale]) => DataType::Numeric(ExactNumberInfo::PrecisionAndScale(digits, scale.parse().ok()?)),
        _ => return None,
    })
}

/// The type of the elements of `type[]` or `type ARRAY`. As in PostgreSQL, a declared size is no limit.
pub fn element_type(data_type: &DataType) -> Option<&DataType> {
    match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _)) => {
            // The dimensions belong to the values, so `int[][]` is `int[]`.
            element_type(element).or(Some(element))
        }
        _ => None,
    }
}

/// The collations that released versions accept, and take for the order of bytes.
pub const BYTEWISE_COLLATIONS: [&str; 4] = ["C", "POSIX", "default", "ucs_basic"];

pub fn is_bytewise(collation: &ObjectName) -> bool {
    bytewise_name(collation).is_some()
}

/// The name after COLLATE. Released versions take theirs with any schema, and also without quotes.
pub fn collation_name(collation: &ObjectName) -> Result<QualifiedName, SqlError> {
    match bytewise_name(collation) {
        Some(name) => Ok(QualifiedName { schema: None, name: name.to_owned() }),
        None => object_name(collation),
    }
}

pub(crate) fn is_built_in_collation(collation: &ObjectName) -> bool {
    collation_name(collation).is_ok_and(|name| {
        name.schema.is_none_or(|schema| schema == "pg_catalog") && BuiltInCollation::find(&name.name).is_some()
    })
}

fn bytewise_name(collation: &ObjectName) -> Option<&'static str> {
    let name = collation.0.last()?.as_ident()?;
    BYTEWISE_COLLATIONS.into_iter().find(|known| name.value == *known || identifier(name) == *known)
}

/// Whether a collation of bytes is named with a schema that does not have it.
pub(crate) fn has_foreign_schema(collation: &ObjectName) -> bool {
    let schema = collation.0.iter().nth_back(1).and_then(ObjectNamePart::as_ident);
    is_bytewise(collation) && schema.is_some_and(|schema| identifier(schema) != "pg_catalog")
}

/// A name in quotes can be a type's name in the catalog, such as `"int4"`, but no keyword such as `"integer"`.
fn unquoted(name: &ObjectName) -> String {
    const KEYWORDS: &str = "bigint boolean char character dec decimal float int integer real smallint";
    let part = |part: &ObjectNamePart| match part.as_ident().map(|ident| ident.value.as_str()) {
        Some(word)
            if !word.contains(|letter: char| letter.is_uppercase() || letter == ' ')
                && !KEYWORDS.split(' ').any(|keyword| keyword == word) =>
        {
            word.to_owned()
        }
        _ => part.to_string(),
    };
    name.0.iter().map(part).collect::<Vec<_>>().join(".")
}

/// The arguments of a type as texts. As in PostgreSQL, `'3'` means the same as `3`.
fn argument_texts(arguments: &[ast::TypeModifier]) -> Vec<String> {
    let to_text = |argument: &ast::TypeModifier| match argument {
        ast::TypeModifier::String(text) | ast::TypeModifier::Number(text, _) => text.clone(),
        ast::TypeModifier::Identifier(name) => name.to_string(),
    };
    arguments.iter().map(to_text).collect()
}

fn custom(name: &str, arguments: &[String]) -> Result<SqlType, SqlError> {
    let folded = name.to_ascii_lowercase();
    let folded = folded.strip_prefix("pg_catalog.").unwrap_or(&folded);
    if matches!(folded, "serial" | "bigserial" | "smallserial" | "serial4" | "serial8" | "serial2") {
        return Err(SqlError::unsupported(format!("type {folded} is not supported"))
            .with_hint("Sequences are not supported; use an integer type, and a time column as the key."));
    }
    // Only the catalog knows whether the name means the extension's type or a user's.
    if SqlType::parse(folded.trim_start_matches('_')).is_some_and(|sql_type| sql_type.has_citext()) {
        return Err(unknown_type(name));
    }
    let element = folded.strip_prefix('_');
    if let Some(element) = element.and_then(SqlType::parse) {
        return Ok(SqlType::Array(Box::new(custom(&folded[1..], arguments).unwrap_or(element))));
    }
    let text = if arguments.is_empty() { folded.to_owned() } else { format!("{folded}({})", arguments.join(",")) };
    if folded == "bpchar" && arguments.is_empty() {
        return Ok(SqlType::Text);
    }
    // Only the keyword means a length of 1.
    if folded == "bit" && arguments.is_empty() {
        return Ok(SqlType::Packed(PackedType::Bit(None)));
    }
    // Users' types have no arguments, so a name with some cannot be one of theirs.
    let missing = || missing_type(folded.rsplit('.').next()?).filter(|_| !arguments.is_empty());
    match SqlType::parse(&text) {
        Some(SqlType::Packed(packed)) if packed.is_bits() => {
            bits(packed.with_length(None), packed.length().map(u64::from))
        }
        Some(found) => Ok(found),
        None => Err(missing().unwrap_or_else(|| unknown_type(name))),
    }
}

fn float(precision: ExactNumberInfo) -> Result<SqlType, SqlError> {
    match precision {
        ExactNumberInfo::None => Ok(SqlType::Float8),
        ExactNumberInfo::Precision(1..=24) => Ok(SqlType::Float4),
        ExactNumberInfo::Precision(25..=53) => Ok(SqlType::Float8),
        ExactNumberInfo::Precision(0) => {
            Err(SqlError::new(INVALID_PARAMETER_VALUE, "precision for type float must be at least 1 bit"))
        }
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, "precision for type float must be less than 54 bits")),
    }
}

fn numeric_limits(limits: ExactNumberInfo) -> Result<Option<(u16, i16)>, SqlError> {
    let (precision, scale) = match limits {
        ExactNumberInfo::None => return Ok(None),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    if !(1..=1000).contains(&precision) {
        let message = format!("NUMERIC precision {precision} must be between 1 and 1000");
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    }
    if !(-1000..=1000).contains(&scale) {
        let message = format!("NUMERIC scale {scale} must be between -1000 and 1000");
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    }
    Ok(Some((precision as u16, scale as i16)))
}

fn character_length(length: Option<CharacterLength>) -> Result<Option<u32>, SqlError> {
    match length {
        None => Ok(None),
        Some(CharacterLength::IntegerLength { length: 0, unit: _ }) => {
            Err(SqlError::new(INVALID_PARAMETER_VALUE, "length for type varchar must be at least 1"))
        }
        Some(CharacterLength::IntegerLength { length, unit: _ }) if length <= VARCHAR_LENGTH_MAX.into() => {
            Ok(Some(length as u32))
        }
        Some(_) => Err(SqlError::new(INVALID_PARAMETER_VALUE, "length for type varchar cannot exceed 10485760")),
    }
}

fn bits(plain: PackedType, length: Option<u64>) -> Result<SqlType, SqlError> {
    let name = if plain == PackedType::Bit(None) { "bit" } else { "varbit" };
    let invalid = |limit: &str| SqlError::new(INVALID_PARAMETER_VALUE, format!("length for type {name} {limit}"));
    match length {
        None => Ok(SqlType::Packed(plain)),
        Some(0) => Err(invalid("must be at least 1")),
        Some(length) if length > u64::from(BIT_LENGTH_MAX) => Err(invalid(&format!("cannot exceed {BIT_LENGTH_MAX}"))),
        Some(length) => Ok(SqlType::Packed(plain.with_length(Some(length as u32)))),
    }
}

/// The modifier in the name of a time type or a wide numeric, such as a number of digits.
pub fn modifier(data_type: &DataType) -> Result<Option<TypeModifier>, SqlError> {
    let to_modifier = |digits: &Option<u64>| digits.map(|digits| TypeModifier::Digits(kept_digits(digits)));
    Ok(match data_type {
        DataType::Timestamp(digits, _) | DataType::Time(digits, _) => to_modifier(digits),
        DataType::Numeric(limits) | DataType::Decimal(limits) | DataType::Dec(limits) => {
            numeric_limits(*limits)?.and_then(|(precision, scale)| TypeModifier::of_numeric(precision, scale))
        }
        DataType::Custom(..) if let Some(spelled) = keyword_form(data_type) => modifier(&spelled)?,
        DataType::Interval { fields: None, precision: None } => None,
        DataType::Interval { fields, precision } => {
            let fields = fields.as_ref().map(|fields| interval_fields(&fields.to_string())).transpose()?;
            Some(TypeModifier::Interval { fields, digits: precision.map(kept_digits) })
        }
        _ => None,
    })
}

/// The number of digits in a time type. A number above the maximum counts as the maximum, as in PostgreSQL.
pub fn kept_digits(digits: u64) -> u8 {
    u8::try_from(digits).unwrap_or(DIGITS_MAX).min(DIGITS_MAX)
}

fn interval_fields(name: &str) -> Result<IntervalFieldSet, SqlError> {
    IntervalFieldSet::parse(name)
        .ok_or_else(|| SqlError::new(SYNTAX_ERROR, format!("syntax error at or near \"{name}\"")))
}

/// The field that a cast to this type produces.
pub fn cast_field(data_type: &DataType) -> Result<Field, SqlError> {
    let field = sql_type(data_type)?.field("cast", true);
    Ok(match modifier(data_type)? {
        Some(modifier) => modifier.mark(field),
        None => field,
    })
}
