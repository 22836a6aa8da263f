//! Small files that hold one message, with a format version and a checksum. In a store with a key, such a frame lies
//! encrypted within another one.

use meridian_proto::Rejection;
use meridian_proto::sqlstate::FEATURE_NOT_SUPPORTED;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use prost::Message;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::objects::{NAME_BYTES, random_name};
use crate::store::{BlobStore, failure};

/// The newest format. A file has the oldest one with which no release would restore its backup wrongly.
pub const BACKUP_FORMAT_VERSION: u32 = THIRD_CLUSTER_FORMAT_VERSION;
pub(crate) const FIRST_FORMAT_VERSION: u32 = 1;
pub(crate) const VIEW_OPTIONS_FORMAT_VERSION: u32 = 2;
const ENCRYPTED_FORMAT_VERSION: u32 = 3;
pub(crate) const THIRD_CLUSTER_FORMAT_VERSION: u32 = 4;
const MAGIC: &[u8; 8] = b"MRDNBKUP";

impl BlobStore {
    pub(crate) async fn write_framed(&self, path: &Path, message: &impl Message) -> Result<(), Rejection> {
        self.write_versioned(path, FIRST_FORMAT_VERSION, message).await
    }

    /// Writes a file that nodes without the key must read too.
    pub(crate) async fn write_unencrypted(&self, path: &Path, message: &impl Message) -> Result<(), Rejection> {
        self.write_checked(path, frame(FIRST_FORMAT_VERSION, &message.encode_to_vec())).await
    }

    pub(crate) async fn write_versioned(
        &self,
        path: &Path,
        version: u32,
        message: &impl Message,
    ) -> Result<(), Rejection> {
        let (mut bytes, salt) = (frame(version, &message.encode_to_vec()), random_name()?);
        if let Some(key) = self.file_key(path, self.key_id(), &salt)? {
            let payload = [&self.key_id().to_le_bytes()[..], &salt, &key.encrypt(0, &bytes)].concat();
            bytes = frame(ENCRYPTED_FORMAT_VERSION, &payload);
        }
        self.write_checked(path, bytes).await
    }

    pub(crate) async fn read_framed<M: Message + Default>(&self, path: &Path) -> Result<M, Rejection> {
        let mut bytes = self.read_whole(path).await?;
        if let Some((ENCRYPTED_FORMAT_VERSION, payload)) = unframe(&bytes) {
            bytes = self.decrypt_frame(path, payload)?;
        }
        let (version, payload) = unframe(&bytes).ok_or_else(|| self.damage(path, "its checksum is wrong"))?;
        if !(FIRST_FORMAT_VERSION..=BACKUP_FORMAT_VERSION).contains(&version) {
            let message = format!("{}/{path} has format {version}, which needs a newer release", self.url);
            return Err(failure(FEATURE_NOT_SUPPORTED, message));
        }
        M::decode(payload).map_err(|error| self.damage(path, &error.to_string()))
    }

    fn decrypt_frame(&self, path: &Path, payload: &[u8]) -> Result<Vec<u8>, Rejection> {
        let damaged = || self.damage(path, "it cannot be decrypted");
        let (key_id, rest) = payload.split_first_chunk::<8>().ok_or_else(damaged)?;
        let (salt, encrypted) = rest.split_at_checked(NAME_BYTES).ok_or_else(damaged)?;
        let key = self.file_key(path, u64::from_le_bytes(*key_id), salt)?;
        key.and_then(|key| key.decrypt(0, encrypted)).ok_or_else(damaged)
    }

    /// The file is read back, since a store may lose what it has acknowledged.
    async fn write_checked(&self, path: &Path, bytes: Vec<u8>) -> Result<(), Rejection> {
        self.request("write", path, self.objects.put(path, bytes.clone().into())).await?;
        if self.read_whole(path).await? != bytes {
            return Err(self.damage(path, "it is not what was written"));
        }
        Ok(())
    }

    async fn read_whole(&self, path: &Path) -> Result<Vec<u8>, Rejection> {
        self.request("read", path, async { self.objects.get(path).await?.bytes().await }).await.map(Vec::from)
    }
}

fn frame(version: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &version.to_le_bytes(), payload].concat();
    bytes.extend_from_slice(digest(&SHA256, &bytes).as_ref());
    bytes
}

fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (covered, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let (version, payload) = covered.strip_prefix(MAGIC)?.split_first_chunk()?;
    (digest(&SHA256, covered).as_ref() == checksum).then_some((u32::from_le_bytes(*version), payload))
}
