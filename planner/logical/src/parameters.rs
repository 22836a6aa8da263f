//! Infers types of parameters from where they are used. `$1::int` makes `$1` an integer, and `LIMIT $1` makes it a
//! bigint, provided that all its uses agree.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use arrow::datatypes::DataType;
use datafusion::sql::sqlparser::ast::{self, CastKind, Expr, LimitClause, Value, ValueWithSpan, Visitor};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::statement::Query;
use meridian_planner_syntax::types::sql_type;
use meridian_planner_syntax::walk::{Walk, visit_expressions};
use meridian_proto::SqlType;

/// Completes the `known` types with those that follow from casts and from LIMIT, OFFSET and FETCH.
pub fn with_places(query: &ast::Query, known: &[Option<SqlType>]) -> Vec<Option<SqlType>> {
    let mut places = Places::default();
    let _: ControlFlow<()> = query.walk(&mut places);
    let mut types = known.to_vec();
    types.resize(known.len().max(places.uses.len()), None);
    for (known, uses) in types.iter_mut().zip(&places.uses) {
        if known.is_none() {
            *known = uses.agreed();
        }
    }
    types
}

/// The type in which a client sends a parameter of a catalog type. Names are texts, which are looked up while the
/// statement runs.
fn sent_as(catalog_type: CatalogType) -> SqlType {
    match catalog_type.arrow() {
        DataType::UInt32 if !catalog_type.is_named() => SqlType::Int8,
        DataType::List(_) if catalog_type.is_named() => SqlType::Array(Box::new(SqlType::Text)),
        DataType::List(_) => SqlType::Array(Box::new(SqlType::Int8)),
        _ => SqlType::Text,
    }
}

/// The number of uses of each parameter in a query.
pub(crate) fn parameter_uses(query: &ast::Query) -> BTreeMap<usize, usize> {
    let mut uses = BTreeMap::new();
    let _: ControlFlow<()> = visit_expressions(query, |expr| {
        if let Some(number) = parameter(expr) {
            *uses.entry(number).or_default() += 1;
        }
        ControlFlow::Continue(())
    });
    uses
}

/// Maximum number of parameters in a statement. The protocol counts them with 16 bits.
const PARAMETERS_MAX: usize = 65_535;

/// The uses of all parameters in a query.
#[derive(Default)]
struct Places {
    uses: Vec<Uses>,
}

#[derive(Clone, Default)]
struct Uses {
    all: usize,
    /// The types that follow from the uses, where a type does.
    types: Vec<Option<SqlType>>,
}

impl Uses {
    /// The common type of all uses; `None` if they disagree or if a use has no type.
    fn agreed(&self) -> Option<SqlType> {
        let first = self.types.first()?.clone();
        let agree = self.all == self.types.len() && self.types.iter().all(|told| *told == first);
        if agree { first } else { None }
    }
}

impl Places {
    /// The uses of a parameter; `None` if the expression is not a parameter.
    fn uses_of(&mut self, expr: &Expr) -> Option<&mut Uses> {
        let index = parameter(expr)?.checked_sub(1).filter(|index| *index < PARAMETERS_MAX)?;
        if self.uses.len() <= index {
            self.uses.resize(index + 1, Uses::default());
        }
        self.uses.get_mut(index)
    }

    fn tell(&mut self, expr: &Expr, sql_type: Option<SqlType>) {
        if let Some(uses) = self.uses_of(expr) {
            uses.types.push(sql_type);
        }
    }
}

impl Visitor for Places {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        let (mut limit, mut offset) = (None, None);
        if let Some(LimitClause::LimitOffset { limit: rows, offset: skipped, .. }) = &query.limit_clause {
            (limit, offset) = (rows.as_ref(), skipped.as_ref().map(|offset| &offset.value));
        }
        let fetch = query.fetch.as_ref().and_then(|fetch| fetch.quantity.as_ref());
        [limit, offset, fetch].into_iter().flatten().for_each(|count| self.tell(count, Some(SqlType::Int8)));
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. } = expr {
            let told = match CatalogType::of_cast(data_type) {
                Some(catalog_type) => Some(sent_as(catalog_type)),
                None => sql_type(data_type).ok().map(unlimited),
            };
            self.tell(expr, told);
        } else if let Expr::Function(function) = expr
            && let ast::FunctionArguments::List(list) = &function.args
            && let Some(told) = function_name(&function.name).and_then(|name| argument_type(&name, list.args.len()))
        {
            for argument in &list.args {
                if let ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) = argument {
                    self.tell(argument, Some(told.clone()));
                }
            }
        } else if let Some(uses) = self.uses_of(expr) {
            uses.all += 1;
        }
        ControlFlow::Continue(())
    }
}

/// The type of all arguments of a function that is awaited. DataFusion infers no parameters for such functions.
fn argument_type(function: &str, count: usize) -> Option<SqlType> {
    let is_advisory = function.starts_with("pg_advisory_") || function.starts_with("pg_try_advisory_");
    match function {
        "pg_cancel_backend" | "pg_terminate_backend" => Some(SqlType::Int4),
        "pg_sleep" => Some(SqlType::Float8),
        _ => is_advisory.then_some(if count == 1 { SqlType::Int8 } else { SqlType::Int4 }),
    }
}

fn parameter(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) => name.strip_prefix('$')?.parse().ok(),
        _ => None,
    }
}

/// The type without its limits: the client may send a longer value than the cast keeps.
fn unlimited(sql_type: SqlType) -> SqlType {
    match sql_type {
        SqlType::Numeric(_) => SqlType::Numeric(None),
        SqlType::Varchar(_) => SqlType::Varchar(None),
        SqlType::Char(_) => SqlType::Text,
        other => other,
    }
}

/// Parameters whose only use is a cast to a catalog type, counted from 0, with that type. Clients are told exactly
/// these types: some have built-in support only for them, and would query the catalog for any other.
pub fn catalog_parameters(query: &Query) -> Vec<(usize, CatalogType)> {
    let Some(tree) = query.parsed() else { return Vec::new() };
    let mut found = Vec::new();
    let _: ControlFlow<()> = visit_expressions(tree.as_ref(), |expr| {
        if let Expr::Cast { expr, data_type, .. } = expr
            && let (Some(number), Some(catalog_type)) = (parameter(expr), CatalogType::of_cast(data_type))
            && !catalog_type.is_named()
        {
            found.extend(number.checked_sub(1).map(|index| (index, catalog_type)));
        }
        ControlFlow::Continue(())
    });
    if !found.is_empty() {
        let uses = parameter_uses(tree);
        found.retain(|(index, _)| uses.get(&(index + 1)) == Some(&1));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_planner_syntax::trees::parse_query_text;

    #[test]
    fn a_parameters_place_tells_its_type_where_nothing_else_can() {
        let check = |sql: &str, expected: &[Option<SqlType>]| {
            assert_eq!(with_places(&parse_query_text(sql).unwrap(), &[]), expected, "{sql}");
        };
        check("SELECT $1::int, CAST($2 AS numeric(5,2))", &[Some(SqlType::Int4), Some(SqlType::Numeric(None))]);
        check("SELECT $1::int, $1::int", &[Some(SqlType::Int4)]);
        check("SELECT $1::int, $1::text", &[None]);
        check("SELECT $1::text FROM t WHERE k = $1", &[None]);
        check("SELECT a FROM t WHERE a = ANY ($1::text[])", &[Some(SqlType::Array(Box::new(SqlType::Text)))]);
        let count = Some(SqlType::Int8);
        check("SELECT a FROM t LIMIT $1 OFFSET $2", &[count.clone(), count.clone()]);
        check("SELECT a FROM (SELECT a FROM t OFFSET $2) t FETCH FIRST $1 ROWS ONLY", &[count.clone(), count.clone()]);
        check("SELECT a FROM t WHERE b = $1 LIMIT $1", &[None]);
        check("SELECT $1::regclass, $2::oid", &[Some(SqlType::Text), Some(SqlType::Int8)]);
        let query = parse_query_text("SELECT $1::int").unwrap();
        assert_eq!(with_places(&query, &[Some(SqlType::Text)]), [Some(SqlType::Text)]);
    }
}
