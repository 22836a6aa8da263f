//! Objects. Each has a random name that is never used twice, so no write replaces anything (R36).

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::try_join;
use meridian_proto::sqlstate::{IO_ERROR, UNDEFINED_FILE};
use meridian_proto::wire::StoredObject;
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload};
use ring::digest::{Context, SHA256};
use ring::rand::{SecureRandom, SystemRandom};

use crate::encryption::{blocks_around, encrypted_bytes};
use crate::store::{BlobStore, failure};

/// Bytes of one request. S3 takes 10,000 parts of at least 5 MiB, which makes 80 GiB an object.
const PART_BYTES: usize = 8 << 20;
/// The same for a read in a directory, and for a write on a shared disk. Requests are cheap there, and small parts
/// reuse memory that the processor has cached.
const FILE_PART_BYTES: usize = 1 << 20;
pub(crate) const NAME_BYTES: usize = 16;

/// An object that is being written. It does not exist before [`ObjectUpload::finish`].
pub struct ObjectUpload {
    store: BlobStore,
    path: Path,
    object: StoredObject,
    /// `None` if the writer has a checksum of its own.
    digest: Option<Context>,
    waiting: Vec<Bytes>,
    waiting_bytes: usize,
    parts: Option<Box<dyn MultipartUpload>>,
}

/// An object that is being read. Its last part comes only if all bytes were right.
pub struct ObjectDownload {
    store: BlobStore,
    path: Path,
    object: StoredObject,
    digest: Context,
    position: u64,
}

impl BlobStore {
    /// Begins an object of the backup with this number.
    pub fn upload(&self, cluster: ClusterId, number: u64) -> Result<ObjectUpload, Rejection> {
        let object = StoredObject { number, name: random_name()?, ..StoredObject::default() };
        Ok(self.upload_to(path_of(cluster, &object), object))
    }

    pub(crate) fn upload_to(&self, path: Path, object: StoredObject) -> ObjectUpload {
        let (store, digest) = (self.clone(), Some(Context::new(&SHA256)));
        let object = StoredObject { key_id: self.key_id(), ..object };
        ObjectUpload { store, path, object, digest, waiting: Vec::new(), waiting_bytes: 0, parts: None }
    }

    pub async fn write(&self, cluster: ClusterId, number: u64, bytes: Bytes) -> Result<StoredObject, Rejection> {
        let mut upload = self.upload(cluster, number)?;
        upload.write(bytes).await?;
        upload.finish().await
    }

    #[must_use]
    pub fn download(&self, cluster: ClusterId, object: &StoredObject) -> ObjectDownload {
        self.download_from(path_of(cluster, object), object)
    }

    pub(crate) fn download_from(&self, path: Path, object: &StoredObject) -> ObjectDownload {
        ObjectDownload { store: self.clone(), path, object: object.clone(), digest: Context::new(&SHA256), position: 0 }
    }

    pub async fn read(&self, cluster: ClusterId, object: &StoredObject) -> Result<Vec<u8>, Rejection> {
        let (mut download, mut bytes) = (self.download(cluster, object), Vec::new());
        while let Some(part) = download.next().await? {
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }
}

impl ObjectUpload {
    pub(crate) fn without_digest(mut self) -> Self {
        self.digest = None;
        self
    }

    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Rejection> {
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

    pub async fn finish(mut self) -> Result<StoredObject, Rejection> {
        if self.parts.is_some() || self.store.shared_disk.is_some() {
            self.send_part().await?;
            self.complete_parts().await?;
        } else {
            let (plain, payload) = self.take_waiting().await?;
            let written = self.store.request("write", &self.path, self.store.objects.put(&self.path, payload));
            try_join(written, hash(self.digest.as_mut(), plain)).await?;
        }
        self.parts = None;
        let sha256 = self.digest.take().map_or_default(|digest| digest.finish().as_ref().to_vec());
        Ok(StoredObject { sha256, ..self.object.clone() })
    }

    async fn send_part(&mut self) -> Result<(), Rejection> {
        let (plain, payload) = self.take_waiting().await?;
        let (store, path) = (&self.store, &self.path);
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => none.insert(match &store.shared_disk {
                Some(disk) => Box::new(store.request("write", path, Arc::clone(disk).create(path.to_string())).await?),
                None => store.request("write", path, store.objects.put_multipart(path)).await?,
            }),
        };
        let written = store.request("write", path, parts.put_part(payload));
        try_join(written, hash(self.digest.as_mut(), plain)).await.map(drop)
    }

    async fn complete_parts(&mut self) -> Result<(), Rejection> {
        let (Some(parts), store, path) = (&mut self.parts, &self.store, &self.path) else { return Ok(()) };
        match store.request("write", path, parts.complete()).await {
            // S3 no longer knows an upload that an earlier attempt has completed.
            Err(rejection) if rejection.sqlstate() == UNDEFINED_FILE && store.directory.is_none() => {
                let found = store.request("write", path, store.objects.head(path)).await?;
                if found.size == stored_bytes(&self.object) { Ok(()) } else { Err(rejection) }
            }
            completed => completed.map(drop),
        }
    }

    /// The waiting bytes as they were given, and as they are stored.
    async fn take_waiting(&mut self) -> Result<(Vec<Bytes>, PutPayload), Rejection> {
        let (position, plain) = (self.object.bytes, std::mem::take(&mut self.waiting));
        self.object.bytes += std::mem::take(&mut self.waiting_bytes) as u64;
        // The name is the salt of the object's key.
        if self.object.key_id != 0 && self.object.name.is_empty() {
            self.object.name = random_name()?;
        }
        let parts = plain.clone();
        let payload = match self.store.file_key(&self.path, self.object.key_id, &self.object.name)? {
            Some(key) => PutPayload::from(compute(move || key.encrypt(position, &parts.concat())).await?),
            None => parts.into_iter().collect(),
        };
        Ok((plain, payload))
    }
}

impl Drop for ObjectUpload {
    /// S3 keeps the parts of an unfinished object, and no listing shows them.
    fn drop(&mut self) {
        if let (Some(mut parts), Ok(runtime)) = (self.parts.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { drop(parts.abort().await) });
        }
    }
}

impl ObjectDownload {
    pub async fn next(&mut self) -> Result<Option<Bytes>, Rejection> {
        let part_bytes = if self.store.directory.is_some() { FILE_PART_BYTES } else { PART_BYTES };
        let end = self.object.bytes.min(self.position + part_bytes as u64);
        if self.position == end {
            return Ok(None);
        }
        let part = self.unchecked(self.position..end).await?;
        hash(Some(&mut self.digest), vec![part.clone()]).await?;
        self.position = end;
        if end == self.object.bytes && self.digest.clone().finish().as_ref() != self.object.sha256 {
            return Err(self.store.damage(&self.path, "its SHA-256 is not the one that was written"));
        }
        Ok(Some(part))
    }

    /// Some bytes, for a caller that has checksums of its own.
    pub async fn unchecked(&self, range: Range<u64>) -> Result<Bytes, Rejection> {
        let Some(key) = self.store.file_key(&self.path, self.object.key_id, &self.object.name)? else {
            return self.stored_range(range).await;
        };
        let Range { start, end } = blocks_around(&range, self.object.bytes);
        let encrypted = self.stored_range(encrypted_bytes(start)..encrypted_bytes(end)).await?;
        let plain = compute(move || key.decrypt(start, &encrypted)).await?;
        let plain = plain.ok_or_else(|| self.store.damage(&self.path, "it cannot be decrypted"))?;
        Ok(Bytes::from(plain).slice((range.start - start) as usize..(range.end.min(end) - start) as usize))
    }

    /// Reads the rest of the object only to check it.
    pub async fn verify(mut self) -> Result<(), Rejection> {
        while self.next().await?.is_some() {}
        Ok(())
    }

    async fn stored_range(&self, range: Range<u64>) -> Result<Bytes, Rejection> {
        let started = Instant::now();
        let (store, path) = (&self.store, &self.path);
        let read = store.request("read", path, store.objects.get_range(path, range.clone())).await;
        // A store that has used up the time of one request would use up that of the next.
        let is_down = read.is_err() && started.elapsed() > store.timeout / 2;
        if is_down || read.as_ref().is_ok_and(|bytes| bytes.len() as u64 == range.end - range.start) {
            return read;
        }
        match store.size_of(path).await? {
            size if size != stored_bytes(&self.object) => {
                Err(store.damage(path, &format!("it has {size} bytes, not {}", stored_bytes(&self.object))))
            }
            _ => read.and_then(|_| Err(store.damage(path, "a read gave another number of bytes"))),
        }
    }
}

async fn hash(digest: Option<&mut Context>, parts: Vec<Bytes>) -> Result<(), Rejection> {
    let Some(digest) = digest else { return Ok(()) };
    let mut next = digest.clone();
    let hashed = compute(move || {
        parts.iter().for_each(|part| next.update(part));
        next
    });
    *digest = hashed.await?;
    Ok(())
}

/// A part takes milliseconds, for which the runtime's thread would delay statements and heartbeats.
pub(crate) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Rejection> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Rejection::Unavailable("the node is stopping".to_owned()))
}

/// The size of the object's file.
#[must_use]
pub fn stored_bytes(object: &StoredObject) -> u64 {
    if object.key_id == 0 { object.bytes } else { encrypted_bytes(object.bytes) }
}

pub(crate) fn random_name() -> Result<Vec<u8>, Rejection> {
    let mut name = vec![0; NAME_BYTES];
    SystemRandom::new().fill(&mut name).map_err(|_| failure(IO_ERROR, "no random numbers".to_owned()))?;
    Ok(name)
}

pub(crate) fn objects_path(cluster: ClusterId) -> Path {
    Path::from(format!("{cluster}/objects"))
}

pub(crate) fn path_of(cluster: ClusterId, object: &StoredObject) -> Path {
    let name: String = object.name.iter().map(|byte| format!("{byte:02x}")).collect();
    Path::from(format!("{cluster}/objects/{}/{name}", object.number))
}
