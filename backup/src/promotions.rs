//! A promoted cluster remembers its source and the time of its promotion (R56). Backups and steps hold that record, so
//! a standby inherits the promotions of its source.

use std::fmt;

use meridian_cluster::CatalogView;
use meridian_proto::catalog::CatalogObject;
use meridian_proto::{ClusterId, TimeUs};

/// The setting with the [`Promotions`].
pub(crate) const PROMOTIONS: &str = "standby.promotions";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Promotion {
    pub cluster: ClusterId,
    pub source: ClusterId,
    pub time: TimeUs,
}

/// The promotions that have led to a catalog, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promotions(Vec<Promotion>);

impl Promotions {
    pub fn of_view(view: &CatalogView) -> Self {
        view.setting(PROMOTIONS).map_or_default(Self::parse)
    }

    pub fn of_catalog(catalog: &[CatalogObject]) -> Self {
        let found = catalog.iter().find_map(|object| match object {
            CatalogObject::Setting(setting) if setting.name == PROMOTIONS => Some(Self::parse(&setting.value)),
            _ => None,
        });
        found.unwrap_or_default()
    }

    pub fn push(&mut self, promotion: Promotion) {
        self.0.push(promotion);
    }

    pub fn find(&self, cluster: ClusterId) -> Option<Promotion> {
        self.0.iter().rfind(|promotion| promotion.cluster == cluster).copied()
    }

    /// Keeps only the promotions before this one, so that every walk from source to source ends.
    pub fn keep_before(&mut self, promotion: Promotion) {
        self.0.truncate(self.0.iter().position(|known| *known == promotion).unwrap_or(0));
    }

    fn parse(text: &str) -> Self {
        let promotion = |line: &str| {
            let [cluster, source, time] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let time = TimeUs(time.parse().ok()?);
            Some(Promotion { cluster: cluster.parse().ok()?, source: source.parse().ok()?, time })
        };
        Self(text.lines().filter_map(promotion).collect())
    }
}

impl fmt::Display for Promotions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|Promotion { cluster, source, time }| writeln!(f, "{cluster} {source} {}", time.0))
    }
}
