//! The syntax of code in the database: functions, procedures, triggers and PL/pgSQL.
//!
//! Modules in order; each uses only those above it.

mod reading;
mod conditions;
pub(crate) mod program;
pub(crate) mod plpgsql;
pub(crate) mod routine;
pub(crate) mod trigger;
pub(crate) mod calls;
pub(crate) mod effects;
pub(crate) mod reach;
pub(crate) mod statement;
pub(crate) mod template;

pub(crate) use conditions::sqlstate_of;
pub(crate) use reading::{literal, qualified};
