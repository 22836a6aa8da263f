//! Descriptors. A backup exists from the moment at which its descriptor is written, which is its last object (R36).
//!
//! Each collector leaves a roll of the backups that it has spared. The roll hides a descriptor that is written after
//! its objects were deleted, and shows one that a listing leaves out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures::{StreamExt, TryStreamExt, stream};
use meridian_proto::archive::StepName;
use meridian_proto::sqlstate::{DATA_CORRUPTED, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::wire::{BackupContents, BackupDescriptor, BackupRoll, ChunkImage, IndexedBackup, StoredObject};
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use prost::Message;

use crate::frame::{FIRST_FORMAT_VERSION, THIRD_CLUSTER_FORMAT_VERSION, VIEW_OPTIONS_FORMAT_VERSION};
use crate::objects::path_of;
use crate::store::{BlobStore, failure};

/// Descriptors that are read at a time.
const READS_MAX: usize = 16;
/// Reads of the newest roll, which a collector may replace meanwhile.
const ROLL_TRIES_MAX: usize = 3;
const DESCRIPTORS: &str = "backups";
const ROLLS: &str = "rolls";

#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    pub cluster: ClusterId,
    pub descriptor: BackupDescriptor,
}

/// The backups of one cluster.
#[derive(Debug, Default)]
pub struct BackupListing {
    /// Whole backups, oldest first.
    pub backups: Vec<Backup>,
    /// Numbers of the descriptors that could not be read, each with the reason.
    pub unreadable: Vec<(u64, Rejection)>,
    /// Numbers of the descriptors that were written after a collector had missed them. Their objects may be gone.
    pub late: Vec<u64>,
    /// Numbers of the backups that the last collector has found, and whose descriptors are gone.
    pub missing: Vec<u64>,
    /// Numbers of the descriptors that were listed, and then not found.
    withheld: Vec<u64>,
    /// Numbers of the rolls, in order.
    pub(crate) rolls: Vec<u64>,
    /// The versions of the descriptors' files, by their numbers.
    pub(crate) file_versions: BTreeMap<u64, String>,
}

impl Backup {
    /// The name of a backup that no user has named.
    #[must_use]
    pub fn default_name(number: u64) -> String {
        format!("backup-{number}")
    }

    /// The number in a [`Self::default_name`].
    #[must_use]
    pub fn number_in(name: &str) -> Option<u64> {
        name.strip_prefix("backup-")?.parse().ok()
    }

    #[must_use]
    pub fn number(&self) -> u64 {
        self.descriptor.number
    }

    #[must_use]
    pub fn name(&self) -> String {
        if self.descriptor.name.is_empty() { Self::default_name(self.number()) } else { self.descriptor.name.clone() }
    }

    /// Whether a user means this backup by `NAME` or by `CLUSTER/NAME`.
    #[must_use]
    pub fn is_called(&self, name: &str) -> bool {
        let name = name.strip_prefix(&format!("{}/", self.cluster)).unwrap_or(name);
        name == self.name()
    }

    /// The timeline of the cluster when it took the backup. 0.2.0 has recorded none.
    #[must_use]
    pub fn timeline(&self) -> Option<CatalogTimeline> {
        self.descriptor.timeline.as_ref().map(CatalogTimeline::from)
    }

    /// Whether the backup is known to hold a state that `timeline` has never had.
    #[must_use]
    pub fn is_foreign_to(&self, timeline: &CatalogTimeline) -> bool {
        self.timeline().is_some_and(|taken| !timeline.contains(taken.tip()))
    }

    /// The archived step that ends at the backup's cut.
    #[must_use]
    pub fn step(&self) -> Option<StepName> {
        StepName::parse(&self.descriptor.step)
    }

    /// Whether some chunks were lost when the backup was taken, so that it has their earlier rows (R80).
    #[must_use]
    pub fn is_partial(&self) -> bool {
        !self.descriptor.stale.is_empty()
    }

    /// The snapshot that the backup holds.
    #[must_use]
    pub fn cut(&self) -> TimeIndexEntry {
        self.descriptor.cut.unwrap_or_default().into()
    }
}

impl BackupListing {
    #[must_use]
    pub fn last_number(&self) -> u64 {
        let unreadable = self.unreadable.iter().map(|(number, _)| *number);
        self.backups.iter().map(Backup::number).chain(unreadable).chain(self.rolls.last().copied()).max().unwrap_or(0)
    }

    /// Adds what an earlier listing has shown. A backup that either has found exists, unless a roll calls it late.
    fn add_earlier(&mut self, earlier: Self) {
        let late: BTreeSet<u64> = self.late.drain(..).chain(earlier.late).collect();
        let both = earlier.backups.into_iter().chain(self.backups.drain(..));
        let mut found: BTreeMap<u64, Backup> = both.map(|backup| (backup.number(), backup)).collect();
        found.retain(|number, _| !late.contains(number));

        let is_open = |number: &u64| !found.contains_key(number) && !late.contains(number);
        let unreadable: BTreeMap<_, _> = earlier.unreadable.into_iter().chain(self.unreadable.drain(..)).collect();
        self.unreadable = unreadable.into_iter().filter(|(number, _)| is_open(number)).collect();
        self.missing.retain(is_open);
        self.withheld.retain(is_open);
        self.late = late.into_iter().collect();
        self.backups = found.into_values().collect();
    }
}

impl BlobStore {
    /// The clusters that have written here.
    pub async fn clusters(&self) -> Result<Vec<ClusterId>, Rejection> {
        let listed = self.request("list", &Path::default(), self.objects.list_with_delimiter(None)).await?;
        Ok(listed.common_prefixes.iter().filter_map(|directory| directory.filename()?.parse().ok()).collect())
    }

    /// The directory of the cluster's descriptors, if the store is a directory without it.
    pub async fn missing_backup_directory(&self, cluster: ClusterId) -> Option<PathBuf> {
        self.missing_directory(&Path::from(format!("{cluster}/{DESCRIPTORS}"))).await
    }

    pub async fn backups(&self, cluster: ClusterId) -> Result<BackupListing, Rejection> {
        self.backups_below(cluster, 0, &BTreeMap::new()).await
    }

    /// Like [`Self::backups`], but asks again if a backup seems to be damaged or gone (R83).
    pub async fn checked_backups(&self, cluster: ClusterId) -> Result<BackupListing, Rejection> {
        let listing = self.backups(cluster).await?;
        if listing.unreadable.is_empty() && listing.missing.is_empty() && listing.withheld.is_empty() {
            return Ok(listing);
        }
        self.list_again(cluster, listing, 0, &BTreeMap::new()).await
    }

    /// Lists the backups twice, and makes sure in between that the store gives out a file which must exist (R83).
    pub(crate) async fn confirmed_backups_below(
        &self,
        cluster: ClusterId,
        number: u64,
        indexed: &BTreeMap<u64, IndexedBackup>,
    ) -> Result<BackupListing, Rejection> {
        let first = self.backups_below(cluster, number, indexed).await?;
        self.list_again(cluster, first, number, indexed).await
    }

    async fn list_again(
        &self,
        cluster: ClusterId,
        first: BackupListing,
        number: u64,
        indexed: &BTreeMap<u64, IndexedBackup>,
    ) -> Result<BackupListing, Rejection> {
        match first.backups.last() {
            Some(backup) => self.check_gives_out(backup).await?,
            None => self.check_gives_out_any(cluster).await?,
        }
        let mut listing = self.backups_below(cluster, number, indexed).await?;
        listing.add_earlier(first);
        for number in std::mem::take(&mut listing.withheld) {
            let message = format!("{} lists the descriptor of backup {number}, but does not give it out", self.url);
            listing.unreadable.push((number, failure(IO_ERROR, message)));
        }
        Ok(listing)
    }

    /// Reads the descriptor of a backup again. Only a store that gives it out is believed when it denies another file.
    pub async fn check_gives_out(&self, backup: &Backup) -> Result<(), Rejection> {
        self.descriptor(backup.cluster, backup.number()).await.map(drop).map_err(unreliable)
    }

    async fn check_gives_out_any(&self, cluster: ClusterId) -> Result<(), Rejection> {
        let root = Path::from(cluster.to_string());
        let mut files = self.objects.list(Some(&root));
        match self.request("list", &root, files.try_next()).await? {
            Some(file) => self.size_of(&file.location).await.map(drop).map_err(unreliable),
            None => Err(failure(IO_ERROR, format!("{} lists no file of cluster {cluster}", self.url))),
        }
    }

    /// Trusts no listing for the backups below `number`: those that no roll has are asked for one by one.
    pub(crate) async fn backups_below(
        &self,
        cluster: ClusterId,
        number: u64,
        indexed: &BTreeMap<u64, IndexedBackup>,
    ) -> Result<BackupListing, Rejection> {
        // The roll is read last, so that it covers every descriptor whose objects were deleted before the listing.
        let file_versions = self.file_versions(cluster, DESCRIPTORS).await?;
        let mut numbers: BTreeSet<u64> = file_versions.keys().copied().collect();
        let (rolls, roll) = self.newest_roll(cluster).await?;
        let (rolled, roll) =
            roll.map_or((0, BTreeSet::new()), |(rolled, roll)| (rolled, BTreeSet::from_iter(roll.numbers)));
        let late = numbers.extract_if(..rolled, |number| !roll.contains(number)).collect();
        numbers.extend(roll.iter().copied().chain(rolled.max(1)..number));
        let reads = numbers.into_iter().map(|number| {
            let known = indexed.get(&number).filter(|known| file_versions.get(&number) == Some(&known.file_version));
            let known = known.and_then(|known| known.descriptor.clone());
            async move {
                match known {
                    Some(descriptor) => (number, Ok(descriptor)),
                    None => (number, self.descriptor(cluster, number).await),
                }
            }
        });
        let reads: Vec<_> = stream::iter(reads).buffered(READS_MAX).collect().await;
        let mut listing = BackupListing { late, rolls, file_versions, ..BackupListing::default() };
        for (number, read) in reads {
            match read {
                Ok(descriptor) => listing.backups.push(Backup { cluster, descriptor }),
                Err(rejection) if rejection.sqlstate() != UNDEFINED_FILE => {
                    listing.unreadable.push((number, rejection))
                }
                Err(_) if listing.file_versions.contains_key(&number) => listing.withheld.push(number),
                Err(_) if roll.contains(&number) => listing.missing.push(number),
                Err(_) => {}
            }
        }
        Ok(listing)
    }

    /// The greatest number of a listed descriptor or roll.
    pub async fn last_number(&self, cluster: ClusterId) -> Result<u64, Rejection> {
        let (descriptors, rolls) =
            (self.numbers_in(cluster, DESCRIPTORS).await?, self.numbers_in(cluster, ROLLS).await?);
        Ok(descriptors.into_iter().chain(rolls).max().unwrap_or(0))
    }

    pub(crate) async fn numbers_in(&self, cluster: ClusterId, directory: &str) -> Result<BTreeSet<u64>, Rejection> {
        Ok(self.file_versions(cluster, directory).await?.into_keys().collect())
    }

    async fn file_versions(&self, cluster: ClusterId, directory: &str) -> Result<BTreeMap<u64, String>, Rejection> {
        let mut versions = BTreeMap::new();
        self.list(&Path::from(format!("{cluster}/{directory}")), |file| {
            let number = file.location.filename().and_then(|name| name.parse::<u64>().ok());
            versions.extend(number.map(|number| (number, version_of(&file))));
        })
        .await?;
        Ok(versions)
    }

    /// The numbers of all rolls, and the newest one. A roll that stays unreadable must not hide the backups.
    async fn newest_roll(&self, cluster: ClusterId) -> Result<(Vec<u64>, Option<(u64, BackupRoll)>), Rejection> {
        let mut rolls = Vec::new();
        for _ in 0..ROLL_TRIES_MAX {
            rolls = Vec::from_iter(self.numbers_in(cluster, ROLLS).await?);
            let Some(newest) = rolls.last().copied() else { break };
            match self.read_framed(&path_in(cluster, ROLLS, newest)).await {
                Ok(roll) => return Ok((rolls, Some((newest, roll)))),
                Err(rejection) if [UNDEFINED_FILE, DATA_CORRUPTED].contains(&rejection.sqlstate()) => {}
                Err(rejection) => return Err(rejection),
            }
        }
        Ok((rolls, None))
    }

    /// Writes the roll `number`, and deletes the earlier ones among `rolls`.
    pub(crate) async fn write_roll(
        &self,
        cluster: ClusterId,
        number: u64,
        roll: &BackupRoll,
        rolls: &[u64],
    ) -> Result<(), Rejection> {
        self.write_unencrypted(&path_in(cluster, ROLLS, number), roll).await?;
        for earlier in rolls.iter().filter(|earlier| **earlier < number) {
            self.delete(&path_in(cluster, ROLLS, *earlier)).await?;
        }
        Ok(())
    }

    pub async fn contents(&self, backup: &Backup) -> Result<BackupContents, Rejection> {
        let object = backup.descriptor.contents.clone().unwrap_or_default();
        let bytes = self.read(backup.cluster, &object).await?;
        let decoded = BackupContents::decode(bytes.as_slice());
        decoded.map_err(|error| self.damage(&path_of(backup.cluster, &object), &error.to_string()))
    }

    /// Makes a backup exist.
    pub async fn publish(&self, backup: &Backup) -> Result<(), Rejection> {
        let version = if backup.descriptor.cluster_version != 0 {
            THIRD_CLUSTER_FORMAT_VERSION
        } else if backup.descriptor.has_access_rules {
            VIEW_OPTIONS_FORMAT_VERSION
        } else {
            FIRST_FORMAT_VERSION
        };
        self.write_versioned(&path_in(backup.cluster, DESCRIPTORS, backup.number()), version, &backup.descriptor).await
    }

    /// Makes a backup cease to exist. Its objects are left to the collector.
    pub async fn withdraw(&self, cluster: ClusterId, number: u64) -> Result<(), Rejection> {
        self.delete(&path_in(cluster, DESCRIPTORS, number)).await
    }

    pub(crate) async fn delete(&self, path: &Path) -> Result<(), Rejection> {
        match self.request("delete", path, self.objects.delete(path)).await {
            Err(rejection) if rejection.sqlstate() != UNDEFINED_FILE => Err(rejection),
            _ => Ok(()),
        }
    }

    async fn descriptor(&self, cluster: ClusterId, number: u64) -> Result<BackupDescriptor, Rejection> {
        let path = path_in(cluster, DESCRIPTORS, number);
        let descriptor: BackupDescriptor = self.read_framed(&path).await?;
        if descriptor.number == number {
            Ok(descriptor)
        } else {
            Err(self.damage(&path, "it describes another backup"))
        }
    }
}

/// All objects of a chunk backup.
pub fn objects_of(chunk_backup: &ChunkImage) -> impl Iterator<Item = &StoredObject> {
    chunk_backup.manifest.iter().chain(chunk_backup.segments.iter().filter_map(|segment| segment.object.as_ref()))
}

pub(crate) fn path_in(cluster: ClusterId, directory: &str, number: u64) -> Path {
    Path::from(format!("{cluster}/{directory}/{number}"))
}

fn unreliable(rejection: Rejection) -> Rejection {
    failure(IO_ERROR, format!("the store does not give out a file that it has just shown: {rejection}"))
}

/// Changes whenever the file is written.
fn version_of(file: &ObjectMeta) -> String {
    format!("{} {} {}", file.size, file.last_modified.timestamp_micros(), file.e_tag.as_deref().unwrap_or_default())
}
