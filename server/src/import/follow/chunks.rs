//! The hypertable and the times of each chunk and compressed relation in the source.
//!
//! The stream lags behind the catalog, which may have forgotten a chunk by then. So the map also learns from the
//! catalog's rows in the stream, forgets nothing, and is part of the ledger. It reads those of all TimescaleDB 2.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, Error};

use super::chunk_names::NamedRelation;
use super::decoding::{RelationName, parse_name};
use crate::import::connection::first_row;

pub const CATALOG_SCHEMA: &str = "_timescaledb_catalog";
/// The tables with the settings and policies of hypertables, which can change without a trace in PostgreSQL's catalog.
pub const DEFINING_TABLES: [&str; 4] = [
    "_timescaledb_catalog.hypertable",
    "_timescaledb_catalog.dimension",
    "_timescaledb_catalog.bgw_job",
    "_timescaledb_config.bgw_job",
];
const CATALOG_TABLES: [&str; 4] = ["chunk", "dimension_slice", "chunk_constraint", "compression_settings"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChunkFact {
    Chunk {
        id: i64,
        hypertable: i64,
        name: RelationName,
    },
    /// The stream has passed the end of this chunk. A detached one lives on as a plain table.
    Gone {
        id: i64,
    },
    /// The stream has shown a change of this chunk, which belongs to no followed table. It may store an aggregate.
    Written {
        id: i64,
    },
    Slice {
        id: i64,
        dimension: i64,
        start: i64,
        end: i64,
    },
    Within {
        chunk: i64,
        slice: i64,
    },
    /// Up to TimescaleDB 2.28, a compressed relation is a chunk of its own.
    CompressedChunk {
        chunk: i64,
        compressed: i64,
    },
    CompressedRelation {
        chunk: RelationName,
        compressed: RelationName,
    },
    /// One of [`NamedRelation::versions`]. The ranges of its chunks have been copied since, or wait for that.
    NameVersion(String),
}

#[derive(Default)]
pub struct ChunkMap {
    facts: BTreeSet<ChunkFact>,
    unrecorded: Vec<ChunkFact>,
    ids: BTreeMap<RelationName, BTreeSet<i64>>,
    /// The hypertable and the name of each chunk.
    chunks: BTreeMap<i64, (i64, RelationName)>,
    slices: BTreeMap<i64, Vec<(i64, i64, i64)>>,
    slices_of_chunks: BTreeMap<i64, Vec<i64>>,
    owners_by_id: BTreeMap<i64, i64>,
    owners_by_name: BTreeMap<RelationName, RelationName>,
}

impl ChunkMap {
    pub fn restore(&mut self, fact: ChunkFact) {
        // A chunk can get an earlier name back.
        if !self.facts.insert(fact.clone()) && !matches!(fact, ChunkFact::Chunk { .. }) {
            return;
        }
        match fact {
            ChunkFact::Chunk { id, hypertable, name } => {
                self.ids.entry(name.clone()).or_default().insert(id);
                self.chunks.insert(id, (hypertable, name));
            }
            ChunkFact::Gone { .. } | ChunkFact::Written { .. } | ChunkFact::NameVersion(_) => {}
            ChunkFact::Slice { id, dimension, start, end } => {
                self.slices.entry(id).or_default().push((dimension, start, end));
            }
            ChunkFact::Within { chunk, slice } => self.slices_of_chunks.entry(chunk).or_default().push(slice),
            ChunkFact::CompressedChunk { chunk, compressed } => drop(self.owners_by_id.insert(compressed, chunk)),
            ChunkFact::CompressedRelation { chunk, compressed } => drop(self.owners_by_name.insert(compressed, chunk)),
        }
    }

    pub fn add(&mut self, fact: ChunkFact) {
        if !self.facts.contains(&fact) {
            self.unrecorded.push(fact.clone());
        }
        self.restore(fact);
    }

    /// Learns from a row of a table of the catalog. `field` gives the values that are not NULL.
    pub fn learn(&mut self, table: &str, field: impl Fn(&str) -> Option<String>) {
        let number = |name: &str| field(name)?.parse::<i64>().ok();
        let relation = |name: &str| field(name).map(|text| parse_name(&text));
        let within = |chunk: Option<i64>, slice: Option<i64>| Some(ChunkFact::Within { chunk: chunk?, slice: slice? });
        let chunk = || {
            let name = field("schema_name").zip(field("table_name")).or_else(|| relation("relid"))?;
            Some(ChunkFact::Chunk { id: number("id")?, hypertable: number("hypertable_id")?, name })
        };
        let compressed_chunk =
            || Some(ChunkFact::CompressedChunk { chunk: number("id")?, compressed: number("compressed_chunk_id")? });
        let slice = || {
            let (start, end) = (number("range_start")?, number("range_end")?);
            Some(ChunkFact::Slice { id: number("id")?, dimension: number("dimension_id")?, start, end })
        };
        let compressed_relation = || {
            Some(ChunkFact::CompressedRelation { chunk: relation("relid")?, compressed: relation("compress_relid")? })
        };

        let facts = match table {
            "chunk" => [chunk(), compressed_chunk()],
            "dimension_slice" => [slice(), within(number("chunk_id"), number("id"))],
            "chunk_constraint" => [within(number("chunk_id"), number("dimension_slice_id")), None],
            "compression_settings" => [compressed_relation(), None],
            _ => [None, None],
        };
        facts.into_iter().flatten().for_each(|fact| self.add(fact));
    }

    /// Learns from the source's catalog as it is now.
    pub async fn learn_present(&mut self, source: &Client) -> Result<(), Error> {
        for table in CATALOG_TABLES {
            if first_row(source, &format!("SELECT to_regclass('{CATALOG_SCHEMA}.{table}') IS NULL")).await? == ["t"] {
                continue;
            }
            for row in source.query(&format!("SELECT to_json(r)::text FROM {CATALOG_SCHEMA}.{table} r"), &[]).await? {
                let row: serde_json::Value = serde_json::from_str(row.get(0)).unwrap_or_default();
                self.learn(table, |name| match &row[name] {
                    serde_json::Value::Null => None,
                    serde_json::Value::String(text) => Some(text.clone()),
                    other => Some(other.to_string()),
                });
            }
        }
        Ok(())
    }

    /// Learns the present names. Returns the chunks that may have had an unknown one since the last call.
    pub fn learn_names(&mut self, present: Vec<NamedRelation>) -> BTreeSet<i64> {
        let mut renamed = BTreeSet::new();
        let mut new_versions = Vec::new();
        for NamedRelation { chunk: id, is_chunk, name, versions } in present {
            for fact in versions.into_iter().map(ChunkFact::NameVersion).filter(|fact| !self.facts.contains(fact)) {
                renamed.insert(id);
                new_versions.push(fact);
            }
            if let Some(&(hypertable, ref known)) = self.chunks.get(&id)
                && is_chunk
                && *known != name
            {
                renamed.insert(id);
                self.add(ChunkFact::Chunk { id, hypertable, name });
            }
        }
        new_versions.into_iter().for_each(|fact| self.add(fact));
        renamed
    }

    pub fn take_unrecorded(&mut self) -> Vec<ChunkFact> {
        std::mem::take(&mut self.unrecorded)
    }

    pub fn has_unrecorded(&self) -> bool {
        !self.unrecorded.is_empty()
    }

    /// The chunk that was last seen with this name. A former name may belong to another table by now.
    pub fn find(&self, name: &RelationName) -> Option<i64> {
        self.ids.get(name)?.iter().copied().find(|id| !self.is_gone(*id) && self.chunks[id].1 == *name)
    }

    /// The chunks whose compressed rows a relation of this name has held.
    pub fn owners_of(&self, compressed: &RelationName) -> Vec<i64> {
        let own_ids = self.ids.get(compressed).into_iter().flatten();
        let by_name = self.owners_by_name.get(compressed).and_then(|chunk| self.ids.get(chunk)).into_iter().flatten();
        own_ids.filter_map(|id| self.owners_by_id.get(id)).chain(by_name).copied().collect()
    }

    /// The chunk itself, unless it holds the compressed rows of another one.
    pub fn owner_of(&self, id: i64) -> i64 {
        self.owners_by_id.get(&id).copied().unwrap_or(id)
    }

    pub fn hypertable_of(&self, id: i64) -> Option<i64> {
        self.chunks.get(&id).map(|(hypertable, _)| *hypertable)
    }

    /// The start and the end of all times that the chunk has ever covered.
    pub fn times_of(&self, id: i64, dimension: Option<i64>) -> (i64, i64) {
        let times = self.slices_of(id).filter(|(own, ..)| Some(*own) == dimension).map(|(_, start, end)| (start, end));
        times.reduce(|hull, slice| (hull.0.min(slice.0), hull.1.max(slice.1))).unwrap_or((i64::MIN, i64::MAX))
    }

    /// The start and the end of each written chunk of an aggregate's store, which has no dimension but its time.
    pub fn written_times(&self, store: i64) -> BTreeSet<(i64, i64)> {
        let mut times = BTreeSet::new();
        for (&id, (hypertable, _)) in &self.chunks {
            if *hypertable == store && self.facts.contains(&ChunkFact::Written { id }) {
                times.extend(self.slices_of(id).map(|(_, start, end)| (start, end)));
            }
        }
        times
    }

    /// The chunks that are not gone, with their hypertables and names.
    pub fn living(&self) -> impl Iterator<Item = (i64, i64, &RelationName)> {
        self.chunks
            .iter()
            .filter(|(id, _)| !self.is_gone(**id))
            .map(|(id, (hypertable, name))| (*id, *hypertable, name))
    }

    /// The dimension, the start and the end of each slice that the chunk has had.
    fn slices_of(&self, id: i64) -> impl Iterator<Item = (i64, i64, i64)> {
        let slices = self.slices_of_chunks.get(&id).into_iter().flatten();
        slices.filter_map(|slice| self.slices.get(slice)).flatten().copied()
    }

    fn is_gone(&self, id: i64) -> bool {
        self.facts.contains(&ChunkFact::Gone { id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learn(map: &mut ChunkMap, table: &str, row: &str) {
        let field = |name: &str| row.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        map.learn(table, |name| field(name).map(str::to_owned));
    }

    #[test]
    fn the_catalogs_of_all_versions_give_the_same_map() {
        let (mut old, mut new) = (ChunkMap::default(), ChunkMap::default());
        learn(&mut old, "chunk", "id=1 hypertable_id=7 schema_name=s table_name=c compressed_chunk_id=2");
        learn(&mut old, "chunk", "id=2 hypertable_id=8 schema_name=s table_name=z");
        learn(&mut old, "dimension_slice", "id=5 dimension_id=3 range_start=10 range_end=20");
        learn(&mut old, "chunk_constraint", "chunk_id=1 dimension_slice_id=5");
        learn(&mut new, "chunk", "id=1 hypertable_id=7 relid=s.c");
        learn(&mut new, "dimension_slice", "id=5 chunk_id=1 dimension_id=3 range_start=10 range_end=20");
        learn(&mut new, "compression_settings", "relid=s.c compress_relid=s.z");

        for mut map in [old, new] {
            assert_eq!(map.find(&parse_name("s.c")), Some(1));
            assert_eq!(map.owners_of(&parse_name("s.z")), [1]);
            assert_eq!(map.times_of(1, Some(3)), (10, 20));
            map.add(ChunkFact::Gone { id: 1 });
            assert_eq!(map.find(&parse_name("s.c")), None);
            assert_eq!(map.hypertable_of(1), Some(7));
        }
    }
}
