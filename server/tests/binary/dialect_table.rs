//! The places where DataFusion's SQL differs from PostgreSQL's, and the catalog queries of tools. Each statement gives
//! PostgreSQL's names, types and values, or is rejected with 0A000 and a hint.

use crate::common::{PostgresServer, ServerNode, SqlClient, ask_three_times, sqlstate_of};

const REJECTED: &str = "0A000 with a hint";

async fn answer(sql: &SqlClient, statement: &str) -> String {
    let described = async {
        let prepared = sql.client.prepare(statement).await?;
        // `name` and `varchar` are texts to every driver.
        let shown = |name| if ["name", "varchar"].contains(&name) { "text" } else { name };
        let columns: Vec<_> =
            prepared.columns().iter().map(|column| (column.name(), shown(column.type_().name()))).collect();
        Ok(format!("{columns:?} {:?}", sql.try_rows(statement).await?))
    };
    described.await.unwrap_or_else(|error: tokio_postgres::Error| {
        let has_hint = error.as_db_error().is_some_and(|error| error.hint().is_some());
        if sqlstate_of(&error) == "0A000" && has_hint { REJECTED.to_owned() } else { sqlstate_of(&error) }
    })
}

/// `statements` has one statement a line. A line that ends in `-- refused` is not run by PostgreSQL.
async fn compare(statements: &str, runs_three_times: bool) {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    postgres.connect().await.run("CREATE DATABASE meridian").await;
    let (ours, theirs) = (node.connect().await, SqlClient::connect(postgres.port()).await);
    let mut differences = Vec::new();
    for line in statements.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
        let expected = if line.ends_with("-- refused") { REJECTED.to_owned() } else { answer(&theirs, line).await };
        let ask = async || answer(&ours, line).await;
        let own = if runs_three_times { ask_three_times(&ours, line, ask).await } else { ask().await };
        if own != expected {
            differences.push(format!("{line}\n  is {own}\n  not {expected}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn no_known_difference_of_datafusion_shows() {
    compare(include_str!("dialect_table/dialect.sql"), false).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn sessions_and_catalogs_answer_as_tools_expect() {
    compare(include_str!("dialect_table/tools.sql"), false).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn no_statement_gets_around_privileges() {
    compare(include_str!("dialect_table/privileges.sql"), true).await;
}
