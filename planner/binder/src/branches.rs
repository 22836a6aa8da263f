//! Splits the query of an INSERT at UNION ALL, VALUES and subqueries in FROM, so that their calls can wait for earlier
//! rows.

use std::collections::HashSet;
use std::sync::Arc;

use crate::casts::Context;
use crate::deeper;
use crate::output::{ColumnUse, OutputQuery, references};
use crate::registry::Volatility;
use crate::rewrite::rewrite_query;
use crate::tree::{Expr, Node, Query, SetKind, Source};

/// A query whose rows follow those of the branch before it.
pub struct Branch {
    pub source: OutputQuery,
    /// The select lists that each row passes, the innermost first. Their conditions may drop it.
    pub readers: Vec<OutputQuery>,
}

impl OutputQuery {
    /// The query itself, unless its only relation has side effects and hands each row straight to the select list.
    #[must_use]
    pub fn branches(&self) -> Vec<Branch> {
        let Some(inputs) = streamed_inputs(&self.query).filter(|_| self.inputs.is_none()) else {
            return vec![Branch { source: self.clone(), readers: Vec::new() }];
        };
        let mut all = Vec::new();
        for mut input in inputs {
            let reader = self.reader_for(&input);
            drop_unread_values(&mut input, &reader.query);
            for mut branch in deeper(|| Self::new(input, ColumnUse::Internal).branches()) {
                branch.readers.push(reader.clone());
                all.push(branch);
            }
        }
        all
    }

    /// The select list over the rows of one input, whose columns still have their own types.
    fn reader_for(&self, input: &Query) -> Self {
        let mut reader = self.values_at(&(0..self.uses.len()).collect::<Vec<_>>());
        let fields = input.columns();
        Arc::make_mut(&mut reader.query).condition.clone_from(&self.query.condition);
        rewrite_query(Arc::make_mut(&mut reader.query), 0, &mut |part, _| {
            if let Node::Column(column) = part.node
                && let Some(field) = fields.get(column.position)
                && (field.of != part.of || field.typmod != part.typmod)
            {
                part.node = Node::Cast(Box::new(Expr::column(0, column.position, field)), Context::Implicit);
            }
        });
        Self { inputs: Some(references(0, fields.len()).collect()), ..reader }
    }
}

fn streamed_inputs(query: &Query) -> Option<Vec<Query>> {
    let [relation] = query.relations.as_slice() else { return None };
    let of_values = relation.source.expressions().into_iter().map(Expr::volatility);
    let of_queries = relation.source.queries().into_iter().map(|input| input.volatility);
    let has_effects = of_values.chain(of_queries).any(|volatility| volatility == Volatility::Effects);
    if !has_effects || relation.columns.is_empty() || relation.has_marker || !is_select_list(query) {
        return None;
    }
    let select_row = |row: &Vec<Expr>| Query {
        names: relation.columns.iter().map(|column| column.name.clone()).collect(),
        targets: row.clone(),
        volatility: Volatility::Effects,
        may_vary: true,
        ..Query::default()
    };
    match &relation.source {
        Source::Set(set) if set.kind == SetKind::Union && set.is_all => Some(set.inputs.clone()),
        Source::Query(inner) => Some(vec![Query::clone(inner)]),
        Source::Values(rows) => Some(rows.iter().map(select_row).collect()),
        _ => None,
    }
}

/// A value that nobody reads must raise no error. Volatile calls run anyway.
fn drop_unread_values(input: &mut Query, reader: &Query) {
    if input.distinct.is_some() || input.groups.is_some() || !input.sets.is_empty() {
        return;
    }
    let parts = reader.expressions().into_iter().flat_map(Expr::own_parts);
    let read = parts.filter_map(|part| if let Node::Column(column) = part.node { Some(column.position) } else { None });
    let read: HashSet<usize> = read.chain(input.order.iter().map(|order| order.by)).collect();
    for (position, value) in input.targets.iter_mut().enumerate().take(input.names.len()) {
        if !read.contains(&position) && value.volatility() < Volatility::Volatile {
            value.node = Node::Literal(None);
        }
    }
}

fn is_select_list(query: &Query) -> bool {
    let mut parts = query.targets.iter().chain(&query.condition).flat_map(Expr::own_parts);
    query.ctes.is_empty()
        && query.groups.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.distinct.is_none()
        && query.order.is_empty()
        && [&query.qualify, &query.offset, &query.limit].iter().all(|clause| clause.is_none())
        && !parts.any(|part| matches!(part.node, Node::Subquery(..)))
}
