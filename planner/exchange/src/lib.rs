//! Runs the stages of a query on all data nodes, and shuffles rows between them, by datafusion-distributed (R72).
//!
//! A *stage* has one *task* on each data node, and a task has the same number of *lanes* everywhere. A lane reads its
//! own share of each input of the stage. To this crate a task's plan is bytes, which a [`TaskRunner`] turns into rows.
//! A gateway [`start`]s the stages, and each data node offers a [`StageService`].
//!
//! Modules in order; each uses only those above it.

mod failure;
mod fingerprint;
mod report;
mod channels;
mod relay;
mod host;
mod task;
mod codec;
mod service;
mod coordinator;

pub use coordinator::{ShuffledInput, Stage, StageRun, start};
pub use host::{RoleLimit, StartedTask, TaskRunner, TaskStart};
pub use report::ReportSink;
pub use service::StageService;
