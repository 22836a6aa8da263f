//! The changes of the last catalog versions. A view that is only a little behind gets just these.

use std::collections::{BTreeSet, VecDeque};

use meridian_proto::CatalogVersion;
use meridian_proto::catalog::{CatalogDelta, CatalogObjectKey};

use super::Catalog;

/// Most changed keys that are kept for a small catalog. 100,000 x about 40 bytes = 4 MB.
const KEYS_MAX: usize = 100_000;

/// The history, in memory only. A member that has just started has none, and sends whole catalogs at first.
#[derive(Clone, Debug, Default)]
pub struct CatalogHistory {
    /// Version after which all changes are known.
    known_after: CatalogVersion,
    steps: VecDeque<(CatalogVersion, Vec<CatalogObjectKey>)>,
    key_count: usize,
}

impl CatalogHistory {
    /// An empty history that begins at `version`.
    #[must_use]
    pub fn starting_at(version: CatalogVersion) -> Self {
        Self { known_after: version, ..Self::default() }
    }

    /// Takes the catalog's last changes. A failure of many nodes changes most chunks at once, and must not make every
    /// node ask for the whole catalog. So at least as many keys are kept as there are chunks.
    pub fn record(&mut self, keys: Vec<CatalogObjectKey>, catalog: &Catalog) {
        let version = catalog.version();
        self.key_count += keys.len();
        self.steps.push_back((version, keys));
        while self.key_count > KEYS_MAX.max(catalog.chunk_count())
            && let Some((version, keys)) = self.steps.pop_front()
        {
            self.key_count -= keys.len();
            self.known_after = version;
        }
    }

    /// Whether all changes after a version are known.
    #[must_use]
    pub fn reaches(&self, after: CatalogVersion) -> bool {
        after > CatalogVersion(0) && after >= self.known_after
    }

    /// The changes from version `after` to the newest. If the history does not reach back that far, the whole catalog.
    #[must_use]
    pub fn delta(&self, catalog: &Catalog, after: CatalogVersion) -> CatalogDelta {
        if !self.reaches(after) || after > catalog.version() {
            return catalog.whole();
        }
        let first = self.steps.partition_point(|(version, _)| *version <= after);
        let keys: BTreeSet<&CatalogObjectKey> = self.steps.range(first..).flat_map(|(_, keys)| keys).collect();
        let mut delta = CatalogDelta { from: after, to: catalog.version(), changed: Vec::new(), removed: Vec::new() };
        for key in keys {
            match catalog.catalog_object(key) {
                Some(catalog_object) => delta.changed.push(catalog_object),
                None => delta.removed.push(key.clone()),
            }
        }
        delta
    }
}
