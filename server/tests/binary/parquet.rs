//! COPY with Parquet, and COPY with URLs.

// covers statement: COPY with Parquet, COPY with a URL

use std::os::unix::fs::symlink;
use std::process::Command;

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use tempfile::TempDir;

use crate::common::{
    HttpFault, S3Server, ServerNode, SqlClient, meridian, read_document, repository, run, sqlstate_of,
};

pub const EVERY_TYPE: &str = include_str!("parquet/every_type.sql");

#[tokio::test]
async fn every_type_round_trips_in_every_codec_and_format() {
    let (node, directory, url) = node_with_files();
    let sql = node.connect().await;
    sql.run(EVERY_TYPE).await;
    let expected = sql.rows("SELECT * FROM every ORDER BY id").await;
    for codec in ["uncompressed", "snappy", "gzip", "zstd", "lz4", "brotli"] {
        let options = format!("FORMAT parquet, COMPRESSION {codec}, NUMERIC_AS text");
        let file = copy_out(&sql, &format!("COPY every TO STDOUT ({options})")).await;
        copy_in(&sql, "COPY back FROM STDIN (FORMAT parquet)", file).await.unwrap();
        assert_eq!(take_back(&sql).await, expected, "{codec}");
    }
    for format in ["parquet", "text", "csv", "binary"] {
        let options = if format == "parquet" { "parquet, NUMERIC_AS text" } else { format };
        sql.run(&format!("COPY every TO '{url}/new/{format}' (FORMAT {options})")).await;
        let sent = copy_out(&sql, &format!("COPY every TO STDOUT (FORMAT {options})")).await;
        assert!(std::fs::read(directory.path().join("lake/new").join(format)).unwrap() == sent, "{format}");
        sql.run(&format!("COPY back FROM '{url}/new/{format}' (FORMAT {format})")).await;
        assert_eq!(take_back(&sql).await, expected, "{format}");
    }
}

#[tokio::test]
async fn a_numeric_result_is_a_number_that_keeps_its_value() {
    let (node, _directory, url) = node_with_files();
    let sql = node.connect().await;
    sql.run("CREATE TABLE back (id int, v numeric, many numeric[]); CREATE TABLE flags (v boolean)").await;
    for value in ["0.33333333333333333333", "0.000033333333333333333333", "-123456789012345678901234567890", "100", "0"]
    {
        let query = format!("SELECT {value}::numeric AS v, ARRAY[{value}::numeric] AS many");
        sql.run(&format!("COPY ({query}) TO '{url}/v.parquet'; COPY back FROM '{url}/v.parquet'")).await;
        assert_eq!(take_back(&sql).await, [format!("-|{value}|{{{value}}}")]);
    }

    // A column of another type tells which values the file has.
    for (option, stored) in [("", "Decimal128(38, 20)"), ("(NUMERIC_AS double)", "Float64")] {
        sql.run(&format!("COPY (SELECT avg(i) AS v FROM generate_series(1, 2) i) TO '{url}/v.parquet' {option}")).await;
        let (_, message) = sql.fail(&format!("COPY flags FROM '{url}/v.parquet'")).await;
        assert!(message.contains(stored), "{message}");
    }
    for values in ["('NaN'::numeric)", "(1e40)", "(1e30), (1e-20)"] {
        assert_eq!(sql.fail(&format!("COPY (VALUES {values}) TO '{url}/v.parquet'")).await.0, "22003", "{values}");
    }
}

#[tokio::test]
async fn an_array_of_several_dimensions_is_not_written() {
    let (node, _directory, url) = node_with_files();
    let sql = node.connect().await;
    for array in ["ARRAY[[1]]", "'{{1.5}}'::numeric[]", "'{{1 day}}'::interval[]"] {
        assert_eq!(sql.fail(&format!("COPY (SELECT {array}) TO '{url}/v.parquet'")).await.0, "0A000", "{array}");
    }
}

#[tokio::test]
async fn columns_match_by_name_and_values_are_checked() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int2 PRIMARY KEY, at timestamptz(0), note text DEFAULT 'none')").await;
    let copy = async |columns: &str, select: &str| {
        let file = copy_out(&sql, &format!("COPY (SELECT {select}) TO STDOUT (FORMAT parquet)")).await;
        copy_in(&sql, &format!("COPY t {columns} FROM STDIN (FORMAT parquet)"), file)
            .await
            .map_err(|error| sqlstate_of(&error))
    };
    assert_eq!(copy("", "timestamptz '2024-01-05 10:00:00.6Z' AS at, 1::int8 AS \"ID\"").await, Ok(1));
    assert_eq!(copy("(id)", "2 AS id, 0 AS more").await, Ok(1));
    for (select, sqlstate) in
        [("3 AS id, 0 AS more", "42703"), ("1 AS id", "23505"), ("70000 AS id", "22003"), ("true AS id", "42804")]
    {
        assert_eq!(copy("", select).await, Err(sqlstate.to_owned()), "{select}");
    }
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, ["1|2024-01-05 10:00:01+00|none", "2|-|none"]);
}

#[tokio::test]
async fn a_file_of_another_format_or_with_damage_is_rejected() {
    let node = ServerNode::start_with(&["--set=sql.memory=128MiB"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (n int)").await;
    let query = "COPY (SELECT generate_series(1, 100) AS n) TO STDOUT (FORMAT parquet, COMPRESSION zstd)";
    let file = copy_out(&sql, query).await;
    for (data, name) in [(&file[..], "Parquet"), (b"\x1f\x8b\x08\0\0\0\0\0\n", "gzip")] {
        let error = copy_in(&sql, "COPY t FROM STDIN (FORMAT csv)", data.to_vec()).await.unwrap_err();
        assert!(error.as_db_error().unwrap().hint().unwrap().contains(name), "{error:?}");
    }
    let overwritten = |at: usize, bytes: &[u8]| [&file[..at], bytes, &file[at + bytes.len()..]].concat();
    let cases = [
        (b"n\n1\n".to_vec(), "22P04", "not a Parquet file"),
        (file[..file.len() - 1].to_vec(), "22P04", "incomplete"),
        (overwritten(16, &[0xff; 16]), "22P04", "row group 1"),
        // The first page claims 2 GiB.
        (overwritten(4, b"\x15\x00\x15\xfe\xff\xff\xff\x0f\x15\x10"), "53200", ""),
    ];
    for (data, sqlstate, words) in cases {
        let error = copy_in(&sql, "COPY t FROM STDIN (FORMAT parquet)", data).await.unwrap_err();
        assert!(sqlstate_of(&error) == sqlstate && error.as_db_error().unwrap().message().contains(words), "{error:?}");
    }
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn a_copy_of_many_files_is_atomic_and_an_export_whole_or_absent() {
    let (node, directory, url) = node_with_files();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (n int CHECK (n < 3))").await;
    for n in 1..=3 {
        sql.run(&format!("BEGIN; COPY (SELECT {n} AS n) TO '{url}/in/{n}.parquet'; ROLLBACK")).await;
    }
    assert_eq!(sql.fail(&format!("COPY t FROM '{url}/in/*.parquet'")).await.0, "23514");
    sql.run(&format!("COPY t FROM '{url}/*/*.parquet' WHERE n < 3")).await;
    let failing = "SELECT repeat('x', 200), 1 / (60000 - n) FROM generate_series(1, 60000) n";
    assert_eq!(sql.fail(&format!("COPY ({failing}) TO '{url}/failed.csv'")).await.0, "22012");
    assert!(!directory.path().join("lake/failed.csv").exists());
    // A directory is in the way, so the deleted rows must stay.
    sql.fail(&format!("COPY (DELETE FROM t RETURNING *) TO '{url}/in'")).await;
    assert_eq!(sql.rows("SELECT n FROM t ORDER BY n").await, ["1", "2"]);
}

#[tokio::test]
async fn a_footer_that_counts_no_rows_hides_none() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (n int)").await;
    let mut file = copy_out(&sql, "COPY (SELECT generate_series(1, 6) AS n) TO STDOUT (FORMAT parquet)").await;
    // Thrift's form of the count 6, before the list with one row group.
    let count = file.windows(4).position(|bytes| bytes == b"\x16\x0c\x19\x1c").unwrap() + 1;
    file[count] = 0;
    assert_eq!(copy_in(&sql, "COPY t FROM STDIN (FORMAT parquet)", file.clone()).await.unwrap(), 6);
    file[count] = 4;
    assert_eq!(sqlstate_of(&copy_in(&sql, "COPY t FROM STDIN (FORMAT parquet)", file).await.unwrap_err()), "22P04");
}

#[tokio::test]
async fn the_keys_of_directories_fill_columns() {
    let (node, directory, url) = node_with_files();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (n int, pump text, day date); CREATE TABLE narrow (n int)").await;
    for (format, columns) in [("parquet", ""), ("csv", "(n)")] {
        let root = format!("{url}/{format}");
        for pump in ["p1", "p%2F2", "__HIVE_DEFAULT_PARTITION__"] {
            sql.run(&format!("COPY (SELECT 7 AS n) TO '{root}/Day=2024-05-01/pump={pump}/a' (FORMAT {format})")).await;
        }
        for other in ["_SUCCESS", "Day=2024-05-01/pump=p1/.a.crc"] {
            std::fs::write(directory.path().join("lake").join(format).join(other), "no rows").unwrap();
        }
        for files in ["", "/", "/*/*/*", "/Day=2024-05-01/pump=*/a"] {
            sql.run(&format!("COPY t {columns} FROM '{root}{files}' (FORMAT {format})")).await;
            let rows = sql.rows("SELECT * FROM t ORDER BY pump; DELETE FROM t").await;
            assert_eq!(rows, ["7|p/2|2024-05-01", "7|p1|2024-05-01", "7|-|2024-05-01"], "{format}{files}");
        }

        assert_eq!(sql.fail(&format!("COPY narrow FROM '{root}' (FORMAT {format})")).await.0, "42703");
        sql.run(&format!("COPY narrow (n) FROM '{root}' (FORMAT {format})")).await;
        sql.run(&format!("COPY narrow FROM '{root}/Day=2024-05-01/pump=p1/*' (FORMAT {format})")).await;
        assert_eq!(sql.rows("DELETE FROM narrow RETURNING n").await, ["7"; 4]);
    }

    sql.run(&format!("COPY (SELECT 7 AS n) TO '{url}/bad/day=never/a.parquet'")).await;
    assert_eq!(sql.fail(&format!("COPY t FROM '{url}/bad/*/*.parquet'")).await.0, "22007");
    sql.run(&format!("COPY (SELECT 1) TO '{url}/csv/_delta_log/0.json'")).await;
    assert_eq!(sql.fail(&format!("COPY t FROM '{url}/csv'")).await.0, "0A000");
}

#[tokio::test]
async fn a_url_needs_its_role_and_a_prefix() {
    let (node, directory, url) = node_with_files();
    let (sql, root) = (node.connect().await, directory.path());
    std::fs::create_dir(root.join("lake-other")).unwrap();
    std::fs::write(root.join("lake-other/n"), "1\n").unwrap();
    symlink(root.join("lake-other"), root.join("lake/link")).unwrap();
    sql.run("CREATE TABLE t (n int); CREATE ROLE app; GRANT ALL ON t TO app").await;
    for (rest, sqlstate) in [("-other/n", "42501"), ("/link/n", "42501"), ("/../lake-other/n", "42602")] {
        for direction in ["FROM", "TO"] {
            assert_eq!(sql.fail(&format!("COPY t {direction} '{url}{rest}'")).await.0, sqlstate, "{rest}");
        }
    }
    for (rest, sqlstate) in [("*/n", "42501"), ("*.csv", "58P01"), ("missing", "58P01")] {
        assert_eq!(sql.fail(&format!("COPY t FROM '{url}/{rest}'")).await.0, sqlstate, "{rest}");
    }
    assert_eq!(sql.fail(&format!("COPY t TO '{url}/t.csv.gz'")).await.0, "0A000");
    for (direction, role) in [("TO", "pg_write_server_files"), ("FROM", "pg_read_server_files")] {
        let copy = format!("SET ROLE app; COPY t {direction} '{url}/t'; RESET ROLE");
        assert!(sql.fail(&copy).await.1.contains(role));
        sql.run(&format!("GRANT {role} TO app")).await;
        sql.run(&copy).await;
    }
    let inside = format!("{}/lake/link/inner", root.display());
    for key in ["node.data_dir=", "backup.url=file://", "sql.access_rules="] {
        let (urls, own) = (format!("--set=files.urls={url}-other"), format!("--set={key}{inside}"));
        let output = meridian(&["config", "check", &urls, &own]);
        assert!(output.code != Some(0) && output.stderr.contains("must not overlap"), "{output:?}");
    }
}

#[tokio::test]
async fn the_job_of_the_manual_exports_what_it_drops() {
    let (node, _directory, url) = node_with_files();
    let sql = node.connect().await;
    sql.run("CREATE TABLE conditions (time timestamptz NOT NULL, n int) WITH (tsdb.hypertable)").await;
    let page = read_document("docs/using/files.md");
    let procedure = &page[page.find("CREATE PROCEDURE").unwrap()..page.find("SELECT add_job").unwrap()];
    sql.run(procedure).await;
    let call = format!(r#"CALL archive(0, '{{"age": "90 days", "url": "{url}"}}')"#);
    // The second row is late, and must not replace the file of the first.
    for rows in ["('2020-01-01', 1), (now(), 3)", "('2020-01-01', 2)"] {
        sql.run(&format!("INSERT INTO conditions VALUES {rows}")).await;
        sql.run(&call).await;
    }
    sql.run(&call).await;
    assert_eq!(sql.rows("SELECT n FROM conditions").await, ["3"]);
    sql.run(&format!("DO $$ BEGIN COPY conditions FROM '{url}/*.parquet'; END $$")).await;
    assert_eq!(sql.rows("SELECT n FROM conditions ORDER BY n").await, ["1", "2", "3"]);
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn s3_reads_and_writes_multipart_files() {
    let server = S3Server::start().await;
    let node = ServerNode::start_with(&[&server.config_flag(), "--set=files.urls=s3://bucket/lake"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE every AS SELECT n, repeat(md5(n::text), 100) AS long FROM generate_series(1, 4000) n").await;
    sql.run("CREATE TABLE back (LIKE every)").await;
    sql.run("COPY every TO 's3://bucket/lake/out/a b.parquet' (COMPRESSION uncompressed)").await;
    let copy = "COPY back FROM 's3://bucket/lake/out/*.parquet'";
    sql.run(copy).await;
    assert_eq!(sql.one("SELECT count(*) FROM every JOIN back USING (n, long)").await, "4000");
    server.proxy.inject(|request| {
        let is_later_part = request.header("range").is_some_and(|range| !range.starts_with("bytes=0-"));
        (is_later_part && request.header("if-match").is_some()).then_some(HttpFault::Error(412, "PreconditionFailed"))
    });
    assert_eq!(sql.fail(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; {copy}")).await.0, "40001");
}

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn pyarrow_reads_our_files_and_we_read_its() {
    let node = ServerNode::start();
    node.connect().await.run(EVERY_TYPE).await;
    let mut python = Command::new(repository().join("target/python/bin/python"));
    python.arg("-c").arg(include_str!("parquet/pyarrow_test.py")).arg(node.sql_port().to_string());
    let output = run(python);
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{}", output.stderr);
    node.assert_no_panic();
}

pub async fn copy_out(sql: &SqlClient, statement: &str) -> Vec<u8> {
    let parts: Vec<Bytes> = sql.client.copy_out(statement).await.unwrap().try_collect().await.unwrap();
    parts.concat()
}

async fn copy_in(sql: &SqlClient, statement: &str, data: Vec<u8>) -> Result<u64, tokio_postgres::Error> {
    let mut sink = std::pin::pin!(sql.client.copy_in::<_, Bytes>(statement).await?);
    sink.send(data.into()).await?;
    sink.finish().await
}

async fn take_back(sql: &SqlClient) -> Vec<String> {
    sql.rows("SELECT * FROM back ORDER BY id; DELETE FROM back").await
}

/// A node whose only prefix is `lake` within the directory, and the URL of that prefix.
fn node_with_files() -> (ServerNode, TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("lake")).unwrap();
    let url = format!("file://{}/lake", directory.path().display());
    (ServerNode::start_with(&[&format!("--set=files.urls={url}")]), directory, url)
}
