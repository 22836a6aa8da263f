"""ClickHouse's embedded engine chdb, within this process. It answers with the bytes of an Arrow stream."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import functools
import re
from pathlib import Path
from typing import Any

from ..answers import Row, arrow_rows
from .database import Database

DIALECT = {
    r"time_bucket\('([^']*)', ([\w.]+)\)": r"toStartOfInterval(\2, INTERVAL \1)",
    r"\bfirst\(": "argMin(",
    r"\blast\(": "argMax(",
    r"\+00'": "'",
    r"SELECT DISTINCT ON \((\w+)\) (.*)": r"SELECT \2 LIMIT 1 BY \1",
}


class ClickHouse(Database):
    name = "ClickHouse"
    session: Any = None

    def start(self) -> None:
        from chdb.session import Session

        self.session = Session(str(self.directory / "data"))
        self.execute("SET output_format_arrow_string_as_string = 1", "SET session_timezone = 'UTC'")

    def stop(self) -> None:
        if self.session:
            self.session.close()

    def query(self, text: str) -> Any:
        return self.session.query(translate(text), "ArrowStream").bytes()

    def rows(self, answer: Any) -> list[Row]:
        import pyarrow

        if not answer:
            return []

        table = pyarrow.ipc.open_stream(answer).read_all()
        for position, field in enumerate(table.schema):
            # A DateTime comes as a number of seconds.
            if field.type == pyarrow.uint32():
                times = table.column(position).cast(pyarrow.int64()).cast(pyarrow.timestamp("s"))
                table = table.set_column(position, field.name, times)
        return arrow_rows(table)

    def load(self, table: str, csv: Path) -> None:
        settings = "date_time_input_format = 'best_effort'"
        self.execute(f"INSERT INTO {table} SELECT * FROM file('{csv}', CSV) SETTINGS {settings}")

    def stored_bytes(self) -> int:
        return self.integer("SELECT sum(bytes_on_disk) FROM system.parts WHERE active AND database = currentDatabase()")


@functools.cache
def translate(sql: str) -> str:
    for ours, theirs in DIALECT.items():
        sql = re.sub(ours, theirs, sql)
    return sql
