"""The servers of the benchmarks, on loopback. A server's cost is the processor time of all its processes."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import abc
import contextlib
import http.client
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Self

HOST = "127.0.0.1"
START_PATIENCE_S = 300
# PostgreSQL refuses to run as root, so root starts it as `nobody`.
NOBODY = 65_534
# A node has consecutive ports for these.
LISTENERS = ["sql", "grpc", "cluster", "admin"]
ROUTES = {
    "lines": ("/write?precision=ms", {}),
    "remote": ("/api/v1/write", {"Content-Encoding": "snappy"}),
}


class Server(abc.ABC):
    stop_signal = signal.SIGKILL

    def __init__(self, first_port: int) -> None:
        self.first_port = first_port
        self.children: list[subprocess.Popen[bytes]] = []

    @abc.abstractmethod
    def start(self) -> None: ...

    def __enter__(self) -> Self:
        self.directory = Path(tempfile.mkdtemp())
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.start()
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        for child in self.children:
            child.send_signal(self.stop_signal)
        for child in self.children:
            child.wait()
        shutil.rmtree(self.directory)

    def spawn(self, *command: str | Path, user: int | None = None) -> None:
        with (self.directory / "log").open("a") as log:
            self.children.append(subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory, user=user))

    def wait_for(self, is_ready: Callable[[], object]) -> None:
        import psycopg

        deadline = time.monotonic() + START_PATIENCE_S
        while time.monotonic() < deadline and all(child.poll() is None for child in self.children):
            with contextlib.suppress(OSError, RuntimeError, psycopg.Error):
                if is_ready():
                    return
            time.sleep(0.2)
        raise RuntimeError(f"the server did not start: {(self.directory / 'log').read_text()[-4000:]}")

    def port(self, listener: str, node: int = 0) -> int:
        return self.first_port + len(LISTENERS) * node + LISTENERS.index(listener)

    def cpu_seconds(self) -> list[float]:
        """The processor time of each node so far."""
        return [cpu_seconds_of(child.pid) for child in self.children]

    def cost(self, work: Callable[..., object], *arguments: object) -> float:
        """The processor seconds that all nodes take during a call."""
        before = sum(self.cpu_seconds())
        work(*arguments)
        return sum(self.cpu_seconds()) - before

    def wait_until_idle(self) -> None:
        """Waits for flushes and merges: until the nodes take less than a tenth of a core."""
        self.wait_for(lambda: self.cost(time.sleep, 0.3) < 0.03)

    def get(self, path: str, listener: str, node: int = 0) -> str:
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port(listener, node))) as connection:
            connection.request("GET", path)
            return response_of(connection)

    def post(self, protocol: str, batches: Iterable[bytes], node: int = 0) -> None:
        path, headers = ROUTES[protocol]
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port("grpc", node))) as connection:
            for batch in batches:
                connection.request("POST", path, batch, headers)
                response_of(connection)


class SqlServer(Server):
    database = "meridian"

    def url(self, node: int = 0) -> str:
        return f"postgresql://meridian@{HOST}:{self.port('sql', node)}/{self.database}?sslmode=disable"

    def connect(self, node_count: int = 1) -> bool:
        import psycopg

        self.connections: list[Any] = [
            psycopg.connect(self.url(node), autocommit=True, prepare_threshold=None) for node in range(node_count)
        ]
        return True

    def execute(self, *statements: str) -> None:
        for statement in statements:
            self.connections[0].execute(statement)

    def count(self, rows: str) -> int:
        return int(self.connections[0].execute(f"SELECT count(*) FROM {rows}").fetchone()[0])

    def check_count(self, rows: str, expected: int) -> None:
        if (found := self.count(rows)) != expected:
            raise RuntimeError(f"{rows}: {found} rows instead of {expected}")

    def copy(self, table: str, batches: Iterable[bytes], node: int = 0) -> None:
        copy_through(self.connections[node], table, batches)

    def connect_and_copy(self, table: str, batches: Iterable[bytes], node: int = 0) -> None:
        import psycopg

        with psycopg.connect(self.url(node), autocommit=True) as connection:
            copy_through(connection, table, batches)

    @abc.abstractmethod
    def organize(self, table: str) -> None:
        """Gives an empty table of readings the layout that a user would choose."""

    @abc.abstractmethod
    def compact(self, table: str) -> None: ...


class Meridian(SqlServer):
    """One process, or with `data_nodes` a cluster whose data nodes have one shard each."""

    def __init__(
        self,
        first_port: int,
        binary: Path,
        settings: list[str],
        access_nodes: int = 1,
        data_nodes: int = 0,
        replicas: int = 1,
    ) -> None:
        super().__init__(first_port)
        self.binary, self.settings = binary, settings
        self.access_nodes, self.data_nodes, self.replicas = access_nodes, data_nodes, replicas

    def start(self) -> None:
        self.start_node(f"node.role={'access' if self.data_nodes else 'all'}")
        first = f"{HOST}:{self.port('cluster')}"
        if self.data_nodes:
            init = [str(self.binary), "cluster", "init", f"--cluster={first}", f"--replication-factor={self.replicas}"]
            self.wait_for(lambda: subprocess.run(init, capture_output=True).returncode == 0)
        for _ in range(1, self.access_nodes):
            self.start_node("node.role=access", f"cluster.join={first}")
        for _ in range(self.data_nodes):
            self.start_node("node.role=data", "data.shards=1", f"cluster.join={first}")
        self.wait_for(lambda: [self.get("/health/ready", "admin", node) for node in range(len(self.children))])
        self.wait_for(lambda: self.connect(self.access_nodes))
        self.wait_for(lambda: self.count("timescaledb_information.data_nodes") >= self.data_nodes)

    def restart(self, settings: list[str]) -> None:
        """Starts a single process again, with its data and other settings."""
        (node,) = self.children
        node.terminate()
        node.wait()
        self.children, self.settings = [], settings
        self.start()

    def start_node(self, *settings: str) -> None:
        node = len(self.children)
        addresses = [f"{listener}.listen={HOST}:{self.port(listener, node)}" for listener in LISTENERS]
        # Nodes that share their cores must not take one another for dead.
        patience = ["cluster.dead_after=60s", "data.hung_after=60s", "data.memory_wait=60s"]
        keys = [f"node.data_dir=node{node}", *addresses, *patience, *settings, *self.settings]
        self.spawn(self.binary, "start", *(f"--set={key}" for key in keys))

    def organize(self, table: str) -> None:
        slots = max(16, 4 * self.data_nodes)
        self.execute(
            f"SELECT create_hypertable('{table}', 'time', 'device', {slots}, chunk_time_interval => interval '1 day')",
            f"ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
        )

    def compact(self, table: str) -> None:
        self.execute(f"SELECT compress_chunk(chunk) FROM show_chunks('{table}') chunk")

    def sync_count(self) -> float:
        return metric(self.get("/metrics", "admin"), "meridian_wal_sync_duration_seconds_count")

    def peak_memory_mib(self) -> float:
        status = Path(f"/proc/{self.children[0].pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024


class Postgres(SqlServer):
    database, stop_signal = "postgres", signal.SIGQUIT

    def __init__(self, first_port: int, binaries: Path, connections_max: int) -> None:
        super().__init__(first_port)
        self.binaries, self.connections_max = binaries, connections_max

    def start(self) -> None:
        user = NOBODY if os.geteuid() == 0 else None
        if user:
            shutil.chown(self.directory, user)
        options = ["--username=meridian", "--auth=trust", "--locale=C", "--encoding=UTF8", "--no-sync"]
        self.spawn(self.binaries / "initdb", *options, "data", user=user)
        self.children.pop().wait()
        address = ["-h", HOST, "-p", str(self.port("sql")), "-k", "", "-N", str(self.connections_max)]
        tuning = ["--shared_buffers=512MB", "--max_wal_size=2GB", "--timezone=UTC", "--jit=off"]
        self.spawn(self.binaries / "postgres", "-D", "data", *address, *tuning, user=user)
        self.wait_for(self.connect)

    def cpu_seconds(self) -> list[float]:
        """A backend that ends meanwhile would count twice or not at all, so the sum is then taken again."""
        postmaster = self.children[0].pid
        listing = ["ps", "-o", "pid=", "--ppid", str(postmaster)]
        while True:
            backends = subprocess.check_output(listing).split()
            with contextlib.suppress(OSError):
                seconds = sum(map(cpu_seconds_of, [postmaster, *map(int, backends)]))
                if subprocess.check_output(listing).split() == backends:
                    return [seconds]

    def organize(self, table: str) -> None:
        self.execute(f"CREATE INDEX ON {table} (time)")

    def compact(self, table: str) -> None:
        self.execute(f"VACUUM ANALYZE {table}", "CHECKPOINT")


class VictoriaMetrics(Server):
    def start(self) -> None:
        address = f"-httpListenAddr={HOST}:{self.port('grpc')}"
        self.spawn("victoria-metrics", address, "-storageDataPath=data", "-memory.allowedBytes=3GB")
        self.wait_for(lambda: self.get("/health", "grpc"))

    def load(self, protocol: str, batches: Iterable[bytes], count: int) -> None:
        """It answers before it has stored the points, so a load ends with a flush."""
        self.post(protocol, batches)
        self.get("/internal/force_flush", "grpc")
        self.wait_for(lambda: metric(self.get("/metrics", "grpc"), "vm_rows_added_to_storage_total") == count)


def copy_through(connection: Any, table: str, batches: Iterable[bytes]) -> None:
    for batch in batches:
        with connection.cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv)") as copy:
            copy.write(batch)


def cpu_seconds_of(pid: int) -> float:
    """The processor time of a process and of its ended children."""
    children_ticks = sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]))
    # The clock that clock_getcpuclockid(3) gives on Linux. Python lacks that function.
    return time.clock_gettime(~pid << 3 | 2) + children_ticks / os.sysconf("SC_CLK_TCK")


def metric(page: str, name: str) -> float:
    return sum(float(line.split()[-1]) for line in page.splitlines() if line.startswith(name))


def response_of(connection: http.client.HTTPConnection) -> str:
    response = connection.getresponse()
    text = response.read().decode()
    if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
        raise RuntimeError(f"{response.status} {text}")
    return text
