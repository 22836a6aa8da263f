//! A load that would change or leave out a value stops, unless `--allow` names that loss.

use super::LoadSite;
use crate::parquet::copy_out;

#[tokio::test]
async fn a_value_that_its_column_would_change_stops_the_load() {
    let site = LoadSite::start().await;
    // Each case has a type, a value that it keeps, one that it changes, and what becomes of that one.
    let cases = [
        ("real", "0.100000001", "16777217", "rounding", "1.6777216e+07"),
        ("real[]", "{0.1,2}", "{1,1.23456789}", "rounding", "{1,1.2345679}"),
        ("float8", "9007199254740994", "9007199254740993", "rounding", "9.007199254740992e+15"),
        ("numeric(5,1)", "1.50", "125e-2", "rounding", "1.3"),
        ("numeric(50,1)", "1.50", "1.25", "rounding", "1.3"),
        ("time", "10:00:00.123456000", "10:00:00.1234567", "rounding", "10:00:00.123457"),
        ("interval(1)", "01:00:00.5", "01:00:00.56", "rounding", "01:00:00.6"),
        ("timestamp(0)", "2024-01-01 10:00:00.0", "2024-01-01 10:00:00.7", "rounding", "2024-01-01 10:00:01"),
        ("timestamptz", "1700000000000001000", "1700000000000001900", "rounding", "2023-11-14 22:13:20.000002+00"),
        ("timestamp", "2024-01-01T10:00:00Z", "2024-01-01T10:00:00+02", "dropped-zones", "2024-01-01 10:00:00"),
        ("timestamp", "20240101T100000Z", "20240101T100000+0200", "dropped-zones", "2024-01-01 10:00:00"),
        ("timestamptz", "2024-01-01 07:00", "2024-01-01 08:00-09:00", "offsets", "2024-01-01 17:00:00+00"),
    ];
    for (index, (sql_type, kept, changed, loss, stored)) in cases.into_iter().enumerate() {
        let table = format!("t{index}");
        site.sql.run(&format!("CREATE TABLE {table} (n int, v {sql_type})")).await;
        site.write(&table, format!("n\tv\n1\t{kept}\n"));
        site.load(&format!("{table} --header yes"));

        site.write(&table, format!("n\tv\n1\t{kept}\n2\t{changed}\n"));
        site.assert_fails(&format!("{table} --header yes"), "line 3, column v: ");
        site.assert_fails(&format!("{table} --header yes"), &format!("--allow {loss}"));
        site.load(&format!("{table} --header yes --allow {loss}"));
        assert_eq!(site.sql.one(&format!("SELECT v FROM {table} WHERE n = 2")).await, stored, "{sql_type}");
    }
}

#[tokio::test]
async fn digits_beyond_nanoseconds_stop_the_load() {
    let site = LoadSite::start().await;
    let times = [
        "2023-11-14 22:13:20.123456789012",
        "1700000000.1234567891",
        "1700000000.1234560001",
        "1700000000123.4567891",
        "1700000000123456789.5",
    ];
    for (index, time) in times.into_iter().enumerate() {
        site.write("fine", format!("time,n\n{time},1\n"));
        site.assert_fails(&format!("fine --table t{index}"), "has digits beyond nanoseconds");
        site.load(&format!("fine --table t{index} --allow rounding"));
    }
}

#[tokio::test]
async fn an_expression_rounds_no_time_silently() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE seconds (at text, time timestamptz(0)); CREATE TABLE days (at text, time date)").await;
    let text = "--time-expression replace(at,'x','T')";
    let cases = [
        ("replaced", "2024-01-01x10:00:00.123456789", format!("--time at {text}::timestamptz")),
        ("counted", "1700000000123456789", "--time at --time-expression to_timestamp(at::numeric/1e9)".to_owned()),
        ("added", "2024-01-01x10:00:00.123456789", text.to_owned()),
        ("seconds", "2024-01-01x10:00:00.5", text.to_owned()),
        ("days", "2024-01-01x10:00:00", text.to_owned()),
    ];
    for (table, time, flags) in cases {
        site.write(table, format!("at\n{time}\n"));
        site.assert_fails(&format!("{table} {flags}"), "would round");
        site.load(&format!("{table} {flags} --allow rounding"));
    }

    let rows = site.rows_of("exact", "at\n2024-01-01x10:00:00.123456000\n", &format!("--time at {text}")).await;
    assert_eq!(rows, ["2024-01-01 10:00:00.123456+00"]);
}

#[tokio::test]
async fn the_values_of_parquet_are_not_rounded_either() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE times (at timestamptz, whole timestamptz); CREATE TABLE reals (v real)").await;
    site.write("times", include_bytes!("nanoseconds.parquet"));
    site.assert_fails("times", "row 1, column at: ");
    site.sql.run("ALTER TABLE times ADD at_nanos smallint").await;
    site.load("times");
    assert_eq!(site.sql.one("SELECT sum(at_nanos) FROM times").await, "789");

    // pyarrow has written a time with nanoseconds as INT96, and one within a struct.
    site.write("legacy", include_bytes!("nanoseconds_int96.parquet"));
    site.write("nested", include_bytes!("nanoseconds_struct.parquet"));
    for name in ["legacy", "nested"] {
        site.assert_fails(name, "column at: its times would be rounded");
        site.load(&format!("{name} --allow rounding"));
    }

    let query = "COPY (SELECT unnest('{0.1, 0.123456789}'::float8[]) AS v) TO STDOUT (FORMAT parquet)";
    site.write("reals", copy_out(&site.sql, query).await);
    site.assert_fails("reals", "row 2, column v: type real would round");
}

#[tokio::test]
async fn a_row_of_totals_is_left_out_or_loaded_on_request() {
    let site = LoadSite::start().await;
    site.write("sales", "shop,n\nnorth,1\nsouth,2\nTotal:,3\n");
    site.assert_fails(
        "sales",
        "line 4: this row looks like totals: use --skip-footer 1 to leave it out, or --allow totals",
    );
    site.load("sales --skip-footer 1");
    site.load("sales --allow totals --table whole");
    assert_eq!(site.sql.one("SELECT sum(n), (SELECT sum(n) FROM whole) FROM sales").await, "3|6");
    assert_eq!(site.rows_of("figures", "kind,n\nsum,1\nmax,2\nsum,3\n", "").await.len(), 3);

    site.write("account", "day,n\n2024-01-01,1\n2024-01-02,2\nPayments Total,3\n");
    site.assert_fails("account", "line 4: this row looks like totals");
    let results = "test,day\nSodium,2024-01-01\nGlucose,2024-01-01\nBilirubin total,2024-01-01\n";
    assert_eq!(site.rows_of("results", results, "").await.len(), 3);

    site.write("report", "shop,n\nnorth,1\nsouth,3\nTotal (2 shops),4\nAverage,2\n");
    site.assert_fails("report", "line 4: this row looks like totals: use --skip-footer 2");
}

#[tokio::test]
async fn points_are_not_rounded_either() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE m (time timestamptz PRIMARY KEY, r real, n numeric)").await;
    site.write("kept", "m r=0.1,n=0.30000000000000004 1700000000000000000\n");
    site.load("kept");
    assert_eq!(site.sql.one("SELECT r, n FROM m").await, "0.1|0.30000000000000004");

    for (point, column) in [("r=0.123456789 1700000001000000000", "r"), ("r=1 1700000002000000001", "_nanos")] {
        site.write("changed", format!("m {point}\n"));
        site.assert_fails("changed", &format!("line 1, column {column}: "));
        site.load("changed --allow rounding");
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM m").await, "3");
}
