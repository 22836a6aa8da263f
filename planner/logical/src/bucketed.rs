//! The query of a continuous aggregate. It must group one relation by a bucket of its time, and use nothing that looks
//! beyond a group. Then the rows of a bucket depend on that bucket's times alone.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::name::{QualifiedName, identifier, object_name};
use meridian_planner_syntax::statements::hypertable::{argument_expr, argument_name};
use meridian_planner_syntax::walk::{visit_expressions, visit_expressions_mut};
use sqlparser::ast::{
    self, Expr, FunctionArguments, GroupByExpr, Ident, JoinOperator, OrderByKind, SelectItem, SetExpr, TableFactor,
    Value,
};

use crate::functions::session;

/// Column of a bucket that the select list leaves out, by TimescaleDB's name.
const HIDDEN_BUCKET: &str = "time_partition_col";

pub struct BucketedQuery {
    query: ast::Query,
    select: ast::Select,
}

/// A relation in FROM.
pub struct JoinedRelation {
    pub name: QualifiedName,
    /// Name by which the query qualifies its columns.
    pub alias: String,
    /// Whether an outer join may fill its columns with NULL.
    pub is_optional: bool,
}

pub fn invalid(detail: &str) -> SqlError {
    SqlError::unsupported("invalid continuous aggregate query").with_detail(detail)
}

pub fn not_immutable() -> SqlError {
    SqlError::unsupported("only immutable functions supported in continuous aggregate view")
}

impl BucketedQuery {
    pub fn try_new(query: &ast::Query) -> Result<Self, SqlError> {
        if query.with.is_some() || query.limit_clause.is_some() || query.fetch.is_some() || !query.locks.is_empty() {
            return Err(invalid("WITH, LIMIT, OFFSET and FOR UPDATE are not supported."));
        }
        let select = match query.body.as_ref() {
            SetExpr::Query(inner) if query.order_by.is_none() => return Self::try_new(inner),
            SetExpr::Select(select) if select.distinct.is_none() && select.into.is_none() => select,
            _ => return Err(invalid("The query must be one SELECT, without DISTINCT.")),
        };
        if select.projection.iter().any(|item| expr_of(item).is_none()) {
            return Err(invalid("The select list must name its columns."));
        }
        let rejected =
            visit_expressions(query, |expr| rejection_of(expr).map_or(ControlFlow::Continue(()), ControlFlow::Break));
        rejected.break_value().map_or_else(|| Ok(Self { query: query.clone(), select: (**select).clone() }), Err)
    }

    pub fn relations(&self) -> Result<Vec<JoinedRelation>, SqlError> {
        let mut found = Vec::new();
        self.select.from.iter().try_for_each(|from| gather(from, false, &mut found))?;
        Ok(found)
    }

    /// The expressions of GROUP BY. A name means a column of the input before one of the select list.
    fn keys<'a>(&'a self, is_input: &'a dyn Fn(&str) -> bool) -> impl Iterator<Item = &'a Expr> {
        let keys = if let GroupByExpr::Expressions(keys, _) = &self.select.group_by { keys.as_slice() } else { &[] };
        keys.iter().map(bare).map(move |key| match key {
            Expr::Identifier(name) if is_input(&identifier(name)) => key,
            _ => self.position(key).and_then(|at| expr_of(&self.select.projection[at])).unwrap_or(key),
        })
    }

    /// Positions in the select list of the groups' keys.
    pub fn key_positions(&self) -> Vec<usize> {
        self.keys(&|_| false).filter_map(|key| self.position(key)).collect()
    }

    /// The key that is a `time_bucket` of the source's time column.
    pub fn bucket(
        &self,
        source: &JoinedRelation,
        time: &str,
        is_input: &dyn Fn(&str) -> bool,
    ) -> Result<Expr, SqlError> {
        let buckets: Vec<_> = self.keys(is_input).filter_map(|key| Some((key, bucketed_time(key)?))).collect();
        let message = match buckets.as_slice() {
            [(bucket, argument)] if is_column(argument, source, time) => return Ok((*bucket).clone()),
            [] => "continuous aggregate view must include a valid time bucket function",
            [_] => "time bucket function must reference a hypertable dimension column",
            _ => "continuous aggregate view cannot contain multiple time bucket functions",
        };
        Err(SqlError::unsupported(message))
    }

    /// Position of the item of the select list that is this column of the source.
    pub fn position_of_column(&self, source: &JoinedRelation, column: &str) -> Option<usize> {
        self.select.projection.iter().position(|item| expr_of(item).is_some_and(|expr| is_column(expr, source, column)))
    }

    /// Position of the item of the select list that a number, a name or an equal expression means.
    fn position(&self, key: &Expr) -> Option<usize> {
        let items = &self.select.projection;
        let named = match key {
            Expr::Value(number) => number.to_string().parse::<usize>().ok().and_then(|number| number.checked_sub(1)),
            Expr::Identifier(name) => items.iter().position(|item| name_of(item) == Some(identifier(name))),
            _ => None,
        };
        named.filter(|at| *at < items.len()).or_else(|| items.iter().position(|item| expr_of(item) == Some(key)))
    }

    pub fn column_count(&self) -> usize {
        self.select.projection.len()
    }

    /// Position of the bucket in the select list, to which it is added if it is missing.
    pub fn select_bucket(&mut self, bucket: &Expr) -> usize {
        self.position(bucket).unwrap_or_else(|| {
            self.select
                .projection
                .push(SelectItem::ExprWithAlias { expr: bucket.clone(), alias: Ident::new(HIDDEN_BUCKET) });
            self.select.projection.len() - 1
        })
    }

    /// The query with `spelling` in place of the bucket. ORDER BY gets positions, which also fit the stored rows.
    pub fn finish(mut self, bucket: &Expr, spelling: &Expr) -> Result<ast::Query, SqlError> {
        let mut order_by = self.query.order_by.take();
        if let Some(OrderByKind::Expressions(keys)) = order_by.as_mut().map(|order| &mut order.kind) {
            for key in keys {
                let position = self.position(bare(&key.expr));
                let position = position.ok_or_else(|| invalid("ORDER BY must name columns of the select list."))?;
                key.expr = Expr::value(Value::Number((position + 1).to_string(), false));
            }
        }
        let _ = visit_expressions_mut(&mut self.select, |expr| {
            if expr == bucket {
                expr.clone_from(spelling);
            }
            ControlFlow::<()>::Continue(())
        });
        Ok(ast::Query { order_by, body: Box::new(SetExpr::Select(Box::new(self.select))), ..self.query })
    }
}

fn rejection_of(expr: &Expr) -> Option<SqlError> {
    Some(match expr {
        Expr::Function(call) if call.over.is_some() => {
            invalid("A refresh computes single buckets, but a window function also reads their neighbours.")
                .with_hint("Call the window function in a view over the aggregate.")
        }
        Expr::Function(call) if function_name(&call.name).is_some_and(|name| session::is_known(&name)) => {
            not_immutable()
        }
        Expr::Subquery(_)
        | Expr::Exists { .. }
        | Expr::In { target: ast::InTarget::Subquery(_), expr: _, negated: _, global: _ }
        | Expr::Function(ast::Function {
            args: FunctionArguments::Subquery(_),
            name: _,
            uses_odbc_syntax: _,
            parameters: _,
            within_group: _,
            filter: _,
            null_treatment: _,
            over: _,
        }) => invalid("Subqueries are not supported."),
        Expr::GroupingSets(_) | Expr::Rollup(_) | Expr::Cube(_) => invalid("Grouping sets are not supported."),
        Expr::Value(value) if matches!(value.value, Value::Placeholder(_)) => invalid("Parameters are not supported."),
        _ => return None,
    })
}

fn gather(from: &ast::TableWithJoins, is_optional: bool, found: &mut Vec<JoinedRelation>) -> Result<(), SqlError> {
    gather_factor(&from.relation, is_optional, found)?;
    from.joins.iter().try_for_each(|join| match join.join_operator {
        JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
            gather_factor(&join.relation, is_optional, found)
        }
        JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => gather_factor(&join.relation, true, found),
        _ => Err(invalid("Only inner and left joins are supported.")),
    })
}

fn gather_factor(factor: &TableFactor, is_optional: bool, found: &mut Vec<JoinedRelation>) -> Result<(), SqlError> {
    match factor {
        TableFactor::Table {
            name,
            alias,
            args: None,
            inheritance: None,
            sample,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            index_directives: _,
        } if alias.as_ref().is_none_or(|alias| alias.columns.is_empty()) => {
            if sample.is_some() {
                return Err(invalid("TABLESAMPLE is not supported."));
            }
            let name = object_name(name)?;
            let alias = alias.as_ref().map_or_else(|| name.name.clone(), |alias| identifier(&alias.name));
            found.push(JoinedRelation { name, alias, is_optional });
            Ok(())
        }
        TableFactor::NestedJoin { table_with_joins, alias: None } => gather(table_with_joins, is_optional, found),
        _ => Err(invalid("FROM must list tables, without subqueries, functions or new names of columns.").with_hint(
            "A refresh follows the changes of listed tables only. Use LATERAL in a view over the aggregate.",
        )),
    }
}

/// The time argument, if the expression is a call of `time_bucket` or `time_bucket_ng`.
fn bucketed_time(expr: &Expr) -> Option<&Expr> {
    let Expr::Function(ast::Function {
        name,
        args: FunctionArguments::List(list),
        uses_odbc_syntax: _,
        parameters: _,
        within_group: _,
        filter: _,
        null_treatment: _,
        over: _,
    }) = expr
    else {
        return None;
    };
    function_name(name).filter(|name| ["time_bucket", "time_bucket_ng"].contains(&name.as_str()))?;
    let named = list.args.iter().find(|arg| argument_name(arg).as_deref() == Some("ts"));
    named.or(list.args.get(1)).and_then(argument_expr).map(bare)
}

fn is_column(expr: &Expr, relation: &JoinedRelation, column: &str) -> bool {
    match expr {
        Expr::Identifier(name) => identifier(name) == column,
        Expr::CompoundIdentifier(parts) => parts.iter().map(identifier).eq([relation.alias.as_str(), column]),
        _ => false,
    }
}

fn expr_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, alias: _ } => Some(bare(expr)),
        _ => None,
    }
}

fn name_of(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias: name, expr: _ } | SelectItem::UnnamedExpr(Expr::Identifier(name)) => {
            Some(identifier(name))
        }
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last().map(identifier),
        SelectItem::UnnamedExpr(Expr::Function(call)) => function_name(&call.name),
        _ => None,
    }
}

fn bare(expr: &Expr) -> &Expr {
    if let Expr::Nested(inner) = expr { bare(inner) } else { expr }
}
