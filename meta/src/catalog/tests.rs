//! The results of commands to the catalog.

use meridian_proto::catalog::{NodeState, PlacementGroup, TableKind};
use meridian_proto::command::{CreateHypertable, CreateTable, JoinNode, SetCompression};
use meridian_proto::compression::{Compression, CompressionChange, OrderBy};
use meridian_proto::pending_ddl::PendingDdlEntry;
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::schema::Column;
use meridian_proto::slot::shard_of;
use meridian_proto::start::{PastStart, ProcessStart};
use meridian_proto::transfer::{BackupTransfer, TransferKind, TransferProgress};
use meridian_proto::{
    ColumnId, Epoch, Incarnation, ProducerId, SchemaVersion, Sequence, Slot, SqlType, StartNonce, TimeUs,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

/// A catalog with the index of its last command.
pub(super) struct TestCatalog {
    pub catalog: Catalog,
    index: u64,
}

impl TestCatalog {
    /// A catalog with `data_nodes` live data nodes (dn1, dn2, ...) of two shards each.
    pub fn new(data_nodes: u64) -> Self {
        let mut lab = Self::of_earlier_release(data_nodes);
        lab.ok(Catalog::place_by_shard());
        lab
    }

    /// Such a catalog from a log that places by node.
    pub fn of_earlier_release(data_nodes: u64) -> Self {
        let mut lab = Self { catalog: Catalog::default(), index: 0 };
        for node in 1..=data_nodes {
            lab.add_data_node(node);
        }
        lab
    }

    pub fn apply(&mut self, command: MetaCommand) -> CommandOutcome {
        self.index += 1;
        self.catalog.apply(self.index, command)
    }

    pub fn ok(&mut self, command: MetaCommand) -> CommandReply {
        self.apply(command).unwrap()
    }

    #[track_caller]
    pub fn rejected(&mut self, command: MetaCommand, sqlstate: &str, message: &str) {
        let before = self.catalog.clone();
        let rejection = self.apply(command).unwrap_err();
        assert_eq!((rejection.sqlstate(), rejection.to_string().as_str()), (sqlstate, message));
        assert_eq!(self.catalog, before, "a refused command changes nothing");
    }

    pub fn add_data_node(&mut self, number: u64) -> NodeId {
        let CommandReply::Node(node) = self.ok(join(NodeRole::Data, &format!("d:{number}"))) else { panic!() };
        self.ok(start(node, 1, &format!("d:{number}")));
        node
    }

    pub fn table(&self, name: &str) -> &Table {
        &self.catalog.tables[&self.catalog.table_id("public", name).unwrap()]
    }

    pub fn group(&self, name: &str) -> &PlacementGroup {
        &self.catalog.groups[&self.table(name).group]
    }

    pub fn allocate(&mut self, cells: &[(&str, u32, i64)]) -> Vec<ChunkId> {
        let cells = cells.iter().map(|(name, slot, start)| cell(self.table(name).id, *slot, *start)).collect();
        let CommandReply::Chunks(chunks) = self.ok(MetaCommand::AllocateChunks { cells, takes_turns: true, at: None })
        else {
            panic!()
        };
        chunks
    }
}

fn cell(table: TableId, slot: u32, start: i64) -> ChunkCell {
    ChunkCell { table, slot: Slot(slot), start: TimeUs(start) }
}

fn join(role: NodeRole, address: &str) -> MetaCommand {
    let shards = if role == NodeRole::Data { 2 } else { 0 };
    MetaCommand::JoinNode(JoinNode { role, name: String::new(), address: address.into(), sql_address: None, shards })
}

pub(super) fn start(node: NodeId, incarnation: u64, address: &str) -> MetaCommand {
    let start = ProcessStart::without_nonce(node, Incarnation(incarnation));
    MetaCommand::StartNode {
        start,
        address: address.into(),
        sql_address: None,
        shards: 2,
        release: Release::own().clone(),
        log_end: LogEnd::Whole,
    }
}

fn column(name: &str, sql_type: SqlType) -> Column {
    Column {
        id: ColumnId(0),
        name: name.into(),
        sql_type,
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    }
}

fn create(name: &str) -> CreateTable {
    CreateTable {
        namespace: "public".into(),
        name: name.into(),
        columns: vec![
            column("time", SqlType::Timestamptz),
            column("host", SqlType::Text),
            column("rack", SqlType::Int4),
            column("usage", SqlType::Float8),
            column("doc", SqlType::Jsonb),
        ],
        if_not_exists: false,
        ..Default::default()
    }
}

pub(super) fn create_table(name: &str) -> MetaCommand {
    MetaCommand::CreateTable(create(name))
}

pub(super) fn hyper(table: &str, space: &[(&str, Option<u32>)]) -> CreateHypertable {
    CreateHypertable {
        namespace: "public".into(),
        table: table.into(),
        time_column: "time".into(),
        space: space.iter().map(|(column, cells)| ((*column).to_owned(), *cells)).collect(),
        chunk_interval_us: None,
        replication_factor: None,
        data_nodes: Vec::new(),
        if_not_exists: false,
        sealed: Vec::new(),
        indexes: Vec::new(),
    }
}

pub(super) fn create_hypertable(table: &str, space: &[(&str, Option<u32>)]) -> MetaCommand {
    MetaCommand::CreateHypertable(hyper(table, space))
}

pub(super) fn compress(table: &str, segment_by: &[&str]) -> MetaCommand {
    let segment_by = Some(segment_by.iter().map(|name| (*name).to_owned()).collect());
    let change = Some(CompressionChange { segment_by, order_by: None });
    MetaCommand::SetCompression(SetCompression {
        namespace: "public".into(),
        table: table.into(),
        change,
        is_by_time_alone: false,
    })
}

pub(super) const WEEK: i64 = 7 * 86_400_000_000;

#[test]
fn dropped_chunks_make_room_for_new_ones_and_the_others_stay() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[]));
    let chunks = lab.allocate(&[("cpu", 0, 0), ("cpu", 0, WEEK), ("cpu", 0, 2 * WEEK)]);
    let table = lab.table("cpu").id;
    let drop = |chunks: &[ChunkId]| MetaCommand::DropChunks { table, chunks: chunks.to_vec() };
    assert_eq!(lab.ok(drop(&chunks[..2])), CommandReply::Chunks(chunks[..2].to_vec()));
    assert_eq!(lab.catalog.chunks().map(|chunk| chunk.id).collect::<Vec<_>>(), chunks[2..]);
    assert_eq!(lab.catalog.dropping.len(), 2);
    assert_eq!(lab.ok(drop(&chunks[..2])), CommandReply::Chunks(vec![]), "they are dropped once");
    assert_ne!(lab.allocate(&[("cpu", 0, 0)]), chunks[..1]);
}

#[test]
fn hypertable_conversion_needs_sealed_chunks() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    let chunk = lab.allocate(&[("cpu", 0, TimeUs::NEG_INFINITY.0)])[0];
    let epoch = |lab: &TestCatalog| lab.catalog.chunks[&chunk].epoch;
    let with =
        |sealed: Vec<(ChunkId, Epoch)>| MetaCommand::CreateHypertable(CreateHypertable { sealed, ..hyper("cpu", &[]) });
    let message = format!("could not serialize access: rows may have been written to chunk {chunk} of \"cpu\"");
    lab.rejected(with(vec![]), "40001", &message);
    lab.rejected(with(vec![(chunk, Epoch(2)), (ChunkId(99), Epoch(1))]), "40001", &message);

    // Ending the seal of an old epoch has no effect.
    assert_eq!(lab.ok(MetaCommand::ReopenChunk { chunk, epoch: Epoch(7) }), CommandReply::Done);
    assert_eq!(epoch(&lab), Epoch(1), "another epoch");
    lab.ok(MetaCommand::ReopenChunk { chunk, epoch: Epoch(1) });
    assert_eq!(epoch(&lab), Epoch(2));
    lab.rejected(with(vec![(chunk, Epoch(1))]), "40001", &message);
    lab.ok(with(vec![(chunk, Epoch(2))]));
    assert!(lab.catalog.chunks().all(|other| other.id != chunk));
    assert_eq!(lab.ok(MetaCommand::ReopenChunk { chunk, epoch: Epoch(2) }), CommandReply::Done, "it is gone");
}

#[test]
fn a_table_gets_an_oid_columns_in_order_and_a_place() {
    let mut lab = TestCatalog::new(1);
    let reply = lab.ok(create_table("cpu"));
    let table = lab.table("cpu");
    assert_eq!(reply, CommandReply::Table { id: TableId(16_384), group: table.group });
    assert_eq!(table.kind, TableKind::Reference);
    assert_eq!(table.schema.version, SchemaVersion(1));
    let ids: Vec<_> = table.schema.columns.iter().map(|column| column.id.0).collect();
    assert_eq!(ids, [1, 2, 3, 4, 5]);
    assert_eq!(table.created, lab.catalog.version());
    assert_eq!(lab.group("cpu").slots, [[NodeId(1)]]);
}

#[test]
fn names_and_columns_of_tables_are_checked_as_postgresql_does() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.rejected(create_table("cpu"), "42P07", "relation \"cpu\" already exists");
    let again = CreateTable { if_not_exists: true, ..create("cpu") };
    let notice = "relation \"cpu\" already exists, skipping";
    assert_eq!(lab.ok(MetaCommand::CreateTable(again)), CommandReply::Skipped(notice.into()));
    let with = |columns| MetaCommand::CreateTable(CreateTable { columns, ..create("b") });
    let twice = vec![column("a", SqlType::Int4), column("a", SqlType::Int4)];
    lab.rejected(with(twice), "42701", "column \"a\" specified more than once");
    let system = vec![column("ctid", SqlType::Int4)];
    lab.rejected(with(system), "42701", "column name \"ctid\" conflicts with a system column name");
    lab.rejected(with(vec![]), "0A000", "a table without columns is not supported");
    let many = (0..1601).map(|n| column(&n.to_string(), SqlType::Int4)).collect();
    lab.rejected(with(many), "54011", "tables can have at most 1600 columns");
    let elsewhere = CreateTable { namespace: "other".into(), ..create("b") };
    lab.rejected(MetaCommand::CreateTable(elsewhere), "3F000", "schema \"other\" does not exist");
}

#[test]
fn a_dropped_table_takes_its_chunks_and_group_along() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[]));
    lab.allocate(&[("cpu", 0, 0), ("cpu", 0, WEEK)]);
    lab.catalog.take_changed();
    let drop = |if_exists| MetaCommand::DropTable { namespace: "public".into(), name: "cpu".into(), if_exists };
    assert_eq!(lab.ok(drop(false)), CommandReply::Done);
    let dropped = [
        CatalogObjectKey::Table(TableId(16_384)),
        CatalogObjectKey::Group(GroupId(2)),
        CatalogObjectKey::Chunk(ChunkId(1)),
    ];
    let changed = lab.catalog.take_changed();
    assert!(dropped.iter().all(|key| changed.contains(key)), "{changed:?}");
    assert_eq!((lab.catalog.chunks.len(), lab.catalog.groups.len()), (0, 0));
    lab.rejected(drop(false), "42P01", "table \"cpu\" does not exist");
    assert_eq!(lab.ok(drop(true)), CommandReply::Skipped("table \"cpu\" does not exist, skipping".into()));
    lab.ok(create_table("cpu"));
    assert_eq!(lab.table("cpu").id, TableId(16_387), "no oid is given twice");
}

#[test]
fn a_hypertable_has_slots_a_new_schema_version_and_times_that_are_not_null() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    let chunk = lab.allocate(&[("cpu", 0, i64::MIN)])[0];
    let sealed = vec![(chunk, Epoch(1))];
    let reply = lab.ok(MetaCommand::CreateHypertable(CreateHypertable { sealed, ..hyper("cpu", &[("host", None)]) }));
    let table = lab.table("cpu");
    assert_eq!(reply, CommandReply::Hypertable { id: 1, table: table.id, created: true });
    assert_eq!(table.schema.version, SchemaVersion(2));
    assert!(table.schema.columns[0].not_null);
    assert_eq!(table.hypertable().unwrap().chunk_interval_us, WEEK);
    assert_eq!(table.space_cells(), [16]);
    assert_eq!(lab.catalog.chunks.len(), 0, "the plain table's chunk is gone");
    assert_eq!(lab.catalog.groups.len(), 1, "and so is its group");
    let led = |node| lab.group("cpu").slots.iter().filter(|nodes| nodes[0] == NodeId(node)).count();
    assert_eq!((led(1), led(2)), (8, 8));
}

#[test]
fn slots_grow_with_the_shards_of_the_cluster() {
    let mut lab = TestCatalog::new(3);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", None)]));
    // 4 x 6 shards, rounded up to a power of two.
    assert_eq!(lab.table("cpu").space_cells(), [32]);
    lab.ok(create_table("mem"));
    lab.ok(create_hypertable("mem", &[("host", Some(3)), ("rack", Some(5))]));
    assert_eq!(lab.group("mem").slots.len(), 15);
    lab.ok(create_table("disk"));
    lab.ok(create_hypertable("disk", &[]));
    assert_eq!(lab.group("disk").slots, [[NodeId(1), NodeId(2), NodeId(3)]]);
}

#[test]
fn hypertables_with_equal_space_keys_share_a_group() {
    let mut lab = TestCatalog::new(2);
    for name in ["a", "b", "c", "d", "e"] {
        lab.ok(create_table(name));
    }
    lab.ok(create_hypertable("a", &[("host", Some(4))]));
    lab.ok(create_hypertable("b", &[("host", Some(4))]));
    lab.ok(create_hypertable("c", &[("host", Some(8))]));
    lab.ok(create_hypertable("d", &[("rack", Some(4))]));
    let chosen = CreateHypertable { data_nodes: vec!["dn2".into()], ..hyper("e", &[("host", Some(4))]) };
    lab.ok(MetaCommand::CreateHypertable(chosen));
    assert_eq!(lab.table("a").group, lab.table("b").group);
    for other in ["c", "d", "e"] {
        assert_ne!(lab.table("a").group, lab.table(other).group, "{other}");
    }
    assert_eq!(lab.group("e").slots, vec![vec![NodeId(2)]; 4]);
}

#[test]
fn invalid_hypertables_are_rejected_as_in_timescaledb() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.rejected(create_hypertable("mem", &[]), "42P01", "relation \"mem\" does not exist");
    let by = |time_column: &str| CreateHypertable { time_column: time_column.into(), ..hyper("cpu", &[]) };
    lab.rejected(MetaCommand::CreateHypertable(by("nix")), "42703", "column \"nix\" does not exist");
    lab.rejected(MetaCommand::CreateHypertable(by("host")), "42809", "invalid type for dimension \"host\"");
    lab.rejected(create_hypertable("cpu", &[("time", None)]), "TS160", "column \"time\" is already a dimension");
    let partitions = "invalid number of partitions for dimension \"host\"";
    lab.rejected(create_hypertable("cpu", &[("host", Some(0))]), "22023", partitions);
    lab.rejected(create_hypertable("cpu", &[("host", Some(40_000))]), "22023", partitions);
    let json = "column \"doc\" of type jsonb cannot be a space dimension";
    lab.rejected(create_hypertable("cpu", &[("doc", None)]), "42809", json);
    let too_many = "the partitions of all space dimensions multiply to more than 65536";
    let wide = create_hypertable("cpu", &[("host", Some(30_000)), ("rack", Some(30_000)), ("usage", Some(30_000))]);
    lab.rejected(wide, "22023", too_many);
    let zero = CreateHypertable { chunk_interval_us: Some(0), ..hyper("cpu", &[]) };
    let interval = format!("invalid interval: must be between 1 and {}", i64::MAX);
    lab.rejected(MetaCommand::CreateHypertable(zero), "22023", &interval);
    let nodes = CreateHypertable { data_nodes: vec!["dn9".into()], ..hyper("cpu", &[]) };
    lab.rejected(MetaCommand::CreateHypertable(nodes), "42704", "server \"dn9\" does not exist");
    lab.ok(create_hypertable("cpu", &[]));
    lab.rejected(create_hypertable("cpu", &[]), "TS110", "table \"cpu\" is already a hypertable");
    let again = CreateHypertable { if_not_exists: true, ..hyper("cpu", &[]) };
    let notice = "table \"cpu\" is already a hypertable, skipping";
    assert_eq!(lab.ok(MetaCommand::CreateHypertable(again)), CommandReply::Skipped(notice.into()));
}

#[test]
fn compression_settings_are_replaced_and_validated() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.rejected(compress("mem", &[]), "42P01", "relation \"mem\" does not exist");
    lab.rejected(compress("cpu", &[]), "TS001", "table \"cpu\" is not a hypertable");
    lab.ok(create_hypertable("cpu", &[("host", Some(4))]));
    assert_eq!(lab.table("cpu").hypertable().unwrap().compression, None);
    lab.rejected(compress("cpu", &["nix"]), "42601", "column \"nix\" does not exist");
    lab.ok(compress("cpu", &["host", "rack"]));
    let expected =
        Compression { segment_by: vec![ColumnId(2), ColumnId(3)], order_by: vec![OrderBy::newest_first(ColumnId(1))] };
    assert_eq!(lab.table("cpu").hypertable().unwrap().compression, Some(expected));
    lab.catalog.take_changed();
    assert_eq!(Catalog::decode(&lab.catalog.encode()), Ok(lab.catalog.clone()));
    let version = lab.catalog.version();
    lab.ok(compress("cpu", &["host", "rack"]));
    assert_eq!(lab.catalog.version(), version, "the same settings are no change");
    let off = SetCompression { namespace: "public".into(), table: "cpu".into(), change: None, is_by_time_alone: false };
    lab.ok(MetaCommand::SetCompression(off));
    assert_eq!(lab.table("cpu").hypertable().unwrap().compression, None);
}

#[test]
fn integer_times_have_intervals_of_their_own() {
    let mut lab = TestCatalog::new(1);
    for (name, sql_type, interval) in
        [("a", SqlType::Int2, 10_000), ("b", SqlType::Int4, 100_000), ("c", SqlType::Int8, 1_000_000)]
    {
        let columns = vec![column("time", sql_type)];
        lab.ok(MetaCommand::CreateTable(CreateTable { columns, ..create(name) }));
        lab.ok(create_hypertable(name, &[]));
        assert_eq!(lab.table(name).hypertable().unwrap().chunk_interval_us, interval);
    }
    let columns = vec![column("time", SqlType::Int2)];
    lab.ok(MetaCommand::CreateTable(CreateTable { columns, ..create("d") }));
    let long = CreateHypertable { chunk_interval_us: Some(32_768), ..hyper("d", &[]) };
    lab.rejected(MetaCommand::CreateHypertable(long), "22023", "invalid interval: must be between 1 and 32767");
}

#[test]
fn a_hypertable_has_no_more_replicas_than_nodes() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    let with = |factor| {
        MetaCommand::CreateHypertable(CreateHypertable { replication_factor: Some(factor), ..hyper("cpu", &[]) })
    };
    lab.rejected(with(0), "22023", "invalid replication factor");
    lab.rejected(with(3), "TS170", "replication factor too large for hypertable \"cpu\"");
    let setting = |value: &str| MetaCommand::SetSetting {
        name: meridian_proto::catalog::REPLICATION_FACTOR_DEFAULT.into(),
        value: Some(value.into()),
    };
    assert_eq!(lab.apply(setting("x")).unwrap_err().sqlstate(), "22023");
    assert_eq!(lab.apply(setting("0")).unwrap_err().sqlstate(), "22023");
    lab.ok(setting("1"));
    lab.ok(with(2));
    let mut empty = TestCatalog::new(0);
    empty.ok(create_table("cpu"));
    let none = "no data nodes can be assigned to the hypertable";
    empty.rejected(create_hypertable("cpu", &[]), "TS170", none);
}

#[test]
fn chunk_allocation_is_idempotent() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(4))]));
    let cells = [("cpu", 0, 0), ("cpu", 1, 0), ("cpu", 0, 0)];
    let chunks = lab.allocate(&cells);
    assert_eq!(chunks, [ChunkId(1), ChunkId(2), ChunkId(1)]);
    let version = lab.catalog.version();
    assert_eq!(lab.allocate(&cells), chunks);
    assert_eq!(lab.catalog.version(), version, "nothing has changed");
    let chunk = &lab.catalog.chunks[&ChunkId(2)];
    assert_eq!((chunk.epoch, chunk.primary, chunk.in_sync.as_slice()), (Epoch(1), NodeId(2), &[NodeId(2)][..]));
    assert_eq!((chunk.range.start, chunk.range.end), (TimeUs(0), TimeUs(WEEK)));
}

#[test]
fn an_invalid_cell_rejects_the_whole_allocation() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(4))]));
    let id = lab.table("cpu").id;
    let with = |bad| MetaCommand::AllocateChunks { cells: vec![cell(id, 0, 0), bad], takes_turns: true, at: None };
    lab.rejected(with(cell(id, 4, 0)), "40001", "could not serialize access: table 16384 has no slot 4");
    lab.rejected(with(cell(id, 0, 5)), "40001", "could not serialize access: no chunk of table 16384 starts at 5");
    let dropped = "could not serialize access: table 9 was dropped";
    lab.rejected(with(cell(TableId(9), 0, 0)), "40001", dropped);
    assert_eq!(lab.allocate(&[("cpu", 0, i64::MIN)]).len(), 1, "the interval that holds -infinity");
}

#[test]
fn time_only_chunks_rotate_over_nodes() {
    let mut lab = TestCatalog::new(3);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[]));
    let cells: Vec<_> = (-3..6).map(|week| ("cpu", 0, week * WEEK)).collect();
    lab.allocate(&cells);
    let primaries: Vec<_> = lab.catalog.chunks.values().map(|chunk| chunk.primary.0).collect();
    for three in primaries.chunks(3) {
        let mut sorted = three.to_vec();
        sorted.sort_unstable();
        assert_eq!(sorted, [1, 2, 3], "{primaries:?}");
    }
}

#[test]
fn time_only_chunks_rotate_over_shards() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("events"));
    lab.ok(create_hypertable("events", &[]));
    let chunks = lab.allocate(&[-2, -1, 0, 1].map(|week| ("events", 0, week * WEEK)));
    let group = lab.group("events").id;
    let place = |chunk: &ChunkId| {
        let chunk = &lab.catalog.chunks[chunk];
        (chunk.primary, shard_of(group, chunk.slot, chunk.shard_offset, 2))
    };
    let places: BTreeSet<_> = chunks.iter().map(place).collect();
    assert_eq!(places.len(), 4, "{places:?}");
    // A log may have commands of an older release, which placed all chunks on one shard.
    let cells = vec![cell(lab.table("events").id, 0, 5 * WEEK)];
    let CommandReply::Chunks(old) = lab.ok(MetaCommand::AllocateChunks { cells, takes_turns: false, at: None }) else {
        panic!()
    };
    assert_eq!(lab.catalog.chunks[&old[0]].shard_offset, 0);
}

#[test]
fn new_chunks_avoid_dead_nodes() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(2))]));
    lab.ok(MetaCommand::SetNodeState { node: NodeId(2), state: NodeState::Dead });
    let chunk = lab.allocate(&[("cpu", 1, 0)])[0];
    assert_eq!(lab.catalog.chunks[&chunk].primary, NodeId(1));
    lab.ok(MetaCommand::SetNodeState { node: NodeId(1), state: NodeState::Dead });
    let cells = vec![cell(lab.table("cpu").id, 0, 0)];
    lab.rejected(
        MetaCommand::AllocateChunks { cells, takes_turns: true, at: None },
        "57P03",
        "not available: no data node is alive",
    );
}

#[test]
fn joining_is_idempotent_until_the_first_start() {
    let mut lab = TestCatalog::new(0);
    assert_eq!(lab.ok(join(NodeRole::Access, "a:1")), CommandReply::Node(NodeId(1)));
    assert_eq!(lab.ok(join(NodeRole::Access, "a:1")), CommandReply::Node(NodeId(1)), "the answer was lost");
    assert_eq!(lab.ok(join(NodeRole::Data, "a:1")), CommandReply::Node(NodeId(2)), "one process, two roles");
    let names: Vec<_> = lab.catalog.nodes().map(|node| node.name.clone()).collect();
    assert_eq!(names, ["an1", "dn1"]);
    assert_eq!(lab.catalog.nodes[&NodeId(2)].state, NodeState::Dead, "it has not started");
    lab.ok(start(NodeId(2), 1, "b:1"));
    let node = &lab.catalog.nodes[&NodeId(2)];
    assert_eq!((node.state, node.address.as_str()), (NodeState::Live, "b:1"));
    lab.rejected(join(NodeRole::Data, "b:1"), "42710", "data node \"dn1\" already exists");
    assert_eq!(lab.ok(join(NodeRole::Data, "c:1")), CommandReply::Node(NodeId(3)));
}

#[test]
fn a_start_raises_the_epochs_of_the_nodes_chunks() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(2))]));
    lab.allocate(&[("cpu", 0, 0), ("cpu", 1, 0)]);
    lab.catalog.take_changed();
    lab.ok(start(NodeId(1), 2, "d:1"));
    let epochs: Vec<_> = lab.catalog.chunks.values().map(|chunk| (chunk.primary.0, chunk.epoch.0)).collect();
    assert_eq!(epochs, [(1, 2), (2, 1)]);
    assert_eq!(lab.catalog.take_changed(), [CatalogObjectKey::Chunk(ChunkId(1)), CatalogObjectKey::Node(NodeId(1))]);
    assert_eq!(lab.ok(start(NodeId(1), 2, "d:1")), CommandReply::Done, "the answer was lost");
    assert_eq!(lab.catalog.take_changed(), []);
    let copy = "node 1 was started elsewhere as incarnation 2; this is incarnation 1";
    lab.rejected(start(NodeId(1), 1, "d:1"), "55000", copy);
    lab.rejected(start(NodeId(1), 2, "x:1"), "55000", "incarnation 2 of node 1 was registered by another process");
    lab.rejected(start(NodeId(9), 1, "x:1"), "42704", "node 9 does not exist");
}

#[test]
fn a_copied_directory_is_rejected_also_after_a_snapshot() {
    let mut lab = TestCatalog::new(1);
    let marked = |incarnation, nonce, before: &[(u64, u64)]| {
        let past = |(incarnation, nonce): &(u64, u64)| PastStart {
            incarnation: Incarnation(*incarnation),
            nonce: StartNonce(*nonce),
        };
        let before = before.iter().map(past).collect();
        let start =
            ProcessStart { node: NodeId(1), incarnation: Incarnation(incarnation), nonce: StartNonce(nonce), before };
        MetaCommand::StartNode {
            start,
            address: "d:1".into(),
            sql_address: None,
            shards: 2,
            release: Release::own().clone(),
            log_end: LogEnd::Whole,
        }
    };
    lab.ok(marked(2, 20, &[]));
    lab.ok(marked(2, 20, &[]));
    let copy = |start| format!("incarnation {start} of node 1 was another process: this data directory is a copy");
    lab.rejected(marked(2, 21, &[]), "55000", &copy(2));
    lab.ok(marked(4, 40, &[(2, 20), (3, 30)]));
    lab.catalog = Catalog::decode(&lab.catalog.encode()).unwrap();
    // The copy of the directory was made before start 3 and has had more starts.
    lab.rejected(marked(6, 61, &[(2, 20), (3, 31), (4, 41), (5, 51)]), "55000", &copy(4));
    lab.ok(marked(5, 50, &[(4, 40)]));
}

#[test]
fn removed_nodes_are_rejected_but_unknown_ones_are_not() {
    let mut lab = TestCatalog::new(2);
    lab.ok(MetaCommand::RemoveNode { node: NodeId(2) });
    let objection = |node| lab.catalog.objection(&ProcessStart::without_nonce(NodeId(node), Incarnation(9)));
    assert_eq!(objection(1), None);
    assert_eq!(objection(2).as_deref(), Some("node 2 was removed from the cluster"));
    assert_eq!(objection(3), None, "this catalog may be behind");
}

#[test]
fn a_node_leaves_only_without_chunks() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(2))]));
    lab.allocate(&[("cpu", 0, 0)]);
    let holds = "data node \"dn1\" still holds data for distributed hypertable \"cpu\"";
    lab.rejected(MetaCommand::RemoveNode { node: NodeId(1) }, "55006", holds);
    lab.ok(MetaCommand::RemoveNode { node: NodeId(2) });
    assert_eq!(lab.group("cpu").slots, [[NodeId(1)], [NodeId(1)]]);
    assert!(lab.catalog.gave_node_id(NodeId(2)) && lab.catalog.node(NodeId(2)).is_none());
    assert_eq!(lab.add_data_node(3), NodeId(3), "no id is given twice");
}

#[test]
fn node_removal_frees_dropped_chunks_kept_for_backups() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[]));
    let chunks = lab.allocate(&[("cpu", 0, 0)]);
    lab.ok(MetaCommand::DropChunks { table: lab.table("cpu").id, chunks: chunks.clone() });
    let holder = lab.catalog.dropping[&chunks[0]].primary;
    let backup = BackupTransfer {
        kind: TransferKind::Backup,
        number: 1,
        name: String::new(),
        started: TimeUs(0),
        progress: TransferProgress::default(),
        forgettable: Some(Vec::new()),
        resumption: None,
    };
    lab.catalog.put_pending_ddl(PendingDdlEntry {
        oid: 1,
        database: lab.catalog.scope,
        node: NodeId(9),
        incarnation: Incarnation(1),
        fences: Vec::new(),
        locks: Vec::new(),
        prepared: Vec::new(),
        intents: None,
        commit: None,
        transfer: Some(backup),
    });
    assert!(lab.catalog.is_kept_for_backup(chunks[0]));

    let kept = Chunk::clone(&lab.catalog.dropping[&chunks[0]]);
    lab.catalog.remove_node(holder).unwrap();
    assert!(lab.catalog.dropping.is_empty());

    // 0.2.0 has kept the chunk.
    lab.catalog.put_chunk(kept);
    assert!(lab.catalog.plan(&plan::HeartbeatFacts::default(), true).moves.is_empty());
}

#[test]
fn a_draining_node_stays_draining_and_gets_no_chunks() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(2))]));
    lab.ok(MetaCommand::SetNodeState { node: NodeId(2), state: NodeState::Draining });
    lab.ok(MetaCommand::SetNodeState { node: NodeId(2), state: NodeState::Live });
    lab.ok(start(NodeId(2), 2, "d:2"));
    assert_eq!(lab.catalog.nodes[&NodeId(2)].state, NodeState::Draining);
    let chunk = lab.allocate(&[("cpu", 1, 0)])[0];
    assert_eq!(lab.catalog.chunks[&chunk].primary, NodeId(1));
}

#[test]
fn groups_without_chunks_spread_over_a_new_node_and_others_stay() {
    let mut lab = TestCatalog::new(1);
    for name in ["empty", "full", "turns"] {
        lab.ok(create_table(name));
    }
    lab.ok(create_hypertable("empty", &[("host", Some(4))]));
    lab.ok(create_hypertable("full", &[("rack", Some(4))]));
    lab.ok(create_hypertable("turns", &[]));
    lab.allocate(&[("full", 0, 0), ("turns", 0, 0)]);
    lab.add_data_node(2);
    let led = |name: &str| lab.group(name).slots.iter().filter(|nodes| nodes[0] == NodeId(2)).count();
    assert_eq!((led("empty"), led("full")), (2, 0));
    assert_eq!(lab.group("turns").slots, [[NodeId(1), NodeId(2)]]);
}

#[test]
fn first_data_node_gets_existing_tables() {
    let mut lab = TestCatalog::new(0);
    lab.ok(create_table("cpu"));
    assert_eq!(lab.group("cpu").slots, vec![Vec::<NodeId>::new()]);
    lab.add_data_node(1);
    assert_eq!(lab.group("cpu").slots, [[NodeId(1)]]);
}

#[test]
fn batch_is_applied_atomically() {
    let mut lab = TestCatalog::new(1);
    let both = vec![create_table("cpu"), create_hypertable("cpu", &[("host", None)])];
    let CommandReply::Batch(replies) = lab.ok(MetaCommand::Batch(both.clone())) else { panic!() };
    assert_eq!(replies.len(), 2);
    assert_eq!(lab.catalog.version(), CatalogVersion(lab.index));
    let mut third = both.clone();
    third[0] = create_table("mem");
    lab.rejected(MetaCommand::Batch(third), "TS110", "table \"cpu\" is already a hypertable");
    lab.rejected(
        MetaCommand::Batch(vec![MetaCommand::Batch(vec![])]),
        "08P01",
        "bad request: a batch of catalog commands cannot hold another batch or pending DDL",
    );
}

#[test]
fn commands_without_effect_keep_the_version() {
    let mut lab = TestCatalog::new(1);
    let version = lab.catalog.version();
    assert_eq!(lab.ok(MetaCommand::AllocateProducer), CommandReply::Producer(ProducerId(1)));
    assert_eq!(lab.ok(MetaCommand::AllocateProducer), CommandReply::Producer(ProducerId(2)));
    lab.ok(MetaCommand::ExtendOracle { upto: Ts(100) });
    assert_eq!(lab.apply(MetaCommand::ExtendOracle { upto: Ts(100) }).unwrap_err().sqlstate(), "08P01");
    lab.ok(MetaCommand::SetSetting { name: "a".into(), value: None });
    lab.ok(MetaCommand::SetNodeState { node: NodeId(1), state: NodeState::Live });
    assert_eq!((lab.catalog.version(), lab.catalog.oracle_upto()), (version, Ts(100)));
    lab.ok(MetaCommand::SetSetting { name: "a".into(), value: Some("b".into()) });
    assert_eq!((lab.catalog.version(), lab.catalog.setting("a")), (CatalogVersion(lab.index), Some("b")));
}

#[test]
fn a_repeated_proposal_gets_its_first_answer() {
    let mut catalog = Catalog::default();
    let propose = |catalog: &mut Catalog, index, sequence, command| {
        let proposal =
            CommandProposal { producer: ProducerId(7), sequence: Sequence(sequence), ..CommandProposal::once(command) };
        catalog.apply_proposal(index, proposal)
    };
    let first = propose(&mut catalog, 1, 1, create_table("cpu"));
    assert_eq!(propose(&mut catalog, 2, 1, create_table("cpu")), first);
    let second = propose(&mut catalog, 3, 2, create_table("cpu"));
    assert_eq!(second.outcome.as_ref().unwrap_err().sqlstate(), "42P07");
    let drop = MetaCommand::DropTable { namespace: "public".into(), name: "cpu".into(), if_exists: false };
    propose(&mut catalog, 4, 3, drop);
    assert_eq!(propose(&mut catalog, 5, 2, create_table("cpu")), second, "rejections are remembered too");
    for sequence in 4..200 {
        propose(&mut catalog, 10 + sequence, sequence, MetaCommand::AllocateProducer);
    }
    let forgotten = propose(&mut catalog, 500, 1, create_table("cpu")).outcome.unwrap_err();
    assert_eq!(forgotten.sqlstate(), "08007");
}

#[test]
fn a_stale_view_gets_a_delta() {
    let mut lab = TestCatalog::new(1);
    let mut history = CatalogHistory::starting_at(CatalogVersion(0));
    history.record(lab.catalog.take_changed(), &lab.catalog);
    let before = lab.catalog.version();
    for command in [create_table("a"), create_table("b")] {
        lab.ok(command);
        history.record(lab.catalog.take_changed(), &lab.catalog);
    }
    let dropped = lab.table("a").id;
    lab.ok(MetaCommand::DropTable { namespace: "public".into(), name: "a".into(), if_exists: false });
    history.record(lab.catalog.take_changed(), &lab.catalog);
    let delta = history.delta(&lab.catalog, before);
    assert_eq!((delta.from, delta.to), (before, lab.catalog.version()));
    assert_eq!(delta.removed, [CatalogObjectKey::Table(dropped), CatalogObjectKey::Group(GroupId(1))]);
    let changed: Vec<_> = delta.changed.iter().map(CatalogObject::key).collect();
    assert_eq!(changed, [CatalogObjectKey::Table(lab.table("b").id), CatalogObjectKey::Group(GroupId(2))]);
    assert_eq!(history.delta(&lab.catalog, CatalogVersion(0)), lab.catalog.whole());
    let restarted = CatalogHistory::starting_at(lab.catalog.version());
    assert_eq!(restarted.delta(&lab.catalog, before), lab.catalog.whole());
}

#[test]
fn a_snapshot_is_complete_and_damage_is_an_error() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    lab.ok(create_hypertable("cpu", &[("host", Some(4))]));
    lab.allocate(&[("cpu", 0, 0), ("cpu", 3, WEEK)]);
    lab.ok(MetaCommand::ExtendOracle { upto: Ts(500) });
    lab.ok(MetaCommand::SetSetting { name: "a".into(), value: Some("b".into()) });
    let proposal = CommandProposal {
        producer: ProducerId(9),
        sequence: Sequence(4),
        ..CommandProposal::once(create_table("cpu"))
    };
    lab.catalog.apply_proposal(100, proposal.clone());
    lab.catalog.take_changed();
    let bytes = lab.catalog.encode();
    assert_eq!(Catalog::decode(&bytes), Ok(lab.catalog));
    for length in 0..bytes.len() {
        // A prefix may be a valid message, of a catalog that violates its invariants or of an older one. It must never
        // cause a panic.
        let _ = Catalog::decode(&bytes[..length]);
    }
    assert!(Catalog::decode(&[]).is_err());
}

/// Runs random commands. Each gets an answer, the invariants hold after each (by assertions), and two members agree.
#[test]
fn every_seed_keeps_invariants_and_members_agree() {
    for seed in 0..40 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut lab = TestCatalog::new(0);
        let mut other = lab.catalog.clone();
        for _ in 0..150 {
            let command = random_command(&mut random);
            let outcome = lab.apply(command.clone());
            assert_eq!(other.apply(lab.index, command), outcome, "seed {seed}");
            assert_eq!(lab.catalog.validate(), Ok(()), "seed {seed}");
        }
        assert_eq!(lab.catalog, other, "seed {seed}");
        lab.catalog.take_changed();
        assert_eq!(Catalog::decode(&lab.catalog.encode()), Ok(lab.catalog), "seed {seed}");
    }
}

fn random_command(random: &mut ChaCha8Rng) -> MetaCommand {
    let name = ["a", "b", "c"][random.random_range(0..3)];
    let node = NodeId(random.random_range(1..6));
    match random.random_range(0..13) {
        0 | 1 => create_table(name),
        2 => {
            MetaCommand::DropTable { namespace: "public".into(), name: name.into(), if_exists: random.random_bool(0.5) }
        }
        3 => create_hypertable(name, &[]),
        4 => create_hypertable(name, &[("host", Some(random.random_range(1..5)))]),
        5 | 6 => {
            let table = TableId(16_384 + random.random_range(0..8));
            let cells = (0..3).map(|slot| cell(table, slot, random.random_range(-2..3) * WEEK)).collect();
            MetaCommand::AllocateChunks { cells, takes_turns: random.random_bool(0.5), at: None }
        }
        7 => join(NodeRole::Data, &format!("d:{}", random.random_range(0..4))),
        8 => start(node, random.random_range(1..5), &format!("d:{}", node.0)),
        9 => MetaCommand::RemoveNode { node },
        10 => MetaCommand::ReopenChunk {
            chunk: ChunkId(random.random_range(0..9)),
            epoch: Epoch(random.random_range(1..4)),
        },
        11 => compress(name, [&["host"], &["time"], &[] as &[&str]][random.random_range(0..3)]),
        _ => {
            let state = [NodeState::Live, NodeState::Dead, NodeState::Draining][random.random_range(0..3)];
            MetaCommand::SetNodeState { node, state }
        }
    }
}
