//! A blind write asks the oracle once (R63). If it is bound with the gateway's view, then nothing of it may show before
//! the oracle has confirmed that view: no row, no error, and no effect of a function.

use std::sync::Arc;

use meridian_cluster::{BlindBasis, Transaction};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::EvaluationState;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_proto::CommandId;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{
    CANNOT_CONNECT_NOW, LOCK_NOT_AVAILABLE, QUERY_CANCELED, TRANSACTION_RESOLUTION_UNKNOWN,
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::session::Session;
use crate::state::blind_writes::BlindStage;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use crate::stream::cancellable;

impl Session {
    /// Lets the next write be blind. All its rows must have arrived. [`Self::end_blind`] must follow.
    ///
    /// Without `may_assume` its snapshot is taken as usual, and also serves as its floor.
    pub(crate) fn begin_blind(&mut self, may_assume: bool) {
        let is_possible = self.transaction.is_none()
            && self.past().is_none()
            && self.gateway.cluster.catalog.current().cluster_version() >= ClusterVersion::THIRD;
        if is_possible {
            self.routine_state.running.blind = BlindStage::Wanted { may_assume };
        }
    }

    /// Returns `None` if the write was surely not applied, and must run again the ordinary way.
    pub(crate) async fn end_blind<T>(
        &mut self,
        result: Result<T, SqlError>,
        cancel: &CancellationToken,
    ) -> Result<Option<T>, SqlError> {
        let Some(basis) = self.forget_blind() else { return result.map(Some) };
        let Err(error) = result else { return result.map(Some) };

        let is_final = match error.sqlstate.as_str() {
            TRANSACTION_RESOLUTION_UNKNOWN | QUERY_CANCELED => true,
            // Another attempt with the same view would wait as long again.
            CANNOT_CONNECT_NOW | LOCK_NOT_AVAILABLE => {
                !cancellable(cancel, self.gateway.transactions.is_outdated(&basis, meta_deadline())).await?
            }
            _ => false,
        };
        if is_final {
            return Err(error);
        }

        debug!(target: "statement", reason = error.message, "repeating a blind write with a snapshot");
        self.gateway.table_locks.end(self.pid);
        self.named = Default::default();
        Ok(None)
    }

    /// Like [`Self::begin_blind`], for an INSERT. Returns false if its syntax or its circumstances rule that out.
    pub(crate) fn begin_blind_insert(&mut self, insert: &InsertStatement) -> bool {
        let is_candidate = self.transaction.is_none()
            && !self.routine_state.is_nested()
            && insert.conflict.is_none()
            && insert.simple_values().is_some()
            && self.settings().is_on("meridian.enable_write_fast_paths");
        if is_candidate {
            let may_assume =
                self.attempt.failed_count == 0 && self.repeated_inserts.may_assume(&insert.target.name.name);
            self.begin_blind(may_assume);
        }
        is_candidate
    }

    /// Like [`Self::end_blind`], for an INSERT.
    pub(crate) async fn end_blind_insert<T>(
        &mut self,
        insert: &InsertStatement,
        result: Result<T, SqlError>,
        cancel: &CancellationToken,
    ) -> Result<Option<T>, SqlError> {
        if self.has_assumed_view() {
            match result {
                Ok(_) => self.repeated_inserts.note_committed(&insert.target.name.name),
                Err(_) => self.repeated_inserts.note_repeated(&insert.target.name.name),
            }
        }
        self.end_blind(result, cancel).await
    }

    /// The snapshot at which a write is bound. After a wait for a table lock, that is an ordinary one.
    pub(super) async fn snapshot_to_bind(&mut self, cancel: &CancellationToken) -> Result<StatementSnapshot, SqlError> {
        let may_assume = match self.routine_state.running.blind {
            BlindStage::Wanted { may_assume } => may_assume,
            BlindStage::Bound(_) => {
                self.forget_blind();
                return self.statement_snapshot(cancel).await;
            }
            BlindStage::Off => return self.statement_snapshot(cancel).await,
        };

        let transactions = &self.gateway.transactions;
        let assumed = if may_assume { transactions.assumed_basis() } else { None };
        debug!(target: "statement", assumes_view = assumed.is_some(), "binding a blind write");
        let basis = match assumed {
            Some(basis) => basis,
            None => cancellable(cancel, transactions.confirmed_basis(meta_deadline())).await?,
        };
        self.check_pending_ddl()?;

        let has_assumed_view = !basis.is_confirmed();
        self.evaluation.set(EvaluationState { has_assumed_view, may_wait: false, ..self.evaluation.get() });
        let snapshot = StatementSnapshot {
            ts: basis.snapshot,
            version: basis.version,
            view: Arc::clone(&basis.view),
            command: CommandId(0),
            unseen: CommandId(0),
        };
        self.routine_state.running.blind = BlindStage::Bound(basis);
        Ok(snapshot)
    }

    /// Goes on as an ordinary write. Fails with a conflict if that needs another snapshot.
    pub(crate) fn stop_blind(&mut self) -> Result<(), SqlError> {
        if self.has_assumed_view() {
            return Err(SqlError::conflict("the write needs a snapshot"));
        }
        self.routine_state.running.blind = BlindStage::Off;
        Ok(())
    }

    /// Begins a transaction on the data nodes, which is blind if its statement is.
    pub(crate) fn begin_statement_writes(&self) -> Transaction {
        let mut writes = self.gateway.begin(self.pid);
        writes.expect_batch(self.incoming_batch);
        if self.routine_state.running.has_run_routine || self.routine_state.is_nested() {
            writes.allow_early_answers();
        }

        // R4: the snapshot is no floor for a statement that may have waited since.
        if let BlindStage::Bound(basis) = &self.routine_state.running.blind
            && !(basis.is_confirmed() && self.evaluation.get().may_wait)
        {
            writes.make_blind(basis.clone());
        }
        writes
    }

    /// Ends a blind write. Returns its basis, if that is an assumed view.
    pub(super) fn forget_blind(&mut self) -> Option<BlindBasis> {
        let BlindStage::Bound(basis) = std::mem::take(&mut self.routine_state.running.blind) else { return None };
        if basis.is_confirmed() {
            return None;
        }
        self.evaluation.set(EvaluationState { has_assumed_view: false, ..self.evaluation.get() });
        Some(basis)
    }

    fn has_assumed_view(&self) -> bool {
        matches!(&self.routine_state.running.blind, BlindStage::Bound(basis) if !basis.is_confirmed())
    }
}
