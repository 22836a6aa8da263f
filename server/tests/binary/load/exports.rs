//! Strings in the exports of InfluxDB and Prometheus arrive unchanged.

use super::LoadSite;

#[tokio::test]
async fn a_string_may_hold_the_lines_of_an_export() {
    let site = LoadSite::start().await;
    let top = "# INFLUXDB EXPORT: 1677 - 2262\n# DDL\nCREATE DATABASE a\n# DML\n# CONTEXT-DATABASE:a\n";
    let script = "first\n# DDL\nCREATE DATABASE b\n# CONTEXT-DATABASE:b\nlast";
    let points = format!("{top}log text=\"{script}\" 1\nlog text=\"next\" 2\n");
    site.write("export", &points);
    site.load("export");
    assert_eq!(site.sql.rows("SELECT text FROM log ORDER BY _nanos").await, [script, "next"]);

    site.write("bad", format!("{points}log text= 3\n# DML\n"));
    site.assert_fails("bad", "bad, line 12: expected");
}

#[tokio::test]
async fn a_label_may_have_every_escape_of_go() {
    let site = LoadSite::start().await;
    site.write("dump", r#"{__name__="up", job="\a\b\f\n\r\t\v\x1b\x7f\u00a0\U000e0001\\\"ü"} 1 1700000000000"#);
    site.load("dump");
    let job = site.sql.one("SELECT labels->>'job' FROM dump").await;
    assert_eq!(job, "\x07\x08\x0c\n\r\t\x0b\x1b\x7f\u{a0}\u{e0001}\\\"ü");
}
