//! `asap_smooth`: the moving average that is smoothest without losing the outliers (Rong and Bailis, "ASAP:
//! Prioritizing Attention via Time Series Smoothing", 2017). Like the toolkit, it finds the window by bisection
//! alone.

use super::points::{PointSeries, TimePoint};

/// The points must be sorted by time. They count as evenly spaced, and so are the results.
pub(super) fn smoothed(all: &PointSeries) -> PointSeries {
    let (points, resolution) = (&all.points, all.resolution as usize);
    let stride = if points.len() > resolution.saturating_mul(2) { points.len() / resolution } else { 1 };
    let mean_of = |run: &[TimePoint]| run.iter().map(|point| point.value).sum::<f64>() / stride as f64;
    let values: Vec<f64> = points.chunks_exact(stride).map(mean_of).collect();
    let averages = moving_average(&values, best_window(&values));
    let (first, last) = (points.first().map_or(0, |point| point.time), points.last().map_or(0, |point| point.time));
    let step = (i128::from(last) - i128::from(first)) / (averages.len() as i128 - 1).max(1);
    let point = |(place, value): (i128, f64)| TimePoint { time: (i128::from(first) + place * step) as i64, value };
    PointSeries { points: (0..).zip(averages).map(point).collect(), ..PointSeries::default() }
}

fn best_window(values: &[f64]) -> usize {
    let kurtosis_min = kurtosis(values);
    let (mut best, mut roughness_min) = (1, roughness(values));
    let (mut low, mut high) = (1, values.len() / 10);
    while low <= high {
        let window = (low + high).div_ceil(2);
        let averages = moving_average(values, window);
        if kurtosis(&averages) >= kurtosis_min {
            if roughness(&averages) < roughness_min {
                (best, roughness_min) = (window, roughness(&averages));
            }
            low = window + 1;
        } else {
            high = window - 1;
        }
    }
    best
}

fn moving_average(values: &[f64], window: usize) -> Vec<f64> {
    if window == 1 {
        return values.to_vec();
    }
    let mut sum: f64 = values[..window - 1].iter().sum();
    let average = |run: &[f64]| {
        sum += run[window - 1];
        let average = sum / window as f64;
        sum -= run[0];
        average
    };
    values.windows(window).map(average).collect()
}

fn kurtosis(values: &[f64]) -> f64 {
    moment(values, 4) / moment(values, 2).powi(2)
}

/// The variance of the steps between neighbours.
fn roughness(values: &[f64]) -> f64 {
    moment(&values.windows(2).map(|pair| pair[1] - pair[0]).collect::<Vec<_>>(), 2)
}

fn moment(values: &[f64], power: i32) -> f64 {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    values.iter().map(|value| (value - mean).powi(power)).sum::<f64>() / count
}
