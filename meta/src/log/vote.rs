//! The vote file. A member that forgot its vote could vote twice in one term, so a missing or damaged vote beside a log
//! keeps it from starting.

use std::path::{Path, PathBuf};

use prost::Message;

use super::encoding::VoteMessage;
use super::files::{read_whole, write_whole};
use super::{LogError, StoredVote};

const VOTE_KIND: u8 = 1;
const VOTE_VERSION: u32 = 1;

#[derive(Clone, Debug)]
pub struct VoteFile {
    path: PathBuf,
}

impl VoteFile {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("vote") }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the vote; `None` when none was ever saved.
    pub fn read(&self) -> Result<Option<StoredVote>, LogError> {
        let Some((kind, payload)) = read_whole(&self.path)? else { return Ok(None) };
        let message = VoteMessage::decode(payload.as_slice());
        let (VOTE_KIND, Ok(message)) = (kind, message) else {
            return Err(LogError::damaged(&self.path, 0, "the record is not a vote"));
        };
        if message.version > VOTE_VERSION {
            return Err(LogError::Newer { path: self.path.clone(), found: message.version, known: VOTE_VERSION });
        }
        Ok(Some(message.into()))
    }

    /// Writes the vote. Returns once it is durable.
    pub fn save(&self, vote: StoredVote) -> Result<(), LogError> {
        let StoredVote { term, node, committed } = vote;
        let message = VoteMessage { version: VOTE_VERSION, term, node, committed };
        write_whole(&self.path, VOTE_KIND, &message.encode_to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_is_there_after_it_was_saved() {
        let directory = tempfile::tempdir().unwrap();
        let file = VoteFile::new(directory.path());
        assert_eq!(file.read().unwrap(), None);
        for term in 1..4 {
            let vote = StoredVote { term, node: 7, committed: term % 2 == 0 };
            file.save(vote).unwrap();
            assert_eq!(VoteFile::new(directory.path()).read().unwrap(), Some(vote));
        }
    }

    #[test]
    fn corrupt_vote_is_always_detected() {
        let directory = tempfile::tempdir().unwrap();
        let file = VoteFile::new(directory.path());
        file.save(StoredVote { term: 300, node: 2, committed: true }).unwrap();
        let bytes = std::fs::read(file.path()).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(file.path(), damaged).unwrap();
            assert!(matches!(file.read(), Err(LogError::Damaged { position: 0, .. })), "bit {bit}");
        }
        for length in 0..bytes.len() {
            std::fs::write(file.path(), &bytes[..length]).unwrap();
            assert!(file.read().is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_half_written_new_vote_leaves_the_old_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = VoteFile::new(directory.path());
        let vote = StoredVote { term: 3, node: 2, committed: false };
        file.save(vote).unwrap();
        std::fs::write(directory.path().join("vote.new"), [1, 2, 3]).unwrap();
        assert_eq!(file.read().unwrap(), Some(vote));
    }
}
