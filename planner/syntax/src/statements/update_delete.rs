//! UPDATE, DELETE and TRUNCATE. A query finds the rows to change and computes their new values.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::schema::HIDDEN_PREFIX;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use meridian_proto::workspace::workspace_of;
use sqlparser::ast;

pub use super::assignments::is_default;
use super::assignments::{assignments, qualify_old_values};
use super::returning::Returning;
use crate::name::{Name, TEMPORARY, identifier, object_name};
use crate::spellings::{ALIAS_SCHEMA, CONDITION_QUOTE, is_only};
use crate::statement::{ConflictTarget, ConflictUpdate, OnConflict, Statement};
use crate::tokens::Cursor;
use crate::trees::{parse_query_text, parse_sql};
use crate::walk::{visit_expressions, visit_relations};

/// Column that numbers the rows of a joined target table, so that each row is changed only once.
pub const ROW_NUMBER: &str = "meridian.row";

/// Start of the names of columns that are computed or carried along.
const VALUE: &str = "meridian.value";

/// Name of the relation with all stored columns of a target that has hidden ones.
pub const STORED: &str = "meridian.stored";

#[derive(Clone, Debug)]
pub struct Change {
    pub target: Target,
    pub with: Option<ast::With>,
    /// Tables of FROM or USING.
    pub others: Vec<ast::TableWithJoins>,
    pub selection: Option<ast::Expr>,
    /// Columns with their new values; `None` for DELETE.
    pub values: Option<Vec<(String, ast::Expr)>>,
    pub returning: Option<Returning>,
}

/// The table that a statement writes to.
#[derive(Clone, Debug)]
pub struct Target {
    pub name: Name,
    written: ast::ObjectName,
    /// Name that the statement's expressions use for the table.
    pub shown: ast::Ident,
    pub(super) has_alias: bool,
    /// ONLY, which excludes all rows of a hypertable.
    is_only: bool,
}

impl Target {
    pub(crate) fn try_new(name: &ast::ObjectName, alias: Option<&ast::Ident>) -> Result<Self, SqlError> {
        let shown = alias.or_else(|| name.0.last()?.as_ident()).ok_or_else(no_table)?.clone();
        Ok(Self { name: object_name(name)?, written: name.clone(), shown, has_alias: alias.is_some(), is_only: false })
    }

    pub(crate) fn of_factor(factor: &ast::TableFactor) -> Result<Self, SqlError> {
        let ast::TableFactor::Table { name, alias, args: None, .. } = factor else { return Err(no_table()) };
        Ok(Self { is_only: is_only(factor), ..Self::try_new(name, alias.as_ref().map(|alias| &alias.name))? })
    }

    /// The schema that may precede [`Self::shown`]; `None` if an alias gives the table another name.
    fn schema<'a>(&'a self, table: &'a Table) -> Option<&'a str> {
        let written = self.name.schema.as_deref().filter(|schema| *schema != TEMPORARY);
        (identifier(&self.shown) == self.name.name).then(|| written.unwrap_or(&table.namespace))
    }

    /// The name that tells the table from one of another schema.
    pub(super) fn qualifier(&self, table: &Table) -> Vec<ast::Ident> {
        let schema = self.schema(table).map(|schema| ast::Ident::with_quote('"', schema));
        schema.into_iter().chain([self.shown.clone()]).collect()
    }

    /// The alias by which other rows answer to all names of the table.
    pub(super) fn alias(&self, table: &Table) -> String {
        match self.schema(table) {
            Some(schema) => format!("{} (\"{ALIAS_SCHEMA}\", {})", self.shown, ast::Ident::with_quote('"', schema)),
            None => self.shown.to_string(),
        }
    }

    /// Whether a qualifier outside of subqueries means the table.
    pub(super) fn is_named(&self, table: &Table, qualifier: &[ast::Ident]) -> bool {
        let is_schema = |written: String| {
            let is_temporary = written == TEMPORARY && workspace_of(&table.namespace).is_some();
            self.schema(table).is_some_and(|schema| is_temporary || schema == written)
        };
        let mut parts = qualifier.iter().rev().map(identifier);
        parts.next() == Some(identifier(&self.shown)) && parts.next().is_none_or(is_schema)
    }

    /// Whether an expression is a column of the table; `None` if it is no column at all.
    pub(crate) fn has_column(&self, table: &Table, expr: &ast::Expr) -> Option<bool> {
        match expr {
            ast::Expr::Identifier(name) => Some(table.schema.position(&identifier(name)).is_some()),
            ast::Expr::CompoundIdentifier(names) => Some(self.is_named(table, names.split_last()?.1)),
            _ => None,
        }
    }
}

impl Change {
    /// First word of the command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        if self.values.is_some() { "UPDATE" } else { "DELETE" }
    }

    /// The assignments other than DEFAULT.
    pub fn computed(&self) -> impl Iterator<Item = &(String, ast::Expr)> {
        self.values.iter().flatten().filter(|(_, value)| !is_default(value))
    }

    /// Whether the rows need numbers: a join may repeat a row, and without a key two rows may be equal.
    pub fn is_numbered(&self, table: &Table) -> bool {
        !self.others.is_empty() && table.primary_key().is_none()
    }

    /// Query for the rows to change: the table's columns, the row's number if needed, `carried`, and the computed
    /// values.
    pub fn rows(&self, table: &Table, carried: &[ast::Expr], is_numbered: bool) -> Result<ast::Query, SqlError> {
        let has_hidden = table.schema.columns.iter().any(|column| column.is_hidden());
        let target = &self.target;
        let mut rows = match (has_hidden, target.has_alias) {
            (true, _) => format!("\"{STORED}\" AS {}", target.alias(table)),
            (false, true) => format!("{} AS {}", target.written, target.alias(table)),
            (false, false) => target.written.to_string(),
        };
        if is_numbered {
            rows =
                format!("(SELECT *, row_number() OVER () AS \"{ROW_NUMBER}\" FROM {rows}) AS {}", target.alias(table));
        }
        let qualifier = if self.others.is_empty() { vec![target.shown.clone()] } else { target.qualifier(table) };
        let shown = ast::ObjectName::from(qualifier.clone());
        select(&format!("SELECT {shown}.* FROM {rows}"), self.with.clone(), |select| {
            if let ast::TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
                && let ast::SetExpr::Select(numbered) = subquery.body.as_mut()
            {
                // The optimizer moves no condition below a window function, so all chunks would be read.
                numbered.selection = self.selection.as_ref().and_then(|all| self.own_conditions(table, all));
            }
            select.projection.extend(numbered_items(carried.iter().chain(self.computed().map(|(_, value)| value))));
            if qualifier.len() > 1 {
                qualify_old_values(&mut select.projection, &qualifier);
            }
            select.from.extend_from_slice(&self.others);
            select.selection.clone_from(&self.selection);
            if self.target.is_only && table.hypertable().is_some() {
                select.selection =
                    all_of(select.selection.take().into_iter().chain([ast::Expr::value(ast::Value::Boolean(false))]));
            }
        })
    }

    /// The parts of a conjunction that name only columns of the target, and may be evaluated twice.
    fn own_conditions(&self, table: &Table, condition: &ast::Expr) -> Option<ast::Expr> {
        match condition {
            ast::Expr::Nested(inner) => self.own_conditions(table, inner),
            ast::Expr::BinaryOp { left, op: ast::BinaryOperator::And, right } => {
                all_of([left, right].into_iter().filter_map(|part| self.own_conditions(table, part)))
            }
            _ => {
                let is_foreign = |expr: &ast::Expr| match expr {
                    ast::Expr::Function(call) => !call.name.to_string().eq_ignore_ascii_case("now"),
                    _ => self.target.has_column(table, expr) == Some(false),
                };
                (!has_query(condition) && !any_expression(condition, is_foreign)).then(|| condition.clone())
            }
        }
    }
}

pub(crate) fn delete(delete: ast::Delete, with: Option<ast::With>) -> Result<Change, SqlError> {
    let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = &delete.from;
    let is_postgresql = delete.tables.is_empty() && delete.order_by.is_empty() && delete.limit.is_none();
    let target = only_table(from, is_postgresql)?;
    let returning = delete.returning.map(|items| Returning::new(&target, &with, items));
    Ok(Change {
        target,
        with,
        others: delete.using.unwrap_or_default(),
        selection: delete.selection,
        values: None,
        returning,
    })
}

pub(crate) fn update(update: ast::Update, with: Option<ast::With>) -> Result<Change, SqlError> {
    let is_postgresql = update.or.is_none() && update.order_by.is_empty() && update.limit.is_none();
    let target = only_table(std::slice::from_ref(&update.table), is_postgresql)?;
    let others = match update.from {
        None => Vec::new(),
        Some(ast::UpdateTableFromKind::AfterSet(from)) => from,
        Some(ast::UpdateTableFromKind::BeforeSet(_)) => return Err(no_table()),
    };
    let returning = update.returning.map(|items| Returning::new(&target, &with, items));
    let values = Some(assignments(update.assignments, &target.shown)?);
    Ok(Change { target, with, others, selection: update.selection, values, returning })
}

fn only_table(from: &[ast::TableWithJoins], is_postgresql: bool) -> Result<Target, SqlError> {
    match from {
        [table] if is_postgresql && table.joins.is_empty() => Target::of_factor(&table.relation),
        _ => Err(no_table()),
    }
}

fn no_table() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "syntax error: one table is changed, without ORDER BY and LIMIT")
}

/// Reads TRUNCATE. Each table is emptied as by DELETE.
pub(crate) fn truncate(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let ast::Statement::Truncate(truncate) = parse_sql(cursor.text, cursor.rest())? else {
        return Err(cursor.error());
    };
    let names = truncate.table_names.iter().map(|target| object_name(&target.name)).collect::<Result<_, _>>()?;
    let only = truncate.table_names.iter().filter(|target| target.only).map(|target| object_name(&target.name));
    let cascade = truncate.cascade == Some(ast::CascadeOption::Cascade);
    Ok(Statement::Truncate {
        names,
        only: only.collect::<Result<_, _>>()?,
        cascade,
        restarts: truncate.identity == Some(ast::TruncateIdentityOption::Restart),
    })
}

pub(crate) fn on_conflict(
    conflict: ast::OnConflict,
    table: &Target,
    with: Option<ast::With>,
) -> Result<OnConflict, SqlError> {
    let shown = identifier(&table.shown);
    let target = match conflict.conflict_target {
        None => ConflictTarget::Any,
        Some(ast::ConflictTarget::Columns(mut parts)) => {
            let condition = parts.pop_if(|last| last.quote_style == Some(CONDITION_QUOTE));
            ConflictTarget::Parts(parts.into_iter().map(|part| part.value).collect(), condition.map(|of| of.value))
        }
        Some(ast::ConflictTarget::OnConstraint(name)) => ConflictTarget::Constraint(object_name(&name)?.name),
    };
    let update = match conflict.action {
        ast::OnConflictAction::DoNothing => None,
        ast::OnConflictAction::DoUpdate(_) if target == ConflictTarget::Any => {
            let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
            return Err(SqlError::new(SYNTAX_ERROR, message).with_hint("For example, ON CONFLICT (column_name)."));
        }
        ast::OnConflictAction::DoUpdate(update) => {
            let values = assignments(update.assignments, &ast::Ident::with_quote('"', &shown))?;
            Some(ConflictUpdate { target: table.clone(), with, values, condition: update.selection })
        }
    };
    Ok(OnConflict { target, update, shown })
}

/// The number of a parameter, counted from 1.
pub fn parameter_number(expr: &ast::Expr) -> Option<usize> {
    let ast::Expr::Value(value) = expr else { return None };
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse().ok().filter(|number| *number > 0)
}

/// A SELECT from a text, completed by parts of a statement.
pub fn select(
    text: &str,
    with: Option<ast::With>,
    complete: impl FnOnce(&mut ast::Select),
) -> Result<ast::Query, SqlError> {
    let mut query = Arc::unwrap_or_clone(parse_query_text(text)?);
    query.with = with;
    if let ast::SetExpr::Select(select) = query.body.as_mut() {
        complete(select);
    }
    Ok(query)
}

/// Select items with names that no column has.
pub(crate) fn numbered_items<'a>(values: impl Iterator<Item = &'a ast::Expr>) -> Vec<ast::SelectItem> {
    values
        .enumerate()
        .map(|(index, expr)| ast::SelectItem::ExprWithAlias { expr: expr.clone(), alias: value_name(index) })
        .collect()
}

pub fn value_name(index: usize) -> ast::Ident {
    ast::Ident::with_quote('"', format!("{VALUE}{index}"))
}

/// Whether a statement's own queries have added a column to a table, so that it is no field of the table's rows.
pub fn is_added(column: &str) -> bool {
    column == ROW_NUMBER || column.starts_with(VALUE) || column.starts_with(HIDDEN_PREFIX)
}

pub fn all_of(conditions: impl Iterator<Item = ast::Expr>) -> Option<ast::Expr> {
    let nested = conditions.map(|condition| ast::Expr::Nested(Box::new(condition)));
    nested.reduce(|left, right| ast::Expr::BinaryOp {
        left: left.into(),
        op: ast::BinaryOperator::And,
        right: right.into(),
    })
}

pub fn has_query(node: &impl ast::Visit) -> bool {
    any_expression(node, |expr| {
        matches!(expr, ast::Expr::Subquery(_) | ast::Expr::Exists { .. } | ast::Expr::InSubquery { .. })
    }) || visit_relations(node, |_| ControlFlow::Break(())).is_break()
}

pub fn any_expression(node: &impl ast::Visit, is_it: impl Fn(&ast::Expr) -> bool) -> bool {
    visit_expressions(node, |expr| if is_it(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}
