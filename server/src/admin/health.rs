//! The phase of the process and the faults of its components, as health probes see them.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

/// The state of the process for probes. Cheap to clone; all clones share it.
#[derive(Clone)]
pub struct ProcessHealth {
    phase: Arc<Mutex<ProcessPhase>>,
    data_trouble: Arc<OnceLock<FaultProbe>>,
}

/// Returns the reason why a part of the node cannot serve, if there is one.
type FaultProbe = Box<dyn Fn() -> Option<String> + Send + Sync>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessPhase {
    /// The node is starting, and waits for this.
    Starting(String),
    Serving,
    Draining,
}

impl Default for ProcessHealth {
    fn default() -> Self {
        let phase = Arc::new(Mutex::new(ProcessPhase::Starting("the process is starting".to_owned())));
        Self { phase, data_trouble: Arc::default() }
    }
}

impl ProcessHealth {
    pub fn set(&self, phase: ProcessPhase) {
        *self.phase.lock() = phase;
    }

    pub fn phase(&self) -> ProcessPhase {
        self.phase.lock().clone()
    }
    /// Asks `trouble` at every probe from now on.
    pub fn watch_data(&self, trouble: impl Fn() -> Option<String> + Send + Sync + 'static) {
        // A role starts only once, so the cell is still empty.
        let _ = self.data_trouble.set(Box::new(trouble));
    }

    /// Why this node cannot serve, as far as it knows by itself.
    pub fn reason_not_ready(&self) -> Option<String> {
        match self.phase() {
            ProcessPhase::Starting(waiting) => Some(format!("starting: {waiting}")),
            ProcessPhase::Draining => Some("draining".to_owned()),
            ProcessPhase::Serving => self.data_trouble.get().and_then(|trouble| trouble()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_component_makes_node_not_ready() {
        let health = ProcessHealth::default();
        health.watch_data(|| Some("shard 1 does not answer".to_owned()));
        assert_eq!(health.reason_not_ready().as_deref(), Some("starting: the process is starting"));
        health.set(ProcessPhase::Serving);
        assert_eq!(health.reason_not_ready().as_deref(), Some("shard 1 does not answer"));
        health.set(ProcessPhase::Draining);
        assert_eq!(health.reason_not_ready().as_deref(), Some("draining"));
    }
}
