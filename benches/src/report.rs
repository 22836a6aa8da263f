//! Prints measured values, as text for people or as JSON for programs.

use serde::Serialize;

/// A measured value with its name and unit.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BenchFigure {
    pub name: String,
    pub value: f64,
    pub unit: &'static str,
}

impl BenchFigure {
    #[must_use]
    pub fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self { name: name.into(), value, unit }
    }
}

/// Prints the values, one per line or as a JSON array.
pub fn print(figures: &[BenchFigure], json: bool) {
    if json {
        let text = serde_json::to_string(figures).expect("figures are plain values");
        println!("{text}");
        return;
    }
    for figure in figures {
        println!("{:<44} {:>14.2} {}", figure.name, figure.value, figure.unit);
    }
}

/// The value below which the given share of the sorted samples lies, by the nearest rank.
///
/// # Panics
/// When there are no samples.
#[must_use]
pub fn percentile(sorted: &[f64], share: f64) -> f64 {
    assert!(!sorted.is_empty(), "a percentile of nothing");
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks() {
        let samples = [1.0, 2.0, 3.0, 4.0];
        assert_eq!((percentile(&samples, 0.5), percentile(&samples, 0.95), percentile(&samples, 0.0)), (2.0, 4.0, 1.0));
    }
}
