//! UPDATE, DELETE and TRUNCATE as queries. One query finds the rows to change and computes their new values. Another
//! one computes RETURNING from the written rows.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;

use super::ddl::{identifier, object_name};
use super::parse::{parse_query_text, parse_sql};
use super::statement::{ConflictTarget, ConflictUpdate, Name, OnConflict, Statement};
use super::tokens::Cursor;
use crate::error::SqlError;

/// Column that numbers the rows of a joined target table, so that each row is changed only once.
const ROW_NUMBER: &str = "meridian.row";

#[derive(Clone, Debug)]
pub struct Change {
    pub table: Name,
    /// Query for the rows to change: the table's columns, then a row number if the table is joined, then one value for
    /// each of `columns`.
    pub rows: Arc<ast::Query>,
    /// Whether the query may return a row of the table several times.
    pub is_joined: bool,
    /// Columns that get new values; `None` for DELETE.
    pub columns: Option<Vec<String>>,
    /// Columns that are set to their DEFAULT.
    pub defaults: Vec<String>,
    /// Parameters, counted from 1, that are a column's new value without any calculation.
    pub parameters: Vec<(usize, String)>,
    /// Query of RETURNING over the written or deleted rows.
    pub returning: Option<Arc<ast::Query>>,
}

impl Change {
    /// First word of the command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        if self.columns.is_some() { "UPDATE" } else { "DELETE" }
    }
}

pub(super) fn delete(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let ast::Statement::Delete(delete) = parse_sql(cursor.text, cursor.rest())? else { return Err(cursor.error()) };
    let (ast::FromTable::WithFromKeyword(mut from) | ast::FromTable::WithoutKeyword(mut from)) = delete.from;
    let Some(target) = from.pop().filter(|_| from.is_empty() && delete.tables.is_empty()) else {
        return Err(cursor.error());
    };
    if !delete.order_by.is_empty() || delete.limit.is_some() {
        return Err(cursor.error());
    }
    let others = delete.using.unwrap_or_default();
    change(target, others, delete.selection, None, delete.returning)
}

pub(super) fn update(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let ast::Statement::Update(update) = parse_sql(cursor.text, cursor.rest())? else { return Err(cursor.error()) };
    if update.or.is_some() || !update.order_by.is_empty() || update.limit.is_some() {
        return Err(cursor.error());
    }
    let others = match update.from {
        None => Vec::new(),
        Some(ast::UpdateTableFromKind::AfterSet(from)) => from,
        Some(ast::UpdateTableFromKind::BeforeSet(_)) => return Err(cursor.error()),
    };
    let mut values = Vec::new();
    for assignment in update.assignments {
        assign(assignment, &mut values)?;
    }
    change(update.table, others, update.selection, Some(values), update.returning)
}

/// Reads TRUNCATE. Each table is emptied as by DELETE.
pub(super) fn truncate(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let ast::Statement::Truncate(truncate) = parse_sql(cursor.text, cursor.rest())? else {
        return Err(cursor.error());
    };
    let names = truncate.table_names.iter().map(|target| object_name(&target.name)).collect::<Result<_, _>>()?;
    Ok(Statement::Truncate { names })
}

/// Adds the columns and values of an assignment: `a = 1` or `(a, b) = (1, 2)`.
fn assign(assignment: ast::Assignment, values: &mut Vec<(String, ast::Expr)>) -> Result<(), SqlError> {
    // A dotted name would be a field of a composite value.
    let column = |name: &ast::ObjectName| match object_name(name)? {
        Name { schema: None, name } => Ok(name),
        Name { schema: Some(column), .. } => {
            Err(SqlError::new("42703", format!("cannot assign to a field of column \"{column}\"")))
        }
    };
    match assignment.target {
        ast::AssignmentTarget::ColumnName(name) => values.push((column(&name)?, assignment.value)),
        ast::AssignmentTarget::Tuple(names) => {
            let given = match assignment.value {
                ast::Expr::Tuple(given) if given.len() == names.len() => given,
                ast::Expr::Tuple(_) => {
                    return Err(SqlError::new("42601", "number of columns does not match number of values"));
                }
                _ => return Err(SqlError::unsupported("UPDATE ... SET (a, b) = (SELECT ...) is not supported")),
            };
            for (name, value) in names.iter().zip(given) {
                values.push((column(name)?, value));
            }
        }
    }
    Ok(())
}

pub(super) fn on_conflict(conflict: ast::OnConflict, shown: String) -> Result<OnConflict, SqlError> {
    let target = match conflict.conflict_target {
        None => ConflictTarget::Any,
        Some(ast::ConflictTarget::Columns(columns)) => {
            ConflictTarget::Columns(columns.iter().map(identifier).collect())
        }
        Some(ast::ConflictTarget::OnConstraint(name)) => ConflictTarget::Constraint(object_name(&name)?.name),
    };
    let update = match conflict.action {
        ast::OnConflictAction::DoNothing => None,
        ast::OnConflictAction::DoUpdate(_) if target == ConflictTarget::Any => {
            let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
            return Err(SqlError::new("42601", message).with_hint("For example, ON CONFLICT (column_name)."));
        }
        ast::OnConflictAction::DoUpdate(update) => {
            let mut values = Vec::new();
            for assignment in update.assignments {
                assign(assignment, &mut values)?;
            }
            Some(ConflictUpdate { values, condition: update.selection })
        }
    };
    Ok(OnConflict { target, update, shown })
}

fn change(
    target: ast::TableWithJoins,
    others: Vec<ast::TableWithJoins>,
    selection: Option<ast::Expr>,
    values: Option<Vec<(String, ast::Expr)>>,
    returning: Option<Vec<ast::SelectItem>>,
) -> Result<Statement, SqlError> {
    let ast::TableFactor::Table { name, alias, .. } = &target.relation else {
        return Err(SqlError::new("42601", "syntax error: a table's name is expected"));
    };
    if !target.joins.is_empty() {
        return Err(SqlError::new("42601", "syntax error: only one table can be changed"));
    }
    let table = object_name(name)?;
    let shown = match (alias, name.0.last().and_then(|part| part.as_ident())) {
        (Some(alias), _) => alias.name.clone(),
        (None, Some(name)) => name.clone(),
        (None, None) => return Err(SqlError::new("42601", "syntax error: a table's name is expected")),
    };
    let returning = returning.map(|items| written(&target, items)).transpose()?;
    let is_joined = !others.is_empty();
    let mut from = vec![if is_joined { numbered(name, &shown)? } else { named(target.clone(), &shown) }];
    from.extend(others);
    let whole = ast::SelectItemQualifiedWildcardKind::ObjectName(ast::ObjectName::from(vec![shown]));
    let mut projection = vec![ast::SelectItem::QualifiedWildcard(whole, ast::WildcardAdditionalOptions::default())];
    let mut parameters = Vec::new();
    let mut columns = values.is_some().then(Vec::new);
    let mut defaults = Vec::new();
    for (number, (column, expr)) in values.into_iter().flatten().enumerate() {
        if is_default(&expr) {
            defaults.push(column);
            continue;
        }
        if let Some(number) = parameter(&expr) {
            parameters.push((number, column.clone()));
        }
        let alias = ast::Ident::with_quote('"', format!("meridian.value{number}"));
        projection.push(ast::SelectItem::ExprWithAlias { expr, alias });
        columns.get_or_insert_default().push(column);
    }
    let rows = query(projection, from, selection)?;
    Ok(Statement::Change(Arc::new(Change { table, rows, is_joined, columns, defaults, parameters, returning })))
}

/// Whether an expression is the keyword DEFAULT. Elsewhere that word cannot stand alone.
pub(crate) fn is_default(expr: &ast::Expr) -> bool {
    matches!(expr, ast::Expr::Identifier(name)
        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}

fn parameter(expr: &ast::Expr) -> Option<usize> {
    let ast::Expr::Value(value) = expr else { return None };
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse().ok().filter(|number| *number > 0)
}

/// Query of RETURNING. The written rows replace the table when it runs.
fn written(target: &ast::TableWithJoins, items: Vec<ast::SelectItem>) -> Result<Arc<ast::Query>, SqlError> {
    query(items, vec![target.clone()], None)
}

/// Query of RETURNING for an INSERT into this table, as [`written`].
pub(super) fn written_into(name: &ast::ObjectName, items: Vec<ast::SelectItem>) -> Result<Arc<ast::Query>, SqlError> {
    let all = parse_query_text(&format!("SELECT * FROM {name}"))?;
    let ast::SetExpr::Select(select) = all.body.as_ref() else { return Err(SqlError::new("42601", "syntax error")) };
    query(items, select.from.clone(), None)
}

/// The table with the name that the statement uses for it as its alias, also where the table is written with a schema.
fn named(mut target: ast::TableWithJoins, shown: &ast::Ident) -> ast::TableWithJoins {
    if let ast::TableFactor::Table { alias: alias @ None, .. } = &mut target.relation {
        *alias = Some(ast::TableAlias { explicit: true, name: shown.clone(), columns: Vec::new(), at: None });
    }
    target
}

/// The table as a subquery that numbers its rows.
fn numbered(name: &ast::ObjectName, shown: &ast::Ident) -> Result<ast::TableWithJoins, SqlError> {
    let text = format!("SELECT *, row_number() OVER () AS \"{ROW_NUMBER}\" FROM {name}");
    let alias = ast::TableAlias { explicit: true, name: shown.clone(), columns: Vec::new(), at: None };
    let relation = ast::TableFactor::Derived {
        lateral: false,
        subquery: Box::new(ast::Query::clone(&*parse_query_text(&text)?)),
        alias: Some(alias),
        sample: None,
    };
    Ok(ast::TableWithJoins { relation, joins: Vec::new() })
}

fn query(
    projection: Vec<ast::SelectItem>,
    from: Vec<ast::TableWithJoins>,
    selection: Option<ast::Expr>,
) -> Result<Arc<ast::Query>, SqlError> {
    let mut query = ast::Query::clone(&*parse_query_text("SELECT 1")?);
    if let ast::SetExpr::Select(select) = query.body.as_mut() {
        select.projection = projection;
        select.from = from;
        select.selection = selection;
    }
    Ok(Arc::new(query))
}
