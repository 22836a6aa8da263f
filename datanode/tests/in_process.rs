//! A data node with a real meta member: what was acknowledged is read back, by any statement that begins later, also
//! after a restart.

mod support;

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::AsArray;
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::functions_aggregate::all_default_aggregate_functions;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::{DataFrame, Expr, SessionConfig, SessionContext, cast, col, lit};
use futures::TryStreamExt;
use meridian_cluster::{PlanObject, ScanPart};
use meridian_datanode::{DataNode, DataNodeError};
use meridian_fragment::{SharedFragment, check_allowed};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::start::ProcessStart;
use meridian_proto::wire::SealState;
use meridian_proto::{Incarnation, NodeId, Rejection, Ts, WIRE_VERSION, wire};
use support::{DataNodeLab, batch, rows_of, soon, transaction};

type Row = (i64, String, Option<i64>);

fn expected(range: std::ops::Range<i64>, host: &str) -> Vec<Row> {
    range.map(|minute| (minute, host.to_owned(), (minute % 5 != 0).then_some(minute))).collect()
}

fn write_intent(request: wire::WriteRequest, record_chunk: u64) -> wire::WriteRequest {
    wire::WriteRequest { mode: Some(wire::write_request::Mode::Stage(wire::Stage { holder: record_chunk })), ..request }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_read_back_also_after_a_restart() {
    let mut lab = DataNodeLab::start(2).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await;
    let request = lab.write_request(chunk.id, 1, &batch(&table, 0..1000, "a")).await;
    let written = lab.write(request.clone()).await.unwrap();
    assert_eq!(written.row_count, 1000);
    assert!(written.commit > request.snapshot);
    // R10: sent again, it is applied once.
    assert_eq!(lab.write(request.clone()).await.unwrap().commit, written.commit);
    assert_eq!(lab.rows(&table, &[chunk.id]).await, expected(0..1000, "a"));

    lab.stop_data_node().await;
    lab.start_data_node().await;
    assert_eq!(lab.data_node().incarnation().0, 2);
    let raised = lab.chunk(chunk.id);
    assert!(raised.epoch > chunk.epoch, "a new incarnation has a new epoch (R3)");
    assert_eq!(lab.rows(&table, &[chunk.id]).await, expected(0..1000, "a"));
    // R15: the epoch of the former incarnation is rejected, with the one that holds now.
    let rejection = lab.write(request).await.unwrap_err();
    assert_eq!(rejection, Rejection::StaleEpoch { chunk: chunk.id, asked: chunk.epoch, current: raised.epoch });
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_chunks_are_one_leaf_and_fragments_run_on_the_shard() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let first = lab.allocate(&table, 0).await;
    let second = lab.allocate(&table, 1).await;
    for (chunk, host, sequence) in [(first.id, "a", 1), (second.id, "b", 2)] {
        let request = lab.write_request(chunk, sequence, &batch(&table, 0..20_000, host)).await;
        lab.write(request).await.unwrap();
    }
    let chunks = [first.id, second.id];
    let rows = lab.rows(&table, &chunks).await;
    assert_eq!(rows.len(), 40_000);

    let functions = meridian_hyperfunctions::aggregate_functions();
    // As in a gateway's session, ours take the place of DataFusion's.
    let functions: Vec<_> = functions.into_iter().chain(all_default_aggregate_functions()).collect();
    let call = |name, argument| functions.iter().find(|function| function.name() == name).unwrap().call(vec![argument]);
    let rows = frame(&lab, &table).filter(col("time").lt(lit("1970-01-02")).and(col("host").eq(lit("b")))).unwrap();
    let totals = rows.aggregate(vec![], vec![call("count", lit(1_i64)), call("sum", col("v"))]).unwrap();
    let plan = totals.create_physical_plan().await.unwrap();
    check_allowed(&plan).unwrap();
    let request = lab.scan_request(&chunks, lab.snapshot().await, &plan);
    let (batches, statistics) = lab.scan(request, &plan.schema()).await.unwrap();
    assert_eq!(batches[0].column(0).as_primitive::<Int64Type>().value(0), 1440);
    let sum: i64 = (0..1440).filter(|minute| minute % 5 != 0).sum();
    assert_eq!(batches[0].column(1).as_primitive::<Float64Type>().value(0), sum as f64);
    assert_eq!(
        (statistics.rows_returned, statistics.rows_scanned),
        (1, 1440),
        "the series index spares the other rows"
    );
    lab.stop().await;
}

/// The rows of a leaf of the table, for DataFusion to plan over.
fn frame(lab: &DataNodeLab, table: &meridian_proto::catalog::Table) -> DataFrame {
    let context = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(1));
    context.read_table(Arc::new(LeafTable(lab.leaf(table)))).unwrap()
}

#[derive(Debug)]
struct LeafTable(Arc<dyn ExecutionPlan>);

#[tonic::async_trait]
impl datafusion::catalog::TableProvider for LeafTable {
    fn schema(&self) -> arrow::datatypes::SchemaRef {
        self.0.schema()
    }

    fn table_type(&self) -> datafusion::logical_expr::TableType {
        datafusion::logical_expr::TableType::Base
    }

    async fn scan(
        &self,
        _session: &dyn datafusion::catalog::Session,
        projection: Option<&[usize]>,
        _filters: &[datafusion::logical_expr::Expr],
        _limit: Option<usize>,
    ) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
        let leaf = meridian_fragment::leaf_of(&self.0).unwrap();
        let all = || (0..leaf.table_schema().fields().len()).collect();
        let projection = projection.map_or_else(all, <[usize]>::to_vec);
        let schema = Arc::clone(leaf.table_schema());
        let version = leaf.schema_version();
        Ok(Arc::new(meridian_fragment::ChunkScanExec::try_new(leaf.table(), version, schema, projection, vec![])?))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intents_are_visible_after_their_commit_record() {
    let lab = DataNodeLab::start(2).await;
    let table = lab.create_table("t").await;
    // Two slots lie on two shards.
    let record_chunk = lab.allocate(&table, 0).await.id;
    let other = lab.allocate(&table, 1).await.id;
    let mut max_read = 0;
    for chunk in [record_chunk, other] {
        let request = lab.write_request(chunk, 1, &batch(&table, 0..10, "a")).await;
        let written = lab.write(write_intent(request, record_chunk.0)).await.unwrap();
        assert_eq!(written.commit, 0);
        max_read = max_read.max(written.max_read);
    }
    assert_eq!(lab.rows(&table, &[record_chunk]).await, []);
    assert_eq!(lab.rows(&table, &[other]).await, []);
    let before = lab.snapshot().await;
    // R12: this read asks the commit record's chunk, whose max_read it raises.
    assert_eq!(lab.rows_at(&table, &[other], before).await, []);

    let decide = wire::DecideRequest {
        wire_version: WIRE_VERSION,
        catalog_version: lab.view().version().0,
        holder: Some(lab.reference(record_chunk)),
        transaction: Some(transaction(1).into()),
        commit: true,
        max_read,
        participants: vec![record_chunk.0, other.0],
        pieces: 1,
        releases_locks: false,
    };
    let decided = lab.cluster.decide(lab.node, decide, soon()).await.unwrap();
    assert!(decided.commit > before.0, "{decided:?} is above {before}");
    // The participant was not told: its readers ask the commit record's chunk.
    assert_eq!(lab.rows(&table, &[other]).await, expected(0..10, "a"));
    assert_eq!(lab.rows(&table, &[record_chunk]).await, expected(0..10, "a"));
    assert_eq!(lab.rows_at(&table, &[other], before).await, [], "an older snapshot still sees nothing");
    assert_eq!(lab.rows_at(&table, &[other], Ts(decided.commit)).await.len(), 10);
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_intents_are_visible_to_later_commands() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    let request = lab.write_request(chunk, 1, &batch(&table, 0..10, "a")).await;
    lab.write(write_intent(request, chunk.0)).await.unwrap();
    let snapshot = lab.snapshot().await;
    for (command, count) in [(0, 0), (1, 10)] {
        let request = wire::ScanRequest {
            transaction: Some(transaction(1).into()),
            command,
            ..lab.scan_request(&[chunk], snapshot, &lab.leaf(&table))
        };
        let (batches, _) = lab.scan(request, &table.schema.arrow()).await.unwrap();
        assert_eq!(batches.iter().flat_map(rows_of).count(), count);
    }
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_are_rejected_by_name() {
    let lab = DataNodeLab::start(2).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    let good = lab.write_request(chunk, 1, &batch(&table, 0..10, "a")).await;
    let reference = lab.reference(chunk);
    let rejected = async |request: wire::WriteRequest| lab.write(request).await.unwrap_err();

    let unknown = Some(wire::ChunkRef { chunk: 4711, epoch: 1 });
    let rejection = rejected(wire::WriteRequest { chunk: unknown, ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::NotPrimary { .. }), "{rejection}");
    let future = Some(wire::ChunkRef { epoch: reference.epoch + 7, ..reference });
    let rejection = rejected(wire::WriteRequest { chunk: future, ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::StaleEpoch { .. }), "{rejection}");
    let rejection = rejected(wire::WriteRequest { schema_version: 9, ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::SchemaVersion { .. }), "{rejection}");
    let rejection = rejected(wire::WriteRequest { wire_version: 9, ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::Protocol(_)), "{rejection}");
    let rejection = rejected(wire::WriteRequest { snapshot: u64::MAX / 2, ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::Snapshot { .. }), "{rejection}");
    let rejection = rejected(wire::WriteRequest { rows: vec![7; 100].into(), ..good.clone() }).await;
    assert!(matches!(rejection, Rejection::Protocol(_)), "{rejection}");

    let scan = lab.scan_request(&[chunk], lab.snapshot().await, &lab.leaf(&table));
    let schema = table.schema.arrow();
    let other_shard = wire::ScanRequest { shard: 1 - scan.shard, ..scan.clone() };
    let rejection = lab.scan(other_shard, &schema).await.unwrap_err();
    assert!(rejection.to_string().contains("lies on shard"), "{rejection}");
    let rejection = lab.scan(wire::ScanRequest { plan: vec![1; 40], ..scan.clone() }, &schema).await.unwrap_err();
    assert!(matches!(rejection, Rejection::Protocol(_)), "{rejection}");
    assert_eq!(lab.scan(scan.clone(), &schema).await.unwrap().0.len(), 0);

    // R4: a read in the future would lift later commits above the snapshots of new statements.
    let rejection = lab.scan(wire::ScanRequest { snapshot: u64::MAX / 2, ..scan }, &schema).await.unwrap_err();
    assert!(matches!(rejection, Rejection::Snapshot { .. }), "{rejection}");
    // R21: a write whose locks are lost is rejected, unless the log has it already.
    let locked = wire::WriteRequest { has_locks: true, ..good.clone() };
    assert_matches!(rejected(locked.clone()).await, Rejection::Aborted(_));
    assert_eq!(lab.write(good).await.unwrap().commit, lab.write(locked).await.unwrap().commit);
    assert_eq!(lab.rows(&table, &[chunk]).await, expected(0..10, "a"));
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_of_a_row_is_the_statements_error() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    lab.write(lab.write_request(chunk, 1, &batch(&table, 0..10, "a")).await).await.unwrap();
    let check = async |value: Expr, sqlstate: &str| {
        let plan = frame(&lab, &table).select([value.clone()]).unwrap().create_physical_plan().await.unwrap();
        let request = lab.scan_request(&[chunk], lab.snapshot().await, &plan);
        let rejection = lab.scan(request, &plan.schema()).await.unwrap_err();
        assert_eq!(rejection.sqlstate(), sqlstate, "{rejection}");
    };
    check(lit(1) / (cast(col("v"), DataType::Int32) - lit(1)), "22012").await;
    check(cast(col("host"), DataType::Int32), "22P02").await;
    check(cast(col("v"), DataType::Int64) * lit(i64::MAX), "22003").await;
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_node_is_called_directly_while_alive() {
    let mut lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    let (channels, address) = (lab.cluster.channels.clone(), lab.address());
    assert!(channels.data_node(&address).is_none());
    channels.set_data_node(&address, lab.data_node().local());
    lab.write(lab.write_request(chunk, 1, &batch(&table, 0..10_000, "a")).await).await.unwrap();

    let request = lab.scan_request(&[chunk], lab.snapshot().await, &lab.leaf(&table));
    let mut stream = lab.open_scan(request, &table.schema.arrow()).await.unwrap();
    let (mut rows, mut counted) = (0, 0);
    while let Some(part) = stream.next().await.unwrap() {
        match part {
            ScanPart::Rows(batch) => {
                assert_eq!(batch.schema(), table.schema.arrow());
                rows += batch.num_rows();
            }
            ScanPart::Round(round) => panic!("a query returns {round:?}"),
            ScanPart::Statistics(statistics) => counted += statistics.rows_returned,
        }
    }
    assert_eq!((rows, counted, stream.bytes()), (10_000, 10_000, 0));
    assert!(stream.next().await.unwrap().is_none());
    let rejection = lab
        .write(wire::WriteRequest { wire_version: 9, ..lab.write_request(chunk, 2, &batch(&table, 0..1, "a")).await });
    assert!(rejection.await.unwrap_err().to_string().contains("wire version 9"));

    // A plan that comes as an object runs as it is.
    let snapshot = lab.snapshot().await;
    let local = channels.data_node(&address).unwrap();
    let request = wire::ScanRequest { plan: Vec::new(), ..lab.scan_request(&[chunk], snapshot, &lab.leaf(&table)) };
    let shared: PlanObject = Arc::new(SharedFragment::of(&lab.leaf(&table)));
    let parts: Vec<_> = local.scan(request.clone(), Some(shared)).await.unwrap().try_collect().await.unwrap();
    assert!(
        parts.iter().any(|part| matches!(part, ScanPart::Statistics(statistics) if statistics.rows_returned == 10_000))
    );
    let rejection = local.scan(request, Some(Arc::new("a plan"))).await.err().unwrap();
    assert!(rejection.to_string().contains("unexpected type"), "{rejection}");
    drop(local);

    lab.stop_data_node().await;
    assert!(channels.data_node(&address).is_none(), "it ended, and nobody holds it");
    lab.start_data_node().await;
    assert_eq!(lab.rows(&table, &[chunk]).await.len(), 10_000, "over the wire");
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_scan_ends_on_the_shard() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    for sequence in 1..=4 {
        let rows = batch(&table, 0..100_000, "a");
        lab.write(lab.write_request(chunk, sequence, &rows).await).await.unwrap();
    }
    // More of them than a shard runs at a time: each must have made room.
    for _ in 0..80 {
        let request = lab.scan_request(&[chunk], lab.snapshot().await, &lab.leaf(&table));
        let mut stream = lab.open_scan(request, &table.schema.arrow()).await.unwrap();
        assert!(stream.next().await.unwrap().is_some());
        drop(stream);
    }
    let rows = tokio::time::timeout(Duration::from_secs(20), lab.rows(&table, &[chunk])).await.unwrap();
    assert_eq!(rows.len(), 400_000);
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_of_a_dropped_table_are_removed() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    lab.write(lab.write_request(chunk, 1, &batch(&table, 0..10, "a")).await).await.unwrap();
    assert_eq!(lab.data_node().status().await.shards[0].chunks, 1);
    let drop = MetaCommand::DropTable { namespace: "public".to_owned(), name: "t".to_owned(), if_exists: false };
    lab.propose(drop).await;
    let removed = async {
        while lab.data_node().status().await.shards[0].chunks > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), removed).await.unwrap();
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seals_block_writes_and_need_an_empty_chunk() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let id = lab.allocate(&table, 0).await.id;
    let seal = || async {
        let chunk = lab.chunk(id);
        lab.cluster.seal(&lab.cluster.catalog.current(), &chunk, soon()).await.unwrap()
    };
    // The row of an undecided transaction, then of an aborted one.
    let intent = write_intent(lab.write_request(id, 1, &batch(&table, 0..1, "a")).await, id.0);
    lab.write(intent.clone()).await.unwrap();
    assert_eq!(seal().await, SealState::Undecided);
    let decide = wire::DecideRequest {
        wire_version: WIRE_VERSION,
        catalog_version: intent.catalog_version,
        holder: intent.chunk,
        transaction: intent.transaction,
        commit: false,
        max_read: intent.snapshot,
        participants: vec![id.0],
        pieces: 1,
        releases_locks: false,
    };
    assert_eq!(lab.cluster.decide(lab.node, decide, soon()).await.unwrap().commit, 0);
    assert_eq!(seal().await, SealState::Sealed);

    let before = lab.chunk(id).epoch;
    let request = lab.write_request(id, 2, &batch(&table, 0..1, "a")).await;
    assert_matches!(lab.write(request).await.unwrap_err(), Rejection::Unavailable(_));
    assert_eq!(seal().await, SealState::Sealed, "twice is as good as once");
    lab.propose(MetaCommand::ReopenChunk { chunk: id, epoch: before }).await;
    let request = lab.write_request(id, 2, &batch(&table, 0..1, "a")).await;
    lab.write(request).await.unwrap();
    assert_eq!(seal().await, SealState::Rows);
    let request = lab.write_request(id, 3, &batch(&table, 1..2, "a")).await;
    lab.write(request).await.unwrap();
    assert_eq!(lab.rows(&table, &[id]).await.len(), 2);
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn superseded_or_removed_node_stops() {
    let mut lab = DataNodeLab::start(1).await;
    let failed = lab.data_node().failed();
    let start = MetaCommand::StartNode {
        start: ProcessStart::without_nonce(lab.node, Incarnation(9)),
        address: "127.0.0.1:9".to_owned(),
        sql_address: None,
        shards: 1,
        release: Release::own().clone(),
        log_end: LogEnd::Whole,
    };
    lab.propose(start).await;
    let reason = tokio::time::timeout(Duration::from_secs(20), failed).await.unwrap();
    assert!(reason.contains("incarnation 9") && reason.contains("this is incarnation 1"), "{reason}");
    lab.stop_data_node().await;

    let lab = DataNodeLab::start(1).await;
    let failed = lab.data_node().failed();
    lab.propose(MetaCommand::RemoveNode { node: lab.node }).await;
    let reason = tokio::time::timeout(Duration::from_secs(20), failed).await.unwrap();
    assert!(reason.contains("was removed from the cluster"), "{reason}");
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_or_foreign_directory_is_rejected() {
    let mut lab = DataNodeLab::start(1).await;
    let rejected = DataNode::start(lab.options()).await.err().unwrap();
    assert!(rejected.to_string().contains("in use by another process"), "{rejected}");
    lab.stop_data_node().await;
    let mut options = lab.options();
    options.node = NodeId(77);
    let rejected = DataNode::start(options).await.err().unwrap();
    assert!(matches!(rejected, DataNodeError::Identity(_)), "{rejected}");
    lab.start_data_node().await;
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_at_a_new_primary_do_not_block_each_other() {
    let mut lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let id = lab.allocate(&table, 0).await.id;
    let mut changes = Vec::new();
    for sequence in [1_u8, 2] {
        let mut change = write_intent(lab.write_request(id, sequence.into(), &batch(&table, 0..1, "a")).await, id.0);
        change.deleted = Some(wire::DeletedRows { hashes: vec![sequence; 16], ..Default::default() });
        lab.write(change.clone()).await.unwrap();
        changes.push(wire::WriteRequest { has_locks: true, ..change });
    }
    lab.stop_data_node().await;
    lab.start_data_node().await;
    for change in changes {
        let repeated = wire::WriteRequest { chunk: Some(lab.reference(id)), ..change };
        assert_eq!(lab.write(repeated.clone()).await.unwrap().row_count, 1);
        let new = lab.write(wire::WriteRequest { piece: 1, ..repeated }).await;
        assert_matches!(new, Err(Rejection::Aborted(_)));
    }
    lab.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_is_rejected_after_losing_its_key_locks() {
    let lab = DataNodeLab::start(1).await;
    let table = lab.create_table("t").await;
    let chunk = lab.allocate(&table, 0).await.id;
    let insert = async |sequence, minute| wire::WriteRequest {
        unique_keys: vec![wire::LockedKey { columns: vec![0, 1], nulls_equal: false, seed: 1 }],
        ..lab.write_request(chunk, sequence, &batch(&table, minute..minute + 1, "a")).await
    };
    lab.write(insert(1, 0).await).await.unwrap();
    // One job checks all keys before it appends. The rejection of the second write releases the locks of the first, as
    // a silent gateway or a failed duplicate does during a wait for memory.
    let writes = vec![insert(2, 1).await, insert(2, 0).await, insert(3, 1).await];
    let node = lab.data_node().local().upgrade().unwrap();
    let answer = node.write_many(wire::WriteManyRequest { writes, ..Default::default() }).await;
    assert_eq!(lab.rows(&table, &[chunk]).await, expected(0..2, "a"), "{answer:?}");
    drop(node);
    lab.stop().await;
}
