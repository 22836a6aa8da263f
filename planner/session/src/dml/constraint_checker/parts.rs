//! The start and the end of a statement with several parts. Its foreign keys act and are checked after the last part,
//! since a later part may still move or add the rows that they concern.

use datafusion::execution::memory_pool::MemoryConsumer;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use tokio_util::sync::CancellationToken;

use super::foreign::PendingActions;
use super::replaced::Replaced;
use crate::session::Session;

/// The state that the parts of a statement share. The statements of its triggers and functions have their own.
pub(crate) struct StatementParts {
    /// `None` while a checker has them.
    pub(super) actions: Option<PendingActions>,
}

/// The state that a call of [`Session::begin_parts`] has created, and that ends with it.
pub(crate) struct PartsScope {
    owns_actions: bool,
    owns_replaced: bool,
    /// The replaced rows of the statement whose trigger or function runs this one.
    enclosing: Option<Replaced>,
    /// Number of the deferred checks that other statements have noted.
    earlier_checks: usize,
    /// The first of the deferred checks that precede the actions.
    first_early_check: Option<usize>,
}

impl Session {
    pub(crate) fn begin_parts(&mut self) -> Result<PartsScope, SqlError> {
        let owns_actions = self.code.parts().is_none();
        let replaced = self.open_mut()?.replaced_mut();
        let owns_replaced = replaced.is_none();
        // A nested statement has its own snapshot, in which a row with the values of a replaced one is another row.
        let enclosing = replaced.take_if(|_| owns_actions);
        replaced.get_or_insert_default();
        if owns_actions {
            let memory = MemoryConsumer::new("actions of foreign keys").register(&self.gateway.runtime.memory_pool);
            let actions = Some(PendingActions { changes: Vec::new(), memory });
            *self.code.parts_mut() = Some(StatementParts { actions });
        }
        let earlier_checks = self.open_mut()?.deferral().check_count();
        Ok(PartsScope { owns_actions, owns_replaced, enclosing, earlier_checks, first_early_check: None })
    }

    /// Lets the references that are written from now on be checked before the actions can mend them.
    pub(crate) fn check_before_actions(&mut self, scope: &mut PartsScope) -> Result<(), SqlError> {
        scope.first_early_check = scope.owns_replaced.then_some(self.open_mut()?.deferral().check_count());
        Ok(())
    }

    pub(crate) async fn end_parts(
        &mut self,
        scope: PartsScope,
        mut outcome: Result<Outcome, SqlError>,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let actions = self.code.parts_mut().take_if(|_| scope.owns_actions).and_then(|parts| parts.actions);
        if let Some(actions) = actions.filter(|actions| outcome.is_ok() && !actions.changes.is_empty()) {
            outcome = Box::pin(self.run_actions(actions, scope.first_early_check, cancel)).await.and(outcome);
        }
        if let Some(mut enclosing) = scope.enclosing {
            let replaced = self.open_mut()?.replaced_mut();
            enclosing.absorb(replaced.take().filter(|_| outcome.is_ok()).unwrap_or_default());
            *replaced = Some(enclosing);
            if outcome.is_ok() && self.code.has_handler() {
                Box::pin(self.run_checks(scope.earlier_checks, false, cancel)).await?;
            }
        }
        if scope.owns_replaced {
            *self.open_mut()?.replaced_mut() = None;
            if outcome.is_ok() {
                Box::pin(self.check_deferred(false, cancel)).await?;
            }
        }
        outcome
    }

    async fn run_actions(
        &mut self,
        actions: PendingActions,
        first_early_check: Option<usize>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if let Some(first) = first_early_check {
            self.run_checks(first, false, cancel).await?;
        }
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let mut checker = self.checker(None, &catalog, snapshot.command, cancel);
        checker.waits_for_parts = true;
        let followed = checker.follow_all(actions.changes).await;
        self.give_back(checker);
        followed
    }
}
