"""psql, pg_dump, pg_restore and pg_dumpall of PostgreSQL 18."""

import os
from pathlib import Path

from steps_test import psql, run, step


def tool(name, *arguments):
    return run(f"{os.environ['PROGRAMS']}/conda/bin/{name}", *arguments)


def dump(database):
    """Lines with a backslash hold a random key, and comments the server's version."""
    lines = tool("pg_dump", database).splitlines()
    return "\n".join(line for line in lines if line and not line.startswith(("\\", "--")))


def restored():
    tool("pg_dump", "--format=directory", "--jobs=2", "--file=dump")
    tool("createdb", "restored")
    tool("pg_restore", "--dbname=restored", "--single-transaction", "dump")
    tool("pg_restore", "--dbname=restored", "--clean", "--if-exists", "--exit-on-error", "dump")
    assert dump("restored") == dump(os.environ["PGDATABASE"])
    rows = "TABLE sites; TABLE readings; TABLE names"
    assert psql(rows, "restored") == psql(rows)


psql(Path(__file__).with_name("described.sql").read_text())
LINES = r"""
    \d; \d sites; \d readings; \d names; \d sizes; \d recent; \d sites_id_seq; \d app.spot; \dt; \di; \dm; \ds; \dv;
    \df add; \sf add; \dn app; \dT+ app.*; \dD app.*; \du reader; \drg reader; \dp sites; \ddp; \dx plpgsql; \dX; \dP;
    \dy; \dRp; \dRs; \drds; \dd; \dE; \det; \dl; \do; \dc; \dconfig DateStyle; \l nothing;
    SELECT $1::int + 1 \bind 2 \g; SELECT name FROM sites \gdesc"""
for line in LINES.split(";"):
    step(
        line.strip(),
        lambda line=line: run(f"{os.environ['PROGRAMS']}/conda/bin/psql", "-XAvON_ERROR_STOP=1", typed=line),
    )
for line in [r"\dx", r"\l+", r"\dt+", r"\d+ readings", r"\df+ add", r"\dn+", r"\db", r"\da", r"\dA+", r"\dO", r"\dx+"]:
    step(line, lambda line=line: tool("psql", "-X", "-c", line) != "")
# PostgreSQL 15 does not take the settings of a newer pg_restore.
step("restored", restored if "Meridian" in psql("SELECT version()") else lambda: None)
step("pg_dumpall", lambda: "CREATE ROLE reader" in tool("pg_dumpall"))
step("vacuumdb", lambda: tool("vacuumdb", "--analyze"))
step("reindexdb", lambda: tool("reindexdb", "--table=sites"))
