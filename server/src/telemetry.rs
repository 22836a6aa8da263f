//! Logs: tracing to stderr, pretty for people or JSON for machines.

use tracing_subscriber::EnvFilter;

use crate::config::{LogFormat, NodeConfig};
use crate::failure::CommandFailure;

/// Starts logging for the rest of the process.
pub fn start(config: &NodeConfig) -> Result<(), CommandFailure> {
    // The Raft library logs each failed message, some 40 a second for a member that is down. The meta group logs the
    // changes of state instead. A later directive for the same target replaces this one.
    let filter = format!("openraft=off,{}", config.log_filter).parse::<EnvFilter>().map_err(CommandFailure::usage)?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let started = match config.log_format {
        LogFormat::Pretty => builder.with_ansi(is_terminal()).with_target(true).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    started.map_err(|error| CommandFailure::failed(format!("could not start logging: {error}")))
}

/// Whether to use colours: only on a terminal, and not if `NO_COLOR` is set.
fn is_terminal() -> bool {
    use std::io::IsTerminal;
    std::env::var_os("NO_COLOR").is_none() && std::io::stderr().is_terminal()
}
