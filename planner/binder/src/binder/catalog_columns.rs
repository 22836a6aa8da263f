//! The system columns `xmin`, `xmax`, `cmin` and `cmax` of the tables in `pg_catalog`.

use super::Binder;
use super::names::ItemRef;
use crate::Result;
use crate::tree::{Expr, Source};

impl Binder<'_> {
    /// `None` for other columns and other relations.
    pub(super) fn catalog_column(&mut self, found: ItemRef, name: &str) -> Result<Option<Expr>> {
        let relations = &self.levels[self.levels.len() - 1 - found.0].query.relations;
        let source = self.item(found).relation.map(|index| &relations[index].source);
        let is_catalog =
            matches!(source, Some(Source::Table { table, .. }) if table.name.schema.as_deref() == Some("pg_catalog"));
        if !is_catalog || !["xmin", "xmax", "cmin", "cmax"].contains(&name) {
            return Ok(None);
        }
        // A table's first column is an OID, which only an outer join makes NULL.
        let first = self.columns_of(found).into_iter().next().filter(|(_, first)| first.of.is_oid());
        first.map(|(_, first)| self.built_in(&format!("_catalog_{name}"), vec![first])).transpose()
    }
}
