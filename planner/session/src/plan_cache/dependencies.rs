//! The one rule of the plan cache: an entry is valid for a statement if everything that the entry was made from is
//! the same in that statement's own catalog, for that statement's role.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_cluster::{CatalogView, DefinitionsVersion};
use meridian_planner_catalog::statement_catalog::{PolicySubject, StatementCatalog};
use meridian_planner_generic::lookups::CatalogLookups;
use meridian_proto::RoleId;
use parking_lot::RwLock;

/// Most readers for which an entry remembers that it is valid. Each further one makes it forget them all.
const READERS_MAX: usize = 1024;

/// The parts of the catalog that an entry was made from. The default is none.
#[derive(Default)]
pub(super) struct EntryDependencies {
    lookups: Option<Arc<CatalogLookups>>,
    /// All definitions and privileges. They stand for the lookups that no catalog has recorded one by one. New chunks
    /// change no definition.
    definitions: Option<DefinitionsVersion>,
    confirmed: RwLock<ConfirmedReaders>,
}

/// The readers who have repeated an entry's lookups, and need not do so again before the next DDL.
#[derive(Default)]
struct ConfirmedReaders {
    definitions: DefinitionsVersion,
    readers: HashSet<CatalogReader>,
}

/// The parts of a statement's catalog that are neither definitions nor in an entry's key.
#[derive(PartialEq, Eq, Hash)]
struct CatalogReader {
    role: RoleId,
    temporary_schema: Option<String>,
}

impl EntryDependencies {
    /// For an entry whose lookups in `catalog` were recorded.
    pub fn on_lookups(lookups: Arc<CatalogLookups>, catalog: &StatementCatalog) -> Self {
        let definitions = lookups.is_incomplete.then(|| DefinitionsVersion::of(&catalog.view));
        Self { lookups: Some(lookups), definitions, ..Self::default() }
    }

    /// For an entry that was made by the statement's whole catalog. The entry's key must name the role.
    pub fn on_all_definitions(catalog: &StatementCatalog) -> Self {
        Self { definitions: Some(DefinitionsVersion::of(&catalog.view)), ..Self::default() }
    }

    /// Whether the entry is valid for a statement.
    pub fn hold_in(&self, catalog: &StatementCatalog) -> bool {
        if self.definitions.as_ref().is_some_and(|definitions| !definitions.is_of(&catalog.view)) {
            return false;
        }
        let Some(lookups) = self.lookups.as_ref().filter(|lookups| !lookups.is_empty()) else { return true };

        let reader = CatalogReader::of(catalog);
        if reader.as_ref().is_some_and(|reader| self.is_confirmed(reader, &catalog.view)) {
            return true;
        }
        // Lookups that give other answers may touch tables that the statement does not use.
        if !lookups.hold_in(&catalog.untracked()) {
            return false;
        }
        if let Some(reader) = reader {
            self.confirm(reader, &catalog.view);
        }
        true
    }

    /// Whether the entry is valid for no statement from this view of all databases on, and so only takes memory.
    pub fn are_obsolete_in(&self, newest: &CatalogView) -> bool {
        let mut tables = self.lookups.iter().flat_map(|lookups| lookups.tables());
        self.definitions.as_ref().is_some_and(|definitions| !definitions.is_of(newest))
            || tables.any(|table| newest.table(table.id).is_none())
    }

    fn is_confirmed(&self, reader: &CatalogReader, view: &CatalogView) -> bool {
        let confirmed = self.confirmed.read();
        confirmed.definitions.is_of(view) && confirmed.readers.contains(reader)
    }

    fn confirm(&self, reader: CatalogReader, view: &CatalogView) {
        let mut confirmed = self.confirmed.write();
        if !confirmed.definitions.is_of(view) || confirmed.readers.len() >= READERS_MAX {
            *confirmed = ConfirmedReaders { definitions: DefinitionsVersion::of(view), readers: HashSet::new() };
        }
        confirmed.readers.insert(reader);
    }
}

impl CatalogReader {
    /// `None` if the catalog's answers depend on more, such as the watermarks of its transaction.
    fn of(catalog: &StatementCatalog) -> Option<Self> {
        let overlay = &catalog.overlay;
        let has_newest_watermarks = overlay.refreshed.is_empty()
            && overlay.first_view.as_ref().is_none_or(|first| first.has_definitions_of(&catalog.view));
        let is_outermost = !catalog.is_in_view
            && catalog.view_owner.is_none()
            && matches!(catalog.policy_subject, PolicySubject::Privileged);
        if !has_newest_watermarks || !is_outermost || !overlay.is_empty() {
            return None;
        }
        Some(Self { role: catalog.actor.role, temporary_schema: overlay.temporary.clone() })
    }
}
