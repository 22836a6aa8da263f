//! The services that a write needs from its caller, with one trait for each concern. None of them takes a syntax tree.

mod transaction_host;
mod observer;
mod statement_host;
mod routine_host;

use std::any::Any;

pub use self::observer::{ChangePlan, WriteObserver};
pub use self::routine_host::{RoutineContext, RoutineHost, RoutineLoan, TriggerCall, TriggerRows};
pub use self::statement_host::{CursorHost, StatementHost};
pub use self::transaction_host::TransactionHost;

/// The caller of a write. Routines may change its transaction at any call, so the executors keep no part of it.
pub trait WriteHost: TransactionHost + StatementHost + RoutineHost + CursorHost + Any + Send + Sync {
    /// Moves the transaction to another host until [`Self::rejoin`]. A constraint checker fires its triggers there.
    fn fork(&mut self) -> Box<dyn WriteHost>;

    /// Takes the transaction back from the result of [`Self::fork`].
    fn rejoin(&mut self, forked: Box<dyn WriteHost>);
}
