//! The relations of `pg_catalog` and `information_schema` with their columns. `relations.txt` lists all that PostgreSQL
//! 15 has. Most of them have no rows here.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use arrow::datatypes::{Schema, SchemaRef};

use super::column_type::ColumnType;

pub(crate) const PG_CATALOG: &str = "pg_catalog";
pub(super) const INFORMATION_SCHEMA: &str = "information_schema";

#[derive(Debug)]
pub(super) struct SystemRelation {
    pub schema: &'static str,
    pub name: &'static str,
    pub oid: u32,
    pub is_view: bool,
    pub columns: Vec<ColumnDefinition>,
    pub arrow: SchemaRef,
}

#[derive(Debug)]
pub(super) struct ColumnDefinition {
    pub name: &'static str,
    pub column_type: ColumnType,
    pub not_null: bool,
}

static DEFINITIONS: LazyLock<Vec<SystemRelation>> = LazyLock::new(|| parse(include_str!("relations.txt")));

/// All relations, sorted by schema and name.
pub(super) fn definitions() -> &'static [SystemRelation] {
    &DEFINITIONS
}

/// The relation with this name. Without a schema it is searched in `pg_catalog`, with which every search path begins.
pub(super) fn find(schema: Option<&str>, name: &str) -> Option<&'static SystemRelation> {
    static BY_NAME: LazyLock<HashMap<(&str, &str), &SystemRelation>> = LazyLock::new(|| {
        DEFINITIONS.iter().map(|definition| ((definition.schema, definition.name), definition)).collect()
    });
    BY_NAME.get(&(schema.unwrap_or(PG_CATALOG), name)).copied()
}

/// Parses the list. A line that begins with a letter names a relation, and the indented lines below it name its
/// columns.
pub(super) fn parse(text: &'static str) -> Vec<SystemRelation> {
    let mut definitions: Vec<SystemRelation> = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        if line.starts_with(' ') {
            let columns = line.split_whitespace().filter_map(parse_column);
            definitions.last_mut().into_iter().for_each(|last| last.columns.extend(columns.clone()));
        } else {
            definitions.extend(parse_head(line));
        }
    }
    for definition in &mut definitions {
        let field = |column: &ColumnDefinition| column.column_type.field(column.name, !column.not_null);
        definition.arrow = Arc::new(Schema::new(definition.columns.iter().map(field).collect::<Vec<_>>()));
    }
    definitions
}

fn parse_head(line: &'static str) -> Option<SystemRelation> {
    let [schema, name, oid, kind] = line.split_whitespace().collect::<Vec<_>>().try_into().ok()?;
    let (oid, is_view) = (oid.parse().ok()?, kind == "v");
    Some(SystemRelation { schema, name, oid, is_view, columns: Vec::new(), arrow: Arc::new(Schema::empty()) })
}

/// Parses `name:type`, with an exclamation mark if the column is never NULL.
fn parse_column(text: &'static str) -> Option<ColumnDefinition> {
    let (name, column_type) = text.split_once(':')?;
    let not_null = column_type.ends_with('!');
    let column_type = ColumnType::parse(column_type.trim_end_matches('!'))?;
    Some(ColumnDefinition { name, column_type, not_null })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_relation_definitions_parse() {
        let text = include_str!("relations.txt");
        let lines = || text.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(definitions().len(), lines().filter(|line| !line.starts_with(' ')).count());
        let columns: usize = definitions().iter().map(|definition| definition.columns.len()).sum();
        let words = lines().filter(|line| line.starts_with(' ')).flat_map(str::split_whitespace).count();
        assert_eq!(columns, words);
        assert_eq!(find(None, "pg_class").map(|definition| definition.oid), Some(1259));
        assert!(find(None, "columns").is_none() && find(Some(INFORMATION_SCHEMA), "columns").is_some());
    }
}
