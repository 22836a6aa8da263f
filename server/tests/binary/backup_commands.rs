//! The operator's interface to backups: the command line, the calls and their privileges, the policy, the manual.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::common::{
    AnswerOracle, ProgramOutput, ServerCluster, ServerNode, SqlClient, binary, meridian, run, run_script,
    signal_at_end, signal_child, snapshot,
};

const TABLE: &str = "
    CREATE TABLE conditions (time timestamptz NOT NULL, device text, value float8);
    SELECT create_hypertable('conditions', 'time');
    INSERT INTO conditions
    SELECT timestamptz '2026-01-01' + n * interval '1 hour', chr(97 + n % 2), n FROM generate_series(1, 400) n";
const SUM: &str = "SELECT count(*), sum(value) FROM conditions";
const WHOLE: &str = "400|80200";
const RUNNING: &str = "SELECT operation, backup FROM meridian_information.backup_progress";
const NAMES: &str = "SELECT name FROM meridian_information.backups ORDER BY number";
pub(crate) const LOST_CHUNKS: &str = "Restore the chunks of a lost data node";
pub(crate) const DAMAGED_CHUNK: &str = "Replace a damaged chunk";
pub(crate) const PLANNED_SWITCH: &str = "Switch over, and back";

/// An operator's directory, with a store and the configuration that names it.
struct OperatorDirectory {
    directory: tempfile::TempDir,
    config: String,
}

impl OperatorDirectory {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let desk = Self { config: directory.path().join("an1.toml").display().to_string(), directory };
        std::fs::create_dir(desk.store()).unwrap();
        std::fs::write(&desk.config, format!("[backup]\nurl = \"file://{}\"\n", desk.store().display())).unwrap();
        desk
    }

    fn store(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    fn node(&self) -> ServerNode {
        ServerNode::start_with(&["--config", &self.config])
    }

    async fn filled(&self) -> (ServerNode, SqlClient) {
        let node = self.node();
        let sql = node.connect().await;
        sql.run(TABLE).await;
        (node, sql)
    }

    fn offline(&self, arguments: &[&str]) -> ProgramOutput {
        meridian(&[&["backup"], arguments, &["--config", &self.config]].concat())
    }

    /// Flips a bit in the largest file below a directory of that name.
    fn damage(&self, below: &str) {
        let files = snapshot(&self.store()).into_iter().filter(|(path, _)| path.iter().any(|part| part == below));
        let (path, mut bytes) = files.max_by_key(|(_, bytes)| bytes.len()).unwrap();
        bytes[20] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
}

fn url(node: &ServerNode) -> String {
    format!("postgresql://meridian@127.0.0.1:{}/meridian", node.sql_port())
}

fn ask(node: &ServerNode, arguments: &[&str]) -> ProgramOutput {
    meridian(&[arguments, &["--to", &url(node)]].concat())
}

fn psql(node: &ServerNode, directory: &Path, script: &str) -> ProgramOutput {
    std::fs::write(directory.join("script.sql"), script).unwrap();
    let mut command = Command::new(crate::common::postgres_program("psql"));
    command.args(["-X", "-At", "-vON_ERROR_STOP=1", "-f", "script.sql", &url(node)]).current_dir(directory);
    run(command)
}

#[track_caller]
fn assert_says(output: &ProgramOutput, code: i32, part: &str) {
    assert!(output.code == Some(code) && format!("{}{}", output.stdout, output.stderr).contains(part), "{output:?}");
}

async fn check_script(sql: &SqlClient, script: &str) {
    assert_eq!(run_script(AnswerOracle::Nobody(sql), script).await, [] as [String; 0]);
}

#[tokio::test]
async fn the_command_line_takes_lists_drops_and_restores() {
    let desk = OperatorDirectory::new();
    assert_says(&desk.offline(&["verify"]), 1, "there is no backup");
    assert_says(&meridian(&["backup", "list"]), 2, "`backup.url` is not configured");
    let (mut node, sql) = desk.filled().await;
    let name = "it's \\ \"odd\"";
    assert_says(&ask(&node, &["backup", "take", "--name", name]), 0, &format!("took backup \"{name}\" of "));
    assert_says(&ask(&node, &["backup", "take", "--name", name]), 1, "already exists (42710)");
    sql.run("DELETE FROM conditions").await;
    assert_says(&ask(&node, &["backup", "take", "--name", "spare", "--full"]), 0, "took backup \"spare\"");
    assert_eq!(sql.one("SELECT bytes = bytes_sent FROM meridian_information.backups WHERE name = 'spare'").await, "t");
    assert_says(&ask(&node, &["backup", "drop", "spare"]), 0, "dropped backup \"spare\"");
    assert_says(&ask(&node, &["backup", "drop", "spare"]), 1, "42704");
    assert_says(&ask(&node, &["backup", "take"]), 0, "took backup \"backup-");
    assert_says(&ask(&node, &["restore"]), 1, "55000");
    node.kill();

    let listed = desk.offline(&["list", "--json"]).json();
    assert_eq!((listed["backups"][0]["name"].as_str(), listed["backups"].as_array().unwrap().len()), (Some(name), 2));
    assert_says(&desk.offline(&["list"]), 0, name);
    let (new, cluster) = (desk.node(), listed["backups"][0]["cluster"].as_str().unwrap());
    assert_says(&ask(&new, &["restore", "--backup", name, "--lost-chunks"]), 2, "cannot be used with");
    assert_says(&ask(&new, &["restore", "--as-of", "'); SELECT 1; --"]), 1, "22007");
    assert_says(&ask(&new, &["restore", "--replication-factor", "2"]), 1, "TS170");
    assert_says(&ask(&new, &["restore", "--backup", name, "--cluster", cluster]), 0, "restored 1 table of");
    let sql = new.connect().await;
    assert_eq!(sql.one(SUM).await, WHOLE);
    assert_eq!(sql.rows("SELECT is_own FROM meridian_information.backups").await, ["f", "f"]);
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn verify_and_view_report_damage() {
    let desk = OperatorDirectory::new();
    let (node, sql) = desk.filled().await;
    sql.run("INSERT INTO conditions SELECT '2026-01-01', md5(n::text), random() FROM generate_series(1, 5000) n").await;
    sql.run("CALL backup_cluster('only')").await;
    assert_says(&desk.offline(&["verify", "only", "--full"]), 0, "is whole");
    assert_says(&desk.offline(&["verify", "other"]), 1, "does not exist");
    desk.damage("objects");
    assert_says(&desk.offline(&["verify"]), 0, "is whole");
    assert_says(&desk.offline(&["verify", "--full"]), 1, "is damaged");
    desk.damage("backups");
    assert_says(&desk.offline(&["verify"]), 1, "is damaged");
    assert_says(&desk.offline(&["list"]), 1, "is damaged");
    assert_says(&psql(&node, desk.directory.path(), NAMES), 0, "WARNING:  file://");
}

#[tokio::test]
async fn calls_need_a_superuser_and_no_transaction_block() {
    let calls = [
        "CALL backup_cluster()",
        "CALL drop_backup('b')",
        "CALL restore_cluster()",
        "CALL restore_table('t')",
        "CALL restore_lost_chunks()",
        "CALL policy_backup(1000, '{\"keep_all\": \"0\", \"keep_daily\": \"0\"}')",
        "SELECT add_backup_policy('1 hour')",
        "SELECT remove_backup_policy(true)",
        "SELECT * FROM create_distributed_restore_point('p')",
    ];
    let desk = OperatorDirectory::new();
    let node = desk.node();
    let sql = node.connect().await;
    sql.run("CREATE ROLE plain; GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO plain").await;
    for (before, sqlstate, after) in [
        ("SET ROLE plain", "42501", "RESET ROLE"),
        ("SET default_transaction_read_only = on", "25006", "RESET default_transaction_read_only"),
        ("BEGIN", "25001", "ROLLBACK"),
    ] {
        for call in calls {
            sql.run(before).await;
            assert_eq!(sql.fail(call).await.0, sqlstate, "{call}");
            sql.run(after).await;
        }
    }
    assert!(sql.rows(NAMES).await.is_empty());
    sql.run("SET ROLE plain").await;
    assert_eq!((sql.fail(NAMES).await.0, sql.fail(RUNNING).await.0), ("42501".to_owned(), "42501".to_owned()));
}

#[tokio::test]
async fn arguments_are_checked() {
    let desk = OperatorDirectory::new();
    let (_node, sql) = desk.filled().await;
    let script = r#"
CALL backup_cluster(NULL, NULL);
CALL backup_cluster(full => true, name => 'named');
CALL backup_cluster('a/b');
--> error 22023
CALL drop_backup(NULL);
--> error 22023
CALL restore_table(NULL);
--> error 22023
CALL restore_table('a b');
--> error 42602
CALL restore_table('conditions', 'c', as_of => 'infinity');
--> error 22023
CALL restore_table('conditions', 'c', cluster => 'mine');
--> error 22023
CALL restore_cluster(replication_factor => -1);
--> error 22023
SELECT backup_cluster();
--> error 42809
CALL restore_table('PUBLIC.Conditions', backup => 'named', new_name => '"A copy"');
SELECT count(*) FROM "A copy";
--> 400
SELECT name, is_own, as_of <= finished, chunks FROM meridian_information.backups ORDER BY number;
--> backup-1|t|t|3; named|t|t|3
SELECT add_backup_policy('0');
--> error 22023
SELECT add_backup_policy(NULL);
--> error 22023
SELECT add_backup_policy('1 hour', keep_all => '-1 day');
--> error 22023
SELECT remove_backup_policy();
--> error 42704
SELECT remove_backup_policy(if_exists => true);
"#;
    check_script(&sql, script).await;
    sql.client.execute("CALL backup_cluster($1, $2)", &[&"bound", &true]).await.unwrap();
    assert_eq!(sql.rows(NAMES).await.last().unwrap(), "bound");
}

// covers function: add_backup_policy, remove_backup_policy
#[tokio::test]
async fn the_policy_takes_backups_and_drops_the_expired_ones() {
    let desk = OperatorDirectory::new();
    let (node, sql) = desk.filled().await;
    let metrics = || node.get("/metrics").unwrap().1;
    assert!(!metrics().contains("meridian_backup_age_seconds"));
    sql.run("CALL backup_cluster('kept')").await;
    let age = metrics().lines().find_map(|line| line.strip_prefix("meridian_backup_age_seconds ")?.parse().ok());
    assert!(age.is_some_and(|age: u64| age < 30), "{age:?}");

    assert_eq!(sql.one("SELECT add_backup_policy('200 ms')").await, "1000");
    sql.wait_for("SELECT count(*) >= 3 FROM meridian_information.backups", &["t"]).await;
    let script = r#"
SELECT add_backup_policy('1 hour');
--> error 42710
SELECT add_backup_policy('1 hour', if_not_exists => true);
--> -1
SELECT application_name, proc_name, config->>'keep_all', config->>'keep_daily' FROM timescaledb_information.jobs;
--> Backup Policy [1000]|policy_backup|2 days|30 days
SELECT alter_job(1000, config => '{"keep_al": "1 year", "keep_daily": "1 year"}');
--> error 22023
SELECT alter_job(1000, scheduled => false, config => '{"keep_all": "0", "keep_daily": "0"}');
"#;
    check_script(&sql, script).await;
    sql.wait_for("SELECT job_status, total_failures FROM timescaledb_information.job_stats", &["Paused|0"]).await;
    sql.run("CALL run_job(1000)").await;
    assert_eq!(sql.rows("SELECT name = 'kept' FROM meridian_information.backups ORDER BY number").await, ["t", "f"]);

    let new = desk.node();
    let restored = new.connect().await;
    restored.run("CALL restore_cluster()").await;
    restored.run("SELECT alter_job(1000, scheduled => true)").await;
    restored.wait_for("SELECT count(*) > 0 FROM meridian_information.backups WHERE is_own", &["t"]).await;
    drop(new);

    std::fs::rename(desk.store(), desk.directory.path().join("away")).unwrap();
    sql.run("SELECT alter_job(1000, scheduled => true)").await;
    sql.wait_for("SELECT DISTINCT sqlerrcode FROM timescaledb_information.job_errors", &["58030"]).await;
    sql.run("SELECT remove_backup_policy()").await;
    assert!(sql.rows("SELECT 1 FROM timescaledb_information.jobs").await.is_empty());
}

// covers function: create_distributed_restore_point
#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn a_restore_point_is_read_with_or_without_a_store() {
    let desk = OperatorDirectory::new();
    for (node, has_store) in [(desk.node(), true), (ServerNode::start(), false)] {
        let sql = node.connect().await;
        sql.run(TABLE).await;
        let script = "SELECT node_name, node_type, restore_point ~ '^[0-9A-F]+/[0-9A-F]+$'
                      FROM create_distributed_restore_point('v42'); DELETE FROM conditions";
        let output = psql(&node, desk.directory.path(), script);
        assert_says(&output, 0, "|access_node|t\nn1|data_node|t\n");
        assert_eq!(output.stderr.contains("has no backup"), !has_store, "{output:?}");
        assert_eq!(sql.rows(NAMES).await, Vec::from_iter(has_store.then_some("v42")));
        assert!(sql.rows("SELECT * FROM create_distributed_restore_point(NULL)").await.is_empty());
        if !has_store {
            assert_eq!(sql.fail("CALL backup_cluster()").await.0, "55000");
            assert_eq!(sql.fail("SELECT add_backup_policy('1 hour')").await.0, "55000");
        }
        sql.run("BEGIN AS OF SYSTEM TIME 'v42'").await;
        assert_eq!(sql.one(SUM).await, WHOLE);
    }
}

#[tokio::test]
async fn a_backup_ends_with_its_statement() {
    let desk = OperatorDirectory::new();
    let cluster = ServerCluster::start_with(1, 1, &["--config", &desk.config, "--set", "cluster.dead_after=1h"]);
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    cluster.data[0].signal(Signal::SIGSTOP);
    for (signal, code) in [(Signal::SIGINT, Some(1)), (Signal::SIGKILL, None)] {
        let mut command = binary();
        command.args(["backup", "take", "--name", "stuck", "--to", &url(&cluster.access[0])]).stderr(Stdio::piped());
        signal_at_end(&mut command, Signal::SIGKILL);
        let child = command.spawn().unwrap();
        sql.wait_for(RUNNING, &["backup|stuck"]).await;
        signal_child(child.id(), signal);
        let output = child.wait_with_output().unwrap();
        assert_eq!(
            (output.status.code(), String::from_utf8_lossy(&output.stderr).contains("57014")),
            (code, code.is_some())
        );
        sql.wait_for(RUNNING, &[]).await;
    }
    sql.run("SET statement_timeout = '500ms'").await;
    assert_eq!(sql.fail("CALL backup_cluster()").await.0, "57014");
    sql.run("RESET statement_timeout").await;
    sql.wait_for(RUNNING, &[]).await;
    cluster.data[0].signal(Signal::SIGCONT);
    sql.run("CALL backup_cluster('whole')").await;
    assert_eq!(sql.rows(NAMES).await, ["whole"]);
}

#[test]
fn the_configuration_is_checked_and_shows_no_secret() {
    let config = |arguments: &[&str]| {
        let mut command = binary();
        command.arg("config").args(arguments);
        command.env("MERIDIAN_S3__ACCESS_KEY_ID", "hush-id").env("MERIDIAN_S3__SECRET_ACCESS_KEY", "hush-secret");
        let output = run(command);
        assert!(!format!("{output:?}").contains("hush"), "{output:?}");
        output
    };
    for form in [&["show"][..], &["show", "--origin"], &["show", "--json"]] {
        assert_says(&config(form), 0, "<hidden>");
    }
    assert_says(&config(&["show", "--set", "backup.url=s3://me:hush@bucket"]), 2, "without credentials");
    for (setting, part) in [
        ("s3.secret_access_key=hush", "list of processes"),
        ("s3.endpoint=http://me:hush@127.0.0.1", "without credentials"),
        ("s3.instance_role=true", "excludes"),
        ("s3.instance_role=perhaps", "true or false"),
        ("backup.url=file://relative", "`backup.url` cannot be used"),
        ("restore.url=ftp://host", "`restore.url` cannot be used"),
        ("backup.timeout=0", "from 100ms to 1h"),
    ] {
        assert_says(&config(&["check", "--set", setting]), 2, part);
    }
    assert_says(&meridian(&["config", "check", "--set", "backup.url=s3://bucket"]), 2, "S3 needs s3.access_key_id");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn dump_with_two_replicas_restores_on_one_node() {
    let (cluster, one, directory) = (ServerCluster::start(1, 2), ServerNode::start(), tempfile::tempdir().unwrap());
    let sql = cluster.connect().await;
    sql.run(&TABLE.replace("'time');", "'time', replication_factor => 2);")).await;
    let mut dump = Command::new(crate::common::postgres_program("pg_dump"));
    dump.arg(url(&cluster.access[0]));
    assert_says(&psql(&one, directory.path(), &run(dump).stdout), 0, "gets replication factor 1 instead of 2");
    let sql = one.connect().await;
    assert_eq!(sql.one(SUM).await, WHOLE);
    sql.run("CREATE TABLE t (time timestamptz NOT NULL)").await;
    assert_eq!(sql.fail("SELECT create_distributed_hypertable('t', 'time', replication_factor => 2)").await.0, "TS170");
}

/// The blocks of code in a page, each with the heading above it and its language.
pub(crate) fn blocks(page: &str) -> Vec<(&str, &str, &str)> {
    let mut blocks = Vec::new();
    for (heading, section) in page.split("\n## ").filter_map(|section| section.split_once('\n')) {
        let code = section.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        blocks.extend(code.map(|(language, code)| (heading, language, code)));
    }
    blocks
}

/// Deletes rows, and returns a time at which they were there.
async fn blunder(sql: &SqlClient) -> String {
    // A time is exact to 100 ms.
    tokio::time::sleep(Duration::from_millis(250)).await;
    let before = sql.one("SELECT now()").await;
    tokio::time::sleep(Duration::from_millis(250)).await;
    sql.run("DELETE FROM conditions WHERE device = 'a'").await;
    before
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn the_commands_of_the_manual_work() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/backup.md")).unwrap();
    let desk = OperatorDirectory::new();
    let (first, sql) = desk.filled().await;
    let (mut nodes, mut time, directory) = (vec![first], String::new(), desk.directory.path());
    for (heading, language, code) in blocks(&page) {
        let mut query = SUM.to_owned();
        match (heading, language) {
            (LOST_CHUNKS, _) => continue,
            ("Undo a wrong UPDATE or DELETE", _) => time = blunder(&sql).await,
            ("Restore a dropped table", _) => sql.run("DROP TABLE conditions").await,
            ("Restore to a point in time", "sql") => (time, query) = (blunder(&sql).await, format!("{SUM}_old")),
            ("Restore to a point in time", _) => nodes.push(desk.node()),
            ("Restore a lost cluster", "sh") => {
                sql.run("INSERT INTO conditions SELECT * FROM conditions_old WHERE device = 'a'").await;
                sql.run("CALL backup_cluster()").await;
                nodes = vec![desk.node()];
            }
            _ => {}
        }
        let node = nodes.last().unwrap();
        let code = code.replace("-5 minutes", &time).replace("2027-01-05 12:02+00", &time);
        let output = match language {
            "sql" => psql(node, directory, &code),
            "sh" => shell(node, directory, &code),
            _ => {
                std::fs::write(directory.join("shown.toml"), &code).unwrap();
                shell(node, directory, "meridian config check --config shown.toml")
            }
        };
        assert_eq!(output.code, Some(0), "{code}: {output:?}");
        assert_eq!(node.connect().await.one(&query).await, WHOLE, "{code}");
    }
    let resumed = "SELECT count(*) FROM meridian_information.backups WHERE is_own";
    nodes[0].connect().await.wait_for(resumed, &["1"]).await;
}

/// The commands in a row of the table of disasters.
pub(crate) fn cure(disaster: &str) -> Vec<String> {
    let page = crate::common::read_document("docs/operating/backup.md");
    let row = page.lines().find(|line| line.starts_with(&format!("| {disaster}"))).unwrap();
    row.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The statements in a section of the page of backups.
pub(crate) fn recipe(section: &str) -> Vec<String> {
    let page = crate::common::read_document("docs/operating/backup.md");
    let (_, _, code) = blocks(&page).into_iter().find(|(heading, ..)| *heading == section).unwrap();
    code.lines().map(str::to_owned).collect()
}

/// Follows the manual after the loss of dn2.
async fn restore_lost_chunks(sql: &SqlClient) {
    sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;
    for statement in recipe(LOST_CHUNKS) {
        sql.run(&statement).await;
    }
}

#[tokio::test]
async fn the_recipe_for_a_lost_data_node_keeps_the_rows_of_the_others() {
    let by_time = TABLE.replace("'time');", "'time', replication_factor => 1);");
    let by_device = TABLE
        .replace("'time');", "'time', 'device', 4, replication_factor => 1);")
        .replace("n % 2", "n % 20")
        .replace("value float8", "value float8, PRIMARY KEY (device, time)");
    for table in [by_time, by_device] {
        let desk = OperatorDirectory::new();
        let mut cluster = ServerCluster::start_with(1, 2, &["--config", &desk.config]);
        let sql = cluster.connect().await;
        sql.run(&table).await;
        sql.run("SELECT add_backup_policy('1 day', archive_every => '200 ms')").await;
        sql.run("SELECT add_retention_policy('conditions', interval '100 years')").await;
        sql.run("SELECT pg_switch_wal()").await;
        sql.run("UPDATE conditions SET value = -value").await;
        sql.run("SELECT pg_switch_wal()").await;
        cluster.data[1].kill();
        sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;

        // Neither these rows nor the deletion reach the archive.
        sql.run(
            "INSERT INTO conditions SELECT timestamptz '2026-06-01' + n * interval '1 hour', 'a', 0
                 FROM generate_series(1, 40) n",
        )
        .await;
        let healthy = "SELECT min(chunk_name) FROM meridian_information.placement WHERE live_copies > 0";
        let healthy = format!("_timescaledb_internal.{}", sql.one(healthy).await);
        let row = sql.one(&format!("SELECT time, device, value FROM {healthy} ORDER BY time LIMIT 1")).await;
        let [time, device, value] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
        sql.run(&format!("DELETE FROM conditions WHERE time = '{time}' AND device = '{device}'")).await;

        restore_lost_chunks(&sql).await;
        assert_eq!(sql.one("SELECT count(*) FROM conditions WHERE time > '2026-06-01'").await, "40");
        assert_eq!(sql.one(SUM).await, format!("439|{}", -80200 - value.parse::<i32>().unwrap()));
        assert_eq!(sql.one("SELECT count(*) FROM timescaledb_information.jobs").await, "2");
        sql.run("SELECT pg_switch_wal()").await;
    }
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn documented_recovery_commands_work() {
    let (desk, tier) = (OperatorDirectory::new(), tempfile::tempdir().unwrap());
    let flags = ["--config", &desk.config, "--set", &format!("tier.url=file://{}", tier.path().display())];
    let mut cluster = ServerCluster::start_with(3, 2, &flags);
    cluster.wait_voters(3);
    let (sql, address) = (cluster.connect().await, cluster.access[0].cluster_address());
    sql.run(&TABLE.replace("'time');", "'time', replication_factor => 1);")).await;
    sql.run("CALL backup_cluster()").await;
    cluster.data[1].kill();
    assert_eq!(sql.fail(SUM).await.0, "57P03");
    restore_lost_chunks(&sql).await;
    assert_eq!(sql.one(SUM).await, WHOLE);

    sql.run("SELECT tier_chunk(chunk) FROM show_chunks('conditions', timestamptz '2026-01-08') chunk").await;
    sql.run("CALL backup_cluster()").await;
    let (object, _) = snapshot(tier.path()).into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    std::fs::remove_file(object).unwrap();
    for statement in recipe(DAMAGED_CHUNK) {
        sql.run(&statement).await;
    }
    assert_eq!(sql.one(SUM).await, WHOLE);

    cluster.access[2].kill();
    std::fs::remove_dir_all(cluster.access[2].directory()).unwrap();
    crate::common::assert_rejected(&cluster.access[2].run_to_failure(), "meridian node remove");
    let removal = cure("an access node has lost its directory").concat().replace("10.0.0.1:5435", &address);
    let output = shell(&cluster.access[0], desk.directory.path(), &removal);
    assert_eq!(output.code, Some(0), "{output:?}");
    cluster.access[2].restart();
    assert_eq!(cluster.access[2].connect().await.one(SUM).await, WHOLE);

    cluster.access.iter_mut().for_each(ServerNode::kill);
    let page = crate::common::read_document("docs/operating/recovery.md");
    let recovery = blocks(&page)[0].2.lines().last().unwrap();
    std::fs::remove_dir_all(cluster.access[0].directory()).unwrap();
    cluster.access[0].spec_mut().join.clear();
    cluster.access[0].run();
    let recovery = recovery
        .replace("10.0.0.1:5435", &address)
        .replace("10.0.0.4:5435,10.0.0.5:5435", &cluster.data[0].cluster_address());
    let output = shell(&cluster.access[0], desk.directory.path(), &format!("{recovery} --yes"));
    assert_eq!(output.code, Some(0), "{output:?}");
    cluster.access[0].wait_ready();
    cluster.connect().await.wait_for(SUM, &[WHOLE]).await;
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn the_commands_of_the_archives_page_work() {
    let (page, desk) = (crate::common::read_document("docs/operating/archive.md"), OperatorDirectory::new());
    let ((source, sql), standby) = (desk.filled().await, desk.node());
    let (mut node, mut time) = (&source, String::new());
    for (heading, language, code) in blocks(&page) {
        match (heading, language) {
            (PLANNED_SWITCH, _) => continue,
            ("Restore the moment before a mistake", _) => {
                time = blunder(&sql).await;
                sql.run("DROP TABLE conditions").await;
            }
            ("Run a standby", "sh") => {
                sql.run("ALTER TABLE conditions_old RENAME TO conditions").await;
                sql.run("SELECT pg_switch_wal()").await;
                node = &standby;
            }
            _ => {}
        }
        let code = code.replace("2027-01-05 12:02+00", &time);
        let run: fn(&ServerNode, &Path, &str) -> ProgramOutput = if language == "sql" { psql } else { shell };
        let output = run(node, desk.directory.path(), &code);
        assert_eq!(output.code, Some(0), "{code}: {output:?}");
        sql.wait_for("SELECT name FROM meridian_information.backups WHERE is_own", &["backup-1"]).await;
    }
    assert_eq!(standby.connect().await.one(&format!("{SUM} WHERE NOT pg_is_in_recovery()")).await, WHOLE);
}

/// Runs commands in which the manual's access node is `node`.
pub(crate) fn shell(node: &ServerNode, directory: &Path, code: &str) -> ProgramOutput {
    let code = code.replace("postgresql://meridian@10.0.0.1:5433/meridian", &url(node));
    assert!(code.matches("://").count() == code.matches("@127.0.0.1:").count(), "another address in {code}");
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", &code]).current_dir(directory).env_clear().env("MERIDIAN_TO", url(node));
    command.env("PATH", Path::new(env!("CARGO_BIN_EXE_meridian")).parent().unwrap());
    run(command)
}
