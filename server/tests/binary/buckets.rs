//! Points of different InfluxDB databases, buckets and retention policies stay apart.

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::{ServerCluster, ServerNode, SqlClient};

/// The whole answer, from its status on.
pub async fn post(node: &ServerNode, query: &str, lines: &str) -> String {
    let mut stream = TcpStream::connect(node.grpc_address()).await.unwrap();
    let head = format!("POST /write?precision=s&{query} HTTP/1.1\r\nHost: node\r\nConnection: close");
    stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{lines}", lines.len()).as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer.split_off("HTTP/1.1 ".len())
}

pub async fn write(node: &ServerNode, query: &str, lines: &str) {
    let answer = post(node, query, lines).await;
    assert!(answer.starts_with("204"), "{query}: {answer}");
}

/// The values of `v` in all tables of a name, each after its schema.
async fn values(sql: &SqlClient, table: &str) -> Vec<String> {
    let mut values = Vec::new();
    for schema in sql.rows(&format!("SELECT schemaname FROM pg_tables WHERE tablename = '{table}' ORDER BY 1")).await {
        values.extend(sql.rows(&format!("SELECT '{schema}', v FROM \"{schema}\".{table} ORDER BY v")).await);
    }
    values
}

#[tokio::test]
async fn a_table_belongs_to_its_first_bucket_also_after_a_restart_and_a_restore() {
    let store = tempfile::tempdir().unwrap();
    let flag = format!("--set=backup.url=file://{}", store.path().display());
    let mut node = ServerNode::start_with(&[&flag]);
    write(&node, "db=south", "water v=1 60").await;
    for (value, query) in
        ["db=north", "db=south", "db=north&rp=yearly", "db=pg_x", "db=meridian", ""].iter().enumerate()
    {
        write(&node, query, &format!("power,meter=1 v={value} 60")).await;
    }
    node.restart();
    write(&node, "db=west", "water v=\"dry\" 60").await;
    node.connect().await.run("CALL backup_cluster()").await;
    let node = ServerNode::start_with(&[&flag]);
    let sql = node.connect().await;
    sql.run("CALL restore_cluster()").await;
    sql.run("DROP TABLE water").await;
    sql.run("CALL restore_table('water')").await;
    write(&node, "db=east", "water v=2 60").await;
    write(&node, "bucket=south/autogen", "power,meter=1 v=11 60\nwater v=3 60").await;
    write(&node, "bucket=north/yearly", "power,meter=1 v=12 60").await;
    write(&node, "db=north&rp=autogen", "power,meter=1 v=10 60").await;
    let expected = ["bucket_pg_x|3", "meridian_2|4", "north/yearly|12", "public|5", "public|10", "south|11"];
    assert_eq!(values(&sql, "power").await, expected);
    assert_eq!(values(&sql, "water").await, ["east|2", "public|3", "west|dry"]);
    let job = sql.one("SELECT job_id FROM timescaledb_information.jobs WHERE hypertable_schema = 'south'").await;
    sql.run(&format!("CALL run_job({job})")).await;
    let compressed = "SELECT is_compressed FROM timescaledb_information.chunks WHERE hypertable_schema = 'south'";
    assert_eq!(sql.one(compressed).await, "t");
}

#[tokio::test]
async fn older_public_table_does_not_affect_other_points() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE own (time timestamptz, v float8)").await;
    for (value, query) in ["db=a", "db=b", "db=a&rp=long", "db=a"].iter().enumerate() {
        write(&node, query, &format!("power v={value} 60\nown v={value} 60")).await;
    }
    assert_eq!(values(&sql, "power").await, ["a|3", "a/long|2", "b|1"]);
    assert_eq!(values(&sql, "own").await, ["a|2", "b|1", "public|0", "public|3"]);
}

#[tokio::test]
async fn a_sender_with_only_insert_gets_a_copy_and_no_further_privilege() {
    let node = ServerNode::start();
    node.connect().await.run("CREATE DATABASE plant").await;
    let sql = SqlClient::connect_to(node.sql_port(), "plant").await;
    sql.run(
        "CREATE USER app; CREATE USER stranger; CREATE ROLE reader;
         CREATE TABLE m (gone int, id int GENERATED ALWAYS AS IDENTITY, time timestamptz PRIMARY KEY,
                         v int CHECK (v > 0))",
    )
    .await;
    sql.run("ALTER TABLE m DROP gone; GRANT INSERT ON m TO app; GRANT SELECT ON m TO reader").await;
    for (value, policy) in [(1, "autogen"), (2, "long")] {
        assert!(post(&node, "db=plant&rp=other&u=stranger&p=", "m v=9 60").await.starts_with("403"));
        write(&node, &format!("db=plant&rp={policy}&u=app&p="), &format!("m v={value} 60")).await;
    }
    for (line, status) in [("m v=0 61", "400"), ("m v=3 60", "400"), ("m w=1 61", "403"), ("new v=1 61", "403")] {
        let answer = post(&node, "db=plant&rp=long&u=app&p=", line).await;
        assert!(answer.starts_with(status), "{line}: {answer}");
    }
    sql.run("SET ROLE app").await;
    assert_eq!(sql.fail("SELECT * FROM \"plant/long\".m").await.0, "42501");
    sql.run("SET ROLE reader").await;
    assert_eq!(values(&sql, "m").await, ["plant/long|2", "public|1"]);
    sql.run("RESET ROLE; DROP TABLE m").await;
    write(&node, "db=plant&rp=long&u=app&p=", "m v=4 62").await;
    assert_eq!(values(&sql, "m").await, ["plant/long|2", "plant/long|4"]);
}

#[tokio::test]
async fn buckets_that_race_through_several_access_nodes_get_one_table_each() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let send = async |(node, number): (&ServerNode, usize)| {
        write(node, &format!("db=d{}", number % 4), &format!("m v={} 60", number % 4)).await;
    };
    join_all(cluster.access.iter().cycle().zip(0..8).map(send)).await;
    let values = values(&cluster.connect().await, "m").await;
    let winner = values.last().unwrap().strip_prefix("public|").unwrap();
    let others = ["0", "1", "2", "3"].into_iter().filter(|number| *number != winner);
    assert_eq!(values[..values.len() - 1], others.map(|number| format!("d{number}|{number}")).collect::<Vec<_>>());
    cluster.assert_no_panic();
}

#[tokio::test]
async fn points_that_need_too_many_chunks_are_rejected() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz PRIMARY KEY, v float8)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 86400)").await;
    let lines: Vec<_> = (0..2000).map(|second| format!("m v=1 {second}")).collect();
    let answer = post(&node, "db=north", &lines.join("\n")).await;
    assert!(answer.starts_with("413") && answer.contains("chunk interval"), "{answer}");
    assert_eq!(sql.one("SELECT count(*) FROM show_chunks('m')").await, "0");
}

#[tokio::test]
async fn a_table_keeps_its_bucket_when_its_rows_are_copied() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz PRIMARY KEY, v float8)").await;
    write(&node, "db=meridian", "m v=1 60").await;
    sql.run("SELECT create_hypertable('m', 'time', migrate_data => true)").await;
    write(&node, "rp=long", "m v=2 60").await;
    assert_eq!(values(&sql, "m").await, ["meridian/long|2", "public|1"]);
    sql.run("CREATE DATABASE plant TEMPLATE meridian").await;
    write(&node, "db=plant&rp=long", "m v=3 61").await;
    let copy = SqlClient::connect_to(node.sql_port(), "plant").await;
    assert_eq!(values(&copy, "m").await, ["meridian/long|2", "meridian/long|3", "public|1"]);
}
