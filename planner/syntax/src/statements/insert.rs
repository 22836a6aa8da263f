//! The clauses of INSERT.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;

use super::update_delete::{any_expression, foreign_form, has_query, parameter_number};
use crate::extra_nodes::{TargetItem, conflict_texts};
use crate::name::{QualifiedName, identifier, object_name};
use crate::parts::writes::{AssignedColumn, ValuesList, WriteTarget};
pub use crate::parts::writes::{ConflictTarget, InsertColumns, InsertSource, InsertStatement, OnConflict};

impl InsertStatement {
    pub fn try_new(insert: ast::Insert, with: Option<ast::With>) -> Result<Self, SqlError> {
        let target = target_of(&insert)?;
        let source = match insert.source {
            None => InsertSource::Values(ValuesList::try_new(vec![Vec::new()])?.into(), None),
            Some(query) => source_of(*query)?,
        };
        let conflict = match insert.on {
            None => None,
            Some(ast::OnInsert::OnConflict(conflict)) => Some(on_conflict(conflict)?),
            Some(_) => return Err(foreign_form()),
        };
        let columns = InsertColumns::try_new(&insert.columns)?;
        Ok(Self {
            with,
            target,
            columns,
            source,
            conflict,
            returning: insert.returning,
            whole: None,
            shape: None,
            is_from_cache: false,
        })
    }

    /// `INSERT INTO table query`.
    pub fn of_query(table: QualifiedName, query: Arc<ast::Query>) -> Self {
        Self {
            with: None,
            target: WriteTarget { name: table, alias: None, is_only: false },
            columns: InsertColumns::default(),
            source: InsertSource::Query(query),
            conflict: None,
            returning: None,
            whole: None,
            shape: None,
            is_from_cache: false,
        }
    }

    /// The statement with one row, which has NULL for each constant and parameter.
    pub fn without_constants(&self) -> Option<Self> {
        let source = InsertSource::Values(self.simple_values()?.without_constants().into(), None);
        Some(Self { source, shape: None, ..self.clone() })
    }

    /// The rows, if each cell is a whole column and has no subquery. Only such rows can take the fast paths.
    pub fn simple_values(&self) -> Option<&ValuesList> {
        let InsertSource::Values(values, None) = &self.source else { return None };
        (self.with.is_none() && !values.has_query && self.columns.are_whole()).then_some(values)
    }
}

impl InsertColumns {
    pub fn try_new(names: &[ast::ObjectName]) -> Result<Self, SqlError> {
        let mut columns = Self::default();
        for name in names {
            match TargetItem::of(name) {
                TargetItem::OverridingSystem => columns.overrides = true,
                TargetItem::OverridingUser => columns.discards = true,
                TargetItem::Column(..) => columns.listed.push(AssignedColumn::try_new(name)?),
            }
        }
        Ok(columns)
    }

    /// Whether each value becomes a whole column.
    pub fn are_whole(&self) -> bool {
        !self.discards && self.listed.iter().all(|column| column.path.is_empty())
    }
}

impl OnConflict {
    /// Whether the clause has neither a parameter nor a subquery, so that it is the same for all executions.
    pub fn is_constant(&self) -> bool {
        !has_query(&self.update) && !any_expression(&self.update, |part| parameter_number(part).is_some())
    }
}

pub(super) fn target_of(insert: &ast::Insert) -> Result<WriteTarget, SqlError> {
    let ast::TableObject::TableName(name) = &insert.table else { return Err(foreign_form()) };
    let alias =
        insert.table_alias.as_ref().map(|ast::TableAliasWithoutColumns { explicit: _, alias }| identifier(alias));
    Ok(WriteTarget { name: object_name(name)?, alias, is_only: false })
}

/// Plain VALUES stay rows, because they may contain DEFAULT, and because their literals get the types of the columns.
fn source_of(query: ast::Query) -> Result<InsertSource, SqlError> {
    let is_plain =
        query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none() && query.locks.is_empty();
    match *query.body {
        ast::SetExpr::Query(inner) if is_plain && query.with.is_none() => source_of(*inner),
        ast::SetExpr::Values(ast::Values { rows, explicit_row: _, value_keyword: _ }) if is_plain => {
            let rows = ValuesList::try_new(rows.into_iter().map(|row| row.content).collect())?;
            Ok(InsertSource::Values(rows.into(), query.with))
        }
        _ => Ok(InsertSource::Query(query.into())),
    }
}

fn on_conflict(conflict: ast::OnConflict) -> Result<OnConflict, SqlError> {
    let ast::OnConflict { conflict_target, action } = conflict;
    let target = match conflict_target {
        None => ConflictTarget::Any,
        Some(ast::ConflictTarget::Columns { columns, predicate: None }) => {
            let (parts, condition) = conflict_texts(columns);
            ConflictTarget::Parts(parts, condition)
        }
        Some(ast::ConflictTarget::Columns { columns: _, predicate: Some(_) }) => return Err(foreign_form()),
        Some(ast::ConflictTarget::OnConstraint(name)) => ConflictTarget::Constraint(object_name(&name)?.name),
    };
    let update = match action {
        ast::OnConflictAction::DoNothing => None,
        ast::OnConflictAction::DoUpdate(_) if target == ConflictTarget::Any => {
            let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
            return Err(SqlError::new(SYNTAX_ERROR, message).with_hint("For example, ON CONFLICT (column_name)."));
        }
        ast::OnConflictAction::DoUpdate(update) => Some(update),
    };
    Ok(OnConflict { target, update })
}
