"""A node or a cluster of Meridian. No other module starts one."""

import contextlib
import json
import re
import signal
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from .server import HOST, ROUTES, Send, http_get, http_sender, read_metric
from .sql_server import SqlServer

LISTENERS = ["sql", "grpc", "cluster", "admin"]
# Nodes that share their cores must not take one another for dead.
PATIENT = ["cluster.dead_after=60s", "data.hung_after=60s", "data.memory_wait=60s"]


@dataclass(frozen=True)
class Topology:
    """The number of processes with each role. Nodes are numbered from 0, in the order of these fields."""

    both: int = 0
    access: int = 0
    data: int = 0
    replicas: int = 1

    def roles(self) -> list[str]:
        return ["all"] * self.both + ["access"] * self.access + ["data"] * self.data


class Meridian(SqlServer):
    """In a cluster, each node has one shard."""

    name = "Meridian"

    def __init__(self, binary: Path, ports: Iterator[int], topology: Topology, settings: Sequence[str]) -> None:
        super().__init__()
        self.binary = binary
        self.topology = topology
        self.settings = list(settings)
        self.niceness = 0
        self.url_options = {"sslmode": "disable"}
        self.roles = topology.roles()
        self.ports = [{listener: next(ports) for listener in LISTENERS} for _ in self.roles]

    def start(self) -> None:
        for node in range(len(self.roles)):
            self.start_node(node)
        if len(self.roles) > 1:
            self.wait_for(lambda: self.cluster_command("init", f"--replication-factor={self.topology.replicas}"))

        self.wait_for(lambda: [http_get(ports["admin"], "/health/ready") for ports in self.ports])
        self.wait_for(self.open_session)
        data_nodes = self.topology.both + self.topology.data
        self.wait_for(lambda: self.integer("SELECT count(*) FROM timescaledb_information.data_nodes") == data_nodes)

    def start_node(self, node: int) -> None:
        keys = [f"node.role={self.roles[node]}", f"node.data_dir=node{node}"]
        keys += [f"{listener}.listen={self.address(listener, node)}" for listener in LISTENERS]
        if len(self.roles) > 1:
            seeds = [self.address("cluster", seed) for seed, role in enumerate(self.roles) if role != "data"]
            keys += [f"node.name=node{node}", f"cluster.join={','.join(seeds)}", "data.shards=1"]

        # The last value of a key counts.
        values = dict(setting.split("=", 1) for setting in [*keys, *self.settings])
        command = [str(self.binary), "start", *(f"--set={key}={value}" for key, value in values.items())]
        self.spawn(node, ["nice", f"--adjustment={self.niceness}", *command])

    def restart(self, *settings: str) -> None:
        """For a single node. The settings replace earlier ones of their keys."""
        self.stop_node(0, signal.SIGTERM)
        self.settings += settings
        self.start()

    def cluster_command(self, *arguments: str) -> str:
        command = [str(self.binary), "cluster", *arguments, f"--cluster={self.address('cluster')}"]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def status(self) -> Any:
        return json.loads(self.cluster_command("status", "--json"))

    def address(self, listener: str, node: int = 0) -> str:
        return f"{HOST}:{self.ports[node][listener]}"

    def url(self, node: int = 0) -> str:
        return f"postgresql://meridian@{self.address('sql', node)}/meridian?{urlencode(self.url_options)}"

    @contextlib.contextmanager
    def sender(self, protocol: str, table: str = "", node: int = 0) -> Iterator[Send]:
        """`protocol` may also be lines or remote, whose requests choose their table."""
        port = self.ports[node]["grpc"]
        sender = http_sender(port, protocol) if protocol in ROUTES else super().sender(protocol, table, node)
        with sender as send:
            yield send

    def post(self, protocol: str, requests: Iterable[bytes]) -> None:
        with self.sender(protocol) as send:
            for request in requests:
                send(request)

    def organize(self, table: str) -> None:
        slots = max(16, 4 * self.topology.data)
        self.execute(
            f"SELECT create_hypertable('{table}', 'time', 'device', {slots}, chunk_time_interval => interval '1 day')",
            f"ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
        )

    def compact(self, table: str) -> None:
        self.execute(f"SELECT compress_chunk(chunk) FROM show_chunks('{table}') chunk")

    def stored_bytes(self) -> int:
        """The files of the chunks. The log is left out, since it has a fixed size."""
        return sum(path.stat().st_blocks * 512 for path in self.directory.glob("**/chunks/**/*") if path.is_file())

    def sync_count(self) -> float:
        return sum(read_metric(ports["admin"], "meridian_wal_sync_duration_seconds_count") for ports in self.ports)

    def memory_mib(self, field: str) -> float:
        """The first node's resident memory: `VmRSS` now, or `VmHWM` at its peak."""
        status = Path(f"/proc/{self.processes[0].pid}/status").read_text()
        return int(re.findall(rf"{field}:\s+(\d+)", status)[0]) / 1024
