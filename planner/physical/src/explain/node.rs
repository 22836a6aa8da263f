//! A node of a printed plan, before it gets the form of text or of JSON.

use arrow::datatypes::FieldRef;
use serde_json::{Value, json};

use crate::timing::OperatorActuals;

#[derive(Default)]
pub struct ExplainNode {
    /// The node's name in the text form, such as `Hash Left Join`.
    pub(super) title: String,
    /// The parts of the title under PostgreSQL's keys, for the other forms.
    pub(super) keys: Vec<(&'static str, Value)>,
    /// Lines below the title, such as `Filter: ...`.
    pub(super) details: Vec<(String, Value)>,
    pub(super) estimate: Option<CostEstimate>,
    pub(super) actual: Option<OperatorActuals>,
    pub(super) output: Vec<ColumnLabel>,
    pub(super) children: Vec<ExplainNode>,
}

/// A column of an operator's rows, and the SQL that it stands for.
#[derive(Clone)]
pub(super) struct ColumnLabel {
    pub field: FieldRef,
    pub sql: String,
}

#[derive(Clone, Copy, Default)]
pub(super) struct CostEstimate {
    /// The cost until the first row.
    pub startup_cost: f64,
    pub total_cost: f64,
    pub rows: f64,
    pub row_bytes: usize,
}

impl ExplainNode {
    pub(super) fn new(node_type: &str) -> Self {
        Self { title: node_type.to_owned(), ..Self::default() }.with_key("Node Type", node_type)
    }

    pub(super) fn with_key(mut self, key: &'static str, value: &str) -> Self {
        self.keys.push((key, json!(value)));
        self
    }

    pub(super) fn on_table(mut self, table: &str) -> Self {
        self.title = format!("{} on {}", self.title, identifier(table));
        self.with_key("Relation Name", table)
    }

    /// Adds a line, unless its value is an empty text or list.
    pub fn add(&mut self, name: &str, value: impl Into<Value>) {
        let value = value.into();
        if value != "" && !value.is_null() && value.as_array().is_none_or(|list| !list.is_empty()) {
            self.details.push((name.to_owned(), value));
        }
    }

    /// This node below one that says what becomes of its rows.
    #[must_use]
    pub fn below(self, node_type: &str) -> Self {
        let (estimate, actual, output) = (self.estimate, self.actual, self.output.clone());
        Self { estimate, actual, output, children: vec![self], ..Self::new(node_type) }
    }

    #[must_use]
    pub fn with_children(mut self, further: Vec<Self>) -> Self {
        self.children.extend(further);
        self
    }
}

/// A name, in quotes if its letters need them. Keywords stay bare, since most tables have a column `time`.
pub(super) fn identifier(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}
