//! Rolling upgrades. The same binary acts as the next release, with a further command and another fragment version.

use meridian_cluster::{ChannelPool, MetaClient};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::{ClusterVersion, NEXT_RELEASE_VARIABLE};
use tokio::time::Instant;

use crate::common::{NodeSpec, PATIENCE, ServerCluster, ServerNode, SqlClient, meridian, snapshot, until};

const QUERIES: &[&str] = &[
    "SELECT count(*), min(time), max(time), sum(value) FROM readings",
    "SELECT time_bucket('1 day', time), device, avg(value)::numeric(9, 2) FROM readings GROUP BY 1, 2 ORDER BY 1, 2",
    "SELECT DISTINCT ON (device) * FROM readings ORDER BY device, time DESC",
    "SELECT DISTINCT device FROM readings ORDER BY 1",
    "SELECT * FROM readings WHERE device = 'd3' AND time < '2026-01-01 05:00Z' AND value >= 1.5 ORDER BY time",
    "SELECT * FROM readings ORDER BY time DESC, device LIMIT 5",
    "SELECT site, sum(value) FROM readings JOIN devices USING (device) GROUP BY 1 ORDER BY 1",
    "SELECT sum(step) FROM (SELECT value - lag(value) OVER (PARTITION BY device ORDER BY time) step FROM readings) s",
    "SELECT time_bucket_gapfill('12 hours', time) AS bucket, device, locf(max(value)) FROM readings \
     WHERE time >= '2026-01-04Z' AND time < '2026-01-07Z' GROUP BY 1, 2 ORDER BY 1, 2",
    "SELECT device, sum(time - '2026-01-01Z'), avg(time - '2026-01-01Z') FROM readings GROUP BY 1 ORDER BY 1",
    "SELECT site FROM devices WHERE device = 'd2'",
];

fn restart(node: &mut ServerNode, is_next: bool) {
    assert_eq!(node.stop(), Some(0));
    let mut command = node.command();
    command.envs(is_next.then_some((NEXT_RELEASE_VARIABLE, "1")));
    node.run_command(command);
    node.wait_ready();
}

/// The exit code of `meridian cluster`, and all that it printed.
fn ask(cluster: &ServerCluster, words: &[&str]) -> (Option<i32>, String) {
    let output = meridian(&[&["cluster"], words, &["--cluster", &cluster.access[0].cluster_address()]].concat());
    (output.code, output.stdout + &output.stderr)
}

async fn answers(sql: &SqlClient) -> Vec<Vec<String>> {
    let mut answers = Vec::new();
    for query in QUERIES {
        answers.push(sql.rows(query).await);
    }
    answers
}

#[tokio::test]
async fn two_releases_give_the_same_answers_and_can_go_back() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE devices (device text PRIMARY KEY, site int)").await;
    sql.run("INSERT INTO devices SELECT 'd' || n, n % 3 FROM generate_series(1, 8) n").await;
    sql.run("CREATE TABLE readings (time timestamptz NOT NULL, device text REFERENCES devices, value numeric)").await;
    sql.run("SELECT create_hypertable('readings', 'time', 'device', 4, chunk_time_interval => INTERVAL '2 days')")
        .await;
    sql.run(
        "INSERT INTO readings SELECT timestamptz '2026-01-01Z' + n * INTERVAL '1 hour', device, n * 0.5 + site \
         FROM generate_series(0, 99) n, devices",
    )
    .await;
    sql.run("ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('readings') chunk LIMIT 4").await;
    let expected = answers(&sql).await;
    // An old gateway beside a new data node, a new one beside an old one, and back.
    for (is_access, is_next) in [(false, true), (true, true), (false, false), (true, false)] {
        restart(if is_access { &mut cluster.access[0] } else { &mut cluster.data[0] }, is_next);
        let sql = cluster.connect().await;
        assert_eq!(answers(&sql).await, expected);
        sql.run("UPDATE readings SET value = value + 1").await;
        assert_ne!(sql.rows(QUERIES[0]).await, expected[0]);
        sql.run("UPDATE readings SET value = value - 1").await;
        sql.run("INSERT INTO readings VALUES ('2026-01-02Z', 'd1', -9); DELETE FROM readings WHERE value = -9").await;
        assert_eq!(sql.fail("INSERT INTO devices VALUES ('d1', 0)").await.0, "23505");
        assert_eq!(answers(&sql).await, expected);
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn finalize_needs_all_nodes_and_blocks_downgrade() {
    let mut cluster = ServerCluster::start(2, 2);
    cluster.wait_voters(2);
    let (current, next) = (ClusterVersion::CURRENT, ClusterVersion::NEXT);
    let meta =
        MetaClient::new(ChannelPool::default(), cluster.access.iter().map(ServerNode::cluster_address).collect());
    let rehearse = async || meta.propose(MetaCommand::Rehearsal, Instant::now() + PATIENCE).await;
    assert!(ask(&cluster, &["upgrade", "--finalize"]).1.starts_with(&format!("cluster version {current}\n")));
    restart(&mut cluster.access[0], true);
    restart(&mut cluster.data[0], true);
    assert!(
        ask(&cluster, &["status"])
            .1
            .contains(&format!("version  {current}; 2 of 4 nodes run a release of the next version"))
    );
    let (code, said) = ask(&cluster, &["upgrade", "--finalize"]);
    assert!(code == Some(1) && said.contains("access node an2 runs") && said.contains("data node dn2 runs"), "{said}");
    // The old member would stop at this entry.
    assert_eq!(rehearse().await.unwrap_err().sqlstate(), "55000");
    cluster.access[1].connect().await.run("CREATE TABLE survived (id int)").await;

    restart(&mut cluster.access[1], true);
    restart(&mut cluster.data[1], true);
    assert_eq!(cluster.data[1].stop(), Some(0));
    assert!(ask(&cluster, &["upgrade", "--finalize"]).1.contains("data node dn2 is down"));
    let mut command = cluster.data[1].command();
    command.env(NEXT_RELEASE_VARIABLE, "1");
    cluster.data[1].run_command(command);
    cluster.wait_ready();
    assert_eq!(ask(&cluster, &["upgrade", "--finalize"]), (Some(0), format!("the cluster has version {next} now\n")));
    rehearse().await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    for role in ["access", "data"] {
        let join = vec![cluster.access[0].cluster_address()];
        let spec =
            NodeSpec { role, name: "late".into(), directory: directory.path().join(role), join, flags: Vec::new() };
        let said = ServerNode::new(spec).run_to_failure().stderr;
        assert!(
            said.contains(&format!("the cluster has version {next}")) && said.contains("start a newer release"),
            "{said}"
        );
    }
    for node in [&mut cluster.data[0], &mut cluster.access[1]] {
        let file = node.directory().join("cluster-version");
        until("the directory has the version", || {
            std::fs::read_to_string(&file).is_ok_and(|text| text == format!("{next}\n"))
        })
        .await;
        assert_eq!(node.stop(), Some(0));
        let before = snapshot(node.directory());
        assert!(node.run_to_failure().stderr.contains("could not open data directory"));
        assert_eq!(crate::common::changes(&before, &snapshot(node.directory())), Vec::<std::path::PathBuf>::new());
    }
}
