//! The manual's table of disasters and its planned switch, while clients keep writing.

use std::path::Path;

use super::archive::{start_archive, switch};
use super::{BackupDirectory, call, flip_bit, moment};
use crate::backup_commands::{DAMAGED_CHUNK, LOST_CHUNKS, blocks, cure, recipe, shell};
use crate::common::{BackgroundLoad, ServerCluster, ServerNode, SqlClient, check_rows, read_document, snapshot};

const POLICY: &str = "SELECT add_backup_policy('1 day', archive_every => '1 second')";
const TABLE: &str = "
    CREATE TABLE conditions (time int NOT NULL, device int, value int);
    SELECT create_hypertable('conditions', 'time', 'device', 6, chunk_time_interval => 1000, replication_factor => 2);
    INSERT INTO conditions SELECT n, n % 30, n FROM generate_series(1, 400) n";
const SUM: &str = "SELECT count(*), sum(value) FROM conditions";
const WHOLE: &str = "400|80200";

/// Three zones, each with an access node and a data node.
struct DisasterSite {
    cluster: ServerCluster,
    flags: Vec<String>,
    store: BackupDirectory,
    tier: tempfile::TempDir,
}

impl DisasterSite {
    fn start() -> Self {
        let (store, tier) = (BackupDirectory::new(), tempfile::tempdir().unwrap());
        let flags = [format!("--set={}", store.setting), format!("--set=tier.url=file://{}", tier.path().display())];
        let mut cluster = ServerCluster::start_with(3, 0, &[&flags[0], &flags[1]]);
        for zone in 1..=3 {
            cluster.add_data(&format!("dn{zone}"), &[&flags[0], &flags[1], &format!("--set=node.zone=z{zone}")]);
        }
        cluster.wait_ready();
        cluster.wait_voters(3);
        Self { cluster, flags: flags.to_vec(), store, tier }
    }

    async fn survive(&mut self, disaster: &str, load: &BackgroundLoad) {
        let sql = self.cluster.connect().await;
        sql.wait_for("SELECT under_replicated FROM meridian_information.safety", &["0"]).await;
        match disaster {
            "a wrong UPDATE or DELETE, minutes ago" => undo_delete(&sql).await,
            "DROP TABLE" => {
                sql.run("UPDATE conditions SET value = -value").await;
                sql.run("DROP TABLE conditions").await;
                sql.run("CALL restore_table('conditions')").await;
                sql.run("UPDATE conditions SET value = -value").await;
            }
            "DROP DATABASE" => self.restore_database(&sql).await,
            "a mistake at a known time" => restore_before(&sql, "UPDATE conditions SET value = 0").await,
            "a bad migration, TRUNCATE or `drop_chunks`" => restore_before(&sql, "TRUNCATE conditions").await,
            "a data node is lost" => {
                self.cluster.data[1].kill();
                load.wait_acknowledged(5).await;
                sql.wait_for(SUM, &[WHOLE]).await;
                self.cluster.data[1].restart();
            }
            "a data node is lost with the only replica of a table" => self.restore_lost_chunks(&sql).await,
            "an object of the tier is lost" => {
                sql.run("SELECT tier_chunk(chunk) FROM show_chunks('conditions') chunk").await;
                sql.run("CALL backup_cluster()").await;
                let objects = snapshot(self.tier.path()).into_iter();
                std::fs::remove_file(objects.max_by_key(|(_, bytes)| bytes.len()).unwrap().0).unwrap();
                switch(&sql).await;
                for statement in recipe(DAMAGED_CHUNK) {
                    let statement = statement.replace("timestamptz '2026-01-01'", "0");
                    sql.run(&statement.replace("timestamptz '2026-01-08'", "1000")).await;
                }
            }
            "an access node has lost its directory" => {
                self.cluster.access[2].kill();
                std::fs::remove_dir_all(self.cluster.access[2].directory()).unwrap();
                self.run_shell(&cure(disaster).concat());
                self.cluster.access[2].restart();
                self.cluster.wait_voters(3);
            }
            "a zone is lost" => {
                self.cluster.access[1].kill();
                self.cluster.data[1].kill();
                load.wait_acknowledged(5).await;
                sql.wait_for(SUM, &[WHOLE]).await;
                self.cluster.access[1].restart();
                self.cluster.data[1].restart();
            }
            "a file of the backup is damaged" => self.restore_past_damage(&sql).await,
            "most or all access nodes are lost" => self.recover(),
            _ => panic!("no test follows the manual after this disaster: {disaster}"),
        }
    }

    async fn restore_database(&self, sql: &SqlClient) {
        let port = self.cluster.access[0].sql_port();
        sql.run("CREATE DATABASE shop").await;
        SqlClient::connect_to(port, "shop").await.run(TABLE).await;
        sql.run("DROP DATABASE shop WITH (FORCE)").await;
        sql.run("CALL restore_database('shop')").await;
        assert_eq!(SqlClient::connect_to(port, "shop").await.one(SUM).await, WHOLE);
    }

    async fn restore_lost_chunks(&mut self, sql: &SqlClient) {
        sql.run(&TABLE.replace("conditions", "single").replace("factor => 2", "factor => 1")).await;
        switch(sql).await;
        self.cluster.data.remove(2).kill();
        sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;

        for statement in recipe(LOST_CHUNKS) {
            sql.run(&statement.replace("dn2", "dn3")).await;
        }
        assert_eq!(sql.one("SELECT count(*), sum(value) FROM single").await, WHOLE);
        sql.run("DROP TABLE single").await;
    }

    async fn restore_past_damage(&self, sql: &SqlClient) {
        let before = self.store.files();
        sql.run("CALL backup_cluster(full => true)").await;
        let is_object = |path: &Path| path.iter().any(|part| part == "objects");
        for path in self.store.files().iter().filter(|path| is_object(path) && !before.contains(path)) {
            flip_bit(path);
        }
        sql.run("DROP TABLE conditions").await;
        sql.run("CALL restore_table('conditions')").await;
        sql.run("CALL backup_cluster(full => true)").await;
    }

    fn recover(&mut self) {
        self.cluster.access.iter_mut().for_each(ServerNode::kill);
        self.cluster.access.truncate(1);
        let first = &mut self.cluster.access[0];
        std::fs::remove_dir_all(first.directory()).unwrap();
        first.spec_mut().join.clear();
        first.run();

        let page = read_document("docs/operating/recovery.md");
        let data_nodes: Vec<_> = self.cluster.data.iter().map(ServerNode::cluster_address).collect();
        let command = blocks(&page)[0].2.lines().last().unwrap();
        self.run_shell(&(command.replace("10.0.0.4:5435,10.0.0.5:5435", &data_nodes.join(",")) + " --yes"));
        self.cluster.access[0].wait_ready();
    }

    fn run_shell(&self, command: &str) {
        let first = &self.cluster.access[0];
        let output = shell(first, self.tier.path(), &command.replace("10.0.0.1:5435", &first.cluster_address()));
        assert_eq!(output.code, Some(0), "{command}: {output:?}");
    }
}

async fn undo_delete(sql: &SqlClient) {
    let before = moment(sql).await;
    sql.run("DELETE FROM conditions WHERE device = 1").await;
    sql.run(&format!("BEGIN AS OF SYSTEM TIME '{before}'")).await;
    let rows = sql.rows("SELECT * FROM conditions WHERE device = 1").await;
    sql.run("COMMIT").await;
    sql.copy("COPY conditions FROM STDIN (DELIMITER '|')", &rows.join("\n")).await.unwrap();
}

async fn restore_before(sql: &SqlClient, mistake: &str) {
    sql.run("UPDATE conditions SET value = -value").await;
    let before = moment(sql).await;
    sql.run(mistake).await;
    if mistake.starts_with("UPDATE") {
        sql.run("CALL backup_cluster()").await;
    }

    sql.run(&format!("CALL restore_table('conditions', new_name => 'conditions_old', as_of => '{before}')")).await;
    sql.run("DELETE FROM conditions; INSERT INTO conditions SELECT time, device, -value FROM conditions_old").await;
    sql.run("DROP TABLE conditions_old").await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn every_disaster_of_the_manual_is_survived_beside_a_writer() {
    let page = read_document("docs/operating/backup.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("|---")).skip(1).take_while(|line| !line.is_empty());
    let mut disasters: Vec<&str> = rows.map(|row| row.split('|').nth(1).unwrap().trim()).collect();
    assert_eq!(disasters.pop(), Some("the whole cluster is lost"));

    let mut site = DisasterSite::start();
    let sql = site.cluster.connect().await;
    sql.run(TABLE).await;
    start_archive(&sql, POLICY).await;
    let load = BackgroundLoad::start(&[site.cluster.access[0].sql_port()], 1).await;
    sql.run("SELECT set_replication_factor('load', 2)").await;
    for disaster in disasters {
        println!("{disaster}");
        site.survive(disaster, &load).await;
        site.cluster.connect().await.wait_for(SUM, &[WHOLE]).await;
        load.wait_acknowledged(5).await;
    }

    let (outcomes, sql) = (load.stop().await, site.cluster.connect().await);
    check_rows(&sql, &outcomes).await;
    site.cluster.assert_no_panic();
    sql.run("SELECT alter_job(1000, scheduled => true)").await;
    sql.wait_for("SELECT pg_switch_wal() IS NULL", &["f"]).await;
    site.cluster.kill_all();

    let new = ServerNode::start_with(&[&site.flags[0], &site.flags[1]]);
    let restored = call(&new, &["restore"]);
    assert_eq!(restored.code, Some(0), "{restored:?}");
    let sql = new.connect().await;
    assert_eq!(sql.one(SUM).await, WHOLE);
    check_rows(&sql, &outcomes).await;
}

/// Follows the manual's three blocks, each in a new session.
async fn switch_over(source: &ServerNode, standby: &ServerNode) {
    let page = read_document("docs/operating/archive.md");
    let steps = blocks(&page)
        .into_iter()
        .filter(|(heading, language, _)| *heading == crate::backup_commands::PLANNED_SWITCH && *language == "sql");
    for ((_, _, code), node) in steps.zip([source, source, standby]) {
        let sql = node.connect().await;
        for statement in code.split_terminator(";\n") {
            if statement.contains("pg_terminate_backend") {
                sql.wait_for(statement, &[]).await;
            } else {
                sql.run(statement).await;
            }
        }
    }
}

#[tokio::test]
async fn a_planned_switch_and_the_way_back_lose_no_acknowledged_row() {
    let store = BackupDirectory::new();
    let (mut first, second) = (ServerNode::start_with(&store.flags()), ServerNode::start_with(&store.flags()));
    let load = BackgroundLoad::start(&[first.sql_port(), second.sql_port()], 1).await;
    start_archive(&first.connect().await, POLICY).await;
    assert_eq!(call(&second, &["restore", "--standby"]).code, Some(0));
    load.wait_acknowledged(20).await;
    switch_over(&first, &second).await;
    load.wait_acknowledged(20).await;

    first.kill();
    std::fs::remove_dir_all(first.directory()).unwrap();
    first.restart();
    let sql = second.connect().await;
    switch(&sql).await;
    let id = sql.one("SELECT DISTINCT cluster FROM meridian_information.backups WHERE is_own").await;
    let followed = call(&first, &["restore", "--standby", "--cluster", &id]);
    assert_eq!(followed.code, Some(0), "{followed:?}");
    load.wait_acknowledged(20).await;
    switch_over(&second, &first).await;
    load.wait_acknowledged(20).await;

    let outcomes = load.stop().await;
    check_rows(&first.connect().await, &outcomes).await;
}
