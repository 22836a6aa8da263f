//! Writes a drawn plan in EXPLAIN's formats. JSON, YAML and XML have the same keys, which are PostgreSQL's.

use std::fmt::Write;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::node::ExplainNode;
use crate::timing::OperatorActuals;

/// The answer of an EXPLAIN.
#[derive(Default)]
pub struct ExplainDocument {
    pub root: ExplainNode,
    /// Whether nodes show their columns, and the times that were measured.
    pub has_outputs: bool,
    pub has_times: bool,
    /// Parameters that differ from their defaults, with their values.
    pub settings: Vec<(String, String)>,
    pub cache_use: CacheUse,
    /// The reason for which the plan cannot be cached.
    pub cache_refusal: Option<String>,
    pub bytes_received: Option<u64>,
    pub planning: Option<Duration>,
    pub execution: Option<Duration>,
}

/// Whether the plans of a statement came from the plan cache.
#[derive(Clone, Copy, Default)]
pub enum CacheUse {
    Hit,
    Miss,
    /// No plan was looked for.
    #[default]
    Unused,
}

impl CacheUse {
    fn name(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Miss => "miss",
            Self::Unused => "unused",
        }
    }
}

impl ExplainDocument {
    /// One line for each row of the result.
    pub fn text(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.write_text(&self.root, 0, &mut lines);
        if !self.settings.is_empty() {
            let settings: Vec<_> = self.settings.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
            lines.push(format!("Settings: {}", settings.join(", ")));
        }
        lines.push(format!("Plan Cache: {}", self.cache_use.name()));
        lines.extend(self.cache_refusal.iter().map(|reason| format!("Not Cached: {reason}")));
        lines.extend(self.bytes_received.map(|bytes| format!("Bytes Received: {bytes}")));
        lines.extend(self.times().map(|(name, time)| format!("{name}: {:.3} ms", milliseconds(time, 1))));
        lines
    }

    pub fn json(&self) -> String {
        format!("{:#}", json!([self.tree()]))
    }

    pub fn yaml(&self) -> String {
        let mut lines = Vec::new();
        write_yaml(&json!([self.tree()]), 0, &mut lines);
        lines.join("\n")
    }

    pub fn xml(&self) -> String {
        let mut lines = vec!["<explain xmlns=\"http://www.postgresql.org/2009/explain\">".to_owned()];
        write_xml("Query", &self.tree(), 2, &mut lines);
        lines.join("\n") + "\n</explain>"
    }

    fn times(&self) -> impl Iterator<Item = (&'static str, Duration)> {
        let times = [("Planning Time", self.planning), ("Execution Time", self.execution)];
        times.into_iter().filter_map(|(name, time)| Some((name, time?)))
    }

    fn output_of(&self, node: &ExplainNode) -> Option<(String, Value)> {
        let columns = node.output.iter().map(|label| label.sql.as_str());
        (self.has_outputs && !node.output.is_empty()).then(|| ("Output".to_owned(), columns.collect()))
    }

    fn write_text(&self, node: &ExplainNode, depth: usize, lines: &mut Vec<String>) {
        let mut line = if depth == 0 { String::new() } else { format!("{}->  ", " ".repeat(depth * 6 - 4)) };
        line.push_str(&node.title);
        // Writing to a String cannot fail.
        if let Some(estimate) = node.estimate {
            let (startup, total, rows, width) =
                (estimate.startup_cost, estimate.total_cost, estimate.rows, estimate.row_bytes);
            let _ = write!(line, "  (cost={startup:.2}..{total:.2} rows={rows:.0} width={width})");
        }
        let _ = match node.actual {
            None => Ok(()),
            Some(OperatorActuals { loops: 0, .. }) => write!(line, " (never executed)"),
            Some(OperatorActuals { rows, loops, times }) => {
                let span = |(first, last)| {
                    format!("time={:.3}..{:.3} ", milliseconds(first, loops), milliseconds(last, loops))
                };
                let times = times.filter(|_| self.has_times).map_or_default(span);
                write!(line, " (actual {times}rows={} loops={loops})", each_loop(rows, loops))
            }
        };
        lines.push(line);
        let indent = " ".repeat(depth * 6 + 2);
        for (name, value) in self.output_of(node).iter().chain(&node.details) {
            let values = match value {
                Value::Array(objects) if objects.iter().all(Value::is_object) => objects.as_slice(),
                value => std::slice::from_ref(value),
            };
            lines.extend(values.iter().map(|value| format!("{indent}{name}: {}", plain(value))));
        }
        node.children.iter().for_each(|child| self.write_text(child, depth + 1, lines));
    }

    fn tree(&self) -> Value {
        let mut top = Map::from_iter([("Plan".to_owned(), self.tree_of(&self.root, None))]);
        if !self.settings.is_empty() {
            top.insert("Settings".to_owned(), self.settings.iter().cloned().collect());
        }
        top.insert("Plan Cache".to_owned(), json!(self.cache_use.name()));
        top.extend(self.cache_refusal.iter().map(|reason| ("Not Cached".to_owned(), json!(reason))));
        top.extend(self.bytes_received.map(|bytes| ("Bytes Received".to_owned(), json!(bytes))));
        top.extend(self.times().map(|(name, time)| (name.to_owned(), json!(milliseconds(time, 1)))));
        Value::Object(top)
    }

    fn tree_of(&self, node: &ExplainNode, relationship: Option<&str>) -> Value {
        let mut pairs = node.keys.clone();
        pairs.extend(relationship.map(|relationship| ("Parent Relationship", json!(relationship))));
        pairs.extend([("Parallel Aware", json!(false)), ("Async Capable", json!(false))]);
        if let Some(estimate) = node.estimate {
            let cost = |cost: f64| json!((cost * 100.0).round() / 100.0);
            pairs.extend([("Startup Cost", cost(estimate.startup_cost)), ("Total Cost", cost(estimate.total_cost))]);
            pairs.extend([
                ("Plan Rows", json!(estimate.rows.round() as u64)),
                ("Plan Width", json!(estimate.row_bytes)),
            ]);
        }
        if let Some(OperatorActuals { rows, loops, times }) = node.actual {
            if let Some((first, last)) = times.filter(|_| self.has_times) {
                pairs.push(("Actual Startup Time", json!(milliseconds(first, loops))));
                pairs.push(("Actual Total Time", json!(milliseconds(last, loops))));
            }
            pairs.extend([("Actual Rows", json!(each_loop(rows, loops))), ("Actual Loops", json!(loops))]);
        }
        let mut object: Map<_, _> = pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        object.extend(self.output_of(node).into_iter().chain(node.details.iter().cloned()));
        let has_members = node.title == "Append" || node.children.len() > 2;
        let child =
            |(index, child)| self.tree_of(child, Some(if has_members { "Member" } else { ["Outer", "Inner"][index] }));
        if !node.children.is_empty() {
            object.insert("Plans".to_owned(), node.children.iter().enumerate().map(child).collect());
        }
        Value::Object(object)
    }
}

/// The mean time of a run, to the microsecond.
fn milliseconds(time: Duration, loops: u64) -> f64 {
    (time.as_secs_f64() * 1e6 / loops.max(1) as f64).round() / 1e3
}

fn each_loop(rows: u64, loops: u64) -> u64 {
    (rows + loops / 2) / loops.max(1)
}

/// A detail's value in the text form. An object is a list of counts, such as `4 scanned, 8 pruned`.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(plain).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => {
            let counts = fields.iter().filter(|(name, _)| *name != "Node");
            let counts: Vec<_> = counts.map(|(name, value)| format!("{} {name}", plain(value))).collect();
            fields.get("Node").map(|node| format!("{}: ", plain(node))).unwrap_or_default() + &counts.join(", ")
        }
        other => other.to_string(),
    }
}

/// JSON's spelling of a scalar is also YAML's.
fn write_yaml(value: &Value, indent: usize, lines: &mut Vec<String>) {
    let margin = " ".repeat(indent);
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if value.is_object() || value.is_array() {
                    lines.push(format!("{margin}{name}:"));
                    write_yaml(value, indent + 2, lines);
                } else {
                    lines.push(format!("{margin}{name}: {value}"));
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                let first = lines.len();
                write_yaml(item, indent + 2, lines);
                if let Some(line) = lines.get_mut(first) {
                    line.replace_range(indent..=indent, "-");
                }
            }
        }
        scalar => lines.push(format!("{margin}{scalar}")),
    }
}

fn write_xml(name: &str, value: &Value, indent: usize, lines: &mut Vec<String>) {
    let margin = " ".repeat(indent);
    let tag = name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"_.".contains(letter), "-");
    let inner: Vec<(&str, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.as_str(), value)).collect(),
        Value::Array(items) => items.iter().map(|item| (if name == "Plans" { "Plan" } else { "Item" }, item)).collect(),
        scalar => {
            let text = plain(scalar).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            return lines.push(format!("{margin}<{tag}>{text}</{tag}>"));
        }
    };
    lines.push(format!("{margin}<{tag}>"));
    inner.into_iter().for_each(|(name, value)| write_xml(name, value, indent + 2, lines));
    lines.push(format!("{margin}</{tag}>"));
}
