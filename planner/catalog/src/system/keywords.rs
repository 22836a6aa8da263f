//! `pg_get_keywords()`: the keywords of SQL, for clients that quote names or complete statements.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::SqlType;

use crate::virtual_table::{VirtualRow, VirtualTable, text};

/// The table in `pg_catalog` that the function reads. `pg_class` does not list it.
pub(super) const TABLE: &str = "meridian.keywords";

pub(super) fn table() -> Arc<dyn TableProvider> {
    let columns = [
        ("word", SqlType::Text),
        ("catcode", SqlType::Text),
        ("barelabel", SqlType::Bool),
        ("catdesc", SqlType::Text),
        ("baredesc", SqlType::Text),
    ];
    VirtualTable::provider(row_schema(&columns), |_| async { Ok(rows()) }.boxed())
}

fn rows() -> Vec<VirtualRow> {
    let lines = include_str!("keywords.txt").lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace).filter_map(row).collect()
}

/// Parses `word:category`, with an exclamation mark if the word cannot be a column label without AS.
fn row(entry: &str) -> Option<VirtualRow> {
    let (word, category) = entry.split_once(':')?;
    let is_label = !category.ends_with('!');
    let category = category.trim_end_matches('!');
    let about = match category {
        "U" => "unreserved",
        "C" => "unreserved (cannot be function or type name)",
        "T" => "reserved (can be function or type name)",
        _ => "reserved",
    };
    let label = if is_label { "can be bare label" } else { "requires AS" };
    Some(vec![text(word), text(category), ScalarValue::Boolean(Some(is_label)), text(about), text(label)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_their_categories() {
        let rows = rows();
        assert_eq!(rows.len(), include_str!("keywords.txt").matches(':').count() - 1);
        let select = rows.iter().find(|row| row[0] == text("select")).unwrap();
        assert_eq!(select[1..3], [text("R"), ScalarValue::Boolean(Some(true))]);
        let over = rows.iter().find(|row| row[0] == text("over")).unwrap();
        assert_eq!(over[1..3], [text("U"), ScalarValue::Boolean(Some(false))]);
    }
}
