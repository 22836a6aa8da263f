//! Sequences on several access nodes, each of which reserves values ahead.

use futures::future::join_all;

use crate::common::{ServerCluster, ServerNode};

#[tokio::test(flavor = "multi_thread")]
async fn setval_holds_on_all_access_nodes() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let (first, second) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    first.run("CREATE SEQUENCE q; CREATE SEQUENCE other").await;
    assert_eq!(second.one("SELECT nextval('q')").await, "1");
    assert_eq!(first.one("SELECT nextval('other')").await, "1");
    // The catalog stands at 32 already, so its position alone would not tell of the call.
    for value in [32, 32, 5, 1000] {
        first.run(&format!("SELECT setval('q', {value})")).await;
        assert_eq!(second.one("SELECT nextval('q')").await, (value + 1).to_string());
        assert_eq!(second.one("SELECT nextval('q')").await, (value + 2).to_string());
    }
    assert_eq!(first.one("SELECT nextval('other')").await, "2");
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_grow_with_use_and_concurrent_sessions_skip_no_value() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id bigserial); CREATE TABLE small (id smallserial)").await;

    let insert = async |table: &str| {
        let session = node.connect().await;
        let rows = ["(DEFAULT)"; 20].join(", ");
        for _ in 0..50 {
            session.run(&format!("INSERT INTO {table} VALUES {rows}")).await;
        }
    };
    join_all(["t", "t", "t", "t", "small"].map(insert)).await;

    assert_eq!(sql.rows("SELECT count(DISTINCT id), max(id) FROM t").await, ["4000|4000"]);
    assert_eq!(sql.one("SELECT last_value BETWEEN 4033 AND 4500 FROM t_id_seq").await, "t");
    assert_eq!(sql.one("SELECT last_value <= 1032 FROM small_id_seq").await, "t");
}

/// PostgreSQL rejects a limit below the last value. Here that value is not known, since gateways reserve values.
#[tokio::test]
async fn a_limit_that_is_narrowed_and_widened_again_repeats_no_value() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (name, sign, limit) in [("rising", 1, "MAXVALUE"), ("falling", -1, "MINVALUE")] {
        sql.run(&format!("CREATE SEQUENCE {name} INCREMENT {sign}")).await;
        sql.run(&format!("SELECT nextval('{name}') FROM generate_series(1, 100)")).await;
        for distance in [50, 20, 70, 1_000_000] {
            sql.run(&format!("ALTER SEQUENCE {name} {limit} {}", sign * distance)).await;
        }
        assert_eq!(sql.one(&format!("SELECT abs(nextval('{name}')) > 100")).await, "t", "{name}");
    }
}
