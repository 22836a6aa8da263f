//! Strings keep their order, or the import says which do not.

use super::{check, compare, url};
use crate::common::{PostgresServer, ServerNode, SqlClient, meridian};

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn strings_sort_as_in_the_source() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let locale = "LOCALE_PROVIDER icu ICU_LOCALE 'en-US'";
    for server in [postgres.connect().await, node.connect().await] {
        server.run(&format!("CREATE DATABASE shop {locale} TEMPLATE template0")).await;
    }
    let source = SqlClient::connect_to(postgres.port(), "shop").await;
    source.run(include_str!("collations.sql")).await;

    let (from, to) = (url(postgres.port(), "shop"), url(node.sql_port(), "shop"));
    let advice = format!("import into a database that is created with {locale}");
    check(&meridian(&["import", "--from", &from, "--to", &to, "--dry-run"]), 0, &[&advice]);
    let output = meridian(&["import", "--from", &from, "--to", &to]);
    let notes = [
        "column names.mail loses its collation any_case, so ORDER BY, =",
        "column names.greek loses its collation greek_first",
        "collation any_case is not copied",
    ];
    check(&output, 0, &notes);
    for wrong in ["sorts strings by", "collation numbered"] {
        assert!(!output.stdout.contains(wrong), "{}", output.stdout);
    }

    let target = SqlClient::connect_to(node.sql_port(), "shop").await;
    for column in ["plain", "bytes", "swedish", "counted", "host", "raw_host", "(label).word"] {
        compare(&source, &target, &[&format!("SELECT {column} FROM names ORDER BY 1")]).await;
    }
    let queries = [
        "TABLE last_host",
        "SELECT pg_get_userbyid(collowner) FROM pg_collation WHERE collname = 'numbered'",
        "SELECT description FROM pg_description WHERE description LIKE 'about %'",
    ];
    compare(&source, &target, &queries).await;
}
