//! The source of a MERGE whose rows are stored. A join has several relations, whose names must outlast the storing.

use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::statements::merge::STORED_SOURCE;
use sqlparser::ast;

use super::Binder;
use super::scope::Item;
use crate::Result;
use crate::tree::{Expr, From, Node};
use crate::types::Type;

impl Binder<'_> {
    /// Shows the columns of all items of the source as one list, also those that USING hides.
    pub(super) fn flat_source(&mut self, source: &ast::TableWithJoins) -> Result<From> {
        let (from, mut items) = self.source_items(source)?;
        let columns = values_of(&mut items).map(|(name, value)| (name.to_owned(), value.clone())).collect();
        self.level().items.push(Item::new(None, columns));
        Ok(from)
    }

    /// Shows the stored columns of [`Self::flat_source`] under the names that they have in the source.
    pub(super) fn stored_source(&mut self, source: &ast::TableWithJoins) -> Result<From> {
        let mut items = Vec::new();
        self.in_level(|binder| binder.source_items(source).map(|(_, found)| items = found))?;
        let name = Name { schema: None, name: STORED_SOURCE.to_owned() };
        let (columns, rows) = self.named_relation(&name, false, None)?;
        let relation = self.add_relation("source".to_owned(), None, columns, rows)?;
        let mut stored = self.level().items.pop().into_iter().flat_map(|item| item.columns);
        for (_, value) in values_of(&mut items) {
            let (_, column) = stored.next().ok_or_else(|| name.not_found())?;
            // A bare NULL still takes the type of its context.
            if !matches!(value.node, Node::Literal(_)) {
                *value = column;
            }
        }
        self.level().items.extend(items.into_iter().map(|item| Item { relation: None, ..item }));
        Ok(From::Relation(relation))
    }

    /// Binds the source, and takes its items out of the scope.
    fn source_items(&mut self, source: &ast::TableWithJoins) -> Result<(From, Vec<Item>)> {
        let first = self.level().items.len();
        let from = self.joined(source)?;
        for index in first..self.level().items.len() {
            let row = self.whole_row((0, index));
            if let (Node::Row { marker: Some(marker), .. }, Type::Record(record)) = (&row.node, &row.of) {
                self.level().items[index].stored_row = Some((record.name.clone(), Expr::clone(marker)));
            }
        }
        Ok((from, self.level().items.split_off(first)))
    }
}

/// The values that are stored, in their order: the columns of each item, then its marker.
fn values_of(items: &mut [Item]) -> impl Iterator<Item = (&str, &mut Expr)> {
    items.iter_mut().flat_map(|item| {
        let columns = item.columns.iter_mut().map(|(name, value)| (name.as_str(), value));
        columns.chain(item.stored_row.iter_mut().map(|(_, marker)| ("row", marker)))
    })
}
