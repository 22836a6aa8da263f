//! The scans that run on this node. A replica that has moved away keeps its files for the scans that began before.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Scans are counted in generations, so that a scan costs one reference and no entry.
#[derive(Default)]
pub struct ScanTracker(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    current: Arc<()>,
    earlier: Vec<Weak<()>>,
}

/// Held by a scan while it runs.
pub type ScanGuard = Arc<()>;

/// The scans that ran at one moment.
pub struct EarlierReaders(Vec<Weak<()>>);

impl ScanTracker {
    pub fn enter(&self) -> ScanGuard {
        Arc::clone(&self.0.lock().current)
    }

    pub fn so_far(&self) -> EarlierReaders {
        let mut generations = self.0.lock();
        let closed = Arc::downgrade(&std::mem::replace(&mut generations.current, Arc::new(())));
        generations.earlier.push(closed);
        generations.earlier.retain(|generation| generation.strong_count() > 0);
        EarlierReaders(generations.earlier.clone())
    }
}

impl EarlierReaders {
    pub fn have_ended(&self) -> bool {
        self.0.iter().all(|generation| generation.strong_count() == 0)
    }
}
