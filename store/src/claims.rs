//! Claims of backup numbers, under `cluster/claims/number-origin` (R45). The timelines of a cluster draw their numbers
//! from one series. A claim keeps two of them from using one number, and gives the number's objects their origin.

use meridian_proto::timeline::{StoreTimelines, TimelinePoint};
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;

use crate::store::BlobStore;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberClaim {
    pub number: u64,
    pub origin: TimelinePoint,
}

/// Which timelines may need the files of each backup number. The default is a store with one timeline.
#[derive(Clone, Debug, Default)]
pub struct BackupOwnership {
    pub timelines: StoreTimelines,
    /// In the order of their numbers.
    pub claims: Vec<NumberClaim>,
}

impl BackupOwnership {
    /// Whether no other timeline can need the descriptor, the roll or the objects of this number.
    #[must_use]
    pub fn is_exclusive(&self, number: u64) -> bool {
        let from = &self.claims[self.claims.partition_point(|claim| claim.number < number)..];
        match &from[..from.partition_point(|claim| claim.number == number)] {
            [] => self.timelines.is_exclusive(None),
            claims => claims.iter().all(|claim| self.timelines.is_exclusive(Some(claim.origin))),
        }
    }
}

impl BlobStore {
    pub async fn write_claim(&self, cluster: ClusterId, claim: NumberClaim) -> Result<(), Rejection> {
        self.write_empty(&claim.path(cluster)).await
    }

    pub async fn delete_claim(&self, cluster: ClusterId, claim: NumberClaim) -> Result<(), Rejection> {
        self.delete(&claim.path(cluster)).await
    }

    /// The claims of all timelines, in the order of their numbers.
    pub async fn claims(&self, cluster: ClusterId) -> Result<Vec<NumberClaim>, Rejection> {
        let mut claims = Vec::new();
        self.list(&directory(cluster), |file| claims.extend(NumberClaim::at(&file.location))).await?;
        claims.sort_by_key(|claim| claim.number);
        Ok(claims)
    }
}

impl NumberClaim {
    fn path(self, cluster: ClusterId) -> Path {
        Path::from(format!("{}/{}-{}", directory(cluster), self.number, self.origin))
    }

    fn at(path: &Path) -> Option<Self> {
        let (number, origin) = path.filename()?.split_once('-')?;
        Some(Self { number: number.parse().ok()?, origin: TimelinePoint::parse(origin)? })
    }
}

fn directory(cluster: ClusterId) -> Path {
    Path::from(format!("{cluster}/claims"))
}
