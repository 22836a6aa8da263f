//! The planner executes clients' SQL. A door (`gateway`) passes statement texts and parameters to a [`Session`]. The
//! session parses them and plans them with DataFusion over a catalog view (`sql`). It splits the plan into fragments
//! that run on data nodes, and a rest that runs here (`exec`). The result is an [`Outcome`]. The planner never opens a
//! data file.
//!
//! Modules in order; each uses only those above it.

mod at_once;
pub mod error;
pub mod catalog_types;
pub mod outcome;
mod panics;
mod supervision;

pub mod settings;

mod peers;
mod activity;
mod advisory;
mod waits;
mod table_locks;
mod password;
mod schedule;

mod sequences;

pub mod sql;

pub mod exec;

mod plan_cache;
mod role_memory;
pub mod context;
mod stream;
pub mod session;

pub mod gateway;

#[cfg(test)]
mod fixtures;

pub use context::{GatewayContext, StatementResources};
pub use error::SqlError;
pub use meridian_fragment::{Account, Accounting, end_largest};
pub use outcome::{CopyIn, Notice, Outcome, OutputColumn, RowStream};
pub use password::random_password;
pub use plan_cache::{PlanCache, PlanCacheFigures};
pub use session::{Prepared, Session, TransactionStatus};
pub use sql::Statement;
