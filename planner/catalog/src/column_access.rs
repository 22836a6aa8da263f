//! Privileges on single columns. They count only where a role lacks the privilege on the whole table or view.

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::ColumnUses;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::object::ObjectKind;
use meridian_proto::role::{ObjectClass, Privileges};
use meridian_proto::{ColumnId, TableId};

use crate::actor::denied;
use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// The name of each column of a table or a view, and the id by which its grants know it. A view's columns are
    /// numbered from 1.
    pub fn grantable_columns(&self, relation: u32) -> Vec<(String, ColumnId)> {
        if let Some(table) = self.untracked().table(TableId(relation)) {
            let shown = table.schema.columns.iter().filter(|column| !column.is_hidden());
            return shown.map(|column| (column.name.clone(), column.id)).collect();
        }
        match self.object_by_oid(relation).map(|object| &object.kind) {
            Some(ObjectKind::View(view)) => view.columns.iter().cloned().zip((1..).map(ColumnId)).collect(),
            _ => Vec::new(),
        }
    }

    /// Checks for a privilege on a table, or else on the columns at these positions.
    pub fn check_columns(&self, table: &Table, wanted: Privileges, positions: &[usize]) -> Result<(), SqlError> {
        self.check_table(table, wanted).or_else(|error| {
            self.check_table(table, Privileges::NONE)?;
            if self.has_columns(table.id.0, wanted, positions.iter().copied()) { Ok(()) } else { Err(error) }
        })
    }

    /// Checks that a write has each privilege that the role lacks on a relation on the columns that it uses.
    pub(crate) fn check_column_uses(
        &self,
        relation: u32,
        wanted: Privileges,
        uses: &ColumnUses,
        error: SqlError,
    ) -> Result<(), SqlError> {
        let (held, _) = self.actor.privileges(&self.view.access(relation), ObjectClass::Relation);
        let mut missing = wanted.without(held);
        for (privilege, positions) in [
            (Privileges::SELECT, &uses.read),
            (Privileges::INSERT, &uses.inserted),
            (Privileges::UPDATE, &uses.updated),
        ] {
            if missing.has(privilege) && self.has_columns(relation, privilege, positions.iter().copied()) {
                missing = missing.without(privilege);
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(error) }
    }

    /// For each column of a relation, whether a query may read it; `None` if it may read none.
    pub(crate) fn find_readable_columns(&self, name: &QualifiedName) -> Option<Vec<bool>> {
        let (relation, namespace) = match self.resolve(name) {
            Some(table) => (table.id.0, table.namespace.clone()),
            None => self.object(name).map(|view| (view.oid, view.namespace.clone()))?,
        };
        // The hypertable of a continuous aggregate has the grants of its view, whose columns have other numbers.
        if namespace == INTERNAL || self.overlay.past.is_some() {
            return None;
        }

        let readable = self.for_relation_checks().columns_with(relation, Privileges::SELECT);
        let may_read = |catalog: &Self| {
            catalog.check_lookup(&namespace)?;
            let own = catalog.columns_with(relation, Privileges::SELECT);
            let has_all = own.iter().zip(&readable).all(|(is_own, is_read)| *is_own || !is_read);
            if has_all && readable.contains(&true) { Ok(()) } else { Err(denied("table", &name.name)) }
        };
        self.check_relation(may_read).is_ok().then_some(readable)
    }

    /// Whether the role has a privilege on a relation or on any of its columns.
    pub(crate) fn has_any_column(&self, relation: u32, wanted: Privileges) -> bool {
        self.columns_with(relation, wanted).contains(&true)
    }

    /// Without positions, any column is enough.
    fn has_columns(&self, relation: u32, wanted: Privileges, mut positions: impl Iterator<Item = usize>) -> bool {
        let allowed = self.columns_with(relation, wanted);
        allowed.contains(&true) && positions.all(|position| allowed.get(position) == Some(&true))
    }

    fn columns_with(&self, relation: u32, wanted: Privileges) -> Vec<bool> {
        let access = self.view.access(relation);
        let columns = self.grantable_columns(relation).into_iter();
        columns.map(|(_, column)| self.actor.column_privileges(&access, column).0.has(wanted)).collect()
    }
}
