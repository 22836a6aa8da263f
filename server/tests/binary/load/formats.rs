//! The formats of other programs, and Meridian's own exports.

use std::io::Write;

use super::{LoadSite, TYPES};
use crate::common::run;
use crate::parquet::{EVERY_TYPE, copy_out};

#[tokio::test]
async fn the_tables_of_one_file_are_joined_by_the_names_of_their_columns() {
    let site = LoadSite::start().await;
    let narrow = format!("unit,time,temp\n{}", "boiler,2024-05-01 10:00:00,61.5\n".repeat(20));
    let wide = format!("time,unit,temp,flow,bar\n{}", "2024-05-01 10:20:00,boiler,62.5,3,1.8\n".repeat(30));
    for (name, contents) in [("a", format!("{narrow}{wide}")), ("b", format!("Boilers\n\n{wide}\n{narrow}"))] {
        site.rows_of(name, &contents, "").await;
        let sums = format!("SELECT count(*), count(unit), sum(temp), sum(flow), count(DISTINCT time) FROM {name}");
        assert_eq!(site.sql.one(&sums).await, "50|50|3105|90|2");
    }

    let series =
        "name,tags,time,v\ncpu,host=a,1700000000000000000,1\nname,tags,time,v\ncpu,host=b,1700000001000000000,2\n";
    let rows = site.rows_of("influx1", series, "").await;
    assert_eq!(rows, ["cpu|host=a|2023-11-14 22:13:20+00|1", "cpu|host=b|2023-11-14 22:13:21+00|2"]);

    let joined = "\u{feff}day,n\n2024-01-01,1\n\u{feff}day,n\n2024-01-02,2\n";
    assert_eq!(site.rows_of("joined", joined, "").await, ["2024-01-01|1", "2024-01-02|2"]);
    // The second `a,b` looks like a repeated header, and the rows above the first like a title.
    assert_eq!(site.rows_of("mixed", "k,v\nx,y\na,b\nc,1\na,b\nd,2\n", "--header yes").await.len(), 5);
    let legend = "day,n\n2024-01-01,1\n2024-01-02,2\n\nn: a count\nMade by Ann\n";
    assert_eq!(site.rows_of("legend", legend, "").await, ["2024-01-01|1", "2024-01-02|2"]);
    site.write("codes", "day,n,flag\n2024-01-01,1,A\n2024-01-02,2,B\n\nflag,meaning\nA,estimated\nB,measured\n");
    site.assert_fails("codes", "line 5: another table begins here");
    site.load("codes --skip-footer 3");
    site.write("unrelated", "day,n\n2024-01-01,1\n2024-01-02,2\n\nyear,height\n2024,3\n");
    site.assert_fails("unrelated", "line 5: another table begins here");
}

#[tokio::test]
async fn the_series_of_a_document_form_one_table() {
    let site = LoadSite::start().await;
    let series = r#"[{"id": 1, "rows": [{"id": 7}, {"id": 8}]}, {"id": 2, "rows": [{"id": 9}]}]"#;
    assert_eq!(site.rows_of("outermost", series, "--rows *.rows").await, ["7|1", "8|1", "9|2"]);
    let nested = format!(r#"{{"sites": [{{"name": "a", "meters": {series}}}]}}"#);
    assert_eq!(site.rows_of("nested", &nested, "--rows sites.*.meters.*.rows").await, ["7|1|a", "8|1|a", "9|2|a"]);
    assert_eq!(site.sql.one("SELECT sum(id), sum(meters_id), max(sites_name) FROM nested").await, "24|4|a");
}

#[tokio::test]
async fn an_encoding_is_detected_only_if_the_text_shows_it() {
    let site = LoadSite::start().await;
    let file =
        |word: &[u8], count: usize| [b"n,place\n".to_vec(), [&b"1,"[..], word, b"\n"].concat().repeat(count)].concat();
    let tokyo = b"\x93\x8c\x8b\x9e\x82\xcc\x93\x56\x8b\x43";
    site.write("japanese", file(tokyo, 5));
    site.load("japanese");
    assert_eq!(site.sql.one("SELECT DISTINCT place FROM japanese").await, "東京の天気");

    let damaged = [file("Москва".as_bytes(), 20), b"2,caf\xe9s\n".to_vec()].concat();
    for contents in [file(tokyo, 1), file(b"\xcc\xee\xf1\xea\xe2\xe0", 20), file(b"I\xe5\x90m", 30), damaged] {
        site.write("unclear", contents);
        site.assert_fails("unclear", "name its encoding with --encoding");
    }
}

#[tokio::test]
async fn annotated_csv_keeps_its_types_and_defaults() {
    let site = LoadSite::start().await;
    let export = "#group,false,false,true,false,false,true\r\n\
        #datatype,string,long,dateTime:RFC3339,dateTime:RFC3339,double,string\r\n\
        #default,_result,,,,,\r\n\
        ,result,table,_start,_time,_value,rack\r\n\
        ,,0,2024-01-01T00:00:00Z,2024-01-02T00:00:00Z,1,7\r\n\r\n\
        #group,false,false,true,false,false,true,true\r\n\
        #datatype,string,long,dateTime:RFC3339,dateTime:RFC3339,double,string,string\r\n\
        #default,_result,,,,,,\r\n\
        ,result,table,_start,_time,_value,host,rack\r\n\
        ,,1,2024-01-01T00:00:00Z,2024-01-02T00:00:00Z,2,a,8\r\n";
    let times = "2024-01-01 00:00:00+00|2024-01-02 00:00:00+00";
    assert_eq!(
        site.rows_of("flux", export, "").await,
        [format!("_result|0|{times}|1|7|-"), format!("_result|1|{times}|2|8|a")]
    );
    let types = site.sql.rows(&format!("{TYPES} = 'flux'::regclass AND attnum > 4 ORDER BY attnum")).await;
    assert_eq!(types, ["double precision", "text", "text"]);
    assert_eq!(site.sql.one("SELECT column_name FROM timescaledb_information.dimensions").await, "_time");

    site.write("failed", format!("{export}\r\n#datatype,string,string\r\n,error,reference\r\n,out of memory,\r\n"));
    site.assert_fails("failed", "the export is incomplete");
}

#[tokio::test]
async fn line_protocol_fills_the_tables_of_ingest() {
    let site = LoadSite::start().await;
    let top =
        "# INFLUXDB EXPORT: 1677 - 2262\n# DDL\nCREATE DATABASE a WITH NAME autogen\n# DML\n# CONTEXT-DATABASE:a\n";
    let points = "cpu,host=a idle=1 1700000000000000000\ncpu,host=a idle=2 1700000000000000001\n\
        cpu,host=a busy=3i,note=\"two\nlines\" 1700000000000000000\ncpu,host=a idle=4 1700000000000000000\n\
        my\\ disk free=t 1700000000000000000\n";
    site.write("export", format!("{top}{points}"));
    for _ in 0..2 {
        site.load("export");
        let rows = site.sql.rows("SELECT host, idle, busy, note, _nanos FROM cpu ORDER BY _nanos").await;
        assert_eq!(rows, ["a|4|3|two\nlines|0", "a|2|-|-|1"]);
    }
    assert_eq!(site.sql.one(r#"SELECT time, free FROM "my disk""#).await, "2023-11-14 22:13:20+00|t");
    // Ingest has this hash of the tags.
    let hash = r"encode(substr(sha256('host\000a\000'), 1, 16), 'hex')::uuid";
    assert_eq!(site.sql.one(&format!("SELECT count(*) FROM cpu WHERE _series = {hash}")).await, "2");

    // The strings reach over the ends of the reader's blocks.
    let text = "x\n".repeat(400);
    let long: String =
        (0..3000).map(|second| format!("cpu,host=b log=\"{text}\" {}\n", 1_700_000_000 + second)).collect();
    site.write("more", format!("cpu,host=a load=5 1700000000\n{long}"));
    site.load("more");
    assert_eq!(site.sql.one("SELECT count(*), sum(idle + load), sum(length(log)) FROM cpu").await, "3002|9|2400000");

    for (contents, message) in [
        ("new v=1 1700000000\nnew v= 1700000001\n".to_owned(), "bad, line 2: expected"),
        ("new v=1\n".to_owned(), "no timestamp"),
        ("new v=1 1700000000000000000\nnew v=2 86400000000000\n".to_owned(), "several units"),
        (format!("{top}new v=1 1\n# CONTEXT-DATABASE:b\nnew v=2 1\n"), "must not merge"),
        ("new v=1 1700000000\ncpu busy=1.5 1700000000\n".to_owned(), "1.5"),
    ] {
        site.write("bad", contents);
        site.assert_fails("bad", message);
    }
    site.write("keyed/site=a/points", "new v=1 1700000000\n");
    site.assert_fails("keyed", "has a key \"site\"");
    assert_eq!(site.sql.one("SELECT to_regclass('new')").await, "-");

    site.write("laps", "\u{feff}laps time=61.5 1700000000\r\n");
    site.load("laps");
    assert_eq!(site.sql.one(r#"SELECT "time::field" FROM laps"#).await, "61.5");

    site.write("pipes", r#"pipes 2\"=7 1700000000"#);
    site.load("pipes");
    assert_eq!(site.sql.one(r#"SELECT "2""" FROM pipes"#).await, "7");
}

#[tokio::test]
async fn the_spellings_of_spark_python_r_and_prometheus_are_read() {
    let site = LoadSite::start().await;
    let cases: [(&str, &str, &[&str]); 12] = [
        ("n,say\n1,\"a \\\"b\\\", c\\\\\"\n2,C:\\temp\n", "", &[r#"1|a "b", c\"#, r"2|C:\temp"]),
        ("n,path\n1,\"C:\\\"\n", "", &[r"1|C:\"]),
        (
            r#"{"a": NaN, "b": [-Infinity], "c": "NaN \" NaN"} {"a": 1.5}"#,
            "",
            &["1.5|-|-", r#"NaN|["-Infinity"]|NaN " NaN"#],
        ),
        (r#"{"n": {"0": 1, "1": 2}, "m": {"0": "a", "1": null}}"#, "", &["0|1|a", "1|2|-"]),
        (r#"{"columns": ["n"], "index": ["2024-01-01"], "data": [[1]]}"#, "--rows data", &["1|2024-01-01"]),
        (r#"{"schema": {"fields": [{"name": "n"}]}, "data": [{"n": 1}, {"n": 2}]}"#, "", &["1", "2"]),
        ("\"day\",\"n\"\n\"1\",2024-01-01,5\n\"2\",2024-01-02,6\n", "", &["1|2024-01-01|5", "2|2024-01-02|6"]),
        (r#"{"columns": ["n", "m"], "index": [7, 8], "data": [[1, 2], [3, 4]]}"#, "", &["1|2|7", "3|4|8"]),
        ("[[1, \"a\"], [2, \"b\"]]", "", &["1|a", "2|b"]),
        (r#"{"r": [{"columns": ["n", "m"], "values": [[1, 2]]}]}"#, "--rows r.0.values --type m=real", &["1|2"]),
        (
            r#"{"days": {"2024-01-01": {"n": 1}, "2024-01-02": {"n": 2}}}"#,
            "--rows days",
            &["2024-01-01|1", "2024-01-02|2"],
        ),
        (
            "{__name__=\"up\", job=\"a \\\"b\\\"\"} +Inf 1700000000001\n",
            "",
            &[r#"2023-11-14 22:13:20.001+00|up|{"job": "a \"b\""}|Infinity"#],
        ),
    ];
    for (index, (contents, flags, rows)) in cases.into_iter().enumerate() {
        assert_eq!(site.rows_of(&format!("f{index}"), contents, flags).await, rows, "{contents}");
    }
}

#[tokio::test]
async fn the_signs_for_missing_numbers_stay_only_in_text() {
    let site = LoadSite::start().await;
    for (index, sign) in [".", "..", ":", "--", "---", "'-", "***", "*****"].into_iter().enumerate() {
        let rows = site.rows_of(&format!("f{index}"), &format!("n,v,say\n1,1.50,a\n2,{sign},{sign}\n"), "").await;
        assert_eq!(rows, ["1|1.5|a".to_owned(), format!("2|-|{sign}")]);
    }
    assert_eq!(site.rows_of("hidden", "n,v\n1,1.50\n2,*\n", "").await, ["1|1.50", "2|*"]);

    site.write("ruled", "n,v\n--,---\n1,2\n3,4\n");
    site.assert_fails("ruled", "a second header");
}

#[tokio::test]
async fn a_comment_with_units_is_no_header() {
    let site = LoadSite::start().await;
    let rows = "2019 08 01 00 10 1.6 2.5\n".repeat(3);
    site.write("buoy", format!("#YY MM DD hh mm WSPD GST\n#yr mo dy hr mn m/s m/s\n{rows}"));
    site.load("buoy");
    assert_eq!(site.sql.one("SELECT DISTINCT time, wspd, gst FROM buoy").await, "2019-08-01 00:10:00+00|1.6|2.5");
}

#[tokio::test]
async fn toa5_has_its_names_in_the_second_of_four_lines() {
    let site = LoadSite::start().await;
    let top = "\"TOA5\",\"Mast\",\"CR1000\",\"7\",\"CR1000.Std.25\",\"CPU:mast.CR1\",\"42\",\"Hourly\"\r\n\
        \"TIMESTAMP\",\"RECORD\",\"AirT_Avg\"\r\n\"TS\",\"RN\",\"Deg C\"\r\n\"\",\"\",\"Avg\"\r\n";
    let first = "\"2024-01-31 10:00:00\",0,1.5\r\n";
    site.rows_of("mast", &format!("{top}{first}"), "").await;
    let rows = site.rows_of("mast", &format!("{top}{first}\"2024-01-31 11:00:00\",1,\"NAN\"\r\n"), "").await;
    assert_eq!(rows, ["2024-01-31 10:00:00+00|0|1.5", "2024-01-31 11:00:00+00|1|NaN"]);
    assert_eq!(site.sql.one("SELECT column_name FROM timescaledb_information.dimensions").await, "timestamp");

    // No row of data is taken for a line that was deleted.
    for line_count in 2..4 {
        let kept: String = top.split_inclusive('\n').take(line_count).collect();
        assert_eq!(site.rows_of(&format!("edited{line_count}"), &(kept + &first.repeat(3)), "").await.len(), 3);
    }
    assert_eq!(site.rows_of("namesake", "TOA5,b\n1,2\n3,4\n", "").await, ["1|2", "3|4"]);
}

#[tokio::test]
async fn evident_units_and_formats_below_the_header_are_no_data() {
    let site = LoadSite::start().await;
    let rows = "2024-01-30,1.5\n2024-01-31,2.5\n";
    let erddap = format!("time,depth\nUTC,m\n{rows}");
    let rdb = format!("# Daily means\ndatetime,flow\n20d,14n\n{rows}").replace(',', "\t");
    let pattern = format!("Date,extent\nYYYY-MM-DD,sq km\n{rows}");
    let brackets = format!("day,speed\n,[m/s]\n{rows}");
    for (name, contents) in [("erddap", erddap), ("rdb", rdb), ("pattern", pattern), ("brackets", brackets)] {
        assert_eq!(site.rows_of(name, &contents, "").await, ["2024-01-30|1.5", "2024-01-31|2.5"]);
    }

    site.write("other", format!("time,depth\nlater,deep\n{rows}"));
    site.assert_fails("other", "a second header");
    assert_eq!(site.rows_of("words", "time,place\nUTC,here\nCET,there\n", "").await, ["CET|there", "UTC|here"]);
}

#[tokio::test]
async fn a_log_of_zeek_keeps_its_types() {
    let site = LoadSite::start().await;
    let top = "#separator \\x09\n#set_separator\t,\n#empty_field\t(empty)\n#unset_field\t-\n#path\tdns\n\
        #fields\tts\tid.orig_h\tquery\tok\tanswers\tTTLs\tseen\n\
        #types\ttime\taddr\tstring\tbool\tset[string]\tvector[interval]\ttime\n";
    let first = "1700000000.250000\t10.0.0.1\t\\\\a\\x09\\xc3\\xa9\tT\ta\\x2cb,-,\"\t1.500000,2.000000\t0.000000\n";
    let others = "1700000001.000000\t::1\t(empty)\tF\t(empty)\t-\t-\n1700000002.000000\t::1\t\\x00\\xff\t-\t-\t-\t-\n";
    let log = format!("{top}{first}#close\t2023-11-14-23-00-00\n{top}{others}");
    assert_eq!(
        site.rows_of("dns", &log, "").await,
        [
            "2023-11-14 22:13:20.25+00|10.0.0.1|\\a\té|t|{\"a,b\",NULL,\"\\\"\"}|{1.5,2}|1970-01-01 00:00:00+00",
            "2023-11-14 22:13:21+00|::1||f|{}|-|-",
            r"2023-11-14 22:13:22+00|::1|\x00\xff|-|-|-|-",
        ]
    );
    let types = site.sql.rows(&format!("{TYPES} = 'dns'::regclass AND attnum BETWEEN 2 AND 6 ORDER BY attnum")).await;
    assert_eq!(types, ["inet", "text", "boolean", "text[]", "double precision[]"]);
    assert_eq!(site.sql.one("SELECT column_name FROM timescaledb_information.dimensions").await, "ts");

    site.write("dns", format!("{log}{}", first.trim_end()));
    site.assert_fails("dns", "this line is incomplete");
    site.load("dns --skip-footer 1");
    assert_eq!(site.rows_of("dns", &format!("{log}{first}"), "--skip-footer 1").await.len(), 4);
    site.write("mixed", format!("{log}{}", top.replace("query", "host")));
    site.assert_fails("mixed", "a log with other fields begins here");

    let bare = "#separator \\x09\n#fields\tts\tanswers\n#types\ttime\tset[string]\n";
    assert_eq!(site.rows_of("bare", &format!("{bare}0\tab,-\n"), "").await, ["1970-01-01 00:00:00+00|{ab,NULL}"]);
    site.write("fine", format!("{bare}1700000000.1234567891\t-\n"));
    site.assert_fails("fine", "has digits beyond nanoseconds");
}

#[tokio::test]
async fn rows_may_omit_a_last_column_that_no_row_fills() {
    let site = LoadSite::start().await;
    assert_eq!(
        site.rows_of("omitted", "a,b,c\n1,2,\n1,3,\n1,4\n1,5\n", "").await,
        ["1|2|-", "1|3|-", "1|4|-", "1|5|-"]
    );
    for contents in ["a,b,c\n1,2,7\n1,3,\n1,4\n1,5\n", "a,b,c\n1,2,\n1,3,\n4,\n5,\n"] {
        site.write("unclear", contents);
        site.assert_fails("unclear", "--allow short-rows");
    }
}

#[tokio::test]
async fn a_pipe_is_loaded_once() {
    let site = LoadSite::start().await;
    let pipe = |arguments: &str| {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(b"n\n1\n2\n").unwrap();
        drop(writer);
        let mut command = site.command("meridian", arguments);
        command.stdin(reader);
        run(command)
    };
    assert!(pipe("-").stderr.contains("--table"));
    for arguments in ["- --table t", "/dev/fd/0 --table t"] {
        assert_eq!(pipe(arguments).code, Some(0));
        assert_eq!(site.sql.one("SELECT sum(n) FROM t").await, "3");
    }
}

#[tokio::test]
async fn our_own_exports_come_back_unchanged() {
    let site = LoadSite::start().await;
    site.sql.run(EVERY_TYPE).await;
    let notes = r#"' padded ', ' ', 'NA', '\N', E'a\\b\tc\nd', '"quoted"'"#;
    let numbered = format!("unnest(ARRAY[{notes}]) WITH ORDINALITY AS notes (note, n)");
    site.sql.run(&format!("INSERT INTO every (id, note) SELECT 3 + n, note FROM {numbered}")).await;
    let expected = site.sql.rows("SELECT every::text FROM every ORDER BY id").await;
    let formats =
        ["csv, HEADER", "csv", "csv, HEADER, FORCE_QUOTE *", "text", "text, HEADER", "parquet, NUMERIC_AS text"];
    for format in formats {
        site.write(
            "back",
            copy_out(&site.sql, &format!("COPY (SELECT * FROM every ORDER BY id) TO STDOUT (FORMAT {format})")).await,
        );
        site.load("back");
        assert_eq!(
            site.sql.rows("SELECT back::text FROM back ORDER BY id; DELETE FROM back").await,
            expected,
            "{format}"
        );
    }

    site.sql.run("CREATE TABLE pairs (a text, b text)").await;
    site.write("quoted", "a,b\n\"x\",\"\"\n");
    site.write("blank", "a,b\n,\n");
    site.load("quoted --table pairs");
    site.load("blank --table pairs --dialect csv");
    assert_eq!(site.sql.rows("SELECT * FROM pairs ORDER BY a").await, ["x|", "-|-"]);

    assert_eq!(site.rows_of("flags", "n,ok\n1,t\n2,f\n", "").await, ["1|t", "2|f"]);
    assert_eq!(site.sql.one("SELECT count(*) FROM flags WHERE ok").await, "1");
    assert_eq!(site.rows_of("padded", "n, name\n1, ann\n", "").await, ["1|ann"]);
    site.write("hosts", "n\thost\n1\t\\\\server\n");
    site.assert_fails("hosts", "--dialect text or --dialect csv");
    site.write("paths", "n\tpath\n1\tC:\\temp\n");
    site.assert_fails("paths", "--dialect text or --dialect csv");
    site.load("paths --dialect csv");
    assert_eq!(site.sql.one("SELECT path FROM paths").await, r"C:\temp");
}
