//! Jobs that call a user's function or procedure.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::command::{AlterJob, CommandReply, MetaCommand};
use meridian_proto::job::{Job, JobHistory, JobSchedule, UserAction};
use meridian_proto::role::BOOTSTRAP;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INTERNAL_ERROR};
use meridian_proto::{JobId, RoleId, TableId, TimeUs};

use super::CatalogCall;
use crate::routines::datum::Datum;
use crate::statement_catalog::StatementCatalog;

const FUNCTIONS_SCHEMA: &str = "_timescaledb_functions";

/// A new job, as `add_job` describes it.
pub(super) struct NewAction {
    pub procedure: String,
    pub check: Option<String>,
    pub config: Option<String>,
    pub schedule: JobSchedule,
    pub is_scheduled: bool,
    pub name: Option<String>,
}

impl CatalogCall {
    pub(super) async fn add_action(&self, new: NewAction) -> Result<JobId, SqlError> {
        let NewAction { procedure, check, config, schedule, is_scheduled, name } = new;
        let (procedure, config) =
            (self.catalog.routine_of_text(&procedure)?.routine.path(), config.unwrap_or_default());
        self.catalog.job_routine(&procedure)?;
        let owner = self.catalog.actor.role;
        let action = Some(UserAction { owner, check: self.check_config(owner, check.as_deref(), &config)? });
        let CommandReply::Job(id) = self.catalog.change_now(MetaCommand::AllocateJob).await? else {
            return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no job id"));
        };
        let next_start = schedule.initial_start.or(Some(TimeUs(self.environment.latest_start_us())));
        let history = JobHistory { next_start, ..JobHistory::default() };
        let job = Job {
            database: self.catalog.view.current_database(),
            id,
            procedure,
            table: TableId(0),
            config,
            schedule,
            is_scheduled,
            history,
            action,
            name,
            is_further: false,
        };
        self.catalog.change(MetaCommand::CreateJob(Box::new(job))).await.map(|()| id)
    }

    /// Passes a configuration to the routine that checks it for a job's owner. Returns its name with its schema.
    pub(super) fn check_config(
        &self,
        owner: RoleId,
        check: Option<&str>,
        config: &str,
    ) -> Result<Option<String>, SqlError> {
        // OID 0 removes the check.
        let Some(check) = check.filter(|check| !["0", "-"].contains(check)) else { return Ok(None) };
        let path = self.catalog.routine_of_text(check)?.routine.path();
        let callee = self.catalog.routine_of_text(&format!("{path}(jsonb)"))?;
        let config = Datum::text(Some(config).filter(|config| !config.is_empty()));
        self.catalog.check_execute(&callee, &self.environment.user)?;
        self.catalog.call_as(owner, callee, vec![config], &self.environment).map(|_| Some(path))
    }
}

impl StatementCatalog {
    /// The commands of REASSIGN OWNED for users' jobs.
    pub fn reassign_jobs(&self, from: &[RoleId], to: RoleId) -> Result<Vec<MetaCommand>, SqlError> {
        let mut commands = Vec::new();
        // Only superusers take backups, so the backup policy would fail under any other owner.
        let takes_backups = self.view.roles().any(|role| role.id == to && role.is_superuser);
        for job in self.jobs().iter().filter(|job| takes_backups || !job.is_backup_policy()) {
            let Some(action) = job.action.as_ref().filter(|action| from.contains(&action.owner)) else { continue };
            if !self.actor.acts_as(action.owner) || !self.actor.is_member(to) {
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied to reassign objects"));
            }
            commands.push(change_owner(job, UserAction { owner: to, ..action.clone() }));
        }
        if !takes_backups {
            commands.extend(self.release_backup_policy(from));
        }
        Ok(commands)
    }

    /// The command that passes the cluster's backup policy from one of these roles to the bootstrap role. Only a
    /// superuser may have a job run as that role.
    pub fn release_backup_policy(&self, from: &[RoleId]) -> Option<MetaCommand> {
        let job = self.jobs().into_iter().find(|job| job.is_backup_policy())?;
        let action = job.action.clone().filter(|action| self.actor.is_superuser && from.contains(&action.owner))?;
        Some(change_owner(&job, UserAction { owner: BOOTSTRAP, ..action }))
    }
}

fn change_owner(job: &Job, action: UserAction) -> MetaCommand {
    let Job { id, config, schedule, is_scheduled, .. } = job.clone();
    let action = Some(action);
    MetaCommand::AlterJob(Box::new(AlterJob {
        id,
        config,
        schedule,
        is_scheduled,
        next_start: None,
        action,
        name: None,
    }))
}

/// The routine that a job calls.
pub(super) fn procedure_of(job: &Job) -> QualifiedName {
    let name = QualifiedName::parse(&job.procedure).unwrap_or_default();
    QualifiedName { schema: name.schema.or_else(|| Some(FUNCTIONS_SCHEMA.to_owned())), ..name }
}

/// The routine that checks a job's configuration, with its schema.
pub(super) fn check_of(job: &Job) -> Option<String> {
    match &job.action {
        Some(action) => action.check.clone(),
        None => Some(format!("{FUNCTIONS_SCHEMA}.{}_check", job.procedure)),
    }
}
