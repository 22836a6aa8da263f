//! The executors of bound writes. All are methods of [`WriteExecutor`], and a statement enters at
//! [`WriteExecutor::run_statement`]. They follow their plan, and choose only where the rows themselves decide.
//!
//! A public method that waits for rows returns a boxed future. An `async fn` is compiled in the crate that awaits it,
//! with all that it awaits.
//!
//! Modules in order; each uses only those above it.

mod executor;
mod write_catalog;
mod policy_checker;
mod generic_write;
mod write_context;
mod write_planning;
mod returning;
mod row_feed;
mod row_results;
mod constraint_checker;
mod table_writer;
mod recheck;
mod update_delete;
mod triggers;
mod check_option;
mod insert;
mod locking;
mod current_of;
mod merge;
mod writable_ctes;
mod locked_change;
mod write_statement;
mod joined_writes;
mod copy;
mod copy_points;
mod point_request;

pub use self::constraint_checker::has_references;
pub use self::copy::ConditionCompiler;
pub use self::copy_points::PointConversion;
pub use self::executor::WriteExecutor;
pub use self::generic_write::GenericWrite;
pub use self::insert::{JoinedValues, ends_wait};
pub use self::joined_writes::JoinedWrite;
pub use self::locking::limit_rows;
pub use self::point_request::{CompletedRequest, PointGrouping, PointLoad, WrittenPoints};
pub use self::write_context::{CacheLookup, CachedStatement, WriteContext};
