//! The hint for a misspelt column. It names the same columns as PostgreSQL 15's.

use meridian_planner_base::error::SqlError;
use strsim::levenshtein;

use super::Binder;

/// Most edits of a column's name and its table's name together.
const DISTANCE_MAX: usize = 3;

impl Binder<'_> {
    /// Adds the one or two nearest columns of all levels. More columns at the same distance give no hint.
    pub(super) fn with_similar_columns(&self, error: SqlError, table: Option<&str>, name: &str) -> SqlError {
        let mut candidates = Vec::new();
        for relation in self.levels.iter().rev().flat_map(|level| &level.query.relations) {
            let table_distance = table.map_or(0, |table| levenshtein(table, &relation.alias));
            for column in &relation.columns {
                let distance = levenshtein(name, &column.name);
                if distance <= name.len() / 2 && distance + table_distance <= DISTANCE_MAX {
                    candidates.push((distance + table_distance, format!("\"{}.{}\"", relation.alias, column.name)));
                }
            }
        }
        let least = candidates.iter().map(|(distance, _)| *distance).min();
        candidates.retain(|(distance, _)| Some(*distance) == least);
        match &candidates[..] {
            [(1.., only)] => error.with_hint(format!("Perhaps you meant to reference the column {only}.")),
            [(1.., first), (_, second)] => {
                error.with_hint(format!("Perhaps you meant to reference the column {first} or the column {second}."))
            }
            _ => error,
        }
    }
}
