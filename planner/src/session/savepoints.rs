//! Savepoints. The session restores its own part of a transaction, which are tables and settings. Data nodes discard
//! the rows that they received since the savepoint.

use meridian_proto::CommandId;
use meridian_proto::command::Command;
use tokio_util::sync::CancellationToken;

use super::Session;
use super::transaction::Open;
use crate::error::SqlError;
use crate::exec::catalog::Overlay;
use crate::outcome::Outcome;
use crate::settings::Settings;
use crate::sql::statement::Name;

pub(super) struct Savepoint {
    name: String,
    ddl: Vec<Command>,
    overlay: Overlay,
    overlay_bytes: usize,
    settings: Settings,
    cursors: u64,
    /// Whether the transaction had already sent rows to data nodes.
    had_writes: bool,
    /// Number of the next statement.
    command: u32,
    /// Number of statements so far that may have sent rows.
    writers: u64,
}

fn outside(what: &str) -> SqlError {
    SqlError::new("25P01", format!("{what} can only be used in transaction blocks"))
}

impl Session {
    fn block(&mut self, what: &str) -> Result<&mut Open, SqlError> {
        self.transaction.as_mut().filter(|open| !open.implicit).ok_or_else(|| outside(what))
    }

    pub(super) fn savepoint(&mut self, name: &str) -> Result<Outcome, SqlError> {
        let (settings, cursors) = (self.settings().clone(), self.cursors.mark());
        let open = self.block("SAVEPOINT")?;
        open.settle();
        let savepoint = Savepoint {
            name: name.to_owned(),
            ddl: open.ddl.clone(),
            overlay: open.overlay.clone(),
            overlay_bytes: open.overlay_bytes,
            settings,
            cursors,
            had_writes: open.writes.is_some(),
            command: open.command,
            writers: open.writers,
        };
        open.savepoints.push(savepoint);
        Ok(Outcome::Done { tag: "SAVEPOINT".to_owned() })
    }

    /// LOCK TABLE IN ACCESS SHARE MODE guarantees that the tables are not dropped. In a transaction that keeps its
    /// snapshot this is so without a lock.
    pub(super) async fn lock_tables(
        &mut self,
        names: &[Name],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.block("LOCK TABLE")?;
        if !self.keeps_snapshot() {
            return Err(SqlError::unsupported("LOCK TABLE is not supported in READ COMMITTED transactions")
                .with_hint("Use REPEATABLE READ."));
        }
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        match names.iter().find(|name| catalog.resolve(name).is_none()) {
            Some(missing) => Err(missing.not_found()),
            None => Ok(Outcome::Done { tag: "LOCK TABLE".to_owned() }),
        }
    }

    /// Removes the savepoint and all later ones. The changes since then are kept.
    pub(super) fn release(&mut self, name: &str) -> Result<Outcome, SqlError> {
        let open = self.block("RELEASE SAVEPOINT")?;
        let place = open.savepoint(name)?;
        open.savepoints.truncate(place);
        Ok(Outcome::Done { tag: "RELEASE".to_owned() })
    }

    /// Undoes all changes since the savepoint. The savepoint itself is kept, and can be used again.
    pub(super) async fn rollback_to(&mut self, name: &str) -> Result<Outcome, SqlError> {
        let open = self.block("ROLLBACK TO SAVEPOINT")?;
        let place = open.savepoint(name)?;
        let savepoint = &open.savepoints[place];
        if savepoint.had_writes
            && savepoint.writers != open.writers
            && let Some(writes) = &mut open.writes
        {
            writes.undo(CommandId(savepoint.command)).await?;
        }
        let writes = if savepoint.had_writes { None } else { open.writes.take() };
        open.deferred.take();
        open.ddl.clone_from(&savepoint.ddl);
        open.overlay = savepoint.overlay.clone();
        open.overlay_bytes = savepoint.overlay_bytes;
        open.failed = false;
        let (settings, cursors) = (savepoint.settings.clone(), savepoint.cursors);
        open.savepoints.truncate(place + 1);
        self.settings().go_back_to(settings);
        self.cursors.end_since(cursors);
        if let Some(writes) = writes {
            writes.abort().await;
        }
        Ok(Outcome::Done { tag: "ROLLBACK".to_owned() })
    }
}

impl Open {
    /// The index of the newest savepoint with this name.
    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let place = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        place.ok_or_else(|| SqlError::new("3B001", format!("savepoint \"{name}\" does not exist")))
    }
}
