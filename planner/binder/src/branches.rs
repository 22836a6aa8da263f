//! Splits the query of an INSERT at UNION ALL and at subqueries in FROM, so that their calls can wait for earlier rows.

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
    /// The select lists that each row passes, the innermost first.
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
        for input in inputs {
            let reader = self.reader_for(input);
            for mut branch in deeper(|| Self::new(input.clone(), ColumnUse::Internal).branches()) {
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

fn streamed_inputs(query: &Query) -> Option<Vec<&Query>> {
    let [relation] = query.relations.as_slice() else { return None };
    let inputs: Vec<&Query> = match &relation.source {
        Source::Set(set) if set.kind == SetKind::Union && set.is_all => set.inputs.iter().collect(),
        Source::Query(inner) => vec![inner],
        _ => return None,
    };
    let streams = inputs.iter().any(|input| input.volatility == Volatility::Effects)
        && !relation.columns.is_empty()
        && is_select_list(query);
    streams.then_some(inputs)
}

fn is_select_list(query: &Query) -> bool {
    query.ctes.is_empty()
        && query.groups.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.distinct.is_none()
        && query.order.is_empty()
        && [&query.condition, &query.qualify, &query.offset, &query.limit].iter().all(|clause| clause.is_none())
        && !query.targets.iter().flat_map(Expr::own_parts).any(|part| matches!(part.node, Node::Subquery(..)))
}
