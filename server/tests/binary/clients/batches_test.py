"""Pipelined INSERTs: each has its own count and its own error. Prints `ok`."""

import sys

import psycopg
from psycopg import pq

connection = psycopg.connect(f"host=127.0.0.1 port={sys.argv[1]} user=meridian dbname=meridian", autocommit=True)
connection.execute("CREATE TABLE t (k int PRIMARY KEY, n int DEFAULT 1 CHECK (k >= 0))")


def pipeline(statement, keys):
    """Sends all executions at once. Returns their counts, up to the SQLSTATE of the first error."""
    raw = connection.pgconn
    raw.prepare(b"", statement.encode())
    raw.enter_pipeline_mode()
    for key in keys:
        raw.send_query_prepared(b"", [str(key).encode()])
    raw.pipeline_sync()
    answers = []
    while (result := raw.get_result()) is None or result.status != pq.ExecStatus.PIPELINE_SYNC:
        if result and result.status != pq.ExecStatus.PIPELINE_ABORTED:
            answers.append(result.error_field(pq.DiagnosticField.SQLSTATE) or result.command_tuples)
    raw.exit_pipeline_mode()
    return answers


def totals():
    return connection.execute("SELECT count(*), sum(n) FROM t").fetchone()


insert = "INSERT INTO t VALUES ($1)"
assert pipeline(insert, range(0, 200, 2)) == [1] * 100
for bad, sqlstate in [(4, b"23505"), (1003, b"23505"), (-1, b"23514"), ("x", b"22P02")]:
    assert pipeline(insert, [*range(1000, 1030), bad, *range(1030, 1040)]) == [1] * 30 + [sqlstate]
assert totals() == (100, 100)
assert pipeline(f"{insert} ON CONFLICT DO NOTHING", [*range(200), 199]) == [0, 1] * 100 + [0]
upsert = "INSERT INTO t VALUES ($1 + 0) ON CONFLICT (k) DO UPDATE SET n = t.n + 1 WHERE t.n < 3"
assert pipeline(upsert, [*range(190, 210)] * 3) == [1] * 40 + [0] * 10 + [1] * 10
assert totals() == (210, 250)

# Without a CHECK, the parameters are read straight into columns.
connection.execute("DROP TABLE t; CREATE TABLE t (k int PRIMARY KEY, n bigint DEFAULT 2, note text)")
assert pipeline(insert, range(0, 200, 2)) == [1] * 100
for bad, sqlstate in [(4, b"23505"), (1003, b"23505"), (2**31, b"22003"), ("x", b"22P02")]:
    assert pipeline(insert, [*range(1000, 1030), bad, *range(1030, 1040)]) == [1] * 30 + [sqlstate]
assert pipeline(f"{insert} ON CONFLICT DO NOTHING", [*range(200), 199]) == [0, 1] * 100 + [0]
assert totals() == (200, 400)
rows = [(None if k % 3 else f"ü{k}", k, None if k % 7 == 0 else -k * 50) for k in range(200, 900)]
connection.cursor().executemany("INSERT INTO t (note, k, n) VALUES (%s, %s, %s)", rows)
assert connection.execute("SELECT note, k, n FROM t WHERE k >= 200 ORDER BY k").fetchall() == rows

connection.execute("DROP TABLE t; CREATE TABLE t (k int NOT NULL, n bigint)")
assert pipeline(insert, [1, 2, 3, "x", 4]) == [1, 1, 1, b"22P02"]
rows = [(k, n) for k in (-300, 7, 70_000) for n in (-2, -1, None, 255, -40_000, 2**40)]
connection.cursor().executemany("INSERT INTO t VALUES (%s, %s)", rows)
assert set(connection.execute("SELECT * FROM t")) == set(rows) and totals()[0] == len(rows)

# Rows that wait for each answer: a key is refused in its place, be its holder stored, held or locked.
other = psycopg.connect(connection.info.dsn)
single = "INSERT INTO keyed VALUES (%s, %s, %s)"


def refusal(row):
    try:
        connection.execute(single, row, prepare=True)
    except psycopg.Error as error:
        return error.sqlstate


for hypertable in (None, "SELECT create_hypertable('keyed', 'k', 'name', 4, chunk_time_interval => 7)"):
    connection.execute("CREATE TABLE keyed (k bigint NOT NULL, name text, n int, UNIQUE (name, k))")
    if hypertable:
        connection.execute(hypertable)
    connection.execute("INSERT INTO keyed VALUES (5, 'stored', 0), (0, 'first', 0)")
    other.execute("INSERT INTO keyed VALUES (9, 'locked', 0)")
    rows = [(k, name, k) for k in range(20) for name in ("a", "b", None, None)]
    connection.execute("BEGIN; SET LOCAL lock_timeout = 50")
    for bad, sqlstate in [
        ((5, "stored", 1), "23505"),
        ((19, "b", 1), "23505"),
        ((9, "locked", 1), "55P03"),
        ((None, "c", 1), "23502"),
        ((30, "c", "x"), "22P02"),
    ]:
        connection.execute("SAVEPOINT rows")
        assert [refusal(row) for row in [*rows, bad]] == [None] * len(rows) + [sqlstate], bad
        connection.execute("ROLLBACK TO rows")
    assert not any(refusal(row) for row in [*rows, (30, "c", 1)])
    connection.execute("COMMIT")
    other.rollback()
    stored = connection.execute("SELECT * FROM keyed WHERE name IS NULL OR name IN ('a', 'b')").fetchall()
    assert sorted(stored, key=repr) == sorted(rows, key=repr)
    assert connection.execute("SELECT count(*) FROM keyed").fetchone() == (len(rows) + 3,)
    connection.execute("DROP TABLE keyed")
print("ok")
