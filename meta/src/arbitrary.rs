//! Entry points for fuzzing (`fuzz/`) and for the replay of its corpus. They read arbitrary bytes as the data that
//! members store and send. The only possible results are values, rejections and errors.

use crate::catalog::{Catalog, CommandProposal};
use crate::log::{RaftSnapshot, SnapshotDecoder, decode_entry, encode_entry};

/// Byte 0 selects how the rest is read: as a log entry, as a Raft snapshot, as a catalog in a snapshot, or as
/// proposals. Each proposal follows its length (2 bytes, little endian), and all are applied in order.
pub fn meta_arbitrary(bytes: &[u8]) {
    let Some((kind, rest)) = bytes.split_first() else { return };
    match kind {
        0 => {
            if let Some(entry) = decode_entry(rest) {
                assert_eq!(decode_entry(&encode_entry(&entry)), Some(entry), "an entry is read as it was written");
            }
        }
        1 => {
            let mut decoder = SnapshotDecoder::default();
            if let Ok(Some(snapshot)) = RaftSnapshot::decode_v1(rest).map(Some).or_else(|_| decoder.add(rest)) {
                let again = snapshot.parts().try_fold(None, |_, part| decoder.add(&part));
                let again = again.ok().flatten().expect("what was written is read");
                assert!(again.parts().eq(snapshot.parts()), "a Raft snapshot is read as it was written");
            }
        }
        2 => {
            if let Ok(catalog) = Catalog::decode(rest) {
                check_catalog(&catalog);
            }
        }
        _ => apply(rest),
    }
}

fn check_catalog(catalog: &Catalog) {
    assert_eq!(catalog.validate(), Ok(()), "a catalog keeps its invariants");
    let again = Catalog::decode(&catalog.encode()).expect("what was written is read");
    assert!(again.encode() == catalog.encode(), "a catalog is read as it was written");
}

fn apply(bytes: &[u8]) {
    let (mut catalog, mut index, mut left) = (Catalog::default(), 0, bytes);
    while let Some((length, rest)) = left.split_first_chunk::<2>() {
        let (proposal, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        left = rest;
        index += 1;
        if let Some(proposal) = CommandProposal::decode(proposal) {
            let _ = catalog.apply_proposal(index, proposal);
        }
    }
    check_catalog(&catalog);
}
