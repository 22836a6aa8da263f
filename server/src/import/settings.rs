//! Copies the settings that sessions begin with. One that the target rejects becomes a note.

use tokio_postgres::Client;

use super::connection::{FailureContext, reason};
use super::schema::is_final;
use crate::failure::CommandFailure;
use crate::output::print_line;

/// The statements can be repeated, so every run sends them all.
pub async fn apply(target: &Client, statements: &[String]) -> Result<(), CommandFailure> {
    for statement in statements {
        match target.batch_execute(statement).await {
            Ok(()) => print_line(&format!("set: {statement}"))?,
            Err(error) if is_final(&error) => {
                print_line(&format!("note: a setting is not copied, since {}: {statement}", reason(&error)))?;
            }
            Err(error) => return Err(error).tried(&format!("run `{statement}`")),
        }
    }
    Ok(())
}
