//! The catalog as bytes, for Raft snapshots. It is a prost message: fields may be added, but never change their
//! meaning.

use std::collections::BTreeMap;

use meridian_proto::catalog::CatalogObject;
use meridian_proto::command::CommandReply;
use meridian_proto::job::FIRST_JOB;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::{CatalogVersion, NodeId, ProducerId, Rejection, Sequence, StartNonce, Ts, wire};
use prost::Message;

use super::proposals::ProducerResults;
use super::time_index::LoggedTimeEntry;
use super::{Catalog, CommandOutcome, Counters};

/// Objects in one part of a catalog: 8,192 chunks x 60 bytes = 0.5 MB.
const PART_OBJECTS_MAX: usize = 8192;

/// Why bytes cannot be read as a catalog.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a catalog: {0}")]
pub struct CatalogDecodeError(pub String);

#[derive(Clone, PartialEq, Message)]
struct CatalogMessage {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, optional, tag = "2")]
    counters: Option<CountersMessage>,
    /// Encoded [`wire::CatalogObject`]s. They are decoded one by one, since a decoded one takes several times the
    /// memory.
    #[prost(bytes = "vec", repeated, tag = "3")]
    catalog_objects: Vec<Vec<u8>>,
    #[prost(uint64, tag = "4")]
    oracle_upto: u64,
    #[prost(message, repeated, tag = "5")]
    producers: Vec<ProducerMessage>,
    #[prost(message, repeated, tag = "6")]
    marks: Vec<StartNonceMessage>,
    #[prost(message, repeated, tag = "150")]
    time_marks: Vec<TimeEntryMessage>,
    /// Absent in snapshots of releases that did not note alterations.
    #[prost(uint64, optional, tag = "151")]
    last_altered: Option<u64>,
    #[prost(uint64, tag = "152")]
    last_noted: u64,
    #[prost(message, repeated, tag = "153")]
    alterations: Vec<AlterationMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct TimeEntryMessage {
    #[prost(message, required, tag = "1")]
    mark: wire::TimeMark,
    #[prost(bool, tag = "2")]
    follows_gap: bool,
}

/// Version of the last alteration of a table or an object.
#[derive(Clone, PartialEq, Message)]
struct AlterationMessage {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint64, tag = "2")]
    version: u64,
    /// Absent if the last alteration was not compatible.
    #[prost(uint64, optional, tag = "3")]
    readable_since: Option<u64>,
}

/// Nonce of the last start of a node.
#[derive(Clone, PartialEq, Message)]
struct StartNonceMessage {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(fixed64, tag = "2")]
    mark: u64,
}

#[derive(Clone, PartialEq, Message)]
struct CountersMessage {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    hypertable: u32,
    #[prost(uint32, tag = "3")]
    group: u32,
    #[prost(uint64, tag = "4")]
    chunk: u64,
    #[prost(uint64, tag = "5")]
    node: u64,
    #[prost(uint64, tag = "6")]
    producer: u64,
    /// 0 in snapshots of releases without jobs.
    #[prost(uint32, tag = "7")]
    job: u32,
}

#[derive(Clone, PartialEq, Message)]
struct ProducerMessage {
    #[prost(uint64, tag = "1")]
    producer: u64,
    #[prost(uint64, tag = "2")]
    used: u64,
    #[prost(uint64, tag = "3")]
    forgotten_upto: u64,
    #[prost(message, repeated, tag = "4")]
    answers: Vec<AnswerMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct AnswerMessage {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(message, optional, tag = "3")]
    reply: Option<wire::Reply>,
    #[prost(message, optional, tag = "4")]
    rejection: Option<wire::Refusal>,
}

impl Catalog {
    /// The catalog as short messages: counters, then each proposer, object, nonce, time index entry and alteration.
    pub fn messages(&self) -> impl Iterator<Item = Vec<u8>> + Send + '_ {
        let counters = self.counters;
        let head = CatalogMessage {
            version: self.version.0,
            counters: Some(CountersMessage {
                oid: counters.oid,
                hypertable: counters.hypertable,
                group: counters.group,
                chunk: counters.chunk,
                node: counters.node,
                producer: counters.producer,
                job: counters.job,
            }),
            catalog_objects: Vec::new(),
            oracle_upto: self.oracle_upto.0,
            producers: Vec::new(),
            marks: self
                .start_nonces
                .iter()
                .map(|(node, nonce)| StartNonceMessage { node: node.0, mark: nonce.0 })
                .collect(),
            last_altered: Some(self.alterations.last.0),
            last_noted: self.alterations.last_noted.0,
            ..CatalogMessage::default()
        };
        let producers = self.proposals.producers.iter().map(|(id, answered)| CatalogMessage {
            producers: vec![encode_producer(*id, answered)],
            ..CatalogMessage::default()
        });
        let catalog_objects = self.catalog_objects().map(|catalog_object| CatalogMessage {
            catalog_objects: vec![wire::CatalogObject::from(catalog_object).encode_to_vec()],
            ..CatalogMessage::default()
        });
        let time_marks = self.time_index.0.values().map(|logged| CatalogMessage {
            time_marks: vec![TimeEntryMessage { mark: logged.entry.into(), follows_gap: logged.follows_gap }],
            ..CatalogMessage::default()
        });
        let alterations = self.alterations.by_oid.iter().map(|(oid, version)| CatalogMessage {
            alterations: vec![AlterationMessage {
                oid: *oid,
                version: version.0,
                readable_since: self.alterations.readable_since.get(oid).map(|since| since.0),
            }],
            ..CatalogMessage::default()
        });
        let messages = std::iter::once(head).chain(producers).chain(catalog_objects);
        messages.chain(time_marks).chain(alterations).map(|message| message.encode_to_vec())
    }

    /// The whole catalog as one message. Messages in a row read as one.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.messages().flatten().collect()
    }

    /// All objects, a limited number at a time.
    pub fn parts(&self) -> impl Iterator<Item = Vec<wire::CatalogObject>> + Send + '_ {
        let mut catalog_objects = self.catalog_objects().map(wire::CatalogObject::from);
        std::iter::from_fn(move || {
            Some(catalog_objects.by_ref().take(PART_OBJECTS_MAX).collect::<Vec<_>>()).filter(|piece| !piece.is_empty())
        })
    }

    /// Reads the output of [`Catalog::encode`].
    ///
    /// # Errors
    /// When the bytes are no catalog, or the catalog violates an invariant.
    pub fn decode(bytes: &[u8]) -> Result<Self, CatalogDecodeError> {
        let mut decoder = CatalogDecoder::default();
        decoder.add(bytes)?;
        decoder.finish()
    }

    /// A catalog without objects, from the first message.
    fn from_head(message: &CatalogMessage) -> Result<Self, CatalogDecodeError> {
        let counters = message.counters.as_ref().ok_or_else(|| CatalogDecodeError("no counters".to_owned()))?;
        Ok(Self {
            version: CatalogVersion(message.version),
            counters: Counters {
                oid: counters.oid,
                hypertable: counters.hypertable,
                group: counters.group,
                chunk: counters.chunk,
                node: counters.node,
                producer: counters.producer,
                job: counters.job.max(FIRST_JOB - 1),
            },
            oracle_upto: Ts(message.oracle_upto),
            start_nonces: message.marks.iter().map(|m| (NodeId(m.node), StartNonce(m.mark))).collect(),
            ..Self::default()
        })
    }

    fn put(&mut self, catalog_object: CatalogObject) {
        match catalog_object {
            CatalogObject::Table(table) => self.put_table(table),
            CatalogObject::Group(group) => self.put_group(group),
            CatalogObject::Chunk(chunk) => self.put_chunk(chunk),
            CatalogObject::Node(node) => self.put_node(node),
            CatalogObject::Setting(setting) => {
                self.settings.insert(setting.name, setting.value);
            }
            CatalogObject::Object(object) => self.put_object(object),
            CatalogObject::Role(role) => self.put_role(role),
            CatalogObject::Access(access) => self.put_access(access),
            CatalogObject::PendingDdl(pending_ddl) => self.put_pending_ddl(pending_ddl),
            CatalogObject::Comment(comment) => self.put_comment(comment),
            CatalogObject::Job(job) => self.put_job(job),
            CatalogObject::Database(database) => self.put_database(database),
        }
    }
}

/// Builds a catalog from the output of [`Catalog::messages`], one message at a time.
#[derive(Default)]
pub struct CatalogDecoder {
    catalog: Option<Catalog>,
    has_alterations: bool,
}

impl CatalogDecoder {
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), CatalogDecodeError> {
        let message = CatalogMessage::decode(bytes).map_err(|error| CatalogDecodeError(error.to_string()))?;
        let catalog = match &mut self.catalog {
            Some(catalog) => catalog,
            None => self.catalog.insert(Catalog::from_head(&message)?),
        };
        for catalog_object in message.catalog_objects {
            let catalog_object = wire::CatalogObject::decode(catalog_object.as_slice())
                .map_err(|error| CatalogDecodeError(error.to_string()))?;
            catalog
                .put(CatalogObject::try_from(catalog_object).map_err(|error| CatalogDecodeError(error.to_string()))?);
        }
        for producer in message.producers {
            let (id, answered) = decode_producer(producer)?;
            catalog.proposals.producers.insert(id, answered);
        }
        for TimeEntryMessage { mark: entry, follows_gap } in message.time_marks {
            let entry = TimeIndexEntry::from(entry);
            catalog.time_index.0.insert(entry.time, LoggedTimeEntry { entry, follows_gap });
        }
        if let Some(last) = message.last_altered {
            self.has_alterations = true;
            catalog.alterations.last = CatalogVersion(last);
            catalog.alterations.last_noted = CatalogVersion(message.last_noted);
        }
        let readable = message
            .alterations
            .iter()
            .filter_map(|alteration| Some((alteration.oid, CatalogVersion(alteration.readable_since?))));
        catalog.alterations.readable_since.extend(readable);
        catalog
            .alterations
            .by_oid
            .extend(message.alterations.iter().map(|alteration| (alteration.oid, CatalogVersion(alteration.version))));
        catalog.changed.clear();
        Ok(())
    }

    /// Returns the catalog, unless it violates an invariant.
    pub fn finish(self) -> Result<Catalog, CatalogDecodeError> {
        let mut catalog = self.catalog.ok_or_else(|| CatalogDecodeError("no message".to_owned()))?;
        if !self.has_alterations {
            catalog.note_all_altered();
        }
        catalog.validate().map_err(CatalogDecodeError)?;
        Ok(catalog)
    }
}

fn encode_producer(id: ProducerId, answered: &ProducerResults) -> ProducerMessage {
    let answer = |(sequence, (outcome, version)): (&Sequence, &(CommandOutcome, CatalogVersion))| AnswerMessage {
        sequence: sequence.0,
        version: version.0,
        reply: outcome.clone().ok().map(Into::into),
        rejection: outcome.clone().err().map(Into::into),
    };
    ProducerMessage {
        producer: id.0,
        used: answered.used,
        forgotten_upto: answered.forgotten_upto.0,
        answers: answered.answers.iter().map(answer).collect(),
    }
}

fn decode_producer(message: ProducerMessage) -> Result<(ProducerId, ProducerResults), CatalogDecodeError> {
    let mut answers = BTreeMap::new();
    for answer in message.answers {
        let outcome = match (answer.reply, answer.rejection) {
            (Some(reply), None) => {
                Ok(CommandReply::try_from(reply).map_err(|error| CatalogDecodeError(error.to_string()))?)
            }
            (None, Some(rejection)) => {
                Err(Rejection::try_from(rejection).map_err(|error| CatalogDecodeError(error.to_string()))?)
            }
            _ => return Err(CatalogDecodeError(format!("stored answer {} is invalid", answer.sequence))),
        };
        answers.insert(Sequence(answer.sequence), (outcome, CatalogVersion(answer.version)));
    }
    let answered = ProducerResults { used: message.used, forgotten_upto: Sequence(message.forgotten_upto), answers };
    Ok((ProducerId(message.producer), answered))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{TestCatalog, create_table};

    #[test]
    fn a_snapshot_without_alterations_counts_all_as_altered() {
        let mut lab = TestCatalog::new(1);
        lab.ok(create_table("cpu"));
        lab.add_data_node(2);
        let whole = CatalogMessage::decode(lab.catalog.encode().as_slice()).unwrap();
        let older = CatalogMessage { last_altered: None, last_noted: 0, alterations: Vec::new(), ..whole };
        let catalog = Catalog::decode(&older.encode_to_vec()).unwrap();
        let (table, version) = (lab.table("cpu").id, catalog.version());
        assert!(lab.catalog.table_altered(table) < version);
        assert_eq!((catalog.table_altered(table), catalog.last_altered()), (version, version));
        assert_eq!(catalog.unaltered_since(version), [table.0]);
    }
}
