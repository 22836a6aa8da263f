//! The columns that functions in FROM take from a row type. Their aliases go by position, so a list of aliases must
//! follow when the type gains or loses a column.

use super::{ColumnChange, ColumnNaming};
use crate::tree::{BoundQuery, RelationSource};
use crate::types::{BoundRecord, ExprType};

/// Whether the change gives another meaning to a position among the columns of a function in FROM.
#[must_use]
pub fn moves_columns(query: &BoundQuery, naming: ColumnNaming<'_>) -> bool {
    let mut is_found = false;
    query.visit(&mut |level| {
        for relation in &level.relations {
            let positions = changed_positions(&relation.source, naming);
            is_found |= positions.iter().any(|position| *position < relation.columns.len());
        }
    });
    is_found
}

/// The positions at which the functions gain or lose columns, in ascending order. A source that was bound after the
/// change has none.
pub(super) fn changed_positions(source: &RelationSource, naming: ColumnNaming<'_>) -> Vec<usize> {
    let mut positions = Vec::new();
    for (start, record) in rows_of(source) {
        if record.name.as_ref() != Some(naming.relation) {
            continue;
        }
        let position_of = |name: &str| record.fields.iter().position(|field| field.name == name);
        match naming.change {
            ColumnChange::Add([first, ..]) if position_of(first).is_none() => {
                positions.push(start + record.fields.len());
            }
            ColumnChange::Drop(dropped) => positions.extend(position_of(dropped).map(|position| start + position)),
            _ => {}
        }
    }
    positions
}

/// The row that a column of functions belongs to, and the column's position in that row.
pub(super) fn field_at(source: &RelationSource, position: usize) -> Option<(&BoundRecord, usize)> {
    let (start, record) = rows_of(source).into_iter().rfind(|(start, _)| *start <= position)?;
    let within = position - start;
    if within < record.fields.len() { Some((record, within)) } else { None }
}

/// The rows that the functions return, each after the position of its first column.
fn rows_of(source: &RelationSource) -> Vec<(usize, &BoundRecord)> {
    let RelationSource::Functions { calls, .. } = source else { return Vec::new() };
    let mut rows = Vec::new();
    let mut start = 0;
    for call in calls {
        if let ExprType::Record(record) = &call.value_type {
            rows.push((start, record.as_ref()));
            start += record.fields.len();
        } else {
            start += 1;
        }
    }
    rows
}
