//! The owner of a directory, in `meta/identity`. The file is written once; later only the starts in it change.

use std::io::Read;
use std::path::{Path, PathBuf};

use meridian_proto::start::{PastStart, ProcessStart};
use meridian_proto::{ClusterId, Incarnation, NodeId, StartNonce, wire};
use prost::Message;

use crate::error::MetaError;
use crate::log::{LogError, read_whole, write_whole};

const IDENTITY_KIND: u8 = 1;
/// Format version of the whole directory. A newer one is rejected with its number.
const FORMAT_VERSION: u32 = 1;
/// Most starts that are kept while the cluster cannot be told of them. The first and the latest ones are kept: the
/// cluster knows the first, or has heard of one whose answer was lost.
const STARTS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Number of the node's starts so far, including the current one.
    pub incarnation: Incarnation,
    /// Nonces of the latest starts. The first is the last one that the cluster is known to have heard of; the last is
    /// the current one.
    pub starts: Vec<PastStart>,
    /// How much of the member's log must exist in the directory.
    pub stage: JoinStage,
}

/// Progress of a new member. A directory with less than its stage requires has lost its log, and perhaps a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinStage {
    /// The member is creating the cluster. It starts the group alone, and writes the default number of replicas of each
    /// chunk into the catalog.
    Founding { replication_factor: u16 },
    /// The cluster has accepted the node, but the leader may not have sent any entries yet.
    Joining,
    /// The directory has a log.
    Joined,
}

#[derive(Clone, PartialEq, Message)]
struct IdentityMessage {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(uint64, tag = "3")]
    node: u64,
    #[prost(uint64, tag = "4")]
    incarnation: u64,
    #[prost(enumeration = "StageNumber", tag = "5")]
    stage: i32,
    /// Set only in the stage `Founding`.
    #[prost(uint32, tag = "6")]
    replication_factor: u32,
    #[prost(message, repeated, tag = "7")]
    starts: Vec<wire::PastStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
enum StageNumber {
    Unspecified = 0,
    Founding = 1,
    Joining = 2,
    Settled = 3,
}

#[derive(Clone, Debug)]
pub struct IdentityFile {
    path: PathBuf,
}

impl IdentityFile {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("identity") }
    }

    /// Reads the identity; `None` for a directory that does not belong to any node yet.
    ///
    /// # Errors
    /// When the file is damaged or of a newer format.
    pub fn read(&self) -> Result<Option<MemberIdentity>, MetaError> {
        let Some((kind, payload)) = read_whole(&self.path)? else { return Ok(None) };
        let damaged = || LogError::Damaged {
            path: self.path.clone(),
            position: 0,
            what: "it is not an identity file".to_owned(),
        };
        let message = IdentityMessage::decode(payload.as_slice()).map_err(|_| damaged())?;
        if message.version > FORMAT_VERSION {
            let newer = LogError::Newer { path: self.path.clone(), found: message.version, known: FORMAT_VERSION };
            return Err(newer.into());
        }
        let cluster = message.cluster.parse().map_err(|_| damaged())?;
        let stage = match message.stage() {
            StageNumber::Founding => {
                let factor = u16::try_from(message.replication_factor).map_err(|_| damaged())?;
                JoinStage::Founding { replication_factor: factor.max(1) }
            }
            StageNumber::Joining => JoinStage::Joining,
            StageNumber::Settled => JoinStage::Joined,
            StageNumber::Unspecified => return Err(damaged().into()),
        };
        if kind != IDENTITY_KIND || message.node == 0 {
            return Err(damaged().into());
        }
        Ok(Some(MemberIdentity {
            cluster,
            node: NodeId(message.node),
            incarnation: Incarnation(message.incarnation),
            starts: message.starts.into_iter().map(Into::into).collect(),
            stage,
        }))
    }

    /// Writes the identity. Returns once it is durable.
    pub fn save(&self, identity: &MemberIdentity) -> Result<(), MetaError> {
        let (stage, replication_factor) = match identity.stage {
            JoinStage::Founding { replication_factor } => (StageNumber::Founding, replication_factor),
            JoinStage::Joining => (StageNumber::Joining, 0),
            JoinStage::Joined => (StageNumber::Settled, 0),
        };
        let message = IdentityMessage {
            version: FORMAT_VERSION,
            cluster: identity.cluster.to_string(),
            node: identity.node.0,
            incarnation: identity.incarnation.0,
            stage: stage.into(),
            replication_factor: replication_factor.into(),
            starts: identity.starts.iter().copied().map(Into::into).collect(),
        };
        Ok(write_whole(&self.path, IDENTITY_KIND, &message.encode_to_vec())?)
    }

    /// Counts a start of the node durably, before the process sends anything in the node's name (R3).
    pub fn count_start(&self, identity: &mut MemberIdentity, nonce: StartNonce) -> Result<(), MetaError> {
        identity.count_start(nonce);
        self.save(identity)
    }
}

impl MemberIdentity {
    /// The identity of a directory before its first start.
    #[must_use]
    pub fn new(cluster: ClusterId, node: NodeId, stage: JoinStage) -> Self {
        Self { cluster, node, incarnation: Incarnation(0), starts: Vec::new(), stage }
    }

    /// The current start, as other nodes are told of it.
    #[must_use]
    pub fn start(&self) -> ProcessStart {
        let mut before = self.starts.clone();
        let present = before.pop_if(|last| last.incarnation == self.incarnation);
        let nonce = present.map_or(StartNonce::NONE, |present| present.nonce);
        ProcessStart { node: self.node, incarnation: self.incarnation, nonce, before }
    }

    /// The next start, if it gets this nonce.
    #[must_use]
    pub fn next_start(&self, nonce: StartNonce) -> ProcessStart {
        let mut next = self.clone();
        next.count_start(nonce);
        next.start()
    }

    fn count_start(&mut self, nonce: StartNonce) {
        self.incarnation = Incarnation(self.incarnation.0 + 1);
        self.starts.push(PastStart { incarnation: self.incarnation, nonce });
        if self.starts.len() > STARTS_MAX {
            self.starts.remove(1);
        }
    }

    /// Notes that the cluster has heard of the current start. Earlier starts are no longer needed.
    pub fn note_heard(&mut self) {
        let present = self.incarnation;
        self.starts.retain(|start| start.incarnation == present);
    }
}

/// A nonce for a new start.
///
/// # Errors
/// When the machine's source of random numbers cannot be read.
pub fn random_nonce() -> Result<StartNonce, MetaError> {
    let nonce = u64::from_le_bytes(random_bytes()?);
    Ok(StartNonce(nonce.max(1)))
}

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], MetaError> {
    let path = Path::new("/dev/urandom");
    let mut bytes = [0; N];
    let read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut bytes));
    read.map_err(|source| MetaError::Io { what: "read", path: path.to_owned(), source })?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_back_and_counts_starts() {
        let directory = tempfile::tempdir().unwrap();
        let file = IdentityFile::new(directory.path());
        assert_eq!(file.read().unwrap(), None);
        let stage = JoinStage::Founding { replication_factor: 2 };
        let mut identity = MemberIdentity::new(ClusterId(77), NodeId(3), stage);
        file.save(&identity).unwrap();
        file.count_start(&mut identity, StartNonce(5)).unwrap();
        assert_eq!(identity.incarnation, Incarnation(1));
        assert_eq!(file.read().unwrap(), Some(identity));
    }

    #[test]
    fn starts_are_kept_until_one_is_acknowledged() {
        let mut identity = MemberIdentity::new(ClusterId(77), NodeId(3), JoinStage::Joined);
        let past = |incarnation, nonce| PastStart { incarnation: Incarnation(incarnation), nonce: StartNonce(nonce) };
        identity.count_start(StartNonce(10));
        identity.note_heard();
        identity.count_start(StartNonce(20));
        identity.count_start(StartNonce(30));
        let start = identity.start();
        assert_eq!((start.incarnation.0, start.nonce.0), (3, 30));
        assert_eq!(start.before, [past(1, 10), past(2, 20)]);
        assert_eq!(identity.next_start(StartNonce(40)).before.last(), Some(&past(3, 30)));
        for nonce in 0..1000 {
            identity.count_start(StartNonce(100 + nonce));
        }
        assert_eq!((identity.starts.len(), identity.starts[0]), (STARTS_MAX, past(1, 10)));
        identity.note_heard();
        assert_eq!(identity.start().before, []);
    }

    #[test]
    fn a_newer_format_is_rejected_with_its_version() {
        let directory = tempfile::tempdir().unwrap();
        let message = IdentityMessage { version: 9, cluster: ClusterId(1).to_string(), node: 1, ..Default::default() };
        write_whole(&directory.path().join("identity"), IDENTITY_KIND, &message.encode_to_vec()).unwrap();
        let error = IdentityFile::new(directory.path()).read().unwrap_err().to_string();
        assert!(error.contains("format version 9"), "{error}");
    }
}
