//! The empty columns of a wide table cost next to nothing.

use arrow::array::Array;
use meridian_proto::release::ClusterVersion;

use super::*;
use crate::pace::executor::simulate;

const WIDTH: usize = 300;
const ROWS: i64 = 1000;

fn wide_schema() -> TableSchema {
    let mut schema = schema();
    schema.columns.extend((4..=WIDTH as u16).map(|id| column(id, &format!("c{id}"), SqlType::Int8)));
    schema
}

/// Rows with the three usual columns. Only the last of the others has values, in every seventh row.
fn wide_rows() -> RecordBatch {
    let usual = meridian_proto::rows::decode_rows(&rows(0..ROWS), &schema().arrow()).unwrap();
    let mut columns = usual.columns().to_vec();
    columns.resize(WIDTH - 1, Arc::new(Int64Array::new_null(ROWS as usize)));
    columns.push(Arc::new((0..ROWS).map(|row| (row % 7 == 0).then_some(-row)).collect::<Int64Array>()));
    RecordBatch::try_new(wide_schema().arrow(), columns).unwrap()
}

async fn open_wide(disk: &SimulatedDisk) -> (Shard<SimulatedDisk>, RecoveryReport) {
    let (shard, report) = Shard::open_on(disk.clone(), options(&simulated())).await.unwrap();
    shard.create_chunk(ChunkSpec { schema: wide_schema(), ..spec(CHUNK, EPOCH, 10) }).await.unwrap();
    (shard, report)
}

async fn assert_wide_rows(shard: &Shard<SimulatedDisk>) {
    shard.begin_read(CHUNK, EPOCH, Ts(99)).await.unwrap();
    let mut stream = shard.scan(ScanSpec { columns: (0..WIDTH).collect(), ..scan_at(99) }).unwrap();
    let mut count = 0;
    while let Some(batch) = stream.next().await {
        let batch = batch.unwrap();
        let numbers = |position: usize| batch.column(position).as_primitive::<Int64Type>();
        assert!(numbers(2).values().iter().map(|row| (row % 7 == 0).then_some(-row)).eq(numbers(WIDTH - 1)));
        assert!(batch.columns()[3..WIDTH - 1].iter().all(|column| column.null_count() == batch.num_rows()));
        count += batch.num_rows();
    }
    assert_eq!(count, ROWS as usize);
}

#[test]
fn empty_columns_take_neither_log_nor_memory_once_the_cluster_is_upgraded() {
    let costs = |version| {
        simulate(1, async {
            let disk = SimulatedDisk::new(1);
            let (shard, _) = open_wide(&disk).await;
            let spec_bytes = open_wide(&disk.crash()).await.1.wal_bytes;
            shard.set_cluster_version(version);
            shard.write(ReplicaWrite { rows: encode_rows(&wide_rows()).unwrap(), ..write(1, NOTHING) }).await.unwrap();
            assert_wide_rows(&shard).await;

            let (recovered, report) = open_wide(&disk.crash()).await;
            assert_wide_rows(&recovered).await;
            let memory_bytes = shard.status().memtable_bytes.max(recovered.status().memtable_bytes);
            recovered.flush().await.unwrap();
            assert_wide_rows(&recovered).await;
            (report.wal_bytes - spec_bytes, memory_bytes)
        })
    };

    let (log_bytes, memory_bytes) = costs(ClusterVersion::THIRD);
    assert!(log_bytes < 9000 && memory_bytes < 64_000, "{log_bytes} in the log, {memory_bytes} in memory");
    assert!(costs(ClusterVersion::SECOND).0 > 40_000, "an older release could not read sparse columns");
}
