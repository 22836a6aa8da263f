"""DuckDB, within this process. It answers with Arrow tables, and also generates the rows of most workloads."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found"

import functools
import re
from pathlib import Path
from typing import Any

from ..answers import Row, arrow_rows
from .database import Database

# DuckDB computes with timestamptz through ICU, which is much slower and changes nothing in UTC.
DIALECT = {r"\btimestamptz\b": "timestamp", r"\bjsonb\b": "json", r"\bfirst\(": "arg_min(", r"\blast\(": "arg_max("}


class DuckDb(Database):
    name = "DuckDB"
    connection: Any = None

    def start(self) -> None:
        import duckdb

        self.connection = duckdb.connect(self.directory / "data.duckdb", config={"autoinstall_known_extensions": False})
        # The first answer imports pyarrow, which is no part of a query's time.
        self.execute("SET enable_progress_bar = false", "SET timezone = 'UTC'", "SELECT 1")

    def stop(self) -> None:
        if self.connection:
            self.connection.close()

    def query(self, text: str) -> Any:
        relation = self.connection.sql(translate(text))
        return None if relation is None else relation.to_arrow_table()

    def rows(self, answer: Any) -> list[Row]:
        return arrow_rows(answer)

    def load(self, table: str, csv: Path) -> None:
        self.execute(f"""COPY {table} FROM '{csv}' (AUTO_DETECT false, HEADER false, ESCAPE '"')""", "CHECKPOINT")

    def export(self, query: str, csv: Path) -> None:
        self.execute(f"COPY ({query}) TO '{csv}' (HEADER false)")

    def stored_bytes(self) -> int:
        return self.integer("SELECT used_blocks * block_size FROM pragma_database_size()")


@functools.cache
def translate(sql: str) -> str:
    for ours, theirs in DIALECT.items():
        sql = re.sub(ours, theirs, sql)
    return sql
