"""The programs and sizes that a step works with, and the figures that it records."""

import json
import re
import statistics
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from .databases import Meridian, Postgres, Topology, VictoriaMetrics, meridian, postgres
from .report.figures import OURS, Figures, Result

ONE_NODE = Topology(both=1)


@dataclass
class Run:
    binary: Path
    ports: Iterator[int]
    is_smoke: bool
    scale: float
    # Settings of all nodes, each as KEY=VALUE.
    settings: list[str]
    # A regular expression for the names of queries and loads.
    wanted: str
    samples: dict[str, dict[str, list[float]]] = field(default_factory=dict)

    def scaled(self, count: int, least: int = 10) -> int:
        return max(least, int(count * self.scale))

    def repeats(self, count: int) -> int:
        """A number of rounds or of seconds, which is 1 in a smoke run."""
        return 1 if self.is_smoke else count

    def wants(self, name: str) -> bool:
        return re.search(self.wanted, name) is not None

    def meridian(self, *settings: str, topology: Topology = ONE_NODE, is_patient: bool = True) -> Meridian:
        defaults = meridian.PATIENT if is_patient else []
        # Each node fills its log with zeros when it starts.
        small_log = ["data.wal_file=1MiB"] if self.is_smoke else []
        return Meridian(self.binary, self.ports, topology, [*defaults, *settings, *small_log, *self.settings])

    def postgres(self, settings: Sequence[str] = postgres.TUNED) -> Postgres:
        return Postgres(next(self.ports), settings)

    def victoria(self) -> VictoriaMetrics:
        return VictoriaMetrics(next(self.ports))

    def bench_output(self, *arguments: str, stdin: str = "") -> str:
        return output(self.binary.with_name("bench"), *arguments, stdin=stdin)

    def bench(self, *arguments: str) -> Figures:
        return {figure["name"]: figure["value"] for figure in json.loads(self.bench_output(*arguments, "--json"))}

    def record(self, name: str, value: float, database: str = OURS) -> None:
        """Of several values with one name, the median counts. The report compares databases by these names."""
        self.samples.setdefault(database, {}).setdefault(name, []).append(value)

    def record_all(self, figures: Figures, database: str = OURS) -> None:
        for name, value in figures.items():
            self.record(name, value, database)

    def result(self) -> Result:
        return {
            database: {name: statistics.median(values) for name, values in samples.items()}
            for database, samples in self.samples.items()
        }


Step = Callable[[Run], None]


def output(*command: str | Path, stdin: str = "") -> str:
    return subprocess.run(command, check=True, input=stdin, stdout=subprocess.PIPE, text=True).stdout.strip()
