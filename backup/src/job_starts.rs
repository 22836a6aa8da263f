//! A job's next start is part of a cluster's state, unlike its past runs. The steps of 0.3.0 lack it, and a job
//! without one is due at once, so restores and promotions estimate it.

use std::collections::BTreeMap;

use meridian_proto::catalog::CatalogObject;
use meridian_proto::command::{AlterJob, MetaCommand};
use meridian_proto::job::Job;
use meridian_proto::wire::BackupContents;
use meridian_proto::{JobId, Rejection, TimeUs};

use crate::runner::{BackupRunner, now};
use crate::step::without_runs;

/// Tells the operator of a restore or a promotion that some starts were estimated.
pub const ESTIMATED_STARTS: &str = "the next starts of some jobs were not archived: each waits for the time that the \
    last backup knows, or else for one interval; check next_start in timescaledb_information.jobs";

pub(crate) type JobStarts = BTreeMap<JobId, TimeUs>;

impl BackupRunner {
    /// The start of a job whose own was not archived. `earlier` is the start that it had at an earlier time.
    pub(crate) fn estimate_start(&self, job: &Job, earlier: Option<TimeUs>) -> TimeUs {
        let now = now();
        match earlier.max(job.schedule.initial_start) {
            Some(postponed) if postponed > now => postponed,
            // The job may have been postponed since. The wait gives the operator time to do so again.
            _ => (self.start_after)(&job.schedule, now),
        }
    }
}

/// The starts in a backup. Those of every release have them.
pub(crate) fn starts_in(contents: BackupContents) -> Result<JobStarts, Rejection> {
    let mut starts = JobStarts::new();
    for object in contents.catalog {
        if let CatalogObject::Job(job) = CatalogObject::try_from(object)? {
            starts.extend(without_runs(&job.history).next_start.map(|start| (job.id, start)));
        }
    }
    Ok(starts)
}

pub(crate) fn set_start(job: &Job, start: TimeUs) -> MetaCommand {
    MetaCommand::AlterJob(Box::new(AlterJob { next_start: Some(start), ..unaltered(job) }))
}

pub(crate) fn pause(job: &Job) -> MetaCommand {
    MetaCommand::AlterJob(Box::new(AlterJob { is_scheduled: false, ..unaltered(job) }))
}

fn unaltered(job: &Job) -> AlterJob {
    AlterJob {
        id: job.id,
        config: job.config.clone(),
        schedule: job.schedule.clone(),
        is_scheduled: job.is_scheduled,
        next_start: None,
        action: None,
        name: None,
    }
}
