//! `meridian cluster recover`: a new meta group from the views of the data nodes (R29).

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_cluster::credentials::{CertificateFiles, TlsCredentials};
use meridian_cluster::{CatalogView, ChannelPool};
use meridian_proto::catalog::CatalogDelta;
use meridian_proto::wire::founder_client::FounderClient;
use meridian_proto::wire::recovery_client::RecoveryClient;
use meridian_proto::{Rejection, WIRE_VERSION, wire};
use nix::sys::signal::Signal;

use crate::common::{
    BackgroundLoad, NodeSpec, PATIENCE, ProgramOutput, ServerCluster, ServerNode, SmallDisk, SqlClient, TestCerts,
    assert_rejected, changes, check_rows, log_in, meridian, snapshot, until,
};

const TABLE: &str = "
    CREATE TABLE m (time timestamptz NOT NULL, id bigserial, v int);
    SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
    INSERT INTO m (time, v) VALUES ('2024-01-01', 1), ('2024-01-02', 2), ('2024-01-03', 4)";

const TWO_REPLICAS: &str = "SELECT set_replication_factor('m', 2)";

/// The sum of `m`, and whether its ids differ.
const SUM: &str = "SELECT sum(v), count(DISTINCT id) = count(*) FROM m";

/// An access node with an empty directory beside the directory of `other`.
fn empty_access_node(other: &ServerNode, name: &str, join: Option<&ServerNode>) -> ServerNode {
    let (directory, join) =
        (other.directory().with_file_name(name), join.map(ServerNode::cluster_address).into_iter().collect());
    let mut node =
        ServerNode::new(NodeSpec { role: "access", name: name.to_owned(), directory, join, flags: Vec::new() });
    node.run();
    node
}

/// Kills all access nodes, and starts an empty one.
fn lose_access_nodes(cluster: &mut ServerCluster) -> ServerNode {
    cluster.access.iter_mut().for_each(ServerNode::kill);
    empty_access_node(&cluster.access[0], "new1", None)
}

fn recover(founder: &ServerNode, data: &ServerNode, flags: &[&str]) -> ProgramOutput {
    let (founder, data) = (founder.cluster_address(), data.cluster_address());
    meridian(&[&["cluster", "recover", "--cluster", &founder, "--data-nodes", &data], flags].concat())
}

#[track_caller]
fn assert_recovers(founder: &mut ServerNode, data: &ServerNode, flags: &[&str]) -> String {
    let output = recover(founder, data, &[flags, &["--yes"]].concat());
    assert!(output.code == Some(0) && output.stdout.contains("is recovered"), "{output:?}");
    founder.wait_ready();
    output.stdout
}

fn data_node(node: &ServerNode) -> RecoveryClient<tonic::transport::Channel> {
    RecoveryClient::new(ChannelPool::new().channel(&node.cluster_address()))
}

/// Waits until the view in a node's directory meets a condition.
async fn stored_view(node: &ServerNode, is_wanted: impl Fn(&CatalogView) -> bool) -> CatalogView {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Ok(whole) = data_node(node).read_view(wire::ReadViewRequest {}).await {
            let view = CatalogView::default().apply(&CatalogDelta::try_from(whole.into_inner()).unwrap()).unwrap();
            if is_wanted(&view) {
                return view;
            }
        }
        assert!(Instant::now() < deadline, "{} has not stored the view", node.name());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The first step of a recovery, for one node. Returns the id of the cluster.
async fn fence(node: &ServerNode, generation: wire::Generation) -> String {
    let found = data_node(node).survey(wire::SurveyRequest {}).await.unwrap().into_inner();
    let request =
        wire::FenceRequest { cluster_id: found.cluster_id.clone(), node: found.node, generation: Some(generation) };
    data_node(node).fence(request).await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    while !data_node(node).read_fence(wire::ReadFenceRequest {}).await.is_ok_and(|fence| fence.get_ref().is_stopped) {
        assert!(Instant::now() < deadline, "{} does not stop", node.name());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    found.cluster_id
}

#[track_caller]
fn assert_ends_as_replaced(node: &mut ServerNode) {
    assert_eq!(node.wait_end().code(), Some(1));
    assert!(node.log().contains("has replaced this node's meta group"), "{}", node.log());
}

#[tokio::test]
async fn rows_and_objects_outlive_all_access_nodes() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    for statement in [
        "CREATE ROLE reader LOGIN PASSWORD 'secret'; GRANT SELECT ON m TO reader",
        "CREATE VIEW total AS SELECT sum(v) FROM m",
        "CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql AS 'SELECT 2 * $1'",
        "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
         SELECT time_bucket('1 day', time) AS day, sum(v) AS v FROM m GROUP BY 1",
        "SELECT add_retention_policy('m', INTERVAL '100 years')",
        "CREATE SEQUENCE s; SELECT max(nextval('s')) FROM generate_series(1, 100)",
        "INSERT INTO m (time, v) VALUES ('2024-01-02', 8), ('2024-01-04', 16)",
        "SELECT drop_chunks('m', older_than => '2024-01-02'::timestamptz)",
        "CREATE TABLE gone (v int); INSERT INTO gone VALUES (1)",
    ] {
        sql.run(statement).await;
    }
    let dropped: u32 = sql.one("SELECT 'gone'::regclass::oid").await.parse().unwrap();
    let password = "SELECT rolpassword FROM pg_authid WHERE rolname = 'reader'";
    let verifier = sql.one(password).await;
    sql.run("DROP TABLE gone").await;
    sql.run("BEGIN; CREATE TABLE open (v int); INSERT INTO open VALUES (1)").await;
    sql.run("INSERT INTO m (time, v) VALUES ('2024-01-02', 1000), ('2024-01-03', 1000)").await;

    let mut founder = lose_access_nodes(&mut cluster);
    cluster.data[1].kill();
    cluster.data[1].run();
    assert_rejected(&recover(&founder, &cluster.data[1], &[]), "was not confirmed");
    assert!(!cluster.data[0].directory().join("data/fence").exists());
    let findings = assert_recovers(&mut founder, &cluster.data[1], &[]);
    assert!(findings.contains("dn1") && findings.contains("dn2"), "{findings}");

    let mut second = empty_access_node(&founder, "new2", Some(&founder));
    second.wait_ready();
    let sql = second.connect().await;
    assert_eq!(sql.one("SELECT twice(sum::int) FROM total").await, "60");
    assert_eq!(sql.one(password).await, verifier);
    assert_eq!(sql.one("SELECT has_table_privilege('reader', 'm', 'SELECT'), nextval('s') > 100").await, "t|t");
    let jobs = "SELECT count(*) FROM timescaledb_information.jobs WHERE proc_name = 'policy_retention'";
    assert_eq!(sql.one(jobs).await, "1");
    sql.run("INSERT INTO m (time, v) VALUES ('2024-01-02', 32), ('2024-01-09', 64); CREATE TABLE open (v int)").await;
    assert_eq!(sql.one(SUM).await, "126|t");
    assert_eq!(sql.one(&format!("SELECT 'open'::regclass::oid > {dropped}")).await, "t");
    sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(sql.rows("SELECT v FROM daily ORDER BY day").await, ["42", "4", "16", "64"]);
    assert_eq!(sql.rows("SELECT DISTINCT chunk_name LIKE '%chunk' FROM timescaledb_information.chunks").await, ["t"]);
    stored_view(&cluster.data[0], |view| view.all_dropping().count() + view.pending_ddls().count() == 0).await;

    cluster.data.iter_mut().for_each(ServerNode::restart);
    sql.wait_for(SUM, &["126|t"]).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_node_that_missed_the_last_changes_does_not_hide_them() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(&TABLE.replace("INSERT", &format!("{TWO_REPLICAS}; COMMIT; INSERT"))).await;
    cluster.data[0].kill();
    sql.run("INSERT INTO m (time, v) VALUES ('2024-01-01', 8), ('2024-01-02', 16), ('2024-01-03', 32)").await;
    sql.run("INSERT INTO m (time, v) VALUES ('2024-02-01', 64)").await;
    let mut founder = lose_access_nodes(&mut cluster);
    cluster.data[0].run();
    cluster.data[1].kill();
    let output = recover(&founder, &cluster.data[0], &["--yes", "--timeout", "2"]);
    assert_rejected(&output, "data node \"dn2\" does not answer");
    cluster.data[1].run();
    assert_recovers(&mut founder, &cluster.data[0], &[]);
    let sql = founder.connect().await;
    sql.wait_for(SUM, &["127|t"]).await;
    stored_view(&cluster.data[1], |view| view.chunks().all(|chunk| chunk.in_sync.len() == 2)).await;
    cluster.data[1].kill();
    sql.wait_for(SUM, &["127|t"]).await;
}

#[tokio::test]
async fn former_majority_exits_after_recovery() {
    let mut cluster = ServerCluster::start(3, 2);
    cluster.wait_voters(3);
    let loader = BackgroundLoad::start(&[cluster.access[0].sql_port()], 2).await;
    loader.wait_acknowledged(10).await;
    let mut founder = empty_access_node(&cluster.access[0], "new1", None);
    assert_rejected(&recover(&founder, &cluster.data[0], &["--yes"]), "still has a quorum");
    cluster.access[1..].iter().for_each(|node| node.signal(Signal::SIGSTOP));
    cluster.access[0].kill();
    let outcomes = loader.stop().await;
    cluster.access[0].run();
    assert_recovers(&mut founder, &cluster.data[0], &[]);
    assert_ends_as_replaced(&mut cluster.access[0]);

    cluster.access[1..].iter().for_each(|node| node.signal(Signal::SIGCONT));
    cluster.data[0].restart();
    cluster.access[1..].iter_mut().for_each(assert_ends_as_replaced);
    assert_rejected(&cluster.access[1].run_to_failure(), "has replaced this node's meta group");
    assert!(cluster.data.iter_mut().all(ServerNode::is_running));
    check_rows(&founder.connect().await, &outcomes).await;
}

#[tokio::test]
async fn a_node_that_was_given_up_is_rejected_and_keeps_its_files() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(&TABLE.replace(" m ", " single ").replace("'m'", "'single'")).await;
    sql.run(&TABLE.replace("INSERT", &format!("{TWO_REPLICAS}; COMMIT; INSERT"))).await;
    let mut founder = lose_access_nodes(&mut cluster);
    assert_rejected(&recover(&founder, &cluster.data[0], &["--yes", "--without", "dn2"]), "still runs");
    cluster.data[1].kill();
    let misspelt = recover(&founder, &cluster.data[0], &["--yes", "--without", "dn2,dn7"]);
    assert_rejected(&misspelt, "there is no data node \"dn7\"");
    let findings = assert_recovers(&mut founder, &cluster.data[0], &["--without", "dn2"]);
    assert!(findings.contains("chunks of public.single") && !findings.contains("public.m"), "{findings}");
    let sql = founder.connect().await;
    sql.wait_for(SUM, &["7|t"]).await;
    assert_eq!(sql.fail("SELECT sum(v) FROM single").await.0, "57P03", "a lost chunk is not an empty one");

    let before = snapshot(cluster.data[1].directory());
    cluster.data[1].spec_mut().join = vec![founder.cluster_address()];
    assert_rejected(&cluster.data[1].run_to_failure(), "data node \"dn2\" was given up");
    assert_eq!(changes(&before, &snapshot(cluster.data[1].directory())), [] as [&Path; 0]);
    sql.run("DROP TABLE single").await;
    sql.run("SELECT delete_data_node('dn2', force => true)").await;
}

#[tokio::test]
async fn an_interrupted_recovery_is_repeated() {
    let mut cluster = ServerCluster::start(1, 2);
    cluster.connect().await.run(TABLE).await;
    let mut first = lose_access_nodes(&mut cluster);
    // The first attempt ends after one fence, the second before the data nodes are directed.
    fence(&cluster.data[0], wire::Generation { number: 1, mark: 1 }).await;
    let generation = wire::Generation { number: 2, mark: 2 };
    let (cluster_id, _) = tokio::join!(fence(&cluster.data[0], generation), fence(&cluster.data[1], generation));
    let mut views = [stored_view(&cluster.data[0], |_| true).await, stored_view(&cluster.data[1], |_| true).await];
    views.sort_by_key(CatalogView::version);
    let view = Some(views[1].delta_since(&CatalogView::default()).into());
    let generation = Some(generation);
    let request = wire::FoundRequest { wire_version: WIRE_VERSION, cluster_id, generation, view, given_up: Vec::new() };
    FounderClient::new(ChannelPool::new().channel(&first.cluster_address())).found(request).await.unwrap();
    first.restart();
    cluster.data[1].kill();
    cluster.data[1].run();
    assert!(assert_recovers(&mut first, &cluster.data[0], &[]).contains("completing"));
    assert!(assert_recovers(&mut first, &cluster.data[0], &[]).contains("completing"));
    first.connect().await.run("INSERT INTO m (time, v) VALUES ('2024-01-01', 8), ('2024-03-01', 16)").await;

    // The third attempt has fenced one node when the recovered group is lost too.
    first.kill();
    fence(&cluster.data[1], wire::Generation { number: 3, mark: 3 }).await;
    let mut second = empty_access_node(&first, "new2", None);
    assert_recovers(&mut second, &cluster.data[0], &[]);
    let sql = second.connect().await;
    sql.run("INSERT INTO m (time, v) VALUES ('2024-03-01', 32)").await;
    assert_eq!(sql.one(SUM).await, "63|t");
}

#[tokio::test]
async fn ddl_and_rows_in_doubt_end_alike() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    sql.run("CREATE TABLE first (v int); COMMIT; INSERT INTO first VALUES (0)").await;
    let has_chunk = |view: &CatalogView| {
        let table = view.table_by_name("public", "first")?;
        Some(view.node(view.chunks_of(table.id).next()?.primary)?.name.clone())
    };
    let holder = has_chunk(&stored_view(&cluster.data[0], |view| has_chunk(view).is_some()).await).unwrap();
    cluster.data.sort_by_key(|node| node.name() != holder);
    sql.run("BEGIN; INSERT INTO first VALUES (1); CREATE TABLE doubt (v int); INSERT INTO doubt VALUES (1)").await;
    sql.run(
        "INSERT INTO m (time, v) VALUES ('2024-01-01', 8), ('2024-01-02', 16); SELECT count(*) FROM m, first, doubt",
    )
    .await;
    cluster.data[0].signal(Signal::SIGSTOP);
    let commit = tokio::spawn(async move { sql.client.batch_execute("COMMIT").await });
    stored_view(&cluster.data[1], |view| view.pending_ddls().any(|ddl| ddl.in_doubt().is_some())).await;
    let mut founder = lose_access_nodes(&mut cluster);
    assert!(commit.await.unwrap().is_err());
    cluster.data[0].signal(Signal::SIGCONT);
    assert_recovers(&mut founder, &cluster.data[0], &[]);
    stored_view(&cluster.data[1], |view| view.pending_ddls().count() == 0).await;
    let sql = founder.connect().await;
    let doubt = sql.try_rows("SELECT v FROM doubt").await.ok();
    let found = (sql.one("SELECT sum(v) FROM first").await, doubt, sql.one(SUM).await);
    let (committed, aborted) = (("1".into(), Some(vec!["1".into()]), "31|t".into()), ("0".into(), None, "7|t".into()));
    assert!(found == committed || found == aborted, "{found:?}");
}

#[tokio::test]
async fn processes_with_both_roles_recover_among_themselves() {
    let mut first = ServerNode::start_with(&["--shards", "1"]);
    let (directory, join) = (first.directory().with_file_name("n2"), vec![first.cluster_address()]);
    let flags = vec!["--shards=1".to_owned()];
    let mut second = ServerNode::new(NodeSpec { role: "all", name: "n2".to_owned(), directory, join, flags });
    second.run();
    second.wait_ready();
    first.connect().await.run(TABLE).await;
    first.kill();
    std::fs::remove_dir_all(first.directory().join("meta")).unwrap();
    first.run();
    until("the node waits", || first.log().contains("waiting for `meridian cluster recover`")).await;
    assert_recovers(&mut second, &first, &[]);
    assert!(second.directory().join("meta.1/identity").exists());
    first.wait_ready();
    first.connect().await.run("INSERT INTO m (time, v) VALUES ('2024-01-01', 8), ('2024-01-02', 16)").await;
    first.kill();
    second.kill();
    first.run();
    second.run();
    first.wait_ready();
    SqlClient::connect(second.sql_port()).await.wait_for(SUM, &["31|t"]).await;
}

#[tokio::test]
async fn a_damaged_view_stops_no_node_and_is_not_relied_on() {
    let mut cluster = ServerCluster::start(1, 2);
    cluster.connect().await.run(TABLE).await;
    let damage = |node: &ServerNode| std::fs::write(node.directory().join("data/view"), "rot").unwrap();
    cluster.data[0].kill();
    damage(&cluster.data[0]);
    cluster.data[0].restart();
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE later (v int)").await;
    for node in &cluster.data {
        stored_view(node, |view| view.table_by_name("public", "later").is_some()).await;
    }
    let older = std::fs::read(cluster.data[1].directory().join("data/view")).unwrap();
    sql.run("INSERT INTO later VALUES (1)").await;
    let mut founder = lose_access_nodes(&mut cluster);
    // A change that has only reached one of the nodes would make the other one's copy too old.
    let mut versions = Vec::new();
    for node in &mut cluster.data {
        node.kill();
        node.run();
        versions.push((stored_view(node, |_| true).await.version(), node.name().to_owned()));
    }
    let newest = versions.into_iter().max().unwrap().1;
    cluster.data.sort_by_key(|node| node.name() != newest);
    let path = cluster.data[0].directory().join("data/view");
    let whole = std::fs::read(&path).unwrap();
    cluster.data.iter().for_each(damage);
    assert_rejected(&recover(&founder, &cluster.data[0], &["--yes"]), "has a readable copy of the catalog");
    std::fs::write(&path, older).unwrap();
    assert_rejected(&recover(&founder, &cluster.data[0], &["--yes"]), "has acted on catalog version");
    std::fs::write(&path, whole).unwrap();
    assert_recovers(&mut founder, &cluster.data[0], &[]);
    assert_eq!(founder.connect().await.one("SELECT sum(v) + (SELECT v FROM later) FROM m").await, "8");
}

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn catalog_view_is_stored_on_full_disk() {
    let disk = SmallDisk::new(96);
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data_on(&disk, "dn1", &["--shards", "1", "--set", "data.wal_file=4MiB"]);
    cluster.wait_ready();
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    disk.fill();
    sql.run("CREATE VIEW total AS SELECT sum(v) FROM m").await;
    stored_view(&cluster.data[0], |view| view.objects().any(|object| object.name == "total")).await;
    let mut founder = lose_access_nodes(&mut cluster);
    assert_rejected(&recover(&founder, &cluster.data[0], &["--yes"]), "the disk is full");
    disk.free();
    assert_recovers(&mut founder, &cluster.data[0], &[]);
    assert_eq!(founder.connect().await.one("SELECT * FROM total").await, "7");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn with_certificates_no_data_node_and_no_other_client_may_recover() {
    let certs = TestCerts::new("setup --access an1=127.0.0.1 an2=127.0.0.1 --data dn1=127.0.0.1");
    certs.create("create-client alice");
    let mut lost = certs.node("access", "an1", None);
    lost.run();
    let operator = certs.path("meridian");
    assert_eq!(
        meridian(&["cluster", "init", "--cluster", &lost.cluster_address(), "--certs", &operator]).code,
        Some(0)
    );
    let mut data = certs.node("data", "dn1", Some(&lost));
    data.run();
    data.wait_ready();
    lost.wait_ready();
    let login = format!("{} password={}", certs.verified(), certs.password());
    assert_eq!(log_in(&lost, &login, TABLE).code, Some(0));
    lost.kill();
    let mut founder = certs.node("access", "an2", None);
    founder.run();
    let (node, client) = (certs.path("dn1"), certs.path("alice"));
    for files in [CertificateFiles::of_node(Path::new(&node)), CertificateFiles::of_client(Path::new(&client))] {
        let channels = ChannelPool::with_credentials(Some(Arc::new(TlsCredentials::open(files).unwrap())));
        let mut data = RecoveryClient::new(channels.channel(&data.cluster_address()));
        let mut founder = FounderClient::new(channels.channel(&founder.cluster_address()));
        for status in [
            data.read_view(wire::ReadViewRequest {}).await.unwrap_err(),
            data.fence(wire::FenceRequest::default()).await.unwrap_err(),
            data.direct(wire::DirectRequest::default()).await.unwrap_err(),
            founder.found(wire::FoundRequest::default()).await.unwrap_err(),
        ] {
            assert_eq!(Rejection::from_status(status).sqlstate(), "42501");
        }
    }
    assert_recovers(&mut founder, &data, &["--certs", &operator]);
    assert_eq!(log_in(&founder, &login, SUM).stdout, "7|t\n");
}
