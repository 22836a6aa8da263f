"""A database in processes of its own, which listen on loopback."""

import contextlib
import http.client
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from .database import Database

HOST = "127.0.0.1"
# A node replays its log before it answers.
PATIENCE_S = 300
ROUTES = {
    "lines": ("/write?precision=ms", {}),
    "remote": ("/api/v1/write", {"Content-Encoding": "snappy"}),
}

# Sends one request, and waits for its acknowledgement.
Send = Callable[[bytes], object]


class Server(Database):
    # The data is deleted afterwards, so a clean stop would only take time.
    stop_signal = signal.SIGKILL

    def __init__(self) -> None:
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def spawn(self, node: int, command: list[str], user: int | None = None) -> None:
        with (self.directory / "log").open("a") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory, user=user)

    def stop(self) -> None:
        for node in list(self.processes):
            self.stop_node(node, self.stop_signal)

    def stop_node(self, node: int, stop_signal: signal.Signals) -> None:
        self.processes[node].send_signal(stop_signal)
        self.processes[node].wait()
        del self.processes[node]

    def wait_for(self, condition: Callable[[], object]) -> None:
        """An error counts as "not yet". The wait fails at once if a process ends."""
        deadline = time.monotonic() + PATIENCE_S
        last_error = None
        while time.monotonic() < deadline and all(process.poll() is None for process in self.processes.values()):
            try:
                if condition():
                    return
            except Exception as error:
                last_error = error
            time.sleep(0.2)

        log = (self.directory / "log").read_text()
        raise RuntimeError(f"{self.name} did not become ready. Its log ends with:\n{log[-4000:]}") from last_error

    def cpu_seconds(self) -> list[float]:
        return [cpu_seconds_of(self.processes[node].pid) for node in sorted(self.processes)]


def free_ports(first: int) -> Iterator[int]:
    for port in range(first, 65_536):
        with contextlib.suppress(OSError):
            socket.create_server((HOST, port)).close()
            yield port


def cpu_seconds_of(pid: int) -> float:
    """The processor time of a process and of its ended children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    children_ticks = int(fields[13]) + int(fields[14])

    # The clock that clock_getcpuclockid(3) gives on Linux. Python lacks that function.
    return time.clock_gettime(~pid << 3 | 2) + children_ticks / os.sysconf("SC_CLK_TCK")


def http_get(port: int, path: str) -> str:
    with contextlib.closing(http.client.HTTPConnection(HOST, port)) as connection:
        connection.request("GET", path)
        return read_response(connection)


@contextlib.contextmanager
def http_sender(port: int, protocol: str) -> Iterator[Send]:
    path, headers = ROUTES[protocol]
    with contextlib.closing(http.client.HTTPConnection(HOST, port)) as connection:

        def send(body: bytes) -> None:
            connection.request("POST", path, body, headers)
            read_response(connection)

        yield send


def read_response(connection: http.client.HTTPConnection) -> str:
    response = connection.getresponse()
    text = response.read().decode()
    if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
        raise RuntimeError(f"{response.status} {text}")
    return text


def read_metric(port: int, name: str) -> float:
    lines = http_get(port, "/metrics").splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))
