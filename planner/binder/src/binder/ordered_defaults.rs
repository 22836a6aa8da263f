//! Defaults whose calls can observe those of a statement's own values, as `currval` observes `nextval`. They join the
//! statement's select list, which is evaluated row by row. All other defaults are evaluated when rows are built.

use meridian_proto::catalog::Table;

use super::Binder;
use super::targets::NewValue;
use crate::Result;
use crate::side_effects::StateAccess;
use crate::table_columns::visible_count;
use crate::tree::BoundExpr;

impl Binder<'_> {
    /// The defaults with side effects among the columns at `positions`; `None` unless the order of calls matters.
    pub(super) fn interfering_defaults<'e>(
        &mut self,
        table: &Table,
        positions: impl Iterator<Item = usize>,
        values: impl Iterator<Item = &'e BoundExpr>,
    ) -> Result<Option<Vec<NewValue>>> {
        let mut accesses = Vec::new();
        for access in values.flat_map(StateAccess::within) {
            // Two of a kind tell as much as all rows of a long VALUES list.
            if accesses.iter().filter(|known| **known == access).count() < 2 {
                accesses.push(access);
            }
        }
        if accesses.is_empty() {
            return Ok(None);
        }
        let mut defaults = Vec::new();
        for position in positions {
            let default = self.default_of(&table.schema.columns[position])?;
            let own = default.as_ref().map_or_default(StateAccess::within);
            defaults.extend((!own.is_empty()).then(|| NewValue::whole(position, default)));
            accesses.extend(own);
        }
        Ok(StateAccess::interfere(&accesses).then_some(defaults))
    }

    /// Lets the calls for one row run in the order of the table's columns, as in PostgreSQL.
    pub(super) fn order_calls(&mut self, table: &Table, row: &mut Vec<NewValue>, is_insert: bool) -> Result<()> {
        let takes_default = |position: &usize| {
            row.iter().find(|new| new.position == *position).map_or(is_insert, |new| new.value.is_none())
        };
        let values = row.iter().filter_map(|new| new.value.as_ref());
        if let Some(defaults) =
            self.interfering_defaults(table, (0..visible_count(table)).filter(takes_default), values)?
        {
            row.retain(|new| defaults.iter().all(|default| default.position != new.position));
            row.extend(defaults);
            row.sort_by_key(|new| new.position);
        }
        Ok(())
    }
}

pub(super) fn omitted(table: &Table, given: &[usize]) -> impl Iterator<Item = usize> {
    (0..visible_count(table)).filter(move |position| !given.contains(position))
}
