//! Requests of line protocol whose points belong to several tables, and are written together.

use futures::future::join_all;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::buckets::{post, write};
use crate::common::{ServerCluster, ServerNode, SqlClient, until};

const AS_APP: &str = "u=app&p=";
const COPIES: &str = "SELECT sum(calls), sum(rows) FROM pg_stat_statements WHERE query LIKE 'COPY %'";

/// Tables of each kind that a request can write together. `made` is left to the first point.
const TABLES: &str = "
    CREATE TABLE keyed (time timestamptz, h text, x int CHECK (x <> 3), y int DEFAULT 1, z int, CHECK (z <> y + 2),
                        PRIMARY KEY (h, time));
    SELECT create_hypertable('keyed', 'time', 'h', 4);
    CREATE TABLE keyless (time timestamptz, h text, x int CHECK (x <> 3), y int, z int);
    CREATE TABLE two_keys (time timestamptz, h text, x int, y int, z int, UNIQUE (h, time), UNIQUE (x, time));
    CREATE TABLE stamped (time timestamptz, h text, x int, y int, z int, at timestamptz DEFAULT now(),
                          UNIQUE NULLS NOT DISTINCT (h, time))";
const NAMES: [&str; 5] = ["keyed", "keyless", "made", "stamped", "two_keys"];

/// The status and the body.
async fn answer(node: &ServerNode, query: &str, lines: &str) -> String {
    let whole = post(node, query, lines).await;
    format!("{} {}", &whole[..3], whole.split_once("\r\n\r\n").unwrap().1)
}

fn draw_lines(random: &mut ChaCha8Rng, request: usize) -> String {
    let mut draw = |count: usize| random.next_u32() as usize % count;
    let mut lines = Vec::new();
    for _ in 0..=draw(12) {
        let table = NAMES[draw(NAMES.len())];
        let tag = ["", ",h=a", ",h=b", ",h=c"][draw(4)];
        let names: &[&str] = [&["x"][..], &["y"], &["x", "z"], &["y", "z"]][draw(4)];
        let fields: Vec<_> = names.iter().map(|name| format!("{name}={}i", draw(4))).collect();

        // Every other request has times of its own, so that all its points may be new.
        let time = draw(4) + if request.is_multiple_of(2) { 0 } else { 10 * request };
        lines.push(format!("{table}{tag} {} {time}", fields.join(",")));
    }
    lines.join("\n")
}

async fn check_random_requests(nodes: &[ServerNode], sql: &SqlClient) {
    sql.run("CREATE ROLE app LOGIN SUPERUSER; ALTER ROLE app SET meridian.enable_write_fast_paths = off").await;
    for schema in ["together", "apart"] {
        sql.run(&format!("CREATE SCHEMA {schema}; SET search_path = {schema}; {TABLES}")).await;
    }

    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut lines = String::new();
    for request in 0..60 {
        if request % 5 != 4 {
            lines = draw_lines(&mut random, request);
        }
        let node = &nodes[request % nodes.len()];
        let partial = format!("accept_partial={}", request % 7 != 6);
        let together = answer(node, &format!("schema=together&{partial}"), &lines).await;
        let apart = answer(node, &format!("schema=apart&{partial}&{AS_APP}"), &lines).await;
        assert_eq!(together, apart, "{lines}");
    }

    for name in NAMES {
        let rows = |schema| format!("SELECT time, h, x, y, z FROM {schema}.{name} ORDER BY 1, 2, 3, 4, 5");
        let together = sql.rows(&rows("together")).await;
        assert!(together.len() > 10, "{name}: {together:?}");
        assert_eq!(together, sql.rows(&rows("apart")).await, "{name}");
    }
}

#[tokio::test]
async fn random_requests_leave_the_rows_of_one_load_for_each_group() {
    let node = ServerNode::start();
    check_random_requests(std::slice::from_ref(&node), &node.connect().await).await;
}

#[tokio::test]
async fn random_requests_leave_the_same_rows_on_a_cluster() {
    let mut cluster = ServerCluster::start(2, 2);
    check_random_requests(&cluster.access, &cluster.connect().await).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn each_group_is_one_statement_and_fires_its_trigger_once() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    write(&node, "", "a v=1 1\nb v=1 1\nb w=1 2").await;
    sql.wait_for(COPIES, &["3|3"]).await;
    write(&node, "", "a v=1 1\nb v=2 1\nb w=1 3").await;
    sql.wait_for(COPIES, &["6|4"]).await;

    sql.run(
        "CREATE TABLE calls (n serial);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN INSERT INTO calls DEFAULT VALUES; RETURN NULL; END';
         CREATE TRIGGER noting AFTER INSERT ON b EXECUTE FUNCTION note()",
    )
    .await;
    write(&node, "", "a v=1 4\nb v=1 4").await;
    assert_eq!(sql.one("SELECT count(*), max(n) FROM calls").await, "1|1");
}

#[tokio::test]
async fn two_names_of_one_table_leave_one_row_for_a_point() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let long = "m".repeat(80);
    write(&node, "", &format!("{long} v=1,w=1 1")).await;
    let short = sql.one("SELECT tablename FROM pg_tables WHERE tablename LIKE 'mmm%'").await;

    // This name lies between the other two.
    let other = format!("{}a", short.trim_end_matches(|character| character != 'm'));
    for time in 2..=3 {
        write(&node, "", &format!("{long} v=2 {time}\n{other} v=1 {time}\n{short} w=3 {time}")).await;
    }
    assert_eq!(sql.rows(&format!("SELECT v, w FROM {short} ORDER BY time")).await, ["1|1", "2|3", "2|3"]);
}

#[tokio::test]
async fn a_request_follows_what_another_access_node_has_just_changed() {
    let cluster = ServerCluster::start(2, 2);
    let (sql, node) = (cluster.connect().await, &cluster.access[1]);
    write(node, "", "a v=0 0\nb v=0 0").await;
    sql.run("CREATE ROLE app LOGIN; GRANT ALL ON a, b TO app").await;

    let mut time = 0;
    for (change, status, counts) in [
        ("SELECT 1", "204", "4|4"),
        ("REVOKE INSERT ON b FROM app", "403", "4|4"),
        ("GRANT INSERT ON b TO app", "204", "7|7"),
        ("ALTER TABLE b ENABLE ROW LEVEL SECURITY; CREATE POLICY low ON b USING (v < 1)", "403", "7|7"),
        ("ALTER POLICY low ON b USING (v < 2)", "204", "10|10"),
        ("ALTER TABLE b ADD CONSTRAINT early CHECK (time < '1970-01-01 00:00:16Z')", "400", "13|10"),
        ("DROP POLICY low ON b; ALTER TABLE b DISABLE ROW LEVEL SECURITY, DROP v", "403", "13|10"),
        ("ALTER TABLE b ADD v bool", "400", "16|10"),
    ] {
        sql.run(change).await;
        for _ in 0..3 {
            time += 1;
            let answer = answer(node, AS_APP, &format!("a v=1 {time}\nb v=1 {time}")).await;
            assert!(answer.starts_with(status), "{change}: {answer}");
        }
        assert_eq!(sql.one("SELECT (SELECT count(*) FROM a), count(*) FROM b").await, counts, "{change}");
    }

    let is_audited = |line: &str| line.contains("audit: permission denied") && line.contains("COPY");
    until("the denied requests are audited", || node.log().lines().filter(|line| is_audited(line)).count() == 3).await;
}

#[tokio::test]
async fn a_known_point_needs_its_privileges_and_policies_in_each_table() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    write(&node, "", "a v=1 1\nb v=1 1\nc v=9 1").await;
    sql.run(
        "CREATE ROLE app LOGIN; GRANT ALL ON a, c TO app; GRANT INSERT ON b TO app;
         ALTER TABLE c ENABLE ROW LEVEL SECURITY; CREATE POLICY low ON c USING (v < 5)",
    )
    .await;

    for _ in 0..3 {
        let answer = answer(&node, AS_APP, "a v=2 1\nb v=2 1\nb v=2 2\nc v=2 1\nc v=2 2").await;
        assert!(answer.contains("partial write: 2 skipped, the first in line 2"), "{answer}");
    }
    let values = "SELECT 'a', v FROM a UNION ALL SELECT 'b', v FROM b UNION ALL SELECT 'c', v FROM c ORDER BY 1, 2";
    assert_eq!(sql.rows(values).await, ["a|2", "b|1", "b|2", "c|2", "c|9"]);
}

#[tokio::test]
async fn the_holder_of_a_known_row_may_still_change_it() {
    let node = ServerNode::start();
    let (sql, holder) = (node.connect().await, node.connect().await);
    write(&node, "", "a v=1,w=1 1\nb v=1,w=1 1").await;
    holder.run("BEGIN; SELECT FROM b FOR UPDATE").await;

    let change = async {
        let blocked = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
        sql.wait_for(blocked, &["1"]).await;
        holder.run("UPDATE b SET w = 3; COMMIT").await;
    };
    tokio::join!(write(&node, "", "a v=2 1\nb v=2 1"), change);
    assert_eq!(sql.one("SELECT a.v, a.w, b.v, b.w FROM a, b").await, "2|1|2|3");
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_that_create_and_widen_tables_lose_no_point() {
    let mut cluster = ServerCluster::start(2, 2);
    let send = async |sender: usize| {
        for time in 0..3 {
            let lines = ["a", "b"]
                .map(|table| format!("{table},h=own{sender} f{sender}=1i {time}\n{table} f{sender}=1i {time}"));
            write(&cluster.access[sender % 2], "", &lines.join("\n")).await;
        }
    };
    join_all((0..4).map(send)).await;

    let sql = cluster.connect().await;
    for table in ["a", "b"] {
        let counts = format!("SELECT count(*), sum(f0), sum(f1), sum(f2), sum(f3) FROM {table}");
        assert_eq!(sql.one(&counts).await, "15|6|6|6|6", "{table}");
    }
    cluster.assert_no_panic();
}
