"""PostgreSQL, from the programs on the path. It sorts strings by their bytes, as Meridian does."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Sequence

from .server import HOST, cpu_seconds_of
from .sql_server import SqlServer

# PostgreSQL does not run as root, so root starts it as `nobody`.
NOBODY = 65_534
TUNED = ["shared_buffers=512MB", "max_wal_size=2GB", "jit=off", "max_connections=420"]
TIME_BUCKET = """CREATE FUNCTION time_bucket(interval, timestamptz) RETURNS timestamptz
    LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN date_bin($1, $2, '2000-01-03')"""


class Postgres(SqlServer):
    name = "PostgreSQL"
    stop_signal = signal.SIGQUIT

    def __init__(self, port: int, settings: Sequence[str]) -> None:
        super().__init__()
        self.port = port
        self.settings = ["timezone=UTC", *settings]

    def start(self) -> None:
        user = NOBODY if os.geteuid() == 0 else None
        if user:
            shutil.chown(self.directory, user)
        initdb = ["initdb", "--username=meridian", "--auth=trust", "--locale=C", "--encoding=UTF8", "data"]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, cwd=self.directory, user=user)

        address = ["-h", HOST, "-p", str(self.port), "-k", ""]
        self.spawn(0, ["postgres", "-D", "data", *address, *(f"--{setting}" for setting in self.settings)], user)
        self.wait_for(self.open_session)
        self.execute(TIME_BUCKET)

    def url(self, node: int = 0) -> str:
        return f"postgresql://meridian@{HOST}:{self.port}/postgres?sslmode=disable"

    def cpu_seconds(self) -> list[float]:
        """A backend that ends meanwhile would count twice or not at all, so the sum is then taken again."""
        postmaster = self.processes[0].pid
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
