//! Tests the real binary under faults, and checks what its clients saw.
//!
//! `lab` is a cluster of processes on loopback. `workload` runs clients against it and records a `history`. Meanwhile
//! `nemesis` kills and restarts nodes. At the end, `checker` tells whether the history keeps the promises.

pub mod checker;
pub mod history;
pub mod lab;
pub mod nemesis;
pub mod workload;

/// A failure of the test environment, which ends the run.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
