//! An import from one snapshot of the source. A later run copies the ranges that have changed since.

use tokio_postgres::Client;

use super::connection::SqlEndpoint;
use super::finish::{begin, finish, print_script, read_source_name};
use super::ledger::{ImportLedger, LedgerKey};
use super::options::ImportArgs;
use super::plan::{ImportPlan, PlanPurpose};
use super::rows::RowCopier;
use super::source::{ImportSource, release};
use super::stamps::SourceStamps;
use super::steps::StepKind;
use super::target::{TargetFacts, connect_target, skip_foreign_keys};
use super::{aggregates, schema};
use crate::failure::CommandFailure;
use crate::output::print_line;

pub async fn print_plan(args: &ImportArgs, from: &SqlEndpoint, to: &SqlEndpoint) -> Result<(), CommandFailure> {
    let facts = TargetFacts::assume(to);
    print_script(&read_plan(args, from, &facts, PlanPurpose::Copy).await?)
}

pub async fn import(args: &ImportArgs, from: &SqlEndpoint, to: &SqlEndpoint) -> Result<(), CommandFailure> {
    let facts = TargetFacts::read(&connect_target(to).await?).await?;
    let stamps = take_stamps(args, from, to, &facts).await?;
    let (source, readers) = ImportSource::open(from, args.jobs, args.trust_version.as_deref()).await?;
    source.giving_way(Box::pin(copy(args, &source, readers, to, &facts, stamps))).await
}

async fn read_plan(
    args: &ImportArgs,
    from: &SqlEndpoint,
    facts: &TargetFacts,
    purpose: PlanPurpose,
) -> Result<ImportPlan, CommandFailure> {
    let (source, readers) = ImportSource::open(from, 1, args.trust_version.as_deref()).await?;
    let reading = ImportPlan::read(&readers[0], source.has_timescaledb, &args.choice, facts, purpose);
    source.giving_way(Box::pin(reading)).await
}

/// `None` unless the source has data nodes. Stamps must be older than the snapshot of the rows.
async fn take_stamps(
    args: &ImportArgs,
    from: &SqlEndpoint,
    to: &SqlEndpoint,
    facts: &TargetFacts,
) -> Result<Option<SourceStamps>, CommandFailure> {
    let addresses = args.data_node.iter().map(|given| given.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned())));
    let addresses: Option<Vec<_>> = addresses.collect();
    let addresses = addresses.ok_or_else(|| CommandFailure::usage("--data-node: wants NAME=URL"))?;
    if !ImportSource::has_data_nodes(from).await? {
        let unfit = CommandFailure::usage("--data-node: the source has no data nodes");
        return if addresses.is_empty() { Ok(None) } else { Err(unfit) };
    }

    let ledger = ImportLedger::read(&connect_target(to).await?).await?;
    if !args.no_finish && !ledger.has(&LedgerKey::Source) {
        return Ok(Some(SourceStamps::default()));
    }
    let plan = read_plan(args, from, facts, PlanPurpose::Stamps).await?;
    let of_aggregates = plan.aggregates.iter().flat_map(|aggregate| &aggregate.parts);
    let parts = plan.tables.iter().flat_map(|table| &table.parts).chain(of_aggregates);
    SourceStamps::take(from, &addresses, parts, &ledger, args.no_finish).await.map(Some)
}

async fn copy(
    args: &ImportArgs,
    source: &ImportSource,
    readers: Vec<Client>,
    to: &SqlEndpoint,
    facts: &TargetFacts,
    stamps: Option<SourceStamps>,
) -> Result<(), CommandFailure> {
    let plan = ImportPlan::read(&readers[0], source.has_timescaledb, &args.choice, facts, PlanPurpose::Copy).await?;
    release(&readers[0]).await?;
    let mut source_name = read_source_name(&readers[0]).await?;
    let copier = RowCopier::open(source, readers, to, stamps).await?;
    let target = &copier.lanes[0].target;
    if let (Some(_), [aggregate]) = (&args.choice.aggregate, plan.aggregates.as_slice()) {
        aggregates::check_takes_rows(target, aggregate).await?;
        source_name = format!("{} in {source_name}", aggregate.name);
    }

    ImportLedger::lock(target).await?;
    let earlier = ImportLedger::read(target).await?;
    if earlier.has(&LedgerKey::Choice) {
        return Err(CommandFailure::failed(
            "the target follows a source; go on with --follow or --finish, or drop its tables and _meridian_import",
        ));
    }
    let ledger = begin(target, facts, &source_name, &plan).await?;
    let verb = if ledger.has(&LedgerKey::Source) { "Resuming" } else { "Beginning" };
    print_line(&format!("{verb} the import of {source_name}."))?;

    let postponed = schema::apply(target, &ledger, &plan.before_rows).await?;
    if ledger.has(&LedgerKey::Rows) {
        print_line("An earlier run has copied and checked the rows. Later changes of the source are not copied.")?;
    } else if !plan.tables.is_empty() {
        copy_tables(&copier, &ledger, &plan, facts).await?;
    }
    if !args.no_finish {
        let steps = postponed.iter().map(|rejected| rejected.step).chain(&plan.after_rows);
        return finish(&copier, to, &plan, steps).await;
    }

    if copier.has_data_nodes() {
        prepare_last_run(&copier, &ledger, &plan, facts).await?;
    }
    print_line("Run the command without --no-finish to catch up, and to add what is still missing.")
}

async fn copy_tables(
    copier: &RowCopier<'_>,
    ledger: &ImportLedger,
    plan: &ImportPlan,
    facts: &TargetFacts,
) -> Result<(), CommandFailure> {
    if copier.has_data_nodes() && facts.is_superuser {
        for lane in &copier.lanes {
            skip_foreign_keys(&lane.target).await?;
        }
    }
    copier.transfer(ledger, &plan.tables).await
}

/// Does all that takes longer with more rows. The last run repeats and reports the statements that are rejected here.
async fn prepare_last_run(
    copier: &RowCopier<'_>,
    ledger: &ImportLedger,
    plan: &ImportPlan,
    facts: &TargetFacts,
) -> Result<(), CommandFailure> {
    let steps = plan.after_rows.iter().filter(|step| match step.kind {
        StepKind::Key | StepKind::Aggregate | StepKind::Compression => true,
        StepKind::ForeignKey => facts.is_superuser,
        _ => false,
    });
    schema::apply(&copier.lanes[0].target, ledger, steps).await?;
    aggregates::copy_stored_rows(copier, ledger, &plan.aggregates).await
}
