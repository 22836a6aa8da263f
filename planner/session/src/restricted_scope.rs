//! The restricted scope, in which a statement runs the code of another role's object as that role. It corresponds to
//! PostgreSQL's security-restricted operation.
//!
//! The scope shares only the transaction with its caller. It has its own settings, cursors and compiled routines, and
//! the host of its plans knows no others. So a plan that outlives a canceled statement still has the owner's rights.

use std::mem::{replace, swap, take};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_base::settings::restricted::Restriction;
use meridian_planner_catalog::actor::EffectiveRole;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::RoleId;
use parking_lot::Mutex;

use crate::session::{RoutineState, Session};
use crate::state::cursors::SessionCursors;
use crate::state::nesting::ReaderCaches;
use crate::state::open_transaction::OpenTransaction;

/// A session that runs as the owner of an object until this is dropped.
pub(crate) struct RestrictedScope<'s> {
    session: &'s mut Session,
    /// Boxed, since a scope lives in the futures of statements.
    caller: Box<CallerState>,
}

/// The parts of a session that wait for the end of a scope.
struct CallerState {
    settings: Arc<Mutex<SessionSettings>>,
    cursors: SessionCursors,
    routine_state: RoutineState,
    restriction: Restriction,
    /// Start of the transaction that was open.
    transaction_us: Option<i64>,
}

impl Session {
    /// Catalogs, environments and plans from before the scope have the caller's rights, and must not run code in it.
    pub(crate) fn restrict_to(&mut self, owner: RoleId, view: &CatalogView) -> Result<RestrictedScope<'_>, SqlError> {
        let owner = EffectiveRole::of_owner(view, owner)?;
        let restriction = Restriction { last_advisory_request: self.gateway.locks.last_request() };
        let settings = self.settings().restricted_to(&owner.name, owner.is_superuser, restriction);

        let cursors = SessionCursors::default();
        let mut routine_state = RoutineState::new(&self.gateway, &cursors, ReaderCaches::default());
        routine_state.level = self.routine_state.level.clone();
        routine_state.running = take(&mut self.routine_state.running);
        routine_state.source.clone_from(&self.routine_state.source);
        routine_state.host.caller().cancel = self.routine_state.cancel();
        routine_state.publish();

        let caller = Box::new(CallerState {
            settings: replace(&mut self.settings, Arc::new(Mutex::new(settings))),
            cursors: replace(&mut self.cursors, cursors),
            routine_state: replace(&mut self.routine_state, routine_state),
            restriction,
            transaction_us: self.transaction.as_ref().map(OpenTransaction::started_us),
        });
        Ok(RestrictedScope { session: self, caller })
    }

    /// Whether the session has logged in as this role and runs as it, so that the role's code has nothing to gain.
    pub(crate) fn belongs_to(&self, role: &str) -> bool {
        self.role_name() == role && self.settings().login() == role
    }

    /// Rejects a statement in a restricted scope if its effect would outlast the scope.
    pub(crate) fn check_stays_in_scope(&self, statement: &Statement) -> Result<(), SqlError> {
        let action = match statement {
            Statement::Prepare { .. } => "execute PREPARE",
            Statement::Deallocate { .. } => "execute DEALLOCATE",
            Statement::Listen(_) => "execute LISTEN or UNLISTEN",
            Statement::DiscardAll | Statement::DiscardSequences | Statement::DiscardTemporary => "execute DISCARD",
            _ => return Ok(()),
        };
        self.settings().check_unrestricted(action)
    }
}

impl Drop for RestrictedScope<'_> {
    fn drop(&mut self) {
        let (session, caller) = (&mut *self.session, &mut *self.caller);
        let random = session.settings().random;
        caller.routine_state.running = take(&mut session.routine_state.running);
        swap(&mut session.settings, &mut caller.settings);
        swap(&mut session.cursors, &mut caller.cursors);
        swap(&mut session.routine_state, &mut caller.routine_state);

        session.routine_state.cache.invalidate();
        session.gateway.locks.unlock_all(session.pid, caller.restriction.last_advisory_request);
        // A seeded session must not draw the scope's numbers again.
        if session.settings().random.is_some() {
            session.settings().random = random;
        }

        // A routine may have opened a transaction, and the procedure of a job may have ended some.
        let transaction_us = session.transaction.as_ref().map(OpenTransaction::started_us);
        if transaction_us == caller.transaction_us {
            return;
        }
        if caller.transaction_us.is_some() {
            session.cursors.end(true);
            session.settings().end(true);
        }
        if transaction_us.is_some() {
            session.settings().begin();
        }
    }
}

impl Deref for RestrictedScope<'_> {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.session
    }
}

impl DerefMut for RestrictedScope<'_> {
    fn deref_mut(&mut self) -> &mut Session {
        self.session
    }
}
