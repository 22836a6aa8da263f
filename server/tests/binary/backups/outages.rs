//! S3 fails, hangs and forgets, and backups, restores and tiered queries get through with a bounded number of requests.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use super::faults::{ROWS, fill};
use super::{call, metric};
use crate::common::{HttpFault, HttpRequest, S3Server, ServerNode};

const TIER_ALL: &str = "SELECT count(tier_chunk(chunk)) FROM show_chunks('t') chunk";
const PROGRESS: &str = "SELECT operation, chunks_done, chunks FROM meridian_information.backup_progress";

fn start_node(server: &S3Server, flags: &[&str]) -> ServerNode {
    ServerNode::start_with(&[&[server.config_flag().as_str(), "--set=backup.url=s3://bucket/b"], flags].concat())
}

/// Segments are the only large objects of these tests.
fn is_segment(request: &HttpRequest, method: &str) -> bool {
    let bytes = request.header("range").and_then(|range| range.rsplit('-').next()).or(request.header("content-length"));
    request.method == method && bytes.is_some_and(|bytes| bytes.parse::<u64>().unwrap() > 20_000)
}

fn take_segments(server: &S3Server, method: &str) -> BTreeSet<String> {
    let requests = server.proxy.take_requests().into_iter();
    requests.filter(|request| is_segment(request, method)).map(|request| request.target).collect()
}

fn fail_after_three_segments(server: &S3Server, method: &'static str, fault: HttpFault) {
    let mut count = 0;
    server.proxy.inject(move |request| {
        count += u32::from(is_segment(request, method));
        (is_segment(request, method) && count > 3).then(|| fault.clone())
    });
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn thirty_seconds_of_errors_fail_no_backup_restore_or_query() {
    let server = S3Server::start().await;
    let node = start_node(&server, &["--set=tier.url=s3://bucket/t", "--set=tier.cache_size=1"]);
    let (sql, restorer, reader) = (node.connect().await, node.connect().await, node.connect().await);
    let expected = fill(&sql).await;
    sql.run("CALL backup_cluster('first')").await;
    sql.run(TIER_ALL).await;
    let (started, mut errors) =
        (Instant::now(), [(503, "SlowDown"), (500, "InternalError"), (429, "Busy"), (400, "RequestTimeout")]);
    // The operations get as far as their data nodes.
    server.proxy.inject(move |request| {
        errors.rotate_left(1);
        let moves_rows = is_segment(request, "GET") || is_segment(request, "PUT");
        (moves_rows && started.elapsed() < Duration::from_secs(30))
            .then_some(HttpFault::Error(errors[0].0, errors[0].1))
    });
    let query = async {
        reader.run("SET statement_timeout = '1s'").await;
        assert_eq!(reader.fail(ROWS).await.0, "57014");
        reader.run("RESET statement_timeout").await;
        assert_eq!(reader.one(ROWS).await, expected);
    };
    sql.run("CREATE TABLE fresh AS SELECT random() FROM generate_series(1, 5000)").await;
    tokio::join!(query, sql.run("CALL backup_cluster()"), restorer.run("CALL restore_table('t', 'copy', 'first')"));
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, expected);
    for store in ["backup", "tier"] {
        assert!(metric(&node, &format!("meridian_store_retries_total{{store=\"{store}\"}}")) > 0);
        assert_eq!(metric(&node, &format!("meridian_store_failures_total{{store=\"{store}\"}}")), 0);
    }
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn requests_that_hang_or_lose_their_answers_are_repeated() {
    let server = S3Server::start().await;
    let node =
        start_node(&server, &["--set=backup.timeout=24s", "--set=s3.checksums=true", "--set=s3.single_deletes=true"]);
    let sql = node.connect().await;
    // One segment takes several requests.
    sql.run("CREATE TABLE wide AS SELECT gen_random_uuid() a, gen_random_uuid() b FROM generate_series(1, 300000)")
        .await;
    let (mut hung, mut cut) = (HashSet::new(), HashSet::new());
    server.proxy.inject(move |request| match request.method.clone() {
        method if is_segment(request, &method) && hung.insert(method.clone()) => Some(HttpFault::Hang),
        method if cut.insert((method.clone(), request.target.clone())) => Some(HttpFault::CutAnswer),
        _ => Some(HttpFault::Delay(Duration::from_millis(5))),
    });
    for statement in ["CALL backup_cluster('only')", "CALL restore_table('wide', 'copy')", "CALL drop_backup('only')"] {
        sql.run(statement).await;
    }
    let ends = |table: &str| format!("SELECT count(*), min(a::text), max(b::text) FROM {table}");
    assert_eq!(sql.one(&ends("copy")).await, sql.one(&ends("wide")).await);
    assert_eq!(metric(&node, "meridian_store_failures_total{store=\"backup\"}"), 0);
    let requests = server.proxy.take_requests();
    assert!(requests.iter().any(|request| request.target.contains("partNumber=2")));
    assert!(
        requests.iter().all(|request| request.method != "PUT" || request.header("x-amz-checksum-sha256").is_some())
    );
    assert!(requests.iter().all(|request| !request.target.contains("?delete")));
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn interrupted_backup_and_restore_resume() {
    let server = S3Server::start().await;
    let (mut source, mut target) = (start_node(&server, &[]), start_node(&server, &[]));
    let expected = fill(&source.connect().await).await;
    for (node, operation, method) in [(&mut source, "backup", "PUT"), (&mut target, "restore", "GET")] {
        let (sql, watcher, statement) =
            (node.connect().await, node.connect().await, format!("CALL {operation}_cluster()"));
        fail_after_three_segments(&server, method, HttpFault::Hang);
        let (killed, ()) = tokio::join!(sql.try_rows(&statement), async {
            watcher.wait_for(PROGRESS, &[&format!("{operation}|3|4")]).await;
            node.restart();
        });
        assert!(killed.is_err());
        let sql = node.connect().await;
        sql.wait_for(&format!("{PROGRESS} WHERE operation = '{operation}'"), &[]).await;
        server.proxy.heal();
        server.proxy.take_requests();
        sql.run(&statement).await;
        assert_eq!((take_segments(&server, method).len(), &sql.one(ROWS).await), (1, &expected), "{operation}");
    }
    let sql = source.connect().await;
    for (statement, method) in [
        ("CALL backup_cluster(full => true)", "PUT"),
        ("CALL restore_table('t', 'copy')", "GET"),
        ("CALL restore_database('meridian', 'copy')", "GET"),
    ] {
        fail_after_three_segments(&server, method, HttpFault::Error(403, "AccessDenied"));
        let (sqlstate, message) = sql.fail(statement).await;
        assert!(sqlstate == "58030" && message.contains("table \"public.t\""), "{sqlstate} {message}");
        server.proxy.heal();
        server.proxy.take_requests();
        sql.run(statement).await;
        assert_eq!(take_segments(&server, method).len(), 1, "{statement}");
    }
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, expected);
    assert!(sql.rows(PROGRESS).await.is_empty());
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn the_requests_of_a_backup_do_not_grow_with_the_backups_kept() {
    let server = S3Server::start().await;
    let mut node = start_node(&server, &[]);
    fill(&node.connect().await).await;
    let mut counts = Vec::new();
    for number in 0..12 {
        if number == 11 {
            node.restart();
        }
        node.connect().await.run("CALL backup_cluster()").await;
        // Announcements are written at a start, and deleted by the clock.
        let is_counted = |request: &HttpRequest| !request.target.contains("timelines") && request.method != "POST";
        counts.push(server.proxy.take_requests().into_iter().filter(is_counted).count());
    }
    assert!(counts[2..].iter().all(|count| *count == counts[2]), "{counts:?}");
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn a_throttled_object_is_not_skipped_and_a_later_step_resumes_the_restore() {
    let server = S3Server::start().await;
    let node = start_node(&server, &["--set", "backup.timeout=2s"]);
    let sql = node.connect().await;
    fill(&sql).await;
    super::archive::start_archive(&sql, "SELECT add_backup_policy('1 day', archive_every => '1 day')").await;
    sql.run("DELETE FROM t WHERE time = 2").await;
    sql.run("SELECT pg_switch_wal()").await;
    let throttled = take_segments(&server, "PUT").into_iter().next().unwrap();
    server.proxy.inject(move |request| (request.target == throttled).then_some(HttpFault::Error(503, "SlowDown")));
    assert_eq!(sql.fail("CALL restore_table('t', 'copy', skip_damaged => true)").await.0, "58030");
    server.proxy.heal();
    sql.run("DELETE FROM t WHERE time = 3").await;
    sql.run("SELECT pg_switch_wal()").await;
    sql.run("CALL restore_table('t', 'copy')").await;
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, sql.one(ROWS).await);
    assert!(sql.rows(PROGRESS).await.is_empty(), "the interrupted restore was left behind");
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn archived_objects_are_skipped_and_not_shared_but_an_outage_skips_nothing() {
    let server = S3Server::start().await;
    let node = start_node(&server, &[]);
    let sql = node.connect().await;
    let expected = fill(&sql).await;
    sql.run("CALL backup_cluster()").await;
    let (archived, mut is_locked_out) = (take_segments(&server, "PUT"), false);
    server.proxy.inject(move |request| {
        is_locked_out |= is_segment(request, "GET");
        is_locked_out.then_some(HttpFault::Error(403, "ExpiredToken"))
    });
    assert_eq!(sql.fail("CALL restore_table('t', 'copy', skip_damaged => true)").await.0, "58030");
    server.proxy.inject(move |request| {
        (request.method == "GET" && archived.contains(&request.target))
            .then_some(HttpFault::Error(403, "InvalidObjectState"))
    });
    let restored = call(&node, &["restore", "--database=meridian", "--new-name=rest", "--skip-damaged"]);
    assert_eq!((restored.code, restored.stderr.matches("InvalidObjectState").count()), (Some(0), 4), "{restored:?}");
    assert!(call(&node, &["backup", "take"]).stderr.contains("is damaged, unlike the new one"));
    sql.run("CALL restore_table('t', 'copy')").await;
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, expected);
}
