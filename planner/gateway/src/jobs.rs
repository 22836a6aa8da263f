//! Runs the jobs whose lease the meta leader has given to this node. A run executes the job's statement in a session of
//! the job's owner, and notes how it ended. It is canceled when it loses its lease.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::schedule::{after_failure, after_success, length_us};
use meridian_planner_base::supervision::StatementSupervision;
use meridian_planner_catalog::actor::role_name;
use meridian_planner_catalog::timescale::catalog_functions::call_of;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_session::context::GatewayContext;
use meridian_planner_session::session::{Session, meta_deadline};
use meridian_proto::command::{JobFailure, MetaCommand};
use meridian_proto::job::{Job, JobLease};
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_CATALOG_NAME, QUERY_CANCELED, UNDEFINED_OBJECT};
use meridian_proto::{JobId, Rejection, TimeUs};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument, debug, info, info_span, warn};

use super::period_cuts::cut_for_ever;

/// Wait before a call to the meta group is repeated.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs jobs until `closing` is canceled. Runs that outlast `drain` from then on are dropped, and run again elsewhere.
pub(super) async fn run(context: Arc<GatewayContext>, closing: CancellationToken, drain: Duration) {
    let mut tasks = JoinSet::new();
    tokio::select! {
        () = context.backups.announce_start().then(|()| std::future::pending::<()>()) => {}
        () = context.backups.expire_restores_for_ever() => {}
        () = context.backups.archive_for_ever().boxed() => {}
        () = context.backups.audit_for_ever().boxed() => {}
        () = context.backups.follow_for_ever().boxed() => {}
        () = cut_for_ever(&context).boxed() => {}
        () = follow_leases(&context, &mut tasks, &closing) => {}
        () = async { closing.cancelled().await; sleep(drain).await } => {}
    }
    tasks.shutdown().await;
}

async fn follow_leases(context: &Arc<GatewayContext>, tasks: &mut JoinSet<()>, closing: &CancellationToken) {
    let Some(own) = closing.run_until_cancelled(own_lease(context)).await else { return };
    let mut views = context.cluster.catalog.subscribe();
    // A run stays here until the view shows its end, so it starts only once. Its removal cancels it.
    let mut runs: BTreeMap<(JobId, u64), DropGuard> = BTreeMap::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let is_own = |job: &&Arc<Job>| job.history.lease == Some(own);
        runs.retain(|(id, run), _| view.job(*id).filter(is_own).is_some_and(|job| job.history.runs == *run));
        for job in view.jobs().filter(is_own) {
            runs.entry((job.id, job.history.runs)).or_insert_with(|| {
                let lost = CancellationToken::new();
                let span = info_span!("job", id = %job.id, run = job.history.runs);
                tasks.spawn(run_job(Arc::clone(context), Arc::clone(job), lost.clone()).instrument(span));
                lost.drop_guard()
            });
        }
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            () = closing.cancelled(), if tasks.is_empty() => return,
        }
    }
}

/// The lease that names this process. An older view could still show the node's previous incarnation.
async fn own_lease(context: &GatewayContext) -> JobLease {
    loop {
        if let Ok((_, version)) = context.cluster.meta.timestamp(meta_deadline()).await
            && let Ok(view) = context.cluster.catalog.wait_for(version, meta_deadline()).await
            && let Some(node) = view.node(context.node)
        {
            return JobLease { node: node.id, incarnation: node.incarnation };
        }
        sleep(PAUSE).await;
    }
}

async fn run_job(context: Arc<GatewayContext>, job: Arc<Job>, lost: CancellationToken) {
    let (id, run) = (job.id, job.history.runs);
    info!(job = %id, run, procedure = job.procedure, "job started");
    // A run that never reports its end would keep its lease as long as the process lives.
    let ended = AssertUnwindSafe(execute(&context, &job, &lost)).catch_unwind().await;
    let failure = match ended.unwrap_or_else(|_| Err(SqlError::new(INTERNAL_ERROR, "the job panicked"))) {
        Ok(()) => {
            info!(task = "job", job = %id, run, "job succeeded");
            None
        }
        Err(error) => {
            warn!(job = %id, run, error = %error, "job failed");
            Some(JobFailure { sqlstate: error.sqlstate, message: error.message })
        }
    };
    finish(&context, &job, run, failure).await;
}

async fn execute(context: &Arc<GatewayContext>, job: &Job, lost: &CancellationToken) -> Result<(), SqlError> {
    let whole = context.cluster.catalog.current();
    // The backup policy outlives the database in which it was added.
    let database = whole.database(job.database).or_else(|| whole.databases().next().filter(|_| job.is_backup_policy()));
    let database =
        database.ok_or_else(|| SqlError::new(INVALID_CATALOG_NAME, "the database of the job was dropped"))?;
    let view = whole.of_database(database.id);
    let owner =
        role_name(&view, job.action.as_ref().map_or_else(|| view.access(job.table.0).owner, |action| action.owner));
    let owner = owner.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, "the owner of the job does not exist"))?;
    let (statement, name) = call_of(job, &view);
    let settings = vec![("application_name".to_owned(), name)];
    let is_superuser = view.role_by_name(&owner).is_some_and(|role| role.is_superuser);
    let mut session = Session::new(Arc::clone(context), owner, database, settings)?;
    if !is_superuser {
        session.begin_limited(&[])?;
    }
    let cancel = CancellationToken::new();
    let longest = u64::try_from(length_us(job.schedule.runtime_max)).ok().filter(|us| *us > 0);
    let supervision =
        StatementSupervision::begin(cancel.clone(), longest.map(Duration::from_micros), session.memory_pool());
    let supervised = async { supervision.run(pin!(run_statement(&mut session, &statement, &cancel))).await };
    let ended = tokio::select! {
        ended = supervised => ended.map_err(|error| supervision.failure().unwrap_or(error)),
        () = sleep(Duration::from_micros(longest.unwrap_or_default())), if longest.is_some() => {
            Err(SqlError::new(QUERY_CANCELED, "canceling job due to max_runtime"))
        }
        () = lost.cancelled() => Err(SqlError::new(QUERY_CANCELED, "canceling job that was deleted or runs elsewhere")),
    };
    cancel.cancel();
    for notice in session.take_notices() {
        info!(job = %job.id, severity = notice.severity, text = notice.message, "job raised a notice");
    }
    session.close().await;
    ended
}

async fn run_statement(session: &mut Session, text: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
    for statement in session.parse(text)? {
        // CALL has no rows.
        let _: StatementOutcome = session.run(statement, cancel.clone()).await?;
    }
    Ok(())
}

/// Notes the end of a run, until the catalog has it or knows better.
async fn finish(context: &GatewayContext, job: &Job, run: u64, failure: Option<JobFailure>) {
    // The start is by the leader's clock. An end before it would repeat the slot of a fixed schedule.
    let at = TimeUs(clock_us()).max(job.history.last_start.unwrap_or(TimeUs::NEG_INFINITY));
    loop {
        // The schedule may have changed during the run.
        let view = context.cluster.catalog.current();
        let newest = view.job(job.id).map_or(job, AsRef::as_ref);
        let next_start = match failure {
            None => after_success(&newest.schedule, at),
            Some(_) => after_failure(&newest.schedule, at, newest.history.failures_in_a_row + 1),
        };
        let command = MetaCommand::FinishJob { id: job.id, run, at, next_start, failure: failure.clone() };
        match context.cluster.meta.propose(command, meta_deadline()).await {
            Ok(_) => return,
            Err(rejection @ (Rejection::Unavailable(_) | Rejection::OutcomeUnknown(_))) => {
                warn!(job = %job.id, run, error = %rejection, "could not record job result; retrying");
                sleep(PAUSE).await;
            }
            Err(rejection) => {
                debug!(job = %job.id, run, error = %rejection, "could not record job result");
                return;
            }
        }
    }
}
