//! Compares cached plans with new ones. Columns, rows and errors must be the same for all constants.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use meridian_cluster::CatalogView;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::fixtures::environment;
use meridian_planner_logical::generic_plan::NumberLiteralType;
use meridian_planner_physical::joins::{JoinStageOptions, has_joins, prepare};
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::keyed_join::KeyedJoinExec;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statement::QueryStatement;
use meridian_proto::catalog::{CatalogDelta, CatalogObject, CatalogObjectKey, Table};
use meridian_proto::constraint::{Constraint, ConstraintKind, KeyConstraint};
use meridian_proto::schema::Column;
use meridian_proto::{CatalogVersion, ColumnId, SqlType};
use tokio_util::sync::CancellationToken;

use super::store::BYTES_MAX;
use super::*;
use crate::tests::{QueryHarness, TextResult};

/// The origin of a statement's plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlanOrigin {
    New,
    Made,
    Cached,
    Failed,
}

fn statement_of(sql: &str) -> Option<QueryStatement> {
    Fingerprint::of(sql).map(QueryStatement::unread)
}

fn plan_request<'a>(
    bench: &'a QueryHarness,
    statement: &'a QueryStatement,
    parameters: &'a [ScalarValue],
) -> PlanRequest<'a> {
    PlanRequest {
        statement: CacheableStatement::of_query(statement).unwrap(),
        query: None,
        parameters,
        environment: &bench.environment,
        catalog: &bench.catalog,
        base: &bench.base,
        is_explained: false,
    }
}

/// Runs a statement with the plan cache, as a session does. `None` if the statement must be planned without it.
fn try_kept(bench: &QueryHarness, plans: &PlanCache, sql: &str) -> (PlanOrigin, Option<Result<TextResult, SqlError>>) {
    let Some(statement) = statement_of(sql) else { return (PlanOrigin::New, None) };
    let request = plan_request(bench, &statement, &[]);
    let (way, template, shape) = match plans.find_plan(&request) {
        CacheAnswer::New => return (PlanOrigin::New, None),
        CacheAnswer::Hit(template) => (PlanOrigin::Cached, template, None),
        CacheAnswer::Recurring => match PlanTemplate::make(&request) {
            Ok((shape, template)) => (PlanOrigin::Made, Arc::new(template), Some(shape)),
            Err(error) => {
                println!("not kept: {sql}: {}", error.message);
                return (PlanOrigin::Failed, None);
            }
        },
    };
    match block_on(template.plan(&request)) {
        Ok(plan) => {
            if let Some(shape) = shape {
                plans.insert_plan(&request, shape, &template);
            }
            (way, Some(bench.run(template.columns().to_vec(), staged(bench, plan))))
        }
        Err(error) => {
            println!("not filled: {sql}: {}", error.message);
            (PlanOrigin::Failed, None)
        }
    }
}

/// Checks that a plan that was cached for other constants returns the expected result. Every query of the bench is
/// checked like this.
pub(crate) fn check_cached(bench: &QueryHarness, sql: &str, expected: &Result<TextResult, SqlError>) {
    let Some(statement) = statement_of(sql) else { return };
    let request = plan_request(bench, &statement, &[]);
    let Ok((shape, _)) = PlanTemplate::make(&request) else { return };
    let other = with_other_constants(request.fingerprint(), &shape);
    let made = PlanTemplate::make(&plan_request(bench, &statement_of(&other).unwrap(), &[]));
    let (other_shape, template) = made.unwrap_or_else(|error| panic!("{other}: {error:?}"));
    assert_eq!(other_shape, shape, "{sql}");
    let Ok(plan) = block_on(template.plan(&request)) else { return };
    if let Ok(new) = bench.plan_with(sql, &[])
        && !has_joins(&plan)
        && !plan.is::<KeyedExec>()
        && !plan.is::<KeyedJoinExec>()
    {
        assert_eq!(scans_of(&plan), scans_of(&new.1), "{sql}");
    }
    let kept = bench.run(template.columns().to_vec(), staged(bench, plan));
    assert_eq!(in_order(sql, kept), in_order(sql, expected.clone()), "{sql} by the plan of {other}");
}

/// Runs a query by a cached plan for parameters of these types.
pub(crate) fn rows_by_cached_plan(bench: &QueryHarness, sql: &str, parameters: &[ScalarValue]) -> TextResult {
    let statement = statement_of(sql).unwrap();
    let request = plan_request(bench, &statement, parameters);
    let (_, template) = PlanTemplate::make(&request).unwrap();
    let plan = block_on(template.plan(&request)).unwrap();
    bench.run(template.columns().to_vec(), staged(bench, plan)).unwrap()
}

/// The joins of a cached plan run in stages, whereas the bench runs those of a new plan at the gateway.
fn staged(bench: &QueryHarness, plan: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    let options = JoinStageOptions {
        uses_scan_strategies: bench.catalog.uses_scan_strategies,
        pushes_joins: true,
        shuffle_threshold: None,
        cancel: CancellationToken::new(),
    };
    if has_joins(&plan) { prepare(plan, options).unwrap() } else { plan }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Replaces the constants that are plan parameters by others.
fn with_other_constants(fingerprint: &Fingerprint, shape: &QueryShape) -> String {
    let mut text = fingerprint.text().to_owned();
    for (index, constant) in
        fingerprint.constants().iter().enumerate().rev().filter(|(index, _)| shape.is_generic_constant(*index))
    {
        let other = match NumberLiteralType::of(fingerprint.written(index)) {
            _ if constant.is_text => "'other'".to_owned(),
            Some(NumberLiteralType::Int8) => "8888888888".to_owned(),
            Some(NumberLiteralType::Numeric(..)) => {
                fingerprint.written(index).replace(|c: char| c.is_ascii_digit() && c != '0', "8")
            }
            _ => "8".to_owned(),
        };
        text.replace_range(constant.start..constant.end, &other);
    }
    text
}

/// The remote scans of a plan: operators of the fragment, numbers of chunks and of shards. With a single shard the
/// operators are left out, since a cached plan may push more of them.
fn scans_of(plan: &Arc<dyn ExecutionPlan>) -> Vec<(Vec<String>, usize, usize)> {
    let mut scans = Vec::new();
    plan.apply(|plan| {
        if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
            let operators = std::iter::successors(Some(scan.fragment()), |plan| plan.children().first().copied());
            let mut names: Vec<_> = operators.map(|plan| plan.name().to_owned()).collect();
            names.dedup();
            let shards = scan.targets().targets.len();
            if shards == 1 {
                names.clear();
            }
            scans.push((names, scan.targets().chunk_count(), shards));
        }
        Ok(TreeNodeRecursion::Continue)
    })
    .unwrap();
    scans
}

/// Sorts the rows of a query without ORDER BY, whose order is arbitrary.
fn in_order(sql: &str, answer: Result<TextResult, SqlError>) -> Result<TextResult, SqlError> {
    let (columns, mut rows) = answer?;
    if !sql.to_ascii_lowercase().contains("order by") {
        rows.sort();
    }
    Ok((columns, rows))
}

/// Runs a query with and without the plan cache, and compares the results.
fn compare(bench: &QueryHarness, plans: &PlanCache, sql: &str) -> PlanOrigin {
    let expected = bench.rows_by_new_plan(sql);
    let (way, kept) = try_kept(bench, plans, sql);
    if let Some(kept) = kept {
        assert_eq!(kept, expected, "{way:?}: {sql}");
    } else if way == PlanOrigin::Failed && expected.is_ok() {
        plans.note_failure(Fingerprint::of(sql).unwrap().shape(), &bench.catalog.view);
    }
    way
}

/// Runs a query twice with each of the constants in place of `{}`.
fn check_all(pattern: &str, constants: &[&str], expected: PlanOrigin) {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    let mut last = PlanOrigin::New;
    for constant in constants.iter().chain(constants) {
        last = compare(&bench, &plans, &pattern.replace("{}", constant));
    }
    assert_eq!(last, expected, "{pattern}");
}

const TIMES: &[&str] = &[
    "'1970-01-02'",
    "'1970-01-01 07:30'",
    "'1970-01-02 00:00:00+02'",
    "'infinity'",
    "'-infinity'",
    "'abc'",
    "'yesterday'",
    "'now'",
    "'1969-12-31'",
    "''",
    "'1970-01-03 23:00'",
];
const HOSTS: &[&str] = &["'host_1'", "'host_3'", "'nobody'", "'it''s'", "''", "'host_7'", "'host_1 '"];
const NUMBERS: &[&str] = &["5", "70", "0", "2147483648", "70", "9999999999", "5"];

#[test]
fn times_and_hosts_differ_from_one_statement_to_the_next() {
    for pattern in [
        "SELECT count(*), max(v), min(time) FROM metrics WHERE time >= {}",
        "SELECT time_bucket('1 day', time) AS day, host, avg(v) FROM metrics WHERE time < {} GROUP BY 1, 2 ORDER BY 1, 2",
        "SELECT count(*) FROM metrics WHERE time BETWEEN '1970-01-01 12:00' AND {}",
        "SELECT count(*) FROM metrics WHERE NOT (time > {} OR v IS NULL)",
        "SELECT host, last(v, time) FROM metrics WHERE {} <= time GROUP BY host ORDER BY host",
        "SELECT time, host, v FROM metrics WHERE time >= {} ORDER BY time DESC, host LIMIT 4",
        "SELECT count(*) FROM metrics WHERE time = {}",
        "SELECT count(*) FROM metrics WHERE time IN ({}, '1970-01-01')",
    ] {
        check_all(pattern, TIMES, PlanOrigin::Cached);
    }
    for pattern in [
        "SELECT count(*), sum(v) FROM metrics WHERE host = {}",
        "SELECT count(*), sum(v) FROM metrics WHERE host IN ({})",
        "SELECT host, max(v) FROM metrics WHERE host IN ({}, 'host_2') GROUP BY host ORDER BY host",
        "SELECT host, max(v) FROM metrics WHERE host IN ({}, 'host_2', 'host_4', 'host_6') GROUP BY host ORDER BY 1",
        "SELECT host, max(v) FROM metrics WHERE host NOT IN ({}, 'host_2', 'host_4', 'host_5') GROUP BY host ORDER BY 1",
        "SELECT count(*) FROM metrics WHERE host <> {} AND v > 60",
        "SELECT count(*) FROM metrics WHERE host > {}",
        "SELECT time, v FROM metrics WHERE host = {} ORDER BY time DESC LIMIT 1",
        "SELECT rack FROM hosts WHERE host = {}",
        "SELECT m.host, rack, count(*) FROM metrics m JOIN hosts h ON m.host = h.host AND h.host = {} GROUP BY 1, 2",
        "SELECT h.host, m.v FROM hosts h LEFT JOIN metrics m ON h.host = m.host AND m.host >= {} AND m.v > 70 ORDER BY 1, 2",
        "SELECT count(*) FROM metrics WHERE host IN (SELECT host FROM hosts WHERE host < {})",
        "SELECT (SELECT max(v) FROM metrics WHERE host = {}) AS m, count(*) FROM hosts",
        "WITH x AS (SELECT * FROM metrics WHERE host = {}) SELECT count(*) FROM x JOIN hosts USING (host)",
        "SELECT host, v, row_number() OVER (PARTITION BY host ORDER BY time) FROM metrics WHERE host = {} ORDER BY 3 LIMIT 5",
        "SELECT host FROM metrics WHERE host = {} UNION ALL SELECT host FROM hosts WHERE host = 'host_2' ORDER BY 1 LIMIT 3",
        "SELECT DISTINCT ON (host) host, time, v FROM metrics WHERE host = {} ORDER BY host, time DESC",
        "SELECT DISTINCT host FROM metrics WHERE host >= {} ORDER BY host",
        "SELECT (SELECT max(v) FROM metrics WHERE host = {}), count(*) FROM hosts",
        "SELECT host, count(*) FROM metrics WHERE host <> {} GROUP BY 1 HAVING count(*) > 3 ORDER BY 1",
        "SELECT count(*) FROM metrics WHERE host = {} OR host = 'host_2' AND NOT host = {}",
    ] {
        check_all(pattern, HOSTS, PlanOrigin::Cached);
    }
}

#[test]
fn numbers_have_the_type_of_their_digits() {
    for pattern in [
        "SELECT count(*) FROM metrics WHERE v > {}",
        "SELECT count(*) FROM metrics WHERE v = -{}",
        "SELECT count(*) FROM hosts WHERE rack < {}",
        "SELECT count(*) FROM hosts WHERE rack IN (1, {})",
        "SELECT count(*) FROM hosts WHERE rack BETWEEN 0 AND {}",
    ] {
        check_all(pattern, NUMBERS, PlanOrigin::Cached);
        check_all(pattern, &["1.5", "70.0", "0.25", "70.00", "1.5"], PlanOrigin::Cached);
    }
    check_all(
        "SELECT count(*) FROM metrics WHERE v >= {}",
        &["'5'", "'70.5'", "' 7'", "'x'", "'Infinity'", "'NaN'", "'1e1'"],
        PlanOrigin::Cached,
    );
    check_all(
        "SELECT count(*) FROM hosts WHERE rack = {}",
        &["'1'", "'x'", "'99999999999999999999'", "' 1 '", "'1.0'", "'0'"],
        PlanOrigin::Cached,
    );
    // Numbers with an exponent are part of the plan.
    check_all("SELECT count(*) FROM metrics WHERE v < {}", &["1e1", "1e2", "5e0"], PlanOrigin::New);
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    for number in ["5", "5", "5.5", "5.5", "3000000000", "3000000000", "5", "'5'", "'5'", "5.55", "1e1", "5"] {
        compare(&bench, &plans, &format!("SELECT count(*) FROM metrics WHERE v > {number} AND host > 'host_2'"));
    }
}

#[test]
fn strings_cast_to_times_are_plan_parameters() {
    for pattern in [
        "SELECT count(*) FROM metrics WHERE time > {}::timestamptz",
        "SELECT count(*) FROM metrics WHERE time > timestamp {}",
        "SELECT count(*) FROM metrics WHERE time > CAST({} AS date)",
    ] {
        check_all(pattern, TIMES, PlanOrigin::Cached);
    }
}

#[test]
fn the_clock_is_that_of_the_statement() {
    let plans = PlanCache::default();
    let mut bench = QueryHarness::new();
    let day = 86_400_000_000;
    for us in [day, 2 * day, 3 * day, 3 * day + day / 2, 400 * day] {
        let mut environment = (*environment("Europe/Berlin")).clone();
        (environment.transaction_us, environment.statement_us) = (us, us + 5);
        let format = meridian_pgtypes::FormatSettings { now_us: Some(us), ..(*environment.format).clone() };
        environment.format = Arc::new(format);
        bench.environment = Arc::new(environment);
        for sql in [
            "SELECT count(*) FROM metrics WHERE time > now() - interval '12 hours' AND time <= now()",
            "SELECT count(*) FROM metrics WHERE time >= current_date AND time < statement_timestamp()",
            "SELECT now(), current_date, localtimestamp, count(*) FROM metrics WHERE time > date_trunc('day', now())",
            "SELECT max(v) FROM metrics WHERE time < 'now' AND time > 'yesterday'",
            "SELECT max(now() - time), count(*) FILTER (WHERE time < now()) FROM metrics WHERE host = 'host_1'",
            "SELECT current_user, current_setting('TimeZone'), count(*) FROM metrics WHERE host = 'host_1'",
            "SELECT clock_timestamp() > now(), count(*) FROM metrics WHERE host = 'host_1' GROUP BY 1",
            "SELECT count(*) FROM metrics WHERE time > now() - interval '1 day' AND host = 'host_2' GROUP BY host",
        ] {
            let way = compare(&bench, &plans, sql);
            assert!(us < 3 * day || way == PlanOrigin::Cached, "{way:?} {sql}");
        }
    }
}

#[test]
fn statement_specific_plans_are_not_cached() {
    for sql in [
        "SELECT set_config('app.x', 'y', false), host FROM metrics WHERE host = 'a'",
        "SELECT count(*) FROM metrics WHERE time > 'now'::timestamptz - interval '1 hour'",
        "SELECT count(*) FROM metrics WHERE time > ('no' || 'w')::timestamptz",
        "SELECT count(*) FROM metrics WHERE time > host::timestamptz",
        "SELECT * FROM generate_series(1, 3) g WHERE g > 1",
        "SELECT hypertable_name FROM timescaledb_information.hypertables WHERE hypertable_name = 'metrics'",
        "SELECT c FROM show_chunks('metrics') c WHERE c = 'x'",
    ] {
        let (bench, plans) = (QueryHarness::new(), PlanCache::default());
        for _ in 0..5 {
            let way = compare(&bench, &plans, sql);
            assert!(matches!(way, PlanOrigin::New | PlanOrigin::Failed), "{way:?} {sql}");
        }
        assert_eq!(plans.figures().templates, 0, "{sql}");
    }
}

#[test]
fn constants_that_are_no_plan_parameters_are_part_of_the_plan() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    for round in 0..5 {
        for (width, limit) in [("1 day", 2), ("6 hours", 3), ("1 day", 3)] {
            let sql = format!(
                "SELECT time_bucket('{width}', time) AS t, max(v) + {limit} FROM metrics WHERE host = 'host_{round}' \
                 GROUP BY t ORDER BY t LIMIT {limit}"
            );
            let way = compare(&bench, &plans, &sql);
            assert!(round < 3 || way == PlanOrigin::Cached, "{way:?} {sql}");
        }
    }
    assert_eq!(plans.figures().templates, 3);
}

#[test]
fn settings_of_the_session_are_part_of_the_plan() {
    let plans = PlanCache::default();
    let sql = |day: usize| {
        format!(
            "SELECT date_trunc('day', time)::text AS d, count(*) FROM metrics WHERE time >= '1970-01-0{day}' GROUP BY 1 ORDER BY 1"
        )
    };
    let mut bench = QueryHarness::new();
    for round in 0..5 {
        for zone in ["UTC", "Europe/Berlin", "America/New_York"] {
            bench.environment = environment(zone);
            let way = compare(&bench, &plans, &sql(1 + round % 3));
            assert!(round < 3 || way == PlanOrigin::Cached, "{way:?} {zone}");
        }
    }
    bench.catalog.uses_scan_strategies = false;
    assert_ne!(compare(&bench, &plans, &sql(2)), PlanOrigin::Cached);
    bench.catalog.search_path.clear();
    assert_ne!(compare(&bench, &plans, &sql(2)), PlanOrigin::Cached);
}

/// The catalog after a change of its tables.
fn after(view: &CatalogView, changed: Vec<CatalogObject>, removed: Vec<CatalogObjectKey>) -> Arc<CatalogView> {
    let version = view.version();
    let delta = CatalogDelta { from: version, to: CatalogVersion(version.0 + 1), changed, removed };
    Arc::new(view.apply(&delta).unwrap())
}

fn table(view: &CatalogView, name: &str) -> Table {
    (**view.table_by_name("public", name).unwrap()).clone()
}

#[test]
fn joins_by_unique_keys_are_compiled() {
    let mut bench = QueryHarness::new();
    let mut hosts = table(&bench.catalog.view, "hosts");
    hosts.constraints.push(Constraint {
        oid: 30_000,
        name: "hosts_key".to_owned(),
        columns: vec![hosts.schema.columns[0].id],
        kind: ConstraintKind::Key(KeyConstraint::default()),
    });
    bench.catalog.view = after(&bench.catalog.view, vec![CatalogObject::Table(hosts)], vec![]);

    for (join, is_compiled) in [
        ("JOIN hosts b ON b.host = a.host", true),
        ("LEFT JOIN hosts b ON b.host = a.host AND b.rack < a.rack", true),
        ("JOIN hosts b ON b.rack = a.rack", false),
    ] {
        let sql = format!("SELECT a.rack, b.host FROM hosts a {join} WHERE a.host = 'host_3'");
        let statement = statement_of(&sql).unwrap();
        let request = plan_request(&bench, &statement, &[]);
        let (_, template) = PlanTemplate::make(&request).unwrap();

        assert_eq!(block_on(template.plan(&request)).unwrap().is::<KeyedJoinExec>(), is_compiled, "{sql}");
        check_cached(&bench, &sql, &bench.rows_by_new_plan(&sql));
    }
}

#[test]
fn table_changes_invalidate_plans() {
    let (mut bench, plans) = (QueryHarness::new(), PlanCache::default());
    let sql = "SELECT count(*) FROM hosts WHERE rack = 1";
    let ways: Vec<_> = (0..3).map(|_| compare(&bench, &plans, sql)).collect();
    assert_eq!(ways, [PlanOrigin::New, PlanOrigin::Made, PlanOrigin::Cached]);

    // New and dropped chunks do not invalidate a plan.
    let view = Arc::clone(&bench.catalog.view);
    let chunk = (**view.chunks().last().unwrap()).clone();
    bench.catalog.view = after(&view, vec![CatalogObject::Chunk(chunk)], vec![]);
    assert_eq!(compare(&bench, &plans, sql), PlanOrigin::Cached);

    // A new column invalidates the plan.
    let mut changed = table(&view, "hosts");
    changed.schema.version.0 += 1;
    let name = "site".to_owned();
    changed.schema.columns.push(Column {
        id: ColumnId(3),
        name,
        sql_type: SqlType::Text,
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    });
    bench.catalog.view = after(&bench.catalog.view, vec![CatalogObject::Table(changed)], vec![]);
    let statement = statement_of(sql).unwrap();
    assert!(matches!(plans.find_plan(&plan_request(&bench, &statement, &[])), CacheAnswer::Recurring));

    // So does another table of the same name. Its column has another type, for which the constant has another meaning.
    let mut changed = table(&view, "hosts");
    changed.id.0 += 100;
    changed.schema.columns[1].sql_type = SqlType::Text;
    let dropped = CatalogObjectKey::Table(table(&view, "hosts").id);
    bench.catalog.view = after(&bench.catalog.view, vec![CatalogObject::Table(changed)], vec![dropped]);
    assert!(matches!(plans.find_plan(&plan_request(&bench, &statement, &[])), CacheAnswer::Recurring));
    assert_eq!(bench.rows(sql).unwrap_err().sqlstate, "42883");

    let dropped = CatalogObjectKey::Table(table(&bench.catalog.view, "hosts").id);
    bench.catalog.view = after(&bench.catalog.view, vec![], vec![dropped]);
    assert!(matches!(plans.find_plan(&plan_request(&bench, &statement, &[])), CacheAnswer::Recurring));
    bench.catalog.view = view;
    assert_eq!(compare(&bench, &plans, sql), PlanOrigin::Cached);
}

#[test]
fn parameters_of_prepared_statements_are_plan_parameters() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    let sql = "SELECT count(*) FROM metrics WHERE host = $1 AND v > $2 AND v < $3 + 0 LIMIT $4";
    let run = |host: &str, least: f64, most: i32| {
        let parameters = [
            ScalarValue::Utf8(Some(host.to_owned())),
            ScalarValue::Float64(Some(least)),
            ScalarValue::Int32(Some(most)),
            ScalarValue::Int64(Some(10)),
        ];
        let statement = statement_of(sql).unwrap();
        let request = plan_request(&bench, &statement, &parameters);
        let kept = match plans.find_plan(&request) {
            CacheAnswer::New => return None,
            CacheAnswer::Hit(template) => template,
            CacheAnswer::Recurring => {
                let (shape, template) = PlanTemplate::make(&request).unwrap();
                let template = Arc::new(template);
                plans.insert_plan(&request, shape, &template);
                template
            }
        };
        let plan = block_on(kept.plan(&request)).unwrap();
        Some(bench.run(kept.columns().to_vec(), plan).unwrap().1[0][0].clone())
    };
    assert_eq!(run("host_1", 5.0, 70), None);
    assert_eq!(run("host_1", 5.0, 70).as_deref(), Some("64"));
    assert_eq!(run("host_2", 60.0, 70).as_deref(), Some("9"));
    assert_eq!(run("host_2", 60.0, 69).as_deref(), Some("8"));
    assert_eq!(plans.figures().templates, 1);
}

#[test]
fn first_occurrences_and_the_plans_of_a_shape_are_bounded() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    for number in 0..SEEN_MAX + 10 {
        let statement = statement_of(&format!("SELECT {number} AS once{number}")).unwrap();
        assert!(matches!(plans.find_plan(&plan_request(&bench, &statement, &[])), CacheAnswer::New));
    }
    assert_eq!(plans.seen.lock().set.len(), SEEN_MAX);
    assert_eq!(plans.figures().bytes, 0);

    let limited = |count: usize| statement_of(&format!("SELECT v FROM metrics LIMIT {count}")).unwrap();
    let first = limited(1);
    let (shape, template) = PlanTemplate::make(&plan_request(&bench, &first, &[])).unwrap();
    let template = Arc::new(template);
    for count in 1..3 * PLANS_PER_SHAPE_MAX {
        plans.insert_plan(&plan_request(&bench, &limited(count), &[]), shape.clone(), &template);
        assert!(matches!(plans.find_plan(&plan_request(&bench, &first, &[])), CacheAnswer::Hit(_)));
    }
    assert_eq!(plans.figures().templates, PLANS_PER_SHAPE_MAX as u64);
}

fn binding_key(shape: &str) -> EntryKey<'_> {
    EntryKey { shape, variant: Vec::new() }
}

fn has_binding(bench: &QueryHarness, plans: &PlanCache, shape: &str) -> bool {
    matches!(plans.find_binding(&binding_key(shape), &bench.catalog), CacheAnswer::Hit(_))
}

#[test]
fn a_flood_of_bindings_stays_within_the_limit_and_spares_a_used_plan() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    let statement = statement_of("SELECT count(*) FROM hosts WHERE rack = 1").unwrap();
    let request = plan_request(&bench, &statement, &[]);
    let (shape, template) = PlanTemplate::make(&request).unwrap();
    plans.insert_plan(&request, shape, &Arc::new(template));

    let shapes: Vec<_> = (0..256).map(|number| format!("insert {number}")).collect();
    for shape in &shapes {
        plans.insert_binding(binding_key(shape), &bench.catalog, None, BYTES_MAX / 32);
        assert!(matches!(plans.find_plan(&request), CacheAnswer::Hit(_)));
        assert!(plans.figures().bytes <= BYTES_MAX as u64, "{:?}", plans.figures());
    }

    assert!(has_binding(&bench, &plans, &shapes[255]));
    let kept = shapes.iter().filter(|shape| has_binding(&bench, &plans, shape)).count();
    assert!((24..32).contains(&kept), "{kept}");
}

#[test]
fn ddl_frees_the_entries_that_it_makes_obsolete_and_no_others() {
    let (mut bench, plans) = (QueryHarness::new(), PlanCache::default());
    let queries = ["SELECT count(*) FROM hosts WHERE rack = 1", "SELECT count(*) FROM metrics WHERE v > 5"];
    for sql in queries.repeat(2) {
        compare(&bench, &plans, sql);
    }
    plans.insert_binding(binding_key("old"), &bench.catalog, None, BYTES_MAX / 4);

    let view = Arc::clone(&bench.catalog.view);
    let chunk = (**view.chunks().last().unwrap()).clone();
    bench.catalog.view = after(&view, vec![CatalogObject::Chunk(chunk)], vec![]);
    assert!(has_binding(&bench, &plans, "old"));

    let dropped = CatalogObjectKey::Table(table(&view, "hosts").id);
    bench.catalog.view = after(&bench.catalog.view, vec![], vec![dropped]);
    assert!(!has_binding(&bench, &plans, "old"));
    plans.insert_binding(binding_key("new"), &bench.catalog, None, 0);
    assert_eq!(plans.figures().templates, 1);
    assert!(plans.figures().bytes < BYTES_MAX as u64 / 4);
    assert_eq!(compare(&bench, &plans, queries[1]), PlanOrigin::Cached);

    // A statement that still has the older view neither gets nor replaces the newer entry.
    let newer = std::mem::replace(&mut bench.catalog.view, view);
    plans.insert_binding(binding_key("new"), &bench.catalog, None, 0);
    assert!(!has_binding(&bench, &plans, "new"));
    bench.catalog.view = newer;
    assert!(has_binding(&bench, &plans, "new"));
}

#[test]
fn constants_that_decide_a_plan_are_never_exchanged() {
    let families: &[(&str, &[&str])] = &[
        ("SELECT host, max(v) FROM metrics WHERE host < 'host_5' GROUP BY 1 ORDER BY {}, 1", &["1", "2", "2", "3"]),
        ("SELECT {}, count(*) FROM metrics WHERE host < 'host_5' GROUP BY 1", &["1", "'a'", "2", "NULL"]),
        ("SELECT time, host FROM metrics WHERE v > 20 ORDER BY 1, 2 LIMIT {}", &["0", "1", "3", "NULL", "ALL", "-1"]),
        ("SELECT time, host FROM metrics WHERE v > 75 ORDER BY 1, 2 OFFSET {}", &["0", "1", "3", "NULL", "-1"]),
        (
            "SELECT time_bucket('{}', time) AS t, count(*) FROM metrics WHERE v > 3 GROUP BY t ORDER BY t",
            &["1 day", "6 hours", "2 days", "x"],
        ),
        (
            "SELECT count(*) FROM metrics WHERE host IN ({})",
            &["'host_1'", "'host_1', 'host_2'", "'host_1', NULL", "'a', 'b', 'c', 'd', 'host_5'", "NULL"],
        ),
        (
            "SELECT count(*) FROM metrics WHERE host NOT IN ({})",
            &["'host_1'", "'host_1', 'host_2'", "'host_1', NULL", "'a', 'b', 'c', 'd', 'host_5'"],
        ),
        (
            "SELECT count(*) FROM metrics WHERE v > {}",
            &["5", "NULL", "5.0", "'5'", "1e1", "-5", "- 5", "0", "'NaN'", "v"],
        ),
        (
            "SELECT count(*) FROM metrics WHERE v > 5 AND {}",
            &["1 = 1", "1 = 2", "2 = 2", "true", "false", "NULL", "1 IS NULL"],
        ),
        (
            "SELECT round(v::numeric / 7, {}) FROM metrics WHERE host = 'host_3' ORDER BY time LIMIT 3",
            &["1", "2", "0", "1"],
        ),
        ("SELECT v / {} FROM metrics WHERE host = 'host_3' ORDER BY time LIMIT 3", &["2", "2.0", "3", "0", "'2'"]),
        ("SELECT substr(host, {}) || 'x' FROM metrics WHERE v = 3 ORDER BY 1", &["1", "2", "6"]),
        ("SELECT count(*) FROM metrics WHERE time > now() - interval '{}'", &["1 day", "100 years", "60 years", "x"]),
        (
            "SELECT CASE WHEN v > {} THEN 'high' ELSE 'low' END, count(*) FROM metrics WHERE v > 1 GROUP BY 1 ORDER BY 1",
            &["5", "50", "500"],
        ),
        (
            "SELECT host LIKE '{}', count(*) FROM metrics WHERE host LIKE '{}' AND v < 70 GROUP BY 1",
            &["host_1", "%_2", "%", "x%"],
        ),
        (
            "SELECT count(*) FROM metrics WHERE host = 'host_1' AND date_trunc('{}', time) = '1970-01-02'",
            &["day", "hour", "month"],
        ),
        (
            "SELECT h.host, x.v FROM hosts h JOIN LATERAL (SELECT max(v) AS v FROM metrics m WHERE m.host = h.host AND m.host < '{}') x ON true ORDER BY 1, 2",
            &["host_3", "host_5"],
        ),
        (
            "SELECT count(*) FROM hosts h WHERE EXISTS (SELECT 1 FROM metrics m WHERE m.host = h.host AND v > {})",
            &["70", "5", "73"],
        ),
        ("SELECT host = {}, count(*) FROM metrics WHERE host = {} GROUP BY 1", &["'host_1'", "'host_2'"]),
        ("SELECT count(*) FROM hosts WHERE rack = {}", &["1", "'1'", "1.0", "1.5", "9999999999", "true", "'x'"]),
        ("SELECT count(*) FROM hosts WHERE rack BETWEEN {} AND 1", &["0", "'0'", "NULL", "1", "0.5"]),
    ];
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    for round in 0..4 {
        for (pattern, constants) in families {
            for constant in *constants {
                compare(&bench, &plans, &pattern.replace("{}", constant));
            }
        }
        assert!(round < 3 || plans.figures().hits > 100, "{:?}", plans.figures());
    }
}

#[test]
fn statements_share_a_cached_plan_concurrently() {
    let bench = QueryHarness::new();
    for pattern in [
        "SELECT host, max(v) FROM metrics WHERE host <> {} GROUP BY host ORDER BY 2 DESC, 1 LIMIT 3",
        "SELECT m.host, rack, count(*) FROM metrics m JOIN hosts h ON m.host = h.host AND h.host > {} GROUP BY 1, 2 ORDER BY 1",
        "SELECT count(*) FROM metrics m CROSS JOIN hosts h WHERE h.host = {}",
        "SELECT count(*) FROM metrics m JOIN hosts h ON m.host < h.host AND h.host < {}",
        "SELECT max(v), min(time) FROM metrics WHERE host = {}",
        "SELECT host, v, rank() OVER (ORDER BY v DESC NULLS LAST, time, host) FROM metrics WHERE host <= {} ORDER BY 3 LIMIT 5",
        "SELECT DISTINCT host FROM metrics WHERE host >= {} UNION SELECT host FROM hosts ORDER BY 1",
    ] {
        let texts = ["'host_1'", "'host_3'", "'host_6'"].map(|host| pattern.replace("{}", host));
        let cuts = texts.each_ref().map(|text| statement_of(text).unwrap());
        let (_, template) = PlanTemplate::make(&plan_request(&bench, &cuts[0], &[])).unwrap();
        let plans =
            cuts.each_ref().map(|statement| block_on(template.plan(&plan_request(&bench, statement, &[]))).unwrap());
        let answers = std::thread::scope(|scope| {
            let run = |plan| scope.spawn(|| bench.run(template.columns().to_vec(), staged(&bench, plan)));
            plans.map(run).map(|thread| thread.join().unwrap())
        });
        for (text, answer) in texts.iter().zip(answers) {
            assert_eq!(answer, bench.rows_by_new_plan(text), "{text}");
        }
    }
}

#[test]
fn parameters_of_other_types_have_other_plans() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    let text = |value: &str| ScalarValue::Utf8(Some(value.to_owned()));
    let texts = |values: &[Option<&str>]| {
        let values: Vec<_> = values.iter().map(|value| ScalarValue::Utf8(value.map(str::to_owned))).collect();
        ScalarValue::List(ScalarValue::new_list_nullable(&values, &DataType::Utf8))
    };
    let families = [
        (
            "SELECT count(*) FROM metrics WHERE v > $1",
            vec![
                ScalarValue::Int32(Some(5)),
                ScalarValue::Int64(Some(5)),
                ScalarValue::Float64(Some(5.5)),
                ScalarValue::Decimal128(Some(55), 38, 1),
                ScalarValue::Int32(None),
                ScalarValue::Float64(Some(f64::NAN)),
                ScalarValue::Int64(Some(70)),
            ],
        ),
        ("SELECT host, $1 FROM metrics WHERE v = 3 ORDER BY 1", vec![text("1"), ScalarValue::Int32(Some(1)), text("")]),
        (
            "SELECT count(*) FROM metrics WHERE host = ANY ($1)",
            vec![
                texts(&[Some("host_1"), Some("host_2")]),
                texts(&[Some("host_1, host_2")]),
                texts(&[None, Some("host_1")]),
                texts(&[Some(""), Some("host_1")]),
                texts(&[]),
            ],
        ),
    ];
    for _ in 0..4 {
        for (sql, values) in &families {
            for value in values {
                let parameters = [value.clone()];
                let expected = bench.plan_with(sql, &parameters).and_then(|(columns, plan)| bench.run(columns, plan));
                let statement = statement_of(sql).unwrap();
                let request = plan_request(&bench, &statement, &parameters);
                let template = match plans.find_plan(&request) {
                    CacheAnswer::New => continue,
                    CacheAnswer::Hit(template) => template,
                    CacheAnswer::Recurring => {
                        let Ok((shape, template)) = PlanTemplate::make(&request) else { continue };
                        let template = Arc::new(template);
                        plans.insert_plan(&request, shape, &template);
                        template
                    }
                };
                let Ok(plan) = block_on(template.plan(&request)) else { continue };
                assert_eq!(bench.run(template.columns().to_vec(), staged(&bench, plan)), expected, "{sql} {value:?}");
            }
        }
    }
    assert!(plans.figures().hits > 10, "{:?}", plans.figures());
}

#[test]
fn first_occurrence_is_not_cached() {
    let (bench, plans) = (QueryHarness::new(), PlanCache::default());
    let sql = "SELECT count(*) FROM metrics WHERE v > 5";
    assert_eq!(compare(&bench, &plans, sql), PlanOrigin::New);
    assert!(!plans.has_plans_of(&Fingerprint::of(sql).unwrap()));
    assert_eq!(plans.figures(), PlanCacheFigures { misses: 1, ..PlanCacheFigures::default() });
    compare(&bench, &plans, sql);
    compare(&bench, &plans, sql);
    let figures = plans.figures();
    assert_eq!((figures.hits, figures.misses, figures.templates), (1, 2, 1));
    assert!(figures.bytes > 0);
}
