//! Counts and sums by which rows of the source and the target are compared.

use tokio_postgres::{Client, Error};

use super::connection::first_row;
use super::plan::ImportColumn;

/// Most measures in one query. PostgreSQL returns at most 1664 columns.
const MEASURES_MAX: usize = 1000;
/// Relative difference allowed between sums of floats, which depend on the order of their terms.
const TOLERANCE: f64 = 1e-9;

pub struct TableMeasure {
    pub expression: String,
    comparison: Comparison,
}

#[derive(Clone, Copy)]
enum Comparison {
    Text,
    /// Trailing zeros of a fraction do not count.
    Decimal,
    Float,
}

/// The measures of a table, beginning with the number of rows.
pub fn measures(columns: &[ImportColumn]) -> Vec<TableMeasure> {
    let mut measures = Vec::new();
    let mut add = |comparison, expression| measures.push(TableMeasure { expression, comparison });
    add(Comparison::Text, "count(*)".to_owned());
    for ImportColumn { name, type_name } in columns {
        add(Comparison::Text, format!("count({name})"));
        match type_name.as_str() {
            "smallint" | "integer" | "bigint" => add(Comparison::Decimal, format!("sum({name})")),
            "numeric" => add(Comparison::Decimal, format!("sum({name}::numeric)")),
            // Signs are summed apart, so that no terms cancel. The bounds keep out overflows, infinities and NaN.
            "real" | "double precision" => {
                for bounds in ["0 AND '1e290'::float8", "'-1e290'::float8 AND 0"] {
                    let value = format!("{name}::float8");
                    add(Comparison::Float, format!("sum({value}) FILTER (WHERE {value} BETWEEN {bounds})"));
                }
            }
            // A database in SQL_ASCII counts bytes as characters, and one in LATIN1 has other bytes.
            "text" | "character varying" => {
                add(Comparison::Decimal, format!("sum(length(convert_to({name}, 'UTF8')))"));
            }
            "bytea" => add(Comparison::Decimal, format!("sum(length({name}))")),
            "boolean" => add(Comparison::Text, format!("count(*) FILTER (WHERE {name})")),
            "date" | "timestamp with time zone" | "timestamp without time zone" => {
                add(Comparison::Text, format!("min({name})"));
                add(Comparison::Text, format!("max({name})"));
            }
            _ => {}
        }
    }
    measures
}

/// The values of aggregate expressions over `rows`, which is a table with a WHERE clause.
pub async fn evaluate(client: &Client, expressions: &[&str], rows: &str) -> Result<Vec<String>, Error> {
    let mut values = Vec::new();
    for expressions in expressions.chunks(MEASURES_MAX) {
        values.extend(first_row(client, &format!("SELECT {} FROM {rows}", expressions.join(", "))).await?);
    }
    Ok(values)
}

impl TableMeasure {
    pub fn agrees(&self, source: &str, target: &str) -> bool {
        match (self.comparison, source.parse::<f64>(), target.parse::<f64>()) {
            (Comparison::Float, Ok(source), Ok(target)) => (source - target).abs() <= source.abs() * TOLERANCE,
            (Comparison::Decimal, ..) => trimmed(source) == trimmed(target),
            _ => source == target,
        }
    }
}

fn trimmed(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}
