//! Copies the settings that sessions begin with. One that the target rejects becomes a note.

use tokio_postgres::Client;

use super::connection::{FailureContext, is_final, reason};
use super::progress::print_once;
use crate::failure::CommandFailure;

/// The statements can be repeated, so every run sends them all.
pub async fn apply(target: &Client, statements: &[String]) -> Result<(), CommandFailure> {
    for statement in statements {
        match target.batch_execute(statement).await {
            Ok(()) => print_once(&format!("set: {statement}"))?,
            Err(error) if is_final(&error) => {
                print_once(&format!("note: a setting is not copied, since {}: {statement}", reason(&error)))?;
            }
            Err(error) => return Err(error).tried(&format!("run `{statement}`")),
        }
    }
    Ok(())
}
