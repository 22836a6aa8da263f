//! The system columns `xmin`, `xmax`, `cmin` and `cmax` of the tables in `pg_catalog`, and `xmax` in the RETURNING of
//! an INSERT. `row_addresses.rs` has `ctid` and `tableoid`.

use super::Binder;
use super::clause::ClauseKind;
use super::names::ItemRef;
use crate::Result;
use crate::output::TARGET;
use crate::tree::{BoundExpr, ColumnRef, ExprKind, RelationSource};
use crate::types::ExprType;

/// The input of an INSERT's RETURNING that tells whether ON CONFLICT has updated the row. Its relation follows the
/// target and `excluded`.
pub(super) const IS_UPDATED: ColumnRef = ColumnRef { up: 0, relation: TARGET + 2, position: 0 };

impl Binder<'_> {
    /// `None` for other columns and other relations.
    pub(super) fn system_column(&mut self, found: ItemRef, name: &str) -> Result<Option<BoundExpr>> {
        if name == "xmax" && self.is_returned_by_insert(found) {
            let is_updated = BoundExpr::new(ExprKind::Column(ColumnRef { up: found.0, ..IS_UPDATED }), ExprType::Bool);
            return self.built_in("_upsert_xmax", vec![is_updated]).map(Some);
        }
        self.catalog_column(found, name)
    }

    fn is_returned_by_insert(&self, found: ItemRef) -> bool {
        self.statement.as_ref().is_some_and(|state| state.binds_insert_returning && state.written_view.is_none())
            && self.levels[self.levels.len() - 1 - found.0].clause == ClauseKind::Returning
            && self.item(found).relation == Some(TARGET)
    }

    fn catalog_column(&mut self, found: ItemRef, name: &str) -> Result<Option<BoundExpr>> {
        let relations = &self.levels[self.levels.len() - 1 - found.0].query.relations;
        let source = self.item(found).relation.map(|index| &relations[index].source);
        let is_catalog = matches!(source, Some(RelationSource::Table { table, .. }) if table.name.schema.as_deref() == Some("pg_catalog"));
        if !is_catalog || !["xmin", "xmax", "cmin", "cmax"].contains(&name) {
            return Ok(None);
        }
        // A table's first column is an OID, which only an outer join makes NULL.
        let first = self.columns_of(found).into_iter().next().filter(|(_, first)| first.value_type.is_oid());
        first.map(|(_, first)| self.built_in(&format!("_catalog_{name}"), vec![first])).transpose()
    }
}
