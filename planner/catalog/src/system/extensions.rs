//! Extensions. All their functions are built in, so CREATE EXTENSION only lists one for programs that look for it.

use meridian_proto::packed::citext;
use meridian_proto::role::{BOOTSTRAP, PUBLIC_SCHEMA_OID};

use super::constants::{EXTENSION, EXTENSION_ABOUT, EXTENSION_OID, EXTENSION_VERSION, PG_CATALOG_OID, PG_EXTENSION};
use super::enums::PG_TYPE;
use super::values::NamedRow;
use crate::statement_catalog::StatementCatalog;

struct Extension {
    oid: u32,
    name: &'static str,
    version: &'static str,
    about: &'static str,
}

/// pg_dump takes an extension below the first OID of users for a part of PostgreSQL, and leaves it out. The catalog's
/// own OIDs stay below this one.
const UNUSED_OID: u32 = u32::MAX / 2;

/// Every database has the first one.
const EXTENSIONS: [Extension; 9] = [
    Extension { oid: EXTENSION_OID, name: EXTENSION, version: EXTENSION_VERSION, about: EXTENSION_ABOUT },
    Extension { oid: UNUSED_OID, name: "pgcrypto", version: "1.3", about: "Hashes and random bytes" },
    Extension { oid: UNUSED_OID + 1, name: "uuid-ossp", version: "1.1", about: "UUIDs of versions 1, 3, 4 and 5" },
    Extension { oid: UNUSED_OID + 2, name: "pg_stat_statements", version: "1.10", about: "Statistics of statements" },
    Extension { oid: UNUSED_OID + 3, name: "btree_gin", version: "1.3", about: "GIN indexes on scalar columns" },
    Extension { oid: UNUSED_OID + 4, name: "btree_gist", version: "1.7", about: "GiST indexes on scalar columns" },
    Extension { oid: UNUSED_OID + 5, name: "pg_trgm", version: "1.6", about: "Operator classes for text indexes" },
    Extension { oid: UNUSED_OID + 6, name: "tablefunc", version: "1.0", about: "Pivot tables by crosstab" },
    CITEXT,
];

const CITEXT: Extension =
    Extension { oid: UNUSED_OID + 7, name: citext::NAME, version: "1.6", about: "Texts that compare in any case" };

/// The language of routines, which PostgreSQL lists as an extension in `pg_catalog`.
const PLPGSQL: Extension =
    Extension { oid: 13_561, name: "plpgsql", version: "1.0", about: "PL/pgSQL procedural language" };
/// Its OID keeps it out of dumps, which plain PostgreSQL could then not restore.
const TOOLKIT: Extension =
    Extension { oid: 15_804, name: "timescaledb_toolkit", version: "1.25.0", about: "Summaries of time series" };

/// Whether a database has the extension only after CREATE EXTENSION.
#[must_use]
pub fn is_optional_extension(name: &str) -> bool {
    EXTENSIONS[1..].iter().any(|extension| extension.name == name)
}

pub(super) fn installed(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let row = |extension: &Extension| {
        vec![
            ("oid", extension.oid.into()),
            ("extname", extension.name.into()),
            ("extowner", BOOTSTRAP.0.into()),
            ("extnamespace", if extension.oid == PLPGSQL.oid { PG_CATALOG_OID } else { PUBLIC_SCHEMA_OID }.into()),
            ("extversion", extension.version.into()),
        ]
    };
    all().filter(|extension| is_installed(catalog, extension)).map(row).collect()
}

pub(super) fn available(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let row = |extension: &Extension| {
        vec![
            ("name", extension.name.into()),
            ("default_version", extension.version.into()),
            ("installed_version", is_installed(catalog, extension).then_some(extension.version).into()),
            ("comment", extension.about.into()),
        ]
    };
    all().map(row).collect()
}

/// The name of an installed extension.
pub(super) fn name_of(catalog: &StatementCatalog, oid: u32) -> Option<&'static str> {
    all().find(|extension| extension.oid == oid && is_installed(catalog, extension)).map(|extension| extension.name)
}

pub(super) fn oid_of(catalog: &StatementCatalog, name: &str) -> Option<u32> {
    all().find(|extension| extension.name == name && is_installed(catalog, extension)).map(|extension| extension.oid)
}

/// The OID and the comment of each installed extension.
pub(super) fn comments(catalog: &StatementCatalog) -> impl Iterator<Item = (u32, &'static str)> {
    all().filter(|extension| is_installed(catalog, extension)).map(|extension| (extension.oid, extension.about))
}

/// The rows of `pg_depend` that make types the members of their extension. pg_dump would otherwise define them.
pub(super) fn member_types(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let member = |oid: u32| -> NamedRow {
        vec![
            ("classid", PG_TYPE.into()),
            ("objid", oid.into()),
            ("refclassid", PG_EXTENSION.into()),
            ("refobjid", CITEXT.oid.into()),
            ("deptype", "e".into()),
        ]
    };
    if is_installed(catalog, &CITEXT) { vec![member(citext::OID), member(citext::ARRAY_OID)] } else { Vec::new() }
}

fn all<'a>() -> impl Iterator<Item = &'a Extension> {
    EXTENSIONS.iter().chain([&PLPGSQL, &TOOLKIT])
}

fn is_installed(catalog: &StatementCatalog, extension: &Extension) -> bool {
    !is_optional_extension(extension.name)
        || catalog.database_now().extensions.iter().any(|name| name == extension.name)
}
