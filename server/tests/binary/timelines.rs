//! Old copies and clones of a cluster on its stores, and stores that a node cannot reach (R44, R45).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use meridian_store::{S3Options, StoreLocation};
use nix::sys::signal::Signal;

use crate::common::{
    LOG_DATA_STEPS, NodeSpec, PATIENCE, ServerCluster, ServerNode, SqlClient, assert_rejected, meridian, until,
};
use crate::tiering::{SUMS, TIER_ALL, fill, segments_in};

const FORK_WARNING: &str = "another timeline of this cluster";
const IS_FULL: &str = "SELECT bytes = bytes_sent FROM meridian_information.backups WHERE is_own ORDER BY number";
const KEEP_NEWEST: &str = "SELECT add_backup_policy(every => '1 day', keep_all => '0 s', keep_daily => '0 s')";

/// A store, and a place for the directories of nodes.
struct Site {
    root: tempfile::TempDir,
    flags: Vec<String>,
}

impl Site {
    /// `purpose` is `backup` or `tier`.
    fn new(purpose: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("store")).unwrap();
        let url = format!("--set={purpose}.url=file://{}/store", root.path().display());
        Self { root, flags: vec![url, "--set=tier.grace=1s".to_owned()] }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn flags(&self) -> Vec<&str> {
        self.flags.iter().map(String::as_str).collect()
    }

    fn run(&self, role: &'static str, directory: &str) -> ServerNode {
        let (data_dir, flags) = (self.path(directory), self.flags.clone());
        let mut node =
            ServerNode::new(NodeSpec { role, name: "n1".to_owned(), directory: data_dir, join: Vec::new(), flags });
        node.run();
        node
    }

    async fn start(&self, directory: &str) -> (ServerNode, SqlClient) {
        let mut node = self.run("all", directory);
        node.wait_ready();
        let sql = node.connect().await;
        (node, sql)
    }

    /// Copies the stopped node to `copy`, and starts it on other ports. A clone that reaches its original ends.
    async fn copy(&self, node: &mut ServerNode) -> SqlClient {
        node.stop();
        copy_directory(node.directory(), &self.path("copy"));
        let (moved, sql) = self.start("original").await;
        *node = moved;
        sql
    }

    fn objects(&self) -> BTreeSet<PathBuf> {
        segments_in(&self.path("store"))
    }

    /// A directory of the only cluster in the store.
    fn directory(&self, name: &str) -> PathBuf {
        fs::read_dir(self.path("store")).unwrap().next().unwrap().unwrap().path().join(name)
    }

    fn release_timelines(&self) {
        fs::rename(self.directory("timelines"), self.path("released")).unwrap();
    }

    /// Makes garbage in the tier and waits for its deletion, so that a collector has also met all earlier garbage.
    async fn await_collection(&self, sql: &SqlClient) {
        let before = self.objects();
        sql.run("CREATE TABLE bait (time int NOT NULL); SELECT create_hypertable('bait', 'time')").await;
        sql.run("INSERT INTO bait VALUES (1)").await;
        sql.run("SELECT tier_chunk(chunk) FROM show_chunks('bait') chunk").await;
        assert!(!self.objects().is_subset(&before));
        sql.run("DROP TABLE bait").await;
        until("the timeline's own garbage is deleted", || self.objects().is_subset(&before)).await;
    }

    fn assert_backups_are_whole(&self) {
        let output = meridian(&["backup", "verify", "--full", &self.flags[0]]);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

pub fn copy_directory(source: &Path, target: &Path) {
    fs::create_dir(target).unwrap();
    for entry in fs::read_dir(source).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &target.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), target.join(entry.file_name())).unwrap();
        }
    }
}

/// The rows of `t` in the backup that these further arguments choose.
async fn restored(sql: &SqlClient, arguments: &str) -> Vec<String> {
    sql.run("DROP TABLE IF EXISTS r").await;
    sql.run(&format!("CALL restore_table('t', new_name => 'r'{arguments})")).await;
    sql.rows("SELECT v FROM r ORDER BY v").await
}

#[tokio::test]
async fn backups_after_a_return_to_an_old_copy_hold_its_rows() {
    let site = Site::new("backup");
    let (mut node, sql) = site.start("original").await;
    sql.run("CREATE TABLE t (v text); INSERT INTO t VALUES ('monday')").await;
    let sql = site.copy(&mut node).await;
    sql.run("INSERT INTO t VALUES ('abandoned')").await;
    for _ in 0..100 {
        sql.run("SELECT FROM t").await;
    }
    sql.run("CALL backup_cluster('abandoned')").await;
    node.stop();
    assert!(!node.log().contains(FORK_WARNING));

    let (mut node, sql) = site.start("copy").await;
    assert_eq!(sql.fail("CALL restore_table('t', 'r')").await.0, "42704");
    sql.run("INSERT INTO t VALUES ('tuesday')").await;
    sql.run("CALL backup_cluster()").await;
    assert_eq!(restored(&sql, "").await, ["monday", "tuesday"]);
    assert_eq!(restored(&sql, ", backup => 'abandoned'").await, ["abandoned", "monday"]);
    until("the fork is reported", || node.log().contains(FORK_WARNING)).await;
    node.restart();
    let sql = node.connect().await;
    sql.run("CALL backup_cluster()").await;
    assert_eq!(sql.rows(IS_FULL).await, ["t", "f"]);

    let (_node, sql) = site.start("empty").await;
    sql.run("CALL restore_cluster()").await;
    assert_eq!(sql.rows("SELECT v FROM t ORDER BY v").await, ["monday", "tuesday"]);
}

#[tokio::test]
async fn a_clone_and_its_original_keep_their_backups_apart_until_one_is_released() {
    let site = Site::new("backup");
    let (mut node, sql) = site.start("original").await;
    sql.run("CREATE TABLE t (v text); INSERT INTO t VALUES ('shared')").await;
    sql.run("CALL backup_cluster()").await;
    let announcements = || fs::read_dir(site.directory("timelines")).map_or(0, Iterator::count);
    let (before, original) = (announcements(), site.copy(&mut node).await);
    until("the start is announced", || announcements() != before).await;
    let (clone_node, clone) = site.start("copy").await;
    assert_eq!(clone.fail("CALL drop_backup('backup-1')").await.0, "55006");
    for round in 0..5 {
        let step = async |sql: &SqlClient, name: &str| {
            let value = format!("{name} {round}");
            sql.run(&format!("UPDATE t SET v = '{value}'")).await;
            sql.run("CALL backup_cluster()").await;
            assert_eq!(restored(sql, "").await, [value]);
        };
        tokio::join!(step(&original, "original"), step(&clone, "clone"));
    }
    let counts = "SELECT count(*) FILTER (WHERE is_own), count(*) FROM meridian_information.backups";
    assert_eq!([original.one(counts).await, clone.one(counts).await], ["6|11", "6|11"]);
    clone.run(KEEP_NEWEST).await;
    clone.wait_for(counts, &["2|7"]).await;
    clone.wait_for("SELECT count(*) FROM meridian_information.backup_progress", &["0"]).await;
    site.assert_backups_are_whole();
    assert_eq!(restored(&original, "").await, ["original 4"]);

    drop(clone_node);
    site.release_timelines();
    original.run(KEEP_NEWEST).await;
    original.wait_for(counts, &["1|1"]).await;
    site.assert_backups_are_whole();
}

#[tokio::test]
async fn a_backup_of_a_release_without_timelines_is_restored_but_not_inherited() {
    let site = Site::new("backup");
    let (_node, sql) = site.start("original").await;
    sql.run("CREATE TABLE t (v text); INSERT INTO t VALUES ('monday')").await;
    sql.run("CALL backup_cluster()").await;
    let url = format!("file://{}", site.path("store").display());
    let store = StoreLocation::parse(&url, &S3Options::default(), PATIENCE).unwrap().open().await.unwrap();
    let mut backup = store.backups(store.clusters().await.unwrap()[0]).await.unwrap().backups.remove(0);
    backup.descriptor.timeline = None;
    store.publish(&backup).await.unwrap();
    assert_eq!(restored(&sql, "").await, ["monday"]);
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL backup_cluster()").await;
    assert_eq!(sql.rows(IS_FULL).await, ["t", "t", "f"]);
}

#[tokio::test]
async fn no_backup_goes_into_the_mount_point_of_a_missing_share() {
    let site = Site::new("backup");
    let (mut node, sql) = site.start("original").await;
    sql.run("CALL backup_cluster()").await;
    let descriptors = site.directory("backups");
    fs::rename(site.path("store"), site.path("away")).unwrap();
    fs::create_dir(site.path("store")).unwrap();
    node.restart();
    let sql = node.connect().await;
    for call in ["backup_cluster('important')", "backup_cluster(full => true)", "drop_backup('backup-1')"] {
        assert_eq!(sql.fail(&format!("CALL {call}")).await.0, "58030");
    }
    assert_eq!(fs::read_dir(site.path("store")).unwrap().count(), 0);

    // A store that was emptied on purpose takes backups, and so does one at another URL.
    fs::create_dir_all(descriptors).unwrap();
    until("the start is announced", || site.directory("timelines").exists()).await;
    sql.run("CALL backup_cluster()").await;
    until("the gap is reported", || node.log().contains("lacks this cluster's last backup")).await;
    let other = Site::new("backup");
    node.spec_mut().flags.clone_from(&other.flags);
    node.restart();
    node.connect().await.run("CALL backup_cluster()").await;
    other.assert_backups_are_whole();
}

#[tokio::test]
async fn share_unmounted_during_a_wait_is_not_written() {
    let site = Site::new("tier");
    let cluster = ServerCluster::start_with(1, 1, &[&site.flags()[..], &[LOG_DATA_STEPS]].concat());
    let sql = cluster.connect().await;
    fill(&sql, 1).await;

    cluster.access[0].signal(Signal::SIGSTOP);
    let count_announcements = || cluster.data[0].log().matches("advancing the timeline").count();
    let before = count_announcements();
    until("an announcement waits for the meta group", || count_announcements() > before).await;

    fs::rename(site.path("store"), site.path("away")).unwrap();
    fs::create_dir(site.path("store")).unwrap();
    let count_failures = || cluster.data[0].log().matches("could not announce the timeline in").count();
    let earlier_failures = count_failures();
    cluster.access[0].signal(Signal::SIGCONT);
    until("the announcement fails", || count_failures() > earlier_failures).await;
    assert_eq!(fs::read_dir(site.path("store")).unwrap().count(), 0);
}

#[tokio::test]
async fn an_old_copy_deletes_neither_the_newer_nor_the_shared_objects() {
    let site = Site::new("tier");
    let (mut node, sql) = site.start("original").await;
    fill(&sql, 1).await;
    sql.run("SELECT tier_chunk(chunk) FROM show_chunks('m', older_than => 100) chunk").await;
    let shared = site.objects();
    site.copy(&mut node).await.run(TIER_ALL).await;
    node.stop();
    assert!(!node.log().contains(FORK_WARNING));

    let (old, sql) = site.start("copy").await;
    sql.run("DROP TABLE m").await;
    site.await_collection(&sql).await;
    assert_eq!(site.objects().len(), 4);
    until("the fork is reported", || old.log().contains(FORK_WARNING)).await;
    drop(old);

    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.one(SUMS).await, "4000|4000");
    sql.run("DROP TABLE m").await;
    site.await_collection(&sql).await;
    until("only the shared objects are left", || site.objects() == shared).await;
    site.release_timelines();
    let origins = || fs::read_dir(site.directory("tier/origins")).unwrap().count();
    until("the tier is empty", || site.objects().len() + origins() == 0).await;
}

#[tokio::test]
async fn a_clone_and_its_original_tier_the_same_chunks() {
    let site = Site::new("tier");
    let (mut node, sql) = site.start("original").await;
    fill(&sql, 1).await;
    let original = site.copy(&mut node).await;
    let (_node, clone) = site.start("copy").await;
    clone.run("INSERT INTO m VALUES (5, 99, 7)").await;
    tokio::join!(original.run(TIER_ALL), clone.run(TIER_ALL));
    site.await_collection(&original).await;
    site.await_collection(&clone).await;
    assert_eq!(site.objects().len(), 8);
    assert_eq!([original.one(SUMS).await, clone.one(SUMS).await], ["4000|4000", "4001|4007"]);
}

#[tokio::test]
async fn tiered_chunks_move_only_to_a_node_that_finds_their_objects() {
    let (site, unmounted) = (Site::new("tier"), Site::new("tier"));
    let mut cluster = ServerCluster::start_with(1, 1, &site.flags());
    let sql = cluster.connect().await;
    fill(&sql, 1).await;
    sql.run(TIER_ALL).await;
    let has_moved = "SELECT count(*) > 0 FROM meridian_information.placement WHERE 'dn2' = ANY (in_sync)";
    cluster.add_data("dn2", &[]);
    until("a copy is refused", || cluster.data[0].log().contains("dn2 has no tier.url")).await;
    assert_eq!([sql.one(has_moved).await, sql.one(SUMS).await], ["f", "4000|4000"]);

    cluster.data[1].spec_mut().flags.extend(unmounted.flags.clone());
    cluster.data[1].restart();
    until("a copy is refused", || cluster.data[0].log().contains("dn2: the tier is not available")).await;
    assert_eq!([sql.one(has_moved).await, sql.one(SUMS).await], ["f", "4000|4000"]);

    // The call fails if the node has written into the mount point.
    fs::remove_dir(unmounted.path("store")).unwrap();
    std::os::unix::fs::symlink(site.path("store"), unmounted.path("store")).unwrap();
    sql.wait_for(has_moved, &["t"]).await;
    assert_eq!(sql.one(SUMS).await, "4000|4000");
}

#[tokio::test]
async fn a_replica_that_returns_without_the_tier_rejoins_only_its_local_chunks() {
    let site = Site::new("tier");
    let mut cluster = ServerCluster::start_with(1, 2, &site.flags());
    let sql = cluster.connect().await;
    fill(&sql, 2).await;
    sql.run("SELECT tier_chunk(chunk) FROM show_chunks('m', older_than => 100) chunk").await;
    let in_sync = "SELECT count(*) FROM meridian_information.placement WHERE 'dn2' = ANY (in_sync)";
    cluster.data[1].stop();
    sql.wait_for(in_sync, &["0"]).await;
    cluster.data[1].spec_mut().flags.retain(|flag| *flag != site.flags[0]);
    cluster.data[1].restart();
    sql.wait_for(in_sync, &["2"]).await;
    sql.run("UPDATE m SET v = 2 WHERE device <= 10").await;
    assert_eq!([sql.one(SUMS).await, sql.one(in_sync).await], ["4000|6000", "2"]);
    cluster.data[1].spec_mut().flags.push(site.flags[0].clone());
    cluster.data[1].restart();
    sql.wait_for(in_sync, &["4"]).await;
}

#[tokio::test]
async fn a_data_node_that_a_recovery_has_left_out_keeps_its_objects_and_returns_in_the_next() {
    let site = Site::new("tier");
    let mut cluster = ServerCluster::start_with(1, 1, &site.flags());
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE early (id serial PRIMARY KEY); INSERT INTO early DEFAULT VALUES").await;
    cluster.data[0].kill();
    sql.wait_for("SELECT max(live_copies) FROM meridian_information.placement", &["0"]).await;
    cluster.add_data("dn2", &site.flags());
    cluster.data[1].wait_ready();
    fill(&sql, 1).await;
    sql.run(TIER_ALL).await;
    cluster.access[0].kill();
    cluster.data[0].run();
    let recover = |founder: &ServerNode, count: usize| {
        let addresses = cluster.data[..count].iter().map(ServerNode::cluster_address).collect::<Vec<_>>().join(",");
        meridian(&["cluster", "recover", "--yes", "--cluster", &founder.cluster_address(), "--data-nodes", &addresses])
    };

    let mut first = site.run("access", "first");
    assert!(recover(&first, 1).stdout.contains("is recovered"));
    let sql = first.connect().await;
    site.await_collection(&sql).await;
    assert_eq!(site.objects().len(), 4);
    sql.run("INSERT INTO early DEFAULT VALUES; CREATE TABLE later AS SELECT 1 AS v").await;
    assert_rejected(&recover(&first, 2), "is not part of the recovered cluster");

    let second = site.run("access", "second");
    assert_rejected(&recover(&second, 2), "public.later");
    sql.run("DROP TABLE later").await;
    sql.run("INSERT INTO early DEFAULT VALUES").await;
    first.kill();
    let output = recover(&second, 2);
    assert!(output.stdout.contains("is recovered"), "{output:?}");
    let sql = second.connect().await;
    sql.run("INSERT INTO early DEFAULT VALUES").await;
    assert_eq!([sql.one(SUMS).await, sql.one("SELECT count(*) FROM early").await], ["4000|4000", "4"]);
    sql.run("DROP TABLE m").await;
    until("the cluster has one timeline again", || site.objects().is_empty()).await;
    cluster.assert_no_panic();
}
