//! Finds the column or the relation that a name means. The innermost level that has the name decides, also if the name
//! is ambiguous there.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{TEMPORARY, identifier};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{
    AMBIGUOUS_ALIAS, AMBIGUOUS_COLUMN, INVALID_COLUMN_REFERENCE, UNDEFINED_COLUMN, UNDEFINED_TABLE,
};
use sqlparser::ast::Ident;

use super::Binder;
use super::clause::ClauseKind;
use super::errors::syntax;
use super::scope::ScopeItem;
use crate::Result;
use crate::tree::{BoundExpr, ColumnRef, ExprKind, RelationSource};
use crate::types::{BoundRecord, ExprType};

/// An item, by the levels up and its index.
pub(super) type ItemRef = (usize, usize);

impl Binder<'_> {
    pub(super) fn name(&mut self, parts: &[Ident]) -> Result<BoundExpr> {
        let names: Vec<String> = parts.iter().map(identifier).collect();
        if let Some(variable) = self.variable(&names)? {
            return Ok(variable);
        }
        let Some((column, relation)) = names.split_last() else { return Err(syntax("a name is empty")) };
        if relation.is_empty() {
            return self.bare_name(column);
        }
        let found = match self.find_item(relation) {
            Ok(found) => found,
            // DataFusion reads `column.field` without parentheses.
            Err(error) => {
                let record = self.name(&parts[..parts.len() - 1]).map_err(|_| error.clone())?;
                return if matches!(record.value_type, ExprType::Record(_)) {
                    self.field(record, column)
                } else {
                    Err(error)
                };
            }
        };
        if let Some(value) = column_of(std::slice::from_ref(self.item(found)), column, false)? {
            return Ok(lifted(value.clone(), found.0));
        }
        if let Some(value) = self.system_column(found, column)? {
            return Ok(value);
        }
        if let Some(value) = self.address_column(found, column)? {
            return Ok(value);
        }
        let table = &relation[relation.len() - 1];
        let error = SqlError::new(UNDEFINED_COLUMN, format!("column {table}.{column} does not exist"));
        Err(self.with_similar_columns(error, Some(table), column))
    }

    fn bare_name(&mut self, name: &str) -> Result<BoundExpr> {
        for (up, level) in self.levels.iter().rev().enumerate() {
            if let Some(value) = column_of(level.visible(), name, true)? {
                return Ok(lifted(value.clone(), up));
            }
        }
        if let Ok(found) = self.find_item(&[name.to_owned()]) {
            return Ok(self.whole_row(found));
        }
        if self.level().items.len() == 1
            && let Some(value) = self.system_column((0, 0), name)?
        {
            return Ok(value);
        }
        if let Some(value) = self.bare_address_column(name)? {
            return Ok(value);
        }
        self.alias(name).ok_or_else(|| self.no_column(name))
    }

    /// Released versions know the names of the select list within the expressions of the clauses after it.
    fn alias(&mut self, name: &str) -> Option<BoundExpr> {
        let level = self.level();
        let sees_names = matches!(
            level.clause,
            ClauseKind::GroupBy | ClauseKind::Having | ClauseKind::Qualify | ClauseKind::OrderBy
        );
        let position = level.query.names.iter().position(|known| known == name).filter(|_| sees_names)?;
        let target = &level.query.targets[position];
        let is_late = |part: &BoundExpr, _| matches!(part.node, ExprKind::Window(_) | ExprKind::Aggregate { .. });
        let is_rejected =
            (level.within.is_some() || level.clause == ClauseKind::GroupBy) && target.any(&mut { is_late });
        (!is_rejected).then(|| target.clone())
    }

    fn no_column(&self, name: &str) -> SqlError {
        if self.levels.last().is_some_and(|level| level.clause == ClauseKind::Default) {
            return SqlError::unsupported("cannot use column reference in DEFAULT expression");
        }
        let error = SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
        let mut all = self.levels.iter().rev().flat_map(|level| &level.items);
        match all.find_map(|item| item.name.as_ref().filter(|_| item.columns.iter().any(|(known, _)| known == name))) {
            Some(table) => error.with_hint(format!(
                "There is a column named \"{name}\" in table \"{table}\", but it cannot be referenced from this part \
                 of the query."
            )),
            None => self.with_similar_columns(error, None, name),
        }
    }

    /// Whether the level at hand shows a column of this name.
    pub(super) fn has_column(&mut self, name: &str) -> Result<bool> {
        Ok(column_of(self.level().visible(), name, true)?.is_some())
    }

    pub(super) fn item(&self, (up, index): ItemRef) -> &ScopeItem {
        &self.levels[self.levels.len() - 1 - up].items[index]
    }

    /// The item of `table`, `schema.table` or `database.schema.table`.
    pub(super) fn find_item(&self, names: &[String]) -> Result<ItemRef> {
        let (schema, name) = match names {
            [name] => (None, name),
            [schema, name] | [_, schema, name] => (Some(schema), name),
            _ => return Err(syntax(format!("improper qualified name (too many dotted names): {}", names.join(".")))),
        };
        let is_in = |item: &ScopeItem, schema: &String| {
            item.schema
                .as_ref()
                .is_some_and(|own| own == schema || schema == TEMPORARY && pending_ddl_of(own).is_some())
        };
        let is_it =
            |item: &ScopeItem| item.name.as_ref() == Some(name) && schema.is_none_or(|schema| is_in(item, schema));
        for (up, level) in self.levels.iter().rev().enumerate() {
            let mut found = level.items.iter().enumerate().skip(level.first_visible).filter(|(_, item)| is_it(item));
            match (found.next(), found.next()) {
                (Some((_, item)), None) if item.is_forbidden => return Err(forbidden(item)),
                (Some((index, _)), None) => return Ok((up, index)),
                (Some(_), Some(_)) => {
                    return Err(SqlError::new(AMBIGUOUS_ALIAS, format!("table reference \"{name}\" is ambiguous")));
                }
                (None, _) => {}
            }
        }
        Err(self.no_item(name))
    }

    fn no_item(&self, name: &str) -> SqlError {
        let invalid = format!("invalid reference to FROM-clause entry for table \"{name}\"");
        for relation in self.levels.iter().rev().flat_map(|level| &level.query.relations) {
            if relation.alias == name {
                return SqlError::new(UNDEFINED_TABLE, invalid).with_hint(format!(
                    "There is an entry for table \"{name}\", but it cannot be referenced from this part of the query."
                ));
            }
            if matches!(&relation.source, RelationSource::Table { table, .. } if table.name.name == name) {
                let hint = format!("Perhaps you meant to reference the table alias \"{}\".", relation.alias);
                return SqlError::new(UNDEFINED_TABLE, invalid).with_hint(hint);
            }
        }
        SqlError::new(UNDEFINED_TABLE, format!("missing FROM-clause entry for table \"{name}\""))
    }

    /// The columns of `t.*`.
    pub(super) fn columns_of(&self, found: ItemRef) -> Vec<(String, BoundExpr)> {
        self.item(found).columns.iter().map(|(name, value)| (name.clone(), lifted(value.clone(), found.0))).collect()
    }

    pub(super) fn whole_row(&mut self, found: ItemRef) -> BoundExpr {
        let (mut columns, item) = (self.columns_of(found), self.item(found));
        if item.is_scalar && columns.len() == 1 {
            return columns.remove(0).1;
        }
        let (mut name, mut marker) = (None, None);
        if let Some(relation) = item.relation {
            let at = self.levels.len() - 1 - found.0;
            let bound_relation = &mut self.levels[at].query.relations[relation];
            bound_relation.has_marker = true;
            let column = ColumnRef { up: found.0, relation, position: bound_relation.columns.len() };
            marker = Some(Box::new(BoundExpr::new(ExprKind::Column(column), ExprType::Bool)));
            name = match &bound_relation.source {
                RelationSource::Table { table, .. } => Some(table.name.clone()),
                RelationSource::View { name, .. } => Some(name.clone()),
                _ => None,
            };
        }
        let fields = columns.iter().map(|(name, value)| value.field(name)).collect();
        let node = ExprKind::Row { fields: columns.into_iter().map(|(_, value)| value).collect(), marker };
        BoundExpr::new(node, ExprType::Record(Arc::new(BoundRecord { name, fields, composite: None })))
    }
}

/// The column of this name among items. A bare name finds only the columns that are shown.
pub(super) fn column_of<'a>(items: &'a [ScopeItem], name: &str, is_bare: bool) -> Result<Option<&'a BoundExpr>> {
    let mut found = None;
    for item in items.iter().filter(|item| item.shows_columns || !is_bare) {
        for (_, value) in item.columns.iter().filter(|(known, _)| known == name) {
            if item.is_forbidden {
                return Err(forbidden(item));
            }
            if found.replace(value).is_some() {
                return Err(ambiguous_column(name));
            }
        }
    }
    Ok(found)
}

pub(super) fn ambiguous_column(name: &str) -> SqlError {
    SqlError::new(AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
}

fn forbidden(item: &ScopeItem) -> SqlError {
    let name = item.name.as_deref().unwrap_or("unnamed_join");
    SqlError::new(INVALID_COLUMN_REFERENCE, format!("invalid reference to FROM-clause entry for table \"{name}\""))
        .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference.")
}

/// An item's column as a level `up` below it sees it. The merged column of a join may have casts and a COALESCE.
fn lifted(mut value: BoundExpr, up: usize) -> BoundExpr {
    fn lift(value: &mut BoundExpr, up: usize) {
        match &mut value.node {
            ExprKind::Column(column) => column.up += up,
            ExprKind::Cast(inner, _) => lift(inner, up),
            ExprKind::Choice(_, sides) => sides.iter_mut().for_each(|side| lift(side, up)),
            _ => {}
        }
    }
    lift(&mut value, up);
    value
}
