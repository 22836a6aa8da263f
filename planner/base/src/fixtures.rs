//! A small catalog and a session's environment, for tests that start no node.

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::catalog::{
    CatalogDelta, CatalogObject, Chunk, ChunkState, Hypertable, Node, NodeRole, NodeState, SpaceDimension, Table,
    TableKind,
};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{
    CatalogVersion, ChunkId, ColumnId, Epoch, GroupId, Incarnation, NodeId, SchemaVersion, Slot, SqlType, TableId,
    TimeRange, TimeUs,
};
use parking_lot::Mutex;

use crate::environment::StatementEnvironment;
use crate::outcome::SharedNotices;
use crate::settings::SessionSettings;

pub fn environment(zone: &str) -> Arc<StatementEnvironment> {
    let mut settings = SessionSettings::new("meridian", &[]).unwrap();
    settings.set("timezone", zone, false).unwrap();
    let now_us = 1_700_000_000_000_000;
    Arc::new(StatementEnvironment {
        evaluation: Default::default(),
        format: Arc::new(settings.format(Some(now_us))),
        settings: Arc::new(Mutex::new(settings)),
        notices: SharedNotices::default(),
        notifications: None,
        read_only: false,
        user: "meridian".to_owned(),
        session_user: "meridian".to_owned(),
        roles: None,
        database: "meridian".to_owned(),
        database_id: meridian_proto::DatabaseId::MAIN,
        pid: 7,
        locks: Arc::default(),
        table_locks: None,
        sequences: Arc::default(),
        transaction_us: now_us,
        statement_us: now_us + 1,
        variables: None,
    })
}

/// A hypertable `metrics (time timestamptz, host text, v double precision)` with 4 slots x 3 days on 2 nodes x 2
/// shards, and a plain table `hosts (host text, rack bigint)`.
pub fn view() -> CatalogView {
    let mut objects = vec![CatalogObject::Table(metrics()), CatalogObject::Table(hosts())];
    for id in [2, 3] {
        objects.push(CatalogObject::Node(Node {
            release: Default::default(),
            id: NodeId(id),
            role: NodeRole::Data,
            address: format!("dn{id}:1"),
            sql_address: None,
            name: format!("dn{id}"),
            incarnation: Incarnation(1),
            shards: 2,
            state: NodeState::Live,
            flags: Default::default(),
        }));
    }
    let mut id = 100;
    for slot in 0..4 {
        for day in 0..3 {
            let range = TimeRange { start: TimeUs(day * US_PER_DAY), end: TimeUs((day + 1) * US_PER_DAY) };
            objects.push(CatalogObject::Chunk(chunk(id, metrics().id, slot, range)));
            id += 1;
        }
    }
    objects.push(CatalogObject::Chunk(chunk(id, hosts().id, 0, TimeRange::ALL)));
    let delta = CatalogDelta { from: CatalogVersion(0), to: CatalogVersion(7), changed: objects, removed: vec![] };
    CatalogView::default().apply(&delta).unwrap()
}

fn chunk(id: u64, table: TableId, slot: u32, range: TimeRange) -> Chunk {
    let primary = NodeId(2 + u64::from(slot % 2));
    Chunk {
        id: ChunkId(id),
        oid: id as u32,
        created: None,
        table,
        slot: Slot(slot),
        range,
        epoch: Epoch(1),
        primary,
        in_sync: vec![primary],
        suspects: vec![],
        wanted: vec![],
        operation: None,
        lagging: vec![],
        state: ChunkState::Active,
        shard_offset: 0,
    }
}

fn column(id: u16, name: &str, sql_type: SqlType) -> Column {
    Column {
        id: ColumnId(id),
        name: name.to_owned(),
        sql_type,
        not_null: id == 1,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    }
}

pub fn metrics() -> Table {
    let columns = vec![
        column(1, "time", SqlType::Timestamptz),
        column(2, "host", SqlType::Text),
        column(3, "v", SqlType::Float8),
    ];
    let kind = TableKind::Hypertable(Hypertable {
        id: 1,
        time_column: ColumnId(1),
        chunk_interval_us: US_PER_DAY,
        past_intervals: vec![],
        past_slots: vec![],
        chosen: meridian_proto::chosen_slots::ChosenSlots::default(),
        series: None,
        integer_now: None,
        space: vec![SpaceDimension { column: ColumnId(2), cells: 4 }],
        declared: vec![],
        compression: None,
    });
    table(20_000, "metrics", columns, kind)
}

fn hosts() -> Table {
    let columns = vec![column(1, "host", SqlType::Text), column(2, "rack", SqlType::Int8)];
    table(20_001, "hosts", columns, TableKind::Reference)
}

fn table(id: u32, name: &str, columns: Vec<Column>, kind: TableKind) -> Table {
    Table {
        database: meridian_proto::DatabaseId::MAIN,
        skips_foreign_keys: false,
        row_security: Box::default(),
        id: TableId(id),
        namespace: "public".to_owned(),
        name: name.to_owned(),
        schema: TableSchema { version: SchemaVersion(1), columns },
        kind,
        group: GroupId(1),
        replication_factor: 1,
        in_sync_min: 1,
        created: CatalogVersion(1),
        constraints: vec![],
        last_column: ColumnId(9),
        generated: vec![],
    }
}
