//! The file `seen`: the newest catalog that the node has acted on (R15).
//!
//! The file has two blocks, which are overwritten in turn. A torn write so leaves the previous record, and a full disk
//! needs no new space.
//!
//! Layout: "The catalog that a data node has seen" in `docs/internals/format/shard.md`.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use meridian_proto::{CatalogVersion, StartNonce, frame};

use crate::identity::{IdentityError, io_error, replace};

const SEEN_FILE: &str = "seen";
const RECORD_TYPE: u8 = 2;
/// Distance between the two records. A write to one of them cannot tear the other.
const BLOCK_BYTES: usize = 4096;

/// A version of the catalog in one of its timelines. The default lies before every timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenCatalog {
    pub version: CatalogVersion,
    pub timeline: StartNonce,
}

pub struct SeenFile {
    path: PathBuf,
    file: File,
    /// The block with the older record.
    next: usize,
}

/// When the node last noted a catalog, in microseconds since 1970.
pub fn written_at(directory: &Path) -> Option<i64> {
    let modified = fs::metadata(directory.join(SEEN_FILE)).ok()?.modified().ok()?;
    modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_micros().try_into().ok()
}

impl SeenFile {
    /// Opens the file of a directory. A missing one is created.
    pub fn open(directory: &Path) -> Result<Self, IdentityError> {
        let path = directory.join(SEEN_FILE);
        let newest = newest(&path)?;
        if newest.is_none() {
            replace(directory, SEEN_FILE, &encode(SeenCatalog::default()).repeat(2))?;
        }
        let file = File::options().write(true).open(&path).map_err(io_error("open", &path))?;
        Ok(Self { path, file, next: newest.map_or(0, |(block, _)| 1 - block) })
    }

    /// Returns once the record is durable.
    pub fn save(&mut self, seen: SeenCatalog) -> Result<(), IdentityError> {
        let written = self.file.write_all_at(&encode(seen), (self.next * BLOCK_BYTES) as u64);
        written.and_then(|()| self.file.sync_data()).map_err(io_error("write", &self.path))?;
        self.next = 1 - self.next;
        Ok(())
    }
}

/// The newest record of a directory; the default for a new directory, and for one of a release without this file.
pub fn read(directory: &Path) -> Result<SeenCatalog, IdentityError> {
    Ok(newest(&directory.join(SEEN_FILE))?.map_or_default(|(_, seen)| seen))
}

/// The newest record with the number of its block; `None` without a file.
fn newest(path: &Path) -> Result<Option<(usize, SeenCatalog)>, IdentityError> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(io_error("read", path))?,
    };
    let records = bytes.chunks(BLOCK_BYTES).take(2).enumerate();
    let records = records.filter_map(|(block, bytes)| Some((block, decode(bytes)?)));
    let damaged = || IdentityError::Damaged { path: path.to_owned(), reason: "it has no intact record".to_owned() };
    records.max_by_key(|(_, seen)| seen.version).map(Some).ok_or_else(damaged)
}

fn encode(seen: SeenCatalog) -> Vec<u8> {
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    frame::encode(RECORD_TYPE, [seen.version.0, seen.timeline.0].map(u64::to_le_bytes).as_flattened(), &mut block);
    block.resize(BLOCK_BYTES, 0);
    block
}

fn decode(block: &[u8]) -> Option<SeenCatalog> {
    let record = frame::decode(block).ok().filter(|record| record.kind == RECORD_TYPE)?;
    let ([version, timeline_segment], []) = record.payload.as_chunks::<8>() else { return None };
    Some(SeenCatalog {
        version: CatalogVersion(u64::from_le_bytes(*version)),
        timeline: StartNonce(u64::from_le_bytes(*timeline_segment)),
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn seen(version: u64) -> SeenCatalog {
        SeenCatalog { version: CatalogVersion(version), timeline: StartNonce(version + 100) }
    }

    #[test]
    fn a_torn_write_leaves_the_previous_record_and_two_are_damage() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, path) = (directory.path(), directory.path().join(SEEN_FILE));
        assert_eq!(read(directory).unwrap(), SeenCatalog::default());
        for version in 1..=3 {
            SeenFile::open(directory).unwrap().save(seen(version)).unwrap();
            assert_eq!(read(directory).unwrap(), seen(version));
        }
        let mut file = SeenFile::open(directory).unwrap();
        (4..=5).for_each(|version| file.save(seen(version)).unwrap());
        let tear = |block: usize| file.file.write_all_at(&[0xff; 8], (block * BLOCK_BYTES + 20) as u64).unwrap();
        tear(0);
        assert_eq!(read(directory).unwrap(), seen(4));
        tear(1);
        assert_matches!(read(directory), Err(IdentityError::Damaged { path: named, .. }) if named == path);
    }
}
