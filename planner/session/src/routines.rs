//! Runs routines: functions, procedures, DO blocks and triggers. All run at the gateway, as further
//! statements of the transaction that called them.
//!
//! Modules in order; each uses only those above it.

mod state;
mod row_statements;
mod executor;
mod reach;
mod lone_call;
mod host;
mod subplans;
mod distributed;
mod crosstab;
mod invoke;
mod hypertable_calls;
mod triggers;
mod for_writes;
mod define;
mod define_trigger;

pub(crate) use self::executor::RoutineExecutor;
pub(crate) use self::invoke::describe_routine_statement;
