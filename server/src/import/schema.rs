//! Runs the statements of a plan on the target, each once over all runs of an import.

use indicatif::ProgressBar;
use meridian_proto::sqlstate::LOCK_NOT_AVAILABLE;
use tokio_postgres::{Client, Error};

use super::connection::{FailureContext, reason};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::ImportStep;
use super::progress::shown;
use crate::failure::CommandFailure;

/// Classes of SQLSTATEs that depend on the moment, not on the statement. They end the run, which can be resumed.
const TRANSIENT_CLASSES: [&str; 6] = ["08", "40", "53", LOCK_NOT_AVAILABLE, "57", "58"];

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
    let is_open = |step: &&ImportStep| !ledger.has(&LedgerKey::Statement(step.statement.clone()));
    let open: Vec<&ImportStep> = steps.into_iter().filter(is_open).collect();
    shown("running", open.len() as u64, "statements", async |bar| run_all(target, open, bar).await).await
}

async fn run_all<'a>(
    target: &Client,
    mut open: Vec<&'a ImportStep>,
    bar: &ProgressBar,
) -> Result<Vec<RejectedStep<'a>>, CommandFailure> {
    loop {
        let mut rejected = Vec::new();
        for &step in &open {
            match run(target, &step.statement).await {
                Err(error) if !step.is_required && is_final(&error) => {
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

/// Whether a repeated statement would fail in the same way.
fn is_final(error: &Error) -> bool {
    error.code().is_some_and(|code| !TRANSIENT_CLASSES.iter().any(|class| code.code().starts_with(class)))
}

async fn run(target: &Client, statement: &str) -> Result<(), Error> {
    let record = LedgerKey::Statement(statement.to_owned()).insert("");
    // Continuous aggregates and most function calls take effect outside of transactions, and the plan makes them
    // repeatable. A job would be added twice, so it shares the transaction of its record.
    let is_repeatable =
        ["SELECT", "CREATE MATERIALIZED", "ALTER MATERIALIZED"].iter().any(|s| statement.starts_with(s));
    if is_repeatable && !statement.starts_with("SELECT alter_job(") {
        target.batch_execute(statement).await?;
        return target.batch_execute(&record).await;
    }
    // The statements of one message are one transaction.
    target.batch_execute(&format!("{statement};\n{record}")).await
}
