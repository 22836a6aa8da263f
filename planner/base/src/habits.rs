//! Hints for the commands that people bring from other databases, and from psql.

const TABLES: &str = "List the tables with SELECT table_schema, table_name FROM information_schema.tables, or with \\dt \
    in psql.";
const COLUMNS: &str = "List the columns with SELECT column_name, data_type FROM information_schema.columns WHERE \
    table_name = '...', or with \\d in psql.";
const DATABASES: &str = "List the databases with SELECT datname FROM pg_database, or with \\l in psql.";
const SCHEMAS: &str = "List the schemas with SELECT nspname FROM pg_namespace, or with \\dn in psql.";
const INDEXES: &str = "List the indexes with SELECT indexdef FROM pg_indexes, or with \\di in psql.";
const ROLES: &str = "List the roles with SELECT rolname FROM pg_roles, or with \\du in psql.";

/// The hint for SHOW with a word that names no setting.
#[must_use]
pub fn instead_of_show(word: &str) -> Option<&'static str> {
    Some(match word.to_ascii_lowercase().as_str() {
        "tables" | "measurements" => TABLES,
        "columns" | "fields" | "field" | "tag" => COLUMNS,
        "databases" => DATABASES,
        "schemas" => SCHEMAS,
        "index" | "indexes" | "keys" => INDEXES,
        "users" | "roles" => ROLES,
        "create" => "Print a definition with pg_dump --schema-only --table, or describe it with \\d in psql.",
        "processlist" | "queries" => "List the running statements with SELECT pid, query FROM pg_stat_activity.",
        "variables" | "settings" => "List the settings with SHOW ALL.",
        "version" => "Ask for the version with SELECT version().",
        _ => return None,
    })
}

/// The hint for a statement that begins with a word of another dialect.
#[must_use]
pub fn instead_of_statement(word: &str) -> Option<&'static str> {
    Some(match word.to_ascii_lowercase().as_str() {
        "describe" | "desc" => COLUMNS,
        "use" => "Connect to the other database, with \\c in psql. To choose a schema, use SET search_path.",
        "replace" | "upsert" => "Use INSERT ... ON CONFLICT ... DO UPDATE.",
        "rename" => "Use ALTER TABLE ... RENAME TO.",
        _ => return None,
    })
}

/// The hint for a command of psql that has reached the server. `word` follows the backslash.
#[must_use]
pub fn instead_of_backslash(word: &str) -> String {
    let query = match word {
        "dt" => TABLES,
        "d" => COLUMNS,
        "l" => DATABASES,
        "dn" => SCHEMAS,
        "di" => INDEXES,
        "du" => ROLES,
        _ => "The server takes SQL.",
    };
    format!("Only psql knows commands with a backslash. {query}")
}
