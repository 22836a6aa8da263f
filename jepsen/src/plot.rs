//! The latency of every operation over the time of its start, with the faults behind it, as SVG.

use std::collections::BTreeSet;

use crate::history::{ClientOperation, FaultRecord, History, OperationOutcome, seconds};
use crate::settings::names;

/// The borders of the plotted area, in pixels.
const LEFT: i64 = 70;
const RIGHT: i64 = 1180;
const TOP: i64 = 30;
const BOTTOM: i64 = 450;
/// The logarithmic axis, from the bottom.
const DECADES: [&str; 7] = ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s"];
const DECADE_PIXELS: i64 = (BOTTOM - TOP) / 6;
/// Later series are drawn over earlier ones.
const SERIES: [(&str, &str); 4] =
    [("read", "#8fc7e8"), ("write", "#0b5c94"), ("failed", "#e69f00"), ("unknown", "#c2185b")];

pub fn latencies(history: &History) -> String {
    let end_us = history.operations.last().map_or(0, |last| last.end_us).max(history.end_us).max(1);
    let mut parts = vec![r#"<rect width="100%" height="100%" fill="white"/>"#.to_owned()];
    parts.extend(history.faults.iter().map(|fault| band(fault, end_us)));
    parts.extend(axes(end_us));
    for (index, (name, colour)) in (0..).zip(SERIES) {
        let own = history.operations.iter().filter(|operation| series(operation) == name);
        // Operations on the same pixel are drawn once, which bounds the file's size.
        let pixels: BTreeSet<_> = own.map(|one| (x(one.start_us, end_us), y(one.end_us - one.start_us))).collect();
        let dots: Vec<_> = pixels.iter().map(|(x, y)| format!("M{x} {y}h.1")).collect();
        parts.push(format!(
            r#"<path d="{}" stroke="{colour}" stroke-width="3" stroke-linecap="round"/>"#,
            dots.concat()
        ));
        parts.push(format!(r#"<text x="{}" y="18" fill="{colour}">● {name}</text>"#, LEFT + 80 * index));
    }
    parts.push(format!(r#"<text x="{RIGHT}" y="18" text-anchor="end">grey: a fault; light grey: the recovery</text>"#));
    let attributes = r#"xmlns="http://www.w3.org/2000/svg" font-family="sans-serif" font-size="12""#;
    format!("<svg {attributes} viewBox=\"0 0 {} {}\">\n{}\n</svg>\n", RIGHT + 20, BOTTOM + 30, parts.join("\n"))
}

fn band(fault: &FaultRecord, end_us: u64) -> String {
    let (start, height) = (x(fault.start_us, end_us), BOTTOM - TOP);
    let area = |until_us| {
        let width = x(until_us, end_us) - start;
        format!(r#"<rect x="{start}" y="{TOP}" width="{width}" height="{height}" opacity="0.06"/>"#)
    };
    let (place, nemesis) = (format!("translate({} {}) rotate(90)", start + 3, TOP + 4), names(&[fault.nemesis]));
    let label = format!(r#"<text transform="{place}" font-size="10">{nemesis} {}</text>"#, fault.victims);
    [area(fault.recovered_us), area(fault.healed_us), label].concat()
}

fn axes(end_us: u64) -> Vec<String> {
    let mut parts = Vec::new();
    for (index, label) in (0..).zip(DECADES) {
        let y = BOTTOM - index * DECADE_PIXELS;
        parts.push(format!(r#"<path d="M{LEFT} {y}H{RIGHT}" stroke="lightgrey"/>"#));
        parts.push(format!(r#"<text x="{}" y="{}" text-anchor="end">{label}</text>"#, LEFT - 6, y + 4));
    }
    // At most twelve ticks, at multiples of five seconds.
    for tick_us in (0..=end_us).step_by(end_us.div_ceil(12).next_multiple_of(5_000_000) as usize) {
        let (x, y) = (x(tick_us, end_us), BOTTOM + 18);
        parts.push(format!(r#"<text x="{x}" y="{y}" text-anchor="middle">{} s</text>"#, seconds(tick_us)));
    }
    parts
}

fn series(operation: &ClientOperation) -> &'static str {
    match operation.outcome {
        OperationOutcome::Acknowledged(_) if operation.call.is_write() => "write",
        OperationOutcome::Acknowledged(_) => "read",
        OperationOutcome::Failed(_) => "failed",
        OperationOutcome::Unknown(_) => "unknown",
    }
}

fn x(time_us: u64, end_us: u64) -> i64 {
    LEFT + (RIGHT - LEFT) * time_us.cast_signed() / end_us.cast_signed()
}

fn y(latency_us: u64) -> i64 {
    BOTTOM - ((latency_us as f64 / 100.0).log10().clamp(0.0, 6.0) * DECADE_PIXELS as f64) as i64
}
