//! Jobs and the commands on them.

use arrow::datatypes::IntervalMonthDayNano;

use super::{ConvertError, convert_all, into_all, required};
use crate::command::{AlterJob, ChangeDimensions, DimensionChange, JobFailure};
use crate::ids::{ChunkId, DatabaseId, Epoch, Incarnation, JobId, NodeId, RoleId, TableId};
use crate::job::{Job, JobError, JobHistory, JobLease, JobSchedule, UserAction};
use crate::time::TimeUs;
use crate::wire;

fn interval(interval: IntervalMonthDayNano) -> Option<wire::Interval> {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    Some(wire::Interval { months, days, nanoseconds })
}

fn read_interval(wire: Option<wire::Interval>) -> Result<IntervalMonthDayNano, ConvertError> {
    let wire = required(wire, "interval")?;
    Ok(IntervalMonthDayNano { months: wire.months, days: wire.days, nanoseconds: wire.nanoseconds })
}

impl From<JobSchedule> for wire::Schedule {
    fn from(schedule: JobSchedule) -> Self {
        Self {
            interval: interval(schedule.interval),
            initial_start: schedule.initial_start.map(|time| time.0),
            is_fixed: schedule.is_fixed,
            time_zone: schedule.time_zone,
            runtime_max: interval(schedule.runtime_max),
            retries_max: schedule.retries_max,
            retry_period: interval(schedule.retry_period),
        }
    }
}

impl TryFrom<wire::Schedule> for JobSchedule {
    type Error = ConvertError;

    fn try_from(wire: wire::Schedule) -> Result<Self, ConvertError> {
        Ok(Self {
            interval: read_interval(wire.interval)?,
            initial_start: wire.initial_start.map(TimeUs),
            is_fixed: wire.is_fixed,
            time_zone: wire.time_zone,
            runtime_max: read_interval(wire.runtime_max)?,
            retries_max: wire.retries_max,
            retry_period: read_interval(wire.retry_period)?,
        })
    }
}

impl From<Job> for wire::Job {
    fn from(job: Job) -> Self {
        Self {
            id: job.id.0,
            procedure: job.procedure,
            table: job.table.0,
            config: job.config,
            schedule: Some(job.schedule.into()),
            is_scheduled: job.is_scheduled,
            history: Some(job.history.into()),
            action: job.action.map(Into::into),
            name: job.name,
            is_further: job.is_further,
            database: job.database.wire(),
        }
    }
}

impl TryFrom<wire::Job> for Job {
    type Error = ConvertError;

    fn try_from(wire: wire::Job) -> Result<Self, ConvertError> {
        Ok(Self {
            id: JobId(wire.id),
            procedure: wire.procedure,
            table: TableId(wire.table),
            config: wire.config,
            schedule: required(wire.schedule, "schedule")?.try_into()?,
            is_scheduled: wire.is_scheduled,
            history: wire.history.unwrap_or_default().into(),
            action: wire.action.map(Into::into),
            name: wire.name,
            is_further: wire.is_further,
            database: DatabaseId::of_wire(wire.database),
        })
    }
}

impl From<UserAction> for wire::JobAction {
    fn from(action: UserAction) -> Self {
        Self { owner: action.owner.0, check: action.check }
    }
}

impl From<wire::JobAction> for UserAction {
    fn from(wire: wire::JobAction) -> Self {
        Self { owner: RoleId(wire.owner), check: wire.check }
    }
}

impl From<JobHistory> for wire::JobHistory {
    fn from(history: JobHistory) -> Self {
        let time = |time: Option<TimeUs>| time.map(|time| time.0);
        Self {
            next_start: time(history.next_start),
            lease: history.lease.map(|lease| wire::Lease { node: lease.node.0, incarnation: lease.incarnation.0 }),
            last_start: time(history.last_start),
            last_finish: time(history.last_finish),
            last_success: time(history.last_success),
            has_succeeded: history.has_succeeded,
            runs: history.runs,
            successes: history.successes,
            failures: history.failures,
            failures_in_a_row: history.failures_in_a_row,
            errors: into_all(history.errors),
        }
    }
}

impl From<wire::JobHistory> for JobHistory {
    fn from(wire: wire::JobHistory) -> Self {
        let lease =
            |wire: wire::Lease| JobLease { node: NodeId(wire.node), incarnation: Incarnation(wire.incarnation) };
        Self {
            next_start: wire.next_start.map(TimeUs),
            lease: wire.lease.map(lease),
            last_start: wire.last_start.map(TimeUs),
            last_finish: wire.last_finish.map(TimeUs),
            last_success: wire.last_success.map(TimeUs),
            has_succeeded: wire.has_succeeded,
            runs: wire.runs,
            successes: wire.successes,
            failures: wire.failures,
            failures_in_a_row: wire.failures_in_a_row,
            errors: into_all(wire.errors),
        }
    }
}

impl From<JobError> for wire::JobError {
    fn from(error: JobError) -> Self {
        Self { start: error.start.0, finish: error.finish.0, sqlstate: error.sqlstate, message: error.message }
    }
}

impl From<wire::JobError> for JobError {
    fn from(wire: wire::JobError) -> Self {
        Self { start: TimeUs(wire.start), finish: TimeUs(wire.finish), sqlstate: wire.sqlstate, message: wire.message }
    }
}

impl From<AlterJob> for wire::AlterJob {
    fn from(alter: AlterJob) -> Self {
        Self {
            id: alter.id.0,
            config: alter.config,
            schedule: Some(alter.schedule.into()),
            is_scheduled: alter.is_scheduled,
            next_start: alter.next_start.map(|time| time.0),
            action: alter.action.map(Into::into),
            name: alter.name,
        }
    }
}

impl TryFrom<wire::AlterJob> for AlterJob {
    type Error = ConvertError;

    fn try_from(wire: wire::AlterJob) -> Result<Self, ConvertError> {
        Ok(Self {
            id: JobId(wire.id),
            config: wire.config,
            schedule: required(wire.schedule, "schedule")?.try_into()?,
            is_scheduled: wire.is_scheduled,
            next_start: wire.next_start.map(TimeUs),
            action: wire.action.map(Into::into),
            name: wire.name,
        })
    }
}

impl From<JobFailure> for wire::JobFailure {
    fn from(failure: JobFailure) -> Self {
        Self { sqlstate: failure.sqlstate, message: failure.message }
    }
}

impl From<wire::JobFailure> for JobFailure {
    fn from(wire: wire::JobFailure) -> Self {
        Self { sqlstate: wire.sqlstate, message: wire.message }
    }
}

impl From<ChangeDimensions> for wire::ChangeDimensions {
    fn from(change: ChangeDimensions) -> Self {
        use wire::change_dimensions::Change;
        let spec = |(column, cells)| wire::SpaceSpec { column, cells };
        let sealed = |(chunk, epoch): (ChunkId, Epoch)| wire::SealedChunk { chunk: chunk.0, epoch: epoch.0 };
        Self {
            namespace: change.namespace,
            table: change.table,
            change: Some(match change.change {
                DimensionChange::ChunkInterval(us) => Change::ChunkIntervalUs(us),
                DimensionChange::IntegerNow(name) => Change::IntegerNow(name),
                DimensionChange::Declare(all) => Change::Declare(wire::Dimensions { dimensions: into_all(all) }),
                DimensionChange::Slots(space) => {
                    Change::Slots(wire::SpaceSpecs { dimensions: space.into_iter().map(spec).collect() })
                }
                DimensionChange::Space(space) => {
                    Change::Space(wire::SpaceSpecs { dimensions: space.into_iter().map(spec).collect() })
                }
            }),
            sealed: change.sealed.into_iter().map(sealed).collect(),
        }
    }
}

impl TryFrom<wire::ChangeDimensions> for ChangeDimensions {
    type Error = ConvertError;

    fn try_from(wire: wire::ChangeDimensions) -> Result<Self, ConvertError> {
        use wire::change_dimensions::Change;
        Ok(Self {
            namespace: wire.namespace,
            table: wire.table,
            change: match required(wire.change, "change of dimensions")? {
                Change::ChunkIntervalUs(us) => DimensionChange::ChunkInterval(us),
                Change::IntegerNow(name) => DimensionChange::IntegerNow(name),
                Change::Declare(all) => DimensionChange::Declare(convert_all(all.dimensions)?),
                Change::Slots(space) => {
                    DimensionChange::Slots(space.dimensions.into_iter().map(|spec| (spec.column, spec.cells)).collect())
                }
                Change::Space(space) => {
                    let specs = space.dimensions.into_iter().map(|spec| (spec.column, spec.cells));
                    DimensionChange::Space(specs.collect())
                }
            },
            sealed: wire.sealed.into_iter().map(|sealed| (ChunkId(sealed.chunk), Epoch(sealed.epoch))).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::CatalogObject;
    use crate::command::{CommandReply, MetaCommand};
    use crate::job::no_time;

    fn job() -> Job {
        let schedule = JobSchedule {
            interval: IntervalMonthDayNano { months: -1, days: 2, nanoseconds: i64::MIN },
            initial_start: Some(TimeUs(-5)),
            is_fixed: true,
            time_zone: Some("Europe/Berlin".into()),
            runtime_max: no_time(),
            retries_max: -1,
            retry_period: IntervalMonthDayNano { months: 0, days: 0, nanoseconds: 7 },
        };
        let error = JobError { start: TimeUs(1), finish: TimeUs(2), sqlstate: None, message: "lost".into() };
        let history = JobHistory {
            lease: Some(JobLease { node: NodeId(3), incarnation: Incarnation(4) }),
            last_start: Some(TimeUs(0)),
            runs: 3,
            errors: vec![error],
            ..JobHistory::default()
        };
        Job {
            action: Some(UserAction { owner: RoleId(7), check: Some("public.check".to_owned()) }),
            id: JobId(1000),
            procedure: "policy_retention".into(),
            database: DatabaseId::POSTGRES,
            table: TableId(16_384),
            config: "{}".into(),
            schedule,
            is_scheduled: true,
            history,
            name: Some("nightly".into()),
            is_further: true,
        }
    }

    #[test]
    fn jobs_and_their_commands_survive_the_round_trip() {
        let catalog_object = CatalogObject::Job(job());
        assert_eq!(CatalogObject::try_from(wire::CatalogObject::from(catalog_object.clone())), Ok(catalog_object));
        let id = JobId(1000);
        let (schedule, config) = (job().schedule, "{}".to_owned());
        let alter = AlterJob {
            id,
            config,
            schedule,
            is_scheduled: false,
            next_start: Some(TimeUs(9)),
            action: job().action,
            name: job().name,
        };
        let change = |change| {
            let sealed = vec![(ChunkId(1), Epoch(2))];
            MetaCommand::ChangeDimensions(ChangeDimensions { namespace: "a".into(), table: "b".into(), change, sealed })
        };
        let finish = |failure| MetaCommand::FinishJob { id, run: 1, at: TimeUs(-2), next_start: TimeUs(3), failure };
        let commands = [
            MetaCommand::DropChunks { table: TableId(1), chunks: vec![ChunkId(1), ChunkId(u64::MAX)] },
            change(DimensionChange::ChunkInterval(5)),
            change(DimensionChange::Slots(vec![("a".into(), Some(2))])),
            change(DimensionChange::Space(vec![("a".into(), None), ("b".into(), Some(3))])),
            MetaCommand::AllocateJob,
            MetaCommand::CreateJob(Box::new(job())),
            MetaCommand::AlterJob(Box::new(alter)),
            MetaCommand::DropJob { id },
            MetaCommand::StartJob { id, run: 1, node: NodeId(2), at: TimeUs(-1) },
            finish(None),
            finish(Some(JobFailure { sqlstate: "XX000".into(), message: "no".into() })),
        ];
        for command in commands {
            assert_eq!(MetaCommand::try_from(wire::Command::from(command.clone())), Ok(command));
        }
        assert_eq!(CommandReply::try_from(wire::Reply::from(CommandReply::Job(id))), Ok(CommandReply::Job(id)));
    }
}
