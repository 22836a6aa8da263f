//! SEARCH and CYCLE of a recursive CTE. Each term gets a query around it, which computes the added columns. The
//! recursive term also passes on those of the row that it has read, which is called the parent here.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::recursion_clauses::{CycleClause, RecursionClauses, SearchClause};
use meridian_proto::sqlstate::DUPLICATE_COLUMN;
use sqlparser::ast::{self, SetExpr};

use super::Binder;
use super::errors::syntax;
use crate::Result;
use crate::tree::{BoundCase, BoundExpr, BoundQuery, ExprKind, FromItem, RelationSource};
use crate::types::{BoundField, ExprType};

/// The values of the CTE's own columns in a row, with their names.
type NamedValues = [(String, BoundExpr)];

impl Binder<'_> {
    /// The term that is not recursive. `columns_of` gives the CTE's own columns for it.
    pub(super) fn traced_first_term(
        &mut self,
        term: &SetExpr,
        clauses: &RecursionClauses,
        columns_of: impl FnOnce(&Self, &BoundQuery) -> Result<Vec<BoundField>>,
    ) -> Result<BoundQuery> {
        self.in_level(|binder| {
            let mut inner = binder.seeing(usize::MAX, |binder| binder.open_body(term))?;
            binder.resolve_unknown_columns(&mut inner, &|_| None)?;
            let columns = columns_of(binder, &inner)?;
            let values = binder.read_term(inner)?;
            let own: Vec<_> = columns.into_iter().map(|column| column.name).zip(values).collect();

            let mut added = Vec::new();
            if let Some(search) = &clauses.search {
                added.push(binder.search_sequence(search, &own, None)?);
            }
            if let Some(cycle) = &clauses.cycle {
                let [_, otherwise] = binder.cycle_marks(cycle)?;
                let key = binder.row(keys_of(&cycle.keys, &own)?);
                added.extend([otherwise, array_of(key)]);
            }

            check_added_names(clauses, &own)?;
            binder.add_traced_targets(own, clauses, added);
            Ok(())
        })
    }

    /// The recursive term. `columns` are all of the CTE, with the added ones last.
    pub(super) fn traced_step(
        &mut self,
        term: &SetExpr,
        clauses: &RecursionClauses,
        columns: &[BoundField],
    ) -> Result<BoundQuery> {
        let (own_columns, added_columns) = columns.split_at(columns.len() - clauses.added_names().len());
        self.in_level(|binder| {
            let mut inner = binder.seeing(usize::MAX, |binder| binder.open_body(term))?;
            if inner.names.len() != own_columns.len() {
                return Err(syntax("each UNION query must have the same number of columns"));
            }
            let type_at = |position: usize| own_columns.get(position).map(|column| column.value_type.clone());
            binder.resolve_unknown_columns(&mut inner, &type_at)?;
            pass_on_parent(&mut inner, added_columns)?;

            let mut values = binder.read_term(inner)?;
            let parent = values.split_off(own_columns.len());
            let mut own = Vec::new();
            for (value, column) in values.into_iter().zip(own_columns) {
                own.push((column.name.clone(), binder.cast(value, column)?));
            }

            let mut added = Vec::new();
            if let Some(search) = &clauses.search {
                added.push(binder.search_sequence(search, &own, Some(parent[0].clone()))?);
            }
            if let (Some(cycle), [.., mark, path]) = (&clauses.cycle, parent.as_slice()) {
                added.extend(binder.follow_cycle(cycle, &own, mark, path)?);
            }
            binder.add_traced_targets(own, clauses, added);
            Ok(())
        })
    }

    /// Makes a term the only relation of the level, and returns its columns.
    fn read_term(&mut self, term: BoundQuery) -> Result<Vec<BoundExpr>> {
        let columns = term.columns();
        let relation =
            self.add_relation(String::new(), None, columns.clone(), RelationSource::Query(Arc::new(term)))?;
        self.level().query.from = Some(FromItem::Relation(relation));
        Ok(columns.iter().enumerate().map(|(position, column)| BoundExpr::column(relation, position, column)).collect())
    }

    fn add_traced_targets(&mut self, own: Vec<(String, BoundExpr)>, clauses: &RecursionClauses, added: Vec<BoundExpr>) {
        let added = clauses.added_names().into_iter().cloned().zip(added);
        for (name, value) in own.into_iter().chain(added) {
            self.add_target(name, value);
        }
    }

    /// Depth first, a row sorts by the keys of its ancestors and its own. Breadth first, by its depth and its keys.
    fn search_sequence(
        &mut self,
        search: &SearchClause,
        own: &NamedValues,
        parent: Option<BoundExpr>,
    ) -> Result<BoundExpr> {
        let mut keys = keys_of(&search.keys, own)?;
        if search.is_depth_first {
            let last = array_of(self.row(keys));
            return match parent {
                Some(parent) => self.operate("||", parent, last),
                None => Ok(last),
            };
        }

        let depth = match parent {
            Some(parent) => {
                let above = self.field(parent, "f1")?;
                self.operate("+", above, bigint(1))?
            }
            None => bigint(0),
        };
        keys.insert(0, depth);
        Ok(self.row(keys))
    }

    /// Returns the mark and the path of a row, and keeps the level from following a parent that has closed a cycle.
    fn follow_cycle(
        &mut self,
        cycle: &CycleClause,
        own: &NamedValues,
        parent_mark: &BoundExpr,
        parent_path: &BoundExpr,
    ) -> Result<[BoundExpr; 2]> {
        let [found, otherwise] = self.cycle_marks(cycle)?;
        let is_open = self.operate("<>", parent_mark.clone(), found.clone())?;
        self.level().query.condition = Some(is_open);

        let key = self.row(keys_of(&cycle.keys, own)?);
        let is_repeated = self.quantified("=", key.clone(), parent_path.clone(), false)?;
        let mark_type = found.value_type.clone();
        let mark = BoundCase { operand: None, branches: vec![(is_repeated, found)], otherwise: Some(otherwise) };

        let path = self.operate("||", parent_path.clone(), array_of(key))?;
        Ok([BoundExpr::new(ExprKind::Case(Box::new(mark)), mark_type), path])
    }

    /// The marks of a row that closes a cycle, and of any other row.
    fn cycle_marks(&mut self, cycle: &CycleClause) -> Result<[BoundExpr; 2]> {
        let mut found = self.cycle_mark(&cycle.found)?;
        let mut otherwise = self.cycle_mark(&cycle.otherwise)?;
        self.unify(&mut [&mut found, &mut otherwise], "CYCLE")?;
        Ok([found, otherwise])
    }

    fn cycle_mark(&mut self, written: &ast::Expr) -> Result<BoundExpr> {
        let mark = self.expr(written)?;
        if mark.is_constant() || matches!(mark.node, ExprKind::Literal(_)) {
            return Ok(mark);
        }
        Err(syntax("the marks of a CYCLE clause must be constants"))
    }
}

/// Appends the added columns of the CTE's rows to a recursive term that was bound without them.
fn pass_on_parent(term: &mut BoundQuery, added: &[BoundField]) -> Result<()> {
    if term.relations.iter().any(|relation| matches!(relation.source, RelationSource::Set(_))) {
        return Err(syntax("with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT"));
    }
    let is_parent = |source: &RelationSource| matches!(source, RelationSource::WorkTable { .. });
    let Some(index) = term.relations.iter().position(|relation| is_parent(&relation.source)) else {
        let message = "with a SEARCH or CYCLE clause, the recursive reference must be at the top level of its SELECT";
        return Err(SqlError::unsupported(message));
    };
    // The marker of a whole row and the keys of a sort have their places after the columns.
    if term.relations[index].has_marker || term.groups.is_some() || term.targets.len() > term.names.len() {
        let message = "with a SEARCH or CYCLE clause, a recursive term cannot group, sort or use the CTE's whole row";
        return Err(SqlError::unsupported(message));
    }

    for column in added {
        let parent = &mut term.relations[index];
        term.targets.push(BoundExpr::column(index, parent.columns.len(), column));
        term.names.push(column.name.clone());
        parent.columns.push(column.clone());
    }
    Ok(())
}

fn keys_of(names: &[String], own: &NamedValues) -> Result<Vec<BoundExpr>> {
    let mut keys = Vec::new();
    for (place, name) in names.iter().enumerate() {
        let Some((_, value)) = own.iter().find(|(known, _)| known == name) else {
            return Err(syntax(format!("column \"{name}\" of SEARCH or CYCLE is not in the WITH query column list")));
        };
        if names[..place].contains(name) {
            return Err(SqlError::new(DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once")));
        }
        keys.push(value.clone());
    }
    Ok(keys)
}

fn check_added_names(clauses: &RecursionClauses, own: &NamedValues) -> Result<()> {
    let mut taken: Vec<&String> = own.iter().map(|(name, _)| name).collect();
    for name in clauses.added_names() {
        if taken.contains(&name) {
            return Err(syntax(format!("column name \"{name}\" of SEARCH or CYCLE is already used in the WITH query")));
        }
        taken.push(name);
    }
    Ok(())
}

fn array_of(element: BoundExpr) -> BoundExpr {
    let array_type = element.value_type.clone().array();
    BoundExpr::new(ExprKind::Array(vec![element]), array_type)
}

fn bigint(value: i64) -> BoundExpr {
    BoundExpr::new(ExprKind::Constant(ScalarValue::Int64(Some(value))), ExprType::Int8)
}
