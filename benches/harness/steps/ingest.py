"""Rates of writes that `bench` sends, by wall time.

Each load has a new server, so that its merges slow no later one. Each round measures all databases, so that a slow
minute of the machine does not hit only one.
"""

from ..databases import DuckDb, Meridian, SqlServer
from ..report.figures import DUCKDB, POSTGRES, Figures
from ..run import Run, Step
from .tsbs import generated, load_peer, workload

ROUNDS = 3
GRPC_COMMANDS = ["sdk-write", "points"]


def ingest(run: Run) -> None:
    options = workload(run)
    with generated(run, options) as csv:
        for _ in range(run.repeats(ROUNDS)):
            copy = bench_on(run, run.meridian(), "ingest", *options)
            run.record("COPY, rows/s", copy["rate"])
            run.record("SDK, rows/s", bench_on(run, run.meridian(), "sdk-write", *options)["rate"])
            with DuckDb() as peer:
                run.record("COPY, rows/s", copy["rows"] / load_peer(peer, csv), DUCKDB)


def inserts(run: Run) -> None:
    for _ in range(run.repeats(ROUNDS)):
        for name, method, hours in (("single, rows/s", "prepared", 1), ("pipelines, rows/s", "pipeline", 4)):
            command = ["ingest", "--key", f"--method={method}", *workload(run, hours)]
            run.record(name, bench_on(run, run.meridian(), *command)["rate"])
            run.record(name, bench_on(run, run.postgres([]), *command, "--plain")["rate"], POSTGRES)


def keys(run: Run) -> None:
    command = ["pgbench", f"--scale={run.scaled(10, least=1)}", f"--seconds={run.repeats(10)}"]
    for server in (run.meridian(), run.postgres([])):
        for script, rate in bench_on(run, server, *command).items():
            run.record(f"{script}, transactions/s", rate, server.name)

    run.record_all(bench_on(run, run.meridian(), "keys", f"--rows={run.scaled(1_000_000)}"))
    run.record_all(bench_on(run, run.meridian(), "points", *workload(run, hours=3)))


def bench_on(run: Run, server: SqlServer, command: str, *arguments: str) -> Figures:
    with server:
        url = server.url()
        if isinstance(server, Meridian) and command in GRPC_COMMANDS:
            url = f"http://{server.address('grpc')}"
        return run.bench(command, f"--url={url}", *arguments)


STEPS: dict[str, Step] = {"ingest": ingest, "inserts": inserts, "keys": keys}
