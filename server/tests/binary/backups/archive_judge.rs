//! PostgreSQL judges the archive. Both get the same random transactions, each of which raises a counter. Every read of
//! the standby, and every restore, must equal PostgreSQL at its counter. The store is slow, and fails now and then.
//!
//! `RANDOM_SEED` and `RANDOM_ROUNDS` choose other and more transactions.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use super::archive::{start_archive, switch};
use crate::common::{HttpFault, PostgresServer, S3Server, ServerCluster, ServerNode, SqlClient, sqlstate_of};
use crate::random_queries::choices::RandomChoices;

const ROUNDS: u64 = 60;
const SCHEMA: &str = "CREATE TABLE counter (n int); INSERT INTO counter VALUES (0);
    CREATE TABLE h (time int NOT NULL, k int, x int); CREATE TABLE p (time int NOT NULL, k int, x int)";
const HYPERTABLE: &str =
    "SELECT create_distributed_hypertable('h', 'time', 'k', 2, chunk_time_interval => 50, replication_factor => 2)";
const STATE: &str = "SELECT n, (SELECT md5(string_agg(h::text, '' ORDER BY h::text COLLATE \"C\")) FROM h),
    (SELECT md5(string_agg(p::text, '' ORDER BY p::text COLLATE \"C\")) FROM p) FROM counter";

/// A change that both sides take.
fn statement(choices: &mut RandomChoices) -> String {
    let (table, number) = (["h", "h", "p"][choices.pick(3)], choices.pick(200));
    let (column, some) = (["x", "y"][choices.pick(2)], format!("(time + k) % 5 = {}", number % 5));
    match choices.pick(20) {
        0..=6 => format!("INSERT INTO {table} SELECT {number} + n / 4, n % 2 FROM generate_series(1, 40) n"),
        7..=9 => format!("UPDATE {table} SET {column} = {number} WHERE {some}"),
        10 => format!("UPDATE {table} SET time = time + 30 WHERE {some}"),
        11 | 12 => format!("DELETE FROM {table} WHERE {some}"),
        13 => format!("DELETE FROM {table} WHERE time BETWEEN {number} AND {number} + 20"),
        14 => format!("ALTER TABLE {table} ADD IF NOT EXISTS {column} int DEFAULT {}", ["NULL", "3"][number % 2]),
        15 => format!("ALTER TABLE {table} DROP {column}"),
        16 => format!("ALTER TABLE {table} ALTER {column} TYPE {}", ["int", "bigint"][number % 2]),
        17 => format!("DELETE FROM p WHERE {column} IS NULL; ALTER TABLE p ALTER {column} SET NOT NULL"),
        18 => format!("TRUNCATE {table}"),
        _ => "CREATE TABLE q AS SELECT * FROM p WHERE k = 1; DROP TABLE p; ALTER TABLE q RENAME TO p".to_owned(),
    }
}

/// A change of how Meridian keeps the rows.
fn maintenance(choices: &mut RandomChoices) -> String {
    match choices.pick(6) {
        0 => "CALL backup_cluster()".to_owned(),
        1 => format!("SELECT set_chunk_time_interval('h', {})", 30 + choices.pick(50)),
        2 => format!("SELECT set_number_partitions('h', {})", 1 + choices.pick(3)),
        3 => "ALTER TABLE h SET (timescaledb.compress, timescaledb.compress_segmentby = 'k')".to_owned(),
        _ => "SELECT compress_chunk(chunk, true) FROM show_chunks('h') chunk".to_owned(),
    }
}

/// Commits a transaction unless PostgreSQL rejects it, and notes the state before Meridian can show it.
async fn transact(ours: &SqlClient, postgres: &SqlClient, choices: &mut RandomChoices, states: &RefCell<Vec<String>>) {
    let statements: Vec<_> = (0..=choices.pick(3)).map(|_| statement(choices)).collect();
    let text = format!("BEGIN; UPDATE counter SET n = n + 1; {}; COMMIT", statements.join("; "));
    if postgres.try_rows(&text).await.is_err() {
        return postgres.run("ROLLBACK").await;
    }
    let state = postgres.one(STATE).await;
    states.borrow_mut().push(state);
    while let Err(error) = ours.try_rows(&text).await {
        assert_eq!(sqlstate_of(&error), "40001", "{text}: {error:?}");
        ours.run("ROLLBACK").await;
    }
}

/// Returns the state's counter.
fn judge(state: &str, states: &RefCell<Vec<String>>) -> usize {
    let counter: usize = state.split('|').next().unwrap().parse().unwrap();
    assert_eq!(state, states.borrow()[counter]);
    counter
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL and an S3 server"]
async fn restores_and_a_standby_have_postgresqls_rows_after_the_source_is_lost() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let (mut choices, rounds) =
        (RandomChoices::random(number("RANDOM_SEED").unwrap_or(1)), number("RANDOM_ROUNDS").unwrap_or(ROUNDS));
    let (server, postgres) = (S3Server::start().await, PostgresServer::start());
    let config = server.config_flag();
    let flags = [config.as_str(), "--set=backup.url=s3://bucket/b", "--set=data.history=2s"];
    let (mut source, standby) = (ServerCluster::start_with(1, 2, &flags), ServerNode::start_with(&flags));
    let (ours, theirs, follower) = (source.connect().await, postgres.connect().await, standby.connect().await);
    tokio::join!(ours.run(SCHEMA), theirs.run(SCHEMA));
    ours.run(HYPERTABLE).await;
    let (states, is_done) = (RefCell::new(vec![theirs.one(STATE).await]), Cell::new(false));
    start_archive(&ours, "SELECT add_backup_policy('1 day', archive_every => '300 ms')").await;
    follower.run("CALL restore_cluster(standby => true)").await;
    let mut requests = 0;
    server.proxy.inject(move |_| {
        requests += 1;
        Some(if requests % 23 == 0 {
            HttpFault::Error(503, "SlowDown")
        } else {
            HttpFault::Delay(Duration::from_millis(3))
        })
    });
    let write = async {
        let mut moments = Vec::new();
        for round in 1..=rounds {
            transact(&ours, &theirs, &mut choices, &states).await;
            if choices.pick(8) == 0 {
                // Compression may not be enabled yet.
                let _ = ours.try_rows(&maintenance(&mut choices)).await;
            }
            if round % 20 == 0 {
                let counter = states.borrow().len() - 1;
                moments.push((switch(&ours).await, counter));
            }
        }
        // The source is lost with commits that may not be archived.
        for _ in 0..3 {
            transact(&ours, &theirs, &mut choices, &states).await;
        }
        is_done.set(true);
        moments
    };
    let read = async {
        let mut last = 0;
        while !is_done.get() {
            if let Ok(rows) = follower.try_rows(STATE).await {
                assert!(std::mem::replace(&mut last, judge(&rows[0], &states)) <= last);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let (moments, ()) = tokio::join!(write, read);
    source.assert_no_panic();
    source.kill_all();
    drop(source);
    assert_eq!(follower.one("SELECT pg_promote(wait_seconds => 600)").await, "t");
    let last = judge(&follower.one(STATE).await, &states);
    assert!(last >= moments.last().unwrap().1);
    let cluster = follower.one("SELECT DISTINCT cluster FROM meridian_information.backups WHERE NOT is_own").await;
    let times =
        moments.iter().map(|(time, counter)| (format!("'{time}'"), *counter)).chain([("NULL".to_owned(), last)]);
    for (position, (time, counter)) in times.enumerate() {
        let point = format!("as_of => {time}, cluster => '{cluster}'");
        follower.run(&format!("CALL restore_database('meridian', 'd{position}', {point})")).await;
        let restored = SqlClient::connect_to(standby.sql_port(), &format!("d{position}")).await;
        assert_eq!(judge(&restored.one(STATE).await, &states), counter);
    }
    standby.assert_no_panic();
}
