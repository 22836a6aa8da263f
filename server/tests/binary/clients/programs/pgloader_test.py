"""pgloader: a SQLite database with its keys, indexes and sequences, twice, and a CSV file with a bad row."""

import os
import sqlite3

from steps_test import URL, psql, run, step, write

TARGET = URL.replace("+psycopg", "")
sqlite3.connect("shop.db").executescript("""
    CREATE TABLE sites (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, photo BLOB);
    CREATE TABLE readings (id INTEGER PRIMARY KEY AUTOINCREMENT, site INTEGER REFERENCES sites (id) ON DELETE CASCADE,
        at DATETIME DEFAULT CURRENT_TIMESTAMP, value REAL DEFAULT 0, price DECIMAL(8, 2), is_valid BOOLEAN);
    CREATE INDEX by_time ON readings (site, at);
    INSERT INTO sites VALUES (1, 'Köln', x'00ff'), (7, 'tab	here', NULL);
    INSERT INTO readings VALUES (1, 1, '2024-01-01 10:00:00', 1.5, 9.99, 1), (40, 7, NULL, NULL, NULL, 0);
""")


def load(*arguments: str) -> list[str]:
    """The lines of the log that report a problem, without their times."""
    log = run("pgloader", "--root-dir", f"{os.getcwd()}/rejected/", *arguments)
    return [line.split(" ", 1)[1] for line in log.splitlines() if " ERROR " in line or " FATAL " in line]


for attempt in ["load", "load again"]:
    step(attempt, lambda: load("sqlite://shop.db", TARGET))
    for query in [
        "SELECT * FROM sites s JOIN readings r ON r.site = s.id ORDER BY r.id",
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 'public'::regnamespace ORDER BY 1",
        "SELECT tablename, count(*) FROM pg_indexes WHERE schemaname = 'public' GROUP BY 1 ORDER BY 1",
        "INSERT INTO readings (site) VALUES (1) RETURNING id, value",
    ]:
        step(query, lambda query=query: psql(query))

psql("CREATE TABLE counts (name text, n int)")
write("counts.csv", "a,1\nb,many\nc,3\n")
step("csv", lambda: load("--type", "csv", "--with", "fields terminated by ','", "counts.csv", f"{TARGET}?counts"))
step("rows", lambda: psql("SELECT * FROM counts ORDER BY 1"))
