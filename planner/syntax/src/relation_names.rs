//! The relations in the query of a view. The query is bound whenever the view is read, so it must follow their changes.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, TableAlias, TableFactor, VisitorMut};

use crate::name::{QualifiedName, ident, identifier, object_name};
use crate::printing::sql_text;
use crate::trees::parse_query_text;
use crate::walk::AstWalkMut;

type RelationVisit<'a> = &'a mut dyn FnMut(&QualifiedName, &mut TableFactor) -> Result<(), SqlError>;

/// Visits each item of FROM that names a table or a view rather than a CTE.
pub fn visit_named_relations(tree: &mut impl ast::VisitMut, each: RelationVisit<'_>) -> Result<(), SqlError> {
    tree.walk_mut(&mut RelationWalk { each, scopes: Vec::new() }).break_value().map_or(Ok(()), Err)
}

/// The relations that a stored query reads.
pub fn relations_in(text: &str) -> Result<Vec<QualifiedName>, SqlError> {
    let mut names = Vec::new();
    visit_named_relations(&mut Arc::unwrap_or_clone(parse_query_text(text)?), &mut |name, _| {
        names.push(name.clone());
        Ok(())
    })?;
    Ok(names)
}

/// A stored query after [`replace_relations`].
pub fn map_relations(
    text: &str,
    replace: &mut dyn FnMut(&QualifiedName) -> Option<String>,
) -> Result<String, SqlError> {
    let mut query = Arc::unwrap_or_clone(parse_query_text(text)?);
    replace_relations(&mut query, replace).map(|()| sql_text(&query))
}

/// A replacement is the path of another relation, or a subquery over one. It takes over the original's visible name,
/// ONLY and TABLESAMPLE.
pub fn replace_relations(
    query: &mut ast::Query,
    replace: &mut dyn FnMut(&QualifiedName) -> Option<String>,
) -> Result<(), SqlError> {
    visit_named_relations(query, &mut |name, factor| {
        let Some(replacement) = replace(name) else { return Ok(()) };
        let query = parse_query_text(&format!("SELECT 1 FROM {replacement}"))?;
        let Some(select) = query.body.as_select() else { return Ok(()) };
        let mut original = std::mem::replace(factor, select.from[0].relation.clone());
        let alias = alias_mut(&mut original).and_then(Option::take).unwrap_or_else(|| alias_of(&name.name, &[]));
        visit_named_relations(factor, &mut |name, table| {
            table.clone_from(&original);
            rename_relation(table, name);
            Ok(())
        })?;
        if let Some(place) = alias_mut(factor) {
            *place = Some(alias);
        }
        Ok(())
    })
}

pub(crate) fn rename_relation(factor: &mut TableFactor, to: &QualifiedName) {
    if let TableFactor::Table {
        name,
        alias: _,
        args: _,
        with_hints: _,
        version: _,
        with_ordinality: _,
        partitions: _,
        json_path: _,
        sample: _,
        index_directives: _,
        inheritance: _,
    } = factor
    {
        *name = to.to_tree();
    }
}

/// `SELECT * FROM (query) named (columns)`
pub fn with_column_names(query: &ast::Query, columns: &[String]) -> Result<ast::Query, SqlError> {
    let mut outer = Arc::unwrap_or_clone(parse_query_text("SELECT * FROM named")?);
    visit_named_relations(&mut outer, &mut |name, factor| {
        let alias = Some(alias_of(&name.name, columns));
        *factor = TableFactor::Derived { lateral: false, subquery: Box::new(query.clone()), alias, sample: None };
        Ok(())
    })?;
    Ok(outer)
}

pub(crate) fn alias_of(name: &str, columns: &[String]) -> TableAlias {
    let columns = columns.iter().map(|column| ast::TableAliasColumnDef { name: ident(column), data_type: None });
    TableAlias { explicit: false, name: ident(name), columns: columns.collect(), at: None }
}

pub(crate) fn alias_mut(factor: &mut TableFactor) -> Option<&mut Option<TableAlias>> {
    match factor {
        TableFactor::Table {
            alias,
            name: _,
            args: _,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        }
        | TableFactor::Derived { alias, lateral: _, subquery: _, sample: _ } => Some(alias),
        _ => None,
    }
}

struct RelationWalk<'a> {
    each: RelationVisit<'a>,
    /// The queries around the item at hand, the innermost last.
    scopes: Vec<CteScope>,
}

struct CteScope {
    names: Vec<String>,
    /// Number of the first names that are in scope.
    visible_count: usize,
}

impl VisitorMut for RelationWalk<'_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        let names: Vec<_> =
            query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| identifier(&cte.alias.name)).collect();
        self.scopes.push(CteScope {
            visible_count: if query.with.as_ref().is_some_and(|with| with.recursive) { names.len() } else { 0 },
            names,
        });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut ast::Query) -> ControlFlow<SqlError> {
        self.scopes.pop();
        // The first queries within another are its CTEs, and each comes into scope at its end.
        if let Some(outer) = self.scopes.last_mut() {
            outer.visible_count += 1;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let TableFactor::Table {
            name,
            args: None,
            alias: _,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        } = factor
        else {
            return ControlFlow::Continue(());
        };
        let name = object_name(name).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        let mut ctes = self.scopes.iter().flat_map(|scope| scope.names.iter().take(scope.visible_count));
        if name.schema.is_none() && ctes.any(|cte| *cte == name.name) {
            return ControlFlow::Continue(());
        }
        (self.each)(&name, factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}
