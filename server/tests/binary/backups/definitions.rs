//! Aggregates, types, sequences and the backup policy keep their meaning.

use super::{BackupDirectory, moment};
use crate::common::{ServerCluster, ServerNode, SqlClient};

const REFRESH: &str = "CALL refresh_continuous_aggregate('#_days', NULL, NULL)";
const DAYS: &str = "SELECT time_bucket('1 day', time, 'Asia/Tokyo') AS day, sum(v) FROM # GROUP BY 1";

/// A table, whether its aggregate is materialized only, and the statements before and after the restored time.
const HISTORIES: [(&str, bool, &[&str], &[&str]); 5] = [
    ("dropped", false, &["SELECT drop_chunks('#', older_than => timestamptz '2024-01-04Z')"], &["DELETE FROM #"]),
    ("truncated", true, &["TRUNCATE #_days"], &[REFRESH]),
    ("extended", false, &["UPDATE # SET v = 1", "INSERT INTO # VALUES ('2024-01-09Z', 5)"], &[REFRESH]),
    ("emptied", false, &["UPDATE # SET v = 2"], &["DELETE FROM #", REFRESH]),
    ("reverted", true, &["UPDATE # SET v = -v"], &["UPDATE # SET v = -v", REFRESH]),
];

async fn run_for(sql: &SqlClient, table: &str, statements: &[&str]) {
    for statement in statements {
        sql.run(&statement.replace('#', table)).await;
    }
}

async fn shown(sql: &SqlClient, table: &str) -> Vec<String> {
    sql.rows(&format!("SELECT * FROM {table}_days ORDER BY 1")).await
}

async fn check_aggregates(has_earlier_backup: bool) {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    node.connect().await.run("CREATE DATABASE shop").await;
    let sql = SqlClient::connect_to(node.sql_port(), "shop").await;
    for (table, is_only, ..) in HISTORIES {
        let options = format!("timescaledb.continuous, timescaledb.materialized_only = {is_only}");
        let statements = [
            "CREATE TABLE # (time timestamptz NOT NULL, v int)",
            "SELECT create_hypertable('#', 'time', chunk_time_interval => INTERVAL '1 day')",
            "INSERT INTO # SELECT timestamptz '2024-01-01Z' + n * INTERVAL '1 hour', n FROM generate_series(0, 95) n",
            &format!("CREATE MATERIALIZED VIEW #_days WITH ({options}) AS {DAYS}"),
        ];
        run_for(&sql, table, &statements).await;
    }
    if has_earlier_backup {
        sql.run("CALL backup_cluster()").await;
    }
    let mut expected = Vec::new();
    for (table, _, before, _) in HISTORIES {
        run_for(&sql, table, before).await;
        expected.push((table, shown(&sql, table).await));
    }
    let time = moment(&sql).await;
    for (table, _, _, after) in HISTORIES {
        run_for(&sql, table, after).await;
    }
    sql.run("CALL backup_cluster()").await;

    let cluster = ServerCluster::start_with(1, 2, &directory.flags());
    cluster.connect().await.run(&format!("CALL restore_cluster(as_of => '{time}')")).await;
    let sql = SqlClient::connect_to(cluster.access[0].sql_port(), "shop").await;
    for (table, rows) in expected {
        assert_eq!(shown(&sql, table).await, rows, "{table}");
        run_for(&sql, table, &[REFRESH]).await;
        let computed = sql.rows(&format!("{} ORDER BY 1", DAYS.replace('#', table))).await;
        assert_eq!(shown(&sql, table).await, computed, "{table}");
    }
}

#[tokio::test]
async fn aggregates_are_restored_to_a_time_before_the_first_backup() {
    check_aggregates(false).await;
}

#[tokio::test]
async fn aggregates_are_restored_to_a_time_between_two_backups() {
    check_aggregates(true).await;
}

#[tokio::test]
async fn fields_are_not_restored_under_other_names() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    sql.run("CREATE TYPE side AS ENUM ('n', 's'); CREATE DOMAIN depth AS int CHECK (VALUE > 0)").await;
    sql.run("CREATE TYPE place AS (lat int, lon int, side side, depth depth)").await;
    sql.run("CREATE TABLE track (p place); INSERT INTO track VALUES ('(59,10,n,1)')").await;
    sql.run("CALL backup_cluster()").await;
    sql.run("DROP TABLE track; DROP TYPE place; CREATE TYPE place AS (lon int, lat int, side side, depth depth)").await;
    let error = sql.client.batch_execute("CALL restore_table('track')").await.unwrap_err();
    let error = error.as_db_error().unwrap();
    assert_eq!(error.code().code(), "42704");
    sql.run("DROP TYPE place; DROP TYPE side; DROP DOMAIN depth").await;
    sql.run(error.hint().unwrap().split_once(": ").unwrap().1).await;
    sql.run("ALTER TYPE place ADD ATTRIBUTE height int").await;
    sql.run("CALL restore_table('track')").await;
    assert_eq!(sql.one("SELECT (p).lat, (p).lon, (p).height FROM track").await, "59|10|-");
}

#[tokio::test]
async fn every_expression_of_a_restored_table_uses_the_restored_sequence() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    sql.run(
        "CREATE SEQUENCE no; CREATE SEQUENCE shared START 700; CREATE SEQUENCE unused;
         CREATE TABLE bills (id text DEFAULT 'no' || nextval('no'),
                             next int DEFAULT nextval('public.no'::regclass) + 10,
                             other int DEFAULT nextval('shared'));
         ALTER SEQUENCE no OWNED BY bills.id; ALTER SEQUENCE unused OWNED BY bills.other",
    )
    .await;
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL restore_table('bills', new_name => 'restored')").await;
    sql.run("DROP TABLE bills; ALTER TABLE restored RENAME TO bills").await;
    assert_eq!(sql.one("INSERT INTO bills DEFAULT VALUES RETURNING *").await, "no1|12|700");
}

#[tokio::test]
async fn the_backup_policy_outlives_its_owner() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    sql.run("CREATE DATABASE shop").await;
    sql.run("CREATE ROLE clerk").await;
    let shop = SqlClient::connect_to(node.sql_port(), "shop").await;
    for (session, statement) in
        [(&sql, "DROP OWNED BY admin"), (&shop, "DROP OWNED BY admin"), (&sql, "REASSIGN OWNED BY admin TO clerk")]
    {
        sql.run("CREATE ROLE admin SUPERUSER").await;
        run_for(&shop, "admin", &["SET ROLE #", "SELECT add_backup_policy(INTERVAL '1 day')", "RESET ROLE"]).await;
        session.run(statement).await;
        sql.run("DROP ROLE admin").await;
        let owners = sql.rows("SELECT owner FROM timescaledb_information.jobs WHERE proc_name = 'policy_backup'").await;
        assert_eq!(owners, ["meridian"], "{statement}");
        sql.run("SELECT remove_backup_policy()").await;
    }
}
