//! Transactions that append to lists and read them. A list is one row, with its elements in a text.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::{Client, Error};

use crate::history::{ClientCall, IntegerRows, ListStep};

pub const COLUMNS: &str = "elements text NOT NULL, PRIMARY KEY (key, time)";
pub const HYPERTABLE: &str = "lists";
pub const PLAIN_TABLE: &str = "plain_lists";
const STEPS_MAX: i64 = 5;
/// Lists in use at one time: few enough for transactions to meet, and enough for most of them to commit.
const OPEN_LISTS: i64 = 12;
/// Writers after which a new list replaces the oldest. A list thus gets about 16 elements, which keeps reads short.
const WRITERS_PER_LIST: i64 = 8;
/// Lists that share a chunk interval. Later ones create new chunks, also during faults.
const LISTS_PER_INTERVAL: i64 = 40;

pub fn pick(id: i64, writes: bool, random: &mut ChaCha8Rng) -> ClientCall {
    let count = random.random_range(2..=STEPS_MAX);
    let surely_appends = random.random_range(0..count);
    let kinds: Vec<bool> = (0..count).map(|at| writes && (at == surely_appends || random.random_bool(0.4))).collect();
    let mut pick_key = || id / WRITERS_PER_LIST + random.random_range(0..OPEN_LISTS);
    // Lists are locked in order, since a deadlock would count as a second without writes.
    let mut written: Vec<i64> = kinds.iter().filter(|appends| **appends).map(|_| pick_key()).collect();
    written.sort_unstable_by(|one, other| other.cmp(one));
    let step = |(appends, element): (bool, i64)| match written.pop_if(|_| appends) {
        Some(key) => ListStep::Append { key, element },
        None => ListStep::Read { key: pick_key() },
    };
    let steps = kinds.into_iter().zip(id * STEPS_MAX..).map(step).collect();
    ClientCall::Transact { steps, first_answer_us: None, commit_sent_us: None }
}

/// Even elements are appended by UPDATE if the list has a row, and all others by an upsert.
pub async fn append(client: &Client, key: i64, element: i64) -> Result<(), Error> {
    let table = table(key);
    let change = format!("SET elements = {table}.elements || ' {element}'");
    if element % 2 == 0 && client.execute(&format!("UPDATE {table} {change} WHERE key = $1"), &[&key]).await? > 0 {
        return Ok(());
    }
    let row = format!("'{}-01-01 00:00:00+00', {key}, '{element}'", 2000 + key / LISTS_PER_INTERVAL);
    client
        .batch_execute(&format!("INSERT INTO {table} VALUES ({row}) ON CONFLICT (key, time) DO UPDATE {change}"))
        .await
}

/// The key and the elements. A row that is there twice shows its elements twice.
pub async fn read(client: &Client, key: i64) -> Result<Vec<i64>, Error> {
    let rows = query(client, &format!("SELECT key, elements FROM {} WHERE key = {key}", table(key))).await?;
    Ok([key].into_iter().chain(rows.iter().flat_map(|row| &row[1..]).copied()).collect())
}

pub async fn read_all(client: &Client) -> Result<IntegerRows, Error> {
    let parts = [HYPERTABLE, PLAIN_TABLE].map(|table| format!("SELECT key, elements FROM {table}"));
    query(client, &parts.join(" UNION ALL ")).await
}

async fn query(client: &Client, query: &str) -> Result<IntegerRows, Error> {
    let mut lists = IntegerRows::new();
    for row in client.query_typed(query, &[]).await? {
        // A word that is no number becomes an element that nobody has appended.
        let elements = row.try_get::<_, &str>(1)?.split(' ').map(|word| word.parse().unwrap_or(-1));
        lists.push([row.try_get(0)?].into_iter().chain(elements).collect());
    }
    Ok(lists)
}

fn table(key: i64) -> &'static str {
    if key % 4 == 0 { PLAIN_TABLE } else { HYPERTABLE }
}
