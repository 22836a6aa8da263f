//! The steps that every kind of import shares: those before the first row, and those after the last one.

use std::fmt::Display;

use tokio_postgres::Client;

use super::connection::{FailureContext, SqlEndpoint, first_row};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::ImportPlan;
use super::progress::print_once;
use super::rows::RowCopier;
use super::schema::RejectedStep;
use super::steps::{GrantPhase, ImportRole, ImportStep};
use super::target::{TargetFacts, connect_target};
use super::{access, aggregates, roles, schema, settings};
use crate::failure::CommandFailure;
use crate::output::print_line;

const SOURCE_NAME: &str =
    "SELECT format('database %I (OID %s)', datname, oid) FROM pg_database WHERE datname = current_database()";
/// A materialized view is computed as a session of the database would compute it, for example in its time zone.
const REFRESH_SETTINGS: &str =
    "RESET timezone; RESET datestyle; RESET intervalstyle; RESET bytea_output; RESET search_path; RESET row_security";

pub async fn read_source_name(source: &Client) -> Result<String, CommandFailure> {
    Ok(first_row(source, SOURCE_NAME).await.tried("read the source's name")?.concat())
}

/// Checks the target, and gives it the ledger, the roles and the settings. Returns the entries of earlier runs.
pub async fn begin(
    target: &Client,
    facts: &TargetFacts,
    source_name: &str,
    plan: &ImportPlan,
) -> Result<ImportLedger, CommandFailure> {
    let ledger = ImportLedger::read(target).await?;
    access::check(target, plan).await?;
    roles::check(target, facts, &ledger, &plan.roles).await?;
    ledger.claim(target, source_name, &plan.tables).await?;
    plan.notes.iter().try_for_each(|note| print_once(&format!("note: {note}")))?;

    access::close(target, &ledger, plan).await?;
    roles::create(target, facts, &ledger, &plan.roles).await?;
    settings::apply(target, &ledger, &plan.settings).await?;
    Ok(ledger)
}

/// Adds everything that comes after the rows. `steps` are those that may still be missing.
pub async fn finish<'a>(
    copier: &RowCopier<'_>,
    to: &SqlEndpoint,
    plan: &ImportPlan,
    steps: impl Iterator<Item = &'a ImportStep>,
) -> Result<(), CommandFailure> {
    let target = &copier.lanes[0].target;
    target.batch_execute(&LedgerKey::Rows.replace("")).await.tried("record the progress")?;
    let ledger = ImportLedger::read(target).await?;

    let mut rejected = schema::apply(target, &ledger, steps).await?;
    let missing: Vec<&ImportStep> = rejected.iter().map(|rejected| rejected.step).collect();
    access::hand_over(target, plan, GrantPhase::Finished, &missing).await?;
    let lacks = aggregates::fill(copier, &ledger, &plan.aggregates).await?;
    if !plan.refreshes.is_empty() {
        // Only a new session has the settings that this run has copied.
        let session = connect_target(to).await?;
        session.batch_execute(REFRESH_SETTINGS).await.tried("take the settings of the database")?;
        rejected.extend(schema::apply(&session, &ledger, &plan.refreshes).await?);
    }
    rejected.extend(schema::apply(target, &ledger, &plan.jobs).await?);

    print_rejected(plan, &rejected)?;
    lacks.iter().try_for_each(|lack| print_line(&format!("incomplete: {lack}")))?;
    if !plan.paused_jobs.is_empty() {
        print_line(&format!(
            "These jobs are paused, as in the source: {}. Start all paused jobs with\n  \
             SELECT alter_job(job_id, scheduled => true) FROM timescaledb_information.jobs WHERE NOT scheduled;",
            plan.paused_jobs.join(", ")
        ))?;
    }
    ImportLedger::close(target, plan.statements_of(&[GrantPhase::Last])).await?;
    match (rejected.len(), lacks.len()) {
        (0, 0) => print_line("The import is finished."),
        (statements, aggregates) => Err(CommandFailure::failed(format!(
            "the import is finished except for the rejected statements: {statements}, \
             and the incomplete aggregates: {aggregates}"
        ))),
    }
}

fn print_rejected(plan: &ImportPlan, rejected: &[RejectedStep<'_>]) -> Result<(), CommandFailure> {
    for RejectedStep { step, reason } in rejected {
        print_line(&format!("\n-- rejected: {reason}\n{};", step.script()))?;
        let own = plan.grants.iter().filter(|grant| grant.object.is_some() && grant.object == step.object);
        print_statements(own.filter(|grant| grant.phase != GrantPhase::Following).map(|grant| &grant.statement))?;
    }
    Ok(())
}

pub fn print_script(plan: &ImportPlan) -> Result<(), CommandFailure> {
    let print = |steps: &[ImportStep]| print_statements(steps.iter().map(ImportStep::script));
    // A line break in a name would end the comment.
    plan.notes.iter().try_for_each(|note| print_line(&format!("-- {}", note.replace(['\n', '\r'], " "))))?;
    if plan.roles.iter().any(|role| role.verifier.is_some()) {
        print_line("-- The roles also get their passwords, which are not printed.")?;
    }
    print_statements(plan.roles.iter().map(ImportRole::creation))?;
    print_statements(plan.settings.iter().map(|setting| &setting.statement))?;
    print(&plan.before_rows)?;
    print_statements(plan.closings.iter().map(|closing| &closing.statement))?;
    print_line("-- The rows are copied here.")?;
    print(&plan.after_rows)?;
    print_statements(plan.statements_of(&[GrantPhase::Always, GrantPhase::Finished]))?;
    print_line("-- The rows of continuous aggregates are copied here.")?;
    print(&plan.refreshes)?;
    print(&plan.jobs)?;
    print_statements(plan.statements_of(&[GrantPhase::Last]))
}

fn print_statements(statements: impl IntoIterator<Item = impl Display>) -> Result<(), CommandFailure> {
    statements.into_iter().try_for_each(|statement| print_line(&format!("{statement};")))
}
