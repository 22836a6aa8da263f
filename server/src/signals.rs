//! SIGINT, SIGTERM and SIGHUP. The first signal asks for an orderly shutdown. For a node, the second one ends the
//! process at once. SIGHUP counts only on a terminal, and not under `nohup`.

use futures::future::OptionFuture;
use nix::sys::signal::{SIGHUP, SigHandler};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::CommandFailure;

/// Exit code of a process that was ended by a second signal.
const EXIT_AT_ONCE: i32 = 130;

/// Receives the signals. Once it exists, they no longer end the process by themselves.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl StopSignals {
    pub fn listen() -> Result<Self, CommandFailure> {
        let listen = |kind| {
            signal(kind).map_err(|error| CommandFailure::failed(format!("could not listen for signals: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: stops_at_hangup().then(|| listen(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(_) = OptionFuture::from(self.hangup.as_mut().map(Signal::recv)) => {}
        }
    }

    /// Lets the next signal end the process at once.
    pub fn exit_on_next(mut self) {
        tokio::spawn(async move {
            self.next().await;
            std::process::exit(EXIT_AT_ONCE);
        });
    }
}

/// Ignores SIGHUP, and returns whether a handler should take it instead. Without a terminal the signal comes from a
/// script that means "reload", and a service that stopped at it would not be started again.
fn stops_at_hangup() -> bool {
    // SAFETY: ignoring a signal installs no handler, and the former one is not called.
    let before = unsafe { nix::sys::signal::signal(SIGHUP, SigHandler::SigIgn) };
    !matches!(before, Ok(SigHandler::SigIgn)) && std::fs::File::open("/dev/tty").is_ok()
}
