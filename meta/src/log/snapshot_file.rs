//! The Raft snapshot file: a record for each part. The record type is the format version.

use std::path::{Path, PathBuf};

use super::files::{RecordFileReader, write_records};
use super::{LogError, RaftSnapshot, SnapshotDecoder};

/// Record type of a whole snapshot, as 0.1.0 wrote it.
const WHOLE: u8 = 1;
/// Record type of a part.
const PART: u8 = 2;

#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: PathBuf,
}

impl SnapshotFile {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("image") }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn read(&self) -> Result<Option<RaftSnapshot>, LogError> {
        let Some(mut records) = RecordFileReader::open(&self.path)? else { return Ok(None) };
        let mut decoder = SnapshotDecoder::default();
        loop {
            let position = records.position();
            let decoded = match records.read()? {
                (WHOLE, payload) => RaftSnapshot::decode_v1(&payload).map(Some),
                (PART, payload) => decoder.add(&payload),
                (kind, _) => {
                    return Err(LogError::Newer { path: self.path.clone(), found: kind.into(), known: PART.into() });
                }
            };
            if let Some(snapshot) = decoded.map_err(|what| LogError::damaged(&self.path, position, what))? {
                return records.finish().map(|()| Some(snapshot));
            }
        }
    }

    /// Writes the snapshot, one part at a time. Returns once it is durable.
    pub fn save(&self, snapshot: &RaftSnapshot) -> Result<(), LogError> {
        write_records(&self.path, PART, snapshot.parts())
    }
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::tests::snapshot;
    use super::*;

    #[test]
    fn a_snapshot_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        assert_eq!(file.read().unwrap(), None);
        for snapshot in [snapshot(&"long".repeat(200_000)), RaftSnapshot::default()] {
            file.save(&snapshot).unwrap();
            assert!(file.read().unwrap() == Some(snapshot));
        }
    }

    #[test]
    fn every_cut_and_every_flipped_bit_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        write_records(file.path(), PART, snapshot("value").parts_of(12)).unwrap();
        assert_eq!(file.read().unwrap(), Some(snapshot("value")));
        let bytes = std::fs::read(file.path()).unwrap();
        let is_damage = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            matches!(file.read(), Err(LogError::Damaged { .. }))
        };
        assert!(is_damage(&bytes.repeat(2)));
        for length in 0..bytes.len() {
            assert!(is_damage(&bytes[..length]), "{length} of {} bytes", bytes.len());
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(is_damage(&flipped), "bit {bit}");
        }
    }

    #[test]
    fn a_newer_format_is_rejected_with_its_version() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        write_records(file.path(), PART + 1, [b"later"]).unwrap();
        assert!(file.read().unwrap_err().to_string().ends_with("has format version 3, this program reads up to 2"));
    }

    #[test]
    fn the_released_format_is_read_and_saved_again() {
        let released = SnapshotFile::new(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/0.1.0"));
        let snapshot = released.read().unwrap().unwrap();
        assert_eq!(snapshot.last.map(|last| last.index), Some(9999));
        assert_eq!(snapshot.members.voters, [[1].into()]);
        let chunks = snapshot
            .catalog
            .catalog_objects()
            .filter(|catalog_object| matches!(catalog_object, meridian_proto::catalog::CatalogObject::Chunk(_)));
        assert_eq!(chunks.count(), 4);

        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        file.save(&snapshot).unwrap();
        assert_eq!(file.read().unwrap(), Some(snapshot));
    }
}
