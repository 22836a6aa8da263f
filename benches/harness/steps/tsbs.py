"""TSBS "cpu-only" beside the embedded peers: loading, compressing, size and queries, by wall time."""

import contextlib
import json
import os
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ..comparison import Outcome, compare
from ..databases import ClickHouse, Database, DuckDb, Meridian
from ..meter import wall_s
from ..report.figures import OURS
from ..run import Run, Step
from ..shape import Shape

# The queries of each kind, which differ in their literals.
QuerySets = dict[str, list[str]]


def tsbs(run: Run, decimals: int) -> None:
    options = [*workload(run), f"--decimals={decimals}"]
    kinds = json.loads(run.bench_output("sql", *options, f"--runs={run.repeats(20)}"))
    sets = {kind["name"]: kind["queries"] for kind in kinds}
    sets["count(*)"] = ["SELECT count(*) FROM cpu"] * run.repeats(20)

    databases = {database.name: database for database in (run.meridian(), DuckDb(), ClickHouse())}
    with generated(run, options) as csv:
        compare(run, databases, partial(measure_database, run, options, csv, sets))


def measure_database(run: Run, options: list[str], csv: Path, sets: QuerySets, database: Database) -> Outcome:
    if isinstance(database, Meridian):
        load_s = run.bench("ingest", f"--url={database.url()}", *options)["time"]
        loaded_bytes = database.stored_bytes()
        compress_s = run.bench("compress", f"--url={database.url()}")["compress time"]
    else:
        load_s = load_peer(database, csv)
        loaded_bytes = database.stored_bytes()
        compress_s = wall_s(Shape(1, "tsbs").execute, database, "loaded")

    row_count = database.integer("SELECT count(*) FROM cpu")
    figures = {
        "load, rows/s": row_count / load_s,
        "bytes a row, loaded": loaded_bytes / row_count,
        "compress, rows/s": row_count / compress_s,
        "bytes a row, compressed": database.stored_bytes() / row_count,
    }
    for name, queries in sets.items():
        # The first pass fills the caches.
        times_ms = query_times_ms(run, database, queries * 2)[len(queries) :]
        figures[f"{name}, ms"] = statistics.median(times_ms)
    return figures, {name: database.ask(queries[-1]) for name, queries in sets.items()}


def query_times_ms(run: Run, database: Database, queries: list[str]) -> list[float]:
    if isinstance(database, Meridian):
        # `bench` releases each row when it has read it, where libpq would copy all rows into one result.
        return list(json.loads(run.bench_output("time", f"--url={database.url()}", stdin=json.dumps(queries))))
    return [1000 * wall_s(database.query, query) for query in queries]


def event_loops(run: Run) -> None:
    options = workload(run, hours=24)
    for _ in range(run.repeats(5)):
        for event_loop, name in (("portable", OURS), ("io_uring", "io_uring")):
            with run.meridian(f"data.event_loop={event_loop}") as node:
                url = f"--url={node.url()}"
                run.record("COPY, rows/s", run.bench("ingest", url, *options)["rate"], name)
                run.bench("compress", url)

                figures = run.bench("queries", url, *options, f"--runs={run.repeats(20)}")
                medians = [value for figure, value in figures.items() if figure.endswith(" p50")]
                run.record("queries, ms", statistics.geometric_mean(medians), name)


def workload(run: Run, hours: int = 72) -> list[str]:
    """The options of `bench`. The queries need eight hosts and more than twelve hours."""
    return [f"--hosts={run.scaled(100, least=8)}", f"--hours={min(hours, 13) if run.is_smoke else hours}"]


@contextlib.contextmanager
def generated(run: Run, options: list[str]) -> Iterator[Path]:
    with tempfile.NamedTemporaryFile(suffix=".csv") as csv:
        subprocess.run([run.binary.with_name("bench"), "generate", *options], check=True, stdout=csv)
        # Otherwise the kernel would write the file during a measurement.
        os.fsync(csv.fileno())
        yield Path(csv.name)


def load_peer(peer: Database, csv: Path) -> float:
    """Returns the seconds of the load."""
    Shape(1, "tsbs").execute(peer, "schema")
    return wall_s(peer.load, "cpu", csv)


STEPS: dict[str, Step] = {
    "tsbs": partial(tsbs, decimals=0),
    "decimals": partial(tsbs, decimals=2),
    "event-loops": event_loops,
}
