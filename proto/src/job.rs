//! Jobs: procedures that the cluster runs by itself, on a schedule.

use arrow::datatypes::IntervalMonthDayNano;

use crate::ids::{DatabaseId, Incarnation, JobId, NodeId, RoleId, TableId};
use crate::node::{Node, NodeState};
use crate::time::TimeUs;

/// Id of the first job. TimescaleDB keeps lower ids for jobs of its own.
pub const FIRST_JOB: u32 = 1000;
/// The procedure of the backup policy, of which a cluster has at most one.
pub const BACKUP_POLICY: &str = "_timescaledb_functions.policy_backup";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    /// Assigned by the catalog: that of the command which creates the job.
    pub database: DatabaseId,
    /// Name of the procedure that each run calls.
    pub procedure: String,
    /// Hypertable that the job maintains. The hypertable's owner is the owner of the job.
    pub table: TableId,
    /// Arguments of the procedure, as the text of a JSON object.
    pub config: String,
    pub schedule: JobSchedule,
    /// Whether the cluster runs the job by itself.
    pub is_scheduled: bool,
    pub history: JobHistory,
    /// `None` for a policy.
    pub action: Option<UserAction>,
    /// The name that its owner has given it.
    pub name: Option<String>,
    /// Whether the policy was added beside others of its kind on the same table.
    pub is_further: bool,
}

/// The rest of a job that calls a user's routine. Such a job has table 0, and an empty configuration for NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserAction {
    pub owner: RoleId,
    /// Name of the routine that checks each new configuration.
    pub check: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSchedule {
    pub interval: IntervalMonthDayNano,
    /// Start of the first run.
    pub initial_start: Option<TimeUs>,
    /// Whether runs start at whole intervals after `initial_start`, and not an interval after the end of the last run.
    pub is_fixed: bool,
    /// Time zone in which days and months of the interval are counted; `None` for UTC.
    pub time_zone: Option<String>,
    /// Time after which a run is canceled; zero for no limit.
    pub runtime_max: IntervalMonthDayNano,
    /// Consecutive failures after which the job is no longer scheduled; -1 for no limit.
    pub retries_max: i32,
    /// Wait after a failure.
    pub retry_period: IntervalMonthDayNano,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobHistory {
    /// `None` while the job runs.
    pub next_start: Option<TimeUs>,
    /// Holder of the current run.
    pub lease: Option<JobLease>,
    pub last_start: Option<TimeUs>,
    pub last_finish: Option<TimeUs>,
    pub last_success: Option<TimeUs>,
    pub has_succeeded: bool,
    /// Number of runs that were started. It is also the number of the last run.
    pub runs: u64,
    pub successes: u64,
    pub failures: u64,
    pub failures_in_a_row: u32,
    /// The last errors, the newest at the end.
    pub errors: Vec<JobError>,
}

/// The process that runs a job. The lease ends with the process, since only one that lives can finish the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobLease {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobError {
    pub start: TimeUs,
    pub finish: TimeUs,
    /// `None` for a run whose process ended.
    pub sqlstate: Option<String>,
    pub message: String,
}

/// An interval of no length.
#[must_use]
pub fn no_time() -> IntervalMonthDayNano {
    IntervalMonthDayNano { months: 0, days: 0, nanoseconds: 0 }
}

impl Job {
    /// Whether the job leaves all rows as they are, and only changes how they are stored.
    #[must_use]
    pub fn runs_on_standby(&self) -> bool {
        self.action.is_none() && ["policy_compression", "policy_tiering"].contains(&self.procedure.as_str())
    }

    /// The backup policy belongs to the cluster: every database shows it, and none takes it along when it is dropped.
    #[must_use]
    pub fn is_backup_policy(&self) -> bool {
        self.procedure == BACKUP_POLICY
    }
}

impl JobLease {
    /// Whether the process still lives. `holder` is the catalog's entry of the lease's node.
    #[must_use]
    pub fn holds(&self, holder: Option<&Node>) -> bool {
        holder.is_some_and(|node| node.state != NodeState::Dead && node.incarnation == self.incarnation)
    }
}
