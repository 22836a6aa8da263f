//! Columns of results that the session makes itself, without a plan.

use arrow::datatypes::{Field, Schema};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_syntax::statement::ComputedCall;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::UNDEFINED_COLUMN;

pub(crate) fn column(name: &str, sql_type: SqlType) -> OutputColumn {
    let typmod = sql_type.typmod();
    OutputColumn {
        name: name.to_owned(),
        sql_type,
        catalog_type: None,
        enum_oid: None,
        typmod,
        table_oid: 0,
        attnum: 0,
    }
}

pub(crate) fn text_column(name: &str) -> OutputColumn {
    column(name, SqlType::Text)
}

/// The Arrow schema of these columns.
pub(crate) fn schema_of(columns: &[OutputColumn]) -> Schema {
    let field = |column: &OutputColumn| column.sql_type.field(&column.name, true);
    Schema::new(columns.iter().map(field).collect::<Vec<Field>>())
}

/// The selected columns, after their positions among all.
pub(crate) fn computed_columns(call: &ComputedCall) -> Result<(Vec<usize>, Vec<OutputColumn>), SqlError> {
    let all = call_columns(call.function, call.as_table, call.generalized);
    if call.selected.is_empty() {
        return Ok(all.into_iter().enumerate().unzip());
    }
    let find = |name: &String| {
        let found = all.iter().cloned().enumerate().find(|(_, column)| column.name == *name);
        found.ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))
    };
    call.selected.iter().map(find).collect()
}

/// The columns of a call's result, as TimescaleDB declares them.
pub(crate) fn call_columns(function: &str, as_table: bool, generalized: bool) -> Vec<OutputColumn> {
    let (id, names): (_, &[_]) = match function {
        "set_number_partitions" => {
            return vec![OutputColumn { catalog_type: Some(CatalogType::Void), ..text_column(function) }];
        }
        // A record, as text.
        _ if !as_table => return vec![text_column(function)],
        "add_dimension" => ("dimension_id", &["schema_name", "table_name", "column_name"]),
        _ => ("hypertable_id", &["schema_name", "table_name"]),
    };
    let names = names.iter().filter(|_| !generalized).map(|name| text_column(name));
    [column(id, SqlType::Int4)].into_iter().chain(names).chain([column("created", SqlType::Bool)]).collect()
}
