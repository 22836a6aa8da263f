//! The plans of writes as a running node makes them. `planner/write/tests` has the rules themselves.

use crate::common::{RawClient, ServerNode, SqlClient};

const TABLES: &str = "CREATE TABLE keyed (id int PRIMARY KEY, v int);
    CREATE TABLE tree (id int PRIMARY KEY, v int REFERENCES tree);
    CREATE TABLE counted (id int, v bigint);
    CREATE FUNCTION count_rows() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM counted'";
const TRIGGER: &str = "CREATE FUNCTION number_row() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.v = (SELECT count(*) FROM counted); RETURN NEW; END';
    CREATE TRIGGER numbering BEFORE INSERT OR UPDATE ON counted FOR EACH ROW EXECUTE FUNCTION number_row()";

#[tokio::test]
async fn explain_shows_the_plan_that_the_write_then_follows() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(TABLES).await;
    sql.run("INSERT INTO counted VALUES (0, 0)").await;
    for (statement, line) in [
        ("INSERT INTO keyed VALUES (1, 1)", "Key Check: in the write"),
        ("INSERT INTO keyed VALUES (2, 1)", "Commit: with the last write, which is blind"),
        ("INSERT INTO tree SELECT 1, 1", "Foreign Keys: at the end (a row may refer to a later one)"),
        ("INSERT INTO counted VALUES (1, count_rows()), (2, count_rows())", "one by one (a volatile function reads"),
        ("UPDATE keyed SET id = id + 1", "Batching: all rows at once (a column of a key or foreign key is set)"),
        ("UPDATE counted SET v = 0", "Changed On: data nodes"),
        ("MERGE INTO keyed USING tree ON true WHEN MATCHED THEN UPDATE SET v = 2", "Commit: after the statement"),
        ("WITH gone AS (DELETE FROM tree) INSERT INTO keyed VALUES (7, 7)", "(the statement has several parts)"),
    ] {
        check_plan(&sql, statement, line).await;
    }

    sql.run(TRIGGER).await;
    check_plan(&sql, "INSERT INTO counted VALUES (3), (4)", "sent one by one (a trigger may read the table)").await;
    check_plan(&sql, "UPDATE counted SET id = 0", "Row Order: one by one (a trigger reads the table)").await;

    // A trigger concerns only the writes that can reach its table.
    sql.run("ALTER TABLE counted ADD owner int REFERENCES keyed ON DELETE CASCADE").await;
    check_plan(&sql, "UPDATE keyed SET v = 0", "Commit: with the last write").await;
    check_plan(&sql, "DELETE FROM keyed WHERE id = 2", "the statement may fire triggers").await;

    sql.run("PREPARE put AS INSERT INTO keyed VALUES ($1, $2); BEGIN").await;
    let plan = sql.rows("EXPLAIN EXECUTE put (8, 8)").await.join("\n");
    assert!(plan.contains("Batching: buffered, straight from parameters"), "{plan}");

    sql.run("COMMIT; SET meridian.enable_write_fast_paths = off").await;
    check_plan(&sql, "INSERT INTO keyed VALUES (9, 9)", "with locks (meridian.enable_write_fast_paths is off)").await;
    check_plan(&sql, "DELETE FROM keyed", "Reason: meridian.enable_write_fast_paths is off").await;
}

/// Both forms of EXPLAIN must have the line, and agree in all lines of the write's plan.
async fn check_plan(sql: &SqlClient, statement: &str, line: &str) {
    let names = ["Changed On:", "Reason:", "Batching:", "Row Order:", "Key Check:", "Foreign Keys:", "Commit:"];
    let mut plans = Vec::new();
    for explain in ["EXPLAIN", "EXPLAIN ANALYZE"] {
        let mut lines = sql.rows(&format!("{explain} {statement}")).await;
        lines.retain(|line| names.iter().any(|name| line.contains(name)));
        plans.push(lines.join("\n"));
    }

    assert!(plans[0].contains(line), "{statement}\n{}", plans[0]);
    assert_eq!(plans[0], plans[1], "{statement}");
}

#[tokio::test]
async fn the_general_path_leaves_the_rows_of_the_fast_paths() {
    let node = ServerNode::start_with(&["--log-filter=info,statement=debug"]);
    let sql = node.connect().await;
    sql.run(TABLES).await;

    for (fast_paths, marks) in [("off", false), ("on", true)] {
        let set = format!("SET meridian.enable_write_fast_paths = {fast_paths}");
        sql.run(&format!("{set}; TRUNCATE keyed")).await;
        let mut driver = RawClient::connect(node.sql_port());
        driver.batch(&set, &[[]]).unwrap();

        let rows: Vec<_> = (1..=8).map(|id| [id, 1]).collect();
        assert_eq!(driver.batch("INSERT INTO keyed VALUES ($1, $2)", &rows), Ok(1));
        assert_eq!(
            driver.batch("INSERT INTO keyed VALUES ($1, $2)", &[[20, 1], [21, 1], [20, 1]]),
            Err("23505".to_owned())
        );
        let upsert = "INSERT INTO keyed VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET v = keyed.v + excluded.v";
        assert_eq!(driver.batch(upsert, &rows), Ok(1));

        assert_eq!(sql.copy("COPY keyed FROM STDIN", "9\t2\n10\t2\n").await.unwrap(), 2);
        assert_eq!(sql.fail("INSERT INTO keyed VALUES (11, 0), (10, 0)").await.0, "23505");
        for id in 1..=4 {
            sql.run(&format!("UPDATE keyed SET v = v + 1 WHERE id = {id}")).await;
        }
        sql.run("DELETE FROM keyed WHERE id > 9").await;
        assert_eq!(sql.rows("SELECT count(*), sum(id), sum(v) FROM keyed").await, ["9|45|22"], "{fast_paths}");

        let log = node.log();
        for fast_path in ["Buffered", "joins_executions: true", "InWrite", "SingleRow", "DataNodes", "Blind"] {
            assert_eq!(log.contains(fast_path), marks, "{fast_path} with fast paths {fast_paths}");
        }
    }

    let log = node.log();
    let is_within_span = |line: &str| line.contains("statement{") && line.contains("DELETE FROM keyed WHERE id > 9");
    assert!(log.lines().any(|line| line.contains("planned write") && is_within_span(line)), "{log}");
}
