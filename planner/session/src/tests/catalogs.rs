//! Tests the system catalogs with queries that clients send.

use super::QueryHarness;

fn rows(sql: &str) -> Vec<String> {
    QueryHarness::new().strings(sql)
}

/// Checks a query that returns one row with these columns.
fn check(columns: &str, expected: &str) {
    assert_eq!(rows(&format!("SELECT {columns}")), [expected], "{columns}");
}

fn fails(columns: &str, sqlstate: &str, message: &str) {
    let error = QueryHarness::new().error(&format!("SELECT {columns}"));
    assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (sqlstate, message), "{columns}");
}

#[test]
fn tables_and_their_columns_are_rows() {
    let tables = "SELECT c.relname, c.relkind, n.nspname FROM pg_catalog.pg_class c \
                  JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname !~ '^pg_' \
                  AND n.nspname !~ 'information|timescaledb' ORDER BY 1";
    assert_eq!(rows(tables), ["hosts|r|public", "metrics|r|public"]);
    let columns = "SELECT attnum, attname, format_type(atttypid, atttypmod), attnotnull FROM pg_attribute \
                   WHERE attrelid = 'metrics'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum";
    assert_eq!(rows(columns), ["1|time|timestamp with time zone|t", "2|host|text|f", "3|v|double precision|f"]);
    check(
        "count(*) FROM pg_class c WHERE relkind IN ('r', 'v', '') AND pg_table_is_visible(c.oid) AND relname = 'pg_class'",
        "1",
    );
    check("relnatts FROM pg_class WHERE oid = 1259", "33");
}

#[test]
fn objects_are_read_and_written_by_their_names() {
    check("'hosts'::regclass, 'public.hosts'::regclass::text, 'pg_class'::regclass::oid", "hosts|hosts|1259");
    check("'information_schema.tables'::regclass, 0::regclass, 7::regclass", "information_schema.tables|-|7");
    check("'int4'::regtype, 23::regtype::text, 'timestamptz'::regtype::oid", "integer|integer|1184");
    check(
        "'array_in'::regproc, 'array_in'::regproc::oid, 'public'::regnamespace, 10::regrole",
        "array_in|750|public|meridian",
    );
    check("to_regclass('nothing') IS NULL, to_regtype('text'), to_regtype('no such') IS NULL", "t|text|t");
    check("relname FROM pg_class WHERE oid = 'metrics'::regclass", "metrics");
    check("typname FROM pg_type WHERE typinput = 'boolin'", "bool");
    check("pg_typeof(attrelid), pg_typeof(attname) FROM pg_attribute LIMIT 1", "oid|name");
    fails("'nothing'::regclass", "42P01", "relation \"nothing\" does not exist");
    fails("'nothing'::regtype", "42704", "type \"nothing\" does not exist");
    fails("'nothing'::regproc", "42883", "function \"nothing\" does not exist");
    fails("'nothing'::regnamespace", "3F000", "schema \"nothing\" does not exist");
}

#[test]
fn catalog_types_are_reported_to_clients() {
    let (columns, _) = QueryHarness::new()
        .rows("SELECT oid, relname, relkind, relowner::regrole, relacl, 1 FROM pg_class LIMIT 1")
        .unwrap();
    let types: Vec<_> = columns.iter().map(|column| column.type_oid()).collect();
    assert_eq!(types, [26, 19, 18, 4096, 1009, 23]);
}

#[test]
fn clients_forms_of_operators_and_arrays_are_understood() {
    check("relname FROM pg_class WHERE relname OPERATOR(pg_catalog.~) '^(hosts)$' COLLATE pg_catalog.default", "hosts");
    check(
        "ARRAY(SELECT relname::text FROM pg_class WHERE relnamespace = 2200 ORDER BY relname DESC)",
        "{metrics,hosts}",
    );
    check("ARRAY(SELECT 1 WHERE false), array_to_string(ARRAY(SELECT 'a'), ',')", "{}|a");
    check("count(*) FROM pg_namespace WHERE nspname = ANY (current_schemas(true))", "2");
    check("(current_schemas(true))[1], current_schema()", "pg_catalog|public");
    check("count(*) FROM pg_class WHERE relkind = ANY (ARRAY['r', 'p']) AND relnamespace = 2200", "2");
    check("proargtypes, proargtypes[0] FROM pg_proc WHERE proname = 'array_in'", "2275 26 23|2275");
    check("x FROM pg_catalog.unnest('{7}'::int[]) x", "7");
    check("c.proargtypes[1] FROM pg_proc c WHERE c.proname = 'array_in'", "26");
    check("typname[0], tableoid::regclass FROM pg_type WHERE oid = 1007", "_|pg_type");
}

#[test]
fn functions_describe_objects() {
    check(
        "format_type(1700, 655366), format_type(1043, NULL), format_type(99999, -1)",
        "numeric(10,2)|character varying|???",
    );
    check("pg_get_userbyid(10), pg_get_userbyid(11), pg_encoding_to_char(6)", "meridian|unknown (OID=11)|UTF8");
    check("has_table_privilege('hosts', 'SELECT, INSERT'), has_schema_privilege('meridian', 'public', 'usage')", "t|t");
    check("has_any_column_privilege(1259, 'select'), has_column_privilege('hosts', 'rack', 'update')", "t|t");
    check("obj_description('hosts'::regclass, 'pg_class') IS NULL", "t");
    check("* FROM current_schema()", "public");
    check("current_schema FROM current_schema()", "public");
    check("count(*) > 400, min(word) FROM pg_get_keywords()", "t|abort");
    check("pg_table_size('hosts') > 0, pg_relation_size('pg_class'), pg_total_relation_size(7)", "t|0|NULL");
    fails("has_table_privilege('hosts', 'fly')", "22023", "unrecognized privilege type: \"fly\"");
    fails("has_table_privilege('nothing', 'select')", "42P01", "relation \"nothing\" does not exist");
}

#[test]
fn information_schema_agrees_with_pg_catalog() {
    let tables = "SELECT table_name, table_type, is_insertable_into FROM information_schema.tables \
                  WHERE table_schema = 'public' ORDER BY 1";
    assert_eq!(rows(tables), ["hosts|BASE TABLE|YES", "metrics|BASE TABLE|YES"]);
    let columns = "SELECT column_name, data_type, udt_name, is_nullable, numeric_precision FROM information_schema.columns \
                   WHERE table_name = 'metrics' ORDER BY ordinal_position";
    assert_eq!(
        rows(columns),
        [
            "time|timestamp with time zone|timestamptz|NO|NULL",
            "host|text|text|YES|NULL",
            "v|double precision|float8|YES|53"
        ]
    );
    check(
        "schema_name FROM information_schema.schemata WHERE schema_owner = 'meridian' AND schema_name LIKE 'pub%'",
        "public",
    );
    check("extname, extversion FROM pg_extension WHERE extname = 'timescaledb'", "timescaledb|2.13.1");
    check("setting, unit, context FROM pg_settings WHERE name = 'work_mem'", "4096|kB|user");
    check("count(*) FROM information_schema.tables WHERE table_name = 'df_settings'", "0");
}

#[test]
fn sessions_hold_advisory_locks() {
    check(
        "pg_advisory_lock(1), pg_try_advisory_lock(1, 2), pg_advisory_unlock(1, 2), pg_advisory_unlock_all()",
        "|t|t|",
    );
}
