//! A node's configuration.
//!
//! `keys` is the list of keys. `layers` puts flags over environment over file over defaults, and notes the origin of
//! each value. `typed` checks the result and turns it into a [`Config`]. A key that is not in the list is an error in
//! every layer.

mod keys;
mod layers;
mod typed;

pub use layers::{Settings, Sources, check_address};
pub use typed::{Config, LogFormat, Role};
