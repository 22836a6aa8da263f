//! Decides which backups expire, and deletes the objects that no backup names (R36, R45).

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::wire::{BackupRoll, StoredObject};
use meridian_proto::{ClusterId, Rejection, TimeUs};
use object_store::path::Path;

use crate::backups::{Backup, BackupListing};
use crate::claims::{BackupOwnership, NumberClaim};
use crate::index::CollectorIndex;
use crate::inventory::PAGE_OBJECTS;
use crate::objects::{objects_path, path_of};
use crate::store::{BlobStore, failure};

/// How long backups without a name are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupRetention {
    pub keep_all: Duration,
    /// Age up to which the last backup of each day in UTC stays.
    pub keep_daily: Duration,
}

/// Objects that no backup names, and that no later one can name.
#[derive(Debug)]
pub struct GarbageObjects {
    cluster: ClusterId,
    upto: u64,
    sizes: HashMap<Path, u64>,
    late: Vec<u64>,
    /// Reservations of backup numbers that have no objects left.
    claims: Vec<NumberClaim>,
    ownership: BackupOwnership,
    roll: BackupRoll,
    /// Numbers of the rolls that the new one replaces.
    rolls: Vec<u64>,
    /// `None` once it was written.
    index: Option<CollectorIndex>,
}

impl GarbageObjects {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    /// Keeps objects that no backup names yet.
    pub fn spare(&mut self, objects: &[StoredObject]) {
        for object in objects {
            self.sizes.remove(&path_of(self.cluster, object));
        }
        let numbers: BTreeSet<u64> = objects.iter().map(|object| object.number).collect();
        self.claims.retain(|claim| !numbers.contains(&claim.number));
    }
}

impl BackupRetention {
    /// The expired ones among backups in order. The newest one and named ones never expire.
    pub fn expired(self, backups: &[Backup], now: TimeUs) -> impl Iterator<Item = &Backup> {
        let day = |backup: &Backup| backup.cut().time.0.div_euclid(US_PER_DAY);
        let is_expired = move |pair: &&[Backup]| {
            let age = Duration::from_micros(u64::try_from(now.0.saturating_sub(pair[0].cut().time.0)).unwrap_or(0));
            let is_daily = day(&pair[0]) != day(&pair[1]) && age <= self.keep_daily;
            pair[0].descriptor.name.is_empty() && age > self.keep_all && !is_daily
        };
        backups.windows(2).filter(is_expired).map(|pair| &pair[0])
    }
}

impl BlobStore {
    /// Finds the garbage among the objects with numbers up to `upto`. The backup `needed` must be among those found.
    /// Any failed read ends the search, which writes nothing.
    pub async fn find_garbage(
        &self,
        cluster: ClusterId,
        upto: u64,
        needed: Option<u64>,
        ownership: &BackupOwnership,
    ) -> Result<GarbageObjects, Rejection> {
        let is_collected = |number: u64| number <= upto && ownership.is_exclusive(number);
        let mut index = self.read_index(cluster).await?;
        let mut sizes = self.candidates(cluster, &mut index, needed).await?;
        sizes.retain(|path, _| number_of(path).is_some_and(is_collected));
        let mut listing = self.confirmed_backups_below(cluster, upto, &index.backups).await?;
        if let Some((number, rejection)) = listing.unreadable.pop() {
            let name = Backup::default_name(number);
            return Err(failure(
                rejection.sqlstate(),
                format!("{rejection}; if this lasts, drop the backup \"{name}\""),
            ));
        }
        if let Some(needed) = needed.filter(|needed| listing.backups.iter().all(|backup| backup.number() != *needed)) {
            return Err(failure(DATA_CORRUPTED, format!("{} does not list backup {needed}", self.url)));
        }
        // A backup of another timeline names no exclusive object, and may be dropped while it is read.
        let mut own: Vec<&Backup> = listing.backups.iter().collect();
        own.retain(|backup| !ownership.timelines.is_forked() || !backup.is_foreign_to(&ownership.timelines.own));
        self.update_index(&mut index, &own, &listing).await?;
        sizes.retain(|path, _| !index.objects.contains_key(path));
        let in_use: BTreeSet<u64> = index.objects.values().map(|object| object.number).collect();
        listing.rolls.retain(|number| is_collected(*number));
        let roll = roll_of(&listing, ownership);
        let is_spent =
            |claim: &NumberClaim| claim.number < upto && is_collected(claim.number) && !in_use.contains(&claim.number);
        Ok(GarbageObjects {
            cluster,
            upto,
            sizes,
            late: listing.late.into_iter().filter(|number| ownership.is_exclusive(*number)).collect(),
            claims: ownership.claims.iter().copied().filter(is_spent).collect(),
            ownership: ownership.clone(),
            roll,
            rolls: listing.rolls,
            index: Some(index),
        })
    }

    /// Writes the roll and the index of a search. The roll comes before the caller confirms its lease, so that every
    /// later backup sees it.
    pub async fn record_search(&self, garbage: &mut GarbageObjects) -> Result<(), Rejection> {
        let (cluster, upto) = (garbage.cluster, garbage.upto);
        self.write_roll(cluster, upto, &garbage.roll, &garbage.rolls).await?;
        if let Some(index) = garbage.index.take() {
            // The next collector reads what the index lacks.
            let _ = self.write_index(cluster, upto, index, |number| garbage.ownership.is_exclusive(number)).await;
        }
        Ok(())
    }

    /// The sizes of the objects that may be garbage. After a backup that follows an indexed one, these are the indexed
    /// objects. Strays need a listing, and one of n pages is made by every n-th collection.
    async fn candidates(
        &self,
        cluster: ClusterId,
        index: &mut CollectorIndex,
        taken: Option<u64>,
    ) -> Result<HashMap<Path, u64>, Rejection> {
        let is_next = index.backups.keys().next_back().is_some_and(|last| taken == Some(last + 1));
        if is_next
            && self.directory.is_none()
            && index.unlisted_collections < (index.objects.len() / PAGE_OBJECTS) as u64
        {
            index.unlisted_collections += 1;
            return Ok(index.objects.iter().map(|(path, object)| (path.clone(), object.stored_bytes)).collect());
        }
        index.unlisted_collections = 0;
        Ok(self.inventory(cluster).await?.sizes)
    }

    /// The caller has made sure, after the search, that no backup above the garbage's numbers had begun.
    pub async fn delete_garbage(&self, garbage: &GarbageObjects) -> Result<(), Rejection> {
        for number in &garbage.late {
            self.withdraw(garbage.cluster, *number).await?;
        }
        let directory = objects_path(garbage.cluster);
        let paths: Vec<Path> = garbage.sizes.keys().cloned().collect();
        let mut deleted = self.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
        while self.request("delete in", &directory, deleted.try_next()).await?.is_some() {}
        for claim in &garbage.claims {
            self.delete_claim(garbage.cluster, *claim).await?;
        }
        if let Some(root) = &self.directory {
            let objects = root.join(directory.as_ref());
            let (upto, ownership) = (garbage.upto, garbage.ownership.clone());
            let swept = tokio::task::spawn_blocking(move || sweep(&objects, upto, &ownership));
            // The next collector tries again.
            let _ = tokio::time::timeout(self.timeout, swept).await;
        }
        Ok(())
    }
}

/// The backups that were found, and those that other timelines may still be taking.
fn roll_of(listing: &BackupListing, ownership: &BackupOwnership) -> BackupRoll {
    let claimed = ownership.claims.iter().filter(|claim| !ownership.timelines.is_exclusive(Some(claim.origin)));
    let running = claimed.map(|claim| claim.number).filter(|number| !listing.late.contains(number));
    let numbers: BTreeSet<u64> = listing.backups.iter().map(Backup::number).chain(running).collect();
    BackupRoll { numbers: numbers.into_iter().collect() }
}

fn number_of(object: &Path) -> Option<u64> {
    object.parts().nth(2)?.as_ref().parse().ok()
}

/// Removes empty directories, and the half-written files of killed nodes, which no listing shows.
fn sweep(objects: &std::path::Path, upto: u64, ownership: &BackupOwnership) -> std::io::Result<()> {
    for directory in std::fs::read_dir(objects)? {
        let directory = directory?;
        if directory
            .file_name()
            .to_string_lossy()
            .parse()
            .is_ok_and(|number: u64| number <= upto && ownership.is_exclusive(number))
        {
            for file in std::fs::read_dir(directory.path())? {
                let file = file?;
                if file.file_name().to_string_lossy().contains('#') {
                    std::fs::remove_file(file.path())?;
                }
            }
            // The call fails unless the directory is empty.
            let _ = std::fs::remove_dir(directory.path());
        }
    }
    Ok(())
}
