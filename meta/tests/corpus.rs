//! Replays the corpus of the fuzz targets: their seeds and their findings. The only possible results are values,
//! rejections and errors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use meridian_meta::arbitrary::meta_arbitrary;
use meridian_meta::catalog::{Catalog, CommandProposal};
use meridian_meta::log::{EntryId, MemberConfig, MetaLogEntry, RaftPayload, RaftSnapshot, encode_entry};
use meridian_proto::catalog::{ChunkCell, NodeRole};
use meridian_proto::command::{CreateHypertable, CreateTable, JoinNode, MetaCommand, SetCompression};
use meridian_proto::compression::CompressionChange;
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::schema::Column;
use meridian_proto::start::ProcessStart;
use meridian_proto::{ColumnId, Incarnation, NodeId, Slot, SqlType, TableId, TimeUs, wire};
use prost::Message;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

fn column(name: &str, sql_type: SqlType) -> Column {
    Column {
        id: ColumnId(0),
        name: name.to_owned(),
        sql_type,
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    }
}

/// A cluster of one data node with a compressed hypertable and a chunk.
fn commands() -> Vec<MetaCommand> {
    let (namespace, table, address) = ("public".to_owned(), "cpu".to_owned(), "d:1".to_owned());
    let columns = vec![column("time", SqlType::Timestamptz), column("host", SqlType::Text)];
    let change = CompressionChange { segment_by: Some(vec!["host".to_owned()]), order_by: None };
    vec![
        MetaCommand::JoinNode(JoinNode {
            role: NodeRole::Data,
            name: String::new(),
            address: address.clone(),
            sql_address: None,
            shards: 2,
        }),
        MetaCommand::StartNode {
            start: ProcessStart::without_nonce(NodeId(1), Incarnation(1)),
            address,
            sql_address: None,
            shards: 2,
            release: Release::own().clone(),
            log_end: LogEnd::Whole,
        },
        MetaCommand::CreateTable(CreateTable {
            namespace: namespace.clone(),
            name: table.clone(),
            columns,
            if_not_exists: false,
            ..Default::default()
        }),
        MetaCommand::CreateHypertable(CreateHypertable {
            namespace: namespace.clone(),
            table: table.clone(),
            time_column: "time".to_owned(),
            space: vec![("host".to_owned(), Some(4))],
            chunk_interval_us: None,
            replication_factor: None,
            data_nodes: Vec::new(),
            if_not_exists: false,
            sealed: Vec::new(),
            indexes: Vec::new(),
        }),
        MetaCommand::AllocateChunks {
            cells: vec![ChunkCell { table: TableId(16_384), slot: Slot(1), start: TimeUs(0) }],
            takes_turns: true,
            at: None,
        },
        MetaCommand::SetCompression(SetCompression { namespace, table, change: Some(change), is_by_time_alone: false }),
    ]
}

fn seeds() -> Vec<(String, Vec<u8>)> {
    let (mut catalog, mut all, mut seeds) = (Catalog::default(), vec![u8::MAX], Vec::new());
    for (index, command) in (1..).zip(commands()) {
        let request = wire::ProposeRequest { command: Some(command.into()), producer: 5, sequence: index, database: 0 };
        let bytes = request.encode_to_vec();
        all.extend_from_slice(&(bytes.len() as u16).to_le_bytes());
        all.extend_from_slice(&bytes);
        let proposal = CommandProposal::decode(&bytes).expect("a proposal is read as it was written");
        let answer = catalog.apply_proposal(index, proposal);
        assert!(answer.outcome.is_ok(), "proposal {index}: {:?}", answer.outcome);
        let entry = MetaLogEntry { id: EntryId { term: 1, node: 1, index }, payload: RaftPayload::Command(bytes) };
        seeds.push((format!("entry-{index}"), [vec![0], encode_entry(&entry)].concat()));
    }
    let members =
        MemberConfig { voters: vec![BTreeSet::from([1, 2])], addresses: BTreeMap::from([(1, "a:1".to_owned())]) };
    let entry =
        MetaLogEntry { id: EntryId { term: 1, node: 1, index: 9 }, payload: RaftPayload::Members(members.clone()) };
    seeds.push(("entry-members".to_owned(), [vec![0], encode_entry(&entry)].concat()));
    let snapshot = RaftSnapshot { last: Some(entry.id), members_set_by: None, members, catalog: catalog.clone() };
    seeds.push(("image-piece".to_owned(), [vec![1], snapshot.parts().next().unwrap()].concat()));
    seeds.push(("catalog".to_owned(), [vec![2], catalog.encode()].concat()));
    seeds.push(("proposals".to_owned(), all));
    seeds
}

fn corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus/meta")
}

#[test]
fn fuzz_seeds_are_valid() {
    for (name, bytes) in seeds() {
        meta_arbitrary(&bytes);
        if std::env::var_os("MERIDIAN_WRITE_CORPUS").is_some() {
            std::fs::create_dir_all(corpus()).unwrap();
            std::fs::write(corpus().join(name), bytes).unwrap();
        }
    }
}

#[test]
fn corpus_inputs_are_read_or_rejected() {
    let mut count = 0;
    for file in std::fs::read_dir(corpus()).unwrap() {
        let path = file.unwrap().path();
        // Printed before the run, so that a panic can be assigned to its file.
        println!("{}", path.display());
        meta_arbitrary(&std::fs::read(path).unwrap());
        count += 1;
    }
    assert!(count > 0, "the corpus is not in the tree");
}

#[test]
fn mutated_corpus_inputs_are_read_or_rejected() {
    let rounds = std::env::var("MERIDIAN_ROUNDS").map_or(2000, |rounds| rounds.parse().unwrap());
    let mut random = ChaCha8Rng::seed_from_u64(61);
    for (_, whole) in seeds() {
        for _ in 0..rounds {
            let mut bytes = whole.clone();
            for _ in 0..random.random_range(1..5) {
                let at = random.random_range(1..bytes.len());
                bytes[at] =
                    if random.random() { random.random() } else { bytes[at] ^ (1 << random.random_range(0..8)) };
            }
            meta_arbitrary(&bytes);
        }
    }
}
