//! `--follow`, `--check`, `--finish` and `--abandon`: copies a live source range by range, and applies its changes from
//! a logical replication slot. A change that the stream does not describe completely has its range copied again.
//!
//! Modules in order; each uses only those before it. The first three are the core, which the model tests run.

mod positions;
mod writes;
mod ranges;
mod times;
mod decoding;
mod replication;
mod tables;
mod chunk_names;
mod chunks;
mod spool;
mod apply;
mod records;
mod slot;
mod ends;
mod copy;
mod definitions;
mod facts;
mod summaries;
mod routing;
mod session;
mod check;
#[cfg(test)]
mod model_tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::connection::{FailureContext, SqlEndpoint};
use super::finish::{begin, finish, read_source_name};
use super::ledger::{ImportLedger, LedgerKey};
use super::options::ImportArgs;
use super::plan::ImportSelection;
use super::progress::report;
use super::rows::RowCopier;
use super::source::{ImportSource, source_rejection};
use super::steps::StepKind;
use super::target::{TargetFacts, connect_target};
use crate::failure::{CommandFailure, EXIT_USAGE};
use crate::output::print_line;
use ends::{FollowerEnds, LockWatch};
use records::{FINISH_REQUEST, from_json, key, to_json};
use session::{FollowerSession, SessionEnd};
use slot::{ReplicationSlot, SlotState, check_fitness};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Runs in a row that may end with the same failure that would not pass by itself. DDL in the source can cause one.
const REPEATS_MAX: usize = 3;
/// Time for which `--finish` waits for the follower to end, or for a server. The application is stopped meanwhile.
const FINISH_PATIENCE: Duration = Duration::from_secs(120);

/// Runs `--follow` or `--finish`. Once a run has begun, another follows each failure that may pass.
pub async fn follow(args: &ImportArgs, from: SqlEndpoint, to: SqlEndpoint) -> Result<(), CommandFailure> {
    let mut has_begun = false;
    let mut failing_since = Instant::now();
    let mut repeated = (String::new(), 0);
    loop {
        let started = Instant::now();
        let Err(failure) = Box::pin(run(args, &from, &to, &mut has_begun)).await else { return Ok(()) };
        if started.elapsed() > FINISH_PATIENCE {
            failing_since = Instant::now();
            repeated = (String::new(), 0);
        }
        let line = failure.to_string();
        repeated = if repeated.0 == line { (line, repeated.1 + 1) } else { (line, 1) };

        let is_hopeless = if failure.is_transient() {
            args.finish && failing_since.elapsed() > FINISH_PATIENCE
        } else {
            failure.code() == EXIT_USAGE || repeated.1 >= REPEATS_MAX
        };
        if !has_begun || is_hopeless {
            return Err(failure);
        }
        if repeated.1 == 1 {
            report(&format!("warning: {failure}; trying again"));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Sets `has_begun` while a failure is worth another run.
async fn run(
    args: &ImportArgs,
    from: &SqlEndpoint,
    to: &SqlEndpoint,
    has_begun: &mut bool,
) -> Result<(), CommandFailure> {
    let source = FollowerEnds::connect_source(from).await?;
    let target = connect_target(to).await?;
    let facts = TargetFacts::read(&target).await?;
    let source_name = read_source_name(&source).await?;
    let ledger = ImportLedger::read(&target).await?;
    ledger.check_source(&source_name)?;
    let choice = read_choice(args, &ledger)?;
    if ledger.value(&LedgerKey::Choice) != Some(to_json(&choice).as_str()) {
        choice.check_excluded(&source).await?;
    }
    let ends = Arc::new(FollowerEnds::new(from, to, choice, args.trust_version.clone(), &facts));

    if args.finish {
        relieve_follower(&target).await?;
    } else {
        if ledger.has(&LedgerKey::Rows) {
            return Err(CommandFailure::usage("the import is being finished; run it with --finish"));
        }
        check_source(args, from, &source).await?;
        ImportLedger::lock(&target).await?;
    }
    let ledger = ImportLedger::read(&target).await?;
    if !ledger.has(&LedgerKey::Choice) {
        begin_following(&ends, &source, &target, &facts).await?;
    }
    target.batch_execute(&LedgerKey::Choice.replace(&to_json(&ends.choice))).await.tried("record the progress")?;

    if ledger.has(&LedgerKey::Rows) {
        print_line("An earlier run has applied the last changes. Later changes of the source's rows are not copied.")?;
    } else {
        target.batch_execute(&key(FINISH_REQUEST).delete()).await.tried("record the progress")?;
        *has_begun = true;
        let session = FollowerSession::open(Arc::clone(&ends), &source, &target, args.jobs.into(), args.finish).await?;
        if let SessionEnd::Relieved = Box::pin(session.run()).await? {
            return print_line("A --finish takes over.");
        }
        target.batch_execute(&LedgerKey::Rows.replace("")).await.tried("record the progress")?;
    }
    ReplicationSlot::of(&source).await?.remove(&source).await?;
    // Rejected statements are reported once, and the ledger is gone then.
    let finished = Box::pin(complete(&ends, &target, &source_name)).await;
    *has_begun &= finished.as_ref().is_err_and(CommandFailure::is_transient);
    finished
}

/// The part of the source that the first `--follow` has chosen. Later commands need not repeat its flags.
/// A later `--follow` can choose another part.
fn read_choice(args: &ImportArgs, ledger: &ImportLedger) -> Result<ImportSelection, CommandFailure> {
    match ledger.value(&LedgerKey::Choice).map(from_json::<ImportSelection>).transpose()? {
        Some(stored) if args.choice == ImportSelection::default() || args.choice == stored => Ok(stored),
        Some(_) if args.follow => Ok(args.choice.clone()),
        Some(_) => Err(CommandFailure::usage("the flags differ from those of --follow; leave them out")),
        None if args.follow => Ok(args.choice.clone()),
        None => Err(CommandFailure::usage("the target follows no source; begin with --follow")),
    }
}

async fn check_source(args: &ImportArgs, from: &SqlEndpoint, source: &Client) -> Result<(), CommandFailure> {
    if ImportSource::has_data_nodes(from).await? {
        return Err(source_rejection(
            "its data nodes have no common order of changes; run the import with --no-finish, and then without it",
        ));
    }
    check_fitness(source, args.allow_unlimited_wal).await
}

/// Creates the ledger. All that can reject the source or the target comes before the slot.
async fn begin_following(
    ends: &FollowerEnds,
    source: &Client,
    target: &Client,
    facts: &TargetFacts,
) -> Result<(), CommandFailure> {
    let slot = ReplicationSlot::of(source).await?;
    if !matches!(slot.state(source).await?, SlotState::Missing) {
        return Err(slot.foreign_failure());
    }

    let source_name = read_source_name(source).await?;
    let _watch = LockWatch::start(ends).await?;
    let (plan, ..) = ends.read_plan(facts).await?;
    begin(target, facts, &source_name, &plan).await?;
    print_line(&format!("Beginning to follow {source_name}."))
}

/// Asks a running follower to end, and takes its lock.
async fn relieve_follower(target: &Client) -> Result<(), CommandFailure> {
    let started = Instant::now();
    loop {
        target.batch_execute(&key(FINISH_REQUEST).replace("")).await.tried("ask the follower to end")?;
        match ImportLedger::lock(target).await {
            Err(failure) if failure.is_transient() && !target.is_closed() && started.elapsed() < FINISH_PATIENCE => {}
            locked => return locked,
        }
    }
}

/// Adds what had to wait for the end of the stream.
async fn complete(ends: &FollowerEnds, target: &Client, source_name: &str) -> Result<(), CommandFailure> {
    let _watch = LockWatch::start(ends).await?;
    let facts = TargetFacts::read(target).await?;
    let (plan, source, reader) = ends.read_plan(&facts).await?;
    let ledger = begin(target, &facts, source_name, &plan).await?;
    let copier = RowCopier::open(&source, vec![reader], &ends.to, None).await?;
    summaries::copy_histories(&copier, &ledger, &plan).await?;
    summaries::catch_up(&copier, &ledger, &plan).await?;

    let steps = plan.before_rows.iter().chain(&plan.after_rows);
    let steps = steps.filter(|step| !matches!(step.kind, StepKind::Table | StepKind::SpaceKey | StepKind::Compression));
    finish(&copier, &ends.to, &plan, steps).await
}

pub async fn check(args: &ImportArgs, from: SqlEndpoint, to: SqlEndpoint) -> Result<(), CommandFailure> {
    let source = FollowerEnds::connect_source(&from).await?;
    let target = connect_target(&to).await?;
    let ledger = ImportLedger::read(&target).await?;
    ledger.check_source(&read_source_name(&source).await?)?;
    let facts = TargetFacts::read(&target).await?;
    let ends = FollowerEnds::new(&from, &to, read_choice(args, &ledger)?, args.trust_version.clone(), &facts);
    check::check_ranges(&ends, &source, &target, args.jobs.into()).await
}

/// Needs no target, which may be gone.
pub async fn abandon(from: &SqlEndpoint) -> Result<(), CommandFailure> {
    let source = FollowerEnds::connect_source(from).await?;
    let slot = ReplicationSlot::of(&source).await?;
    if slot.remove(&source).await? {
        print_line(&format!("The slot {} is dropped. The target keeps its tables.", slot.name))
    } else {
        print_line(&format!("The source has no slot {}.", slot.name))
    }
}
