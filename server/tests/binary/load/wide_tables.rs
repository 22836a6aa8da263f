//! `--unpivot`: tables whose times are the labels of their columns.

use super::LoadSite;

#[tokio::test]
async fn each_value_below_a_time_becomes_a_row() {
    let site = LoadSite::start().await;
    let cases = [
        ("land,2019,2020,note\nDE,1,, a\n", ["DE| a|2019|1|2019-01-01", "DE| a|2020|-|2020-01-01"]),
        ("Report\n\nland,Y2019,Y2020,\nDE,1,2,\n", ["DE|2019|1|2019-01-01", "DE|2020|2|2020-01-01"]),
        ("land;2019-Q4;2020-Q1\nDE;1,5;2\n", ["DE|2019-Q4|1.5|2019-10-01", "DE|2020-Q1|2|2020-01-01"]),
        ("since,2019,2020\n2001-01-31,1,2\n", ["2001-01-31|2019|1|2019-01-01", "2001-01-31|2020|2|2020-01-01"]),
        ("land,1/31/20,2/1/20\nDE,1,2\n", ["DE|2020-01-31|1", "DE|2020-02-01|2"]),
        ("Year,Feb,Mar,J-D\n1880,1,2,3\n", ["1880|3|Feb|1|1880-02-01", "1880|3|Mar|2|1880-03-01"]),
        (
            "day,0:30,1:00\n2024-01-31,1,2\n",
            ["2024-01-31|0:30|1|2024-01-31 00:30:00+00", "2024-01-31|1:00|2|2024-01-31 01:00:00+00"],
        ),
        (
            "day,23,24\n2024-01-31,1,2\n",
            ["2024-01-31|23|1|2024-01-31 23:00:00+00", "2024-01-31|24|2|2024-02-01 00:00:00+00"],
        ),
    ];
    for (index, (contents, rows)) in cases.into_iter().enumerate() {
        assert_eq!(site.rows_of(&format!("f{index}"), contents, "--unpivot").await, rows, "{contents}");
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM timescaledb_information.hypertables").await, cases.len().to_string());

    site.rows_of("shops", "since,2019-01-31,2020-01-31\n2001-01-31,1,2\n2002-01-31,3,4\n", "--unpivot").await;
    let time = "SELECT column_name FROM timescaledb_information.dimensions WHERE hypertable_name = 'shops'";
    assert_eq!(site.sql.one(time).await, "date");
    let months = "1,2,3,4,5,6,7,8,9,10,11,12";
    site.rows_of("months", &format!("year,{months}\n2024,{months}\n"), "--unpivot").await;
    assert_eq!(site.sql.one("SELECT time FROM months WHERE value = 12").await, "2024-12-01");

    site.write("days", "month,23,24,25\n2024-01,1,2,3\n");
    site.assert_fails("days --unpivot", "25 is neither");
    site.write("narrow", "land,n\nDE,1\n");
    site.assert_fails("narrow --unpivot", "--unpivot needs a header with dates");
    site.write("objects", r#"{"2019": 1, "2020": 2}"#);
    site.assert_fails("objects --unpivot --whole-objects", "--unpivot needs CSV");
}

#[tokio::test]
async fn a_second_run_loads_only_new_rows_and_new_columns() {
    let site = LoadSite::start().await;
    site.write("cases", "land,2019,2020\nDE,1,2\n");
    site.assert_fails("cases", "--unpivot");
    for contents in ["2020\nDE,1,2\n", "2020\nDE,1,2\nFR,4,8\n", "2020,2021\nDE,1,2,16\nFR,4,8,32\n"] {
        site.rows_of("cases", &format!("land,2019,{contents}"), "--unpivot").await;
    }
    assert_eq!(site.sql.one("SELECT count(*), sum(value), max(time) FROM cases").await, "6|63|2021-01-01");
}
