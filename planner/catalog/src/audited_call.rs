//! The call of a built-in function that owes the audit log a line once it changes the catalog or uses a store.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use meridian_planner_base::environment::StatementEnvironment;

#[derive(Debug)]
pub struct AuditedCall {
    pub(crate) function: &'static str,
    /// The first argument, which names the table, job, node or backup.
    pub(crate) object: Option<String>,
    pub(crate) environment: Arc<StatementEnvironment>,
    /// Whether the call has its line. A call may send several commands.
    pub(crate) is_logged: AtomicBool,
}
