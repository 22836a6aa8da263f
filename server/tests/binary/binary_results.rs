//! Results in the binary format: the columns of all catalogs, records, vectors and named OIDs.

use futures::TryStreamExt;
use tokio_postgres::types::{FromSql, Kind, Type};

use crate::common::{PostgresServer, ServerNode, SqlClient, read_document};

struct Bytes(Vec<u8>);

impl FromSql<'_> for Bytes {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// Each value of a result with its type.
async fn values(sql: &SqlClient, query: &str) -> Vec<(Type, Option<Vec<u8>>)> {
    let mut values = Vec::new();
    for row in sql.client.query(query, &[]).await.expect(query) {
        for (position, column) in row.columns().iter().enumerate() {
            values.push((column.type_().clone(), row.get::<_, Option<Bytes>>(position).map(|bytes| bytes.0)));
        }
    }
    values
}

async fn with_schema(sql: SqlClient) -> SqlClient {
    sql.run(&read_document("server/tests/binary/clients/programs/described.sql")).await;
    sql
}

#[tokio::test]
async fn every_catalog_column_has_the_layout_of_its_type() {
    let node = ServerNode::start();
    let sql = with_schema(node.connect().await).await;
    let lengths = sql.client.query("SELECT oid, typlen FROM pg_type WHERE typlen BETWEEN 1 AND 16", &[]).await.unwrap();
    let lengths: std::collections::HashMap<u32, i16> = lengths.iter().map(|row| (row.get(0), row.get(1))).collect();
    let relations = sql.rows("SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'v') AND oid < 16384").await;
    assert!(relations.len() > 200);
    for relation in relations {
        for (column_type, bytes) in values(&sql, &format!("SELECT * FROM {relation}")).await {
            let Some(bytes) = bytes else { continue };
            let fits = match column_type.kind() {
                Kind::Array(element) => {
                    Vec::<Option<Bytes>>::from_sql(&column_type, &bytes).is_ok()
                        && bytes[8..12] == element.oid().to_be_bytes()
                }
                _ => lengths.get(&column_type.oid()).is_none_or(|length| bytes.len() == *length as usize),
            };
            assert!(fits, "{relation}: {column_type} {bytes:?}");
        }
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn types_and_bytes_match_postgresql() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let (ours, theirs) = (with_schema(node.connect().await).await, with_schema(postgres.connect().await).await);
    for query in read_document("server/tests/binary/binary_results/queries.sql").lines() {
        if query.starts_with("COPY") {
            let copied = async |sql: &SqlClient| {
                sql.client.copy_out(query).await.expect(query).try_collect::<Vec<_>>().await.expect(query).concat()
            };
            assert_eq!(copied(&ours).await, copied(&theirs).await, "{query}");
        } else {
            assert_eq!(values(&ours, query).await, values(&theirs, query).await, "{query}");
        }
    }
}

#[tokio::test]
async fn fetched_columns_name_their_table() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (a int, b text)").await;
    let table: u32 = sql.one("SELECT 't'::regclass::oid").await.parse().unwrap();
    for query in ["SELECT b FROM t", "SELECT b, 1 / a FROM t WHERE 1 / a > 0 ORDER BY a", "SELECT b FROM t FOR UPDATE"]
    {
        sql.run(&format!("BEGIN; DECLARE k CURSOR FOR {query}")).await;
        let fetch = sql.client.prepare("FETCH k").await.unwrap();
        assert_eq!((fetch.columns()[0].table_oid(), fetch.columns()[0].column_id()), (Some(table), Some(2)), "{query}");
        sql.run("ROLLBACK").await;
    }
}
