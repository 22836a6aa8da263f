//! Tests queries that fill gaps. The expected rows are worked out by hand from TimescaleDB's rules.

use datafusion::physical_plan::displayable;

use super::*;

#[track_caller]
fn check(sql: &str, expected: &[&str]) {
    assert_eq!(QueryHarness::new().strings(sql), expected, "{sql}");
}

#[track_caller]
fn assert_rejected(sql: &str, sqlstate: &str, message: &str) {
    let error = QueryHarness::new().error(sql);
    assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (sqlstate, message), "{sql}");
}

const START: &str = "missing time_bucket_gapfill argument: could not infer start from WHERE clause";
const FINISH: &str = "missing time_bucket_gapfill argument: could not infer finish from WHERE clause";

#[test]
fn missing_buckets_are_added_between_start_and_finish() {
    check(
        "SELECT time_bucket_gapfill(10, t, 5, 50) AS b, min(v) \
         FROM (VALUES (-7, 1), (12, 2), (15, 3), (61, 4)) m (t, v) GROUP BY b ORDER BY b",
        &["-10|1", "0|NULL", "10|2", "20|NULL", "30|NULL", "40|NULL", "60|4"],
    );
    check("SELECT time_bucket_gapfill(1, t, 0, 3) FROM (VALUES (1)) m (t) WHERE false GROUP BY 1", &["0", "1", "2"]);
    check("SELECT time_bucket_gapfill(1, t, 3, 0), count(*) FROM (VALUES (1)) m (t) GROUP BY 1", &["1|1"]);
    check(
        "SELECT time_bucket_gapfill(1, t, 0, 2) AS b, count(*), coalesce(count(*), 0), count(*) IS NULL, 7 \
         FROM (VALUES (1)) m (t) GROUP BY b ORDER BY b DESC",
        &["1|1|1|f|7", "0|NULL|0|t|7"],
    );
}

#[test]
fn all_types_of_time_have_gaps() {
    check(
        "SELECT time_bucket_gapfill(2::smallint, t::smallint, 0::smallint, 4::smallint) \
         FROM (VALUES (2)) m (t) GROUP BY 1",
        &["0", "2"],
    );
    check("SELECT time_bucket_gapfill(2::bigint, t, 0, 4) FROM (VALUES (2::bigint)) m (t) GROUP BY 1", &["0", "2"]);
    check(
        "SELECT time_bucket_gapfill('1 week', t, '2000-01-01', '2000-01-18') FROM (VALUES (date '2000-01-12')) m (t) \
         GROUP BY 1",
        &["1999-12-27", "2000-01-03", "2000-01-10", "2000-01-17"],
    );
    check(
        "SELECT time_bucket_gapfill('6 hours', t, '2024-01-01', '2024-01-01 13:00'), max(t) \
         FROM (VALUES (timestamp '2024-01-01 07:30')) m (t) GROUP BY 1",
        &["2024-01-01 00:00:00|NULL", "2024-01-01 06:00:00|2024-01-01 07:30:00", "2024-01-01 12:00:00|NULL"],
    );
    check(
        "SELECT time_bucket_gapfill('2 months', t, '2000-02-01', '2000-07-01') \
         FROM (VALUES (timestamptz '2000-03-09')) m (t) GROUP BY 1",
        &["2000-01-01 00:00:00+00", "2000-03-01 00:00:00+00", "2000-05-01 00:00:00+00"],
    );
    check(
        "SELECT time_bucket_gapfill('1 day', t, 'Europe/Berlin', '2024-03-30', '2024-04-01') \
         FROM (VALUES (timestamptz '2024-03-30 23:30')) m (t) GROUP BY 1",
        &["2024-03-29 23:00:00+00", "2024-03-30 23:00:00+00", "2024-03-31 22:00:00+00"],
    );
}

#[test]
fn bounds_are_found_in_conditions() {
    let check = |condition: &str, expected: &[&str]| {
        check(
            &format!("SELECT time_bucket_gapfill(1, t) FROM (VALUES (1), (2)) m (t) WHERE {condition} GROUP BY 1"),
            expected,
        );
    };
    check("t >= 0 AND t < 4", &["0", "1", "2", "3"]);
    check("t > 0 AND t <= 4", &["1", "2", "3", "4"]);
    check("0 < t AND 3 >= t", &["1", "2", "3"]);
    check("t BETWEEN 0 AND 2", &["0", "1", "2"]);
    check("t >= 0 AND t > 1 AND t < 9 AND t <= 4 AND true", &["2", "3", "4"]);
    check("t >= (SELECT min(a) FROM (VALUES (0), (5)) x (a)) AND t < 2 + 1", &["0", "1", "2"]);
    let sql = "SELECT time_bucket_gapfill('1 day', time) AS day, count(*) FROM metrics \
               WHERE time >= '1970-01-02' AND time < '1970-01-05' AND v < 25 GROUP BY day ORDER BY day";
    self::check(sql, &["1970-01-02 00:00:00+00|1", "1970-01-03 00:00:00+00|NULL", "1970-01-04 00:00:00+00|NULL"]);
    self::check(
        "SELECT time_bucket_gapfill('1 day', x.at, finish => '1970-01-05') AS day, count(*) \
         FROM (SELECT time AS at, host FROM metrics WHERE time >= '1970-01-03') x JOIN hosts USING (host) \
         GROUP BY day ORDER BY 1",
        &["1970-01-03 00:00:00+00|192", "1970-01-04 00:00:00+00|NULL"],
    );
    self::check(
        "SELECT count(*) FROM (SELECT time_bucket_gapfill('1 day', time) FROM metrics \
         WHERE time > now() - interval '10 days' AND time <= now() GROUP BY 1) days",
        &["11"],
    );
}

#[test]
fn parameters_are_bounds() {
    let bench = QueryHarness::new();
    let sql = "SELECT time_bucket_gapfill('1 hour', time, $1, $2), avg(v) FROM metrics WHERE host = $3 GROUP BY 1";
    let time = |hours: i64| ScalarValue::TimestampMicrosecond(Some(hours * US_PER_DAY / 24), Some("UTC".into()));
    let (columns, plan) = bench.plan_with(sql, &[time(70), time(74), "host_1".into()]).unwrap();
    let (_, rows) = bench.run(columns, plan).unwrap();
    assert_eq!(rows.iter().filter(|row| row[1] == "NULL").count(), 2);
    assert_eq!(rows.len(), 74);
}

#[test]
fn each_group_is_filled_by_itself() {
    let table = "(VALUES (1, 'a', 1), (1, 'b', 2), (3, 'b', 3), (2, NULL, 4)) m (t, k, v)";
    check(
        &format!("SELECT time_bucket_gapfill(1, t, 1, 4) AS b, k, sum(v) FROM {table} GROUP BY b, k ORDER BY k, b"),
        &["1|a|1", "2|a|NULL", "3|a|NULL", "1|b|2", "2|b|NULL", "3|b|3", "1|NULL|NULL", "2|NULL|4", "3|NULL|NULL"],
    );
    check(
        &format!(
            "SELECT time_bucket_gapfill(1, t, 1, 3) AS b, length(k) FROM {table} WHERE k > '' \
             GROUP BY b, k ORDER BY b DESC, k LIMIT 3"
        ),
        &["3|1", "2|1", "2|1"],
    );
    check(&format!("SELECT time_bucket_gapfill(1, t, 1, 3), k FROM {table} WHERE false GROUP BY 1, 2"), &[]);
    // Equal numerics of different digits are one group.
    check(
        "SELECT time_bucket_gapfill(1, t, 0, 3) AS b, k::int, locf(max(t)) FROM (VALUES (0, 1.0), (2, 1.00)) m (t, k) \
         GROUP BY b, k ORDER BY b",
        &["0|1|0", "1|1|0", "2|1|2"],
    );
}

#[test]
fn having_limit_and_outer_queries_match_timescaledb() {
    let filled =
        "SELECT time_bucket_gapfill(1, t, 0, 4) AS b, sum(v) AS s FROM (VALUES (0, 1), (1, 5), (3, 7)) m (t, v)";
    check(&format!("{filled} GROUP BY b HAVING sum(v) > 4 ORDER BY b"), &["0|NULL", "1|5", "2|NULL", "3|7"]);
    check(&format!("{filled} GROUP BY b ORDER BY s DESC NULLS LAST, b LIMIT 2"), &["3|7", "1|5"]);
    check(
        &format!("WITH f AS ({filled} GROUP BY b) SELECT count(*), count(s), sum(s) FROM f WHERE b > 0"),
        &["3|2|12"],
    );
    check(&format!("SELECT b FROM ({filled} GROUP BY b) f WHERE pg_backend_pid() = -1"), &[]);
    check(
        "SELECT time_bucket_gapfill(1, t, 0, 3) AS b, row_number() OVER (ORDER BY time_bucket_gapfill(1, t, 0, 3)), \
         lag(locf(sum(t))) OVER (ORDER BY time_bucket_gapfill(1, t, 0, 3)) \
         FROM (VALUES (1)) m (t) GROUP BY b ORDER BY b",
        &["0|1|NULL", "1|2|NULL", "2|3|1"],
    );
    check(
        "SELECT DISTINCT ON (k) k, time_bucket_gapfill(1, t, 0, 3) AS b, locf(sum(t)) \
         FROM (VALUES (1, 'x'), (2, 'y')) m (t, k) GROUP BY k, b ORDER BY k, b DESC",
        &["x|2|1", "y|2|2"],
    );
}

#[test]
fn without_groups_it_is_time_bucket() {
    check("SELECT time_bucket_gapfill(10, t) FROM (VALUES (11), (35)) m (t)", &["10", "30"]);
    check("SELECT t FROM (VALUES (11), (35)) m (t) WHERE time_bucket_gapfill(10, t, 1, 2) > 10", &["35"]);
    check("SELECT locf(1), interpolate(2.5::real), locf(NULL::int)", &["1|2.5|NULL"]);
}

#[test]
fn locf_carries_the_last_value_on() {
    let rows = "FROM (VALUES (10, 9), (20, 3), (30, NULL), (50, 6)) m (t, v) GROUP BY b ORDER BY b";
    check(
        &format!(
            "SELECT time_bucket_gapfill(10, t, 0, 70) AS b, locf(min(v)), \
             locf(min(v), treat_null_as_missing => true) {rows}"
        ),
        &["0|NULL|NULL", "10|9|9", "20|3|3", "30|NULL|3", "40|NULL|3", "50|6|6", "60|6|6"],
    );
    check(
        &format!(
            "SELECT time_bucket_gapfill(10, t, 0, 30) AS b, locf(min(v), 100), \
             locf(1 + min(v), (SELECT 42)), locf('x'::text) {rows}"
        ),
        &["0|100|42|NULL", "10|9|10|x", "20|3|4|x", "30|NULL|NULL|x", "50|6|7|x"],
    );
    check(
        "SELECT time_bucket_gapfill(1, t, 0, 3) AS b, locf(min(v), 5), locf(min(v), 5, true) \
         FROM (VALUES (0, NULL::int)) m (t, v) GROUP BY b ORDER BY b",
        &["0|NULL|5", "1|NULL|5", "2|NULL|5"],
    );
}

#[test]
fn values_before_and_after_the_range_are_looked_up_by_group() {
    check(
        "SELECT time_bucket_gapfill('1 day', time) AS day, host, locf(max(v), (SELECT v FROM metrics b \
         WHERE b.host = m.host AND b.time < '1970-01-02' ORDER BY b.time DESC LIMIT 1)) FROM metrics m \
         WHERE time >= '1970-01-02' AND time < '1970-01-05' AND host IN ('host_1', 'host_2') AND v > 60 \
         GROUP BY day, host ORDER BY host, day",
        &[
            "1970-01-02 00:00:00+00|host_1|24",
            "1970-01-03 00:00:00+00|host_1|72",
            "1970-01-04 00:00:00+00|host_1|72",
            "1970-01-02 00:00:00+00|host_2|25",
            "1970-01-03 00:00:00+00|host_2|73",
            "1970-01-04 00:00:00+00|host_2|73",
        ],
    );
    check(
        "SELECT time_bucket_gapfill('1 day', time) AS day, host, interpolate(min(v), \
         (SELECT (b.time, b.v) FROM metrics b WHERE b.host = m.host AND b.time < '1970-01-02' \
         ORDER BY b.time LIMIT 1), \
         ('1970-01-05'::timestamptz, 100.0::float8)) FROM metrics m \
         WHERE time >= '1970-01-02' AND time < '1970-01-05' AND host = 'host_1' AND v >= 49 \
         GROUP BY day, host ORDER BY day",
        &["1970-01-02 00:00:00+00|host_1|25", "1970-01-03 00:00:00+00|host_1|49", "1970-01-04 00:00:00+00|host_1|74.5"],
    );
}

#[test]
fn interpolate_draws_a_line_between_rows() {
    check(
        "SELECT time_bucket_gapfill(10, t, 0, 50) AS b, interpolate(min(v)), interpolate(min(v)::smallint), \
         interpolate(avg(v)), interpolate(min(v)::real) FROM (VALUES (0, -3), (50, 3)) m (t, v) GROUP BY b ORDER BY b",
        &[
            "0|-3|-3|-3|-3",
            "10|-2|-2|-1.8|-1.8",
            "20|-1|-1|-0.6|-0.6",
            "30|1|1|0.6|0.6",
            "40|2|2|1.8|1.8",
            "50|3|3|3|3",
        ],
    );
    check(
        "SELECT time_bucket_gapfill(1, t, 0, 6) AS b, interpolate(sum(v)) \
         FROM (VALUES (0, 0), (2, NULL), (5, 5)) m (t, v) GROUP BY b ORDER BY b",
        &["0|0", "1|NULL", "2|NULL", "3|NULL", "4|NULL", "5|5"],
    );
    check(
        "SELECT time_bucket_gapfill(5, t, 0, 11) AS b, k, interpolate(min(v), (SELECT (-10, -10)), next => (20, 10)) \
         FROM (VALUES (5, 1, 0), (5, 2, 0)) m (t, k, v) GROUP BY b, k ORDER BY k, b",
        &["0|1|-3", "5|1|0", "10|1|3", "0|2|-3", "5|2|0", "10|2|3"],
    );
    check(
        "SELECT time_bucket_gapfill(5, t, 0, 11), interpolate(min(v), (SELECT (-10, -10)), (20, 20)) \
         FROM (VALUES (5, 0)) m (t, v) WHERE false GROUP BY 1",
        &["0|0", "5|5", "10|10"],
    );
}

#[test]
fn queries_that_cannot_be_filled_get_timescaledbs_errors() {
    let from = "FROM (VALUES (1, 2), (3, 4)) m (t, v)";
    let rejected = |select: &str, rest: &str, sqlstate: &str, message: &str| {
        assert_rejected(&format!("SELECT {select} {from} {rest}"), sqlstate, message);
    };
    let invalid = |what: &str| format!("invalid time_bucket_gapfill argument: {what}");
    rejected("time_bucket_gapfill(1, t)", "GROUP BY 1", "22023", START);
    rejected("time_bucket_gapfill(1, t)", "WHERE t = 0 AND t < 2 GROUP BY 1", "22023", START);
    rejected("time_bucket_gapfill(1, t)", "WHERE v >= 0 AND v < 2 GROUP BY 1", "22023", START);
    rejected("time_bucket_gapfill(1, t)", "WHERE t >= 0 OR t < 2 GROUP BY 1", "22023", START);
    rejected("time_bucket_gapfill(1, t, 1)", "GROUP BY 1", "22023", FINISH);
    rejected("time_bucket_gapfill(1, t, 1, NULL)", "GROUP BY 1", "22023", FINISH);
    let single = invalid("ts needs to refer to a single column if no start or finish is supplied");
    rejected("time_bucket_gapfill(1, t + v)", "WHERE t > 1 AND t < 5 GROUP BY 1", "22023", &single);
    rejected(
        "time_bucket_gapfill(v, t, 1, 2)",
        "GROUP BY 1",
        "22023",
        &invalid("bucket_width must be a simple expression"),
    );
    rejected(
        "time_bucket_gapfill(1, t, t - 1, 2)",
        "GROUP BY 1",
        "22023",
        &invalid("start must be a simple expression"),
    );
    rejected("time_bucket_gapfill(0, t, 1, 2)", "GROUP BY 1", "22023", &invalid("bucket_width must be greater than 0"));
    rejected("time_bucket_gapfill(NULL, t, 1, 2)", "GROUP BY 1", "22023", &invalid("bucket_width cannot be NULL"));
    rejected("time_bucket_gapfill(1, nullif(t, 1), 1, 2)", "GROUP BY 1", "22023", &invalid("ts cannot be NULL"));
    rejected(
        "time_bucket_gapfill(1, t)",
        "WHERE t > nullif(1, 1) AND t < 3 GROUP BY 1",
        "22023",
        &invalid("start cannot be NULL"),
    );
    let several = "multiple time_bucket_gapfill calls not allowed";
    rejected("time_bucket_gapfill(1, t, 1, 2), time_bucket_gapfill(1, t, 1, 2)", "GROUP BY 1", "0A000", several);
    rejected("time_bucket_gapfill(1, t, 1, 2), time_bucket_gapfill(1, v, 1, 2)", "GROUP BY 1, 2", "0A000", several);
    let no_group = "no top level time_bucket_gapfill in group by clause";
    rejected("1 + time_bucket_gapfill(1, t, 1, 2)", "GROUP BY 1", "22023", no_group);
    rejected("time_bucket_gapfill(1, t, 1, 2)", "GROUP BY t", "22023", no_group);
    let gaps = "time_bucket_gapfill(1, t, 1, 2)";
    let nested = "multiple interpolate/locf function calls per resultset column not supported";
    rejected(&format!("{gaps}, locf(interpolate(min(t)))"), "GROUP BY 1", "0A000", nested);
    let window = "window functions must not be below locf";
    rejected(&format!("{gaps}, locf(avg(min(t)) OVER ())"), "GROUP BY 1", "0A000", window);
    rejected(&format!("{gaps}, min(locf(t))"), "GROUP BY 1", "0A000", "aggregate functions must be below locf");
    let count = "interpolate RECORD arguments must have 2 elements";
    rejected(&format!("{gaps}, interpolate(min(t), (SELECT (1, 2, 3)))"), "GROUP BY 1", "22023", count);
    let record = "second argument of interpolate returned record must match used interpolate datatype";
    rejected(&format!("{gaps}, interpolate(min(t), (SELECT (1, 2::float)))"), "GROUP BY 1", "22023", record);
    rejected("interpolate('x'::text)", "", "42883", "function interpolate(text) does not exist");
}

#[test]
fn the_order_of_filled_groups_needs_no_further_sort() {
    let bench = QueryHarness::new();
    let sql = "SELECT time_bucket_gapfill('1 day', time) AS day, host, avg(v) FROM metrics \
               WHERE time >= '1970-01-01' AND time < '1970-01-08' GROUP BY day, host ORDER BY host, day";
    let (_, plan) = bench.plan(sql).unwrap();
    let tree = displayable(plan.as_ref()).indent(false).to_string();
    assert!(tree.contains("GapFillExec") && tree.contains("RemoteScan"), "{tree}");
    assert_eq!(tree.split("GapFillExec").next().map(|above| above.contains("SortExec")), Some(false), "{tree}");
    assert_eq!(bench.strings(sql).len(), 8 * 7);
}

#[test]
fn time_bucket_takes_zones_origins_and_offsets() {
    check(
        "SELECT time_bucket('1 month', t, 'Europe/Berlin'), time_bucket('1 year', t, 'Europe/Berlin'), \
         time_bucket('1 day', t, 'Asia/Kolkata', '2000-01-01 06:00Z'), \
         time_bucket('2 months', t, timezone => 'UTC', \"offset\" => '14 days') \
         FROM (VALUES (timestamptz '2024-03-31 22:30Z')) m (t)",
        &["2024-03-31 22:00:00+00|2023-12-31 23:00:00+00|2024-03-31 06:00:00+00|2024-03-15 00:00:00+00"],
    );
    check(
        "SELECT time_bucket('1 day', t, NULL::text), time_bucket('1 day', t, 'UTC', NULL, NULL), \
         time_bucket('3 months', t::date, date '2000-02-01'), time_bucket('1 century', t::timestamp) \
         FROM (VALUES (timestamptz '2024-03-31 22:30Z')) m (t)",
        &["NULL|2024-03-31 00:00:00+00|2024-02-01|2000-01-01 00:00:00"],
    );
}
