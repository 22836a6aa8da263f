//! The columns of tables and views that a query reads, and those that it shows unchanged. A view is not looked into.

use meridian_planner_syntax::name::QualifiedName;

use crate::deeper;
use crate::tree::{BoundExpr, BoundQuery, ColumnRef, ExprKind, RelationSource};

/// A column of a table or a view.
#[derive(Clone, Copy, Debug)]
pub struct SourceColumn<'a> {
    pub relation: &'a QualifiedName,
    pub name: &'a str,
}

/// For each column of a query's result, the column that it shows; `None` if it is computed.
#[must_use]
pub fn shown_columns(query: &BoundQuery) -> Vec<Option<SourceColumn<'_>>> {
    let targets = query.targets.iter().take(query.names.len());
    targets.map(|target| origin_of(target, &[query])).collect()
}

/// The columns that occur anywhere in a query, some of them several times.
#[must_use]
pub fn read_columns(query: &BoundQuery) -> Vec<SourceColumn<'_>> {
    let mut found = Vec::new();
    collect_read(query, &mut Vec::new(), &mut found);
    found
}

/// `levels` are the queries around the expression, with the innermost last.
fn origin_of<'a>(value: &BoundExpr, levels: &[&'a BoundQuery]) -> Option<SourceColumn<'a>> {
    let ExprKind::Column(column) = &value.node else { return None };
    let levels = outer_levels(levels, column.up)?;

    let (around, inner) = match &levels.last()?.relations.get(column.relation)?.source {
        RelationSource::Query(inner) => (levels, inner.as_ref()),
        RelationSource::Cte { up, index } => {
            let around = outer_levels(levels, *up)?;
            let cte = around.last()?.ctes.get(*index).filter(|cte| cte.step.is_none())?;
            (around, cte.query.as_ref())
        }
        _ => return stored_column(levels.last()?, column),
    };
    deeper(|| origin_of(inner.targets.get(column.position)?, &[around, &[inner]].concat()))
}

fn collect_read<'a>(query: &'a BoundQuery, levels: &mut Vec<&'a BoundQuery>, found: &mut Vec<SourceColumn<'a>>) {
    levels.push(query);
    for part in query.expressions().into_iter().flat_map(BoundExpr::own_parts) {
        match &part.node {
            ExprKind::Column(column) => {
                let level = outer_levels(levels, column.up).and_then(<[_]>::last).copied();
                found.extend(level.and_then(|level| stored_column(level, column)));
            }
            ExprKind::Subquery(_, inner) => deeper(|| collect_read(inner, levels, found)),
            _ => {}
        }
    }

    for inner in query.inner() {
        deeper(|| collect_read(inner, levels, found));
    }
    levels.pop();
}

/// The levels without the `up` innermost ones.
fn outer_levels<'l, 'a>(levels: &'l [&'a BoundQuery], up: usize) -> Option<&'l [&'a BoundQuery]> {
    levels.get(..levels.len().checked_sub(up)?)
}

/// `None` unless the column belongs to a table or a view of this level.
fn stored_column<'a>(level: &'a BoundQuery, column: &ColumnRef) -> Option<SourceColumn<'a>> {
    match &level.relations.get(column.relation)?.source {
        RelationSource::Table { table, .. } => {
            Some(SourceColumn { relation: &table.name, name: &table.columns.get(column.position)?.name })
        }
        RelationSource::View { name, names, .. } => {
            Some(SourceColumn { relation: name, name: names.get(column.position)? })
        }
        _ => None,
    }
}
