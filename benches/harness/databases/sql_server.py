"""A server with PostgreSQL's protocol. Queries use the simple protocol, and their results stay text until compared."""

import abc
import contextlib
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

from ..answers import Row, to_cell
from .server import Send, Server

BLOCK_BYTES = 1 << 20
# The conversion of a value from text, by the OID of its type. Other types stay strings.
PARSERS: dict[int, Callable[[str], object]] = {
    16: lambda text: text == "t",
    **dict.fromkeys([20, 21, 23], int),
    **dict.fromkeys([700, 701], float),
    **dict.fromkeys([1114, 1184], datetime.fromisoformat),
    1700: Decimal,
}


class SqlServer(Server):
    @abc.abstractmethod
    def url(self, node: int = 0) -> str: ...

    @abc.abstractmethod
    def organize(self, table: str) -> None:
        """Gives an empty table of readings the layout that a user would choose."""

    @abc.abstractmethod
    def compact(self, table: str) -> None: ...

    def connect(self, url: str) -> Any:
        import psycopg

        return psycopg.connect(url, autocommit=True, prepare_threshold=None)

    def open_session(self) -> bool:
        self.connection = self.connect(self.url())
        self.execute("SET timezone = 'UTC'", "SET statement_timeout = '10min'")
        return True

    def query(self, text: str) -> Any:
        if text.startswith("COPY"):
            with self.connection.cursor() as cursor:
                with cursor.copy(text) as copy:
                    while copy.read():
                        pass
                return cursor.rowcount

        result = self.connection.pgconn.exec_(text.encode())
        if result.error_message:
            raise RuntimeError(f"{self.name}: {result.error_message.decode()}in: {text[:300]}")
        return result

    def rows(self, answer: Any) -> list[Row]:
        """The answer of a COPY is the number of its rows."""
        if isinstance(answer, int):
            return [[answer]]

        rows: list[Row] = [[] for _ in range(answer.ntuples)]
        for column in range(answer.nfields):
            parse = PARSERS.get(answer.ftype(column), str)
            for number, row in enumerate(rows):
                value = answer.get_value(number, column)
                row.append(None if value is None else to_cell(parse(value.decode())))
        return rows

    def check_count(self, source: str, expected: int) -> None:
        found = self.integer(f"SELECT count(*) FROM {source}")
        if found != expected:
            raise RuntimeError(f"{source}: {found} rows instead of {expected}")

    def load(self, table: str, csv: Path, options: str = "FORMAT csv") -> None:
        with self.connection.cursor().copy(f"COPY {table} FROM STDIN ({options})") as copy, csv.open("rb") as file:
            while block := file.read(BLOCK_BYTES):
                copy.write(block)

    def copy(self, table: str, batches: Iterable[bytes], connection: Any = None) -> None:
        """Each batch of CSV is a statement of its own."""
        for batch in batches:
            with (connection or self.connection).cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv)") as copy:
                copy.write(batch)

    @contextlib.contextmanager
    def sender(self, protocol: str, table: str = "", node: int = 0) -> Iterator[Send]:
        """A connection of its own. `protocol` is copy, sql, or transaction for SQL between BEGIN and COMMIT."""
        with self.connect(self.url(node)) as connection:

            def send(request: bytes) -> None:
                if protocol == "copy":
                    self.copy(table, [request], connection)
                elif protocol == "transaction":
                    with connection.transaction():
                        connection.execute(request)
                else:
                    connection.execute(request)

            yield send

    def pgbench(self, *options: str, scripts: Sequence[str] = ()) -> str:
        """Runs in the server's directory, and returns the report. Without scripts, pgbench takes its built-in one."""
        command = ["pgbench", *options]
        for number, script in enumerate(scripts):
            # pgbench misreads a variable at the very end of a file.
            (self.directory / f"script{number}").write_text(f"{script}\n")
            command.append(f"--file=script{number}")

        done = subprocess.run([*command, self.url()], cwd=self.directory, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"pgbench on {self.name}: {done.stderr}")
        return done.stdout
