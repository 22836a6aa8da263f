//! Finds an equal item in a growing list of a query, such as its aggregates, without a comparison with all others.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use datafusion::common::ScalarValue;

use crate::tree::{Aggregate, Expr, Node, Window};

/// Most items of a list that is searched from its start. A hash costs as much as several comparisons.
const SEARCHED_ITEMS_MAX: usize = 32;

/// The positions of a list's items, by a hash of their columns and constants.
#[derive(Default)]
pub(super) struct ListIndex {
    positions: HashMap<u64, Vec<usize>>,
    indexed_count: usize,
}

pub(super) trait Listed: PartialEq {
    fn roots(&self) -> impl Iterator<Item = &Expr>;
}

impl ListIndex {
    /// The position of the first item of `list` that equals `item`. Without one, `item` is appended.
    pub(super) fn find_or_push<T: Listed>(&mut self, list: &mut Vec<T>, item: T) -> usize {
        self.find(list, &item).unwrap_or_else(|| {
            list.push(item);
            list.len() - 1
        })
    }

    fn find<T: Listed>(&mut self, list: &[T], item: &T) -> Option<usize> {
        if list.len() < self.indexed_count {
            *self = Self::default();
        }
        if list.len() <= SEARCHED_ITEMS_MAX {
            return list.iter().position(|known| known == item);
        }
        for (position, known) in list.iter().enumerate().skip(self.indexed_count) {
            self.positions.entry(hash_of(known)).or_default().push(position);
        }
        self.indexed_count = list.len();
        self.positions.get(&hash_of(item))?.iter().copied().find(|position| list[*position] == *item)
    }
}

impl Listed for Expr {
    fn roots(&self) -> impl Iterator<Item = &Expr> {
        std::iter::once(self)
    }
}

impl Listed for Aggregate {
    fn roots(&self) -> impl Iterator<Item = &Expr> {
        self.expressions()
    }
}

impl Listed for Window {
    fn roots(&self) -> impl Iterator<Item = &Expr> {
        self.expressions()
    }
}

fn hash_of(item: &impl Listed) -> u64 {
    let mut hasher = DefaultHasher::new();
    for part in item.roots().flat_map(Expr::own_parts) {
        match &part.node {
            Node::Column(column) => column.hash(&mut hasher),
            // A literal keeps its hash when a sort makes a text of it.
            Node::Literal(text) | Node::Constant(ScalarValue::Utf8(text)) => text.hash(&mut hasher),
            Node::Constant(value) => value.hash(&mut hasher),
            Node::Parameter(index) | Node::Aggregate { index, .. } | Node::Window(index) | Node::Set(index) => {
                index.hash(&mut hasher);
            }
            _ => {}
        }
    }
    hasher.finish()
}
