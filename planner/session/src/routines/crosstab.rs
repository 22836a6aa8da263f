//! `crosstab` of the extension tablefunc. Consecutive rows of a query that have the same name become one row. As in
//! PostgreSQL, all values pass through their text, and names and categories are compared as texts.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::StringArray;
use meridian_pgtypes::{FormatSettings, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_plpgsql::frame::ResultRows;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, SYNTAX_ERROR};

use super::executor::{RoutineExecutor, interpreter};

/// For each column of each result row, the row of the source that has its value.
struct PivotedRows {
    columns: Vec<Vec<Option<usize>>>,
    /// Number of first columns that the result takes over from the first row of each name.
    leading_count: usize,
}

impl RoutineExecutor<'_> {
    /// Returns all rows as one list of columns, or no list if there is no row.
    pub(super) async fn crosstab(
        &mut self,
        callee: &ResolvedRoutine,
        arguments: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let wanted: Vec<DatumType> = callee.columns().into_iter().map(|(_, column_type)| column_type).collect();
        if wanted.is_empty() {
            return Err(SqlError::unsupported(
                "function returning record called in context that cannot accept type record",
            )
            .with_hint("Call crosstab in FROM, with a list of its columns and their types."));
        }
        if arguments.iter().any(Datum::is_null) {
            return Ok(Vec::new());
        }

        let format = self.session.format();
        // A number in the place of the second query is ignored.
        let categories = match arguments.get(1) {
            Some(query) if query.value_type.sql == SqlType::Text => {
                if wanted.len() < 2 {
                    return Err(malformed("query-specified return tuple and crosstab function are not compatible"));
                }
                Some(number_categories(&self.run_argument(query).await?, &format)?)
            }
            _ => None,
        };

        let source = self.run_argument(&arguments[0]).await?;
        if source.count == 0 || source.columns.is_empty() {
            return Ok(Vec::new());
        }
        let pivoted = match categories {
            Some(categories) => pivot_by_category(&source, &categories, wanted.len(), &format)?,
            None => pivot_by_position(&source, &wanted, &format)?,
        };
        Ok(vec![pivoted.into_texts(&source, &format)])
    }

    async fn run_argument(&mut self, query: &Datum) -> Result<ResultRows, SqlError> {
        let text = query.shown(&self.session.format()).unwrap_or_default();
        let rows = interpreter(self.session).run_text(text).await;
        // A position would point into the caller's text.
        rows.map_err(|error| SqlError { position: None, ..error.without_place() })
    }
}

impl PivotedRows {
    /// `find_place` gets a row of the source and its number among those of its name. It returns the value's place
    /// after the leading columns, or `None` to drop the value.
    fn collect(
        source: &ResultRows,
        width: usize,
        format: &FormatSettings,
        find_place: impl Fn(usize, usize) -> Option<usize>,
    ) -> Self {
        let leading_count = source.columns.len() - 2;
        let mut columns: Vec<Vec<Option<usize>>> = vec![Vec::new(); width];
        let mut last_name = None;
        let mut first_row = 0;

        for row in 0..source.count {
            let name = Some(text_at(&source.columns[0], row, format));
            if name != last_name {
                last_name = name;
                first_row = row;
                for (position, column) in columns.iter_mut().enumerate() {
                    column.push((position < leading_count).then_some(row));
                }
            }

            if let Some(place) = find_place(row, row - first_row)
                && let Some(cell) = columns.get_mut(leading_count + place).and_then(|column| column.last_mut())
            {
                *cell = Some(row);
            }
        }
        Self { columns, leading_count }
    }

    fn into_texts(self, source: &ResultRows, format: &FormatSettings) -> Vec<Datum> {
        let value_position = source.columns.len() - 1;
        let mut columns = Vec::with_capacity(self.columns.len());
        for (position, rows) in self.columns.into_iter().enumerate() {
            let values = &source.columns[if position < self.leading_count { position } else { value_position }];
            let texts: StringArray = rows.into_iter().map(|row| text_at(values, row?, format)).collect();
            columns.push(Datum { values: Arc::new(texts), value_type: SqlType::Text.into() });
        }
        columns
    }
}

/// The values of a name fill its columns from the left, whatever their categories are.
fn pivot_by_position(
    source: &ResultRows,
    wanted: &[DatumType],
    format: &FormatSettings,
) -> Result<PivotedRows, SqlError> {
    let [name, _, value] = source.columns.as_slice() else { return Err(invalid_source()) };
    if wanted.len() >= 2 && !is_same_type(&wanted[0], &name.value_type) {
        return Err(SqlError::new(DATATYPE_MISMATCH, "invalid return type")
            .with_detail("SQL rowid datatype does not match return rowid datatype."));
    }
    if wanted.len() < 2 || !wanted[1..].iter().all(|column| is_same_type(column, &value.value_type)) {
        return Err(malformed("return and sql tuple descriptions are incompatible"));
    }
    Ok(PivotedRows::collect(source, wanted.len(), format, |_, number| Some(number)))
}

fn pivot_by_category(
    source: &ResultRows,
    categories: &HashMap<String, usize>,
    width: usize,
    format: &FormatSettings,
) -> Result<PivotedRows, SqlError> {
    if categories.is_empty() {
        return Err(invalid_categories());
    }
    let [_, .., category, _] = source.columns.as_slice() else { return Err(invalid_source()) };

    let returned = source.columns.len() - 2 + categories.len();
    if returned != width {
        let detail = format!("Query-specified return tuple has {width} columns but crosstab returns {returned}.");
        return Err(malformed("invalid return type").with_detail(detail));
    }
    Ok(PivotedRows::collect(source, width, format, |row, _| categories.get(&text_at(category, row, format)?).copied()))
}

fn number_categories(rows: &ResultRows, format: &FormatSettings) -> Result<HashMap<String, usize>, SqlError> {
    let mut numbers = HashMap::new();
    for row in 0..rows.count {
        let [column] = rows.columns.as_slice() else { return Err(invalid_categories()) };
        let Some(category) = text_at(column, row, format) else {
            return Err(malformed("provided \"categories\" SQL must not return NULL values"));
        };
        if numbers.insert(category, row).is_some() {
            return Err(SqlError::new(DUPLICATE_OBJECT, "duplicate category name"));
        }
    }
    Ok(numbers)
}

fn text_at(column: &Datum, row: usize, format: &FormatSettings) -> Option<String> {
    to_text(&column.value_type.sql, &column.values, row, format)
}

/// Lengths and digits do not count.
fn is_same_type(one: &DatumType, other: &DatumType) -> bool {
    one.name == other.name && ExprType::of_sql(&one.sql).0 == ExprType::of_sql(&other.sql).0
}

fn invalid_source() -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, "invalid source data SQL statement")
        .with_detail("The provided SQL must return 3 columns: rowid, category, and values.")
}

fn invalid_categories() -> SqlError {
    malformed("provided \"categories\" SQL must return 1 column of at least one row")
}

fn malformed(message: &str) -> SqlError {
    SqlError::new(SYNTAX_ERROR, message)
}
