//! Jobs, and the leases of their runs. Times come with the commands.

use std::sync::Arc;

use meridian_proto::catalog::CatalogObjectKey;
use meridian_proto::command::{AlterJob, CommandReply, JobFailure, MetaCommand};
use meridian_proto::database::restoring_setting;
use meridian_proto::job::{FIRST_JOB, Job, JobError, JobLease};
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, UNDEFINED_OBJECT};
use meridian_proto::{JobId, NodeId, Rejection, TableId, TimeUs};

use super::{Catalog, CommandOutcome};

/// Errors that each job keeps. Views copy them with every change of the job, so they are few.
const ERRORS_MAX: usize = 10;
/// Bytes of a message that are kept.
const MESSAGE_BYTES_MAX: usize = 1000;
/// Runs on one access node at a time. TimescaleDB has as many background workers by default.
const RUNS_MAX: usize = 16;
/// Most time by which a run may end in the leader's future while all clocks count as right.
const SKEW_US_MAX: i64 = 10_000_000;
/// TimescaleDB's text for a run whose process ended.
const CRASH: &str = "job crash detected, see server logs";

impl Catalog {
    /// The id is given out before the job is created, so that a transaction knows it before its commit.
    pub(super) fn allocate_job(&mut self) -> CommandOutcome {
        self.counters.job += 1;
        Ok(CommandReply::Job(JobId(self.counters.job)))
    }

    pub(super) fn create_job(&mut self, job: Job) -> CommandOutcome {
        if job.id.0 < FIRST_JOB || job.id.0 > self.counters.job || self.jobs.contains_key(&job.id) {
            return Err(Rejection::Protocol(format!("job {} has an id that was not given to it", job.id)));
        }
        match &job.action {
            Some(action) if !self.has_role(action.owner) => {
                return Err(Rejection::Conflict(format!("the owner of job {} was dropped", job.id)));
            }
            Some(_) if job.is_backup_policy() && self.jobs.values().any(|other| other.is_backup_policy()) => {
                return Err(Rejection::catalog(DUPLICATE_OBJECT, "backup policy already exists"));
            }
            Some(_) => {}
            None => self.check_policy(&job)?,
        }
        self.check_scope()?;
        self.put_job(Job { database: self.scope, ..job });
        Ok(CommandReply::Done)
    }

    fn check_policy(&self, job: &Job) -> Result<(), Rejection> {
        let Some(table) = self.tables.get(&job.table).filter(|table| table.hypertable().is_some()) else {
            return Err(Rejection::Conflict(format!("the hypertable of job {} was dropped", job.id)));
        };
        // The access node has compared a further policy with the others. Released logs have none, and replay as before.
        let is_alike = |other: &Arc<Job>| other.table == job.table && other.procedure == job.procedure;
        if !job.is_further && self.jobs.values().any(is_alike) {
            let message = format!("hypertable \"{}\" already has a job with procedure {}", table.name, job.procedure);
            return Err(Rejection::catalog(DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    pub(super) fn alter_job(&mut self, alter: AlterJob) -> CommandOutcome {
        let mut job = self.job(alter.id)?;
        (job.config, job.schedule, job.is_scheduled) = (alter.config, alter.schedule, alter.is_scheduled);
        job.action = job.action.map(|action| alter.action.unwrap_or(action));
        job.name = alter.name.or(job.name);
        job.history.next_start = alter.next_start.or(job.history.next_start);
        self.put_job(job);
        Ok(CommandReply::Done)
    }

    pub(super) fn drop_job(&mut self, id: JobId) -> CommandOutcome {
        self.job(id)?;
        self.remove_job(id);
        Ok(CommandReply::Done)
    }

    /// The commands that start due jobs, the most overdue first. Each goes to the runner with the fewest runs.
    #[must_use]
    pub fn pick_runs(&self, runners: &[NodeId], now: TimeUs) -> Vec<MetaCommand> {
        let mut due: Vec<_> =
            self.jobs.values().filter(|job| self.is_due(job, now) && !awaits_initial_start(job, now)).collect();
        due.sort_by_key(|job| job.history.next_start);
        let mut busy: Vec<NodeId> = self.jobs.values().filter_map(|job| self.runner_of(job)).collect();
        let start = |job: &Arc<Job>| {
            let run = job.history.runs + 1;
            let load = |node: &NodeId| busy.iter().filter(|other| *other == node).count();
            // Equally busy runners take turns, so a retry meets another node.
            let first = (run + u64::from(job.id.0)).checked_rem(runners.len() as u64)? as usize;
            let in_turn = runners[first..].iter().chain(&runners[..first]).copied();
            let node = in_turn.min_by_key(load).filter(|node| load(node) < RUNS_MAX)?;
            busy.push(node);
            Some(MetaCommand::StartJob { id: job.id, run, node, at: now })
        };
        due.into_iter().map_while(start).collect()
    }

    /// A run whose process has ended leaves no next start, so its job is due at once.
    fn is_due(&self, job: &Job, now: TimeUs) -> bool {
        job.is_scheduled
            && (job.is_backup_policy() || self.database(job.database).is_some_and(|database| database.runs_jobs()))
            && self.setting(&restoring_setting(job.database)).is_none()
            && (job.runs_on_standby() || !self.is_standby())
            && self.runner_of(job).is_none()
            && job.history.next_start.is_none_or(|start| start <= now || has_paused_enough(job, start, now))
    }

    fn runner_of(&self, job: &Job) -> Option<NodeId> {
        let lease = job.history.lease?;
        lease.holds(self.node(lease.node).map(AsRef::as_ref)).then_some(lease.node)
    }

    /// Repeats the leader's checks, since other entries may have come between its decision and this one.
    pub(super) fn start_job(&mut self, id: JobId, run: u64, node: NodeId, at: TimeUs) -> CommandOutcome {
        let mut job = self.job(id)?;
        if !job.is_scheduled {
            return Err(Rejection::Conflict(format!("job {id} is not scheduled any more")));
        }
        let holder = self.known_node(node)?;
        let lease = JobLease { node, incarnation: holder.incarnation };
        if job.history.runs + 1 != run || self.runner_of(&job).is_some() {
            return Err(Rejection::Conflict(format!("another node has run {run} of job {id}")));
        }
        if !self.is_due(&job, at) {
            return Err(Rejection::Conflict(format!("job {id} was postponed")));
        }
        let history = &mut job.history;
        if history.lease.is_some() {
            let start = history.last_start.unwrap_or(at);
            history.has_succeeded = false;
            keep_error(&mut history.errors, JobError { start, finish: at, sqlstate: None, message: CRASH.to_owned() });
        }
        (history.runs, history.lease, history.last_start, history.next_start) = (run, Some(lease), Some(at), None);
        self.put_job(job);
        Ok(CommandReply::Done)
    }

    pub(super) fn finish_job(
        &mut self,
        id: JobId,
        run: u64,
        at: TimeUs,
        next_start: TimeUs,
        failure: Option<JobFailure>,
    ) -> CommandOutcome {
        let mut job = self.job(id)?;
        let history = &mut job.history;
        if history.runs != run || history.lease.take().is_none() {
            return Err(Rejection::Conflict(format!("run {run} of job {id} is over")));
        }
        history.last_finish = Some(at);
        history.has_succeeded = failure.is_none();
        history.next_start.get_or_insert(next_start);
        match failure {
            None => {
                history.last_success = Some(at);
                history.successes += 1;
                history.failures_in_a_row = 0;
            }
            Some(JobFailure { sqlstate, mut message }) => {
                message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
                let start = history.last_start.unwrap_or(at);
                keep_error(&mut history.errors, JobError { start, finish: at, sqlstate: Some(sqlstate), message });
                history.failures += 1;
                history.failures_in_a_row += 1;
                let retries_max = u32::try_from(job.schedule.retries_max).unwrap_or_default();
                job.is_scheduled &= retries_max == 0 || history.failures_in_a_row < retries_max;
            }
        }
        self.put_job(job);
        Ok(CommandReply::Done)
    }

    fn job(&self, id: JobId) -> Result<Job, Rejection> {
        let missing = || Rejection::catalog(UNDEFINED_OBJECT, format!("job {id} not found"));
        self.jobs.get(&id).map(|job| Job::clone(job)).ok_or_else(missing)
    }

    pub(super) fn drop_jobs_of(&mut self, table: TableId) {
        let jobs: Vec<JobId> = self.jobs.values().filter(|job| job.table == table).map(|job| job.id).collect();
        jobs.into_iter().for_each(|id| self.remove_job(id));
    }

    pub(super) fn remove_job(&mut self, id: JobId) {
        self.jobs.remove(&id);
        self.changed.insert(CatalogObjectKey::Job(id));
    }

    pub(super) fn put_job(&mut self, job: Job) {
        self.changed.insert(CatalogObjectKey::Job(job.id));
        self.jobs.insert(job.id, Arc::new(job));
    }
}

/// Whether a job that 0.3.0 has restored without its next start has yet to reach its first one. Only the leader's
/// choice asks this, since the logs of 0.3.0 may have started such a job.
fn awaits_initial_start(job: &Job, now: TimeUs) -> bool {
    job.history.runs == 0 && job.history.next_start.is_none() && job.schedule.initial_start > Some(now)
}

/// Whether a job whose last run ended in the future has had its pause. A clock was wrong then, and would stop the job
/// for as long as it was ahead. The pause counts from the run's start, which is by the leader's clock.
fn has_paused_enough(job: &Job, next_start: TimeUs, now: TimeUs) -> bool {
    let (Some(start), Some(finish)) = (job.history.last_start, job.history.last_finish) else { return false };
    let is_ahead = |time: TimeUs| time.0.saturating_sub(now.0) > SKEW_US_MAX;
    let pause_us = next_start.0.saturating_sub(finish.0);
    let has_paused = is_ahead(start) || now.0.saturating_sub(start.0) >= pause_us;
    is_ahead(finish) && next_start != TimeUs::INFINITY && has_paused
}

fn keep_error(errors: &mut Vec<JobError>, error: JobError) {
    errors.push(error);
    errors.drain(..errors.len().saturating_sub(ERRORS_MAX));
}

#[cfg(test)]
mod tests {
    use meridian_proto::job::{JobHistory, JobSchedule};

    use super::super::tests::{TestCatalog, create_hypertable, create_table, start};
    use super::*;

    const JOB: JobId = JobId(FIRST_JOB);

    fn new_job(table: TableId) -> Job {
        let interval = meridian_proto::job::no_time();
        let schedule = JobSchedule {
            interval,
            initial_start: None,
            is_fixed: false,
            time_zone: None,
            runtime_max: interval,
            retries_max: 2,
            retry_period: interval,
        };
        let (procedure, config) = ("policy_retention".to_owned(), "{}".to_owned());
        let history = JobHistory { next_start: Some(TimeUs(1)), ..JobHistory::default() };
        Job {
            id: JOB,
            procedure,
            database: meridian_proto::DatabaseId::MAIN,
            table,
            config,
            schedule,
            is_scheduled: true,
            history,
            action: None,
            name: None,
            is_further: false,
        }
    }

    /// A catalog with a job and two nodes that could run it.
    fn lab() -> TestCatalog {
        let mut lab = TestCatalog::new(2);
        lab.ok(create_table("cpu"));
        lab.ok(create_hypertable("cpu", &[]));
        assert_eq!(lab.ok(MetaCommand::AllocateJob), CommandReply::Job(JOB));
        let job = new_job(lab.table("cpu").id);
        lab.ok(MetaCommand::CreateJob(Box::new(job)));
        lab
    }

    fn take(run: u64, node: u64) -> MetaCommand {
        MetaCommand::StartJob { id: JOB, run, node: NodeId(node), at: TimeUs(30) }
    }

    fn finish(run: u64, failure: Option<&str>) -> MetaCommand {
        let failure = failure.map(|text| JobFailure { sqlstate: "XX000".to_owned(), message: text.to_owned() });
        MetaCommand::FinishJob { id: JOB, run, at: TimeUs(30), next_start: TimeUs(30), failure }
    }

    #[test]
    fn job_is_due_on_schedule_or_when_its_runner_dies() {
        let mut lab = lab();
        let picked = |lab: &TestCatalog, now| lab.catalog.pick_runs(&[NodeId(1), NodeId(2)], TimeUs(now));
        assert!(picked(&lab, 0).is_empty());
        assert!(lab.catalog.pick_runs(&[], TimeUs(30)).is_empty());
        assert_eq!(picked(&lab, 30), [take(1, 2)]);
        lab.ok(take(1, 2));
        assert!(picked(&lab, 30).is_empty());
        lab.ok(start(NodeId(2), 2, "d:2"));
        assert_eq!(picked(&lab, 30), [take(2, 1)]);
    }

    #[test]
    fn a_job_without_a_next_start_waits_for_its_initial_one() {
        let mut lab = lab();
        let mut job = Job { history: JobHistory::default(), ..new_job(lab.table("cpu").id) };
        job.schedule.initial_start = Some(TimeUs(30));
        lab.catalog.put_job(job);
        let picked = [29, 30].map(|now| lab.catalog.pick_runs(&[NodeId(1)], TimeUs(now)).len());
        assert_eq!(picked, [0, 1]);
    }

    #[test]
    fn a_clock_that_was_ahead_stops_no_job() {
        const DAY: i64 = 86_400_000_000;
        let is_due = |start, finish, next_start, now| {
            let mut lab = lab();
            lab.ok(MetaCommand::StartJob { id: JOB, run: 1, node: NodeId(1), at: TimeUs(start) });
            let (at, next_start) = (TimeUs(finish), TimeUs(next_start));
            lab.ok(MetaCommand::FinishJob { id: JOB, run: 1, at, next_start, failure: None });
            !lab.catalog.pick_runs(&[NodeId(1)], TimeUs(now)).is_empty()
        };
        assert!(!is_due(30, DAY, DAY + 100, 129) && is_due(30, DAY, DAY + 100, 130), "the runner's clock");
        assert!(is_due(DAY, DAY, DAY + 100, 30), "the leader's clock");
        assert!(!is_due(DAY, DAY, TimeUs::INFINITY.0, 30) && !is_due(30, 90, 190, 150));
    }

    #[test]
    fn one_node_has_each_run() {
        let mut lab = lab();
        lab.ok(take(1, 1));
        lab.rejected(take(1, 2), "40001", "could not serialize access: another node has run 1 of job 1000");
        lab.rejected(take(2, 2), "40001", "could not serialize access: another node has run 2 of job 1000");
        lab.ok(finish(1, None));
        lab.rejected(finish(1, None), "40001", "could not serialize access: run 1 of job 1000 is over");
        let history = lab.catalog.jobs[&JOB].history.clone();
        assert_eq!((history.next_start, history.successes, history.lease), (Some(TimeUs(30)), 1, None));
        lab.rejected(take(1, 2), "40001", "could not serialize access: another node has run 1 of job 1000");
        lab.ok(take(2, 2));
    }

    #[test]
    fn a_lease_ends_with_its_process() {
        let mut lab = lab();
        lab.ok(take(1, 1));
        lab.ok(start(NodeId(1), 2, "d:1"));
        lab.ok(take(2, 2));
        lab.rejected(finish(1, None), "40001", "could not serialize access: run 1 of job 1000 is over");
        let errors = lab.catalog.jobs[&JOB].history.errors.clone();
        assert_eq!((errors.len(), errors[0].message.as_str()), (1, CRASH));
        lab.ok(finish(2, None));
    }

    #[test]
    fn a_job_that_fails_too_often_is_no_longer_scheduled() {
        let mut lab = lab();
        for run in 1..=2 {
            assert!(lab.catalog.jobs[&JOB].is_scheduled);
            lab.ok(take(run, 1));
            lab.ok(finish(run, Some("no")));
        }
        let job = &lab.catalog.jobs[&JOB];
        assert_eq!((job.is_scheduled, job.history.failures, job.history.errors.len()), (false, 2, 2));
        lab.rejected(take(3, 1), "40001", "could not serialize access: job 1000 is not scheduled any more");
    }

    #[test]
    fn only_a_further_policy_stands_beside_another() {
        let mut lab = lab();
        lab.ok(MetaCommand::AllocateJob);
        let second = Job { id: JobId(FIRST_JOB + 1), ..new_job(lab.table("cpu").id) };
        let message = "hypertable \"cpu\" already has a job with procedure policy_retention";
        lab.rejected(MetaCommand::CreateJob(Box::new(second.clone())), "42710", message);
        lab.ok(MetaCommand::CreateJob(Box::new(Job { is_further: true, ..second })));
    }

    #[test]
    fn jobs_are_dropped_with_their_table_and_ids_are_not_reused() {
        let mut lab = lab();
        let again = new_job(lab.table("cpu").id);
        lab.rejected(
            MetaCommand::CreateJob(Box::new(again)),
            "08P01",
            "bad request: job 1000 has an id that was not given to it",
        );
        lab.ok(MetaCommand::DropTable { namespace: "public".into(), name: "cpu".into(), if_exists: false });
        assert!(lab.catalog.jobs.is_empty());
        lab.rejected(MetaCommand::DropJob { id: JOB }, "42704", "job 1000 not found");
        assert_eq!(lab.ok(MetaCommand::AllocateJob), CommandReply::Job(JobId(FIRST_JOB + 1)));
    }
}
