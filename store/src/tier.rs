//! The segments of tiered chunks, under `cluster/tier/chunk/number` (R40). They have checksums of their own.
//! The origin of each is in the name of an empty file under `cluster/tier/origins` (R44).

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use meridian_proto::sqlstate::{DATA_CORRUPTED, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::timeline::TimelinePoint;
use meridian_proto::wire::StoredObject;
use meridian_proto::{ChunkId, ClusterId, Rejection, SegmentId};
use object_store::ObjectStoreExt;
use object_store::path::Path;

use crate::counters::RequestEvent;
use crate::objects::ObjectUpload;
use crate::store::{BlobStore, failure};

/// Time within which a failed read shows that the store answers. The object may then be shorter than the range.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierObject {
    pub cluster: ClusterId,
    pub chunk: ChunkId,
    pub segment: SegmentId,
}

/// An object, or the origin that a failed upload has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub object: TierObject,
    /// `None` for an object of 0.2.0.
    pub origin: Option<TimelinePoint>,
}

impl BlobStore {
    pub async fn upload_tiered(&self, object: TierObject, origin: TimelinePoint) -> Result<ObjectUpload, Rejection> {
        self.write_empty(&object.origin_path(origin)).await?;
        Ok(self.upload_to(object.path(), StoredObject::default()))
    }

    /// A range of an object that must have `bytes` in all.
    pub async fn read_tiered(&self, object: TierObject, bytes: u64, range: Range<u64>) -> Result<Bytes, Rejection> {
        let (path, started) = (object.path(), Instant::now());
        match self.request("read", &path, self.objects.get_range(&path, range.clone())).await {
            Ok(read) if read.len() as u64 == range.end - range.start => Ok(read),
            Err(rejection) if rejection.sqlstate() != UNDEFINED_FILE && started.elapsed() > ANSWERED_WITHIN => {
                Err(rejection)
            }
            read => {
                self.check_tiered(object, bytes).await?;
                read.and(Err(failure(IO_ERROR, format!("a read of {}/{path} was cut off", self.url))))
            }
        }
    }

    /// # Errors
    /// XX001 if the object is missing or has another size.
    pub async fn check_tiered(&self, object: TierObject, bytes: u64) -> Result<(), Rejection> {
        let path = object.path();
        match self.size_of(&path).await {
            Ok(size) if size == bytes => Ok(()),
            Ok(size) => Err(self.damage(&path, &format!("it has {size} bytes, not {bytes}"))),
            Err(rejection) if rejection.sqlstate() != UNDEFINED_FILE => Err(rejection),
            Err(_) if self.missing_directory(&root(object.cluster)).await.is_some() => {
                Err(self.no_directory(object.cluster))
            }
            Err(_) => Err(failure(DATA_CORRUPTED, format!("{}/{path} is missing", self.url))),
        }
    }

    pub async fn list_tiered(&self, cluster: ClusterId) -> Result<Vec<ListedObject>, Rejection> {
        let mut listed = BTreeMap::new();
        self.list(&root(cluster), |file| {
            if let Some(object) = TierObject::at(cluster, &file.location) {
                listed.entry((object.chunk, object.segment)).or_insert(ListedObject { object, origin: None });
            } else if let Some((object, origin)) = TierObject::with_origin_at(cluster, &file.location) {
                listed.insert((object.chunk, object.segment), ListedObject { object, origin: Some(origin) });
            }
        })
        .await?;
        Ok(listed.into_values().collect())
    }

    pub async fn delete_tiered(&self, ListedObject { object, origin }: ListedObject) -> Result<(), Rejection> {
        self.delete(&object.path()).await?;
        let Some(origin) = origin else { return Ok(()) };
        self.delete(&object.origin_path(origin)).await
    }

    /// Removes the half-written files of killed nodes and the empty directories, if they are older than `age`.
    pub async fn sweep_tiered(&self, cluster: ClusterId, age: Duration) {
        let Some(directory) = self.directory.as_ref().map(|directory| directory.join(root(cluster).as_ref())) else {
            return;
        };
        // The next collector tries again.
        let _ = tokio::time::timeout(self.timeout, tokio::task::spawn_blocking(move || sweep(&directory, age))).await;
    }

    /// Makes sure that a directory has the cluster's tier. A write into the mount point of a missing share would hide
    /// the only copy of its rows. So the tier is created only if it `is_new` to the catalog, and the node lacks the
    /// file `seen`.
    pub async fn check_mounted(&self, cluster: ClusterId, seen: PathBuf, is_new: bool) -> Result<(), Rejection> {
        let Some(directory) = self.directory.as_ref().map(|directory| directory.join(root(cluster).as_ref())) else {
            return Ok(());
        };
        let check = move || {
            if (is_new || directory.is_dir()) && !seen.try_exists()? {
                std::fs::create_dir_all(&directory)?;
                directory.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())?;
                File::create(&seen)?;
                seen.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())?;
            }
            Ok::<_, std::io::Error>(directory.is_dir())
        };
        match tokio::time::timeout(self.timeout, tokio::task::spawn_blocking(check)).await {
            Ok(Ok(Ok(true))) => Ok(()),
            Ok(Ok(Err(error))) => Err(failure(IO_ERROR, format!("{}: {error}", self.url))),
            _ => Err(self.no_directory(cluster)),
        }
    }

    fn no_directory(&self, cluster: ClusterId) -> Rejection {
        self.purpose.note(RequestEvent::Failure);
        failure(IO_ERROR, format!("{} has no directory {}", self.url, root(cluster)))
    }
}

impl TierObject {
    fn path(self) -> Path {
        Path::from(format!("{}/{}/{:016x}.seg", root(self.cluster), self.chunk, self.segment.0))
    }

    fn origin_path(self, origin: TimelinePoint) -> Path {
        Path::from(format!("{}/origins/{}-{:016x}-{origin}", root(self.cluster), self.chunk, self.segment.0))
    }

    fn with_origin_at(cluster: ClusterId, path: &Path) -> Option<(Self, TimelinePoint)> {
        let mut parts = path.filename()?.splitn(3, '-');
        let chunk = ChunkId(parts.next()?.parse().ok()?);
        let segment = SegmentId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let (object, origin) = (Self { cluster, chunk, segment }, TimelinePoint::parse(parts.next()?)?);
        (object.origin_path(origin) == *path).then_some((object, origin))
    }

    /// `None` for a path that no node has written.
    fn at(cluster: ClusterId, path: &Path) -> Option<Self> {
        let chunk = ChunkId(path.parts().nth(2)?.as_ref().parse().ok()?);
        let segment = SegmentId(u64::from_str_radix(path.filename()?.strip_suffix(".seg")?, 16).ok()?);
        Some(Self { cluster, chunk, segment }).filter(|object| object.path() == *path)
    }
}

fn root(cluster: ClusterId) -> Path {
    Path::from(format!("{cluster}/tier"))
}

fn sweep(root: &std::path::Path, age: Duration) -> std::io::Result<()> {
    let is_old = |entry: &std::fs::DirEntry| {
        entry
            .metadata()
            .and_then(|metadata| metadata.modified())
            .is_ok_and(|time| time.elapsed().is_ok_and(|since| since > age))
    };
    for directory in std::fs::read_dir(root)?.flatten().filter(is_old) {
        for file in std::fs::read_dir(directory.path()).into_iter().flatten().flatten() {
            if file.file_name().to_string_lossy().contains('#') && is_old(&file) {
                std::fs::remove_file(file.path())?;
            }
        }
        // The call fails unless the directory is empty.
        let _ = std::fs::remove_dir(directory.path());
    }
    Ok(())
}
