//! Runs code in the database: functions, procedures, DO blocks and triggers. All of it runs at the gateway, as further
//! statements of the transaction that caused it.
//!
//! Modules in order; each uses only those above it.

mod frame;
mod state;
mod host;
mod evaluate;
mod perform;
mod raise;
mod interpret;
mod distributed;
mod invoke;
mod reach;
mod triggers;
mod overloads;
mod dependents;
mod define;
mod define_trigger;

pub(crate) use self::state::Code;
pub(crate) use self::triggers::{CheckerCode, Write};
