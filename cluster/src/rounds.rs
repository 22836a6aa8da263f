//! The core of group commit (R50, R65, R66): when a round starts, who is kept apart, and what follows a failure. No
//! I/O, clock or randomness: `transaction` runs the rounds, and data nodes run the waves.

mod incoming;
mod queue;
mod record_nodes;
mod suspects;
mod verdict;
mod waves;

pub use incoming::{IncomingBatches, IncomingNumber};
pub use queue::{PATIENCE_MAX, QueueEntry, QueuedInsert, RoundNumber, RoundQueue};
pub use record_nodes::RecordNodes;
pub use suspects::{LateChunks, Suspects};
pub use verdict::{GroupFailure, Verdict};
pub use waves::{HOLD_MAX, HeldBundle, Waves};
