//! The things that a data node gives its tasks: the runner of their plans, and their memory.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use datafusion::common::Result;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::prelude::SessionConfig;
use meridian_planner_base::role_memory::RolePool;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Turns the plan of a task into rows.
pub trait TaskRunner: Send + Sync {
    /// Must not wait: the work begins when the outputs are polled.
    fn start(&self, task: TaskStart) -> Result<StartedTask>;
}

pub struct TaskStart {
    pub plan: Bytes,
    /// For each lane, its rows of each input of the stage. All lanes must read the inputs in the same order, and drop
    /// one as soon as they need no more of it (R74).
    pub lanes: Vec<Vec<SendableRecordBatchStream>>,
    pub context: Arc<TaskContext>,
    /// Fires when the statement has ended, or its gateway is lost.
    pub cancel: CancellationToken,
}

pub struct StartedTask {
    /// One stream for each lane. The last stage has a single one.
    pub outputs: Vec<SendableRecordBatchStream>,
    /// Makes the report for the gateway.
    pub report: Box<dyn Fn() -> Vec<u8> + Send + Sync>,
}

/// The memory limit of a statement's role, as an extension of the gateway's `SessionConfig`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RoleLimit {
    #[prost(string, tag = "1")]
    pub role: String,
    #[prost(uint64, tag = "2")]
    pub kib: u64,
}

pub(crate) struct TaskHost {
    pub runner: Arc<dyn TaskRunner>,
    /// The memory and the spill files of all operators.
    pub runtime: Arc<RuntimeEnv>,
    /// The same within the limits of the roles that have running tasks.
    limited: Mutex<HashMap<RoleLimit, Weak<RuntimeEnv>>>,
}

impl TaskHost {
    pub fn new(runner: Arc<dyn TaskRunner>, runtime: Arc<RuntimeEnv>) -> Self {
        Self { runner, runtime, limited: Mutex::default() }
    }

    /// The context for the operators of a task.
    pub fn context(&self, role: Option<&RoleLimit>, lane_count: usize, batch_rows: usize) -> Arc<TaskContext> {
        let runtime = role.map_or_else(|| Arc::clone(&self.runtime), |role| self.runtime_of(role));
        context_of(SessionConfig::new().with_target_partitions(lane_count).with_batch_size(batch_rows), runtime)
    }

    fn runtime_of(&self, role: &RoleLimit) -> Arc<RuntimeEnv> {
        let mut limited = self.limited.lock();
        limited.retain(|_, runtime| runtime.strong_count() > 0);

        let known = limited.entry(role.clone()).or_default();
        let runtime = known.upgrade().unwrap_or_else(|| RolePool::runtime_within(&self.runtime, role.kib));
        *known = Arc::downgrade(&runtime);
        runtime
    }
}

impl fmt::Debug for TaskHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskHost")
    }
}

/// A context without functions. Decoded plans contain theirs.
pub(crate) fn context_of(config: SessionConfig, runtime: Arc<RuntimeEnv>) -> Arc<TaskContext> {
    let session = "stage".to_owned();
    Arc::new(TaskContext::new(
        None,
        session,
        config,
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        runtime,
    ))
}
