//! The columns of the table that a load fills.

use meridian_proto::SqlType;

use super::file::is_instant;
use super::options::LoadOptions;

/// The columns of the table `$1`, for [`TargetColumn::of_catalog`]. A domain stands for its base type, and a
/// summary of the toolkit for `bytea`.
pub const TARGET_COLUMNS: &str = "WITH RECURSIVE
    domains AS (SELECT oid, typbasetype, typtypmod, typnotnull FROM pg_type WHERE typtype = 'd'
        UNION ALL SELECT oid, 'bytea'::regtype::oid, -1, false FROM pg_type
        WHERE typreceive = 'bytearecv'::regproc AND typname <> 'bytea'),
    typed (position, name, type, modifier, not_null, generated, has_default, declared, note) AS (
        SELECT attnum, attname::text, atttypid, atttypmod, attnotnull, attgenerated <> '', atthasdef,
            format_type(atttypid, atttypmod), col_description(attrelid, attnum)
        FROM pg_attribute WHERE attrelid = to_regclass($1::text) AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT position, name, typbasetype, typtypmod, not_null OR typnotnull, generated,
            has_default, declared, note
        FROM typed JOIN domains ON domains.oid = type)
    SELECT name, format_type(type, modifier), format_type(type, NULL), not_null::text, generated::text,
        has_default::text, declared, coalesce(note, '')
    FROM typed WHERE type NOT IN (SELECT oid FROM domains) ORDER BY position";

#[derive(Clone, Debug)]
pub struct TargetColumn {
    pub name: String,
    /// Text for a type that only the server knows.
    pub sql_type: SqlType,
    /// The type as SQL spells it, with its domain and its modifier.
    pub declared: String,
    pub is_not_null: bool,
    pub(super) has_default: bool,
    pub(super) is_generated: bool,
    /// Whether the type has a length, a scale or digits of the second.
    pub(super) has_modifier: bool,
    /// The last number of the modifier.
    pub(super) last_modifier: Option<i32>,
    pub(super) comment: String,
}

impl TargetColumn {
    pub(super) fn new(name: &str, sql_type: SqlType) -> Self {
        Self {
            name: name.to_owned(),
            declared: sql_type.to_string(),
            sql_type,
            is_not_null: false,
            has_default: false,
            is_generated: false,
            has_modifier: false,
            last_modifier: None,
            comment: String::new(),
        }
    }

    /// Whether its values are dates or timestamps.
    #[must_use]
    pub fn is_instant(&self) -> bool {
        is_instant(&self.sql_type)
    }

    /// Reads a row of [`TARGET_COLUMNS`].
    #[must_use]
    pub fn of_catalog([name, base, plain, not_null, generated, has_default, declared, comment]: [&str; 8]) -> Self {
        Self {
            name: name.to_owned(),
            sql_type: SqlType::parse(base).or_else(|| SqlType::parse(plain)).unwrap_or(SqlType::Text),
            declared: declared.to_owned(),
            is_not_null: not_null == "true",
            has_default: has_default == "true",
            is_generated: generated == "true",
            has_modifier: base != plain,
            last_modifier: base.split_once(')').and_then(|(start, _)| start.rsplit(['(', ',']).next()?.parse().ok()),
            comment: comment.to_owned(),
        }
    }

    /// The scale of a numeric, or the decimals of a time's seconds, if the type limits them.
    #[must_use]
    pub fn decimals(&self) -> Option<i32> {
        match self.sql_type.innermost() {
            SqlType::Numeric(Some((_, scale))) => Some(i32::from(*scale)),
            _ => self.last_modifier,
        }
    }
}

impl LoadOptions {
    /// The options for a table with these columns, if it exists.
    #[must_use]
    pub fn for_table(&self, existing: Option<&[TargetColumn]>) -> Self {
        let columns = existing.unwrap_or_default().iter().map(|column| (column.name.clone(), column.sql_type.clone()));
        Self { table_columns: columns.collect(), ..self.clone() }
    }
}
