//! Random queries, answered by Meridian and by PostgreSQL 15 over the same rows. A difference is made as small as it
//! stays one, and printed as a statement over the tables of `tables`. Once mended, it becomes a line of `cases.sql`.
//!
//! `RANDOM_QUERIES=100000 RANDOM_SEED=7 cargo nextest run --cargo-profile ci -P long random_queries::` asks
//! more of them, and others; `RANDOM_TABLES=1` prints the statements that make the tables.

mod answers;
pub mod choices;
mod expressions;
mod select;
mod tables;

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures::future::join_all;

use self::answers::{Both, Difference, LAYOUTS, Servers};
use self::choices::{Choices, simpler};

const QUERIES: u64 = 3000;
/// A busy machine may answer fewer than `QUERIES`. A number from the environment is always reached.
const TIME: Duration = Duration::from_secs(100);
/// Differences that one run tells.
const DIFFERENCES_MAX: usize = 100;
/// Time to make one difference smaller.
const REDUCTION: Duration = Duration::from_secs(3);

fn from_environment(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name}={value} is no number")))
}

struct Run {
    servers: Servers,
    seed: u64,
    queries: u64,
    deadline: Option<Instant>,
    next: Cell<u64>,
    differences: RefCell<Vec<Difference>>,
}

#[tokio::test]
async fn random_queries_have_postgresqls_rows() {
    if from_environment("RANDOM_TABLES").is_some() {
        println!("{};", tables::statements().join(";\n"));
    }
    let asked = from_environment("RANDOM_QUERIES");
    let mut run = Run {
        servers: Servers::start().await,
        seed: from_environment("RANDOM_SEED").unwrap_or(1),
        queries: asked.unwrap_or(QUERIES),
        deadline: asked.is_none().then(|| Instant::now() + TIME),
        next: Cell::new(0),
        differences: RefCell::default(),
    };
    join_all((0..LAYOUTS.len()).map(|layout| run.ask(layout))).await;
    run.servers.assert_no_panic();
    let differences = run.differences.borrow().len();
    assert_eq!(differences, 0, "queries have other answers than PostgreSQL's");
}

#[tokio::test]
async fn queries_that_once_differed_have_postgresqls_rows() {
    let mut servers = Servers::start().await;
    let cases = include_str!("random_queries/cases.sql").lines().filter(|line| line.ends_with(';'));
    let mut differences = Vec::new();
    for (layout, name) in LAYOUTS.iter().enumerate() {
        let mut both = servers.connect(layout).await;
        for case in cases.clone() {
            differences.extend(both.difference(case).await.map(|difference| format!("{name}: {difference}")));
            assert_eq!(both.counts.invalid, 0, "PostgreSQL does not answer {case}");
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    servers.assert_no_panic();
}

impl Run {
    /// The number of the next query, as long as there are any.
    fn next(&self) -> Option<u64> {
        let number = self.next.get();
        self.next.set(number + 1);
        let is_over = self.deadline.is_some_and(|deadline| Instant::now() > deadline);
        let is_enough = self.differences.borrow().len() >= DIFFERENCES_MAX;
        (number < self.queries && !is_over && !is_enough).then_some(number)
    }

    async fn ask(&self, layout: usize) {
        let mut both = self.servers.connect(layout).await;
        while let Some(number) = self.next() {
            let (text, made) = select::query(Choices::random(self.seed << 32 | number));
            let Some(difference) = both.difference(&text).await else { continue };
            // The attempts at a smaller query are not counted.
            let counts = std::mem::take(&mut both.counts);
            let difference = reduced(&mut both, made, difference).await;
            both.counts = counts;
            let mut differences = self.differences.borrow_mut();
            if !differences.iter().any(|known| known.sql == difference.sql) {
                println!("query {number} of seed {} ({}):\n{difference}\n", self.seed, LAYOUTS[layout]);
                differences.push(difference);
            }
        }
        println!("{}: {}", LAYOUTS[layout], both.counts);
    }
}

/// The smallest query found that differs in the same way.
async fn reduced(both: &mut Both<'_>, mut made: Vec<u32>, mut smallest: Difference) -> Difference {
    let deadline = Instant::now() + REDUCTION;
    'smaller: loop {
        for way in simpler(&made) {
            if Instant::now() > deadline {
                return smallest;
            }
            let (text, fewer) = select::query(Choices::again(way));
            // Texts decide: fewer decisions can make a longer query.
            if text.len() >= smallest.sql.len() {
                continue;
            }
            if let Some(difference) = both.difference(&text).await
                && difference.is_like(&smallest)
            {
                (made, smallest) = (fewer, difference);
                continue 'smaller;
            }
        }
        return smallest;
    }
}
