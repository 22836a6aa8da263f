//! Two real shards as the replicas of one chunk, beside a model of its rows. Clients insert, delete, update and reload
//! rows of a few distinct values, with savepoints and long snapshots. Flushes, compactions, compressions, purges,
//! copies and dropped columns run between them, and the power fails at any disk operation.
//!
//! The model only counts: a snapshot has the rows that the commits up to it added, less those that they removed. Every
//! read must equal that, and at the end so must each replica alone.

mod table;

mod counts;

mod world;

mod clients;
mod lives;

use std::panic::{AssertUnwindSafe, catch_unwind};

use meridian_engine::pace::executor::simulate;
use meridian_engine::replica::planted::{Bug, plant};

use self::world::World;
pub use self::world::{Activity, Counts};
use crate::seeds::panic_text;

/// Runs one seed, from new disks to the final check. Returns what happened, or the first broken promise.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    plant(bug);
    let ran = catch_unwind(AssertUnwindSafe(|| simulate(seed, async move { World::new(seed).run().await })));
    plant(None);
    ran.unwrap_or_else(|panic| Err(panic_text(panic.as_ref())))
}
