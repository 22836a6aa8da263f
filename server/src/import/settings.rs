//! Copies the settings that sessions begin with. One that the target rejects becomes a note.

use tokio_postgres::Client;

use super::connection::{FailureContext, is_final, reason};
use super::ledger::{ImportLedger, LedgerKey};
use super::progress::print_once;
use super::steps::ImportSetting;
use crate::failure::CommandFailure;

/// The statements can be repeated, so every run sends them all.
pub async fn apply(target: &Client, ledger: &ImportLedger, settings: &[ImportSetting]) -> Result<(), CommandFailure> {
    reset_others(target, ledger, settings).await?;

    for ImportSetting { statement, undo } in settings {
        let record = LedgerKey::Setting(undo.clone()).replace("");
        match target.batch_execute(&format!("{statement}; {record}")).await {
            Ok(()) => print_once(&format!("set: {statement}"))?,
            Err(error) if is_final(&error) => {
                print_once(&format!("note: a setting is not copied, since {}: {statement}", reason(&error)))?;
            }
            Err(error) => return Err(error).tried(&format!("run `{statement}`")),
        }
    }
    Ok(())
}

/// Resets the settings of earlier runs that the source no longer has.
async fn reset_others(target: &Client, ledger: &ImportLedger, kept: &[ImportSetting]) -> Result<(), CommandFailure> {
    for (undo, _) in ledger.entries(&LedgerKey::Setting(String::new())) {
        if kept.iter().any(|setting| setting.undo == undo) {
            continue;
        }

        match target.batch_execute(undo).await {
            Ok(()) => print_once(&format!("reset: {undo}"))?,
            Err(error) if is_final(&error) => {
                print_once(&format!("note: {undo} has failed, since {}", reason(&error)))?
            }
            Err(error) => return Err(error).tried(&format!("run `{undo}`")),
        }
        target.batch_execute(&LedgerKey::Setting(undo.to_owned()).delete()).await.tried("record the progress")?;
    }
    Ok(())
}
