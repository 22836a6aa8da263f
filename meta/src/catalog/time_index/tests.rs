//! Tests of the time index and the noted alterations.

use meridian_proto::Ts;
use meridian_proto::command::{CreateTable, MetaCommand};
use meridian_proto::object::Sequence;
use meridian_proto::pending_ddl::{PendingDdlStep, TableFence, private_namespace};
use meridian_proto::placement::{PlacementCommand, TableChange};

use super::*;
use crate::catalog::tests::{TestCatalog, create_table, hyper};

const SECOND: i64 = 1_000_000;

fn time_entry(time: i64, snapshot: u64) -> TimeIndexEntry {
    TimeIndexEntry { time: TimeUs(time), snapshot: Ts(snapshot), version: CatalogVersion(1) }
}

fn note(lab: &mut TestCatalog, entries: &[TimeIndexEntry], follows_gap: bool) {
    lab.ok(MetaCommand::AppendTimeIndex { entries: entries.to_vec(), follows_gap });
}

fn snapshot_at(lab: &TestCatalog, time: i64) -> Result<u64, (Option<i64>, Option<i64>)> {
    let found = lab.catalog.time_index.at(TimeUs(time), TimeUs(time));
    found.map(|entry| entry.snapshot.0).map_err(|none| (none.earlier.map(|at| at.0), none.later.map(|at| at.0)))
}

/// Applies a command, and tells whether it counts as an alteration of the catalog.
fn alters(lab: &mut TestCatalog, command: MetaCommand) -> bool {
    let before = lab.catalog.last_altered();
    lab.ok(command);
    lab.catalog.last_altered() > before
}

#[test]
fn an_entry_holds_until_the_next_unless_there_is_a_gap() {
    let mut lab = TestCatalog::new(1);
    let version = lab.catalog.version();
    note(&mut lab, &[time_entry(SECOND, 10), time_entry(2 * SECOND, 20)], true);
    note(&mut lab, &[time_entry(SECOND, 10), time_entry(2 * SECOND, 20)], true);
    note(&mut lab, &[time_entry(5 * SECOND, 50)], true);
    note(&mut lab, &[time_entry(5 * SECOND + 1, 51)], false);
    assert_eq!((lab.catalog.version(), lab.catalog.time_entries().count()), (version, 3));
    assert_eq!(snapshot_at(&lab, SECOND - 1), Err((None, Some(SECOND))));
    assert_eq!(snapshot_at(&lab, 2 * SECOND - 1), Ok(10));
    assert_eq!(snapshot_at(&lab, 2 * SECOND), Ok(20));
    assert_eq!(snapshot_at(&lab, 3 * SECOND), Err((Some(2 * SECOND), Some(5 * SECOND + 1))));
    assert_eq!(snapshot_at(&lab, 9 * SECOND), Ok(51));
    lab.catalog.take_changed();
    assert_eq!(Catalog::decode(&lab.catalog.encode()), Ok(lab.catalog));
}

#[test]
fn clock_regression_backdates_no_commit() {
    let mut lab = TestCatalog::new(1);
    note(&mut lab, &[time_entry(SECOND, 10), time_entry(500 * SECOND, 20)], true);
    for step in 0..100 {
        note(&mut lab, &[time_entry((2 + step) * SECOND, 21 + step as u64)], false);
    }
    assert_eq!(
        lab.catalog.time_entries().collect::<Vec<_>>(),
        [time_entry(SECOND, 10), time_entry(500 * SECOND + 100, 120)]
    );
    assert!(snapshot_at(&lab, 50 * SECOND).is_err());
}

#[test]
fn thinning_keeps_a_day_with_the_last_hour_and_restore_points_exact() {
    let mut lab = TestCatalog::new(1);
    let (tenths, point) = (2 * 864_000, 1_000_003);
    let value = Some((point * TIME_INDEX_SPACING_US + 7).to_string());
    lab.ok(MetaCommand::SetSetting { name: format!("{RESTORE_POINT_PREFIX}v42"), value });
    let is_busy = |tenth: &i64| tenth % 7 == point % 7 || *tenth > tenths - 40_000;
    let entries: Vec<_> =
        (1..=tenths).filter(is_busy).map(|at| time_entry(at * TIME_INDEX_SPACING_US, at as u64)).collect();
    for batch in entries.chunks(2000) {
        note(&mut lab, batch, false);
        assert!(lab.catalog.time_index.0.len() <= ENTRIES_MAX);
    }
    let at = |tenth: i64| snapshot_at(&lab, tenth * TIME_INDEX_SPACING_US + 7).map(|snapshot| tenth - snapshot as i64);
    assert_eq!([at(point), at(tenths - 35_999), at(tenths)], [Ok(0); 3]);
    assert!(at(tenths - 863_000).is_ok_and(|lag| lag < 110));
    assert!(at(tenths - 865_000).is_err());
}

#[test]
fn only_ddl_and_dropped_chunks_count_as_alterations() {
    let mut lab = TestCatalog::new(2);
    assert!(alters(&mut lab, create_table("other")));
    let (other, created) = (lab.table("other").id, lab.catalog.version());
    assert!(alters(&mut lab, create_table("cpu")));
    assert!(alters(&mut lab, MetaCommand::CreateHypertable(hyper("cpu", &[]))));
    let (table, altered) = (lab.table("cpu").id, lab.catalog.version());
    let chunks = lab.allocate(&[("cpu", 0, 0)]);
    let change = TableChange::ReplicationFactor(2);
    lab.ok(MetaCommand::Placement(PlacementCommand::AlterTables { tables: vec![table], change, force: false }));
    lab.ok(MetaCommand::SetSetting { name: "a".into(), value: Some("b".into()) });
    assert_eq!((lab.catalog.table_altered(table), lab.catalog.last_altered()), (altered, altered));
    assert!(alters(&mut lab, MetaCommand::DropChunks { table, chunks: chunks.clone() }));
    assert_eq!(lab.catalog.table_altered(table), lab.catalog.version());
    assert!(!alters(&mut lab, MetaCommand::ForgetChunks { chunks }));
    assert_eq!((lab.catalog.table_altered(other), lab.catalog.unaltered_since(altered)), (created, vec![other.0]));
}

#[test]
fn a_sequence_is_not_altered_by_a_new_position() {
    let mut lab = TestCatalog::new(1);
    let sequence = |oid, sequence_kind| SchemaObject {
        oid,
        database: meridian_proto::DatabaseId::default(),
        namespace: "public".into(),
        name: "s".into(),
        kind: ObjectKind::Sequence(sequence_kind),
    };
    let object = sequence(0, Sequence::default());
    assert!(alters(&mut lab, MetaCommand::CreateObject { object, replaces: false, if_not_exists: false }));
    let oid = lab.catalog.counters.oid;
    assert!(!alters(
        &mut lab,
        MetaCommand::AlterObject(sequence(oid, Sequence { next: Some(9), ..Sequence::default() }))
    ));
    assert!(alters(&mut lab, MetaCommand::AlterObject(sequence(oid, Sequence { max: 9, ..Sequence::default() }))));
}

#[test]
fn pending_ddl_alters_nothing_before_its_commit() {
    let mut lab = TestCatalog::new(1);
    lab.ok(create_table("cpu"));
    let open = |lab: &mut TestCatalog| match lab.ok(MetaCommand::OpenPendingDdl { node: 1.into() }) {
        CommandReply::Oid(oid) => oid,
        reply => panic!("{reply:?}"),
    };
    let private = |oid| match create_table("new") {
        MetaCommand::CreateTable(create) => {
            MetaCommand::CreateTable(CreateTable { namespace: private_namespace(oid), ..create })
        }
        command => command,
    };
    let oid = open(&mut lab);
    let claim = TableFence { table: lab.table("cpu").id, schema: lab.table("cpu").schema.clone() };
    assert!(!alters(&mut lab, private(oid)));
    assert!(!alters(&mut lab, MetaCommand::PendingDdl { oid, step: PendingDdlStep::Fence(claim) }));
    assert!(!alters(&mut lab, MetaCommand::PendingDdl { oid, step: PendingDdlStep::Close { is_resolved: false } }));

    let oid = open(&mut lab);
    let CommandReply::Table { id, .. } = lab.ok(private(oid)) else { panic!() };
    let table = Box::new(Table { namespace: "public".into(), ..Table::clone(&lab.catalog.tables[&id]) });
    let commands = vec![MetaCommand::AlterTable { from: table.schema.version, table }];
    assert!(alters(
        &mut lab,
        MetaCommand::PendingDdl { oid, step: PendingDdlStep::Prepare { commands, intents: None } }
    ));
    assert_eq!(lab.catalog.alterations.by_oid[&id.0], lab.catalog.version());
}
