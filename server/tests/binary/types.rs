//! Every type, in and out, as text and as binary.

use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{SinkExt, TryStreamExt};
use tokio_postgres::types::{FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};

use crate::common::{PostgresServer, ServerNode, SqlClient, sqlstate_of};

/// Column definition and values as PostgreSQL prints them.
const TYPES: &[(&str, &[&str])] = &[
    ("boolean", &["t", "f"]),
    ("smallint", &["-32768", "0", "32767"]),
    ("integer", &["-2147483648", "2147483647"]),
    ("bigint", &["-9223372036854775808", "9223372036854775807"]),
    ("real", &["1.5", "-0", "3.4028235e+38", "NaN", "Infinity", "-Infinity"]),
    ("double precision", &["0.1", "1e-300", "1.7976931348623157e+308", "NaN", "-Infinity"]),
    ("numeric(12,3)", &["123456789.123", "-0.001", "0.000"]),
    ("text", &["", "plain", "söme ünicode ⏱", "with 'quotes' and \\ and \"", "two\nlines"]),
    ("varchar(5)", &["abc", "äöüßé"]),
    ("char(5)", &["abc  ", "äöüßé", "     "]),
    ("timestamptz", &["2024-02-29 12:34:56.789012+00", "1969-12-31 23:59:59+00", "infinity", "-infinity"]),
    ("timestamp", &["2024-02-29 12:34:56.789012", "0044-03-15 00:00:00 BC", "infinity"]),
    ("date", &["2024-02-29", "1600-01-01", "infinity"]),
    ("time", &["00:00:00", "23:59:59.999999"]),
    ("interval", &["1 year 2 mons 3 days 04:05:06.7", "-00:00:01", "00:00:00"]),
    ("uuid", &["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"]),
    ("bytea", &["\\x", "\\xdeadbeef00"]),
    ("jsonb", &["{\"a\": [1, 2, {\"b\": null}], \"c\": \"d\"}", "null", "1.50"]),
    ("json", &[" {\"b\": 1e2,\n\"b\" : \"\\u0000\"}", "null"]),
    ("name", &["", "söme name"]),
    ("numeric(50,3)", &["12345678901234567890123456789012345678901234567.890", "-0.001", "NaN"]),
    ("timetz", &["00:00:00+15:59", "24:00:00-03:30:01", "12:34:56.789012+00"]),
    ("inet", &["10.1.2.3", "10.1.2.3/8", "2001:db8::1/64", "::ffff:1.2.3.4"]),
    ("cidr", &["0.0.0.0/0", "10.1.2.3/32", "2001:db8::/32"]),
    ("int4range", &["empty", "[-2147483648,2147483647)", "(,)"]),
    ("int8range", &["(,5)", "[5,)"]),
    ("numrange", &["(1.50,2.000]", "[-Infinity,NaN]"]),
    ("tsrange", &["[\"2024-02-29 12:34:56.789012\",infinity]"]),
    ("tstzrange", &["(\"2024-02-29 12:34:56+00\",)"]),
    ("daterange", &["[\"0044-03-15 BC\",2024-02-29)"]),
    ("bit(9)", &["000000000", "101001011"]),
    ("bit varying(16)", &["", "1", "1111000011110000"]),
    ("bit(2)[]", &["{01,NULL,11}"]),
    ("json[]", &["{\"[1,  2]\",NULL}"]),
    ("name[]", &["{a,NULL}", "{{a},{b}}"]),
    ("inet[]", &["{10.1.2.3/8,NULL,::1}"]),
    ("int4range[]", &["{\"[1,2)\",empty}"]),
    ("integer[]", &["{}", "{1,NULL,3}", "{{1,2},{NULL,4}}", "[0:1]={1,2}", "[-1:-1][1:2][1:1]={{{1},{2}}}"]),
    ("text[]", &["{a,\"with space\",\"\",NULL,\"NULL\"}"]),
    ("double precision[]", &["{1.5,NaN}", "{{NULL},{NULL}}"]),
    ("numeric[]", &["{{1.50},{NaN}}"]),
];

#[tokio::test]
async fn every_type_round_trips() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("SET timezone = 'UTC'").await;
    for (number, (name, values)) in TYPES.iter().enumerate() {
        let table = format!("t{number}");
        sql.run(&format!("CREATE TABLE {table} (id int, v {name})")).await;
        for (id, value) in values.iter().enumerate() {
            let literal = value.replace('\'', "''");
            sql.run(&format!("INSERT INTO {table} VALUES ({id}, '{literal}'::{name})")).await;
        }
        sql.run(&format!("INSERT INTO {table} VALUES (1000, NULL)")).await;
        let mut expected: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
        expected.push("-".to_owned());
        assert_eq!(sql.rows(&format!("SELECT v FROM {table} ORDER BY id")).await, expected, "{name}");

        // The same through COPY, out of one table and into another.
        sql.run(&format!("CREATE TABLE {table}_copy (id int, v {name})")).await;
        let text = copy_out(&sql.client, &format!("COPY {table} TO STDOUT")).await;
        let copied = sql.copy(&format!("COPY {table}_copy FROM STDIN"), &text).await.unwrap();
        assert_eq!(copied as usize, expected.len(), "{name}");
        assert_eq!(sql.rows(&format!("SELECT v FROM {table}_copy ORDER BY id")).await, expected, "{name} by COPY");
    }
    node.assert_no_panic();
}

async fn copy_out(client: &tokio_postgres::Client, statement: &str) -> String {
    String::from_utf8(copy_out_bytes(client, statement).await).unwrap()
}

async fn copy_out_bytes(client: &tokio_postgres::Client, statement: &str) -> Vec<u8> {
    let pieces: Vec<Bytes> = client.copy_out(statement).await.unwrap().try_collect().await.unwrap();
    pieces.concat()
}

/// A driver looks the type up in the catalog, and then sends and reads texts.
#[tokio::test]
async fn a_driver_takes_citext_for_a_string() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE EXTENSION citext; CREATE TABLE users (name citext PRIMARY KEY)").await;
    sql.client.execute("INSERT INTO users VALUES ($1), ($2)", &[&"Ada", &"Bo"]).await.unwrap();

    // The later runs find a cached plan.
    let by_name = sql.client.prepare("SELECT name FROM users WHERE name = $1").await.unwrap();
    for (sought, found) in [("ADA", "Ada"), ("bo", "Bo"), ("ada", "Ada"), ("BO", "Bo")] {
        assert_eq!(sql.client.query_one(&by_name, &[&sought]).await.unwrap().get::<_, String>(0), found);
    }
    let names: &[&str] = &["ADA", "cy"];
    let listed = sql.client.query("SELECT name FROM users WHERE name = ANY ($1)", &[&names]).await.unwrap();
    assert_eq!(listed.len(), 1);

    // As in PostgreSQL, a parameter that is declared as a string makes a text of the citext.
    for condition in ["name = $1", "$1 IN (name, 'x')", "name BETWEEN $1 AND $1", "strpos(name, $1) = 1"] {
        let query = format!("SELECT name FROM users WHERE {condition}");
        let by_text = sql.client.prepare_typed(&query, &[Type::VARCHAR]).await.unwrap();
        for (sought, count) in [("ADA", 0), ("Ada", 1), ("bo", 0), ("Bo", 1)] {
            assert_eq!(sql.client.query(&by_text, &[&sought]).await.unwrap().len(), count, "{condition}, {sought}");
        }
    }
}

/// A dump has an empty search path, in which PostgreSQL would find the operators of texts.
#[tokio::test]
async fn definitions_name_the_schema_of_citext_where_it_is_not_searched() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE EXTENSION citext;
         CREATE TABLE users (name citext CHECK (name NOT IN ('root', 'admin')) CHECK (name BETWEEN 'a' AND 'z'));
         CREATE INDEX partial ON users (name) WHERE strpos(name, 'x') = 0;
         CREATE VIEW first AS SELECT min(name) FROM users WHERE name <> 'bo';
         CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
         CREATE TRIGGER renamed AFTER UPDATE ON users FOR EACH ROW WHEN (new.name <> old.name)
         EXECUTE FUNCTION nothing()",
    )
    .await;
    let definitions = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'public.users'::regclass
        UNION ALL SELECT pg_get_indexdef('public.partial'::regclass) UNION ALL SELECT pg_get_viewdef('public.first')
        UNION ALL SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'renamed'";
    let searched = sql.rows(definitions).await;
    assert!(searched.contains(&"CHECK (((name >= 'a'::citext) AND (name <= 'z'::citext)))".to_owned()), "{searched:?}");

    sql.run("SET search_path = ''").await;
    let shown = sql.rows(definitions).await.join("\n");
    for (part, count) in
        [("OPERATOR(public.<>)", 3), ("OPERATOR(public.>=)", 1), ("public.strpos(", 1), ("public.min(", 1)]
    {
        assert_eq!(shown.matches(part).count(), count, "{part} in {shown}");
    }
}

#[tokio::test]
async fn citext_needs_a_free_name_and_the_letters_of_unicode() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE DOMAIN citext AS text").await;
    assert_eq!(sql.one("SELECT 'a'::citext = 'A', 'a'::public.citext = 'A'").await, "f|f");
    assert_eq!(sql.fail("CREATE EXTENSION citext").await.0, "42710");

    sql.run("CREATE DATABASE turkish TEMPLATE template0 LOCALE 'tr_TR.UTF-8'").await;
    let turkish = SqlClient::connect_to(node.sql_port(), "turkish").await;
    assert_eq!(turkish.fail("CREATE EXTENSION citext").await.0, "0A000");

    sql.run("CREATE DATABASE german TEMPLATE template0 LOCALE 'de_DE.UTF-8'").await;
    let german = SqlClient::connect_to(node.sql_port(), "german").await;
    german.run("CREATE EXTENSION citext; CREATE TABLE words (word citext)").await;
    german.run("INSERT INTO words VALUES ('Zug'), ('Äpfel'), ('birne')").await;
    assert_eq!(german.rows("SELECT word FROM words ORDER BY word").await, ["Äpfel", "birne", "Zug"]);
    assert_eq!(
        german.one("SELECT min(word), max(word), count(*) FILTER (WHERE word < 'C') FROM words").await,
        "Äpfel|Zug|2"
    );
}

/// The binary form of any type's value.
#[derive(Debug)]
struct Raw(Vec<u8>);

impl<'a> FromSql<'a> for Raw {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl ToSql for Raw {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.put_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

/// Results and parameters in binary, and binary COPY out and in, leave every value as it was.
#[tokio::test]
async fn every_type_travels_as_binary() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("SET timezone = 'UTC'").await;
    for (number, (name, values)) in TYPES.iter().enumerate() {
        let table = format!("t{number}");
        for suffix in ["", "_parameters", "_copy"] {
            sql.run(&format!("CREATE TABLE {table}{suffix} (id int, v {name})")).await;
        }
        for (id, value) in values.iter().enumerate() {
            let literal = value.replace('\'', "''");
            sql.run(&format!("INSERT INTO {table} VALUES ({id}, '{literal}'::{name})")).await;
        }
        sql.run(&format!("INSERT INTO {table} VALUES (1000, NULL)")).await;
        let expected = sql.rows(&format!("SELECT v FROM {table} ORDER BY id")).await;

        let found = sql.client.query(&format!("SELECT id, v FROM {table}"), &[]).await.unwrap();
        for row in found {
            let (id, value): (i32, Option<Raw>) = (row.get(0), row.get(1));
            let insert = format!("INSERT INTO {table}_parameters VALUES ($1, $2)");
            sql.client.execute(&insert, &[&id, &value]).await.unwrap();
        }
        check_copy(&sql, &format!("{table}_parameters"), &expected, name).await;

        let data = copy_out_bytes(&sql.client, &format!("COPY {table} TO STDOUT WITH (FORMAT binary)")).await;
        let copy = format!("COPY {table}_copy FROM STDIN WITH (FORMAT binary)");
        let mut sink = std::pin::pin!(sql.client.copy_in::<_, Bytes>(&copy).await.unwrap());
        sink.send(Bytes::from(data)).await.unwrap();
        assert_eq!(sink.finish().await.unwrap() as usize, expected.len(), "{name}");
        check_copy(&sql, &format!("{table}_copy"), &expected, name).await;
    }
    node.assert_no_panic();
}

/// Drivers decode a result by its type's OID, and expect PostgreSQL's bytes.
#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn stored_values_have_postgresqls_binary_forms_after_a_restart() {
    let (mut node, postgres) = (ServerNode::start(), PostgresServer::start());
    let columns: Vec<_> = TYPES.iter().enumerate().map(|(number, (name, _))| format!("c{number} {name}")).collect();
    let row = |id: usize| {
        let literal = |value: &&str| format!("'{}'", value.replace('\'', "''"));
        let values = TYPES.iter().map(|(_, values)| values.get(id).map_or_else(|| "NULL".to_owned(), literal));
        format!("({id}, {})", values.collect::<Vec<_>>().join(", "))
    };
    let rows: Vec<_> = (0..6).map(row).collect();
    let (ours, theirs) = (node.connect().await, postgres.connect().await);
    for sql in [&ours, &theirs] {
        sql.run(&format!("CREATE TABLE m (id int NOT NULL, {})", columns.join(", "))).await;
    }
    ours.run("SELECT create_hypertable('m', 'id', chunk_time_interval => 2)").await;
    ours.run("ALTER TABLE m SET (timescaledb.compress)").await;
    for sql in [&ours, &theirs] {
        sql.run(&format!("INSERT INTO m VALUES {}", rows.join(", "))).await;
    }
    ours.run("SELECT compress_chunk(c) FROM show_chunks('m', older_than => 2) c").await;
    node.restart();
    let ours = node.connect().await;
    for (number, (name, _)) in TYPES.iter().enumerate() {
        let query = format!("SELECT c{number} FROM m ORDER BY id");
        assert_eq!(binary_rows(&ours, &query).await, binary_rows(&theirs, &query).await, "{name}");
    }
}

async fn binary_rows(sql: &SqlClient, query: &str) -> Vec<(u32, Option<Vec<u8>>)> {
    let rows = sql.client.query(query, &[]).await.unwrap();
    rows.iter().map(|row| (row.columns()[0].type_().oid(), row.get::<_, Option<Raw>>(0).map(|raw| raw.0))).collect()
}

#[tokio::test]
async fn a_parameter_that_meets_a_name_or_an_enum_can_be_returned_too() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TYPE side AS ENUM ('t'); CREATE TABLE t (side side); INSERT INTO t VALUES ('t')").await;

    for source in ["pg_class WHERE relname = $1", "t WHERE side = $1"] {
        let query = format!("SELECT $1 FROM {source} UNION ALL SELECT $1 FROM {source}");
        for _ in 0..3 {
            let rows = sql.client.query(&query, &[&"t"]).await.unwrap();
            assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<&str>>(), ["t", "t"], "{query}");
        }
    }
}

#[tokio::test]
async fn parameters_keep_their_declared_types() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (b jsonb, a inet)").await;
    let (json, inet) = (Raw(br#"{"b":1,"a":2}"#.to_vec()), Raw(vec![2, 8, 0, 4, 10, 1, 2, 3]));
    let values = [(&json as &(dyn ToSql + Sync), Type::JSON), (&inet, Type::INET)];
    sql.client.query_typed("INSERT INTO t VALUES ($1, $2)", &values).await.unwrap();
    let query = "SELECT concat_ws('|', b, json_build_array($1), host($2)) FROM t WHERE a = $2 AND b @> $1";
    for _ in 0..3 {
        let rows = sql.client.query_typed(query, &values).await.unwrap();
        assert_eq!(rows[0].get::<_, &str>(0), r#"{"a": 2, "b": 1}|[{"b":1,"a":2}]|10.1.2.3"#);
    }
    let text = [(&"no address" as &(dyn ToSql + Sync), Type::TEXT)];
    let error = sql.client.query_typed("INSERT INTO t (a) VALUES ($1)", &text).await.unwrap_err();
    assert_eq!(sqlstate_of(&error), "22P02");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn composite_values_travel_in_text_and_binary() {
    let (mut node, postgres) = (ServerNode::start(), PostgresServer::start());
    let schema = "CREATE TYPE spot AS (x numeric(4,1), at timestamptz, tags text[]);
                  CREATE TYPE area AS (name varchar(5), spot spot); CREATE TABLE t (a area, spots spot[])";
    node.connect().await.run(schema).await;
    node.restart();
    let (sql, theirs) = (node.connect().await, postgres.connect().await);
    theirs.run(schema).await;
    let mut sent = Vec::new();
    for sql in [&sql, &theirs] {
        sql.run("SET timezone = 'Asia/Tokyo'").await;
        for (data, sqlstate) in [("(a)\t\\N\n", "22P02"), ("(too long,)\t\\N\n", "22001")] {
            assert_eq!(sqlstate_of(&sql.copy("COPY t FROM STDIN", data).await.unwrap_err()), sqlstate, "{data}");
        }
        sql.copy("COPY t FROM STDIN", "(a b,\"(1.25,2024-01-01,{x})\")\t{\"(,,)\",NULL}\n").await.unwrap();
        let row = sql.client.query_one("SELECT a, spots, (a).spot FROM t", &[]).await.unwrap();
        let Kind::Composite(fields) = row.columns()[0].type_().kind() else { panic!("area is no composite type") };
        assert_eq!(fields.iter().map(|field| field.type_().name()).collect::<Vec<_>>(), ["varchar", "spot"]);
        let [area, spots, spot] = [0, 1, 2].map(|column| row.get::<_, Raw>(column));
        sql.client.execute("INSERT INTO t VALUES ($1, $2)", &[&area, &spots]).await.unwrap();
        assert_eq!(sql.client.execute("UPDATE t SET spots = $1, a.spot = $2", &[&spots, &spot]).await.unwrap(), 2);
        let copied = sql.client.copy_out("COPY t TO STDOUT (FORMAT binary)").await.unwrap();
        let copied: Vec<Bytes> = copied.try_collect().await.unwrap();
        let mut sink = std::pin::pin!(sql.client.copy_in("COPY t FROM STDIN (FORMAT binary)").await.unwrap());
        sink.send(Bytes::from(copied.concat())).await.unwrap();
        sink.finish().await.unwrap();
        sent.push((spot.0, sql.one("SELECT a, spots, count(*) FROM t GROUP BY 1, 2").await));
    }
    assert_eq!(sent[0], sent[1]);
}

#[tokio::test]
async fn copy_and_drivers_meet_enums_and_domains() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE DOMAIN positive AS int DEFAULT 7 CHECK (VALUE > 0)").await;
    sql.run("CREATE TABLE t (moods mood[], p positive)").await;
    node.restart();
    let sql = node.connect().await;
    for (data, sqlstate) in [("{ok,glad}\t1\n", "22P02"), ("{ok}\t0\n", "23514")] {
        assert_eq!(sqlstate_of(&sql.copy("COPY t FROM STDIN", data).await.unwrap_err()), sqlstate, "{data}");
    }
    sql.copy("COPY t (moods) FROM STDIN", "{ok,NULL}\n").await.unwrap();
    let row = sql.client.query_one("SELECT moods, p FROM t", &[]).await.unwrap();
    let (moods, array) = (row.get::<_, Raw>(0), row.columns()[0].type_());
    let Kind::Array(element) = array.kind() else { panic!("{array:?} is no array") };
    assert_eq!((element.name(), &moods.0[8..12], row.get::<_, i32>(1)), ("mood", &element.oid().to_be_bytes()[..], 7));
    sql.client.execute("INSERT INTO t VALUES ($1, $2)", &[&moods, &2]).await.unwrap();
    let rejected = sql.client.execute("INSERT INTO t VALUES ($1, $2)", &[&moods, &0]).await.unwrap_err();
    assert_eq!(sqlstate_of(&rejected), "23514");
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY p").await, ["{ok,NULL}|2", "{ok,NULL}|7"]);
}

async fn check_copy(sql: &SqlClient, table: &str, expected: &[String], name: &str) {
    assert_eq!(sql.rows(&format!("SELECT v FROM {table} ORDER BY id")).await, expected, "{name} in {table}");
}

#[tokio::test]
async fn parameters_and_rows_travel_as_binary() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let client = &sql.client;
    sql.run("CREATE TABLE t (a int2, b int4, c int8, d float4, e float8, f text, g bool, h timestamptz, i bytea)")
        .await;
    let at = UNIX_EPOCH + Duration::from_micros(1_700_000_000_123_456);
    let insert = "INSERT INTO t VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)";
    let bytes: &[u8] = &[0, 1, 255];
    let written = client.execute(insert, &[&1i16, &2i32, &3i64, &1.5f32, &2.5f64, &"x", &true, &at, &bytes]).await;
    assert_eq!(written.unwrap(), 1);
    let nothing: Option<i32> = None;
    client.execute("INSERT INTO t (b, f) VALUES ($1, $2)", &[&nothing, &"y"]).await.unwrap();
    let row = client.query_one("SELECT * FROM t WHERE c = $1 AND h = $2", &[&3i64, &at]).await.unwrap();
    assert_eq!((row.get::<_, i16>(0), row.get::<_, i32>(1), row.get::<_, i64>(2)), (1, 2, 3));
    assert_eq!((row.get::<_, f32>(3), row.get::<_, f64>(4)), (1.5, 2.5));
    assert_eq!((row.get::<_, &str>(5), row.get::<_, bool>(6)), ("x", true));
    assert_eq!((row.get::<_, std::time::SystemTime>(7), row.get::<_, &[u8]>(8)), (at, bytes));
    let row = client.query_one("SELECT b, f FROM t WHERE f = $1", &[&"y"]).await.unwrap();
    assert_eq!((row.get::<_, Option<i32>>(0), row.get::<_, &str>(1)), (None, "y"));
}
