//! The columns of the table that a load fills.

use meridian_proto::SqlType;

/// The columns of the table `$1`, for [`TargetColumn::of_catalog`]. A domain stands for its base type.
pub const TARGET_COLUMNS: &str = "WITH RECURSIVE
    domains AS (SELECT oid, typbasetype, typtypmod, typnotnull FROM pg_type WHERE typtype = 'd'),
    typed (position, name, type, modifier, not_null, generated) AS (
        SELECT attnum, attname::text, atttypid, atttypmod, attnotnull, attgenerated <> ''
        FROM pg_attribute WHERE attrelid = to_regclass($1::text) AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT position, name, typbasetype, typtypmod, not_null OR typnotnull, generated
        FROM typed JOIN domains ON domains.oid = type)
    SELECT name, format_type(type, modifier), format_type(type, NULL), not_null::text, generated::text
    FROM typed WHERE type NOT IN (SELECT oid FROM domains) ORDER BY position";

#[derive(Clone, Debug)]
pub struct TargetColumn {
    pub name: String,
    /// Text for a type that only the server knows.
    pub sql_type: SqlType,
    pub is_not_null: bool,
    pub(super) is_generated: bool,
    /// Whether the type has a length, a scale or digits of the second.
    pub(super) has_modifier: bool,
}

impl TargetColumn {
    pub(super) fn new(name: &str, sql_type: SqlType) -> Self {
        Self { name: name.to_owned(), sql_type, is_not_null: false, is_generated: false, has_modifier: false }
    }

    /// Reads a row of [`TARGET_COLUMNS`].
    #[must_use]
    pub fn of_catalog([name, declared, plain, not_null, generated]: [&str; 5]) -> Self {
        let sql_type = SqlType::parse(declared).or_else(|| SqlType::parse(plain)).unwrap_or(SqlType::Text);
        let (is_not_null, is_generated) = (not_null == "true", generated == "true");
        Self { is_not_null, is_generated, has_modifier: declared != plain, ..Self::new(name, sql_type) }
    }
}
