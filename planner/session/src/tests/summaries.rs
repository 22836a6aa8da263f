//! Tests summaries of groups and the functions that read them.

use super::*;

#[track_caller]
fn check(sql: &str, expected: &[&str]) {
    assert_eq!(QueryHarness::new().strings(sql), expected, "{sql}");
}

#[test]
fn counters_grow_by_their_rate() {
    // The value of a host grows by one in each hour, from 1970-01-01 00:00 to 1970-01-03 23:00.
    check(
        "SELECT host, delta(counter_agg(time, v)), increase(counter_agg(time, v)), rate(counter_agg(time, v)) * 3600, \
         num_resets(counter_agg(time, v)) FROM metrics WHERE host > 'host_5' GROUP BY host ORDER BY host",
        &["host_6|71|71|1|0", "host_7|NULL|NULL|NULL|NULL"],
    );
    check(
        "SELECT delta(c), num_resets(c), num_changes(c), time_delta(c), rate(c) FROM (SELECT counter_agg(t, v) AS c \
         FROM (VALUES (timestamptz '2024-01-01 00:00', 10), ('2024-01-01 00:01', 20), \
         ('2024-01-01 00:02', 5)) m (t, v)) x",
        &["15|1|2|120|0.125"],
    );
    check("SELECT rate(counter_agg('2024-01-01', 3)), delta(counter_agg('2024-01-01', 3))", &["NULL|0"]);
}

#[test]
fn values_are_averaged_by_time_or_number() {
    check(
        "SELECT average(time_weight('LOCF', t, v)), average(time_weight('Linear', t, v)), average(stats_agg(v)) \
         FROM (VALUES (timestamptz '2024-01-01 00:00', 10), ('2024-01-01 01:00', 20), \
         ('2024-01-01 04:00', 30)) m (t, v)",
        &["17.5|22.5|20"],
    );
    check(
        "SELECT num_vals(stats_agg(v)), sum(stats_agg(v)), variance(stats_agg(v)), stddev(stats_agg(v), 'population') \
         FROM (VALUES (2), (4), (4), (4), (5), (5), (7), (9), (NULL)) m (v)",
        &["8|40|4.571428571428571|2"],
    );
}

#[test]
fn percentiles_are_near() {
    check(
        "SELECT abs(approx_percentile(0.5, percentile_agg(v)) - 35.5) < 1, host FROM metrics \
         WHERE host = 'host_0' GROUP BY host",
        &["t|host_0"],
    );
    let error = QueryHarness::new().error("SELECT approx_percentile(1.5, percentile_agg(v)) FROM metrics");
    assert_eq!(error.sqlstate, "22003");
    assert_eq!(QueryHarness::new().error("SELECT rate(v) FROM metrics").sqlstate, "42883");
}
