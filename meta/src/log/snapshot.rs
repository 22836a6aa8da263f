//! A Raft snapshot: the catalog as of one entry. With it, the log up to that entry can be deleted.
//!
//! A snapshot is saved and sent as the same sequence of parts, so its bytes are never whole in memory. Each part has
//! the checksum of all parts before it. A missing part, or one of another snapshot, is therefore noticed.

use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes, BytesMut};
use rkyv::rancor;
use rkyv::util::AlignedVec;

use super::encoding::{EntryIdMessage, MembersMessage, decode_members};
use super::{EntryId, MemberConfig};
use crate::catalog::Catalog;
use crate::catalog::snapshot::CatalogDecoder;

/// Bytes of the catalog in one part. That is 6,000 chunks, few enough to encode between two heartbeats.
const PART_BYTES_MAX: usize = 256 << 10;

/// The catalog as of one entry. Clones share the catalog's objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftSnapshot {
    /// The last entry that the snapshot includes.
    pub last: Option<EntryId>,
    /// The entry that set the current members.
    pub members_set_by: Option<EntryId>,
    pub members: MemberConfig,
    pub catalog: Catalog,
}

/// Builds a snapshot from its parts. A first part starts a new snapshot, and an error drops the unfinished one.
#[derive(Default)]
pub struct SnapshotDecoder(Option<PartialSnapshot>);

#[derive(Default)]
struct PartialSnapshot {
    head: SnapshotHead,
    catalog: CatalogDecoder,
    /// The beginning of a message that the next part continues.
    rest: BytesMut,
    checksum: u32,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotPart {
    /// Present in the first part only.
    #[prost(message, optional, tag = "1")]
    head: Option<SnapshotHead>,
    /// CRC-32C of all earlier parts.
    #[prost(fixed32, tag = "2")]
    checksum_before: u32,
    /// A stretch of the catalog's messages, each behind its length. A part may end within a message.
    #[prost(bytes = "bytes", tag = "3")]
    catalog: Bytes,
    #[prost(bool, tag = "4")]
    is_last: bool,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotHead {
    #[prost(message, optional, tag = "1")]
    last: Option<EntryIdMessage>,
    #[prost(message, optional, tag = "2")]
    members_set_by: Option<EntryIdMessage>,
    #[prost(message, required, tag = "3")]
    members: MembersMessage,
}

/// A whole snapshot as 0.1.0 saved and sent it. Positions are (term, node, index).
#[derive(rkyv::Archive, rkyv::Deserialize)]
struct RaftSnapshotV1 {
    last: (u64, u64, u64),
    has_last: bool,
    members_set_by: (u64, u64, u64),
    has_members: bool,
    /// The members, encoded as in log entries.
    members: Vec<u8>,
    catalog: Vec<u8>,
}

impl RaftSnapshot {
    /// The snapshot's parts. Each is encoded when it is asked for.
    pub fn parts(&self) -> impl Iterator<Item = Vec<u8>> + Send + '_ {
        self.parts_of(PART_BYTES_MAX)
    }

    pub(super) fn parts_of(&self, bytes_max: usize) -> impl Iterator<Item = Vec<u8>> + Send + '_ {
        let mut head = Some(SnapshotHead {
            last: self.last.map(Into::into),
            members_set_by: self.members_set_by.map(Into::into),
            members: self.members.clone().into(),
        });
        let (mut messages, mut pending, mut checksum_before) = (self.catalog.messages().fuse(), BytesMut::new(), 0);
        std::iter::from_fn(move || {
            // Bytes beyond the part show that another part follows.
            while pending.len() <= bytes_max
                && let Some(message) = messages.next()
            {
                pending.put_u32_le(u32::try_from(message.len()).expect("an object is shorter than 4 GiB"));
                pending.put_slice(&message);
            }
            if pending.is_empty() {
                return None;
            }
            let catalog = pending.split_to(pending.len().min(bytes_max)).freeze();
            let part = SnapshotPart { head: head.take(), checksum_before, catalog, is_last: pending.is_empty() };
            let bytes = part.encode_to_vec();
            checksum_before = crc32c::crc32c_append(checksum_before, &bytes);
            Some(bytes)
        })
    }

    /// Reads a snapshot of version 1, after checking the bytes.
    pub fn decode_v1(bytes: &[u8]) -> Result<Self, String> {
        let mut aligned: AlignedVec = AlignedVec::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        let snapshot =
            rkyv::from_bytes::<RaftSnapshotV1, rancor::Error>(&aligned).map_err(|error| error.to_string())?;
        let entry_id = |(term, node, index)| EntryId { term, node, index };
        Ok(Self {
            last: snapshot.has_last.then(|| entry_id(snapshot.last)),
            members_set_by: snapshot.has_members.then(|| entry_id(snapshot.members_set_by)),
            members: decode_members(&snapshot.members).ok_or("the members are unreadable")?,
            catalog: Catalog::decode(&snapshot.catalog).map_err(|error| error.to_string())?,
        })
    }
}

impl SnapshotDecoder {
    /// Adds a part, and returns the snapshot after its last one.
    pub fn add(&mut self, bytes: &[u8]) -> Result<Option<RaftSnapshot>, String> {
        let earlier = self.0.take();
        let part = SnapshotPart::decode(bytes).map_err(|error| error.to_string())?;
        let snapshot = part.head.map(|head| PartialSnapshot { head, ..PartialSnapshot::default() }).or(earlier);
        let snapshot = snapshot.filter(|snapshot| snapshot.checksum == part.checksum_before);
        let mut snapshot = snapshot.ok_or("a part of the Raft snapshot is missing, or belongs to another one")?;
        snapshot.checksum = crc32c::crc32c_append(snapshot.checksum, bytes);
        snapshot.add_messages(&part.catalog)?;
        if part.is_last {
            return snapshot.finish().map(Some);
        }
        self.0 = Some(snapshot);
        Ok(None)
    }
}

impl PartialSnapshot {
    fn add_messages(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.rest.put_slice(bytes);
        while let Some((length, rest)) = self.rest.split_first_chunk()
            && let Some(message) = rest.get(..u32::from_le_bytes(*length) as usize)
        {
            self.catalog.add(message).map_err(|error| error.to_string())?;
            self.rest.advance(length.len() + message.len());
        }
        Ok(())
    }

    fn finish(self) -> Result<RaftSnapshot, String> {
        if !self.rest.is_empty() {
            return Err("the Raft snapshot ends within an object".to_owned());
        }
        Ok(RaftSnapshot {
            last: self.head.last.map(Into::into),
            members_set_by: self.head.members_set_by.map(Into::into),
            members: self.head.members.into(),
            catalog: self.catalog.finish().map_err(|error| error.to_string())?,
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use meridian_proto::command::MetaCommand;

    use super::*;

    /// A Raft snapshot whose catalog has one setting with this value.
    pub fn snapshot(value: &str) -> RaftSnapshot {
        let (id, mut catalog) = (EntryId { term: 3, node: 1, index: 900 }, Catalog::default());
        catalog.apply(1, MetaCommand::SetSetting { name: "a".into(), value: Some(value.into()) }).unwrap();
        catalog.take_changed();
        let addresses = [(1, "a:1".to_owned()), (4, "b:1".to_owned())].into();
        let members = MemberConfig { voters: vec![[1, 2, 3].into()], addresses };
        RaftSnapshot { last: Some(id), members_set_by: Some(EntryId { index: 5, ..id }), members, catalog }
    }

    fn decode(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Option<RaftSnapshot>, String> {
        let mut decoder = SnapshotDecoder::default();
        parts.into_iter().try_fold(None, |_, part| decoder.add(part.as_ref()))
    }

    #[test]
    fn parts_may_end_at_any_byte() {
        for snapshot in [snapshot("value"), RaftSnapshot::default()] {
            for bytes_max in 1..60 {
                assert_eq!(decode(snapshot.parts_of(bytes_max)), Ok(Some(snapshot.clone())), "{bytes_max}");
            }
        }
    }

    #[test]
    fn a_snapshot_arrives_whole_or_not_at_all() {
        let long = |letter: &str| snapshot(&letter.repeat(2 * PART_BYTES_MAX));
        let [a, b] = ["a", "b"].map(|letter| long(letter).parts().collect::<Vec<_>>());
        assert!(a.iter().all(|part| part.len() < PART_BYTES_MAX + 100), "a long object is cut too");
        assert!(decode([&a[1], &a[2]]).is_err());
        assert!(decode([&a[0], &a[2]]).is_err());
        assert!(decode([&a[0], &a[1], &a[1], &a[2]]).is_err());
        assert!(decode([&a[0], &b[1], &a[2]]).is_err());
        assert_eq!(decode([&a[0], &a[1]]), Ok(None));
        assert!(decode([&b[0], &a[0], &a[1], &a[2]]) == Ok(Some(long("a"))));
    }

    #[test]
    fn random_bytes_of_a_peer_are_an_error_and_no_panic() {
        for length in 0..200 {
            let bytes: Vec<u8> = (0..length).map(|n| (n * 37 + length) as u8).collect();
            assert!(RaftSnapshot::decode_v1(&bytes).is_err() && decode([bytes]).is_err(), "{length}");
        }
    }
}
