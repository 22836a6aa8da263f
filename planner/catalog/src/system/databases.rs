//! The catalogs that all databases share: the databases themselves, their comments and their settings.

use std::collections::BTreeMap;

use meridian_proto::collation::Locale;
use meridian_proto::database::Database;
use meridian_proto::role::{ObjectAcl, ObjectClass};
use meridian_proto::{ColumnId, DatabaseId};

use super::values::NamedRow;
use crate::actor::access_items;
use crate::statement_catalog::StatementCatalog;

/// Number of the encoding UTF8, as in `pg_encoding_to_char`.
const UTF8: i32 = 6;
const PG_DATABASE: u32 = 1262;
const DEFAULT_TABLESPACE: u32 = 1663;

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<NamedRow>> {
    let databases = catalog.view.databases();
    let described = |id: DatabaseId| {
        let text = comment(catalog, id.0)?;
        Some(vec![("objoid", id.0.into()), ("classoid", PG_DATABASE.into()), ("description", text.into())])
    };
    Some(match relation {
        "pg_database" => databases.map(|database| database_row(catalog, database)).collect(),
        "pg_shdescription" => databases.filter_map(|database| described(database.id)).collect(),
        "pg_db_role_setting" => setting_rows(catalog),
        _ => return None,
    })
}

pub(super) fn comment(catalog: &StatementCatalog, oid: u32) -> Option<&str> {
    catalog.view.database(DatabaseId(oid))?;
    catalog.comments().get(&(oid, ColumnId(0))).copied()
}

fn database_row(catalog: &StatementCatalog, database: &Database) -> NamedRow {
    let access = catalog.view.access(database.id.0);
    let is_changed = *access != ObjectAcl::of_database(database.id, access.owner);
    let Locale { collate, ctype, icu } = database.locale();
    vec![
        ("oid", database.id.0.into()),
        ("datname", database.name.as_str().into()),
        ("datdba", access.owner.0.into()),
        ("datacl", is_changed.then(|| access_items(&catalog.view, &access, ObjectClass::Database)).into()),
        ("encoding", UTF8.into()),
        ("datlocprovider", if icu.is_some() { "i" } else { "c" }.into()),
        ("datistemplate", database.is_template.into()),
        ("datallowconn", database.allows_connections.into()),
        ("datconnlimit", database.connections_max.map_or(-1, i64::from).into()),
        ("dattablespace", DEFAULT_TABLESPACE.into()),
        ("datcollate", collate.into()),
        ("datctype", ctype.into()),
        ("daticulocale", icu.into()),
    ]
}

/// One row for each pair of a database and a role, where 0 stands for all.
fn setting_rows(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let mut lists = BTreeMap::<(u32, u32), Vec<String>>::new();
    for role in catalog.view.roles() {
        for (name, value) in &role.settings {
            lists.entry((0, role.id.0)).or_default().push(format!("{name}={value}"));
        }
    }
    for database in catalog.view.databases() {
        for setting in &database.settings {
            lists
                .entry((database.id.0, setting.role.0))
                .or_default()
                .push(format!("{}={}", setting.name, setting.value));
        }
    }
    let row = |((database, role), list): ((u32, u32), Vec<String>)| {
        vec![("setdatabase", database.into()), ("setrole", role.into()), ("setconfig", list.into())]
    };
    lists.into_iter().map(row).collect()
}
