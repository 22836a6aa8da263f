//! A node's configuration.
//!
//! `keys` is the list of keys. `layers` puts flags over environment over file over defaults, and notes the origin of
//! each value. `memory` fits the budgets to the node's limit. `stores` reads where backups are. `typed` checks the
//! result and turns it into a [`NodeConfig`]. A key that is not in the list is an error in every layer.

mod keys;
mod layers;
mod memory;
mod files;
mod stores;
mod typed;

pub use keys::KEYS;
pub use layers::{ConfigSources, LayeredConfig, check_address};
pub use memory::NodeBudgets;
pub use stores::locations;
pub use typed::{LogFormat, NodeConfig, ProcessRole};
