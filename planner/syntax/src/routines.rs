//! The syntax of routines: functions, procedures, triggers and PL/pgSQL.
//!
//! Modules in order; each uses only those above it.

mod reading;
mod conditions;
pub mod names;
pub mod expressions;
mod written_parts;
mod atomic_body;
pub mod program;
pub mod plpgsql;
pub mod aggregate;
pub mod routine;
pub mod trigger;
pub mod calls;
pub mod reach;
pub mod statement;

pub use self::conditions::sqlstate_of;
pub use self::reading::{literal, qualified};
