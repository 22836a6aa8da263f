//! The one rule of the plan cache: an entry is valid for a statement if everything that the entry was made from is
//! the same in that statement's own catalog, for that statement's role.

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::generic_scan::FoundTable;

/// The parts of the catalog that an entry was made from. The default is none.
#[derive(Default)]
pub(super) struct EntryDependencies(Vec<Dependency>);

enum Dependency {
    /// The table that a name means, the privilege to read it, and the policies that apply.
    Table(FoundTable),
    /// All definitions and privileges of a view. It stands for the lookups that no catalog has recorded one by one.
    /// New chunks change no definition.
    AllDefinitions(Arc<CatalogView>),
}

impl EntryDependencies {
    /// For an entry that was made by a catalog which offers only tables, and has recorded these.
    pub fn on_tables(tables: &[FoundTable]) -> Self {
        Self(tables.iter().cloned().map(Dependency::Table).collect())
    }

    /// For an entry that was made by the statement's whole catalog. The entry's key must name the role.
    pub fn on_all_definitions(catalog: &StatementCatalog) -> Self {
        Self(vec![Dependency::AllDefinitions(Arc::clone(&catalog.view))])
    }

    /// Whether the entry is valid for a statement.
    pub fn hold_in(&self, catalog: &StatementCatalog) -> bool {
        self.0.iter().all(|dependency| match dependency {
            Dependency::Table(found) => found.is_current(catalog),
            Dependency::AllDefinitions(view) => view.has_definitions_of(&catalog.view),
        })
    }

    /// Whether the entry is valid for no statement from this view of all databases on, and so only takes memory.
    pub fn are_obsolete_in(&self, newest: &CatalogView) -> bool {
        self.0.iter().any(|dependency| match dependency {
            Dependency::Table(found) => newest.table(found.table_id()).is_none(),
            Dependency::AllDefinitions(view) => !view.has_definitions_of(newest),
        })
    }
}
