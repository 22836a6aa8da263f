//! Names of output columns, as PostgreSQL derives them (`FigureColname` in parse_target.c). In a plan, a name may have
//! a hidden suffix that makes it unique, which clients never see.

use sqlparser::ast::{self, AccessExpr, CastKind, DataType, Expr, Query, SelectItem, SetExpr, TimezoneInfo, Value};

use crate::name::identifier;
use crate::trees::parse_expression;
use crate::types::element_type;

/// First character of the hidden part of a name. No client can write it.
pub const HIDDEN: char = '\u{1}';

/// The name without its hidden part, as clients see it.
pub fn shown(name: &str) -> &str {
    name.split(HIDDEN).next().unwrap_or(name)
}

/// PostgreSQL's name for an expression without an alias.
pub fn column_name(expr: &Expr) -> String {
    figure(expr).map_or_else(|| "?column?".to_owned(), |(name, _)| name)
}

/// PostgreSQL's names for the columns of an index: those of its values, which are SQL, and then the included ones. A
/// repeated name gets a number.
pub fn index_column_names(values: &[String], included: &[String]) -> Vec<String> {
    let name_of = |value: &String| {
        let figured = parse_expression(value).ok().and_then(|expr| figure(&expr));
        figured.map_or_else(|| "expr".to_owned(), |(name, _)| name)
    };

    let mut names: Vec<String> = Vec::new();
    for base in values.iter().map(name_of).chain(included.iter().cloned()) {
        let mut name = base.clone();
        let mut number = 0;
        while names.contains(&name) {
            number += 1;
            name = format!("{base}{number}");
        }
        names.push(name);
    }
    names
}

/// The name and its strength, as in PostgreSQL: 2 for the name of a column or function, 1 for a type or `case`. A cast
/// takes the name of its operand only if that is strong.
fn figure(expr: &Expr) -> Option<(String, u8)> {
    let strong = |name: &str| Some((name.to_owned(), 2));
    match expr {
        Expr::Identifier(name) => strong(&identifier(name)),
        Expr::CompoundIdentifier(names) => names.last().and_then(|name| strong(&identifier(name))),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(Expr::Identifier(name)) => Some(identifier(name)),
                _ => None,
            });
            field.map_or_else(|| figure(root), |name| strong(&name))
        }
        Expr::QualifiedWildcard(name, _) => strong(&identifier(name.0.last()?.as_ident()?)),
        Expr::Nested(inner) | Expr::Collate { expr: inner, collation: _ } => figure(inner),
        Expr::Function(function) => {
            let name = function.name.0.last().and_then(|part| part.as_ident()).map(identifier)?;
            strong(&name)
        }
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, format: _ } => {
            figure(expr).filter(|(_, strength)| *strength > 1).or_else(|| Some((type_name(data_type), 1)))
        }
        Expr::TypedString(typed) => Some((type_name(&typed.data_type), 1)),
        Expr::Interval(_) => Some(("interval".to_owned(), 1)),
        Expr::Value(value) => matches!(value.value, Value::Boolean(_)).then(|| ("bool".to_owned(), 1)),
        Expr::Case { else_result, case_token: _, end_token: _, operand: _, conditions: _ } => {
            let inner = else_result.as_deref().and_then(figure).filter(|(_, strength)| *strength > 1);
            inner.or_else(|| Some(("case".to_owned(), 1)))
        }
        Expr::BinaryOp { op: ast::BinaryOperator::Overlaps, left: _, right: _ } => strong("overlaps"),
        Expr::Array(_) => strong("array"),
        Expr::Tuple(_) | Expr::Struct { .. } => strong("row"),
        Expr::Exists { .. } => strong("exists"),
        Expr::Subquery(query) => subquery_name(query),
        Expr::Extract { .. } => strong("extract"),
        Expr::Substring { shorthand, expr: _, substring_from: _, substring_for: _, special: _ } => {
            strong(if *shorthand { "substr" } else { "substring" })
        }
        Expr::Position { .. } => strong("position"),
        Expr::Overlay { .. } => strong("overlay"),

        Expr::Trim { trim_where, trim_what: _, expr: _, trim_characters: _ } => strong(match trim_where {
            Some(ast::TrimWhereField::Leading) => "ltrim",
            Some(ast::TrimWhereField::Trailing) => "rtrim",
            _ => "btrim",
        }),
        Expr::AtTimeZone { .. } => strong("timezone"),
        Expr::IsNormalized { .. } => strong("is_normalized"),
        _ => None,
    }
}

fn subquery_name(query: &Query) -> Option<(String, u8)> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    match select.projection.first()? {
        SelectItem::UnnamedExpr(expr) => figure(expr),
        SelectItem::ExprWithAlias { alias, expr: _ } => Some((identifier(alias), 2)),
        _ => None,
    }
}

/// The type's name in `pg_type`.
fn type_name(data_type: &DataType) -> String {
    match data_type {
        DataType::Int(_) | DataType::Integer(_) | DataType::Int4(_) => "int4",
        DataType::BigInt(_) | DataType::Int8(_) => "int8",
        DataType::SmallInt(_) | DataType::Int2(_) => "int2",
        DataType::Float8 | DataType::DoublePrecision | DataType::Float(_) => "float8",
        DataType::Float4 | DataType::Real => "float4",
        DataType::Numeric(_) | DataType::Decimal(_) | DataType::Dec(_) => "numeric",
        DataType::Bool | DataType::Boolean => "bool",
        DataType::Varchar(_) | DataType::CharacterVarying(_) | DataType::CharVarying(_) => "varchar",
        DataType::Char(_) | DataType::Character(_) => "bpchar",
        DataType::Timestamp(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => "timestamptz",
        DataType::Timestamp(..) => "timestamp",
        DataType::Time(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => "timetz",
        DataType::Time(..) => "time",
        DataType::Interval { .. } => "interval",
        DataType::Bit(_) => "bit",
        DataType::BitVarying(_) | DataType::VarBit(_) => "varbit",
        _ if let Some(element) = element_type(data_type) => return type_name(element),
        DataType::Custom(name, _)
            if let [.., last] = &name.0[..]
                && let Some(last) = last.as_ident() =>
        {
            return identifier(last);
        }
        other => return other.to_string().to_ascii_lowercase(),
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_postgresqls() {
        let check = |sql: &str, name: &str| assert_eq!(column_name(&parse_expression(sql).unwrap()), name, "{sql}");
        check("1", "?column?");
        check("a + b", "?column?");
        check("t.Col", "col");
        check("count(*)", "count");
        check("time_bucket('1 hour', time)", "time_bucket");
        check("a::int", "a");
        check("1::int", "int4");
        check("app.mood 'sad'", "mood");
        check("'x'::timestamp with time zone", "timestamptz");
        check("CASE WHEN a THEN 1 END", "case");
        check("CASE WHEN a THEN 1 ELSE b END", "b");
        check("coalesce(a, 0)", "coalesce");
        check("extract(hour from t)", "extract");
        check("interval '1 day'", "interval");
        check("t AT TIME ZONE 'UTC'", "timezone");
        check("(SELECT max(v) FROM t)", "max");
        check("true", "bool");
        check("-a", "?column?");
        check("sum(a) OVER ()", "sum");
    }
}
