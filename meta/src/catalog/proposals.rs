//! Answers to earlier proposals. A repeated proposal gets its first answer and is not applied again.
//!
//! A proposer that lost the answer sends the same (producer, sequence) to the next leader, within its own deadline. So
//! only a bounded number of answers is kept. All members forget them in the same order.

use std::collections::BTreeMap;

use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::{CatalogVersion, DatabaseId, ProducerId, Rejection, Sequence, Ts, wire};
use prost::Message;

use super::{Catalog, CommandOutcome};

/// Answers kept per proposer. A proposer has at most this many proposals in flight.
const ANSWERS_MAX: usize = 128;
/// Proposers whose answers are kept. The one that has been silent for the longest time is forgotten first.
const PRODUCERS_MAX: usize = 1024;

/// A command with the identity of its proposal. Producer 0 means that the command is never repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandProposal {
    pub producer: ProducerId,
    pub sequence: Sequence,
    /// The database whose objects the command names.
    pub database: DatabaseId,
    pub command: MetaCommand,
}

impl CommandProposal {
    /// A command of the meta group itself, which is never repeated.
    #[must_use]
    pub fn once(command: MetaCommand) -> Self {
        Self { producer: ProducerId(0), sequence: Sequence(0), database: DatabaseId::MAIN, command }
    }

    /// Decodes the bytes of a log entry, an encoded `ProposeRequest`. `None` for a command that this version does not
    /// know.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let request = wire::ProposeRequest::decode(bytes).ok()?;
        Some(Self {
            producer: ProducerId(request.producer),
            sequence: Sequence(request.sequence),
            database: DatabaseId::of_wire(request.database),
            command: MetaCommand::try_from(request.command?).ok()?,
        })
    }
}

/// The field that a leader appends to the proposal in a log entry.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct LeaderNonce {
    /// Nonce of the leader's process; 0 in entries of releases without timelines.
    #[prost(fixed64, tag = "15")]
    pub mark: u64,
}

/// The result of a proposal, with the catalog version after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalResult {
    pub outcome: CommandOutcome,
    pub version: CatalogVersion,
    /// The upper end of the oracle's timestamps before this entry. A new window begins there.
    pub oracle_before: Ts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProposalCache {
    pub(super) producers: BTreeMap<ProducerId, ProducerResults>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProducerResults {
    /// Index of the producer's last log entry.
    pub(super) used: u64,
    /// Highest sequence whose answer may have been forgotten.
    pub(super) forgotten_upto: Sequence,
    pub(super) answers: BTreeMap<Sequence, (CommandOutcome, CatalogVersion)>,
}

impl Catalog {
    /// Applies a proposal. If it was applied before, returns its first answer.
    pub fn apply_proposal(&mut self, index: u64, proposal: CommandProposal) -> ProposalResult {
        let CommandProposal { producer, sequence, database, command } = proposal;
        let oracle_before = self.oracle_upto();
        if producer == ProducerId(0) {
            let outcome = self.within(database, |catalog| catalog.apply(index, command));
            return ProposalResult { outcome, version: self.version(), oracle_before };
        }
        if let Some((outcome, version)) = self.proposals.answer(producer, sequence) {
            return ProposalResult { outcome, version, oracle_before };
        }
        let outcome = self.within(database, |catalog| catalog.apply(index, command));
        let version = self.version();
        self.proposals.remember(index, producer, sequence, (outcome.clone(), version));
        ProposalResult { outcome, version, oracle_before }
    }
}

impl ProposalCache {
    fn answer(&self, producer: ProducerId, sequence: Sequence) -> Option<(CommandOutcome, CatalogVersion)> {
        let answered = self.producers.get(&producer)?;
        if let Some(answer) = answered.answers.get(&sequence) {
            return Some(answer.clone());
        }
        let forgotten = sequence <= answered.forgotten_upto;
        forgotten.then(|| {
            let text = format!("proposal {producer}/{sequence} may have been applied before");
            (Err::<CommandReply, _>(Rejection::OutcomeUnknown(text)), CatalogVersion(0))
        })
    }

    fn remember(
        &mut self,
        index: u64,
        producer: ProducerId,
        sequence: Sequence,
        answer: (CommandOutcome, CatalogVersion),
    ) {
        let answered = self.producers.entry(producer).or_default();
        answered.used = index;
        answered.answers.insert(sequence, answer);
        if answered.answers.len() > ANSWERS_MAX
            && let Some((sequence, _)) = answered.answers.pop_first()
        {
            answered.forgotten_upto = sequence;
        }
        if self.producers.len() > PRODUCERS_MAX {
            let silent = self.producers.iter().min_by_key(|(_, answered)| answered.used).map(|(id, _)| *id);
            silent.map(|id| self.producers.remove(&id));
        }
    }
}
