//! Runs jobs. Every access node looks for due jobs in its catalog view, and asks the catalog for the lease of the next
//! run. One node gets it, executes the job's statement in a session of the job's owner, and notes how it ended. When
//! that node dies, its lease ends, and another node runs the job.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_client::cluster::CatalogView;
use meridian_proto::command::{Command, JobFailure};
use meridian_proto::job::Job;
use meridian_proto::{JobId, Refusal, TimeUs};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::context::GatewayContext;
use crate::error::SqlError;
use crate::exec::actor::role_name;
use crate::exec::catalog_functions::call_of;
use crate::outcome::Outcome;
use crate::schedule::{after_failure, after_success, length_us};
use crate::session::{Session, meta_deadline};
use crate::sql::functions::session::clock_us;

/// Longest sleep. It bounds the delay after the system's clock was changed.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// Wait after another node got a lease, until the catalog view knows of it.
const PAUSE: Duration = Duration::from_millis(500);
/// Database of the sessions. There is only one.
const DATABASE: &str = "meridian";

/// Runs due jobs until `closing` is canceled. Runs that are under way then are dropped, and run again elsewhere.
pub(super) async fn run(context: Arc<GatewayContext>, closing: CancellationToken) {
    let mut views = context.cluster.catalog.subscribe();
    let mut tasks = JoinSet::new();
    // Jobs that this node runs, or has asked for.
    let mut taken = BTreeSet::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let now = clock_us();
        let mut pause = SLEEP_MAX;
        for job in view.jobs() {
            match due(job, &view) {
                Some(start) if start.0 > now => pause = pause.min(Duration::from_micros(start.0.abs_diff(now))),
                Some(_) if taken.insert(job.id) => {
                    tasks.spawn(take(Arc::clone(&context), Arc::clone(job)));
                }
                _ => {}
            }
        }
        tokio::select! {
            () = closing.cancelled() => break,
            changed = views.changed() => if changed.is_err() { break },
            () = sleep(pause) => {}
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => match ended {
                Ok(id) => {
                    taken.remove(&id);
                }
                Err(error) => {
                    // The id is lost with the task. Leases tell which jobs still run.
                    warn!(error = %error, "the task of a job ended");
                    taken.clear();
                }
            },
        }
    }
    tasks.shutdown().await;
}

/// The time from which on a job may be started. `None` if it runs, or does not run by itself.
fn due(job: &Job, view: &CatalogView) -> Option<TimeUs> {
    if !job.is_scheduled {
        return None;
    }
    match job.history.lease {
        Some(lease) if lease.holds(view.node(lease.node).map(AsRef::as_ref)) => None,
        // The process that ran the job is gone.
        Some(_) => Some(TimeUs(i64::MIN)),
        None => Some(job.history.next_start.unwrap_or(TimeUs(i64::MIN))),
    }
}

/// Runs a job if this node gets the lease.
async fn take(context: Arc<GatewayContext>, job: Arc<Job>) -> JobId {
    let (id, run) = (job.id, job.history.runs + 1);
    let start = Command::StartJob { id, run, node: context.node, at: TimeUs(clock_us()) };
    if let Err(refusal) = context.cluster.meta.propose(start, meta_deadline()).await {
        debug!(job = %id, run, error = %refusal, "another node runs the job");
        sleep(PAUSE).await;
        return id;
    }
    info!(job = %id, run, procedure = job.procedure, "job started");
    let failure = match execute(&context, &job).await {
        Ok(()) => {
            info!(job = %id, run, "job succeeded");
            None
        }
        Err(error) => {
            warn!(job = %id, run, error = %error, "job failed");
            Some(JobFailure { sqlstate: error.sqlstate, message: error.message })
        }
    };
    finish(&context, &job, run, failure).await;
    id
}

async fn execute(context: &Arc<GatewayContext>, job: &Job) -> Result<(), SqlError> {
    let view = context.cluster.catalog.current();
    let owner =
        role_name(&view, job.action.as_ref().map_or_else(|| view.access(job.table.0).owner, |action| action.owner));
    let owner = owner.ok_or_else(|| SqlError::new("42704", "the owner of the job does not exist"))?;
    let (statement, name) = call_of(job, &view);
    let settings = vec![("application_name".to_owned(), name)];
    let mut session = Session::new(Arc::clone(context), owner, DATABASE.to_owned(), settings)?;
    let cancel = CancellationToken::new();
    let longest = u64::try_from(length_us(job.schedule.runtime_max)).ok().filter(|us| *us > 0);
    let ended = match longest.map(Duration::from_micros) {
        None => run_statement(&mut session, &statement, &cancel).await,
        Some(longest) => {
            let limited = tokio::time::timeout(longest, run_statement(&mut session, &statement, &cancel)).await;
            limited.unwrap_or_else(|_| Err(SqlError::new("57014", "canceling job due to max_runtime")))
        }
    };
    cancel.cancel();
    for notice in session.take_notices() {
        info!(job = %job.id, severity = notice.severity, text = notice.message, "notice of a job");
    }
    session.close().await;
    ended
}

async fn run_statement(session: &mut Session, text: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
    for statement in session.parse(text)? {
        // CALL has no rows.
        let _: Outcome = session.run(statement, cancel.clone()).await?;
    }
    Ok(())
}

/// Notes the end of a run, until the catalog has it or knows better.
async fn finish(context: &GatewayContext, job: &Job, run: u64, failure: Option<JobFailure>) {
    let at = TimeUs(clock_us());
    loop {
        // The schedule may have changed during the run.
        let view = context.cluster.catalog.current();
        let newest = view.job(job.id).map_or(job, AsRef::as_ref);
        let next_start = match failure {
            None => after_success(&newest.schedule, at),
            Some(_) => after_failure(&newest.schedule, at, newest.history.failures_in_a_row + 1),
        };
        let command = Command::FinishJob { id: job.id, run, at, next_start, failure: failure.clone() };
        match context.cluster.meta.propose(command, meta_deadline()).await {
            Ok((_, version)) => {
                // Otherwise this node would take the job for one that is still due. After a timeout it asks in vain.
                let _ = context.cluster.catalog.wait_for(version, meta_deadline()).await;
                return;
            }
            Err(refusal @ (Refusal::Unavailable(_) | Refusal::OutcomeUnknown(_))) => {
                warn!(job = %job.id, run, error = %refusal, "the end of a job is not noted yet");
                sleep(PAUSE).await;
            }
            Err(refusal) => {
                debug!(job = %job.id, run, error = %refusal, "the end of a job was not noted");
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::IntervalMonthDayNano;
    use meridian_proto::catalog::{CatalogDelta, Node, NodeRole, NodeState, Noun};
    use meridian_proto::job::{JobHistory, Lease, Schedule, no_time};
    use meridian_proto::{CatalogVersion, Incarnation, NodeId, TableId};

    use super::*;

    fn view(state: NodeState, incarnation: u64) -> CatalogView {
        let node = Node {
            standing: Default::default(),
            id: NodeId(1),
            role: NodeRole::Access,
            address: String::new(),
            sql_address: None,
            name: "an1".to_owned(),
            incarnation: Incarnation(incarnation),
            shards: 0,
            state,
        };
        let changed = vec![Noun::Node(node)];
        let delta = CatalogDelta { from: CatalogVersion(0), to: CatalogVersion(1), changed, removed: vec![] };
        CatalogView::default().apply(&delta).unwrap()
    }

    #[test]
    fn a_job_is_due_at_its_time_and_at_once_when_its_node_is_gone() {
        let schedule = Schedule {
            interval: IntervalMonthDayNano { days: 1, ..no_time() },
            initial_start: None,
            is_fixed: false,
            time_zone: None,
            runtime_max: no_time(),
            retries_max: -1,
            retry_period: no_time(),
        };
        let mut job = Job {
            id: JobId(1000),
            procedure: "policy_retention".to_owned(),
            table: TableId(1),
            config: "{}".to_owned(),
            schedule,
            is_scheduled: true,
            history: JobHistory { next_start: Some(TimeUs(5)), ..JobHistory::default() },
            action: None,
        };
        assert_eq!(due(&job, &view(NodeState::Live, 3)), Some(TimeUs(5)));
        job.history.lease = Some(Lease { node: NodeId(1), incarnation: Incarnation(3) });
        assert_eq!(due(&job, &view(NodeState::Live, 3)), None);
        assert!(due(&job, &view(NodeState::Live, 4)).is_some());
        assert!(due(&job, &view(NodeState::Dead, 3)).is_some());
        job.is_scheduled = false;
        assert_eq!(due(&job, &view(NodeState::Dead, 3)), None);
    }
}
