//! The error type of all measurements.

/// Any failure ends the measurement.
pub type BenchError = Box<dyn std::error::Error + Send + Sync>;
