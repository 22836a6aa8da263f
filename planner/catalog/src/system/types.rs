//! Types by OID: the names that `format_type` returns.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::unknown_type;
use meridian_planner_syntax::trees::parse_expression;
use meridian_planner_syntax::types::sql_type;
use meridian_proto::SqlType;
use meridian_proto::collation::DEFAULT_COLLATION_OID;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::modifier::numeric_limits;
use meridian_proto::packed::{PackedType, citext};

use super::fixed::{TypeRow, types};

/// citext has the functions of text.
const CITEXT_ROW: TypeRow = TypeRow {
    oid: citext::OID,
    name: citext::NAME,
    length: -1,
    by_value: false,
    element: 0,
    align: "i",
    storage: "x",
    collation: DEFAULT_COLLATION_OID,
    category: "S",
    output: 47,
    send: 2415,
};
const CITEXT_ARRAY_ROW: TypeRow = TypeRow {
    oid: citext::ARRAY_OID,
    name: "_citext",
    element: citext::OID,
    category: "A",
    output: 751,
    send: 2401,
    ..CITEXT_ROW
};

/// The row of a type in `pg_type`.
pub(super) fn type_row(oid: u32) -> Option<&'static TypeRow> {
    match oid {
        citext::OID => Some(&CITEXT_ROW),
        citext::ARRAY_OID => Some(&CITEXT_ARRAY_ROW),
        _ => types().binary_search_by_key(&oid, |row| row.oid).ok().and_then(|index| types().get(index)),
    }
}

/// Whether this is citext or the type of its arrays, which belong to an extension.
pub(super) fn is_citext(oid: u32) -> bool {
    matches!(oid, citext::OID | citext::ARRAY_OID)
}

/// Whether a built-in type or an enum type is an array.
pub(super) fn is_array(oid: u32) -> bool {
    type_row(oid).map_or(oid & ARRAY_OID_BIT != 0, TypeRow::is_array)
}

/// The name that `format_type` returns. It includes the length or precision in `typmod`, if that is given. `None` if
/// there is no such type.
pub(super) fn type_name(oid: u32, typmod: Option<i32>) -> Option<String> {
    let row = type_row(oid)?;
    if row.is_array() {
        return type_name(row.element, typmod).map(|element| format!("{element}[]"));
    }
    let limits = typmod.filter(|typmod| *typmod >= 0);
    let length = limits.and_then(|typmod| u32::try_from(typmod - LENGTH_HEADER).ok());
    let base = match row.name {
        "bool" => SqlType::Bool,
        "int2" => SqlType::Int2,
        "int4" => SqlType::Int4,
        "int8" => SqlType::Int8,
        "float4" => SqlType::Float4,
        "float8" => SqlType::Float8,
        "numeric" => {
            let digits = limits.map(numeric_limits).map(|(precision, scale)| format!("({precision},{scale})"));
            return Some(format!("numeric{}", digits.unwrap_or_default()));
        }
        "varchar" => SqlType::Varchar(length),
        "bpchar" => match length {
            Some(length) => SqlType::Char(length),
            // Plain `character` would mean a length of 1.
            None if typmod.is_some() => return Some("bpchar".to_owned()),
            None => return Some("character".to_owned()),
        },
        "bit" if typmod.is_none() => return Some("bit".to_owned()),
        "bit" => SqlType::Packed(PackedType::Bit(limits.map(i32::cast_unsigned))),
        "varbit" => SqlType::Packed(PackedType::Varbit(limits.map(i32::cast_unsigned))),
        "time" => SqlType::Time,
        "timetz" => SqlType::Packed(PackedType::Timetz),
        "timestamp" => SqlType::Timestamp,
        "timestamptz" => SqlType::Timestamptz,
        "interval" => SqlType::Interval,
        "char" => return Some(CatalogType::Char.name().to_owned()),
        name => return Some(quote_identifier(name)),
    };
    let modifier = limits.and_then(|typmod| TypeModifier::of_typmod(&base, typmod));
    Some(modifier.map_or_else(|| base.to_string(), |modifier| modifier.type_name(&base)))
}

/// Number that PostgreSQL adds to a length in a type modifier.
const LENGTH_HEADER: i32 = 4;

/// The OID of a type by any of its names.
///
/// # Errors
/// 42704 if there is no such type.
pub(super) fn type_by_name(name: &str) -> Result<u32, SqlError> {
    let unqualified = ["pg_catalog.", "\"pg_catalog\"."].iter().find_map(|schema| name.trim().strip_prefix(schema));
    let short = unqualified.unwrap_or(name.trim()).trim_matches('"');
    if let Some(row) = types().iter().find(|row| row.name == short && row.name != "char") {
        return Ok(row.oid);
    }
    let missing = || unknown_type(name);
    let expr = parse_expression(&format!("CAST(NULL AS {name})")).map_err(|_| missing())?;
    let sqlparser::ast::Expr::Cast { data_type, kind: _, expr: _, format: _ } = expr else { return Err(missing()) };
    match CatalogType::of_cast(&data_type) {
        Some(catalog_type) => Ok(catalog_type.oid()),
        None => sql_type(&data_type).map(|sql_type| sql_type.oid()).map_err(|_| missing()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_named_as_format_type_names_them() {
        let check = |oid: u32, typmod: Option<i32>, name: &str| {
            assert_eq!(type_name(oid, typmod).as_deref(), Some(name), "{oid} {typmod:?}");
        };
        check(23, None, "integer");
        check(1700, Some(655_366), "numeric(10,2)");
        check(1700, Some(-1), "numeric");
        check(1043, Some(14), "character varying(10)");
        check(1042, Some(7), "character(3)");
        check(1042, Some(-1), "bpchar");
        check(1560, None, "bit");
        check(1560, Some(-1), "\"bit\"");
        check(1563, Some(5), "bit varying(5)[]");
        check(1184, Some(3), "timestamp(3) with time zone");
        check(1007, Some(-1), "integer[]");
        check(18, None, "\"char\"");
        check(2205, None, "regclass");
        check(22, None, "int2vector");
        check(2276, None, "\"any\"");
        assert_eq!(type_name(1, None), None);
    }

    #[test]
    fn types_are_found_by_all_their_names() {
        for (name, oid) in [
            ("int4", 23),
            ("integer", 23),
            ("pg_catalog.int4", 23),
            ("timestamp with time zone", 1184),
            ("_int4", 1007),
            ("text[]", 1009),
            ("varchar(10)", 1043),
            ("\"char\"", 18),
            ("oid", 26),
        ] {
            assert_eq!(type_by_name(name), Ok(oid), "{name}");
        }
        assert_eq!(type_by_name("no such").unwrap_err().sqlstate, "42704");
    }
}
