//! The targets of SET and of INSERT's list of columns.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{self, AccessExpr, Expr};

use crate::extra_nodes::{TargetItem, is_star};
use crate::name::identifier;
pub use crate::parts::writes::AssignedColumn;

pub enum SetItem<'a> {
    Value(AssignedColumn, &'a Expr),
    /// `(a, b) = (SELECT ...)` or `(a, b) = ROW(t.*)`. Only the binder knows the number of values.
    Row(Vec<AssignedColumn>, &'a Expr),
}

impl AssignedColumn {
    pub(crate) fn try_new(written: &ast::ObjectName) -> Result<Self, SqlError> {
        let TargetItem::Column(name, path) = TargetItem::of(written) else {
            return Err(SqlError::new(SYNTAX_ERROR, "a column has no name"));
        };
        if path.iter().any(|step| matches!(step, AccessExpr::Dot(Expr::Identifier(field)) if is_star(field))) {
            return Err(SqlError::unsupported("row expansion via \"*\" is not supported here"));
        }
        Ok(Self { name: identifier(name), path: path.to_vec() })
    }
}

pub fn set_items(assignments: &[ast::Assignment]) -> Result<Vec<SetItem<'_>>, SqlError> {
    let mut items = Vec::with_capacity(assignments.len());
    for ast::Assignment { target, value } in assignments {
        match target {
            ast::AssignmentTarget::ColumnName(name) => {
                items.push(SetItem::Value(AssignedColumn::try_new(name)?, value));
            }
            ast::AssignmentTarget::Tuple(names) => {
                let columns = names.iter().map(AssignedColumn::try_new).collect::<Result<Vec<_>, _>>()?;
                match listed_values(value)? {
                    None => items.push(SetItem::Row(columns, value)),
                    Some(values) if values.len() != columns.len() => return Err(wrong_value_count()),
                    Some(values) => items
                        .extend(columns.into_iter().zip(values).map(|(column, value)| SetItem::Value(column, value))),
                }
            }
        }
    }
    Ok(items)
}

/// The values of `(a, b)` or `ROW(a, b)`; `None` for a subquery or a row with a star.
fn listed_values(row: &Expr) -> Result<Option<Vec<&Expr>>, SqlError> {
    match row {
        Expr::Tuple(values) => Ok(Some(values.iter().collect())),
        Expr::Subquery(_) => Ok(None),
        Expr::Function(ast::Function {
            name,
            args: ast::FunctionArguments::List(list),
            uses_odbc_syntax: _,
            parameters: _,
            within_group: _,
            filter: _,
            null_treatment: _,
            over: _,
        }) if name.to_string().eq_ignore_ascii_case("row") => {
            let values = list.args.iter().map(|argument| match argument {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) => Some(value),
                _ => None,
            });
            Ok(values.collect())
        }
        _ => Err(SqlError::unsupported("source for a multiple-column UPDATE item must be a sub-SELECT or a list")),
    }
}

pub fn wrong_value_count() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "number of columns does not match number of values")
}

/// Whether an expression is the keyword DEFAULT. Elsewhere that word cannot stand alone.
pub fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name) if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}
