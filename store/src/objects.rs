//! Objects. Each has a random name that is never used twice, so no write replaces anything (R36).

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join;
use meridian_proto::sqlstate::IO_ERROR;
use meridian_proto::wire::StoredObject;
use meridian_proto::{ClusterId, Refusal};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt};
use ring::digest::{Context, SHA256};
use ring::rand::{SecureRandom, SystemRandom};

use crate::store::{Store, failure};

/// Bytes of one request. S3 takes 10,000 parts of at least 5 MiB, which makes 80 GiB an object.
const PART_BYTES: usize = 8 << 20;
/// The same for a read in a folder, and for a write on a shared disk. Requests are cheap there, and small parts reuse
/// memory that the processor has cached.
const FILE_PART_BYTES: usize = 1 << 20;
const NAME_BYTES: usize = 16;

/// An object that is being written. It does not exist before [`Upload::finish`].
pub struct Upload {
    store: Store,
    path: Path,
    object: StoredObject,
    digest: Context,
    waiting: Vec<Bytes>,
    waiting_bytes: usize,
    parts: Option<Box<dyn MultipartUpload>>,
}

/// An object that is being read. Its last part comes only if all bytes were right.
pub struct Download {
    store: Store,
    path: Path,
    object: StoredObject,
    digest: Context,
    position: u64,
}

/// The sizes of the objects that a store has.
pub struct Inventory {
    cluster: ClusterId,
    pub(crate) sizes: HashMap<Path, u64>,
}

impl Store {
    /// Begins an object of the backup with this number.
    pub fn upload(&self, cluster: ClusterId, number: u64) -> Result<Upload, Refusal> {
        let mut name = vec![0; NAME_BYTES];
        SystemRandom::new().fill(&mut name).map_err(|_| failure(IO_ERROR, "no random numbers".to_owned()))?;
        let object = StoredObject { number, name, ..StoredObject::default() };
        Ok(self.upload_to(path_of(cluster, &object), object))
    }

    pub(crate) fn upload_to(&self, path: Path, object: StoredObject) -> Upload {
        let (store, digest) = (self.clone(), Context::new(&SHA256));
        Upload { store, path, object, digest, waiting: Vec::new(), waiting_bytes: 0, parts: None }
    }

    pub async fn write(&self, cluster: ClusterId, number: u64, bytes: Bytes) -> Result<StoredObject, Refusal> {
        let mut upload = self.upload(cluster, number)?;
        upload.write(bytes).await?;
        upload.finish().await
    }

    #[must_use]
    pub fn download(&self, cluster: ClusterId, object: &StoredObject) -> Download {
        let (path, digest) = (path_of(cluster, object), Context::new(&SHA256));
        Download { store: self.clone(), path, object: object.clone(), digest, position: 0 }
    }

    pub async fn read(&self, cluster: ClusterId, object: &StoredObject) -> Result<Vec<u8>, Refusal> {
        let (mut download, mut bytes) = (self.download(cluster, object), Vec::new());
        while let Some(part) = download.next().await? {
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }

    pub async fn inventory(&self, cluster: ClusterId) -> Result<Inventory, Refusal> {
        let mut sizes = HashMap::new();
        self.list(&objects_path(cluster), |object| sizes.extend([(object.location, object.size)])).await?;
        Ok(Inventory { cluster, sizes })
    }
}

impl Inventory {
    #[must_use]
    pub fn has(&self, object: &StoredObject) -> bool {
        self.sizes.get(&path_of(self.cluster, object)) == Some(&object.bytes)
    }

    /// Says what is wrong with an object, if it is missing or has another size.
    #[must_use]
    pub fn flaw(&self, object: &StoredObject) -> Option<String> {
        let path = path_of(self.cluster, object);
        match self.sizes.get(&path) {
            None => Some(format!("{path} is missing")),
            Some(size) if *size != object.bytes => Some(format!("{path} has {size} bytes, not {}", object.bytes)),
            Some(_) => None,
        }
    }
}

impl Upload {
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Refusal> {
        let part_bytes = if self.store.shared_disk.is_some() { FILE_PART_BYTES } else { PART_BYTES };
        while !bytes.is_empty() {
            // Some servers demand parts of equal size.
            if self.waiting_bytes == part_bytes {
                self.send_part().await?;
            }
            let taken = bytes.split_to(bytes.len().min(part_bytes - self.waiting_bytes));
            self.waiting_bytes += taken.len();
            self.waiting.push(taken);
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<StoredObject, Refusal> {
        if self.parts.is_some() || self.store.shared_disk.is_some() {
            self.send_part().await?;
        }
        let (waiting, store, path) = (self.take_waiting(), &self.store, &self.path);
        match &mut self.parts {
            Some(parts) => drop(store.request("write", path, parts.complete()).await?),
            None => {
                let written = store.request("write", path, store.objects.put(path, waiting.iter().cloned().collect()));
                try_join(written, hash(&mut self.digest, waiting)).await?;
            }
        }
        self.parts = None;
        Ok(StoredObject { sha256: self.digest.clone().finish().as_ref().to_vec(), ..self.object.clone() })
    }

    async fn send_part(&mut self) -> Result<(), Refusal> {
        let (waiting, store, path) = (self.take_waiting(), &self.store, &self.path);
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => none.insert(match &store.shared_disk {
                Some(disk) => Box::new(store.request("write", path, Arc::clone(disk).create(path.to_string())).await?),
                None => store.request("write", path, store.objects.put_multipart(path)).await?,
            }),
        };
        let written = store.request("write", path, parts.put_part(waiting.iter().cloned().collect()));
        try_join(written, hash(&mut self.digest, waiting)).await.map(drop)
    }

    fn take_waiting(&mut self) -> Vec<Bytes> {
        self.object.bytes += std::mem::take(&mut self.waiting_bytes) as u64;
        std::mem::take(&mut self.waiting)
    }
}

impl Drop for Upload {
    /// S3 keeps the parts of an unfinished object, and no listing shows them.
    fn drop(&mut self) {
        if let (Some(mut parts), Ok(runtime)) = (self.parts.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { drop(parts.abort().await) });
        }
    }
}

impl Download {
    pub async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        let part_bytes = if self.store.folder.is_some() { FILE_PART_BYTES } else { PART_BYTES };
        let end = self.object.bytes.min(self.position + part_bytes as u64);
        if self.position == end {
            return Ok(None);
        }
        let part = self.unchecked(self.position..end).await?;
        hash(&mut self.digest, vec![part.clone()]).await?;
        self.position = end;
        if end == self.object.bytes && self.digest.clone().finish().as_ref() != self.object.sha256 {
            return Err(self.store.damage(&self.path, "its SHA-256 is not the one that was written"));
        }
        Ok(Some(part))
    }

    /// Some bytes, for a caller that has checksums of its own.
    pub async fn unchecked(&self, range: Range<u64>) -> Result<Bytes, Refusal> {
        let (store, path) = (&self.store, &self.path);
        let read = store.request("read", path, store.objects.get_range(path, range.clone())).await;
        if read.as_ref().is_ok_and(|bytes| bytes.len() as u64 == range.end - range.start) {
            return read;
        }
        match store.request("read", path, store.objects.head(path)).await?.size {
            size if size != self.object.bytes => {
                Err(store.damage(path, &format!("it has {size} bytes, not {}", self.object.bytes)))
            }
            _ => read.and_then(|_| Err(store.damage(path, "a read gave another number of bytes"))),
        }
    }
}

/// A part takes milliseconds, for which the runtime's thread would delay statements and heartbeats.
async fn hash(digest: &mut Context, parts: Vec<Bytes>) -> Result<(), Refusal> {
    let mut next = digest.clone();
    let hashed = tokio::task::spawn_blocking(move || {
        parts.iter().for_each(|part| next.update(part));
        next
    });
    *digest = hashed.await.map_err(|_| Refusal::Unavailable("the node is stopping".to_owned()))?;
    Ok(())
}

pub(crate) fn objects_path(cluster: ClusterId) -> Path {
    Path::from(format!("{cluster}/objects"))
}

pub(crate) fn path_of(cluster: ClusterId, object: &StoredObject) -> Path {
    let name: String = object.name.iter().map(|byte| format!("{byte:02x}")).collect();
    Path::from(format!("{cluster}/objects/{}/{name}", object.number))
}
