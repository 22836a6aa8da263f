//! The image file: the catalog as of one entry. With it, the log up to that entry can be deleted.
//!
//! Its payload is an [`ImageV1`] in rkyv's archived form. That type is never changed; a later form gets a new type and
//! a new record type. A payload that is longer than a record is cut into several records. All but the last have the
//! type [`IMAGE_PART`].

use std::path::{Path, PathBuf};

use rkyv::rancor;
use rkyv::util::AlignedVec;

use super::encoding::{decode_members, encode_members};
use super::files::{read_records, write_records};
use super::{EntryId, LogError, Members};

/// Record type of an [`ImageV1`], or of its last part.
const IMAGE_V1: u8 = 1;
/// Record type of a part that is followed by another one.
const IMAGE_PART: u8 = 2;
/// Longest part. 64 MiB hold about 600,000 chunks.
const PART_BYTES_MAX: usize = 64 << 20;

/// The catalog as of one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogImage {
    /// The last entry that the image includes.
    pub last: Option<EntryId>,
    /// The entry that set the current members.
    pub members_set_by: Option<EntryId>,
    pub members: Members,
    /// The output of `Catalog::encode`.
    pub catalog: Vec<u8>,
}

/// The archived form of an image. Positions are (term, node, index). (0, 0, 0) means none, since the first term is 1.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct ImageV1 {
    last: (u64, u64, u64),
    has_last: bool,
    members_set_by: (u64, u64, u64),
    has_members: bool,
    /// The members, encoded as in log entries.
    members: Vec<u8>,
    catalog: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct ImageFile {
    path: PathBuf,
}

impl ImageFile {
    #[must_use]
    pub fn new(folder: &Path) -> Self {
        Self { path: folder.join("image") }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn read(&self) -> Result<Option<CatalogImage>, LogError> {
        let Some(records) = read_records(&self.path)? else { return Ok(None) };
        let damaged = |what: String| LogError::damaged(&self.path, 0, what);
        let (mut bytes, last) = (Vec::new(), records.len() - 1);
        for (number, (kind, payload)) in records.into_iter().enumerate() {
            if kind > IMAGE_PART {
                return Err(LogError::Newer { path: self.path.clone(), found: kind.into(), known: IMAGE_PART.into() });
            }
            if (kind == IMAGE_V1) != (number == last) {
                return Err(damaged(format!("part {number} of {last} is missing or is not the last one")));
            }
            bytes.extend(payload);
        }
        CatalogImage::decode(&bytes).map(Some).map_err(damaged)
    }

    /// Writes the image. Returns once it is durable.
    pub fn save(&self, image: &CatalogImage) -> Result<(), LogError> {
        self.save_in_parts(image, PART_BYTES_MAX)
    }

    fn save_in_parts(&self, image: &CatalogImage, part_bytes_max: usize) -> Result<(), LogError> {
        let bytes = image.encode().map_err(|what| LogError::damaged(&self.path, 0, what))?;
        let mut records: Vec<_> = bytes.chunks(part_bytes_max).map(|part| (IMAGE_PART, part)).collect();
        if let Some((kind, _)) = records.last_mut() {
            *kind = IMAGE_V1;
        }
        write_records(&self.path, &records)
    }
}

impl CatalogImage {
    /// Encodes the image in the form that is stored and sent to other members.
    pub fn encode(&self) -> Result<Vec<u8>, String> {
        let image = ImageV1 {
            last: raw(self.last),
            has_last: self.last.is_some(),
            members_set_by: raw(self.members_set_by),
            has_members: self.members_set_by.is_some(),
            members: encode_members(&self.members),
            catalog: self.catalog.clone(),
        };
        let bytes = rkyv::to_bytes::<rancor::Error>(&image).map_err(|error| error.to_string())?;
        Ok(bytes.into_vec())
    }

    /// Reads the output of [`CatalogImage::encode`], after checking the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let mut aligned: AlignedVec = AlignedVec::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        let image = rkyv::from_bytes::<ImageV1, rancor::Error>(&aligned).map_err(|error| error.to_string())?;
        Ok(Self {
            last: image.has_last.then(|| entry_id(image.last)),
            members_set_by: image.has_members.then(|| entry_id(image.members_set_by)),
            members: decode_members(&image.members).ok_or("the members are unreadable")?,
            catalog: image.catalog,
        })
    }
}

fn raw(id: Option<EntryId>) -> (u64, u64, u64) {
    id.map_or((0, 0, 0), |id| (id.term, id.node, id.index))
}

fn entry_id((term, node, index): (u64, u64, u64)) -> EntryId {
    EntryId { term, node, index }
}

#[cfg(test)]
mod tests {
    use meridian_proto::frame;

    use super::*;

    fn image() -> CatalogImage {
        let id = EntryId { term: 3, node: 1, index: 900 };
        CatalogImage {
            last: Some(id),
            members_set_by: Some(EntryId { index: 5, ..id }),
            members: Members {
                voters: vec![[1, 2, 3].into()],
                addresses: [(1, "a:1".to_owned()), (4, "b:1".to_owned())].into(),
            },
            catalog: b"nouns".to_vec(),
        }
    }

    #[test]
    fn an_image_is_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let file = ImageFile::new(folder.path());
        assert_eq!(file.read().unwrap(), None);
        file.save(&image()).unwrap();
        assert_eq!(file.read().unwrap(), Some(image()));
        file.save(&CatalogImage::default()).unwrap();
        assert_eq!(file.read().unwrap(), Some(CatalogImage::default()));
    }

    #[test]
    fn an_image_longer_than_a_record_is_saved_in_parts() {
        let folder = tempfile::tempdir().unwrap();
        let file = ImageFile::new(folder.path());
        for part_bytes in [1, 7, 100, 10_000] {
            file.save_in_parts(&image(), part_bytes).unwrap();
            assert_eq!(file.read().unwrap(), Some(image()), "{part_bytes}");
        }
        file.save_in_parts(&image(), 40).unwrap();
        let bytes = std::fs::read(file.path()).unwrap();
        for length in 0..bytes.len() {
            std::fs::write(file.path(), &bytes[..length]).unwrap();
            assert!(file.read().is_err(), "{length} of {} bytes", bytes.len());
        }
        for part in 0..2 {
            let part_bytes = frame::FRAME_HEADER_BYTES + 40;
            let without = [&bytes[..part * part_bytes], &bytes[(part + 1) * part_bytes..]].concat();
            std::fs::write(file.path(), without).unwrap();
            assert!(file.read().is_err(), "without part {part}");
        }
    }

    #[test]
    fn every_flipped_bit_of_an_image_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let file = ImageFile::new(folder.path());
        file.save_in_parts(&image(), 40).unwrap();
        let bytes = std::fs::read(file.path()).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(file.path(), damaged).unwrap();
            assert!(file.read().is_err(), "bit {bit}");
        }
    }

    #[test]
    fn random_bytes_of_a_peer_are_an_error_and_no_panic() {
        for length in 0..200 {
            let bytes: Vec<u8> = (0..length).map(|n| (n * 37 + length) as u8).collect();
            assert!(CatalogImage::decode(&bytes).is_err(), "{length}");
        }
    }
}
