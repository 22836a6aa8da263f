//! `meridian load`: files as people save them, ambiguous and bad files, and loads that resume.

mod exports;
mod formats;
mod losses;
mod second_runs;
mod times;
mod wide_tables;

use std::io::Write;
use std::process::Command;

use flate2::write::GzEncoder;
use tempfile::TempDir;

use crate::common::{ProgramOutput, ServerNode, SqlClient, binary, repository, run};

const CLEAN: &str = "time,place,level\n2024-01-05 10:00:00,Zürich,1234.5\n2024-02-20 00:30:00,\"a, b\",\n";
const CLEAN_ROWS: [&str; 2] = ["2024-01-05 10:00:00+00|Zürich|1234.5", "2024-02-20 00:30:00+00|a, b|-"];
const TYPES: &str = "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attnum > 0 AND attrelid";

/// A node, and a directory in which the command runs.
struct LoadSite {
    node: ServerNode,
    sql: SqlClient,
    directory: TempDir,
}

#[test]
fn the_password_comes_from_the_url_or_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    std::fs::write(&file, "secret").unwrap();
    std::fs::write(directory.path().join("levels.csv"), CLEAN).unwrap();
    let node = ServerNode::start_with(&["--set", &format!("sql.password_file={}", file.display())]);
    for (in_url, variable, loads) in [("", "wrong", false), ("", "secret", true), (":secret", "wrong", true)] {
        let url = format!("postgresql://meridian{in_url}@127.0.0.1:{}/meridian", node.sql_port());
        let mut command = binary();
        command.args(["load", "levels.csv", "--again", "--to", &url]).env("PGPASSWORD", variable);
        let output = command.current_dir(&directory).output().unwrap();
        assert_eq!(output.status.success(), loads, "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("PGPASSWORD"), !loads, "{output:?}");
    }
}

#[tokio::test]
async fn messy_files_load_like_clean_ones() {
    let site = LoadSite::start().await;
    let objects = [
        r#"{"time": 1704448800000, "place": "Z\u00fcrich", "level": 1234.5}"#,
        r#"{"place": "a, b", "time": 1708389000000}"#,
    ];
    let files: [Vec<u8>; 13] = [
        CLEAN.into(),
        compress_with_gzip(CLEAN),
        zstd::encode_all(CLEAN.as_bytes(), 1).unwrap(),
        compress_with_brotli(CLEAN),
        format!("\u{feff}{}", CLEAN.replace('\n', "\r\n")).into(),
        format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        CLEAN.chars().map(|letter| letter as u8).collect(),
        format!("Levels of 2024\n\n{CLEAN},,\n\n").into(),
        "Time;Place;Level\n05.01.2024 10:00;Zürich;1.234,5\n20.02.2024 00:30;a, b;NA\n".into(),
        "time\tplace\tlevel\nJan 5 2024 10:00 AM\tZürich\t1,234.5\nFeb 20 2024 12:30 AM\ta, b\t-\n".into(),
        "time|place|level\n202401051000|Zürich|1.2345e3\n202402200030|a, b|\n".into(),
        objects.join("\n").into(),
        format!("[\n{}\n]", objects.join(",\n")).into(),
    ];
    for (index, contents) in files.iter().enumerate() {
        site.write(&format!("f{index}"), contents);
    }
    let names: Vec<_> = (0..files.len()).map(|index| format!("f{index}")).collect();
    site.load(&names.join(" "));
    for name in &names {
        assert_eq!(site.sql.rows(&format!("SELECT * FROM {name} ORDER BY 1")).await, CLEAN_ROWS, "{name}");
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM timescaledb_information.hypertables").await, "13");

    site.write("levels.csv.br", compress_with_brotli(CLEAN));
    site.load("levels.csv.br");
    assert_eq!(site.sql.rows("SELECT * FROM levels ORDER BY 1").await, CLEAN_ROWS);
    site.write("twice.csv.br", compress_with_brotli(CLEAN).repeat(2));
    site.assert_fails("twice.csv.br", "Brotli stream is damaged");
}

fn compress_with_gzip(text: &str) -> Vec<u8> {
    let mut writer = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    writer.write_all(text.as_bytes()).unwrap();
    writer.finish().unwrap()
}

fn compress_with_brotli(text: &str) -> Vec<u8> {
    let mut writer = brotli::CompressorWriter::new(Vec::new(), 4096, 5, 22);
    writer.write_all(text.as_bytes()).unwrap();
    writer.into_inner()
}

#[tokio::test]
async fn no_value_changes_silently() {
    let site = LoadSite::start().await;
    site.write(
        "t.csv",
        "date,code,id,country,address,amount,note\n\
         2024013112,007,12345678901234567890,NA,192.168.100.200,(5), a\n\
         2024013113,12,1,DE,192.168.100.201,NA,\"\"\n",
    );
    let said = site.load("t.csv --trim").stdout;
    for note in ["country: \"NA\" stays text", "amount: \"NA\" means NULL", "are negative", "note: spaces", "in UTC"] {
        assert!(said.contains(note), "{note}: {said}");
    }
    assert_eq!(
        site.sql.rows("SELECT * FROM t ORDER BY 1").await,
        [
            "2024-01-31 12:00:00+00|007|12345678901234567890|NA|192.168.100.200|-5|a",
            "2024-01-31 13:00:00+00|12|1|DE|192.168.100.201|-|"
        ]
    );
    site.write("both.json", r#"{"t": 1, "T": 2.50, "tags": {"a": [0.10]}}"#);
    site.write("one.json", r#"{"T": 3}"#);
    site.load("both.json one.json --table j");
    assert_eq!(site.sql.rows("SELECT * FROM j ORDER BY 2").await, [r#"1|2.5|{"a": [0.10]}"#, "-|3|-"]);

    site.write("boxes.txt", "xmin  ymin\n 1.5   2\n-3.25  4\n");
    site.load("boxes.txt");
    assert_eq!(site.sql.rows("SELECT xmin_2, ymin FROM boxes ORDER BY 2").await, ["1.5|2", "-3.25|4"]);

    site.sql.run("CREATE TABLE narrow (day date, price numeric(5, 2))").await;
    for (row, column) in [("1704448800,1", "day"), ("2024-01-05 10:00,1", "day"), ("2024-01-05,1.234e0", "price")] {
        site.write("n.csv", format!("day,price\n{row}\n"));
        site.assert_fails("n.csv --table narrow", &format!("n.csv, line 2, column {column}: "));
    }
}

#[tokio::test]
async fn rows_are_not_taken_for_a_title_or_a_header() {
    let site = LoadSite::start().await;
    site.write("index.csv", ",name\nDE,Germany\nFR,France\nIT,Italy\n");
    site.load("index.csv");
    assert_eq!(site.sql.rows("SELECT name FROM index ORDER BY 1").await, ["France", "Germany", "Italy"]);
    let two_tables = format!("day,n\n{}date,v,w,x\n{}", "2024-01-01,1\n".repeat(6), "2024-02-01,1,2,3\n".repeat(5));
    for (contents, flag) in [
        (two_tables.as_str(), "--skip 7"),
        ("name,,,\nann,x,,\nbob,x,y,z\ncy,x,y,z\ndee,x,y,z\n", "--skip 2"),
        ("s1,NA,NA\ns2,1,2\ns3,3,4\n", "--header yes or --header no"),
    ] {
        site.write("unclear.csv", contents);
        site.assert_fails("unclear.csv", flag);
    }
}

#[tokio::test]
async fn a_table_above_another_is_no_title() {
    let site = LoadSite::start().await;
    let narrow = "boiler,2024-05-01 10:00:00,61.5\n";
    let wide = format!("unit,time,temp,flow,bar\n{}", "boiler,2024-05-01 10:20:00,62.5,3,1.8\n".repeat(30));
    for above in [
        narrow.repeat(2),
        narrow.to_owned(),
        "name,height,zone\nroof,12,east\n\n".to_owned(),
        "level\n61.5\n61.7\n".to_owned(),
    ] {
        site.write("two.csv", format!("{above}{wide}"));
        site.assert_fails("two.csv", &format!("use --skip {} if they are a title", above.lines().count()));
    }
    site.load("two.csv --skip 3");
    site.write("titled.csv", format!("Boilers of 2024\nExported,2024-06-01\nBy,Ann\n\n{wide}"));
    site.load("titled.csv");
    assert_eq!(site.sql.one("SELECT count(*), (SELECT count(*) FROM two) FROM titled").await, "30|30");
}

#[tokio::test]
async fn the_rows_within_a_json_document_are_loaded() {
    let site = LoadSite::start().await;
    let rows = r#"[{"day": "2024-01-01", "n": 1}, {"day": "2024-01-02", "n": 2}]"#;
    let columns = r#"{"day": ["2024-01-01", "2024-01-02"], "n": [1, 2]}"#;
    let pages = r#"{"page": [{"day": "2024-01-01", "n": 1}]} {"page": [{"day": "2024-01-02", "n": 2}]}"#;
    let cases = [
        (format!(r#"{{"total": 2, "made": "2024-03-01", "records": {rows}}}"#), ""),
        (format!(r#"{{"data": {{"tags": ["a"], "a.b": {rows}}}}}"#), ""),
        (format!(r#"{{"units": {{"n": "m"}}, "hourly": {columns}}}"#), ""),
        (columns.to_owned(), ""),
        (format!(r#"{{"links": [{{"to": "next"}}], "daily": {columns}}}"#), " --rows daily"),
        (pages.to_owned(), " --rows page"),
        (format!(r#"[{{"page": 1}}, {rows}]"#), ""),
        (format!(r#"[{{"area": "north", "prices": {rows}}}]"#), " --rows 0.prices"),
    ];
    for (index, (contents, flags)) in cases.iter().enumerate() {
        site.write(&format!("f{index}"), contents);
        site.load(&format!("f{index}{flags}"));
        let loaded = site.sql.rows(&format!("SELECT * FROM f{index} ORDER BY 1")).await;
        assert_eq!(loaded, ["2024-01-01|1", "2024-01-02|2"], "{contents}");
    }
    site.assert_fails("f4 --again", "use --rows with one of links, daily");
    site.assert_fails("f0 --again --rows total", "--rows total names no array");

    for (contents, message) in [
        (r#"{"time": 1704448800, "tags": [{"name": "a"}]}"#, "rows without one: use --rows tags"),
        (r#"{"columns": ["a", "b", "c"], "data": [[1, 2, 3]]}"#, "the table at data is no array of objects"),
        (r#"{"series": {"2024-01-01": 1, "2024-01-02": 2}}"#, "the table at series is no array of objects"),
    ] {
        site.write("unclear.json", contents);
        site.assert_fails("unclear.json", message);
    }
    site.load("f0 --whole-objects --table documents");
    assert_eq!(site.sql.one("SELECT total, jsonb_array_length(records) FROM documents").await, "2|2");
    site.assert_fails("f0 --again --table documents", "--whole-objects");
}

#[tokio::test]
async fn the_json_files_of_one_table_are_read_alike() {
    let site = LoadSite::start().await;
    site.write("lines/0.json", r#"{"id": 1, "tags": [{"k": "x"}]} {"id": 2, "tags": [{"k": "y"}]}"#);
    site.write("lines/1.json", r#"{"id": 3, "tags": [{"k": "z"}]}"#);
    site.assert_fails("lines", "use --rows tags, or --whole-objects");
    site.load("lines --whole-objects");
    assert_eq!(site.sql.rows("SELECT id FROM lines ORDER BY 1").await, ["1", "2", "3"]);

    site.write("pages/0.json", r#"{"total": 2, "records": [{"n": 1}, {"n": 2}]}"#);
    site.write("pages/1.json", r#"{"total": 2, "records": []}"#);
    site.assert_fails("pages", "use --rows records");
}

#[tokio::test]
async fn a_named_file_with_an_extension_is_no_marker() {
    let site = LoadSite::start().await;
    site.write("_started_jobs.csv", "n\n1\n");
    site.write("other.csv", "n\n2\n");
    site.load("_started_jobs.csv other.csv --table jobs");
    assert_eq!(site.sql.rows("SELECT n FROM jobs ORDER BY 1").await, ["1", "2"]);
}

#[tokio::test]
async fn the_keys_of_directories_become_columns() {
    let site = LoadSite::start().await;
    let parquet = crate::parquet::copy_out(&site.sql, "COPY (SELECT 7 AS n) TO STDOUT (FORMAT parquet)").await;
    for (root, contents) in [("typed", parquet.as_slice()), ("plain", b"n\n7\n")] {
        for place in ["p1/a", "p1/b", "p%2F2/a", "__HIVE_DEFAULT_PARTITION__/a"] {
            site.write(&format!("{root}/day=2024-05-01/pump={place}"), contents);
        }
        for other in ["_SUCCESS", ".a.crc", "_temporary/a", "README.md"] {
            site.write(&format!("{root}/{other}"), "no rows");
        }
        assert!(site.load(root).stdout.contains("partition_column = 'day'"));
        site.load(&format!("{root}/_SUCCESS {root}/day=2024-05-01 --table {root}"));
        site.write(&format!("{root}/day=2024-05-02/pump=p1/a"), contents);
        site.load(&format!("{root}/day=2024-05-02/pump=p1/a --table {root}"));
        assert_eq!(
            site.sql.rows(&format!("SELECT * FROM {root} ORDER BY day, pump")).await,
            ["7|2024-05-01|p/2", "7|2024-05-01|p1", "7|2024-05-01|p1", "7|2024-05-01|-", "7|2024-05-02|p1"]
        );
    }

    site.sql.run("CREATE TABLE narrow (n int, pump text, twice int GENERATED ALWAYS AS (n * 2) STORED)").await;
    site.assert_fails("typed --table narrow", "has a key \"day\", which the table lacks");
    site.assert_fails("typed/day=2024-05-02 --table narrow", "--allow dropped-columns");
    site.load("typed/day=2024-05-02 --table narrow --allow dropped-columns");
    assert_eq!(site.sql.one("SELECT * FROM narrow").await, "7|p1|14");
    site.load("plain --table bare --no-path-keys");
    assert_eq!(site.sql.rows("SELECT * FROM bare").await, ["7"; 5]);
    site.write("plain/_delta_log/0.json", "{}");
    site.assert_fails("plain", "Delta Lake");
}

#[tokio::test]
async fn two_files_of_one_run_are_no_duplicates() {
    let site = LoadSite::start().await;
    for name in ["east/t.csv", "west/t.csv", "pump=p1/t.csv"] {
        site.write(name, "n\n7\n");
    }
    for _ in 0..2 {
        site.load("east/t.csv west/t.csv ./east/t.csv");
        assert_eq!(site.sql.one("SELECT count(*) FROM t").await, "2");
    }

    // Version 0.3.0 has noted the file by its contents alone.
    site.load("pump=p1/t.csv --table old");
    site.sql.run("UPDATE _loaded_by_meridian SET hash = split_part(hash, '/', 1)").await;
    assert!(site.load("pump=p1/t.csv --table old").stdout.contains("skipped"));
}

#[tokio::test]
async fn late_digits_clock_changes_and_containers_change_nothing_silently() {
    let site = LoadSite::start().await;
    site.write("long.csv", format!("v\n{}99999999999999.999\n", "0.30000000000000004\n".repeat(2500)));
    site.load("long.csv");
    assert_eq!(site.sql.one("SELECT max(v) FROM long").await, "99999999999999.999");
    site.write("autumn.csv", "time,phone\n2024-10-27 02:30,601 234 567\n2024-10-27 02:30,602 234 567\n");
    let said = site.load("autumn.csv --timezone Europe/Berlin").stdout;
    assert!(said.contains("time: clocks change") && said.contains("phone: separators"), "{said}");
    let hours: String = (0..24).map(|hour| format!("2024-01-01 {hour:02}:00-05:00,{hour}\n")).collect();
    site.write("west.csv", format!("time,hour\n{hours}"));
    site.load("west.csv");
    assert_eq!(site.sql.one("SELECT time FROM west WHERE hour = 3").await, "2024-01-01 08:00:00+00");

    site.sql
        .run(r#"CREATE TABLE t (days date[], span daterange, clock time, "Price ($)" int, parts numeric(5,1)[])"#)
        .await;
    for (contents, message) in [
        ("days\n{01/02/2024}\n", "must begin with the year"),
        ("span\tclock\n[01/02/2024,03/04/2024)\t\n", "must begin with the year"),
        ("clock\n2024-01-01 10:00:00\n", "would lose the date"),
        ("Price (£)\n1\n", "which the table lacks"),
    ] {
        site.write("t.csv", contents);
        site.assert_fails("t.csv --datestyle dmy", message);
    }
    site.write("t.csv", "parts\n{1.234}\n");
    site.assert_fails("t.csv", "would round \"{1.234}\"");
}

#[tokio::test]
async fn time_and_number_formats_are_inferred() {
    let site = LoadSite::start().await;
    let cases = [
        ("time\tn\n2024-01-01 10:00:00 UTC+2\t1\n", "", "2024-01-01 08:00:00+00|1"),
        ("time\tn\n2024-01-01 10:00:00 GMT-01:00\t1\n", "", "2024-01-01 11:00:00+00|1"),
        ("time\tn\n2024-01-01 10:00:00 +0100 CET\t1\n", "", "2024-01-01 09:00:00+00|1"),
        ("time\tn\nMon Jan 01 2024 10:00:00 GMT+0100 (Central European Time)\t1\n", "", "2024-01-01 09:00:00+00|1"),
        ("time\tn\n2024-01-01 10:00:00,125\t1\n", "", "2024-01-01 10:00:00.125+00|1"),
        ("time\tn\n31-JAN-24 01.30.00.000000 PM\t1\n", "", "2024-01-31 13:30:00+00|1"),
        ("time\tn\n2024-01-01T10:00:00+01:00[Europe/Paris]\t1\n", "", "2024-01-01 09:00:00+00|1"),
        ("time\tn\nMon Jan 01 10:00:00 CST 2024\t1\n", "", "2024-01-01 16:00:00+00|1"),
        ("time\tn\nMon Jan 01 10:00:00 CST 2024\t1\n", " --timezone Asia/Shanghai", "2024-01-01 02:00:00+00|1"),
        ("#YY MM DD v\n#yr mo dy m\n2024 01 31 5\n2024 01 31 5\n", "", "2024|01|31|5|2024-01-31"),
        ("1,?,2\n1,?,2\n", "", "1|?|2"),
        ("site,1,2,3,4,5,6,7,8,9,10\na,0,0,0,0,0,0,0,0,0,7\n", "", "a|0|0|0|0|0|0|0|0|0|7"),
        ("time\tn\n31.01.2024 10.30\t1\n", "", "2024-01-31 10:30:00+00|1"),
        ("time\tn\n2024-01-31 08:00-05:00\t1\n", "", "2024-01-31 13:00:00+00|1"),
        ("time\tn\n2024-01-31 08:00-09:00\t1\n", "", "2024-01-31 08:00-09:00|1"),
        ("time\tn\n31.01.2024 00:15 - 00:30\t1\n", "", "31.01.2024 00:15 - 00:30|1"),
        ("Date (DD/MM/YYYY)\tn\n01/02/2024\t1\n", "", "2024-02-01|1"),
        ("Latitude (decimal): 45.0\nLongitude (decimal): 8.0\nday,n\n2024-01-01,1\n", "", "2024-01-01|1"),
        ("day\tn\n24-Jan-05\t1\n", " --datestyle ymd", "2024-01-05|1"),
        (r#"{"time": "1704448800", "zip": "1704448800"}"#, "", "2024-01-05 10:00:00+00|1704448800"),
        (r#"{"n": "1,234"}"#, " --type n=float8 --decimal comma", "1.234"),
        ("a,b\n99999999999999.99,0.30000000000000004\n", "", "99999999999999.99|0.30000000000000004"),
        ("Berlin, Tempelhof\nDaily, in C\nday;n\n2024-01-01;1,5\n2024-01-01;1,5\n", "", "2024-01-01|1.5"),
        ("2024-01-01,a (b; c),1\n2024-01-01,a (b; c),1\n", "", "2024-01-01|a (b; c)|1"),
    ];
    for (index, (contents, flags, row)) in cases.into_iter().enumerate() {
        site.write(&format!("f{index}"), contents);
        site.load(&format!("f{index}{flags}"));
        assert_eq!(site.sql.one(&format!("SELECT DISTINCT * FROM f{index}")).await, row, "{contents}");
    }
    assert_eq!(site.rows_of("bare", "roof,1\nhall,2\nroof,3\n", "").await, ["hall|2", "roof|1", "roof|3"]);
    site.write("wide.csv", "host,note\nweb,ok\ndb,ok\napp,full, retry, fail, stop, again, and more\n");
    site.assert_fails("wide.csv", "line 4: ");
    site.write("mixed.csv", ["\u{feff}a\nb\n".as_bytes(), b"\xff\n"].concat());
    site.assert_fails("mixed.csv", "line 3 is not valid UTF-8");
    site.write("part1.csv", "day,n\n2024-01-01,1\n");
    site.write("part2.csv", "2024-01-02,2\n");
    site.load("part1.csv part2.csv --table parts");
    assert_eq!(site.sql.rows("SELECT * FROM parts ORDER BY 1").await, ["2024-01-01|1", "2024-01-02|2"]);
}

#[tokio::test]
async fn existing_column_types_change_no_value_silently() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE DOMAIN day AS date; CREATE DOMAIN workday AS day; CREATE DOMAIN price AS numeric(6, 2)").await;
    let columns = "d workday, p price, r real, t timestamptz(0), c time, g real GENERATED ALWAYS AS (r * 2) STORED";
    site.sql.run(&format!("CREATE TABLE t ({columns})")).await;
    site.write("a.csv", "d;p;r;t;g\n01/02/2024;1.234;1;2024-01-01 10:00:00.7;9\n");
    site.assert_fails("a.csv --table t --datestyle dmy --decimal comma", "--allow dropped-columns");
    site.load("a.csv --table t --datestyle dmy --decimal comma --allow dropped-columns,rounding");
    assert_eq!(site.sql.one("SELECT d, p, g FROM t").await, "2024-02-01|1234.00|2");
    for (column, value) in [("p", "1.2345"), ("c", "10:00:00+02"), ("t", "2024-01-31 00:15 - 00:30")] {
        site.write("b.csv", format!("{column},r\n{value},1\n"));
        site.assert_fails("b.csv --table t --new-flags", &format!("b.csv, line 2, column {column}: "));
    }

    // The file that is skipped still shows the decimal mark.
    site.write("first.tsv", "v\tw\n1,5\t1\n");
    site.write("second.tsv", "v\tw\n1.250\t2\n");
    site.load("first.tsv --table resumed");
    site.load("first.tsv second.tsv --table resumed");
    assert_eq!(site.sql.rows("SELECT v FROM resumed ORDER BY w").await, ["1.5", "1250"]);
}

#[tokio::test]
async fn an_ambiguous_file_stops_and_names_the_flag_that_decides() {
    let site = LoadSite::start().await;
    let cases = [
        ("day,n\n01/02/2024,1\n", "--datestyle dmy", "2024-02-01|1"),
        ("time,n\n2024-01-01 10:00 IST,1\n", "--timezone Asia/Kolkata", "2024-01-01 04:30:00+00|1"),
        ("day,n\n7/31/62,1\n", "--first-year 1950", "1962-07-31|1"),
        ("day,n\n31-Jul-49,1\n", "--first-year 1950", "2049-07-31|1"),
        ("a,b,c\nx,1,\nx,1,\nx,1\n", "--allow short-rows", "x|1|-"),
        ("part\n12E3\n", "--type part=text", "12E3"),
        ("prefix\n+49\n", "--type prefix=bigint", "49"),
        ("a;n\nx;1.234\n", "--decimal comma", "x|1234"),
        ("day,n\n45296,1\n", "--epoch spreadsheet", "2024-01-05|1"),
        ("time,n\n45296.4166666667,1\n", "--epoch spreadsheet", "2024-01-05 10:00:00+00|1"),
        ("time,n\n45296.4166695602,1\n", "--epoch spreadsheet", "2024-01-05 10:00:00.25+00|1"),
        ("day,n\n,-\n2024-01-05,1\n", "--skip-after-header 1", "2024-01-05|1"),
        ("day,n\nlocal,m/s\n2024-01-05,1\n2024-01-05,1\n", "--skip-after-header 1", "2024-01-05|1"),
        ("a,n\n\"x,1\n", "--no-quotes", "\"x|1"),
        ("// exported today\n{\"n\": 1}\n", "--skip 1", "1"),
        ("level\n1,5\n1,5\n", "--delimiter ;", "1.5"),
        ("rooms,level\n\"1,2\",21.500\n", "--type rooms=text --decimal point", "1,2|21.5"),
    ];
    for (index, (contents, flag, row)) in cases.into_iter().enumerate() {
        site.write(&format!("f{index}"), contents);
        site.assert_fails(&format!("f{index}"), flag.rsplit(' ').find(|word| word.starts_with("--")).unwrap());
        site.load(&format!("f{index} {flag}"));
        assert_eq!(site.sql.one(&format!("SELECT DISTINCT * FROM f{index}")).await, row, "{contents}");
    }
    site.write("twice.json", "{\"a\": 1}\n{\"a\": 1, \"a\": 2}");
    site.assert_fails("twice.json", "line 2: a key occurs twice");
    site.write("nested.json", "{\"a\": [{\"b\": 1}, {\"b\": 2}]}\n{\"a\": [{\"b\": 1, \"b\": 2}]}");
    site.assert_fails("nested.json", "line 2: a key occurs twice");
}

#[tokio::test]
async fn a_bad_file_loads_nothing_and_the_same_command_resumes() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE t (n int2, note text DEFAULT 'none')").await;
    site.write("a.csv", "n\n1\n");
    site.write("b.csv", "Title\nn,note\n2,\"two\nlines\"\n\n70000,x\n");
    site.assert_fails("a.csv b.csv --table t", "b.csv, line 6, column n: ");
    assert_eq!(site.sql.rows("SELECT * FROM t").await, ["1|none"]);
    site.write("b.csv", "n,note\n2,x\n");
    assert!(site.load("a.csv b.csv --table t").stdout.contains("a.csv: skipped"));
    site.load("a.csv --table t --again");
    assert_eq!(site.sql.rows("SELECT n FROM t ORDER BY 1").await, ["1", "1", "2"]);

    site.sql.run("CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE moods (mood mood)").await;
    site.write("moods.csv", "mood\nsad\n\nangry\n");
    site.assert_fails("moods.csv", "moods.csv, line 4, column mood: ");
    site.write("stray.csv", "n\n1\n2\nabout 3\n4\n");
    site.assert_fails("stray.csv", "stray.csv, line 4, column n: \"about 3\" is not a number");
    assert_eq!(site.sql.one("SELECT to_regclass('stray')").await, "-");
    assert_eq!(site.rows_of("invoices", "InvoiceNo\n1\n2\nC3\n4\n", "").await, ["1", "2", "4", "C3"]);
}

#[tokio::test]
async fn a_row_that_violates_a_constraint_is_reported_with_its_line() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0), parent int REFERENCES t INITIALLY DEFERRED, note text)").await;
    site.write("check.csv", "Title\nid,n,note\n1,1,\"two\nlines\"\n\n2,0,x\n3,-1,x\n");
    site.assert_fails("check.csv --table t", "check.csv, line 6, column n: new row for relation \"t\" violates");
    // The first key lies in an earlier batch than its duplicate.
    let rows: String = (1..=300).map(|id| format!("{id},{}\n", "x".repeat(4000))).collect();
    site.write("key.csv", format!("id,note\n{rows}7,x\n"));
    site.assert_fails("key.csv --table t", "key.csv, line 302, column id: duplicate key");
    site.write("parent.csv", "id,parent\n1,1\n2,9\n");
    site.assert_fails("parent.csv --table t", "parent.csv, line 3, column parent: ");
    // The row of line 2 is right, though it fails without the later ones.
    site.write("later.csv", "id,parent\n1,3\n2,9\n3,1\n");
    site.assert_fails("later.csv --table t", "could not load later.csv: ");
    assert_eq!(site.sql.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn inference_reads_the_whole_file() {
    let site = LoadSite::start().await;
    let rows: String = (1..=2200).map(|id| format!("{id},{id},{}\n", "x".repeat(2000))).collect();
    // COPY would take each of these rows into the table that the earlier ones suggest, or reject it.
    for (table, last, expected) in [
        ("same", "0,7,y", "2201|7|y"),
        ("code", "0,007,y", "2201|007|y"),
        ("fraction", "0,0.5,y", "2201|0.5|y"),
        ("spaces", "0,7, y ", "2201|7| y "),
    ] {
        site.write(&format!("{table}.csv"), format!("id,n,note\n{rows}{last}\n"));
        site.load(&format!("{table}.csv"));
        let query = format!("SELECT (SELECT count(*) FROM {table}), n, note FROM {table} WHERE id = 0");
        assert_eq!(site.sql.one(&query).await, expected);
        assert!(site.load(&format!("{table}.csv")).stdout.contains("skipped"));
    }
    site.write("bad.csv", format!("id,n,note\n{rows}0,7\n"));
    site.assert_fails("bad.csv", "line 2202");
    assert_eq!(site.sql.one("SELECT to_regclass('bad') IS NULL").await, "t");
}

#[tokio::test]
async fn parquet_keeps_its_types_and_may_have_numbers_for_times() {
    let site = LoadSite::start().await;
    let values = r#"2::int2 AS n, 'null'::jsonb AS doc, 'NA' AS "Wind Speed", '\x5c'::bytea AS raw"#;
    for (name, time) in [("typed", "timestamptz '2024-01-05 10:00Z'"), ("epoch", "1704448800000")] {
        let query = format!("COPY (SELECT {time} AS \"openTime\", {values}) TO STDOUT (FORMAT parquet)");
        site.write(&format!("{name}.parquet"), crate::parquet::copy_out(&site.sql, &query).await);
        assert!(site.load(&format!("{name}.parquet")).stdout.contains("partition_column = 'opentime'"));
        assert_eq!(site.sql.one(&format!("SELECT * FROM {name}")).await, r"2024-01-05 10:00:00+00|2|null|NA|\x5c");
        let types = site.sql.rows(&format!("{TYPES} = '{name}'::regclass ORDER BY attnum")).await;
        assert_eq!(types, ["timestamp with time zone", "smallint", "jsonb", "text", "bytea"]);
    }
}

#[tokio::test]
async fn a_dry_run_prints_the_script_that_creates_the_table() {
    let site = LoadSite::start().await;
    std::fs::copy(
        repository().join("server/data/nycflights13/airports.csv.zst"),
        site.directory.path().join("a.csv.zst"),
    )
    .unwrap();
    site.write("Levels 2024.csv", CLEAN);
    let mut command = binary();
    command.args(["load", "--dry-run", "a.csv.zst", "Levels 2024.csv"]).current_dir(site.directory.path());
    site.sql.run(&run(command).stdout).await;
    assert_eq!(site.sql.one("SELECT hypertable_name FROM timescaledb_information.hypertables").await, "levels_2024");
    site.load("a.csv.zst");
    assert_eq!(site.sql.one("SELECT count(*), sum(alt) FROM a").await, "1458|1460064");
}

impl LoadSite {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    async fn start_with(flags: &[&str]) -> Self {
        let node = ServerNode::start_with(flags);
        Self { sql: node.connect().await, node, directory: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, contents).unwrap();
    }

    fn command(&self, role: &str, arguments: &str) -> Command {
        let mut command = binary();
        command.arg("load").args(arguments.split(' ')).current_dir(self.directory.path());
        command.arg(format!("--to=postgresql://{role}@127.0.0.1:{}/meridian", self.node.sql_port()));
        command
    }

    fn run(&self, arguments: &str) -> ProgramOutput {
        run(self.command("meridian", arguments))
    }

    /// Loads a file into a new table of that name, and returns its rows in the order of their text.
    async fn rows_of(&self, name: &str, contents: &str, flags: &str) -> Vec<String> {
        self.write(name, contents);
        self.load(format!("{name} {flags}").trim_end());
        self.sql.rows(&format!("SELECT * FROM {name} ORDER BY {name}::text")).await
    }

    #[track_caller]
    fn load(&self, arguments: &str) -> ProgramOutput {
        let output = self.run(arguments);
        assert_eq!(output.code, Some(0), "{arguments}: {output:?}");
        output
    }

    #[track_caller]
    fn assert_fails(&self, arguments: &str, message: &str) {
        let output = self.run(arguments);
        assert!(output.code == Some(1) && output.stderr.contains(message), "{arguments}: {output:?}");
    }
}
