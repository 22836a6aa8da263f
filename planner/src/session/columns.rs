//! Columns of results that the session makes itself, without a plan.

use arrow::datatypes::{Field, Schema};
use meridian_proto::SqlType;

use crate::outcome::OutputColumn;

pub(super) fn column(name: &str, sql_type: SqlType) -> OutputColumn {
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

pub(super) fn text_column(name: &str) -> OutputColumn {
    column(name, SqlType::Text)
}

/// The Arrow schema of these columns.
pub(super) fn schema_of(columns: &[OutputColumn]) -> Schema {
    let field = |column: &OutputColumn| column.sql_type.field(&column.name, true);
    Schema::new(columns.iter().map(field).collect::<Vec<Field>>())
}
