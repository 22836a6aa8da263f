//! Records the timeline of the catalog, so that a data node can tell it from the timeline of an older copy (R15).

use meridian_proto::catalog::{CatalogObjectKey, ClusterSetting};
use meridian_proto::command::MetaCommand;
use meridian_proto::{CatalogVersion, ChunkId, StartNonce, timeline_segment};

use super::{Catalog, CommandProposal, ProposalResult};

/// The setting with the end of the oracle's window.
pub(super) const ORACLE_UPTO: &str = "oracle.upto";

impl Catalog {
    /// Applies a proposal of the leader whose process has the nonce `leader`. Releases without timelines log no nonce.
    pub fn apply_entry(&mut self, index: u64, proposal: CommandProposal, leader: StartNonce) -> ProposalResult {
        let (before, version) = (self.version, CatalogVersion(index));
        let advanced = match proposal.command {
            MetaCommand::AdvanceSequence { oid, .. } => Some((oid, self.stretch_of(oid))),
            _ => None,
        };
        let answer = self.apply_proposal(index, proposal);
        if !leader.is_set() {
            return answer;
        }
        // R29: a recovery has only views, so they must show roughly what was given out.
        if let Some((oid, _)) = advanced.filter(|(oid, stretch)| self.stretch_of(*oid) != *stretch) {
            self.changed.insert(CatalogObjectKey::Object(oid));
            self.version = version;
        }
        let ceilings = self.ceilings();
        if self.settings.get(&ceilings.name) != Some(&ceilings.value) {
            self.record(version, ceilings);
        }
        // A copy from before this window would give timestamps below stored commits, so the window counts as a change.
        if self.oracle_upto != answer.oracle_before {
            self.record(version, ClusterSetting { name: ORACLE_UPTO.to_owned(), value: self.oracle_upto.to_string() });
        }
        if self.version == version && self.timeline_segment_at(version) != leader {
            // The segment includes the entries without a change before it. Another timeline may have changes there.
            self.record(version, timeline_segment::setting(CatalogVersion(before.0 + 1), leader));
        }
        answer
    }

    #[must_use]
    pub fn timeline_segment_at(&self, version: CatalogVersion) -> StartNonce {
        timeline_segment::at(&self.settings, version)
    }

    /// The highest id that a chunk has had.
    #[must_use]
    pub fn last_chunk(&self) -> ChunkId {
        ChunkId(self.counters.chunk)
    }

    pub(super) fn record(&mut self, version: CatalogVersion, ClusterSetting { name, value }: ClusterSetting) {
        self.changed.insert(CatalogObjectKey::Setting(name.clone()));
        self.settings.insert(name, value);
        self.version = version;
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::Ts;

    use super::*;

    fn apply(catalog: &mut Catalog, index: u64, leader: u64, command: MetaCommand) {
        let proposal = CommandProposal::once(command);
        catalog.apply_entry(index, proposal, StartNonce(leader)).outcome.unwrap();
    }

    fn set(value: u64) -> MetaCommand {
        MetaCommand::SetSetting { name: "a".to_owned(), value: Some(value.to_string()) }
    }

    #[test]
    fn a_copied_catalog_branches_into_another_timeline() {
        let mut catalog = Catalog::default();
        apply(&mut catalog, 1, 0, set(1));
        apply(&mut catalog, 2, 7, set(2));
        let mut copy = Catalog::decode(&catalog.encode()).unwrap();
        apply(&mut catalog, 3, 7, set(3));
        apply(&mut catalog, 4, 9, MetaCommand::AllocateProducer);
        apply(&mut catalog, 5, 9, set(5));
        // Entry 3 of the copy is the blank one of its new leader.
        (4..=5).for_each(|index| apply(&mut copy, index, 8, set(index)));
        let segments =
            |catalog: &Catalog| [1, 2, 3, 4, 5].map(|version| catalog.timeline_segment_at(CatalogVersion(version)).0);
        assert_eq!((segments(&catalog), segments(&copy)), ([0, 7, 7, 9, 9], [0, 7, 8, 8, 8]));
    }

    #[test]
    fn a_window_of_timestamps_is_a_change_unless_an_older_release_has_logged_it() {
        let mut catalog = Catalog::default();
        apply(&mut catalog, 1, 0, MetaCommand::ExtendOracle { upto: Ts(10) });
        assert_eq!(catalog.version(), CatalogVersion(0));
        apply(&mut catalog, 2, 7, MetaCommand::ExtendOracle { upto: Ts(20) });
        assert_eq!(
            (catalog.version(), catalog.timeline_segment_at(CatalogVersion(2))),
            (CatalogVersion(2), StartNonce(7))
        );
    }
}
