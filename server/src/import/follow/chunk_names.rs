//! Reads the present names of the source's chunks, with a proof of every renaming.
//!
//! The stream names a change by its relation, and from TimescaleDB 2.29 on it shows no renaming. A chunk may also have
//! got its name back. But a renaming rewrites the row of the table's type or schema, which compression does not.

use tokio_postgres::{Client, Error};

use super::decoding::RelationName;
use crate::import::connection::first_row;

const CATALOG_FORM: &str = "
    SELECT chunks IS NOT NULL, (SELECT count(*) FROM pg_attribute WHERE attrelid = chunks AND attname = 'relid'),
           (SELECT count(*) FROM pg_attribute WHERE attrelid = settings AND attname = 'compress_relid')
    FROM to_regclass('_timescaledb_catalog.chunk') chunks,
         to_regclass('_timescaledb_catalog.compression_settings') settings";
/// Each of these gives a chunk's id, a relation with its rows, and whether that is the chunk itself.
const BY_NAME: &str = "
    SELECT id, c.oid, true FROM _timescaledb_catalog.chunk
    JOIN pg_namespace n ON nspname = schema_name
    JOIN pg_class c ON relnamespace = n.oid AND relname = table_name";
const BY_OID: &str = "SELECT id, relid::oid, true FROM _timescaledb_catalog.chunk";
const COMPRESSED: &str = "
    UNION ALL SELECT id, compress_relid::oid, false
    FROM _timescaledb_catalog.chunk JOIN _timescaledb_catalog.compression_settings USING (relid)";
/// The command that creates a table also writes its type and that type's dependency, which never changes.
/// TimescaleDB lets nobody rename its own schemas.
const NAMES: &str = "
    SELECT id::bigint, is_chunk, nspname::text, relname::text, array_remove(ARRAY[
        CASE WHEN NOT (t.xmin = d.xmin AND t.cmin = d.cmin) THEN format('type %s %s', t.oid, t.xmin) END,
        CASE WHEN nspname !~ '^_timescaledb' THEN format('schema %s %s', n.oid, n.xmin) END], NULL)
    FROM relations JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_type t ON t.oid = reltype
    JOIN pg_depend d ON (classid, objid, deptype) = ('pg_type'::regclass, t.oid, 'i')";

/// A chunk, or the relation with its compressed rows.
pub struct NamedRelation {
    pub chunk: i64,
    pub is_chunk: bool,
    pub name: RelationName,
    /// The versions of the catalog's rows with its name. Each renaming brings a new one.
    pub versions: Vec<String>,
}

pub async fn read_names(source: &Client) -> Result<Vec<NamedRelation>, Error> {
    let form = first_row(source, CATALOG_FORM).await?;
    let relations = match form.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["f", ..] => return Ok(Vec::new()),
        [_, "0", _] => BY_NAME.to_owned(),
        [_, _, "0"] => BY_OID.to_owned(),
        _ => format!("{BY_OID}{COMPRESSED}"),
    };

    let query = format!("WITH relations (id, relation, is_chunk) AS ({relations}) {NAMES}");
    let mut named = Vec::new();
    for row in source.query(&query, &[]).await? {
        let name = (row.get(2), row.get(3));
        named.push(NamedRelation { chunk: row.get(0), is_chunk: row.get(1), name, versions: row.get(4) });
    }
    Ok(named)
}
