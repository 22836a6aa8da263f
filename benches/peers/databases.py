"""The databases that answer the suites of joins.py. Each has a data directory, and is called as in engines.py."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import abc
import dataclasses
import datetime
import decimal
import json
import pathlib
import re
import subprocess
import time
from typing import Any

from suites import Suite

# A node replays its log before it answers.
START_PATIENCE_S = 300
COPY_PIECE_BYTES = 1 << 20
INTEGER_OIDS = {20, 21, 23}
FLOAT_OIDS = {700, 701}
NUMERIC_OID = 1700
TIMESTAMP_OIDS = {1114, 1184}

Cell = None | int | float | decimal.Decimal | str
Row = list[Cell]


@dataclasses.dataclass
class Options:
    binary: pathlib.Path
    # Further arguments of `meridian start`.
    node_options: list[str]
    # Meridian's settings, each as `name=value`.
    settings: list[str]
    timeout_s: int
    # Meridian's indexes, each as `table(column)`.
    indexes: list[str] = dataclasses.field(default_factory=list)
    # Processes beside an access node. Without any, one process has both roles.
    data_nodes: int = 0


class Database(abc.ABC):
    @abc.abstractmethod
    def __init__(self, directory: pathlib.Path, options: Options) -> None: ...

    @abc.abstractmethod
    def load(self, suite: Suite) -> None: ...

    @abc.abstractmethod
    def query(self, sql: str) -> Any:
        """The whole answer, in the form that costs the client least."""

    @abc.abstractmethod
    def rows(self, answer: Any) -> list[Row]: ...

    @abc.abstractmethod
    def close(self) -> None: ...


class Meridian(Database):
    def __init__(self, directory: pathlib.Path, options: Options) -> None:
        self.log, self.indexes = directory / "log", options.indexes
        self.log.write_text("")
        self.node = self.start_node(directory / "node", options, ["--role=access"] if options.data_nodes else [])
        self.data_nodes: list[subprocess.Popen[bytes]] = []
        try:
            self.addresses = self.read_addresses(self.node)
            if options.data_nodes:
                self.start_cluster(directory, options)
            self.connection = self.connect()
            while self.count_data_nodes() < options.data_nodes:
                time.sleep(0.1)
            for setting in ["timezone='UTC'", f"statement_timeout={options.timeout_s * 1000}", *options.settings]:
                self.connection.execute(f"SET {setting}")
        except BaseException:
            self.stop()
            raise

    def start_node(self, directory: pathlib.Path, options: Options, flags: list[str]) -> subprocess.Popen[bytes]:
        listeners = [f"--{service}-listen=127.0.0.1:0" for service in ("sql", "cluster", "admin", "grpc")]
        command = [str(options.binary), "start", "--json", *listeners, "--data-dir", str(directory), *flags]
        with self.log.open("a") as log:
            return subprocess.Popen([*command, *options.node_options], stdout=subprocess.PIPE, stderr=log)

    def read_addresses(self, node: subprocess.Popen[bytes]) -> dict[str, str]:
        assert node.stdout
        line = node.stdout.readline()
        if not line:
            raise RuntimeError(f"the node did not start: {self.log.read_text()}")
        addresses: dict[str, str] = json.loads(line)
        return addresses

    def start_cluster(self, directory: pathlib.Path, options: Options) -> None:
        address = self.addresses["cluster"]
        subprocess.run([options.binary, "cluster", "init", f"--cluster={address}"], check=True, capture_output=True)
        for number in range(1, options.data_nodes + 1):
            flags = ["--role=data", f"--name=dn{number}", f"--join={address}"]
            self.data_nodes.append(self.start_node(directory / f"dn{number}", options, flags))
            self.read_addresses(self.data_nodes[-1])

    def count_data_nodes(self) -> int:
        for node in self.data_nodes:
            if node.poll() is not None:
                raise RuntimeError(f"a data node has ended: {self.log.read_text()}")
        return int(self.connection.execute("SELECT count(*) FROM timescaledb_information.data_nodes").fetchone()[0])

    def connect(self) -> Any:
        import psycopg

        self.url = f"postgresql://meridian@{self.addresses['sql']}/meridian"
        deadline = time.monotonic() + START_PATIENCE_S
        while True:
            try:
                return psycopg.connect(self.url, autocommit=True)
            except psycopg.OperationalError:
                if time.monotonic() > deadline or self.node.poll() is not None:
                    raise
                time.sleep(0.01)

    def load(self, suite: Suite) -> None:
        self.connection.execute("SET statement_timeout = 0")
        for statement in [*suite.tables().values(), *suite.statements(suite.layout)]:
            self.connection.execute(statement)
        # An index that is created after the load would still be built during the queries.
        for index in self.indexes:
            self.connection.execute(f"CREATE INDEX ON {index}")
        for table in suite.tables():
            statement = f"COPY {table} FROM STDIN (FORMAT csv, HEADER)"
            with suite.csv(table).open("rb") as file, self.connection.cursor().copy(statement) as copy:
                while piece := file.read(COPY_PIECE_BYTES):
                    copy.write(piece)
        for table in suite.orders:
            self.connection.execute(f"SELECT compress_chunk(c) FROM show_chunks('{table}') c")

    def query(self, sql: str) -> Any:
        result = self.connection.pgconn.exec_(sql.encode())
        if result.error_message:
            raise RuntimeError(result.error_message.decode())
        return result

    def rows(self, answer: Any) -> list[Row]:
        oids = list(enumerate(answer.ftype(column) for column in range(answer.nfields)))
        return [[from_text(answer.get_value(row, at), oid) for at, oid in oids] for row in range(answer.ntuples)]

    def plan(self, sql: str) -> str:
        return "\n".join(str(line) for (line,) in self.rows(self.query(f"EXPLAIN ANALYZE {sql}")))

    def rows_sent(self, sql: str) -> int | None:
        """The rows that left the data nodes, or None if the plan has no such count."""
        plan = self.query(f"EXPLAIN (ANALYZE, FORMAT JSON) {sql}").get_value(0, 0).decode()
        counts = re.findall(r'(?i)"rows returned":\s*(\d+)', plan)
        return sum(map(int, counts)) if counts else None

    def close(self) -> None:
        self.connection.close()
        self.stop()

    def stop(self) -> None:
        for node in [self.node, *self.data_nodes]:
            node.terminate()
            node.wait()


class DuckDb(Database):
    def __init__(self, directory: pathlib.Path, options: Options) -> None:
        import duckdb

        self.connection = duckdb.connect(str(directory / "data.duckdb"))
        self.connection.execute("SET enable_progress_bar = false")
        # The first answer imports pyarrow, which is no part of a query's time.
        self.query("SELECT 1")

    def load(self, suite: Suite) -> None:
        for table, create in suite.tables().items():
            # DuckDB computes with timestamptz through ICU, which is much slower and changes nothing in UTC.
            self.connection.execute(create.replace("timestamptz", "timestamp").replace("jsonb", "json"))
            self.connection.execute(f"COPY {table} FROM '{suite.csv(table)}' (HEADER)")
        for table, order in suite.orders.items():
            self.connection.execute(f"CREATE OR REPLACE TABLE {table} AS FROM {table} ORDER BY {order}")
        self.connection.execute("CHECKPOINT")

    def query(self, sql: str) -> Any:
        return self.connection.sql(sql).to_arrow_table()

    def rows(self, answer: Any) -> list[Row]:
        return from_arrow(answer)

    def close(self) -> None:
        self.connection.close()


class ClickHouse(Database):
    TYPES = {"timestamptz": "DateTime64(6, 'UTC')", "jsonb": "String", "float8": "Float64", " PRIMARY KEY": ""}
    # Outer joins and aggregates of no rows give NULL, as in SQL.
    SETTINGS = [
        "join_use_nulls = 1",
        "aggregate_functions_null_for_empty = 1",
        "output_format_arrow_string_as_string = 1",
        "session_timezone = 'UTC'",
    ]

    def __init__(self, directory: pathlib.Path, options: Options) -> None:
        from chdb.session import Session

        self.session: Any = Session(str(directory / "chdb"))
        for setting in [*self.SETTINGS, f"max_execution_time = {options.timeout_s}"]:
            self.session.query(f"SET {setting}")

    def load(self, suite: Suite) -> None:
        self.session.query("SET max_execution_time = 0")
        for table, create in suite.tables().items():
            first_column = create.partition("(")[2].split()[0]
            for ours, theirs in self.TYPES.items():
                create = create.replace(ours, theirs)
            self.session.query(f"{create} ENGINE = MergeTree ORDER BY ({suite.orders.get(table, first_column)})")
            self.session.query(f"INSERT INTO {table} FROM INFILE '{suite.csv(table)}' FORMAT CSVWithNames")
            self.session.query(f"OPTIMIZE TABLE {table} FINAL")

    def query(self, sql: str) -> Any:
        return self.session.query(sql, "ArrowStream").bytes()

    def rows(self, answer: Any) -> list[Row]:
        import pyarrow

        if not answer:
            return []
        table = pyarrow.ipc.open_stream(answer).read_all()
        for at, field in enumerate(table.schema):
            # Its DateTime comes as a number of seconds.
            if field.type == pyarrow.uint32():
                seconds = table.column(at).cast(pyarrow.int64()).cast(pyarrow.timestamp("s"))
                table = table.set_column(at, field.name, seconds)
        return from_arrow(table)

    def close(self) -> None:
        self.session.close()


def from_text(value: bytes | None, oid: int) -> Cell:
    if value is None:
        return None
    text = value.decode()
    if oid in INTEGER_OIDS:
        return int(text)
    if oid in FLOAT_OIDS:
        return float(text)
    if oid == NUMERIC_OID:
        return decimal.Decimal(text)
    return from_python(datetime.datetime.fromisoformat(text)) if oid in TIMESTAMP_OIDS else text


def from_arrow(table: Any) -> list[Row]:
    columns = (column.to_pylist() for column in table.columns)
    return [[from_python(value) for value in row] for row in zip(*columns, strict=True)]


def from_python(value: object) -> Cell:
    """Times become texts without a zone: all sessions are in UTC."""
    if isinstance(value, datetime.datetime):
        return str(value.replace(tzinfo=None))
    return value if value is None or isinstance(value, int | float | decimal.Decimal) else str(value)


DATABASES: dict[str, type[Database]] = {"meridian": Meridian, "duckdb": DuckDb, "clickhouse": ClickHouse}
