//! The files of the continuous archive (R54). A step exists from the moment at which its marker is written.
//!
//! Markers lie under `cluster/steps/group/name`, and all other files under `cluster/archive/group/number-random`.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_proto::archive::StepName;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, UNDEFINED_FILE};
use meridian_proto::wire::{StepDescriptor, StoredObject};
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;
use prost::Message;

use crate::objects::{compute, random_name, stored_bytes};
use crate::store::{BlobStore, failure};
use crate::verify::VerifyDepth;

/// The format of the steps of a cluster of version 3. Earlier releases would misread their catalogs and stale chunks.
pub const ARCHIVE_FORMAT_VERSION: u32 = 2;
pub const FIRST_ARCHIVE_FORMAT_VERSION: u32 = 1;
/// Numbers that share a directory. A standby lists one directory every second.
const GROUP_STEPS: u64 = 100;
const CHECKS_AT_ONCE: usize = 16;
const MARKERS: &str = "steps";
const CONTENTS: &str = "archive";

/// The archive of one cluster in a store. Cheap to clone.
#[derive(Clone)]
pub struct ArchiveFiles {
    store: BlobStore,
    cluster: ClusterId,
}

/// The sizes of the descriptors, checkpoints and records that an archive has.
pub struct ArchiveInventory {
    files: ArchiveFiles,
    sizes: HashMap<Path, u64>,
}

impl ArchiveInventory {
    #[must_use]
    pub fn has_descriptor(&self, name: &StepName) -> bool {
        self.sizes.contains_key(&self.files.descriptor_path(name))
    }

    #[must_use]
    pub fn has(&self, object: &StoredObject) -> bool {
        self.sizes.get(&self.files.object_path(object)) == Some(&stored_bytes(object))
    }
}

impl BlobStore {
    #[must_use]
    pub fn archive(&self, cluster: ClusterId) -> ArchiveFiles {
        ArchiveFiles { store: self.clone(), cluster }
    }
}

impl ArchiveFiles {
    #[must_use]
    pub fn key_id(&self) -> u64 {
        self.store.key_id()
    }

    /// Writes an object of the step with this number. It ends with a CRC, since every row of the cluster passes here
    /// and SHA-256 would cost as much as all other work of a step.
    pub async fn write(&self, number: u64, message: &impl Message) -> Result<StoredObject, Rejection> {
        let object = StoredObject { number, name: random_name()?, ..StoredObject::default() };
        let mut upload = self.store.upload_to(self.object_path(&object), object).without_digest();
        let bytes = Bytes::from(message.encode_to_vec());
        let checksum = crc32c::crc32c(&bytes).to_le_bytes();
        upload.write(bytes).await?;
        upload.write(Bytes::copy_from_slice(&checksum)).await?;
        upload.finish().await
    }

    pub async fn read<M: Message + Default>(&self, object: &StoredObject) -> Result<M, Rejection> {
        let bytes = self.checked_bytes(object).await?;
        M::decode(bytes).map_err(|error| self.store.damage(&self.object_path(object), &error.to_string()))
    }

    async fn checked_bytes(&self, object: &StoredObject) -> Result<Bytes, Rejection> {
        let path = self.object_path(object);
        let bytes = self.store.download_from(path.clone(), object).unchecked(0..object.bytes).await?;
        let check = move || {
            let (covered, checksum) = bytes.split_last_chunk()?;
            (crc32c::crc32c(covered) == u32::from_le_bytes(*checksum)).then(|| bytes.slice(..covered.len()))
        };
        compute(check).await?.ok_or_else(|| self.store.damage(&path, "its checksum is wrong"))
    }

    pub async fn check(&self, object: &StoredObject, depth: VerifyDepth) -> Result<(), Rejection> {
        if depth == VerifyDepth::Full {
            return self.checked_bytes(object).await.map(drop);
        }
        let path = self.object_path(object);
        match self.store.size_of(&path).await? {
            size if size == stored_bytes(object) => Ok(()),
            size => Err(self.store.damage(&path, &format!("it has {size} bytes, not {}", stored_bytes(object)))),
        }
    }

    pub async fn inventory(&self) -> Result<ArchiveInventory, Rejection> {
        let mut sizes = HashMap::new();
        self.store.list(&self.root(CONTENTS), |file| sizes.extend([(file.location, file.size)])).await?;
        Ok(ArchiveInventory { files: self.clone(), sizes })
    }

    /// Checks that this node sees the objects that others have written.
    pub async fn check_written(&self, objects: Vec<&StoredObject>) -> Result<(), Rejection> {
        let checks: Vec<_> = objects.into_iter().map(|object| self.check(object, VerifyDepth::Listing)).collect();
        stream::iter(checks).buffer_unordered(CHECKS_AT_ONCE).try_collect().await
    }

    pub async fn write_descriptor(&self, name: &StepName, descriptor: &StepDescriptor) -> Result<(), Rejection> {
        self.store.write_framed(&self.descriptor_path(name), descriptor).await
    }

    pub async fn descriptor(&self, name: &StepName) -> Result<StepDescriptor, Rejection> {
        let path = self.descriptor_path(name);
        let descriptor: StepDescriptor = self.store.read_framed(&path).await?;
        if descriptor.format > ARCHIVE_FORMAT_VERSION {
            let (url, format) = (self.store.url(), descriptor.format);
            let message = format!("{url}/{path} has archive format {format}, which needs a newer release");
            return Err(failure(FEATURE_NOT_SUPPORTED, message));
        }
        if descriptor.name != name.to_string() {
            return Err(self.store.damage(&path, "it describes another step"));
        }
        Ok(descriptor)
    }

    /// Makes a step exist. Idempotent.
    pub async fn publish(&self, name: &StepName) -> Result<(), Rejection> {
        self.store.write_empty(&self.marker_path(name)).await
    }

    pub async fn has_step(&self, name: &StepName) -> Result<bool, Rejection> {
        let path = self.marker_path(name);
        match self.store.size_of(&path).await {
            Err(error) if error.sqlstate() == UNDEFINED_FILE => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// The steps of all timelines, in the order of their numbers.
    pub async fn steps(&self) -> Result<Vec<StepName>, Rejection> {
        self.markers_below(&self.root(MARKERS)).await
    }

    /// The steps that have this number. Each timeline has its own.
    pub async fn steps_numbered(&self, number: u64) -> Result<Vec<StepName>, Rejection> {
        let mut steps = self.markers_below(&self.group_path(MARKERS, number / GROUP_STEPS)).await?;
        steps.retain(|step| step.number == number);
        Ok(steps)
    }

    /// The greatest number of a step; 0 if there is none.
    pub async fn last_number(&self) -> Result<u64, Rejection> {
        for group in self.groups(MARKERS).await?.into_iter().rev() {
            if let Some(last) = self.markers_below(&self.group_path(MARKERS, group)).await?.pop() {
                return Ok(last.number);
            }
        }
        Ok(0)
    }

    /// Deletes the steps below a number, with the files of failed attempts. Markers go first.
    pub async fn delete_below(&self, number: u64) -> Result<(), Rejection> {
        for kind in [MARKERS, CONTENTS] {
            for group in self.groups(kind).await?.into_iter().take_while(|group| group * GROUP_STEPS < number) {
                let (directory, mut paths) = (self.group_path(kind, group), Vec::new());
                self.store.list(&directory, |file| paths.push(file.location)).await?;
                paths.retain(|path| number_of(path).is_some_and(|own| own < number));
                let mut deleted = self.store.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
                while self.store.request("delete in", &directory, deleted.try_next()).await?.is_some() {}
                if (group + 1) * GROUP_STEPS <= number {
                    self.remove_directory(&directory).await;
                }
            }
        }
        Ok(())
    }

    /// A directory outlasts its files, and may hold the half-written ones of killed nodes, which no listing shows.
    async fn remove_directory(&self, path: &Path) {
        if let Some(directory) = self.store.directory.as_ref().map(|root| root.join(path.as_ref())) {
            let removed = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(directory));
            // The next expiry tries again.
            let _ = tokio::time::timeout(self.store.timeout, removed).await;
        }
    }

    fn marker_path(&self, name: &StepName) -> Path {
        self.group_path(MARKERS, name.number / GROUP_STEPS).join(name.to_string())
    }

    async fn markers_below(&self, directory: &Path) -> Result<Vec<StepName>, Rejection> {
        let mut steps = Vec::new();
        self.store.list(directory, |file| steps.extend(file.location.filename().and_then(StepName::parse))).await?;
        steps.sort_unstable();
        Ok(steps)
    }

    async fn groups(&self, kind: &str) -> Result<BTreeSet<u64>, Rejection> {
        let root = self.root(kind);
        let listed = self.store.request("list", &root, self.store.objects.list_with_delimiter(Some(&root))).await?;
        Ok(listed.common_prefixes.iter().filter_map(|group| group.filename()?.parse().ok()).collect())
    }

    fn root(&self, kind: &str) -> Path {
        Path::from(format!("{}/{kind}", self.cluster))
    }

    fn group_path(&self, kind: &str, group: u64) -> Path {
        self.root(kind).join(group.to_string())
    }

    fn descriptor_path(&self, name: &StepName) -> Path {
        self.group_path(CONTENTS, name.number / GROUP_STEPS).join(format!("{}-{:016x}", name.number, name.nonce))
    }

    fn object_path(&self, object: &StoredObject) -> Path {
        let name: String = object.name.iter().map(|byte| format!("{byte:02x}")).collect();
        self.group_path(CONTENTS, object.number / GROUP_STEPS).join(format!("{}-{name}", object.number))
    }
}

/// A random value for [`StepName::nonce`].
pub fn step_nonce() -> Result<u64, Rejection> {
    Ok(random_name()?.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)).max(1))
}

fn number_of(path: &Path) -> Option<u64> {
    path.filename()?.split(['-', '_']).next()?.parse().ok()
}
