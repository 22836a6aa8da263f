//! Runs the statements of a plan on the target, each once over all runs of an import.

use indicatif::ProgressBar;
use tokio_postgres::{Client, Error};

use super::connection::{FailureContext, is_final, reason};
use super::ledger::{ImportLedger, LedgerKey, StepRecord};
use super::progress::shown;
use super::steps::{ImportStep, StepKind};
use crate::failure::CommandFailure;

/// A statement that the target has rejected.
pub struct RejectedStep<'a> {
    pub step: &'a ImportStep,
    pub reason: String,
}

/// Rejected steps are retried as long as others succeed, since an object may need a later one.
pub async fn apply<'a>(
    target: &Client,
    ledger: &ImportLedger,
    steps: impl IntoIterator<Item = &'a ImportStep>,
) -> Result<Vec<RejectedStep<'a>>, CommandFailure> {
    let open: Vec<&ImportStep> = steps.into_iter().filter(|step| !ledger.has_run(step)).collect();
    shown("running", open.len() as u64, "statements", async |bar| run_all(target, ledger, open, bar).await).await
}

async fn run_all<'a>(
    target: &Client,
    ledger: &ImportLedger,
    mut open: Vec<&'a ImportStep>,
    bar: &ProgressBar,
) -> Result<Vec<RejectedStep<'a>>, CommandFailure> {
    loop {
        let mut rejected = Vec::new();
        for &step in &open {
            // The source has changed this object. Its old definition must not stay, since it may have other rights.
            let replaces = ledger.has_created(step);
            match run(target, step, replaces).await {
                Err(error) if !step.is_required && !replaces && is_final(&error) => {
                    rejected.push(RejectedStep { step, reason: reason(&error) });
                }
                result => result.map(|()| bar.inc(1)).tried(&format!("run `{}`", step.statement))?,
            }
        }
        if rejected.len() == open.len() {
            return Ok(rejected);
        }
        open = rejected.iter().map(|rejected| rejected.step).collect();
    }
}

async fn run(target: &Client, step: &ImportStep, replaces: bool) -> Result<(), Error> {
    let statement = &step.statement;
    let script = match &step.amendment {
        Some(amendment) if replaces => amendment.clone(),
        _ if replaces && step.kind == StepKind::Routine => step.script().replacen("CREATE", "CREATE OR REPLACE", 1),
        _ => step.script(),
    };
    let record = match step.lasting_object() {
        Some(object) => LedgerKey::Object(object.to_owned()).replace(statement),
        None => {
            let record = StepRecord { kind: step.kind, relation: step.relation.clone(), undo: step.undo.clone() };
            LedgerKey::Statement(statement.clone()).insert(&serde_json::json!(record).to_string())
        }
    };

    // Continuous aggregates and most function calls take effect outside of transactions, and the plan makes them
    // repeatable. A job would be added twice, so it shares the transaction of its record.
    let is_repeatable =
        ["SELECT", "CREATE MATERIALIZED", "ALTER MATERIALIZED"].iter().any(|s| statement.starts_with(s));
    if is_repeatable && !statement.starts_with("SELECT alter_job(") {
        target.batch_execute(&script).await?;
        return target.batch_execute(&record).await;
    }
    // The statements of one message are one transaction.
    target.batch_execute(&format!("{script};\n{record}")).await
}
