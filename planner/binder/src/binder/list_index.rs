//! Finds an equal item in a growing list of a query, such as its aggregates, without a comparison with all others.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use datafusion::common::ScalarValue;

use crate::tree::{BoundAggregate, BoundExpr, BoundWindow, ExprKind};

/// Most items of a list that is searched from its start. A hash costs as much as several comparisons.
const SEARCHED_ITEMS_MAX: usize = 32;

/// The positions of a list's items, by a hash of their columns and constants.
#[derive(Default)]
pub(super) struct ListIndex {
    positions: HashMap<u64, Vec<usize>>,
    indexed_count: usize,
}

pub(super) trait IndexableItem: PartialEq {
    fn roots(&self) -> impl Iterator<Item = &BoundExpr>;
}

impl ListIndex {
    /// The position of the first item of `list` that equals `item`. Without one, `item` is appended.
    pub(super) fn find_or_push<T: IndexableItem>(&mut self, list: &mut Vec<T>, item: T) -> usize {
        self.find(list, &item).unwrap_or_else(|| {
            list.push(item);
            list.len() - 1
        })
    }

    fn find<T: IndexableItem>(&mut self, list: &[T], item: &T) -> Option<usize> {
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

impl IndexableItem for BoundExpr {
    fn roots(&self) -> impl Iterator<Item = &BoundExpr> {
        std::iter::once(self)
    }
}

impl IndexableItem for BoundAggregate {
    fn roots(&self) -> impl Iterator<Item = &BoundExpr> {
        self.expressions()
    }
}

impl IndexableItem for BoundWindow {
    fn roots(&self) -> impl Iterator<Item = &BoundExpr> {
        self.expressions()
    }
}

fn hash_of(item: &impl IndexableItem) -> u64 {
    let mut hasher = DefaultHasher::new();
    for part in item.roots().flat_map(BoundExpr::own_parts) {
        match &part.node {
            ExprKind::Column(column) => column.hash(&mut hasher),
            // A literal keeps its hash when a sort makes a text of it.
            ExprKind::Literal(text) | ExprKind::Constant(ScalarValue::Utf8(text)) => text.hash(&mut hasher),
            ExprKind::Constant(value) => value.hash(&mut hasher),
            ExprKind::Parameter(index)
            | ExprKind::Aggregate { index, .. }
            | ExprKind::Window(index)
            | ExprKind::Set(index) => {
                index.hash(&mut hasher);
            }
            _ => {}
        }
    }
    hasher.finish()
}
