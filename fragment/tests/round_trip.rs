//! Fragments that are planned, encoded, decoded and run return the same rows as DataFusion alone. Unknown
//! operators and damaged bytes are rejected.

use std::sync::{Arc, LazyLock};

use arrow::array::{
    Array, ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
};
use arrow::compute::concat_batches;
use arrow::datatypes::{Int64Type, Schema, SchemaRef};
use arrow::util::pretty::pretty_format_batches;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, assert_contains};
use datafusion::datasource::MemTable;
use datafusion::execution::FunctionRegistry;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::functions_window::expr_fn::lag;
use datafusion::logical_expr::expr::NullTreatment;
use datafusion::logical_expr::{Expr, ExprFunctionExt, JoinType, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, collect, displayable};
use datafusion::prelude::{DataFrame, SessionConfig, SessionContext, col, lit, when};
use datafusion::scalar::ScalarValue;
use futures::executor::block_on;
use meridian_fragment::{
    BucketMeasure, BucketStates, ChunkScanExec, ChunkSource, ScanStrategy, SeriesOrder, SummaryAggregate,
    check_allowed, choose_scan_strategy, decode, encode, is_pushable, key_predicate, leaf_of,
};
use meridian_proto::types::SQL_TYPE_KEY;
use meridian_proto::{SchemaVersion, SqlType, TableId};

/// Rows of a table, in batches.
struct Rows(Vec<RecordBatch>);

impl ChunkSource for Rows {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        let projection = leaf.projection();
        let batches: Vec<_> = self.0.iter().map(|batch| batch.project(projection)).collect::<Result<_, _>>()?;
        let schema = Arc::new(self.0[0].schema().project(projection)?);
        let stream = futures::stream::iter(batches.into_iter().map(Ok));
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream)))
    }
}

/// A table whose scan is our leaf.
#[derive(Debug)]
struct LeafTable(SchemaRef);

#[async_trait::async_trait]
impl TableProvider for LeafTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.0)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Unsupported; filters.len()])
    }

    async fn scan(
        &self,
        _session: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = projection.map_or_else(|| (0..self.0.fields().len()).collect(), <[usize]>::to_vec);
        let leaf = ChunkScanExec::try_new(TableId(16384), SchemaVersion(1), self.schema(), projection, Vec::new())?;
        Ok(Arc::new(leaf))
    }
}

fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        SqlType::Timestamptz.field("time", false),
        SqlType::Varchar(Some(20)).field("host", true),
        SqlType::Float8.field("v", true),
        SqlType::Int8.field("n", true),
    ]))
}

fn batch(start: i64, rows: i64) -> RecordBatch {
    let numbers = || start..start + rows;
    let times = TimestampMicrosecondArray::from_iter_values(numbers().map(|i| i * 60_000_000)).with_timezone("UTC");
    let hosts: StringArray = numbers().map(|i| (i % 7 != 0).then(|| format!("host_{}", i % 5))).collect();
    let values: Float64Array = numbers().map(|i| (i % 11 != 0).then_some((i * 37 % 100) as f64)).collect();
    let counts: Int64Array = numbers().map(Some).collect();
    let columns: Vec<ArrayRef> = vec![Arc::new(times), Arc::new(hosts), Arc::new(values), Arc::new(counts)];
    RecordBatch::try_new(schema(), columns).unwrap()
}

fn batches() -> Vec<RecordBatch> {
    vec![batch(0, 500), batch(500, 1), batch(501, 300)]
}

static CONTEXT: LazyLock<SessionContext> = LazyLock::new(|| {
    let context = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(1));
    // Registers the functions as a gateway's session does. Some replace DataFusion's.
    meridian_hyperfunctions::scalar_functions()
        .iter()
        .for_each(|function| context.register_udf(function.as_ref().clone()));
    for function in meridian_hyperfunctions::aggregate_functions() {
        context.register_udaf(function.as_ref().clone());
    }
    context
});

fn table() -> DataFrame {
    CONTEXT.read_table(Arc::new(LeafTable(schema()))).unwrap()
}

fn filtered(condition: Expr) -> DataFrame {
    table().filter(condition).unwrap()
}

fn plan(query: Result<DataFrame>) -> Arc<dyn ExecutionPlan> {
    block_on(query.unwrap().create_physical_plan()).unwrap()
}

fn call<const N: usize>(function: &str, arguments: [Expr; N]) -> Expr {
    CONTEXT.udf(function).unwrap().call(arguments.to_vec())
}

/// An aggregate of the columns that `columns` lists with spaces between them.
fn agg(function: &str, columns: &str) -> Expr {
    CONTEXT.udaf(function).unwrap().call(columns.split(' ').map(col).collect())
}

fn count_rows() -> Expr {
    CONTEXT.udaf("count").unwrap().call(vec![lit(1_i64)])
}

fn bucket(width: &str) -> Expr {
    call("time_bucket", [lit(width), col("time")])
}

fn by_host(rows: DataFrame, aggregate: Expr) -> Result<DataFrame> {
    rows.aggregate(vec![col("host")], vec![aggregate])
}

fn run(plan: Arc<dyn ExecutionPlan>) -> Result<Vec<RecordBatch>> {
    let source = Arc::new(Rows(batches()));
    block_on(collect(plan, meridian_fragment::task_context(source, Arc::new(RuntimeEnv::default()), 8192)))
}

/// Checks that the fragment of a query returns the query's rows after encoding and decoding.
#[track_caller]
fn check(query: fn(DataFrame) -> Result<DataFrame>) -> Arc<dyn ExecutionPlan> {
    let plan = plan(query(table()));
    let decoded = decode(&encode(&plan).unwrap()).unwrap();
    let show = |plan: &Arc<dyn ExecutionPlan>| displayable(plan.as_ref()).indent(false).to_string();
    assert_eq!(show(&decoded), show(&plan));
    let rows = run(Arc::clone(&decoded)).unwrap();
    let in_memory = CONTEXT.read_table(Arc::new(MemTable::try_new(schema(), vec![batches()]).unwrap()));
    let expected = block_on(in_memory.and_then(query).unwrap().collect()).unwrap();
    assert_eq!(
        pretty_format_batches(&rows).unwrap().to_string(),
        pretty_format_batches(&expected).unwrap().to_string()
    );
    decoded
}

#[test]
fn statements_give_the_same_rows_over_the_wire() {
    check(Ok);
    check(|t| t.filter(col("v").gt(lit(50)).and(col("host").eq(lit("host_1"))))?.select_columns(&["v", "time"]));
    check(|t| {
        let hosts = (1..=4).map(|number| lit(format!("host_{number}"))).collect();
        t.filter(col("host").in_list(hosts, false))?.select([col("n") * lit(2), call("upper", [col("host")])])
    });
    check(|t| {
        t.aggregate(
            vec![],
            vec![count_rows(), agg("sum", "v"), agg("avg", "n"), agg("min", "time"), agg("max", "time")],
        )
    });
    check(|t| {
        let width = lit(ScalarValue::new_interval_mdn(0, 0, 3_600_000_000_000));
        let hour = call("date_bin", [width, col("time"), lit("2001-01-01")]).alias("hour");
        t.aggregate(vec![col("host"), hour], vec![agg("avg", "v")])?.sort_by(vec![col("host"), col("hour")])
    });
    check(|t| {
        let aggregates = vec![agg("count", "v").distinct().build()?, agg("stddev", "v")];
        t.aggregate(vec![col("host")], aggregates)?.sort_by(vec![col("host")])
    });
    check(|t| t.sort(vec![col("v").sort(false, false), col("time").sort(true, false)])?.limit(0, Some(10)));
    check(|t| t.filter(col("n").gt_eq(lit(490)))?.limit(0, Some(20)));
    check(|t| {
        let value = when(col("v").is_null(), lit(-1)).otherwise(col("v"))?;
        t.filter(!col("host").like(lit("host_1%")))?.select([value])?.limit(3, Some(7))
    });
    check(|t| {
        let list = agg("array_agg", "n").order_by(vec![col("n").sort(true, false)]).build()?;
        t.filter(col("n").between(lit(5), lit(9)))?.aggregate(vec![], vec![list])
    });
}

#[test]
fn a_scan_shows_its_columns_and_bounds() {
    let decoded = check(|t| t.filter(col("n").gt_eq(lit(5)).and(col("n").lt(lit(9))))?.select_columns(&["v"]));
    let shown = displayable(decoded.as_ref()).indent(false).to_string();
    assert_contains!(shown, "ChunkScan: table=16384, columns=[v, n], bounds=[n >= 5, n <= 8]");
    let leaf = leaf_of(&decoded).unwrap();
    assert_eq!((leaf.table(), leaf.schema_version()), (TableId(16384), SchemaVersion(1)));
    assert_eq!(*leaf.table_schema(), schema());
}

/// The uppermost aggregate of a statement.
fn aggregate_of(query: Result<DataFrame>) -> Arc<dyn ExecutionPlan> {
    let mut node = plan(query);
    while !node.is::<AggregateExec>() {
        let child = Arc::clone(node.children()[0]);
        node = child;
    }
    node
}

/// The partial aggregate of a statement.
fn partial_of(query: Result<DataFrame>) -> Arc<dyn ExecutionPlan> {
    let whole = aggregate_of(query);
    let aggregate = whole.downcast_ref::<AggregateExec>().unwrap();
    let partial = AggregateExec::try_new(
        AggregateMode::Partial,
        aggregate.group_expr().clone(),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        Arc::clone(aggregate.input()),
        aggregate.input_schema(),
    );
    Arc::new(partial.unwrap())
}

/// A source that answers for its first batch from metadata instead of returning it.
struct Metadata;

impl ChunkSource for Metadata {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        Rows(batches()[1..].to_vec()).open(leaf)
    }

    fn facts(&self) -> Option<Vec<ScalarValue>> {
        let first = &batches()[0];
        let valid =
            |column: usize| ScalarValue::Int64(Some((first.num_rows() - first.column(column).null_count()) as i64));
        let rows = ScalarValue::Int64(Some(first.num_rows() as i64));
        Some(vec![rows, valid(2), ScalarValue::Int64(Some(0)), ScalarValue::Int64(Some(499))])
    }
}

#[test]
fn metadata_adds_to_what_is_read() {
    let query = table().aggregate(vec![], vec![count_rows(), agg("count", "v"), agg("min", "n"), agg("max", "n")]);
    let partial = partial_of(query);
    let chosen = choose_scan_strategy(&partial, &SeriesOrder::default()).unwrap().unwrap();
    let facts =
        vec![SummaryAggregate::Rows, SummaryAggregate::Count(2), SummaryAggregate::Min(3), SummaryAggregate::Max(3)];
    assert_eq!(*leaf_of(&chosen).unwrap().strategy(), ScanStrategy::Facts(facts));
    let decoded = decode(&encode(&chosen).unwrap()).unwrap();
    let context = meridian_fragment::task_context(Arc::new(Metadata), Arc::new(RuntimeEnv::default()), 8192);
    let states = block_on(collect(decoded, context)).unwrap();
    assert_eq!(states.iter().map(RecordBatch::num_rows).sum::<usize>(), 2);
    let states = concat_batches(&states[0].schema(), &states).unwrap();
    let int = |column: usize| states.column(column).as_primitive::<Int64Type>().values().to_vec();
    let read: usize = batches()[1..].iter().map(RecordBatch::num_rows).sum();
    assert_eq!(int(0), [read as i64, 500]);
    assert_eq!((int(2), int(3)), (vec![500, 0], vec![800, 499]));
}

const SERIES: SeriesOrder = SeriesOrder { segment_by: Vec::new(), flushed_by: Vec::new(), time: Some(0) };

/// A source that has aggregated its first batch into one group.
struct Added;

impl ChunkSource for Added {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        Rows(batches()[1..].to_vec()).open(leaf)
    }

    fn groups(&self) -> Result<Option<BucketStates>> {
        let array_of = |value: i64| Arc::new(Int64Array::from(vec![value])) as ArrayRef;
        let float = |value: f64| Arc::new(Float64Array::from(vec![value])) as ArrayRef;
        Ok(Some(BucketStates {
            keys: vec![Arc::new(StringArray::from(vec!["host_1"]))],
            buckets: array_of(3_600_000_000),
            measures: vec![array_of(500), array_of(400), float(1000.0), float(99.0)],
        }))
    }
}

#[test]
fn aggregated_groups_follow_scanned_groups() {
    let rows = filtered(col("host").like(lit("host%")).and(col("time").gt_eq(lit("1970-01-01T00:00:00Z"))));
    let query =
        rows.aggregate(vec![bucket("1 hour"), col("host")], vec![count_rows(), agg("avg", "v"), agg("max", "v")]);
    let order = SeriesOrder { segment_by: vec![1], ..SERIES };
    let chosen = choose_scan_strategy(&partial_of(query), &order).unwrap().unwrap();
    let ScanStrategy::Buckets(buckets) = leaf_of(&chosen).unwrap().strategy() else { panic!("{chosen:?}") };
    assert_eq!((buckets.key.as_slice(), buckets.time), (&[1][..], 0));
    let hour = 3_600_000_000;
    assert_eq!(buckets.grid.map(|grid| (grid.width, grid.origin % hour)), Some((hour, 0)));
    assert_eq!(
        buckets.measures,
        [BucketMeasure::Rows, BucketMeasure::Count(2), BucketMeasure::Sum(2), BucketMeasure::Max(2)]
    );

    let decoded = decode(&encode(&chosen).unwrap()).unwrap();
    assert_eq!(leaf_of(&decoded).unwrap().strategy(), leaf_of(&chosen).unwrap().strategy());
    let predicate = key_predicate(&decoded).unwrap().unwrap();
    let hosts: ArrayRef = Arc::new(StringArray::from(vec![Some("host_1"), None, Some("other")]));
    assert_eq!(predicate.columns, [1]);
    assert_eq!(predicate.test(&[hosts]).unwrap().iter().collect::<Vec<_>>(), [true, false, false]);

    let context = meridian_fragment::task_context(Arc::new(Added), Arc::new(RuntimeEnv::default()), 8192);
    let states = block_on(collect(decoded, context)).unwrap();
    let last = states.last().unwrap();
    assert_eq!(last.num_rows(), 1);
    let row: Vec<_> = last.columns().iter().map(|column| ScalarValue::try_from_array(column, 0).unwrap()).collect();
    assert_eq!(row[0].to_string(), "3600000000");
    let shown: Vec<_> = row[1..].iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["host_1", "500", "400", "1000", "99"]);
}

#[test]
fn scans_aggregate_only_by_series_and_time_bucket() {
    let order = SeriesOrder { segment_by: vec![1], ..SERIES };
    let is_chosen = |query: Result<DataFrame>| match choose_scan_strategy(&partial_of(query), &order).unwrap() {
        Some(plan) => matches!(leaf_of(&plan).unwrap().strategy(), ScanStrategy::Buckets(_)),
        None => false,
    };
    let average = || agg("avg", "v");
    let average_by = |keys| table().aggregate(keys, vec![average()]);
    let is_early = || col("time").lt(lit("1970-01-02T00:00:00Z"));
    assert!(is_chosen(
        table().aggregate(vec![bucket("1 day")], vec![agg("sum", "v"), agg("min", "n"), agg("last", "v time")])
    ));
    assert!(is_chosen(by_host(
        filtered(is_early().and(col("host").in_list(vec![lit("a"), lit("b")], false))),
        average()
    )));
    assert!(is_chosen(filtered(col("host").eq(lit("host_3"))).aggregate(vec![], vec![average()])));
    assert!(is_chosen(average_by(vec![bucket("1 month")])));
    assert!(is_chosen(average_by(vec![call("time_bucket", [lit("1 day"), col("time"), lit("Europe/Berlin")])])));
    assert!(is_chosen(average_by(vec![bucket("1 day"), bucket("1 hour")])));

    assert!(!is_chosen(average_by(vec![col("n")])));
    assert!(!is_chosen(by_host(filtered(col("v").gt(lit(5))), average())));
    assert!(!is_chosen(by_host(filtered(col("n").gt(lit(5))), average())));
    assert!(!is_chosen(by_host(table(), agg("sum", "n"))));
    assert!(!is_chosen(by_host(table(), average().distinct().build().unwrap())));
    assert!(!is_chosen(by_host(table(), average().filter(col("n").gt(lit(3))).build().unwrap())));
    assert!(!is_chosen(by_host(table(), agg("last", "v n"))));
    assert!(!is_chosen(by_host(filtered(col("host").eq(lit("a")).or(is_early())), average())));
}

#[test]
fn a_series_scan_round_trips_and_is_shown() {
    let order = SeriesOrder { segment_by: vec![1], ..SERIES };
    let chosen = |query: Result<DataFrame>| choose_scan_strategy(&aggregate_of(query), &order).unwrap();
    let shown = |query: Result<DataFrame>| {
        let plan = chosen(query).unwrap();
        let decoded = decode(&encode(&plan).unwrap()).unwrap();
        assert_eq!(leaf_of(&decoded).unwrap().strategy(), leaf_of(&plan).unwrap().strategy());
        displayable(decoded.as_ref()).indent(false).to_string()
    };
    assert_contains!(
        shown(table().aggregate(vec![col("host")], vec![])),
        "SkipScan: table=16384, columns=[host], key=[host]"
    );
    assert_contains!(shown(by_host(table(), agg("last", "v time"))), "LastPointScan: table=16384");
    assert_contains!(shown(by_host(filtered(col("n").gt(lit(5))), agg("min", "time"))), "bounds=[n >= 6]");
    assert!(chosen(by_host(table(), agg("last", "v n"))).is_none());
    assert!(chosen(table().aggregate(vec![col("v")], vec![])).is_none());
    assert!(chosen(by_host(filtered(col("v").gt(lit(5))), agg("max", "time"))).is_none());
    assert!(chosen(by_host(filtered(call("random", []).gt(lit(0.5))), agg("max", "time"))).is_none());
}

#[test]
fn groups_of_series_are_held_one_at_a_time_where_all_rows_are_sorted_by_them() {
    let order = SeriesOrder { segment_by: vec![1], flushed_by: vec![1], time: Some(0) };
    let medians = || table().aggregate(vec![col("host")], vec![agg("median", "v"), agg("stddev", "v")]);
    let chosen = choose_scan_strategy(&partial_of(medians()), &order).unwrap().unwrap();
    let decoded = decode(&encode(&chosen).unwrap()).unwrap();
    let shown = displayable(decoded.as_ref()).indent(false).to_string();
    assert_contains!(&shown, "group_clustering_mode=Full");
    assert_contains!(&shown, "MergeScan: table=16384, columns=[host, v], order=[host ASC NULLS LAST]");
    for query in [
        table().aggregate(vec![col("n")], vec![agg("median", "v")]),
        table().aggregate(vec![col("host"), col("n")], vec![agg("median", "v")]),
        table().aggregate(vec![call("upper", [col("host")])], vec![agg("median", "v")]),
        by_host(filtered(col("host").eq(lit("host_1"))), agg("median", "v")),
        by_host(table(), agg("stddev", "v")),
    ] {
        let chosen = choose_scan_strategy(&partial_of(query), &order).unwrap();
        assert!(
            chosen.iter().all(|plan| !matches!(leaf_of(plan).unwrap().strategy(), ScanStrategy::Sorted(_))),
            "{chosen:?}"
        );
    }
    // Some segments are not sorted by hosts.
    let mixed = SeriesOrder { flushed_by: vec![], ..order };
    assert!(choose_scan_strategy(&partial_of(medians()), &mixed).unwrap().is_none());
}

#[test]
fn fields_remember_their_sql_type() {
    let decoded = decode(&encode(&plan(table().select_columns(&["host", "time"]))).unwrap()).unwrap();
    let leaf = leaf_of(&decoded).unwrap();
    // The leaf has the columns in the table's order, the operators above it have them in the statement's.
    for schema in [leaf.schema(), decoded.schema()] {
        let host = schema.field_with_name("host").unwrap();
        assert_eq!(host.metadata()[SQL_TYPE_KEY], "character varying(20)");
    }
}

#[test]
fn arithmetic_fails_on_overflow() {
    let decoded = decode(&encode(&plan(table().select([col("n") + lit(1) + lit(i64::MAX)]))).unwrap()).unwrap();
    assert_contains!(run(decoded).unwrap_err().to_string(), "verflow");
}

#[test]
fn a_foreign_operator_is_rejected_by_name() {
    let rejected = |plan: &Arc<dyn ExecutionPlan>, name: &str| {
        assert_contains!(check_allowed(plan).unwrap_err().to_string(), name);
        assert_contains!(encode(plan).unwrap_err().to_string(), name);
    };
    let coalesce: Arc<dyn ExecutionPlan> = Arc::new(CoalescePartitionsExec::new(plan(Ok(table()))));
    assert!(!is_pushable(coalesce.as_ref()));
    rejected(&coalesce, "CoalescePartitionsExec");
    rejected(&plan(table().join(table().alias("other").unwrap(), JoinType::Inner, &["n"], &["n"], None)), "HashJoin");
    let previous = lag(col("n"), None, None).order_by(vec![col("n").sort(true, false)]);
    let previous = previous.null_treatment(NullTreatment::IgnoreNulls).build().unwrap();
    rejected(&plan(table().window(vec![previous])), "WindowAgg");
}

#[test]
fn foreign_bytes_are_rejected_by_name() {
    let row = |value: i64| CONTEXT.read_empty().unwrap().select([lit(value).alias("value")]).unwrap();
    let foreign = plan(row(1).union(row(2)));
    let bytes = datafusion_proto::bytes::physical_plan_to_bytes(foreign).unwrap();
    assert_contains!(decode(&bytes).unwrap_err().to_string(), "Union");
}

#[test]
fn an_unknown_function_is_rejected_by_name() {
    use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
    let function = create_udf(
        "only_here",
        vec![arrow::datatypes::DataType::Int64],
        arrow::datatypes::DataType::Int64,
        Volatility::Immutable,
        Arc::new(|args: &[ColumnarValue]| Ok(args[0].clone())),
    );
    let plan = plan(table().select([function.call(vec![col("n")])]));
    assert_contains!(encode(&plan).unwrap_err().to_string(), "only_here");
    assert!(!is_pushable(plan.as_ref()));
}

#[test]
fn operators_that_need_one_partition_are_pushable_over_one() {
    for query in [
        filtered(col("n").gt(lit(1))).select_columns(&["n"]),
        table().select([col("n") + lit(1)]),
        table().aggregate(vec![], vec![count_rows()]),
        table().sort_by(vec![col("n")]).unwrap().limit(0, Some(3)),
        filtered(col("n").gt(lit(3))).limit(0, Some(3)),
    ] {
        let plan = plan(query);
        assert!(is_pushable(plan.as_ref()), "{plan:?}");
    }
}

#[test]
fn encoding_rejects_deep_nesting() {
    // Unoptimised, DataFusion's recursion over these expressions outgrows the stack of a test's thread.
    std::thread::Builder::new().stack_size(64 << 20).spawn(check_deep_nesting).unwrap().join().unwrap();
}

fn check_deep_nesting() {
    let long = (0..500_i64).map(|n| col("n").not_eq(lit(n))).reduce(Expr::and).unwrap();
    let chained = plan(table().filter(long));
    assert!(decode(&encode(&chained).unwrap()).is_ok(), "what stands side by side does not nest");
    let nested = (0..120).fold(col("n"), |expression, _| col("n") + expression);
    let plan = plan(table().select([nested]));
    let rejected = encode(&plan).unwrap_err().to_string();
    assert_contains!(rejected, "a fragment cannot hold an expression that nests so deep");
}

#[test]
fn damaged_bytes_give_an_error_or_another_allowed_plan() {
    let rows = filtered(col("n").gt(lit(5)).and(col("host").like(lit("h%"))));
    let averages = by_host(rows, agg("avg", "v").alias("average")).unwrap();
    let query = averages.sort_by(vec![col("average")]).unwrap().limit(0, Some(3));
    let bytes = encode(&plan(query)).unwrap();
    for length in 0..bytes.len() {
        let _ = decode(&bytes[..length]);
    }
    for at in 0..bytes.len() {
        for flip in [0x01, 0x10, 0x80, 0xff] {
            let mut damaged = bytes.clone();
            damaged[at] ^= flip;
            if let Ok(plan) = decode(&damaged) {
                check_allowed(&plan).unwrap();
            }
        }
    }
    let mut state = 1u64;
    for _ in 0..2000 {
        let noise: Vec<u8> = (0..64)
            .map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) as u8
            })
            .collect();
        let _ = decode(&noise);
    }
}
