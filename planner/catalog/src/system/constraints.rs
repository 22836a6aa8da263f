//! Keys, checks, foreign keys and indexes, as `pg_constraint`, `pg_index`, `pg_indexes` and `information_schema` show
//! them, and as SQL that recreates them.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, ConstraintTiming, ForeignKey, ReferenceAction};
use meridian_proto::{ColumnId, TableId};

use super::expressions::ExpressionDeparser;
use super::indexes::IndexDescription;
use super::relations::{is_index, schemas};
use super::roles::{is_owner, may_change};
use super::values::{CatalogValue, NamedRow, yes_or_no};
use crate::statement_catalog::StatementCatalog;

/// A constraint with its table and catalog.
struct ConstraintInTable<'a> {
    catalog: &'a StatementCatalog,
    tables: &'a [Arc<Table>],
    table: &'a Table,
    constraint: &'a Constraint,
}

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<NamedRow>> {
    let make: fn(&ConstraintInTable, u32) -> Option<NamedRow> = match relation {
        "pg_constraint" => constraint_row,
        "pg_index" => |held, _| Some(held.index(false)?.row()),
        "pg_indexes" => indexes_row,
        "pg_stat_all_indexes" | "pg_stat_user_indexes" | "pg_statio_all_indexes" | "pg_statio_user_indexes" => {
            counted_index
        }
        _ => return None,
    };
    let schemas = schemas(catalog);
    Some(each(catalog, |held| {
        let schema = schemas.iter().find(|(_, name)| *name == held.table.namespace);
        make(held, schema.map_or(0, |(oid, _)| *oid)).into_iter().collect()
    }))
}

/// Rows of the views in `information_schema`.
pub(super) fn information(catalog: &StatementCatalog, view: &str) -> Option<Vec<NamedRow>> {
    let database = catalog.database.as_str();
    Some(match view {
        "table_constraints" => {
            let not_null = |(table, name): (&Table, String)| {
                constraint_of_table(database, table, &name, "CHECK", ConstraintTiming::default())
            };
            let mut rows = each(catalog, |held| table_constraint(database, held).into_iter().collect());
            rows.extend(not_nulls(catalog, |table, name, _| Some(not_null((table, name)))));
            rows
        }
        "check_constraints" => {
            let clause = |table: &Table, name: &str, text: String| {
                let mut row = named(database, table, name);
                row.push(("check_clause", text.into()));
                row
            };
            let mut rows = each(catalog, |held| match &held.constraint.kind {
                ConstraintKind::Check(text) if is_owner(catalog, held.table.id.0) => {
                    vec![clause(held.table, &held.constraint.name, format!("({})", held.condition(text, false)))]
                }
                _ => Vec::new(),
            });
            rows.extend(not_nulls(catalog, |table, name, column| {
                is_owner(catalog, table.id.0).then(|| clause(table, &name, format!("{column} IS NOT NULL")))
            }));
            rows
        }
        "key_column_usage" => each(catalog, |held| key_columns(database, held)),
        "constraint_column_usage" => each(catalog, |held| used_columns(database, held)),
        "constraint_table_usage" => each(catalog, |held| {
            let is_check = matches!(held.constraint.kind, ConstraintKind::Check(_));
            let first = used_columns(database, held).into_iter().take(usize::from(!is_check));
            first.map(|row| row.into_iter().filter(|(name, _)| *name != "column_name").collect()).collect()
        }),
        "referential_constraints" => each(catalog, |held| {
            if may_change(catalog, held.table.id.0) {
                reference(database, held).into_iter().collect()
            } else {
                Vec::new()
            }
        }),
        _ => return None,
    })
}

/// `pg_get_constraintdef`
pub(super) fn definition(catalog: &StatementCatalog, oid: u32, is_pretty: bool) -> Option<String> {
    found(catalog, oid, |held| held.definition(is_pretty))
}

/// `pg_get_indexdef`; `column`: that one alone, counted from 1.
pub(super) fn index_definition(catalog: &StatementCatalog, oid: u32, column: usize, is_pretty: bool) -> Option<String> {
    found(catalog, oid, |held| match column {
        0 => held.index_definition(is_pretty),
        number => Some(held.index(is_pretty)?.part(number - 1).unwrap_or_default()),
    })
}

fn found(catalog: &StatementCatalog, oid: u32, tell: impl Fn(&ConstraintInTable) -> Option<String>) -> Option<String> {
    let tables = catalog.tables();
    let all = tables.iter().flat_map(|table| table.constraints.iter().map(move |constraint| (table, constraint)));
    let (table, constraint) = all.into_iter().find(|(_, constraint)| constraint.oid == oid)?;
    tell(&ConstraintInTable { catalog, tables: &tables, table, constraint })
}

fn each(catalog: &StatementCatalog, rows: impl Fn(&ConstraintInTable) -> Vec<NamedRow>) -> Vec<NamedRow> {
    let tables = catalog.tables();
    let of_table = |table: &Arc<Table>| -> Vec<NamedRow> {
        let held = table.constraints.iter().map(|constraint| ConstraintInTable {
            catalog,
            tables: &tables,
            table,
            constraint,
        });
        held.flat_map(|held| rows(&held)).collect()
    };
    tables.iter().flat_map(of_table).collect()
}

/// NOT NULL is a condition with a name of its own to the SQL standard.
fn not_nulls(catalog: &StatementCatalog, row: impl Fn(&Table, String, &str) -> Option<NamedRow>) -> Vec<NamedRow> {
    let schemas = schemas(catalog);
    let mut rows = Vec::new();
    for table in catalog.tables() {
        let schema = schemas.iter().find(|(_, name)| *name == table.namespace).map_or(0, |(oid, _)| *oid);
        for (number, column) in (1..).zip(&table.schema.columns).filter(|(_, column)| column.not_null) {
            rows.extend(row(&table, format!("{schema}_{}_{number}_not_null", table.id), &column.name));
        }
    }
    rows
}

impl ConstraintInTable<'_> {
    fn other(&self, id: TableId) -> Option<&Table> {
        if id == self.table.id {
            return Some(self.table);
        }
        self.tables.iter().find(|table| table.id == id).map(AsRef::as_ref)
    }

    fn column_names(&self, columns: &[ColumnId]) -> Vec<String> {
        names(self.table, columns).iter().map(|name| quote_identifier(name)).collect()
    }

    fn index(&self, is_pretty: bool) -> Option<IndexDescription<'_>> {
        IndexDescription::new(self.catalog, self.table, self.constraint, is_pretty)
    }

    fn condition(&self, text: &str, is_pretty: bool) -> String {
        ExpressionDeparser::of_table(self.catalog, self.table, is_pretty).value(text)
    }

    /// The key that a reference points to.
    fn referred_key(&self, foreign: &ForeignKey) -> Option<(&Table, &Constraint)> {
        let other = self.other(foreign.table)?;
        Some((other, other.constraints.iter().find(|key| key.is_key_of(&foreign.columns))?))
    }

    /// `None` for an index that is no constraint.
    fn definition(&self, is_pretty: bool) -> Option<String> {
        let columns = self.column_names(&self.constraint.columns).join(", ");
        Some(match &self.constraint.kind {
            ConstraintKind::Key(key) if key.is_index => return None,
            ConstraintKind::Key(key) => {
                let kind = match (key.is_primary, key.nulls_equal) {
                    (true, _) => "PRIMARY KEY",
                    (false, true) => "UNIQUE NULLS NOT DISTINCT",
                    (false, false) => "UNIQUE",
                };
                let included: Vec<String> = key.included.iter().map(|name| quote_identifier(name)).collect();
                if included.is_empty() {
                    format!("{kind} ({columns})")
                } else {
                    format!("{kind} ({columns}) INCLUDE ({})", included.join(", "))
                }
            }
            ConstraintKind::Check(text) => format!("CHECK ({})", self.condition(text, is_pretty)),
            ConstraintKind::Foreign(foreign) => {
                let other = self.other(foreign.table)?;
                let referred: Vec<_> =
                    names(other, &foreign.columns).iter().map(|name| quote_identifier(name)).collect();
                let name = if self.catalog.searches(&other.namespace) {
                    quote_identifier(&other.name)
                } else {
                    format!("{}.{}", quote_identifier(&other.namespace), quote_identifier(&other.name))
                };
                let mut text = format!("FOREIGN KEY ({columns}) REFERENCES {name}({})", referred.join(", "));
                text.extend(foreign.is_full.then_some(" MATCH FULL"));
                for (event, action) in [("UPDATE", foreign.on_update), ("DELETE", foreign.on_delete)] {
                    if action != ReferenceAction::NoAction {
                        text.push_str(&format!(" ON {event} {}", action_words(action)));
                    }
                }
                let set = names(self.table, &set_on_delete(self.constraint, foreign));
                let set: Vec<String> = set.iter().map(|name| quote_identifier(name)).collect();
                text.extend((!set.is_empty()).then(|| format!(" ({})", set.join(", "))));
                text.extend(foreign.timing.is_deferrable.then_some(" DEFERRABLE"));
                text.extend(foreign.timing.is_deferred.then_some(" INITIALLY DEFERRED"));
                text
            }
            ConstraintKind::Index(_) => return None,
        })
    }

    fn index_definition(&self, is_pretty: bool) -> Option<String> {
        let Table { namespace, name, .. } = self.table;
        let schema = Some(namespace).filter(|schema| !is_pretty || !self.catalog.searches(schema));
        let path: Vec<_> = schema.into_iter().chain([name]).map(|name| quote_identifier(name)).collect();
        Some(self.index(is_pretty)?.definition(&path.join(".")))
    }
}

fn names(table: &Table, columns: &[ColumnId]) -> Vec<String> {
    columns.iter().filter_map(|id| table.schema.column(*id)).map(|column| column.name.clone()).collect()
}

/// Places of columns, counted from 1, as `pg_attribute` has them.
fn places(table: &Table, columns: &[ColumnId]) -> CatalogValue {
    let place = |id: &ColumnId| table.schema.columns.iter().position(|column| column.id == *id);
    CatalogValue::Numbers(columns.iter().filter_map(place).map(|place| place as i64 + 1).collect())
}

fn set_on_delete(constraint: &Constraint, foreign: &ForeignKey) -> Vec<ColumnId> {
    foreign.set_on_delete.iter().filter_map(|place| constraint.columns.get(*place as usize)).copied().collect()
}

fn action_words(action: ReferenceAction) -> &'static str {
    match action {
        ReferenceAction::NoAction => "NO ACTION",
        ReferenceAction::Restrict => "RESTRICT",
        ReferenceAction::Cascade => "CASCADE",
        ReferenceAction::SetNull => "SET NULL",
        ReferenceAction::SetDefault => "SET DEFAULT",
    }
}

fn action_letter(action: ReferenceAction) -> &'static str {
    match action {
        ReferenceAction::NoAction => "a",
        ReferenceAction::Restrict => "r",
        ReferenceAction::Cascade => "c",
        ReferenceAction::SetNull => "n",
        ReferenceAction::SetDefault => "d",
    }
}

fn constraint_row(held: &ConstraintInTable, schema: u32) -> Option<NamedRow> {
    let ConstraintInTable { table, constraint, .. } = held;
    let kind = match &constraint.kind {
        ConstraintKind::Key(key) if key.is_index => return None,
        ConstraintKind::Key(key) if key.is_primary => "p",
        ConstraintKind::Key(_) => "u",
        ConstraintKind::Check(_) => "c",
        ConstraintKind::Foreign(_) => "f",
        ConstraintKind::Index(_) => return None,
    };
    let mut row = vec![
        ("oid", constraint.oid.into()),
        ("conname", constraint.name.as_str().into()),
        ("connamespace", schema.into()),
        ("contype", kind.into()),
        ("convalidated", true.into()),
        ("conrelid", table.id.0.into()),
        ("conislocal", true.into()),
        ("connoinherit", (kind != "c").into()),
        ("conkey", places(table, &constraint.columns)),
    ];
    match &constraint.kind {
        ConstraintKind::Foreign(foreign) => {
            let (key, set) = (held.referred_key(foreign), set_on_delete(held.constraint, foreign));
            row.extend([
                ("conindid", key.map_or(0, |(_, key)| key.oid).into()),
                ("confrelid", foreign.table.0.into()),
                ("confupdtype", action_letter(foreign.on_update).into()),
                ("confdeltype", action_letter(foreign.on_delete).into()),
                ("condeferrable", foreign.timing.is_deferrable.into()),
                ("condeferred", foreign.timing.is_deferred.into()),
                ("confmatchtype", if foreign.is_full { "f" } else { "s" }.into()),
                ("confdelsetcols", if set.is_empty() { CatalogValue::Null } else { places(held.table, &set) }),
                ("confkey", key.map_or(CatalogValue::Null, |(other, _)| places(other, &foreign.columns))),
            ]);
        }
        kind => {
            row.extend([("confupdtype", " ".into()), ("confdeltype", " ".into()), ("confmatchtype", " ".into())]);
            match kind {
                ConstraintKind::Check(text) => row.push(("conbin", held.condition(text, false).into())),
                _ => row.push(("conindid", constraint.oid.into())),
            }
        }
    }
    Some(row)
}

/// A row of a statistics view, which has no figures.
fn counted_index(ConstraintInTable { table, constraint, .. }: &ConstraintInTable, _schema: u32) -> Option<NamedRow> {
    is_index(constraint).then(|| {
        vec![
            ("relid", table.id.0.into()),
            ("indexrelid", constraint.oid.into()),
            ("schemaname", table.namespace.as_str().into()),
            ("relname", table.name.as_str().into()),
            ("indexrelname", constraint.name.as_str().into()),
        ]
    })
}

fn indexes_row(held: &ConstraintInTable, _schema: u32) -> Option<NamedRow> {
    Some(vec![
        ("schemaname", held.table.namespace.as_str().into()),
        ("tablename", held.table.name.as_str().into()),
        ("indexname", held.constraint.name.as_str().into()),
        ("indexdef", held.index_definition(false)?.into()),
    ])
}

/// The first three columns of every view about constraints.
fn named(database: &str, table: &Table, name: &str) -> NamedRow {
    vec![
        ("constraint_catalog", database.into()),
        ("constraint_schema", table.namespace.as_str().into()),
        ("constraint_name", name.into()),
    ]
}

fn of_table(database: &str, table: &Table) -> NamedRow {
    vec![
        ("table_catalog", database.into()),
        ("table_schema", table.namespace.as_str().into()),
        ("table_name", table.name.as_str().into()),
    ]
}

fn constraint_of_table(database: &str, table: &Table, name: &str, kind: &str, timing: ConstraintTiming) -> NamedRow {
    let mut row = named(database, table, name);
    row.extend(of_table(database, table));
    row.extend([
        ("constraint_type", kind.into()),
        ("is_deferrable", yes_or_no(timing.is_deferrable).into()),
        ("initially_deferred", yes_or_no(timing.is_deferred).into()),
        ("enforced", "YES".into()),
    ]);
    row
}

fn table_constraint(database: &str, held: &ConstraintInTable) -> Option<NamedRow> {
    let kind = match &held.constraint.kind {
        ConstraintKind::Key(key) if key.is_index => return None,
        ConstraintKind::Key(key) if key.is_primary => "PRIMARY KEY",
        ConstraintKind::Key(_) => "UNIQUE",
        ConstraintKind::Check(_) => "CHECK",
        ConstraintKind::Foreign(_) => "FOREIGN KEY",
        ConstraintKind::Index(_) => return None,
    };
    let timing = held.constraint.foreign().map_or_default(|foreign| foreign.timing);
    let mut row = constraint_of_table(database, held.table, &held.constraint.name, kind, timing);
    if let Some(key) = held.constraint.key().filter(|key| !key.is_primary) {
        row.push(("nulls_distinct", yes_or_no(!key.nulls_equal).into()));
    }
    Some(row)
}

fn key_columns(database: &str, held: &ConstraintInTable) -> Vec<NamedRow> {
    let foreign = held.constraint.foreign();
    if foreign.is_none() && held.constraint.key().is_none_or(|key| key.is_index) {
        return Vec::new();
    }
    let key = foreign.and_then(|foreign| Some((foreign, held.referred_key(foreign)?.1)));
    let row = |(index, name): (usize, String)| {
        let mut row = named(database, held.table, &held.constraint.name);
        row.extend(of_table(database, held.table));
        row.extend([("column_name", name.into()), ("ordinal_position", (index as i64 + 1).into())]);
        let place = key.and_then(|(foreign, key)| key.columns.iter().position(|id| *id == foreign.columns[index]));
        row.push(("position_in_unique_constraint", place.map(|place| place as i64 + 1).into()));
        row
    };

    let access = held.catalog.view.access(held.table.id.0);
    let is_shown = |(index, _): &(usize, String)| {
        let (privileges, _) = held.catalog.actor.column_privileges(&access, held.constraint.columns[*index]);
        !privileges.is_empty()
    };
    names(held.table, &held.constraint.columns).into_iter().enumerate().filter(is_shown).map(row).collect()
}

/// A reference uses the columns that it points to.
fn used_columns(database: &str, held: &ConstraintInTable) -> Vec<NamedRow> {
    if matches!(held.constraint.kind, ConstraintKind::Index(_)) || held.constraint.key().is_some_and(|key| key.is_index)
    {
        return Vec::new();
    }
    let (table, columns) = match held.constraint.foreign() {
        Some(foreign) => (held.other(foreign.table), &foreign.columns),
        None => (Some(held.table), &held.constraint.columns),
    };
    let Some(table) = table else { return Vec::new() };
    let row = |name: String| {
        let mut row = of_table(database, table);
        row.push(("column_name", name.into()));
        row.extend(named(database, held.table, &held.constraint.name));
        row
    };
    names(table, columns).into_iter().map(row).collect()
}

fn reference(database: &str, held: &ConstraintInTable) -> Option<NamedRow> {
    let foreign = held.constraint.foreign()?;
    let (other, key) = held.referred_key(foreign)?;
    let mut row = named(database, held.table, &held.constraint.name);
    row.extend([
        ("unique_constraint_catalog", database.into()),
        ("unique_constraint_schema", other.namespace.as_str().into()),
        ("unique_constraint_name", key.name.as_str().into()),
        ("match_option", if foreign.is_full { "FULL" } else { "NONE" }.into()),
        ("update_rule", action_words(foreign.on_update).into()),
        ("delete_rule", action_words(foreign.on_delete).into()),
    ]);
    Some(row)
}
