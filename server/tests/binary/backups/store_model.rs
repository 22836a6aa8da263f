//! Seeded faults in a model of the store. A restore gives the newest state that the sound objects allow, and
//! `backup verify` has predicted it (R82, R83). The expected state follows from the names of the objects alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use meridian_backup::format_time;
use meridian_proto::archive::StepName;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::archive::{POLICY, start_archive, switch};
use crate::common::{MemoryStore, NodeSpec, ServerNode, SqlClient, meridian};
use crate::timelines::copy_directory;

const ROWS: &str = "SELECT * FROM ledger ORDER BY time";
const SOURCE_URL: &str = "--set=backup.url=s3://bucket";

/// What a cluster and its clone have written.
#[derive(Clone, Default)]
struct StoreHistory {
    objects: BTreeMap<String, Bytes>,
    /// In the order of their times.
    steps: Vec<RecordedStep>,
}

/// A step with the keys of its objects.
#[derive(Clone)]
struct RecordedStep {
    name: StepName,
    rows: Vec<String>,
    marker: String,
    /// The descriptor and the records.
    changes: Vec<String>,
    checkpoint: String,
    /// The descriptor of the backup at this step, and then its objects.
    backup: Vec<String>,
}

impl StoreHistory {
    /// Adds the steps that the store has gained. They have the rows that `sql` sees.
    async fn record(&mut self, store: &MemoryStore, sql: &SqlClient) {
        let rows = sql.rows(ROWS).await;
        let objects = store.bucket().objects.clone();
        let added: Vec<&String> = objects.keys().filter(|key| !self.objects.contains_key(*key)).collect();
        let below = |directory: &str| -> Vec<String> {
            added.iter().filter(|key| key.split('/').nth(1) == Some(directory)).map(|key| (*key).clone()).collect()
        };
        let has_text = |key: &str, text: &str| String::from_utf8_lossy(&objects[key]).contains(text);

        let mut markers: Vec<_> = below("steps").into_iter().map(|key| (name_of(&key), key)).collect();
        markers.sort_by_key(|(name, _)| name.number);
        for (name, marker) in markers {
            let mut changes = below("archive");
            changes.retain(|key| key.contains(&format!("/{}-", name.number)));
            let own = changes.iter().position(|key| has_text(key, "ledger") && !has_text(key, "MRDNBKUP"));
            let checkpoint = match own {
                Some(position) => changes.remove(position),
                None => self.parent_of(&name).expect("a first step has a checkpoint").checkpoint.clone(),
            };

            let mut backup = below("backups");
            backup.retain(|key| has_text(key, &name.to_string()));
            if !backup.is_empty() {
                backup.extend(below("objects"));
            }
            self.steps.push(RecordedStep { name, rows: rows.clone(), marker, changes, checkpoint, backup });
        }
        self.objects = objects;
    }

    fn parent_of(&self, name: &StepName) -> Option<&RecordedStep> {
        self.steps.iter().find(|step| step.name.nonce == name.parent)
    }

    /// The newest step that the other objects restore, on the timeline that has written last.
    fn newest_without(&self, lost: &BTreeSet<String>) -> Option<&RecordedStep> {
        let are_sound = |keys: &[String]| keys.iter().all(|key| !lost.contains(key));
        let is_listed = |step: &&RecordedStep| {
            !lost.contains(&step.marker) || step.backup.first().is_some_and(|descriptor| !lost.contains(descriptor))
        };
        let last = self.steps.iter().rfind(is_listed);
        let line: Vec<_> = std::iter::successors(last, |step| self.parent_of(&step.name)).collect();

        let (mut is_reached, mut newest) = (false, None);
        for step in line.into_iter().rev() {
            let is_base = !step.backup.is_empty() && are_sound(&step.backup);
            is_reached = is_base || (is_reached && is_listed(&step) && are_sound(&step.changes));
            if is_base || (is_reached && !lost.contains(&step.checkpoint)) {
                newest = Some(step);
            }
        }
        newest
    }
}

fn name_of(marker: &str) -> StepName {
    StepName::parse(marker.rsplit('/').next().unwrap()).unwrap()
}

async fn start_on(data: &Path, store: &MemoryStore) -> (ServerNode, SqlClient) {
    let flags = vec![store.config_flag(), SOURCE_URL.to_owned()];
    let spec = NodeSpec { role: "all", name: "n1".to_owned(), directory: data.to_owned(), join: Vec::new(), flags };
    let mut node = ServerNode::new(spec);
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    (node, sql)
}

/// Leaves rows that no other round leaves.
async fn change_rows(sql: &SqlClient, round: u32) {
    sql.run(&format!("INSERT INTO ledger SELECT n * 100 + {round}, {round} FROM generate_series(0, 19) n")).await;
    sql.run(&format!("UPDATE ledger SET amount = amount + 1 WHERE time % 7 = {round} % 7")).await;
    sql.run(&format!("DELETE FROM ledger WHERE time % 11 = {round} % 11")).await;
}

/// Three backups with steps after each, and the same with a clone that has written steps of its own.
async fn write_histories(store: &MemoryStore) -> [StoreHistory; 2] {
    let root = tempfile::tempdir().unwrap();
    let (original, copy) = (root.path().join("original"), root.path().join("copy"));
    let (mut source, sql) = start_on(&original, store).await;
    sql.run("CREATE TABLE ledger (time int PRIMARY KEY, amount int)").await;
    sql.run("SELECT create_hypertable('ledger', 'time', chunk_time_interval => 1000)").await;
    change_rows(&sql, 0).await;
    start_archive(&sql, POLICY).await;

    let mut history = StoreHistory::default();
    history.record(store, &sql).await;
    for round in 1..=8 {
        if round == 4 {
            store.bucket().quota = Some(0);
            change_rows(&sql, 20).await;
            sql.fail("SELECT pg_switch_wal()").await;
            store.bucket().quota = None;
        }
        change_rows(&sql, round).await;
        sql.run(if round % 3 == 0 { "CALL backup_cluster(full => true)" } else { "SELECT pg_switch_wal()" }).await;
        history.record(store, &sql).await;
    }
    let unforked = history.clone();

    source.stop();
    copy_directory(&original, &copy);
    let (_source, sql) = start_on(&original, store).await;
    switch(&sql).await;
    history.record(store, &sql).await;
    let (_clone, clone) = start_on(&copy, store).await;
    clone.fail("SELECT pg_switch_wal()").await;
    clone.wait_for("SELECT scheduled FROM timescaledb_information.jobs", &["f"]).await;
    clone.run("SELECT alter_job(1000, scheduled => true)").await;
    switch(&clone).await;
    history.record(store, &clone).await;
    for (round, writer) in (30..).zip([&clone, &sql, &clone, &sql]) {
        change_rows(writer, round).await;
        switch(writer).await;
        history.record(store, writer).await;
    }
    [unforked, history]
}

/// Removes or damages a few objects, and returns their keys.
fn plant_faults(store: &MemoryStore, history: &StoreHistory, random: &mut ChaCha8Rng) -> BTreeSet<String> {
    let mut pick = |count: usize| random.next_u32() as usize % count;
    let (mut bucket, mut lost) = (store.bucket(), BTreeSet::new());
    bucket.objects = history.objects.clone();
    for _ in 0..=pick(5) {
        // Late steps are hit more often, since a later backup hides the faults of early ones.
        let step = &history.steps[pick(history.steps.len()).max(pick(history.steps.len()))];
        let backups: Vec<_> = history.steps.iter().map(|step| &step.backup).filter(|keys| !keys.is_empty()).collect();
        let backup = backups[pick(backups.len()).max(pick(backups.len()))];
        let key = match pick(6) {
            0 => &step.marker,
            1 => &step.changes[pick(step.changes.len())],
            2 => &step.checkpoint,
            3 => &backup[0],
            _ => &backup[pick(backup.len())],
        };

        let mut bytes = history.objects[key].to_vec();
        if bytes.is_empty() || pick(2) == 0 {
            bucket.objects.remove(key);
        } else {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            bucket.objects.insert(key.clone(), bytes.into());
        }
        lost.insert(key.clone());
    }
    lost
}

/// `None` if the restore has failed.
async fn restored_rows(node: &ServerNode, sql: &SqlClient) -> Option<Vec<String>> {
    sql.try_rows("CALL restore_database('meridian', new_name => 'restored')").await.ok()?;
    let rows = SqlClient::connect_to(node.sql_port(), "restored").await.rows(ROWS).await;
    sql.run("DROP DATABASE restored WITH (FORCE)").await;
    Some(rows)
}

/// `SEEDS=N` runs more of them.
#[tokio::test]
#[ignore = "second suite: a long run"]
async fn a_restore_gives_the_newest_sound_state_and_verify_predicts_it() {
    let store = MemoryStore::start();
    let histories = write_histories(&store).await;
    let config = store.config_flag();
    let node = ServerNode::start_with(&[&config, "--set=restore.url=s3://bucket"]);
    let sql = node.connect().await;

    let mut outcomes = BTreeSet::new();
    for seed in 0..std::env::var("SEEDS").map_or(24, |count| count.parse().unwrap()) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let history = &histories[usize::from(seed % 3 == 0)];
        let lost = plant_faults(&store, history, &mut random);
        let expected = history.newest_without(&lost);
        let case = format!("seed {seed}, step {:?}, without {lost:#?}", expected.map(|step| step.name));
        outcomes.insert(expected.map(|step| step.name.number));

        let verified = meridian(&["backup", "verify", "--full", &config, SOURCE_URL]);
        let predicted = verified.stdout.lines().find_map(|line| line.strip_prefix("  a restore without a time gives "));
        let time = expected.map(|step| format_time(step.name.time));
        assert_eq!(predicted, time.as_deref(), "{case}: {verified:?}");

        let first = store.bucket().reads + u64::from(random.next_u32() % 30);
        store.bucket().denial = Some((first..first + u64::from(random.next_u32() % 12), "NoSuchKey"));
        store.bucket().quota = Some(0);
        let mut rows = restored_rows(&node, &sql).await;
        store.bucket().denial = None;
        // Wrong answers may fail a restore, but must not change its result.
        if rows.is_none() {
            rows = restored_rows(&node, &sql).await;
        }
        assert_eq!(rows.as_ref(), expected.map(|step| &step.rows), "{case}: {}", node.log());
    }
    assert!(outcomes.len() >= 5, "the faults are too mild: {outcomes:?}");
    node.assert_no_panic();
}
