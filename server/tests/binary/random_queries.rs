//! Random queries, changes and joins, answered by Meridian and by PostgreSQL 15 over the same rows. A difference is
//! made as small as it stays one, and printed. Once mended, a query over `tables` becomes a line of `cases.sql`.
//!
//! `RANDOM_QUERIES=100000 RANDOM_SEED=7 cargo nextest run -P long --run-ignored all --no-capture random_queries::`
//! asks more of them, and others. These variables change a run too:
//!
//! - `RANDOM_FAMILY=joins` asks only `queries`, `changes` or `joins`.
//! - `RANDOM_LAYOUT=3` starts only that one of `LAYOUTS`, counted from 0, and puts all trials to it.
//! - `RANDOM_FIRST=512` begins with that trial.
//! - `RANDOM_ONLY=512,9000` asks only these among the trials, each on its layout.
//! - `RANDOM_TABLES=1` prints the statements that make the tables.
//! - `TEST_BINARY=$PWD/target/release/meridian` runs another build, as in every test.

pub mod choices;
mod kinds;
mod tables;
mod sides;
mod trial;
mod forms;
mod select;
mod from;
mod expressions;
mod changes;
mod joins;
mod policies;
mod answers;
mod layouts;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use futures::future::join_all;

use self::answers::TrialDifference;
use self::choices::{RandomChoices, simpler};
use self::layouts::{LAYOUTS, ServerPair, TrialLayout, TrialVerdict, move_chunks};
use self::tables::SetupStatement;
use self::trial::RandomTrial;
use crate::common::{PostgresServer, binary};

const TRIALS: u64 = 1000;
const TRIALS_UNDER_POLICIES: u64 = 120;
/// Trials of the default run whose differences are known and not mended yet. Every other run asks them.
const OPEN: &[u64] = &[];
/// Time to make one difference smaller.
const REDUCTION: Duration = Duration::from_secs(10);
/// Further differences with the same error are only counted, so that one frequent fault does not take the run's time.
const REDUCTIONS_PER_ERROR: usize = 3;

/// A long run says how far it is after this many trials.
const PROGRESS_TRIALS: u64 = 5000;

/// A generator: a trial from its decisions, and the decisions that it took.
type Generate = fn(RandomChoices) -> (RandomTrial, Vec<u32>);

/// The generators by name, each with its share of the trials.
const FAMILIES: [(&str, Generate, usize); 3] =
    [("queries", select::trial, 4), ("changes", changes::trial, 1), ("joins", joins::trial, 3)];

const FAMILIES_UNDER_POLICIES: [(&str, Generate, usize); 3] = [
    ("queries", |choices| policies::trial(select::trial, choices), 2),
    ("changes", |choices| policies::change_trial(changes::trial, choices), 2),
    ("joins", |choices| policies::trial(joins::trial, choices), 1),
];

fn from_environment(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name}={value} is no number")))
}

/// The numbers of trials of one family, by their outcome.
#[derive(Default)]
struct Counts {
    alike: usize,
    with_rows: usize,
    rejected: usize,
    unjudged: usize,
    different: usize,
    time: Duration,
    /// The longest time of a trial, and its text.
    slowest: (Duration, String),
}

struct Run {
    seed: u64,
    numbers: Vec<u64>,
    layouts: &'static [TrialLayout],
    /// The generators in the order in which a layout's trials use them.
    turns: Vec<(&'static str, Generate)>,
    skipped: &'static [u64],
    has_default_count: bool,
    counts: RefCell<BTreeMap<&'static str, Counts>>,
    /// The numbers of the trials that differ, by their symptom.
    symptoms: RefCell<BTreeMap<String, Vec<u64>>>,
    /// PostgreSQL's errors for the trials that were not judged, by SQLSTATE: a count and one message.
    unjudged: RefCell<BTreeMap<String, (usize, String)>>,
    reduced: RefCell<Vec<(u64, TrialDifference)>>,
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn random_queries_have_postgresqls_rows() {
    let run = Run::from_environment(FAMILIES, TRIALS);
    compare(&run, run.setup()).await;
}

/// `RANDOM_SEED` also chooses the policies. Only a run with `RANDOM_QUERIES` has all layouts.
#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn random_policies_leave_postgresqls_rows() {
    let mut run = Run::from_environment(FAMILIES_UNDER_POLICIES, TRIALS_UNDER_POLICIES);
    if run.has_default_count && run.layouts.len() > 1 {
        run.layouts = &run.layouts[1..3];
    }
    compare(&run, [tables::setup(), sides::setup(), policies::setup(run.seed)].into_iter().flatten().collect()).await;
}

async fn compare(run: &Run, setup: Vec<SetupStatement>) {
    if from_environment("RANDOM_TABLES").is_some() {
        setup.iter().for_each(print_step);
    }
    let (postgres, started) = (PostgresServer::start(), Instant::now());
    let mut all = ServerPair::start_all(run.layouts, &postgres, &setup).await;
    println!("{} has the tables after {:.1?}", binary().get_program().display(), started.elapsed());
    join_all(all.iter_mut().enumerate().map(|(place, both)| run.ask_layout(place, both))).await;
    run.print_summary();
    all.iter_mut().for_each(ServerPair::assert_no_panic);
    let counts = run.counts.borrow();
    assert_eq!(counts.values().map(|counts| counts.different).sum::<usize>(), 0, "trials differ from PostgreSQL");
    let (alike, unjudged) = counts.values().fold((0, 0), |sum, counts| (sum.0 + counts.alike, sum.1 + counts.unjudged));
    assert!(alike > unjudged, "PostgreSQL answers too few of the trials");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn queries_that_once_differed_have_postgresqls_rows() {
    let postgres = PostgresServer::start();
    let cases = include_str!("random_queries/cases.sql").lines().filter(|line| line.ends_with(';'));
    let mut differences = Vec::new();
    let still = LAYOUTS.iter().take_while(|layout| !layout.is_moving).count();
    for mut both in ServerPair::start_all(&LAYOUTS[..still], &postgres, &tables::setup()).await {
        for case in cases.clone() {
            match both.judge(&RandomTrial::of(case.to_owned())).await {
                TrialVerdict::Alike { .. } => {}
                TrialVerdict::Differs(difference) => differences.push(difference.to_string()),
                TrialVerdict::RejectedAlike | TrialVerdict::Unjudged { .. } => {
                    panic!("PostgreSQL does not answer {case}")
                }
            }
        }
        both.assert_no_panic();
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn print_step(step: &SetupStatement) {
    match step {
        SetupStatement::All(statement) => println!("{statement};"),
        SetupStatement::Meridian(statement) => println!("{statement}; -- only Meridian"),
        SetupStatement::Compressed(statement) => println!("{statement}; -- only Meridian, compressed"),
        SetupStatement::Postgres(statement) => println!("{statement}; -- only PostgreSQL"),
    }
}

impl Run {
    fn from_environment(families: [(&'static str, Generate, usize); 3], default_count: u64) -> Self {
        let names = ["RANDOM_QUERIES", "RANDOM_SEED", "RANDOM_FIRST", "RANDOM_LAYOUT"];
        let [count, seed, first, layout] = names.map(from_environment);
        let family = std::env::var("RANDOM_FAMILY").ok();
        let is_default = count.or(seed).or(first).or(layout).is_none() && family.is_none();
        let chosen = families.into_iter().filter(|(name, ..)| family.as_ref().is_none_or(|family| family == name));
        let turns: Vec<_> = chosen.flat_map(|(name, generate, share)| vec![(name, generate); share]).collect();
        assert!(!turns.is_empty(), "RANDOM_FAMILY is none of queries, changes and joins");
        let (first, only) = (first.unwrap_or(0), std::env::var("RANDOM_ONLY").ok());
        let is_asked =
            |number: &u64| only.as_ref().is_none_or(|only| only.split(',').any(|one| one == number.to_string()));
        Self {
            seed: seed.unwrap_or(1),
            numbers: (first..first + count.unwrap_or(default_count)).filter(is_asked).collect(),
            layouts: layout.map_or(&LAYOUTS, |place| std::slice::from_ref(&LAYOUTS[place as usize])),
            turns,
            skipped: if is_default { OPEN } else { &[] },
            has_default_count: count.is_none(),
            counts: RefCell::default(),
            symptoms: RefCell::default(),
            unjudged: RefCell::default(),
            reduced: RefCell::default(),
        }
    }

    /// The tables that the run's families read.
    fn setup(&self) -> Vec<SetupStatement> {
        let reads = |is_join| self.turns.iter().any(|(family, _)| (*family == "joins") == is_join);
        [reads(false).then(tables::setup), reads(true).then(sides::setup)].into_iter().flatten().flatten().collect()
    }

    /// A trial's number decides its layout and its family, so that a run can be repeated.
    async fn ask_layout(&self, place: usize, both: &mut ServerPair) {
        let (port, is_moving, is_over) = (both.port(), both.layout.is_moving, Cell::new(false));
        let moves = async {
            if is_moving {
                let moves = move_chunks(port, &is_over).await;
                println!("{moves} moves of chunks");
                assert!(moves > 0, "no chunk has moved");
            }
        };
        let trials = async {
            let started = Instant::now();
            let own = self.numbers.iter().copied().filter(|number| *number as usize % self.layouts.len() == place);
            for number in own.filter(|number| !self.skipped.contains(number)) {
                if number % PROGRESS_TRIALS < self.layouts.len() as u64 && number >= PROGRESS_TRIALS {
                    println!("{} is at trial {number} after {:.0?}", both.layout.name, started.elapsed());
                }
                self.ask(number, both).await;
            }
            is_over.set(true);
        };
        tokio::join!(moves, trials);
    }

    async fn ask(&self, number: u64, both: &mut ServerPair) {
        let (family, generate) = self.turns[number as usize / self.layouts.len() % self.turns.len()];
        let (trial, made) = generate(RandomChoices::random(self.seed << 32 | number));
        let started = Instant::now();
        let verdict = both.judge(&trial).await;
        self.count(family, &trial, &verdict, started.elapsed());
        let TrialVerdict::Differs(difference) = verdict else { return };
        let alike = {
            let mut symptoms = self.symptoms.borrow_mut();
            let numbers = symptoms.entry(difference.symptom()).or_default();
            numbers.push(number);
            numbers.len()
        };
        if difference.seen.state().is_some() && alike > REDUCTIONS_PER_ERROR {
            return;
        }
        let difference = reduce(both, generate, made, *difference).await;
        let mut reduced = self.reduced.borrow_mut();
        if !reduced.iter().any(|(_, known)| known.trial.statements == difference.trial.statements) {
            println!("trial {number}: {difference}\n");
            reduced.push((number, difference));
        }
    }

    fn count(&self, family: &'static str, trial: &RandomTrial, verdict: &TrialVerdict, time: Duration) {
        let mut all = self.counts.borrow_mut();
        let counts = all.entry(family).or_default();
        counts.time += time;
        if time > counts.slowest.0 {
            counts.slowest = (time, trial.to_string());
        }
        match verdict {
            TrialVerdict::Alike { has_rows } => {
                counts.alike += 1;
                counts.with_rows += usize::from(*has_rows);
            }
            TrialVerdict::RejectedAlike => counts.rejected += 1,
            TrialVerdict::Unjudged { state, message } => {
                counts.unjudged += 1;
                self.unjudged.borrow_mut().entry(state.clone()).or_insert_with(|| (0, message.clone())).0 += 1;
            }
            TrialVerdict::Differs(_) => counts.different += 1,
        }
    }

    fn print_summary(&self) {
        let mut reduced = self.reduced.borrow_mut();
        reduced.sort_by_key(|(_, difference)| (difference.symptom(), difference.trial.to_string().len()));
        println!("==== {} reduced differences of seed {}\n", reduced.len(), self.seed);
        reduced.iter().for_each(|(number, difference)| println!("trial {number}: {difference}\n"));
        for (symptom, numbers) in self.symptoms.borrow().iter() {
            println!("{} times {symptom}; first in trials {:?}", numbers.len(), &numbers[..numbers.len().min(20)]);
        }
        for (state, (count, message)) in self.unjudged.borrow().iter() {
            println!("{count} not judged, since PostgreSQL says {state}, such as: {message}");
        }
        for Counts { slowest: (time, trial), .. } in self.counts.borrow().values() {
            println!("slowest, in {time:.1?}: {trial}");
        }
        for (family, counts) in self.counts.borrow().iter() {
            let Counts { alike, with_rows, rejected, unjudged, different, time, .. } = counts;
            println!(
                "{family}: {different} differ, {alike} answered alike ({with_rows} with rows), {rejected} refused by \
                 both, {unjudged} not judged, in {time:.0?}"
            );
        }
    }
}

/// The smallest trial found that differs in the same way.
async fn reduce(
    both: &mut ServerPair,
    generate: Generate,
    mut made: Vec<u32>,
    mut smallest: TrialDifference,
) -> TrialDifference {
    let (deadline, symptom) = (Instant::now() + REDUCTION, smallest.symptom());
    let (mut ways, mut tried) = (simpler(&made), HashSet::new());
    // The search goes on where it had success: the ways before that place have mostly failed already.
    let (mut next, mut failures) = (0, 0);
    while failures < ways.len() && Instant::now() < deadline {
        let (trial, fewer) = generate(RandomChoices::again(ways[next % ways.len()].clone()));
        let text = trial.to_string();
        // Texts decide: fewer decisions can make a longer trial.
        if text.len() < smallest.trial.to_string().len()
            && tried.insert(text)
            && let TrialVerdict::Differs(difference) = both.judge(&trial).await
            && difference.symptom() == symptom
        {
            (made, smallest, failures) = (fewer, *difference, 0);
            ways = simpler(&made);
        } else {
            (next, failures) = (next + 1, failures + 1);
        }
    }
    smallest
}
