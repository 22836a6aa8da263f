//! Roles come with their passwords, groups and privileges. A dump of TimescaleDB is pointed to the import.

use super::{check, compare, import, url};
use crate::common::{PostgresServer, ServerNode, SqlClient};

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn roles_may_do_what_they_could_in_the_source() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("roles.sql")).await;
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    let plan = run("--dry-run");
    check(&plan, 0, &["CREATE ROLE ann LOGIN", "password of role old is not copied", "ann in pg_checkpoint"]);
    assert!(!plan.stdout.contains("SCRAM-SHA-256$"), "{}", plan.stdout);
    check(&run("--no-finish"), 0, &["created: the role ann, with its password", "the role boss, a superuser"]);

    source
        .run("ALTER ROLE ann PASSWORD 'second'; DROP ROLE leaver; REVOKE SELECT (phone) ON shop.staff FROM ann")
        .await;
    check(&run(""), 0, &["the role leaver is no longer copied", "The import is finished."]);
    assert_eq!(target.one("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'leaver'").await, "f");
    for session in [&source, &target] {
        session.run("SET ROLE app; CREATE TABLE shop.later (n int); RESET ROLE").await;
        session.run("SET ROLE app; CREATE FUNCTION shop.closed() RETURNS int RETURN 1; RESET ROLE").await;
    }
    let queries = [
        "SELECT rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolconnlimit, rolvaliduntil,
                rolbypassrls, CASE WHEN rolname <> 'old' THEN rolpassword END
         FROM pg_authid WHERE rolname IN ('ann', 'app', 'boss', 'readers', 'old') ORDER BY 1",
        "SELECT roleid::regrole::text, admin_option FROM pg_auth_members
         WHERE pg_get_userbyid(member) = 'ann' AND pg_get_userbyid(roleid) <> 'pg_checkpoint' ORDER BY 1",
        "SELECT rolname, name, privilege, has_table_privilege(r.oid, name, privilege)
         FROM pg_roles r, unnest(ARRAY['shop.orders', 'shop.totals', 'shop.later']) name,
              unnest(ARRAY['SELECT', 'INSERT', 'DELETE', 'UPDATE WITH GRANT OPTION']) privilege
         WHERE rolname IN ('ann', 'app', 'readers', 'old') ORDER BY 1, 2, 3",
        "SELECT rolname, name, privilege, has_column_privilege(r.oid, 'shop.staff', name, privilege)
         FROM pg_roles r, unnest(ARRAY['name', 'the pay', 'phone']) name,
              unnest(ARRAY['SELECT', 'UPDATE', 'INSERT WITH GRANT OPTION']) privilege
         WHERE rolname IN ('ann', 'readers', 'old') ORDER BY 1, 2, 3",
        "SELECT has_function_privilege('ann', 'shop.closed()', 'EXECUTE'), has_schema_privilege('old', 'shop', 'USAGE')",
        "SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'shop'",
        "SELECT pg_get_userbyid(typowner) FROM pg_type WHERE typname = 'state'",
        "SELECT pg_get_userbyid(relowner) FROM pg_class WHERE relname IN ('orders', 'totals') ORDER BY relname",
        "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database()",
        "SELECT description FROM pg_description WHERE description LIKE 'about %' ORDER BY 1",
    ];
    compare(&source, &target, &queries).await;

    let ann_of_source = SqlClient::try_connect_as(postgres.port(), "ann", "postgres").await.unwrap();
    let ann = SqlClient::try_connect_as(node.sql_port(), "ann", "meridian").await.unwrap();
    let queries = ["TABLE shop.totals", "INSERT INTO shop.orders (n) VALUES (5) RETURNING id", "SHOW timezone"];
    compare(&ann_of_source, &ann, &queries).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn without_its_groups_a_restrictive_policy_keeps_its_table_closed() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    postgres.connect().await.run(include_str!("privileges.sql")).await;
    let target = node.connect().await;
    target.run("CREATE ROLE limited").await;
    let output = import(&postgres, &url(node.sql_port(), "meridian"), "--no-roles");
    check(&output, 0, &["sales.fenced gets no grants", "the role app, without LOGIN"]);

    let reads =
        "SELECT has_table_privilege(oid, 'sales.fenced', 'SELECT'), has_table_privilege(oid, 'sales.pay', 'SELECT')
                 FROM pg_roles WHERE rolname IN ('the analyst', 'guest')";
    assert_eq!(target.one(reads).await, "f|t");
}

#[tokio::test]
async fn a_dump_of_timescaledb_is_pointed_to_the_import() {
    let node = ServerNode::start();
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(node.sql_port()).user("meridian").dbname("meridian");
    let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);

    for (statement, is_of_dump) in [
        ("CREATE TABLE _timescaledb_internal._hyper_1_1_chunk (CHECK (true)) INHERITS (public.m)", true),
        ("CREATE TABLE _timescaledb_internal._compressed_hypertable_2 ()", true),
        ("CREATE TABLE _timescaledb_internal._compressed_hypertable_2 (v _timescaledb_internal.compressed_data)", true),
        ("CREATE SERVER dn1 FOREIGN DATA WRAPPER timescaledb_fdw OPTIONS (dbname 'mn', port '5432')", true),
        ("CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw", false),
        ("COPY _timescaledb_catalog.hypertable (id) FROM stdin", true),
        ("CREATE TABLE child () INHERITS (public.m)", false),
    ] {
        let error = client.batch_execute(statement).await.unwrap_err();
        let hint = error.as_db_error().and_then(|error| error.hint()).unwrap_or_default();
        assert_eq!(hint.contains("meridian import"), is_of_dump, "{statement}: {error:?}");
    }
}
