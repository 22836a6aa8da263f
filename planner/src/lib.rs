//! The gateway of an access node. A protocol front end passes statement texts and parameters to a [`Session`], and
//! turns its [`StatementOutcome`] into messages. The crates in the directories beside this one parse, plan and run the
//! statements. None of them opens a data file.

pub mod gateway;

pub use meridian_fragment::{AccountingAllocator, MemoryAccount, end_largest};
pub use meridian_planner_base::error::SqlError;
pub use meridian_planner_base::outcome::{CopyIn, OutputColumn, RowStream, SqlNotice, StatementOutcome};
pub use meridian_planner_base::password::{default_verifier, random_password};
pub use meridian_planner_base::usage::SessionStatistics;
pub use meridian_planner_catalog::timescale::catalog_functions::archive_period;
pub use meridian_planner_session::context::{self, GatewayContext, StatementResources};
pub use meridian_planner_session::plan_cache::{PlanCache, PlanCacheFigures};
pub use meridian_planner_session::{AnalyzedStatement, Session, TransactionStatus};
pub use meridian_planner_syntax::statement::Statement;
