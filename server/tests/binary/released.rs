//! Data directories that released versions wrote (`tests/released/`) open whole.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use meridian_proto::release::ClusterVersion;
use tempfile::TempDir;

use crate::backups::archive::{switch, wait_for_replay};
use crate::buckets::write;
use crate::common::{NodeSpec, ServerNode, SqlClient, meridian, run};

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

fn unpack(archive: &Path) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    tar::Archive::new(zstd::Decoder::new(File::open(archive).unwrap()).unwrap()).unpack(directory.path()).unwrap();
    directory
}

/// A node that runs on a copy of the archive's directory `data`, with its tier and its backups if it has any.
fn open(archive: &Path) -> (TempDir, ServerNode) {
    let directory = unpack(archive);
    let (name, data) = (String::new(), directory.path().join("data"));
    let mut flags = vec!["--shards".to_owned(), "2".to_owned()];
    for (key, store) in [("tier.url", directory.path().join("tier")), ("backup.url", directory.path().join("backups"))]
    {
        flags.extend(store.exists().then(|| format!("--set={key}=file://{}", store.display())));
    }
    let mut node = ServerNode::new(NodeSpec { role: "all", name, directory: data, join: Vec::new(), flags });
    node.run();
    node.wait_ready();
    (directory, node)
}

fn read(node: &ServerNode, script: &Path) -> String {
    let mut psql = Command::new("psql");
    psql.args(["-Xq", "-h", "127.0.0.1", "-U", "meridian", "-p", &node.sql_port().to_string(), "-f"]).arg(script);
    psql.env("HTTP", format!("http://{}", node.grpc_address()));
    let output = run(psql);
    output.stdout + &output.stderr
}

fn finalize(node: &ServerNode) {
    let output = meridian(&["cluster", "upgrade", "--finalize", "--cluster", &node.cluster_address()]);
    assert_eq!(output.stdout, format!("the cluster has version {} now\n", ClusterVersion::CURRENT), "{output:?}");
}

/// `read.sql` may write too, so each comparison has a copy of its own. `rewrite.sql` replaces rows by equal ones.
fn check(release: &str) {
    let release = releases().join(release);
    let expected = std::fs::read_to_string(release.join("expected.txt")).unwrap();
    let (_directory, node) = open(&release.join("data.tar.zst"));
    assert_eq!(read(&node, &release.join("read.sql")), expected);

    let (_directory, mut node) = open(&release.join("data.tar.zst"));
    finalize(&node);
    assert_eq!(read(&node, &release.join("rewrite.sql")), "");
    node.restart();
    assert_eq!(read(&node, &release.join("read.sql")), expected);
}

#[test]
#[ignore = "second suite: needs psql"]
fn release_1e91638_answers_as_it_did_also_after_a_write_and_a_crash() {
    check("1e91638");
}

#[test]
#[ignore = "second suite: needs psql"]
fn release_56241bd_answers_as_it_did_also_after_a_write_and_a_crash() {
    check("56241bd");
}

#[test]
#[ignore = "second suite: needs psql and curl"]
fn release_3af33f2a_answers_as_it_did_also_after_a_write_and_a_crash() {
    check("3af33f2a");
}

#[test]
#[ignore = "second suite: needs psql and curl"]
fn release_cf528f7c_answers_as_it_did_also_after_a_write_and_a_crash() {
    check("cf528f7c");
}

#[tokio::test]
async fn the_archive_of_cf528f7c_is_restored_and_followed_across_the_upgrade() {
    let (directory, source) = open(&releases().join("cf528f7c/data.tar.zst"));
    let url = format!("--set=restore.url=file://{}", directory.path().join("backups").display());
    let standby = ServerNode::start_with(&[&url]);
    standby.connect().await.run("CALL restore_cluster(standby => true)").await;
    let sql = SqlClient::connect_to(source.sql_port(), "fleet").await;
    let follower = SqlClient::connect_to(standby.sql_port(), "fleet").await;
    for is_finalized in [false, true] {
        if is_finalized {
            finalize(&source);
        }
        sql.run("CALL restore_table('dropped', 'copy')").await;
        assert_eq!(sql.one("SELECT count(*) FROM copy").await, "100");
        sql.run("DROP TABLE copy; INSERT INTO notes (note) VALUES ('later')").await;
        wait_for_replay(&follower, &switch(&sql).await).await;
        let notes = "SELECT * FROM notes ORDER BY id";
        assert_eq!(follower.rows(notes).await, sql.rows(notes).await);
    }
    assert_eq!(meridian(&["backup", "verify", "--full", &url]).code, Some(0));
}

#[tokio::test]
async fn a_grant_on_a_column_is_restored_only_once_the_upgrade_is_finalized() {
    let (directory, node) = open(&releases().join("cf528f7c/data.tar.zst"));
    let url = format!("--set=backup.url=file://{}", directory.path().join("backups").display());
    let later = ServerNode::start_with(&[&url]);
    let source = later.connect().await;
    for statement in [
        "CREATE ROLE portal",
        "CREATE TABLE staff (name text, salary int)",
        "GRANT SELECT (name) ON staff TO portal",
        "CALL backup_cluster()",
    ] {
        source.run(statement).await;
    }
    let id = source.one("SELECT cluster FROM meridian_information.backups WHERE is_own").await;

    // Release 0.3.0 may still come back, and would let the role read all columns.
    let (sql, restore) = (node.connect().await, format!("CALL restore_table('staff', cluster => '{id}')"));
    assert_eq!(sql.fail(&restore).await.0, "55000");
    finalize(&node);
    sql.run(&restore).await;
    assert_eq!(sql.one("SELECT has_column_privilege('portal', 'staff', 'name', 'SELECT')").await, "t");
}

#[tokio::test]
async fn transition_tables_and_tables_without_columns_wait_for_the_finalized_upgrade() {
    let (directory, node) = open(&releases().join("cf528f7c/data.tar.zst"));
    let url = format!("--set=backup.url=file://{}", directory.path().join("backups").display());
    let later = ServerNode::start_with(&[&url]);
    let (sql, source) = (node.connect().await, later.connect().await);
    let function = "CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql
                    AS $$ BEGIN RAISE 'added %', (SELECT sum(n) FROM added); END $$";
    for client in [&sql, &source] {
        client.run("CREATE TABLE watched (n int)").await;
        client.run(function).await;
    }

    let trigger = "CREATE TRIGGER tell AFTER INSERT ON watched REFERENCING NEW TABLE AS added EXECUTE FUNCTION tell()";
    for statement in [trigger, "CREATE TABLE bare ()", "ALTER TABLE watched DROP n", "CREATE EXTENSION tablefunc"] {
        assert_eq!(sql.fail(statement).await.0, "55000", "{statement}");
    }

    source.run(trigger).await;
    source.run("CALL backup_cluster()").await;
    let id = source.one("SELECT cluster FROM meridian_information.backups WHERE is_own").await;
    let restore_all = format!("CALL restore_database('meridian', 'restored', cluster => '{id}')");
    assert_eq!(sql.fail(&restore_all).await.0, "55000");

    source.run("CREATE TABLE bare AS SELECT").await;
    source.run("CALL backup_cluster()").await;
    assert_eq!(sql.fail(&format!("CALL restore_table('bare', cluster => '{id}')")).await.0, "55000");

    finalize(&node);
    sql.run(&restore_all).await;
    let restored = SqlClient::connect_to(node.sql_port(), "restored").await;
    assert_eq!(restored.one("SELECT count(*) FROM bare").await, "1");
    assert_eq!(restored.fail("INSERT INTO watched VALUES (1), (2)").await.1, "added 3");
}

#[tokio::test]
async fn only_plain_arrays_are_stored_before_the_finalized_upgrade() {
    let (_directory, node) = open(&releases().join("cf528f7c/data.tar.zst"));
    let sql = node.connect().await;
    sql.run("CREATE TABLE grids (cells int[][])").await;
    sql.run("INSERT INTO grids VALUES ('{1,2}')").await;
    assert_eq!(sql.one("SELECT array_agg(cells) FROM grids").await, "{{1,2}}");

    let statements = [
        "INSERT INTO grids VALUES ('{{1},{2}}')",
        "UPDATE grids SET cells[0] = 0 WHERE cells[1] = 1",
        "ALTER TABLE grids ADD start int[] DEFAULT '{{0}}'",
    ];
    // The third run finds a cached plan.
    for statement in statements.repeat(3) {
        assert_eq!(sql.fail(statement).await.0, "55000", "{statement}");
    }

    finalize(&node);
    for statement in statements {
        sql.run(statement).await;
    }
    assert_eq!(sql.rows("SELECT * FROM grids ORDER BY 1").await, ["[0:2]={0,1,2}|{{0}}", "{{1},{2}}|{{0}}"]);
}

#[tokio::test]
async fn bit_strings_and_citext_wait_for_the_finalized_upgrade() {
    let (_directory, node) = open(&releases().join("cf528f7c/data.tar.zst"));
    let sql = node.connect().await;
    sql.run("CREATE TABLE switches (n int)").await;
    sql.run("INSERT INTO switches VALUES (5)").await;
    assert_eq!(sql.one("SELECT n::bit(4) | B'1000' FROM switches").await, "1101");

    let statements = [
        "CREATE TABLE masks (mask bit varying[])",
        "ALTER TABLE switches ADD flags bit(3) DEFAULT '101'",
        "CREATE VIEW switch_bits AS SELECT n::bit(4) FROM switches",
        "CREATE DOMAIN nibble AS bit(4)",
        "CREATE FUNCTION flip(bit) RETURNS bit LANGUAGE sql AS 'SELECT ~ $1'",
        "CREATE TABLE logins (name public.citext)",
        "CREATE EXTENSION citext",
    ];
    for statement in statements {
        assert_eq!(sql.fail(statement).await.0, "55000", "{statement}");
    }

    finalize(&node);
    for statement in statements {
        sql.run(statement).await;
    }
    assert_eq!(sql.one("SELECT flip(flags) FROM switches").await, "010");
}

#[tokio::test]
async fn the_tier_the_backup_and_the_points_of_3af33f2a_serve_in_both_cluster_versions() {
    let (_directory, mut node) = open(&releases().join("3af33f2a/data.tar.zst"));
    for version in [1, 2] {
        let sql = SqlClient::connect_to(node.sql_port(), "grid").await;
        sql.run("CALL restore_table('power', new_name => 'restored', backup => 'released')").await;
        assert_eq!(sql.one("SELECT count(*), sum(watts) FROM restored").await, "3510|77400");
        let kept = sql.rows("SELECT * FROM restored WHERE meter < 6 ORDER BY time").await;
        assert_eq!(sql.rows("SELECT * FROM power ORDER BY time").await, kept);
        sql.run("ALTER TABLE restored ADD phases int NOT NULL DEFAULT 3").await;
        assert_eq!(sql.one("SELECT sum(phases) FROM restored").await, "10530");
        sql.run("DROP TABLE restored; UPDATE power SET state = state WHERE meter = 2").await;
        write(&node, "db=grid", &format!("weather,city=Oslo degrees={version} 1700000000")).await;
        write(&node, "db=grid&rp=yearly", "weather,city=Oslo degrees=9 1700000000").await;
        assert_eq!(sql.one("SELECT degrees, wind FROM weather").await, format!("{version}|2"));
        assert_eq!(sql.one("SELECT degrees, wind FROM \"grid/yearly\".weather").await, "9|-");
        if version == 1 {
            finalize(&node);
            node.restart();
        }
    }
    node.assert_no_panic();
}

#[test]
#[ignore = "second suite: needs psql"]
fn an_empty_segmentby_gives_a_notice_until_the_upgrade_is_finalized() {
    let (directory, node) = open(&releases().join("3af33f2a/routines.tar.zst"));
    let script = directory.path().join("segmentby.sql");
    let create = "CREATE TABLE by_time (time timestamptz NOT NULL) WITH (tsdb.hypertable, tsdb.segmentby = '')";
    std::fs::write(&script, format!("{create}; DROP TABLE by_time;")).unwrap();
    assert!(read(&node, &script).contains("an empty segmentby is not stored"));
    finalize(&node);
    assert!(!read(&node, &script).contains("segmentby is not stored"));
}

/// `routines.sql` beside the archive has the definitions.
#[tokio::test]
async fn routines_and_triggers_keep_their_grammar_until_they_are_replaced() {
    let (_directory, node) = open(&releases().join("3af33f2a/routines.tar.zst"));
    let sql = node.connect().await;
    let join = "SELECT id FROM t ANTI JOIN (SELECT 1 AS id) u USING (id)";
    // The routines must not share cached plans with a client's equal texts.
    for _ in 0..4 {
        assert_eq!(sql.one("TABLE answers").await, "t|2|20|2|4");
        assert_eq!(sql.one(join).await, "1");
        assert_eq!(sql.fail("SELECT max(coalesce(v, 0) FILTER (WHERE false)) FROM t").await.0, "42601");
    }
    sql.run("UPDATE t SET v = v; CALL run('INSERT OR IGNORE INTO t VALUES (3, 3)')").await;
    for too_wide in [
        "DELETE FROM t LIMIT 1",
        "DELETE FROM t PARTITION (p)",
        "DELETE FROM t TABLESAMPLE BERNOULLI (0)",
        "TRUNCATE t PARTITION (id = 1)",
    ] {
        assert_eq!(sql.fail(&format!("CALL run('{too_wide}')")).await.0, "42601");
    }
    assert_eq!(sql.rows("SELECT v FROM t ORDER BY id").await, ["10", "21", "3"]);
    for newer in ["ALTER TABLE t ENABLE ROW LEVEL SECURITY", "CREATE POLICY p ON t", "CREATE ROLE r BYPASSRLS"] {
        assert_eq!(sql.fail(newer).await.0, "55000", "{newer}");
    }
    finalize(&node);
    sql.run("CALL run('CREATE DEFINER = meridian SQL SECURITY INVOKER SECURE VIEW w WITH (a = 1) AS TABLE t')").await;
    assert_eq!(
        sql.one("SELECT reloptions FROM pg_class WHERE relname = 'w'").await,
        "{security_invoker=true,security_barrier=true}"
    );
    sql.run("ALTER FUNCTION escaped STABLE").await;
    sql.run(&format!("CREATE OR REPLACE FUNCTION unmatched() RETURNS int LANGUAGE sql AS '{join}'")).await;
    assert_eq!(sql.one("TABLE answers").await, "t|1|21|2|4");
}

/// `joins.sql` beside the archive has the definitions.
#[tokio::test]
async fn stored_joins_without_a_condition_keep_their_meaning() {
    let (_directory, node) = open(&releases().join("cf528f7c/joins.tar.zst"));
    let sql = node.connect().await;
    let insert = "INSERT INTO log VALUES (6) RETURNING (SELECT count(*) FROM a JOIN b)";
    // The routines must not share cached plans with a client's equal texts.
    for _ in 0..4 {
        assert_eq!(sql.one("SELECT in_sql(), in_return(), in_plpgsql(2), count(*) FROM pairs").await, "6|6|3|6");
        sql.run(&format!("CALL run('{insert}'); CALL run('DO $$ BEGIN PERFORM FROM a JOIN b; END $$')")).await;
        sql.run("INSERT INTO m VALUES ('2024-01-01Z', 1)").await;
        for text in ["SELECT count(*) FROM a JOIN b", "INSERT INTO log SELECT count(*) FROM a JOIN b", insert] {
            assert_eq!(sql.fail(text).await.0, "42601", "{text}");
        }
        assert_eq!(sql.one("SET ROLE guest; TABLE guarded; RESET ROLE").await, "6");
    }
    assert_eq!(sql.one("SELECT count(*), min(pairs), max(pairs) FROM log").await, "8|6|6");

    // These statements store the definitions again.
    finalize(&node);
    sql.run("ALTER FUNCTION in_sql STABLE; ALTER TABLE b RENAME TO renamed; INSERT INTO renamed VALUES (4)").await;
    sql.run("ALTER TABLE renamed RENAME TO b; ALTER TABLE b RENAME n TO number").await;
    sql.run("REFRESH MATERIALIZED VIEW stored_pairs").await;
    sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(sql.one("SELECT in_sql(), count(*), (SELECT total FROM daily) FROM stored_pairs").await, "8|8|20");

    // A dump has each definition in a form that this release accepts.
    for view in ["pairs", "stored_pairs"] {
        let definition = sql.one(&format!("SELECT pg_get_viewdef('{view}')")).await;
        assert_eq!(sql.rows(&definition).await.len(), 8, "{definition}");
    }
    let aggregate = sql.one("SELECT view_definition FROM timescaledb_information.continuous_aggregates").await;
    assert_eq!(sql.rows(&aggregate).await.len(), 1, "{aggregate}");
    let policy = sql.one("SELECT qual FROM pg_policies").await;
    sql.run(&format!("ALTER POLICY counted ON guarded USING ({policy})")).await;

    let replace = "CREATE OR REPLACE FUNCTION in_sql() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM a JOIN b'";
    assert_eq!(sql.fail(replace).await.0, "42601");
}

/// `orphans.md` beside the archive has the statements and crashes that left its tables unreadable.
#[tokio::test]
async fn tables_that_a_drop_left_unreadable_are_repaired() {
    let directory = unpack(&releases().join("1e91638/orphans.tar.zst"));
    let start = |role, name: &str, join: &[String]| {
        let flags = ["--shards", "1", "--set", "data.wal_file=4MiB"].map(str::to_owned).to_vec();
        let (name, directory) = (name.to_owned(), directory.path().join(name));
        let mut node = ServerNode::new(NodeSpec { role, name, directory, join: join.to_vec(), flags });
        node.run();
        node
    };
    let mut access = start("access", "an1", &[]);
    let join = [access.cluster_address()];
    // The participant restarts before it can ask the node that decided.
    let mut participant = start("data", "dn2", &join);
    participant.wait_ready();
    assert_eq!(participant.stop(), Some(0));
    participant.run();
    let mut holder = start("data", "dn1", &join);
    [&mut access, &mut participant, &mut holder].into_iter().for_each(ServerNode::wait_ready);

    let sql = access.connect().await;
    sql.wait_for("SELECT v FROM committed ORDER BY v", &["1", "2"]).await;
    sql.wait_for("SELECT v FROM abandoned", &["1"]).await;
    assert_eq!(sql.rows("SELECT v FROM undecided_abandoned ORDER BY v").await, ["2", "3"]);
    let log = participant.log();
    assert!(log.lines().any(|line| line.contains("undecided_abandoned") && line.contains("rows=2")), "{log}");
}

/// `hidden.sql` beside the archive has the statements.
#[tokio::test]
async fn rows_hidden_by_an_old_purge_are_restored() {
    let (_directory, mut node) = open(&releases().join("56241bd/hidden.tar.zst"));
    assert_eq!(node.log().matches("restored rows that an older release had hidden").count(), 2);
    for _ in 0..2 {
        let sql = node.connect().await;
        assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, ["1|11", "2|20", "3|30"]);
        assert_eq!(sql.one("SELECT count(*), max(device) FROM h").await, "900|8");
        // A dropped column has the deleted rows purged at once.
        sql.run("ALTER TABLE h ADD x int; ALTER TABLE t ADD x int").await;
        sql.run("ALTER TABLE h DROP x; ALTER TABLE t DROP x").await;
        node.restart();
    }
}
