//! Descriptors. A backup exists from the moment at which its descriptor is written, which is its last object (R36).
//!
//! Each collector leaves a roll of the backups that it has spared. The roll hides a descriptor that is written after
//! its objects were deleted, and shows one that a listing leaves out.

use std::collections::BTreeSet;
use std::path::PathBuf;

use futures::{StreamExt, stream};
use meridian_proto::sqlstate::{DATA_CORRUPTED, FEATURE_NOT_SUPPORTED, UNDEFINED_FILE};
use meridian_proto::time_mark::TimeMark;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::wire::{BackupContents, BackupDescriptor, BackupRoll, ChunkImage, StoredObject};
use meridian_proto::{ClusterId, Refusal};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use prost::Message;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::objects::path_of;
use crate::store::{Store, failure};

/// The newest format. A file has it only if the last release would restore its backup wrongly.
pub const BACKUP_FORMAT_VERSION: u32 = 2;
const FIRST_FORMAT_VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"MRDNBKUP";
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
pub struct Listing {
    /// Whole backups, oldest first.
    pub backups: Vec<Backup>,
    /// Numbers of the descriptors that could not be read, each with the reason.
    pub unreadable: Vec<(u64, Refusal)>,
    /// Numbers of the descriptors that were written after a collector had missed them. Their objects may be gone.
    pub late: Vec<u64>,
    /// Numbers of the rolls, in order.
    pub(crate) rolls: Vec<u64>,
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

    /// The snapshot that the backup holds.
    #[must_use]
    pub fn cut(&self) -> TimeMark {
        self.descriptor.cut.unwrap_or_default().into()
    }
}

impl Listing {
    #[must_use]
    pub fn last_number(&self) -> u64 {
        let unreadable = self.unreadable.iter().map(|(number, _)| *number);
        self.backups.iter().map(Backup::number).chain(unreadable).chain(self.rolls.last().copied()).max().unwrap_or(0)
    }
}

impl Store {
    /// The clusters that have written here.
    pub async fn clusters(&self) -> Result<Vec<ClusterId>, Refusal> {
        let listed = self.request("list", &Path::default(), self.objects.list_with_delimiter(None)).await?;
        Ok(listed.common_prefixes.iter().filter_map(|folder| folder.filename()?.parse().ok()).collect())
    }

    /// The directory of the cluster's descriptors, if the store is a directory without it.
    pub async fn missing_backup_directory(&self, cluster: ClusterId) -> Option<PathBuf> {
        self.missing_directory(&Path::from(format!("{cluster}/{DESCRIPTORS}"))).await
    }

    pub async fn backups(&self, cluster: ClusterId) -> Result<Listing, Refusal> {
        self.backups_below(cluster, 0).await
    }

    /// Trusts no listing for the backups below `number`: those that no roll has are asked for one by one.
    pub(crate) async fn backups_below(&self, cluster: ClusterId, number: u64) -> Result<Listing, Refusal> {
        // The roll is read last, so that it covers every descriptor whose objects were deleted before the listing.
        let mut numbers = self.numbers_in(cluster, DESCRIPTORS).await?;
        let (rolls, roll) = self.newest_roll(cluster).await?;
        let (rolled, roll) =
            roll.map_or((0, BTreeSet::new()), |(rolled, roll)| (rolled, BTreeSet::from_iter(roll.numbers)));
        let late = numbers.extract_if(..rolled, |number| !roll.contains(number)).collect();
        numbers.extend(roll.into_iter().chain(rolled.max(1)..number));
        let reads = numbers.into_iter().map(|number| async move { (number, self.descriptor(cluster, number).await) });
        let mut listing = Listing { late, rolls, ..Listing::default() };
        for (number, read) in stream::iter(reads).buffered(READS_MAX).collect::<Vec<_>>().await {
            match read {
                Ok(descriptor) => listing.backups.push(Backup { cluster, descriptor }),
                Err(refusal) if refusal.sqlstate() == UNDEFINED_FILE => {}
                Err(refusal) => listing.unreadable.push((number, refusal)),
            }
        }
        Ok(listing)
    }

    async fn numbers_in(&self, cluster: ClusterId, folder: &str) -> Result<BTreeSet<u64>, Refusal> {
        let (mut numbers, folder) = (BTreeSet::new(), Path::from(format!("{cluster}/{folder}")));
        self.list(&folder, |of| numbers.extend(of.location.filename().and_then(|name| name.parse::<u64>().ok())))
            .await?;
        Ok(numbers)
    }

    /// The numbers of all rolls, and the newest one. A roll that stays unreadable must not hide the backups.
    async fn newest_roll(&self, cluster: ClusterId) -> Result<(Vec<u64>, Option<(u64, BackupRoll)>), Refusal> {
        let mut rolls = Vec::new();
        for _ in 0..ROLL_TRIES_MAX {
            rolls = Vec::from_iter(self.numbers_in(cluster, ROLLS).await?);
            let Some(newest) = rolls.last().copied() else { break };
            match self.read_framed(&path_in(cluster, ROLLS, newest)).await {
                Ok(roll) => return Ok((rolls, Some((newest, roll)))),
                Err(refusal) if [UNDEFINED_FILE, DATA_CORRUPTED].contains(&refusal.sqlstate()) => {}
                Err(refusal) => return Err(refusal),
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
    ) -> Result<(), Refusal> {
        self.write_framed(&path_in(cluster, ROLLS, number), roll).await?;
        for earlier in rolls.iter().filter(|earlier| **earlier < number) {
            self.delete(&path_in(cluster, ROLLS, *earlier)).await?;
        }
        Ok(())
    }

    pub async fn contents(&self, backup: &Backup) -> Result<BackupContents, Refusal> {
        let object = backup.descriptor.contents.clone().unwrap_or_default();
        let bytes = self.read(backup.cluster, &object).await?;
        let decoded = BackupContents::decode(bytes.as_slice());
        decoded.map_err(|error| self.damage(&path_of(backup.cluster, &object), &error.to_string()))
    }

    /// Makes a backup exist.
    pub async fn publish(&self, backup: &Backup) -> Result<(), Refusal> {
        let version = if backup.descriptor.has_access_rules { BACKUP_FORMAT_VERSION } else { FIRST_FORMAT_VERSION };
        self.write_versioned(&path_in(backup.cluster, DESCRIPTORS, backup.number()), version, &backup.descriptor).await
    }

    /// Makes a backup cease to exist. Its objects are left to the collector.
    pub async fn withdraw(&self, cluster: ClusterId, number: u64) -> Result<(), Refusal> {
        self.delete(&path_in(cluster, DESCRIPTORS, number)).await
    }

    pub(crate) async fn delete(&self, path: &Path) -> Result<(), Refusal> {
        match self.request("delete", path, self.objects.delete(path)).await {
            Err(refusal) if refusal.sqlstate() != UNDEFINED_FILE => Err(refusal),
            _ => Ok(()),
        }
    }

    async fn descriptor(&self, cluster: ClusterId, number: u64) -> Result<BackupDescriptor, Refusal> {
        let path = path_in(cluster, DESCRIPTORS, number);
        let descriptor: BackupDescriptor = self.read_framed(&path).await?;
        if descriptor.number == number {
            Ok(descriptor)
        } else {
            Err(self.damage(&path, "it describes another backup"))
        }
    }

    pub(crate) async fn write_framed<M: Message + Default + PartialEq>(
        &self,
        path: &Path,
        message: &M,
    ) -> Result<(), Refusal> {
        self.write_versioned(path, FIRST_FORMAT_VERSION, message).await
    }

    /// The file is read back, since a store may lose what it has acknowledged.
    async fn write_versioned<M: Message + Default + PartialEq>(
        &self,
        path: &Path,
        version: u32,
        message: &M,
    ) -> Result<(), Refusal> {
        self.request("write", path, self.objects.put(path, encode(version, message).into())).await?;
        if self.read_framed::<M>(path).await? != *message {
            return Err(self.damage(path, "it is not what was written"));
        }
        Ok(())
    }

    pub(crate) async fn read_framed<M: Message + Default>(&self, path: &Path) -> Result<M, Refusal> {
        let bytes = self.request("read", path, async { self.objects.get(path).await?.bytes().await }).await?;
        let (version, payload) = unframe(&bytes).ok_or_else(|| self.damage(path, "its checksum is wrong"))?;
        if !(FIRST_FORMAT_VERSION..=BACKUP_FORMAT_VERSION).contains(&version) {
            let message = format!("{}/{path} has format {version}, which needs a newer release", self.url);
            return Err(failure(FEATURE_NOT_SUPPORTED, message));
        }
        M::decode(payload).map_err(|error| self.damage(path, &error.to_string()))
    }
}

/// All objects of an image.
pub fn objects_of(image: &ChunkImage) -> impl Iterator<Item = &StoredObject> {
    image.manifest.iter().chain(image.segments.iter().filter_map(|segment| segment.object.as_ref()))
}

fn path_in(cluster: ClusterId, folder: &str, number: u64) -> Path {
    Path::from(format!("{cluster}/{folder}/{number}"))
}

fn encode(version: u32, message: &impl Message) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &version.to_le_bytes(), &message.encode_to_vec()].concat();
    bytes.extend_from_slice(digest(&SHA256, &bytes).as_ref());
    bytes
}

fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (covered, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let (version, payload) = covered.strip_prefix(MAGIC)?.split_first_chunk()?;
    (digest(&SHA256, covered).as_ref() == checksum).then_some((u32::from_le_bytes(*version), payload))
}
