//! Backups and restores: a restore gives the state of one moment.

pub(crate) mod archive;
mod archive_judge;
mod clones;
mod definitions;
mod faults;
mod credentials;
mod encryption;
mod outages;
mod partial;
pub(crate) mod promotions;
mod s3;
mod bad_stores;
mod disasters;
mod lost_chunks;
mod store_model;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{ProgramOutput, ServerCluster, ServerNode, SqlClient, meridian};

/// A directory for backups.
struct BackupDirectory {
    directory: tempfile::TempDir,
    setting: String,
}

impl BackupDirectory {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { setting: format!("backup.url=file://{}", directory.path().display()), directory }
    }

    fn flags(&self) -> [&str; 2] {
        ["--set", &self.setting]
    }

    fn files(&self) -> Vec<PathBuf> {
        crate::common::snapshot(self.directory.path()).into_iter().map(|(path, _)| path).collect()
    }

    fn largest_file(&self) -> PathBuf {
        self.files().into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap()
    }

    fn is_sound(&self) -> bool {
        let verified = meridian(&["backup", "verify", "--full", "--set", &self.setting]);
        println!("{verified:?}");
        verified.code == Some(0)
    }
}

/// Runs a command of the binary against a node.
fn call(node: &ServerNode, arguments: &[&str]) -> ProgramOutput {
    let to = format!("--to=postgresql://meridian@127.0.0.1:{}/meridian", node.sql_port());
    meridian(&[arguments, &[to.as_str()]].concat())
}

/// The value of a series; 0 while it is absent.
fn metric(node: &ServerNode, series: &str) -> u64 {
    let (_, page) = node.get("/metrics").unwrap();
    page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0)
}

fn flip_bit(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

const SCHEMA: &[&str] = &[
    "CREATE ROLE reader LOGIN PASSWORD 'secret'",
    "CREATE SCHEMA fleet",
    "CREATE TYPE fleet.mood AS ENUM ('calm', 'wild')",
    "CREATE TABLE fleet.devices (id serial PRIMARY KEY, name text UNIQUE CHECK (name <> ''), mood fleet.mood)",
    "COMMENT ON TABLE fleet.devices IS 'all of them'",
    "CREATE TABLE readings (time timestamptz NOT NULL, device int REFERENCES fleet.devices, value float8)",
    "SELECT create_hypertable('readings', 'time', 'device', 4, chunk_time_interval => interval '1 day')",
    "ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
    "GRANT SELECT ON readings TO reader",
    "CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.name := upper(NEW.name); RETURN NEW; END$$",
    "CREATE TRIGGER shout BEFORE INSERT ON fleet.devices FOR EACH ROW EXECUTE FUNCTION shout()",
    "CREATE VIEW named WITH (security_barrier) AS
     SELECT name, count(*) FROM readings JOIN fleet.devices ON id = device GROUP BY 1",
    "INSERT INTO fleet.devices (name, mood) SELECT 'd' || n, 'calm' FROM generate_series(1, 8) n",
    "INSERT INTO readings SELECT timestamptz '2026-01-01' + n * interval '1 minute', n % 8 + 1, n FROM generate_series(1, 4000) n",
    "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
     SELECT time_bucket('1 day', time) AS day, device, sum(value) FROM readings GROUP BY 1, 2",
    "SELECT compress_chunk(chunk) FROM show_chunks('readings', older_than => timestamptz '2026-01-02') chunk",
    "UPDATE readings SET value = -value WHERE value::int % 7 = 0",
    "DELETE FROM readings WHERE value::int % 11 = 0",
    "ALTER TABLE readings ADD COLUMN note text, ADD COLUMN unit text NOT NULL DEFAULT 'kPa'",
    "SELECT add_retention_policy('readings', interval '100 years')",
];

const STATE: &[&str] = &[
    "SELECT * FROM readings ORDER BY time",
    "SELECT * FROM fleet.devices ORDER BY mood, id",
    "SELECT * FROM named ORDER BY 1",
    "SELECT * FROM daily ORDER BY 1, 2",
    "SELECT rolname, rolpassword FROM pg_authid ORDER BY 1",
    "SELECT obj_description('fleet.devices'::regclass), has_table_privilege('reader', 'readings', 'SELECT')",
    "SELECT range_start, is_compressed FROM timescaledb_information.chunks WHERE hypertable_name = 'readings' ORDER BY 1, 2",
    "SELECT job_id, proc_name FROM timescaledb_information.jobs WHERE job_id >= 1000",
    "SELECT reloptions FROM pg_class WHERE relname = 'named'",
];

async fn fill(sql: &SqlClient) {
    for statement in SCHEMA {
        sql.run(statement).await;
    }
}

async fn state(sql: &SqlClient) -> Vec<Vec<String>> {
    let mut state = Vec::new();
    for query in STATE {
        state.push(sql.rows(query).await);
    }
    state
}

/// The restored schema is not only there, but works.
async fn go_on(sql: &SqlClient) {
    assert_eq!(sql.one("INSERT INTO fleet.devices (name) VALUES ('new') RETURNING id > 8, name").await, "t|NEW");
    assert_eq!(sql.fail("INSERT INTO fleet.devices (name) VALUES ('d1')").await.0, "23505");
    assert_eq!(sql.fail("INSERT INTO readings VALUES (now(), 4711)").await.0, "23503");
    sql.run("UPDATE readings SET value = value + 1 WHERE device = 2 AND time < '2026-01-02'").await;
    sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    let computed =
        sql.rows("SELECT time_bucket('1 day', time), device, sum(value) FROM readings GROUP BY 1, 2 ORDER BY 1, 2");
    assert_eq!(sql.rows("SELECT * FROM daily ORDER BY 1, 2").await, computed.await);
    assert_eq!(sql.rows("SELECT scheduled FROM timescaledb_information.jobs WHERE job_id >= 1000").await, ["f"]);
    sql.run("CREATE TABLE later (id serial, time int NOT NULL); SELECT create_hypertable('later', 'time', chunk_time_interval => 9)").await;
}

/// The time, with pauses around it that make it exact.
async fn moment(sql: &SqlClient) -> String {
    tokio::time::sleep(Duration::from_millis(250)).await;
    let now = sql.one("SELECT now()").await;
    tokio::time::sleep(Duration::from_millis(250)).await;
    now
}

#[tokio::test]
async fn a_backup_of_three_nodes_is_restored_on_one_and_on_five() {
    let directory = BackupDirectory::new();
    let mut source = ServerCluster::start_with(1, 3, &directory.flags());
    let sql = source.connect().await;
    fill(&sql).await;
    sql.run("SELECT set_replication_factor('readings', 2)").await;
    let open = source.connect().await;
    open.run("CREATE TEMP TABLE scratch (id serial); BEGIN; DELETE FROM readings; CREATE TABLE undecided (v int)")
        .await;
    sql.run("CALL backup_cluster('whole')").await;
    open.run("ROLLBACK").await;
    let expected = state(&sql).await;
    source.kill_all();

    let mut one = ServerNode::start_with(&directory.flags());
    one.connect().await.run("CALL restore_cluster('whole')").await;
    one.restart();
    let sql = one.connect().await;
    assert_eq!(state(&sql).await, expected);
    assert!(sql.rows("SELECT 1 FROM pg_class WHERE relname IN ('scratch', 'undecided')").await.is_empty());
    go_on(&sql).await;
    assert_eq!(sql.fail("CALL restore_cluster('whole')").await.0, "55000");
    one.assert_no_panic();

    let mut five = ServerCluster::start_with(1, 5, &["--set", &directory.setting.replace("backup.url", "restore.url")]);
    let sql = five.connect().await;
    sql.run("CALL restore_cluster()").await;
    assert_eq!(state(&sql).await, expected);
    let single = "SELECT count(*) FROM timescaledb_information.chunks WHERE cardinality(data_nodes) < 2 AND hypertable_name = 'readings'";
    sql.wait_for(single, &["0"]).await;
    go_on(&sql).await;
    five.assert_no_panic();
}

#[tokio::test]
async fn backups_share_unchanged_files_and_drop_independently() {
    let directory = BackupDirectory::new();
    let mut node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, v float8); SELECT create_hypertable('t', 'time', chunk_time_interval => 30000)").await;
    sql.run("INSERT INTO t SELECT n, random() FROM generate_series(1, 100000) n").await;
    sql.run("CALL backup_cluster('first')").await;
    assert_eq!(sql.fail("CALL backup_cluster('first')").await.0, "42710");
    node.restart();
    let sql = node.connect().await;
    sql.run("INSERT INTO t SELECT n, random() FROM generate_series(100001, 100100) n").await;
    sql.run("CALL backup_cluster('second')").await;
    sql.run("CALL backup_cluster('third', full => true)").await;
    let shares =
        "SELECT name, bytes_sent * 5 < bytes, bytes_sent = bytes FROM meridian_information.backups ORDER BY number";
    assert_eq!(sql.rows(shares).await, ["first|f|t", "second|t|f", "third|f|t"]);
    sql.run("CALL drop_backup('first')").await;
    sql.run("CALL drop_backup('third')").await;
    assert!(directory.is_sound());
    sql.run("CALL restore_table('t', 'copy', 'second')").await;
    assert_eq!(sql.rows("SELECT * FROM copy ORDER BY 1").await, sql.rows("SELECT * FROM t ORDER BY 1").await);
    sql.run("CALL drop_backup('second')").await;
    let files = directory.files();
    let kinds = files.iter().filter_map(|path| path.parent()?.file_name()?.to_str());
    assert_eq!(kinds.filter(|kind| *kind != "timelines").collect::<Vec<_>>(), ["claims", "rolls"]);
}

#[tokio::test]
async fn table_is_restored_under_its_own_or_a_new_name() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    fill(&sql).await;
    let (readings, devices) = (sql.rows(STATE[0]).await, sql.rows(STATE[1]).await);
    sql.run("CALL backup_cluster()").await;
    assert_eq!(sql.fail("CALL restore_table('readings')").await.0, "42P07");
    assert_eq!(sql.fail("CALL restore_table('nothing')").await.0, "42P01");
    sql.run("CALL restore_table('fleet.devices', 'public.\"Old\"')").await;
    assert_eq!(sql.rows("SELECT * FROM \"Old\" ORDER BY mood, id").await, devices);
    let daily = sql.rows(STATE[3]).await;
    sql.run("DROP TABLE readings, fleet.devices CASCADE").await;
    sql.run("CALL restore_table('daily')").await;
    assert_eq!(sql.rows(STATE[3]).await, daily);
    assert_eq!(sql.one("INSERT INTO \"Old\" (name) VALUES ('x') RETURNING id > 8, name").await, "t|x");
    assert_eq!(sql.fail("INSERT INTO \"Old\" (name) VALUES ('x')").await.0, "23505");
    assert_eq!(sql.fail("INSERT INTO \"Old\" (name) VALUES ('')").await.0, "23514");
    assert_eq!(sql.one("SELECT obj_description('\"Old\"'::regclass)").await, "all of them");
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL restore_table('readings')").await;
    assert_eq!(sql.rows(STATE[0]).await, readings);
    assert_eq!(sql.one("SELECT has_table_privilege('reader', 'readings', 'SELECT')").await, "t");
    sql.run("SELECT compress_chunk(chunk, true) FROM show_chunks('readings') chunk").await;
    assert_eq!(sql.rows(STATE[0]).await, readings);
}

#[tokio::test]
async fn any_moment_between_two_backups_is_restored() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    fill(&sql).await;
    let before_ddl = moment(&sql).await;
    sql.run("ALTER TABLE readings ADD COLUMN more int").await;
    sql.run("CALL backup_cluster()").await;
    sql.run("INSERT INTO readings VALUES ('2026-01-02 00:00:30', 1, 1)").await;
    let (time, expected) = (moment(&sql).await, state(&sql).await);
    sql.run("INSERT INTO readings VALUES ('2026-01-02 00:00:31', 1, 2); DELETE FROM readings WHERE device > 1").await;
    sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(sql.fail(&format!("CALL restore_table('readings', 'old', as_of => '{time}')")).await.0, "72000");
    sql.run("CALL backup_cluster('brief')").await;
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL drop_backup('brief')").await;
    assert_eq!(sql.fail(&format!("CALL restore_table('readings', 'old', as_of => '{before_ddl}')")).await.0, "72000");
    sql.run(&format!("CALL restore_table('readings', 'old', as_of => '{time}')")).await;
    assert_eq!(sql.rows("SELECT * FROM old ORDER BY time").await, expected[0]);

    let other = ServerNode::start_with(&directory.flags());
    let sql = other.connect().await;
    sql.run(&format!("CALL restore_cluster(as_of => '{time}')")).await;
    assert_eq!(state(&sql).await, expected);
    go_on(&sql).await;
}

#[tokio::test]
async fn backup_is_consistent_under_concurrent_changes() {
    let directory = BackupDirectory::new();
    let mut cluster =
        ServerCluster::start_with(1, 2, &[&directory.flags()[..], &["--set", "data.history=2s"]].concat());
    let (sql, payer, changer) = (cluster.connect().await, cluster.connect().await, cluster.connect().await);
    sql.run("CREATE TABLE accounts (id int NOT NULL, balance int)").await;
    sql.run("SELECT create_hypertable('accounts', 'id', chunk_time_interval => 1)").await;
    sql.run("INSERT INTO accounts SELECT n, 100 FROM generate_series(0, 5) n").await;
    let is_done = AtomicBool::new(false);
    let rounds = || (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
    let pay = async {
        for round in rounds() {
            let change = |id, by| format!("UPDATE accounts SET balance = balance + {by} WHERE id = {};", id % 6);
            payer.run(&format!("BEGIN; {} {} COMMIT", change(round, 7), change(round + 1, -7))).await;
        }
    };
    let change = async {
        for _ in rounds() {
            changer.run("CREATE TABLE brief (time int NOT NULL, v int, w int DEFAULT 1)").await;
            changer.run("SELECT create_hypertable('brief', 'time', chunk_time_interval => 5)").await;
            changer.run("INSERT INTO brief SELECT n, n FROM generate_series(0, 9) n").await;
            for statement in
                ["SELECT drop_chunks('brief', 5)", "ALTER TABLE brief DROP w", "TRUNCATE brief", "DROP TABLE brief"]
            {
                changer.run(statement).await;
            }
        }
    };
    let take = async {
        for number in 0..8 {
            sql.run(&format!("CALL backup_cluster('b{number}')")).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(pay, change, take);
    for number in 0..8 {
        sql.run(&format!("CALL restore_table('accounts', 'a{number}', 'b{number}')")).await;
        assert_eq!(sql.one(&format!("SELECT count(*), sum(balance) FROM a{number}")).await, "6|600");
        if sql.try_rows(&format!("CALL restore_table('brief', 'b{number}', 'b{number}')")).await.is_ok() {
            let rows = sql.one(&format!("SELECT count(*), sum(v) FROM b{number}")).await;
            assert!(["0|-", "10|45", "5|35"].contains(&rows.as_str()), "{rows}");
        }
    }
    assert!(directory.is_sound());
    cluster.assert_no_panic();
}

/// Everything that psql prints.
fn psql(node: &ServerNode, statement: &str) -> String {
    let mut psql = std::process::Command::new("psql");
    psql.args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", "-X", "-c", statement]);
    let output = crate::common::run(psql);
    output.stdout + &output.stderr
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn restore_reports_remaining_steps() {
    let directory = BackupDirectory::new();
    let (node, other) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let sql = node.connect().await;
    let types = "CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN small AS int CHECK (VALUE < 9);
                 CREATE TYPE pair AS (n small, m mood)";
    sql.run(&format!("{types}; CREATE ROLE gone; CREATE FUNCTION ok(int) RETURNS bool LANGUAGE sql AS 'SELECT true'"))
        .await;
    sql.run("CREATE TABLE t (x small CHECK (ok(x)), m mood[], p pair, s small[]); GRANT SELECT ON t TO gone").await;
    sql.run("INSERT INTO t VALUES (1, '{calm}', (2, 'calm'), '{3}')").await;
    sql.run("CREATE PROCEDURE job(id int, config jsonb) LANGUAGE sql AS 'SELECT 1'").await;
    sql.run("SELECT add_job('job', '1 day', scheduled => false), add_job('job', '1 day')").await;
    sql.run("CALL backup_cluster()").await;
    let told = psql(&other, "CALL restore_cluster()");
    assert!(told.contains("WHERE job_id IN (1001)"), "{told}");
    sql.run("DROP TABLE t").await;
    sql.run("DROP ROLE gone; DROP FUNCTION ok; DROP TYPE pair, mood; DROP DOMAIN small").await;
    assert_eq!(sql.fail("CALL restore_table('t')").await.0, "42704");
    sql.run(&format!("{types}; ALTER TYPE pair ALTER ATTRIBUTE n TYPE date")).await;
    assert_eq!(sql.fail("CALL restore_table('t')").await.0, "42704");
    sql.run("ALTER TYPE pair ALTER ATTRIBUTE n TYPE small, ADD ATTRIBUTE later int").await;
    let told = psql(&node, "CALL restore_table('t')");
    assert!(told.contains("exist again: public.ok(integer)") && told.contains("roles: gone"), "{told}");
    assert_eq!(sql.one("SELECT *, pg_typeof(m), (p).n FROM t").await, "1|{calm}|(2,calm,)|{3}|mood[]|2");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn pg_dump_takes_single_tables() {
    let node = ServerNode::start();
    node.connect().await.run("CREATE TABLE a AS SELECT 4711 AS v; CREATE TABLE b AS SELECT 4712 AS v").await;
    for choice in ["--table=a", "--exclude-table=b"] {
        let mut dump = std::process::Command::new(crate::common::postgres_program("pg_dump"));
        dump.args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", choice]);
        let dump = crate::common::run(dump);
        assert!(dump.stdout.contains("4711") && !dump.stdout.contains("4712"), "{dump:?}");
    }
}

/// The fixture is a backup of [`SCHEMA`].
#[tokio::test]
async fn a_backup_of_format_1_is_restored() {
    let (directory, fixture) =
        (BackupDirectory::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../store/fixtures/backup-v1.tar.gz"));
    let archive = flate2::read::GzDecoder::new(std::fs::File::open(fixture).unwrap());
    tar::Archive::new(archive).unpack(directory.directory.path()).unwrap();
    assert!(directory.is_sound());
    let (restored, fresh) = (ServerNode::start_with(&directory.flags()), ServerNode::start());
    let (sql, expected) = (restored.connect().await, fresh.connect().await);
    sql.run("CALL restore_cluster()").await;
    fill(&expected).await;
    // Format 1 had neither options of views nor columns that were added without a rewrite.
    expected.run("ALTER VIEW named RESET (security_barrier); ALTER TABLE readings DROP COLUMN unit").await;
    // Verifiers have a random salt.
    for query in STATE.iter().filter(|query| !query.contains("rolpassword")) {
        assert_eq!(sql.rows(query).await, expected.rows(query).await, "{query}");
    }
    go_on(&sql).await;
}
