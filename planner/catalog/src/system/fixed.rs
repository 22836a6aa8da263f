//! Rows that are the same in every cluster: built-in types and functions, casts, languages, collations. They are read
//! from `rows.txt`, and have PostgreSQL's OIDs, since many clients have those built in.

use std::collections::HashMap;
use std::sync::LazyLock;

use arrow::datatypes::DataType;

use super::definitions;
use super::values::{CatalogValue, NamedRow};

/// A row of the file: its unparsed values with the names of their columns.
type RawRow = Vec<(&'static str, &'static str)>;

static ROWS: LazyLock<HashMap<&'static str, Vec<RawRow>>> = LazyLock::new(|| parse(include_str!("rows.txt")));

/// The rows of a relation of `pg_catalog`.
pub(super) fn rows(relation: &str) -> Vec<NamedRow> {
    let (Some(rows), Some(definition)) = (ROWS.get(relation), definitions::find(None, relation)) else {
        return Vec::new();
    };
    let value = |(name, text): &(&'static str, &'static str)| {
        let column = definition.columns.iter().find(|column| column.name == *name)?;
        Some((*name, read(text, &column.column_type.arrow())))
    };
    rows.iter().map(|row| row.iter().filter_map(value).collect()).collect()
}

fn read(text: &str, data_type: &DataType) -> CatalogValue {
    let number = |text: &str| text.parse().unwrap_or_default();
    match (text, data_type) {
        ("NULL", _) => CatalogValue::Null,
        (text, DataType::Boolean) => CatalogValue::Flag(text == "t"),
        ("''", DataType::Utf8) => CatalogValue::Text(String::new()),
        (text, DataType::Utf8) => CatalogValue::Text(text.to_owned()),
        ("''", DataType::List(_)) => CatalogValue::Numbers(Vec::new()),
        (text, DataType::List(item)) if *item.data_type() == DataType::Utf8 => {
            CatalogValue::TextArray(text.split(',').map(str::to_owned).collect())
        }
        (text, DataType::List(_)) => CatalogValue::Numbers(text.split(',').map(number).collect()),
        (text, _) => CatalogValue::Number(number(text)),
    }
}

/// The columns of `pg_type` that other code reads.
#[derive(Debug)]
pub(super) struct TypeRow {
    pub oid: u32,
    pub name: &'static str,
    pub length: i16,
    pub by_value: bool,
    /// Type of the elements; 0 if there are none.
    pub element: u32,
    pub align: &'static str,
    pub storage: &'static str,
    pub collation: u32,
    pub category: &'static str,
    /// OIDs of the functions that write the text and the binary form.
    pub output: u32,
    pub send: u32,
}

impl TypeRow {
    /// Whether the type is an array of any length. Vectors have elements, too, but their names do not begin with an
    /// underscore.
    pub(super) fn is_array(&self) -> bool {
        self.element != 0 && self.name.starts_with('_')
    }
}

/// All built-in types, sorted by OID.
pub(super) fn types() -> &'static [TypeRow] {
    static TYPES: LazyLock<Vec<TypeRow>> = LazyLock::new(|| {
        let to_type = |row: &RawRow| TypeRow {
            oid: number(row, "oid"),
            name: text(row, "typname"),
            length: text(row, "typlen").parse().unwrap_or(-1),
            by_value: text(row, "typbyval") == "t",
            element: number(row, "typelem"),
            align: text(row, "typalign"),
            storage: text(row, "typstorage"),
            collation: number(row, "typcollation"),
            category: text(row, "typcategory"),
            output: number(row, "typoutput"),
            send: number(row, "typsend"),
        };
        ROWS.get("pg_type").map_or_else(Vec::new, |rows| rows.iter().map(to_type).collect())
    });
    &TYPES
}

/// A built-in function.
#[derive(Debug)]
pub(super) struct FunctionRow {
    pub oid: u32,
    /// OID of the function's schema.
    pub schema: u32,
    pub name: &'static str,
    pub arguments: Vec<u32>,
    /// Names of the arguments; empty if they have none.
    pub argument_names: Vec<&'static str>,
    pub result: u32,
    pub returns_set: bool,
}

/// All built-in functions, sorted by OID.
pub(super) fn functions() -> &'static [FunctionRow] {
    static FUNCTIONS: LazyLock<Vec<FunctionRow>> = LazyLock::new(|| {
        let to_function = |row: &RawRow| FunctionRow {
            oid: number(row, "oid"),
            schema: number(row, "pronamespace"),
            name: text(row, "proname"),
            arguments: text(row, "proargtypes").split(',').filter_map(|oid| oid.parse().ok()).collect(),
            argument_names: text(row, "proargnames").split(',').filter(|name| !name.is_empty()).collect(),
            result: number(row, "prorettype"),
            returns_set: text(row, "proretset") == "t",
        };
        ROWS.get("pg_proc").map_or_else(Vec::new, |rows| rows.iter().map(to_function).collect())
    });
    &FUNCTIONS
}

/// The OID of an access method; 0 for one that PostgreSQL lacks.
pub(super) fn access_method(name: &str) -> u32 {
    ROWS.get("pg_am").into_iter().flatten().find(|row| text(row, "amname") == name).map_or(0, |row| number(row, "oid"))
}

/// The OID of a method's operator class with this name, or else of its default one for a type; 0 if there is none.
pub(super) fn operator_class(method: &str, name: Option<&str>, type_oid: u32) -> u32 {
    let method = access_method(method);
    let is_it = |row: &&RawRow| match name {
        Some(name) => text(row, "opcname") == name,
        None => text(row, "opcdefault") == "t" && number(row, "opcintype") == type_oid,
    };
    let mut classes = ROWS.get("pg_opclass").into_iter().flatten().filter(|row| number(row, "opcmethod") == method);
    classes.find(is_it).map_or(0, |row| number(row, "oid"))
}

fn text(row: &RawRow, name: &str) -> &'static str {
    row.iter().find(|(known, _)| *known == name).map_or("", |(_, text)| text)
}

fn number(row: &RawRow, name: &str) -> u32 {
    text(row, name).parse().unwrap_or_default()
}

/// Parses the file. A line that begins with a letter names a relation. The sections `with` and `columns` follow, which
/// may continue in lines of the same indentation. The rows are indented further.
fn parse(text: &'static str) -> HashMap<&'static str, Vec<RawRow>> {
    let mut relations = HashMap::new();
    let (mut relation, mut common, mut columns): (_, RawRow, Vec<&str>) = ("", Vec::new(), Vec::new());
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let words = line.split_whitespace();
        let indent = line.len() - line.trim_start().len();
        match indent {
            0 => (relation, common, columns) = (line, Vec::new(), Vec::new()),
            1..=3 => {
                for word in words.filter(|word| !matches!(*word, "with" | "columns")) {
                    match word.split_once('=') {
                        Some(pair) => common.push(pair),
                        None => columns.push(word),
                    }
                }
            }
            _ => {
                let row = columns.iter().copied().zip(words).chain(common.iter().copied()).collect();
                relations.entry(relation).or_insert_with(Vec::new).push(row);
            }
        }
    }
    relations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::values::batch;

    #[test]
    fn the_rows_fit_their_relations() {
        for (relation, texts) in ROWS.iter() {
            let definition = definitions::find(None, relation).unwrap();
            let rows = rows(relation);
            for (row, texts) in rows.iter().zip(texts) {
                assert_eq!(row.len(), texts.len(), "{relation}: {texts:?}");
            }
            assert_eq!(batch(definition, &rows).unwrap().num_rows(), texts.len());
        }
        assert!(types().is_sorted_by_key(|row| row.oid) && functions().is_sorted_by_key(|row| row.oid));
    }

    #[test]
    fn types_and_functions_match_postgresql() {
        let text = types().iter().find(|row| row.oid == 25).unwrap();
        assert_eq!((text.name, text.align, text.collation), ("text", "i", 100));
        let array_in = functions().iter().find(|row| row.name == "array_in").unwrap();
        assert_eq!((array_in.oid, array_in.arguments.as_slice()), (750, &[2275, 26, 23][..]));
    }
}
