//! The routines that built-in functions call for the owner of an object: the clock of an integer dimension, and the
//! check of a job's configuration. The owner has chosen them, so they run as that role, whoever calls.

use std::sync::Arc;

use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::restricted::Restriction;
use meridian_proto::RoleId;
use meridian_proto::sqlstate::NULL_VALUE_NOT_ALLOWED;
use parking_lot::Mutex;

use super::callee::{ResolvedRoutine, RoutineCandidate};
use super::datum::Datum;
use super::function::{RoutineCallBatch, RoutineResults};
use crate::actor::EffectiveRole;
use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// Calls a routine once, in a restricted scope of `owner`. The routine cannot write.
    pub(crate) fn call_as(
        &self,
        owner: RoleId,
        callee: Arc<ResolvedRoutine>,
        arguments: Vec<Datum>,
        caller: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError> {
        let role = EffectiveRole::of_owner(&self.view, owner)?;
        let restriction = Restriction { last_advisory_request: caller.locks.last_request() };
        let mut settings = caller.settings().restricted_to(&role.name, role.is_superuser, restriction);
        let mut catalog = Self { is_in_view: true, ..self.clone() };

        // A caller with fewer rights could otherwise lead the routine's names to objects of its own.
        if !self.actor.is_member(owner) {
            settings.use_default_search_path();
            Arc::make_mut(&mut catalog.overlay).temporary = None;
        }
        catalog.check_call(&callee, &role.name)?;

        let settings = Arc::new(Mutex::new(settings));
        let environment = StatementEnvironment { user: role.name, settings, roles: None, ..caller.clone() };
        let candidate = RoutineCandidate { callee, places: (0..arguments.len()).collect() };
        let calls = RoutineCallBatch { candidate: &candidate, arguments, count: 1 };
        let results = self.host()?.call_apart(calls, &catalog, &environment);
        caller.locks.unlock_all(caller.pid, restriction.last_advisory_request);
        results
    }

    /// The current time of a hypertable, by the function that its owner has set.
    pub(crate) fn integer_now(
        &self,
        name: &str,
        owner: RoleId,
        environment: &StatementEnvironment,
    ) -> Result<i64, SqlError> {
        let results = self.call_as(owner, self.routine_of_text(&format!("{name}()"))?, Vec::new(), environment)?;
        let value =
            results.columns.first().filter(|_| results.counts == [1]).and_then(|now| now.shown(&environment.format));
        value
            .and_then(|now| now.parse().ok())
            .ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("function {name} returned no integer")))
    }
}
