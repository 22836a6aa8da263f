//! WITH and WITH RECURSIVE. A CTE is bound once, however often it is read.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::statements::writes::write_of;
use meridian_planner_syntax::trees::recursion_clauses;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, DUPLICATE_ALIAS, INVALID_COLUMN_REFERENCE, INVALID_RECURSION};
use sqlparser::ast::{self, CteAsMaterialized, SetExpr, SetOperator, SetQuantifier};

use super::Binder;
use super::errors::{place_of, syntax};
use super::scope::RecursiveCte;
use crate::Result;
use crate::casts::{CastContext, is_allowed};
use crate::output::ColumnUse;
use crate::registry::Volatility;
use crate::tree::{BoundCte, BoundQuery, RecursiveTerm, RelationSource};
use crate::types::BoundField;

impl Binder<'_> {
    pub(super) fn with(&mut self, with: &ast::With) -> Result<()> {
        self.ctes(with, self.statement.as_ref().is_some_and(|statement| statement.shares_all_ctes))
    }

    /// With `are_shared`, several plans may read the CTEs, so the uncorrelated ones become parts of the statement.
    pub(super) fn ctes(&mut self, with: &ast::With, are_shared: bool) -> Result<()> {
        let ast::With { recursive, cte_tables, with_token: _ } = with;
        let mut names = HashSet::new();
        if let Some(again) = cte_tables.iter().find(|cte| !names.insert(name_of(cte))) {
            let message = format!("WITH query name \"{}\" specified more than once", name_of(again));
            return Err(SqlError::new(DUPLICATE_ALIAS, message).at(place_of(again.alias.name.span)));
        }
        let mut unbound: Vec<&ast::Cte> = cte_tables.iter().collect();
        // A stored view lists its CTEs in the order in which they were bound.
        let sees_later = *recursive && !self.may_be_legacy();
        while !unbound.is_empty() {
            let written = unbound.remove(if sees_later { first_independent(&unbound) } else { 0 });
            if sees_later {
                self.level().later_ctes = unbound.iter().map(|cte| name_of(cte)).collect();
            }
            self.level().recursion = recursive.then(|| RecursiveCte { name: name_of(written), columns: None, uses: 0 });
            let is_source = self.statement.as_mut().is_some_and(|state| std::mem::take(&mut state.binds_insert_source));
            let bound = self.cte(written, are_shared);
            self.statement.iter_mut().for_each(|state| state.binds_insert_source = is_source);
            self.level().recursion = None;
            bound?;
        }
        Ok(())
    }

    fn cte(&mut self, written: &ast::Cte, is_shared: bool) -> Result<()> {
        let ast::Cte { query, materialized, alias: _, from: clauses, closing_paren_token: _ } = written;
        let name = name_of(written);
        let whole = without_parentheses(query);
        let may_write = is_shared && self.levels.len() == 1 && clauses.is_none();
        if may_write && let Some(write) = write_of(whole) {
            let operation = self.write(write, whole.with.as_ref(), ColumnUse::Internal)?;
            let columns =
                operation.result().map(|(rows, _)| columns_of(self, written, &rows.query, false)).transpose()?;
            let index = self.add_part(operation, true);
            self.level().parts.push((name, index, columns));
            return Ok(());
        }
        let (query, step) = self.terms(written)?;
        if clauses.is_some() && step.is_none() {
            return Err(syntax("WITH query is not recursive").at(place_of(written.alias.name.span)));
        }

        let columns = columns_of(self, written, &query, step.is_some())?;
        let is_materialized = materialized.map(|word| word == CteAsMaterialized::Materialized);
        let cte = BoundCte { name, columns, query: Arc::new(query), step, is_materialized, uses: 0 };
        if !is_shared || !self.share_cte(&cte) {
            self.level().query.ctes.push(cte);
        }
        Ok(())
    }

    fn terms(&mut self, written: &ast::Cte) -> Result<(BoundQuery, Option<RecursiveTerm>)> {
        let whole = without_parentheses(&written.query);
        let SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } = whole.body.as_ref() else {
            return Ok((self.query(whole)?, None));
        };
        let name = identifier(&written.alias.name);
        if self.level().recursion.is_none() || !reads(right, &name) {
            return Ok((self.query(whole)?, None));
        }
        if !is_bare(whole) {
            return Err(SqlError::unsupported(
                "WITH, ORDER BY and LIMIT of a recursive query's UNION are not supported",
            ));
        }
        if !matches!(set_quantifier, SetQuantifier::None | SetQuantifier::All | SetQuantifier::Distinct) {
            return Err(SqlError::unsupported("BY NAME in a recursive query's UNION is not supported"));
        }

        let clauses = recursion_clauses(written)?;
        let mut first = if clauses.is_empty() {
            self.open_body(left)?
        } else {
            self.traced_first_term(left, &clauses, |binder, term| columns_of(binder, written, term, true))?
        };
        self.resolve_unknown_columns(&mut first, &|_| None)?;
        let columns = columns_of(self, written, &first, true)?;

        // The recursive term does not see the columns that SEARCH and CYCLE add.
        let own = columns[..columns.len() - clauses.added_names().len()].to_vec();
        self.level().recursion = Some(RecursiveCte { name: name.clone(), columns: Some(own), uses: 0 });
        let mut step =
            if clauses.is_empty() { self.open_body(right)? } else { self.traced_step(right, &clauses, &columns)? };
        if step.names.len() != columns.len() {
            return Err(syntax("each UNION query must have the same number of columns"));
        }
        self.resolve_unknown_columns(&mut step, &|position| {
            columns.get(position).map(|column| column.value_type.clone())
        })?;
        for (number, (column, value)) in (1..).zip(columns.iter().zip(&step.targets)) {
            if !is_allowed(&value.value_type, &column.value_type, CastContext::Assignment) {
                let message = format!(
                    "recursive query \"{name}\" column {number} has type {} in non-recursive term but type {} overall",
                    column.value_type, value.value_type
                );
                let hint = "Cast the output of the non-recursive term to the correct type.";
                return Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint).at(value.place));
            }
        }
        if self.level().recursion.as_ref().is_some_and(|recursion| recursion.uses == 0) {
            // The name meant another relation.
            return Ok((self.query(whole)?, None));
        }
        Ok((first, Some(RecursiveTerm { query: Arc::new(step), is_all: *set_quantifier == SetQuantifier::All })))
    }

    /// The columns and the source of the innermost CTE with this name.
    pub(super) fn find_cte(&mut self, name: &str) -> Result<Option<(Vec<BoundField>, RelationSource)>> {
        let mut found = None;
        let mut is_in_recursion = false;
        for (up, level) in self.levels.iter_mut().rev().enumerate() {
            let index = level.query.ctes.len();
            if let Some(recursion) = level.recursion.as_mut().filter(|recursion| recursion.name == name) {
                recursion.uses += 1;
                let fault = match (&recursion.columns, recursion.uses) {
                    (Some(columns), 1) => return Ok(Some((columns.clone(), RelationSource::WorkTable { up, index }))),
                    (Some(_), _) => "must not appear more than once",
                    (None, _) => "must not appear within its non-recursive term",
                };
                return Err(SqlError::new(
                    INVALID_RECURSION,
                    format!("recursive reference to query \"{name}\" {fault}"),
                ));
            }
            if level.later_ctes.iter().any(|later| later == name) {
                return Err(SqlError::unsupported("CTEs that read one another are not supported"));
            }
            if let Some((_, index, columns)) = level.parts.iter().find(|(known, ..)| known == name).cloned() {
                let no_rows =
                    || SqlError::unsupported(format!("WITH query \"{name}\" does not have a RETURNING clause"));
                return Ok(Some((columns.ok_or_else(no_rows)?, self.read_part(index))));
            }
            is_in_recursion |= level.recursion.as_ref().is_some_and(|recursion| recursion.columns.is_some());
            if let Some((index, cte)) = level.query.ctes.iter_mut().enumerate().find(|(_, cte)| cte.name == name) {
                // A plan may repeat the subquery of an expression.
                let is_repeated = self.nesting.subqueries > 0 && cte.query.volatility >= Volatility::Volatile;
                cte.uses += 1 + usize::from(is_in_recursion || is_repeated);
                found = Some((
                    cte.columns.clone(),
                    RelationSource::Cte { up, index },
                    cte.query.volatility,
                    cte.may_vary(),
                ));
                break;
            }
        }
        Ok(found.map(|(columns, source, volatility, may_vary)| {
            let query = &mut self.level().query;
            query.volatility = query.volatility.max(volatility);
            query.may_vary |= may_vary;
            (columns, source)
        }))
    }
}

pub(super) fn is_bare(query: &ast::Query) -> bool {
    query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty()
}

fn without_parentheses(mut query: &ast::Query) -> &ast::Query {
    while let (SetExpr::Query(inner), true) = (query.body.as_ref(), is_bare(query)) {
        query = inner;
    }
    query
}

fn name_of(cte: &ast::Cte) -> String {
    identifier(&cte.alias.name)
}

/// The first CTE that names none of the others, or else the first.
fn first_independent(ctes: &[&ast::Cte]) -> usize {
    let needs = |cte: &ast::Cte, other: &ast::Cte| !std::ptr::eq(cte, other) && reads(&cte.query, &name_of(other));
    ctes.iter().position(|cte| !ctes.iter().any(|other| needs(cte, other))).unwrap_or(0)
}

fn reads(term: &impl ast::Visit, name: &str) -> bool {
    let search = meridian_planner_syntax::walk::visit_relations(term, |relation| match relation.0.as_slice() {
        [only] if only.as_ident().is_some_and(|only| identifier(only) == name) => std::ops::ControlFlow::Break(()),
        _ => std::ops::ControlFlow::Continue(()),
    });
    search.is_break()
}

/// Later steps of a recursion may give longer values than the first.
fn columns_of(
    binder: &Binder<'_>,
    written: &ast::Cte,
    query: &BoundQuery,
    is_recursive: bool,
) -> Result<Vec<BoundField>> {
    let (mut columns, names) = (query.columns(), &written.alias.columns);
    if names.len() > columns.len() {
        let (name, available, specified) = (identifier(&written.alias.name), columns.len(), names.len());
        let message =
            format!("WITH query \"{name}\" has {available} columns available but {specified} columns specified");
        return Err(SqlError::new(INVALID_COLUMN_REFERENCE, message).at(place_of(written.alias.name.span)));
    }
    binder.check_alias_types(Some(&written.alias), &columns)?;
    columns.iter_mut().zip(names).for_each(|(column, name)| column.name = identifier(&name.name));
    let is_padded = |column: &BoundField| column.value_type == crate::types::ExprType::Char;
    columns.iter_mut().filter(|column| is_recursive && !is_padded(column)).for_each(|column| column.typmod = None);
    Ok(columns)
}
