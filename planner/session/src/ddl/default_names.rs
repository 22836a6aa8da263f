//! The names that PostgreSQL chooses for constraints and indexes that a statement leaves unnamed.

use std::collections::BTreeSet;

use meridian_planner_syntax::output_names::index_column_names;
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind};
use meridian_planner_syntax::statements::indexes::IndexShape;

/// Maximum length of a name in bytes, as in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;

/// The name `table_parts_label`, with a number after it if it is taken.
pub(super) fn default_name(table: &str, parts: &[String], label: &str, taken: &BTreeSet<&str>) -> String {
    let parts = parts.join("_");
    let mut name = fitted(table, &parts, label);
    let mut number = 0;

    while taken.contains(name.as_str()) {
        number += 1;
        name = fitted(table, &parts, &format!("{label}{number}"));
    }
    name
}

/// The words that stand between the table and the label in a constraint's default name.
pub(super) fn name_parts(spec: &ConstraintSpec) -> Vec<String> {
    match &spec.kind {
        SpecKind::Key(key) if key.is_primary => Vec::new(),
        SpecKind::Key(key) if !key.parts.is_empty() => index_column_names(&key.parts, &key.included),
        SpecKind::Key(key) => [spec.columns.as_slice(), &key.included].concat(),
        SpecKind::Index(text) if let Some(shape) = IndexShape::parse(text) => {
            let values: Vec<String> = shape.parts.into_iter().map(|part| part.value).collect();
            index_column_names(&values, &shape.included)
        }
        // A condition over several columns is named after the table alone.
        SpecKind::Check(_) if spec.columns.len() != 1 => Vec::new(),
        _ => spec.columns.clone(),
    }
}

/// Joins the three words. While the result is too long, the longer of the first two loses its last byte.
fn fitted(table: &str, parts: &str, label: &str) -> String {
    let separators = if parts.is_empty() { 1 } else { 2 };
    let room = NAME_BYTES_MAX - label.len() - separators;

    let mut table_bytes = table.len();
    let mut parts_bytes = parts.len();
    while table_bytes + parts_bytes > room {
        if table_bytes > parts_bytes {
            table_bytes -= 1;
        } else {
            parts_bytes -= 1;
        }
    }

    let table = &table[..table.floor_char_boundary(table_bytes)];
    if parts.is_empty() {
        return format!("{table}_{label}");
    }
    format!("{table}_{}_{label}", &parts[..parts.floor_char_boundary(parts_bytes)])
}
