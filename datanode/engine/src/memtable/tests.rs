//! Order, visibility and accounting of rows in memory.

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, Lsn, ProducerId, SchemaVersion, Sequence, SqlType};

use super::sort::{UnsortedBatches, sorted};
use super::*;
use crate::scan::SortKey;
use crate::testing::run;
use crate::tombstone::{DeletedRows, RowTombstone};
use crate::tombstone_list::{TombstoneFilter, TombstoneList};

const NOTHING: [i64; 0] = [];

fn column(id: u16, name: &str, sql_type: SqlType) -> Column {
    Column {
        id: ColumnId(id),
        name: name.to_owned(),
        sql_type,
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    }
}

fn schema() -> TableSchema {
    let columns = vec![
        column(1, "time", SqlType::Timestamptz),
        column(2, "host", SqlType::Text),
        column(3, "value", SqlType::Int8),
    ];
    TableSchema { version: SchemaVersion(1), columns }
}

fn none(schema: &TableSchema) -> TombstoneFilter<'_> {
    TombstoneFilter::new(Vec::new(), schema, None)
}

fn key() -> SortKey {
    SortKey { segment_by: vec![ColumnId(2)], time: Some(ColumnId(1)) }
}

fn batch(rows: &[(i64, Option<&str>, i64)]) -> RecordBatch {
    let columns: Vec<ArrayRef> = vec![
        Arc::new(TimestampMicrosecondArray::from_iter_values(rows.iter().map(|row| row.0)).with_timezone("UTC")),
        Arc::new(rows.iter().map(|row| row.1).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.2).collect::<Int64Array>()),
    ];
    RecordBatch::try_new(schema().arrow(), columns).unwrap()
}

fn values(batch: &RecordBatch, column: usize) -> Vec<i64> {
    batch.column(column).as_primitive::<Int64Type>().values().to_vec()
}

fn id(sequence: u64) -> TransactionId {
    TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
}

async fn sort_all(batches: Vec<RecordBatch>, commits: Vec<BatchCommits>, key: &SortKey) -> (Vec<i64>, Vec<u64>) {
    let rows = UnsortedBatches { schema: schema().arrow(), batches, commits };
    let mut sorted = sorted(rows, &schema(), key).await.unwrap();
    let (mut found, mut found_commits) = (Vec::new(), Vec::new());
    while let Some(next) = sorted.next().await {
        let (batch, commits) = next.unwrap();
        found.extend(values(&batch, 2));
        found_commits.extend(commits.unwrap_or_default());
    }
    (found, found_commits)
}

#[test]
fn rows_are_sorted_by_series_then_time_then_arrival() {
    run(async {
        let first = batch(&[(30, Some("b"), 1), (10, Some("a"), 2), (20, None, 3), (10, Some("b"), 4)]);
        let second = batch(&[(10, Some("a"), 5), (5, Some("a"), 6), (30, Some("b"), 7)]);
        let commits = vec![BatchCommits::All(Ts(50)), BatchCommits::Each([60, 61, 62].into())];
        let (found, found_commits) = sort_all(vec![first.clone(), second.clone()], commits, &key()).await;
        assert_eq!(found, [3, 6, 2, 5, 4, 1, 7]);
        assert_eq!(found_commits, [50, 61, 50, 60, 50, 50, 62]);
        let by_time = SortKey { segment_by: vec![], time: Some(ColumnId(1)) };
        assert_eq!(sort_all(vec![first.clone(), second.clone()], vec![], &by_time).await.0, [6, 2, 4, 5, 3, 1, 7]);
        assert_eq!(sort_all(vec![first, second], vec![], &SortKey::default()).await.0, [1, 2, 3, 4, 5, 6, 7]);
    });
}

#[test]
fn many_rows_are_sorted_as_a_plain_sort_would() {
    run(async {
        let hosts: Vec<String> = (0..37).map(|host| format!("host_{host}")).collect();
        let rows: Vec<_> =
            (0..20_000_i64).map(|n| ((n * 7919) % 4001, Some(hosts[(n * 31 % 37) as usize].as_str()), n)).collect();
        let batches = rows.chunks(3000).map(batch).collect();
        let mut expected = rows.clone();
        expected.sort_by_key(|row| (row.1, row.0));
        let expected: Vec<_> = expected.into_iter().map(|row| row.2).collect();
        assert_eq!(sort_all(batches, vec![], &key()).await.0, expected);
    });
}

fn seen(memtable: &Memtable, view: &ReaderView) -> Vec<i64> {
    seen_beside(memtable, view, &TombstoneList::default())
}

fn seen_beside(memtable: &Memtable, view: &ReaderView, tombstones: &TombstoneList) -> Vec<i64> {
    let reading = super::MemtableRead {
        view,
        columns: &[2],
        bounds: &[],
        sought: None,
        skipped: 0.into(),
        tombstones,
        early: &[],
        schema: &schema(),
        time: Some(schema().columns[0].id),
    };
    let batches = memtable.contents().visible(&reading, |_| IntentOutcome::Undecided).unwrap();
    batches.iter().flat_map(|rows| values(&rows.batch, 0)).collect()
}

fn at(snapshot: u64) -> ReaderView {
    ReaderView { snapshot: Ts(snapshot), ..ReaderView::default() }
}

#[test]
fn a_reader_sees_what_was_committed_at_or_below_its_snapshot() {
    let mut memtable = Memtable::default();
    memtable.insert(batch(&[(1, None, 1)]), Ts(10), 100).unwrap();
    memtable.insert(batch(&[(1, None, 2)]), Ts(20), 100).unwrap();
    assert_eq!(seen(&memtable, &at(9)), NOTHING);
    assert_eq!(seen(&memtable, &at(10)), [1]);
    assert_eq!(seen(&memtable, &at(20)), [1, 2]);
}

#[test]
fn intents_are_visible_to_later_commands_and_once_committed() {
    let mut memtable = Memtable::default();
    memtable.insert_intent(id(1), CommandId(0), batch(&[(1, None, 1)]), 100).unwrap();
    memtable.insert_intent(id(1), CommandId(1), batch(&[(1, None, 2)]), 100).unwrap();
    assert_eq!(seen(&memtable, &at(99)), NOTHING);
    let own = |command| ReaderView { own: Some((id(1), CommandId(command))), ..at(5) };
    assert_eq!(seen(&memtable, &own(0)), NOTHING);
    assert_eq!(seen(&memtable, &own(1)), [1]);
    assert_eq!(seen(&memtable, &own(2)), [1, 2]);
    let resolved = |snapshot| ReaderView { resolved: BTreeMap::from([(id(1), Ts(30))]), ..at(snapshot) };
    assert_eq!(seen(&memtable, &resolved(29)), NOTHING);
    assert_eq!(seen(&memtable, &resolved(30)), [1, 2]);
    memtable.commit(id(1), Ts(30), &none(&schema())).unwrap();
    assert_eq!(seen(&memtable, &at(29)), NOTHING);
    assert_eq!(seen(&memtable, &at(30)), [1, 2]);
    assert_eq!((memtable.intent_bytes(), memtable.bytes(), memtable.rows()), (0, 200, 2));
}

#[test]
fn a_batch_whose_rows_are_all_deleted_stays_visible_to_earlier_snapshots() {
    let mut memtable = Memtable::default();
    memtable.insert(batch(&[(1, None, 1), (2, None, 2)]), Ts(10), 100).unwrap();
    let mut tombstones = TombstoneList::default();
    for (time, sequence) in [(1, 1), (2, 2)] {
        let rows = Arc::new(DeletedRows { time: Some((time, time)), ..DeletedRows::default() });
        tombstones.push((Lsn(sequence), Rc::new(RowTombstone::new(id(sequence), CommandId(0), Ts(10), rows, None))));
    }

    tombstones.commit(id(2), Ts(20));
    for _ in 0..2 {
        assert_eq!(seen_beside(&memtable, &at(99), &tombstones), [1]);
    }

    tombstones.commit(id(1), Ts(30));
    for (snapshot, expected) in [(30, &[][..]), (99, &[]), (29, &[1]), (19, &[1, 2])] {
        assert_eq!(seen_beside(&memtable, &at(snapshot), &tombstones), expected);
    }
}

#[test]
fn discarded_intents_are_removed() {
    let mut memtable = Memtable::default();
    memtable.insert_intent(id(1), CommandId(0), batch(&[(1, None, 1)]), 100).unwrap();
    memtable.discard(id(1));
    assert_eq!(seen(&memtable, &ReaderView { own: Some((id(1), CommandId(9))), ..at(99) }), NOTHING);
    assert_eq!((memtable.intent_bytes(), memtable.bytes(), memtable.is_empty()), (0, 0, true));
}

#[test]
fn merged_batches_keep_their_timestamps() {
    let mut memtable = Memtable::default();
    for n in 0..1000 {
        memtable.insert(batch(&[(n, Some("host"), n)]), Ts(n as u64), 2000).unwrap();
        memtable.insert_intent(id(1), CommandId(0), batch(&[(n, Some("host"), n)]), 2000).unwrap();
    }
    assert!(memtable.contents().committed.len() < 100);
    assert!(memtable.contents().intents[&id(1)].len() < 100);
    assert!(memtable.bytes() < 1_000_000, "{}", memtable.bytes());
    assert_eq!(seen(&memtable, &at(499)), (0..500).collect::<Vec<_>>());
    memtable.commit(id(1), Ts(5000), &none(&schema())).unwrap();
    assert_eq!(seen(&memtable, &at(9999)).len(), 2000);
    assert_eq!(memtable.intent_bytes(), 0);
}

#[test]
fn merged_transactions_keep_their_timestamps() {
    let mut memtable = Memtable::default();
    for n in 0..1000 {
        memtable.insert_intent(id(n as u64), CommandId(0), batch(&[(n, Some("host"), n)]), 2000).unwrap();
        memtable.commit(id(n as u64), Ts(n as u64), &none(&schema())).unwrap();
    }
    assert!(memtable.contents().committed.len() < 100);
    assert_eq!(seen(&memtable, &at(499)), (0..500).collect::<Vec<_>>());
}

#[test]
fn a_failed_flush_restores_rows_and_outcomes() {
    let mut memtable = Memtable::default();
    memtable.insert(batch(&[(1, None, 1)]), Ts(10), 100).unwrap();
    for sequence in 1..=3 {
        memtable.insert_intent(id(sequence), CommandId(0), batch(&[(1, None, 1 + sequence as i64)]), 100).unwrap();
    }
    let mut frozen = memtable.freeze();
    assert!(memtable.is_empty());
    memtable.insert(batch(&[(1, None, 5)]), Ts(12), 100).unwrap();
    memtable.insert_intent(id(3), CommandId(1), batch(&[(1, None, 6)]), 100).unwrap();
    frozen.resolve(id(1), IntentOutcome::Committed(Ts(11)));
    frozen.resolve(id(2), IntentOutcome::Aborted);
    memtable.restore(frozen, &none(&schema())).unwrap();
    assert_eq!(seen(&memtable, &at(11)), [1, 2]);
    assert_eq!(seen(&memtable, &at(12)), [1, 2, 5]);
    assert_eq!(seen(&memtable, &ReaderView { own: Some((id(3), CommandId(2))), ..at(0) }), [4, 6]);
    assert_eq!((memtable.bytes(), memtable.intent_bytes(), memtable.rows()), (500, 200, 5));
}

#[test]
fn rows_take_a_newer_schema_by_the_ids_of_its_columns() {
    let mut newer = schema();
    newer.version = SchemaVersion(2);
    newer.columns.remove(1);
    newer.columns.push(column(4, "extra", SqlType::Float8));
    newer.columns.swap(0, 1);
    let conversion = SchemaConversion::try_new(&schema(), &newer, 5).unwrap();
    let converted = conversion.apply(&batch(&[(7, Some("a"), 1)])).unwrap();
    assert_eq!(converted.schema(), newer.arrow());
    assert_eq!(values(&converted, 0), [1]);
    assert_eq!(converted.column(1).as_primitive::<TimestampMicrosecondType>().value(0), 7);
    assert!(converted.column(2).is_null(0));
}
