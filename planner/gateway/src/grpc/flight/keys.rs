//! Flight SQL's lists of primary and foreign keys, with one row for each column of a key.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray, UInt8Array};
use arrow_flight::sql::UpdateDeleteRules;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{ForeignKey, ReferenceAction};

/// The catalog, schema and name of the table that a request asks for. `None` matches any.
pub struct RequestedTable(pub Option<String>, pub Option<String>, pub String);

#[derive(Clone, Copy)]
struct KeyColumn<'a> {
    table: &'a Table,
    column: ColumnId,
    key: &'a str,
    /// Position in the key, from 1.
    number: i32,
}

/// Name, values and nullability of a result's column.
type ResultColumn = (String, ArrayRef, bool);

pub fn primary(view: &CatalogView, wanted: &RequestedTable) -> Result<RecordBatch, SqlError> {
    let mut rows = Vec::new();
    for table in view.tables().filter(|table| wanted.matches(view, table)) {
        for key in table.constraints.iter().filter(|constraint| constraint.key().is_some_and(|key| key.is_primary)) {
            rows.extend(key_columns(table, &key.name, &key.columns));
        }
    }
    let columns = names(view, "", &rows).into_iter().chain([key_names("", &rows), numbers(&rows)]);
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

/// The foreign keys from `child` to `parent`. `None` stands for all tables.
pub fn foreign(
    view: &CatalogView,
    parent: Option<RequestedTable>,
    child: Option<RequestedTable>,
) -> Result<RecordBatch, SqlError> {
    let is = |wanted: &Option<RequestedTable>, table: &Table| {
        wanted.as_ref().is_none_or(|wanted| wanted.matches(view, table))
    };
    let mut rows = Vec::new();
    for table in view.tables().filter(|table| is(&child, table)) {
        for (constraint, foreign) in
            table.constraints.iter().filter_map(|constraint| Some((constraint, constraint.foreign()?)))
        {
            let Some(other) = view.table(foreign.table).filter(|other| is(&parent, other)) else { continue };
            let Some(key) = other.constraints.iter().find(|key| key.is_key_of(&foreign.columns)) else { continue };
            let pairs = key_columns(other, &key.name, &foreign.columns).zip(key_columns(
                table,
                &constraint.name,
                &constraint.columns,
            ));
            rows.extend(pairs.map(|(parent, child)| (parent, child, foreign)));
        }
    }
    rows.sort_by_key(|(parent, child, _)| [parent.table, child.table].map(|table| (&table.namespace, &table.name)));
    let (parents, children): (Vec<_>, Vec<_>) = rows.iter().map(|(parent, child, _)| (*parent, *child)).unzip();
    let rules = |name: &str, action: fn(&ForeignKey) -> ReferenceAction| -> ResultColumn {
        let rules = rows.iter().map(|(.., foreign)| rule(action(foreign)) as u8);
        (name.to_owned(), Arc::new(UInt8Array::from_iter_values(rules)), false)
    };
    let columns = names(view, "pk_", &parents).into_iter().chain(names(view, "fk_", &children)).chain([
        numbers(&children),
        key_names("fk_", &children),
        key_names("pk_", &parents),
        rules("update_rule", |key| key.on_update),
        rules("delete_rule", |key| key.on_delete),
    ]);
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

impl RequestedTable {
    fn matches(&self, view: &CatalogView, table: &Table) -> bool {
        let Self(catalog, schema, name) = self;
        catalog.as_ref().is_none_or(|catalog| catalog == database_name(view))
            && schema.as_ref().is_none_or(|schema| *schema == table.namespace)
            && *name == table.name
    }
}

fn key_columns<'a>(table: &'a Table, key: &'a str, columns: &'a [ColumnId]) -> impl Iterator<Item = KeyColumn<'a>> {
    (1..).zip(columns).map(move |(number, column)| KeyColumn { table, column: *column, key, number })
}

fn database_name(view: &CatalogView) -> &str {
    view.database(view.current_database()).map_or("", |database| &database.name)
}

fn names<'a>(view: &'a CatalogView, prefix: &str, rows: &[KeyColumn<'a>]) -> [ResultColumn; 4] {
    let columns = string_column(rows, |row| row.table.schema.column(row.column).map_or("", |column| &column.name));
    [
        (format!("{prefix}catalog_name"), string_column(rows, |_| database_name(view)), true),
        (format!("{prefix}db_schema_name"), string_column(rows, |row| &row.table.namespace), true),
        (format!("{prefix}table_name"), string_column(rows, |row| &row.table.name), false),
        (format!("{prefix}column_name"), columns, false),
    ]
}

fn key_names(prefix: &str, rows: &[KeyColumn]) -> ResultColumn {
    (format!("{prefix}key_name"), string_column(rows, |row| row.key), true)
}

fn numbers(rows: &[KeyColumn]) -> ResultColumn {
    ("key_sequence".to_owned(), Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| row.number))), false)
}

fn string_column<'a>(rows: &[KeyColumn<'a>], text: impl Fn(&KeyColumn<'a>) -> &'a str) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(rows.iter().map(text)))
}

fn rule(action: ReferenceAction) -> UpdateDeleteRules {
    match action {
        ReferenceAction::NoAction => UpdateDeleteRules::NoAction,
        ReferenceAction::Restrict => UpdateDeleteRules::Restrict,
        ReferenceAction::Cascade => UpdateDeleteRules::Cascade,
        ReferenceAction::SetNull => UpdateDeleteRules::SetNull,
        ReferenceAction::SetDefault => UpdateDeleteRules::SetDefault,
    }
}
