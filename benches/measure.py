#!/usr/bin/env python3
"""Measures every figure of docs/performance.md beside its peer, and writes the page's tables and its chart.

    cargo build --release --workspace --bins
    python3 benches/measure.py [--only STEP,STEP]

The script starts its own servers on loopback, with their data in TMPDIR and in target/joins. It needs PostgreSQL 15
with pgbench, and a machine with nothing else to do. Each step's result is kept in docs/performance.json at once.
"""

import argparse
import contextlib
import json
import os
import platform
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent / "peers"))
import compare  # noqa: E402
import databases  # noqa: E402
import engines  # noqa: E402
import environment  # noqa: E402
import page  # noqa: E402
from page import CLICKHOUSE, DUCKDB, OURS, POSTGRES, Figures, Result  # noqa: E402

BENCHES = environment.ROOT / "benches"
DOCS = environment.ROOT / "docs"
SMOKE = environment.ROOT / "target" / "smoke"
# PostgreSQL refuses to run as root, so root starts it as `nobody`.
NOBODY = 65_534
START_PATIENCE_S = 30
STATEMENT_TIMEOUT_S = 300
DATABASE_NAMES = {"meridian": OURS, "duckdb": DUCKDB, "clickhouse": CLICKHOUSE}


@dataclass(frozen=True)
class Sizes:
    """The amount of work in each step. The method in docs/performance.md names the defaults."""

    hosts: int = 100
    hours: int = 72
    # Queries of each kind in TSBS.
    queries: int = 20
    # Scale of the fleet and of TPC-H.
    scale: float = 1
    # Repetitions of a load. The median counts.
    rounds: int = 3
    pgbench_scale: int = 10
    pgbench_seconds: int = 10
    key_rows: int = 1_000_000
    backup_rows: int = 10_000_000
    # Time to wait for a quiet machine before a measurement.
    patience_s: int = compare.QUIET_PATIENCE_S


SMOKE_SIZES = Sizes(
    hosts=8,
    hours=13,
    queries=1,
    scale=0.01,
    rounds=1,
    pgbench_scale=1,
    pgbench_seconds=1,
    key_rows=2000,
    backup_rows=50_000,
    patience_s=0,
)


@dataclass(frozen=True)
class Run:
    # The directory of `meridian` and `bench`.
    binaries: Path
    postgres_binaries: Path
    sizes: Sizes

    def shape(self, hours: int | None = None) -> list[str]:
        return [f"--hosts={self.sizes.hosts}", f"--hours={hours or self.sizes.hours}"]

    def bench(self, *arguments: str) -> Figures:
        return {
            item["name"]: item["value"] for item in json.loads(output(self.binaries / "bench", *arguments, "--json"))
        }

    def on_node(self, command: str, *arguments: str) -> Figures:
        """Runs a command of `bench` on a new node. The node ends with it, so its merges slow no later measurement."""
        options = databases.Options(self.binaries / "meridian", [], [], STATEMENT_TIMEOUT_S)
        with (
            tempfile.TemporaryDirectory() as directory,
            contextlib.closing(databases.Meridian(Path(directory), options)) as node,
        ):
            url = f"http://{node.addresses['grpc']}" if command in ("sdk-write", "points") else node.url
            return self.bench(command, f"--url={url}", *arguments)

    def on_postgres(self, command: str, *arguments: str) -> Figures:
        with postgres(self.postgres_binaries) as url:
            return self.bench(command, f"--url={url}", *arguments)

    def medians(self, measure: Callable[[], Result]) -> Result:
        """Each round measures all databases, so that a slow minute of the machine does not hit only one."""
        rounds = [measure() for _ in range(self.sizes.rounds)]
        return {
            database: {name: statistics.median(one[database][name] for one in rounds) for name in figures}
            for database, figures in rounds[0].items()
        }


@contextlib.contextmanager
def postgres(binaries: Path) -> Iterator[str]:
    """The URL of a new server with default settings. It sorts texts by their bytes, as Meridian does."""
    with tempfile.TemporaryDirectory() as directory:
        owner: dict[str, Any] = {}
        if os.geteuid() == 0:
            os.chown(directory, NOBODY, NOBODY)
            owner = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
        initdb = [str(binaries / "initdb"), "--username=meridian", "--auth=trust", "--locale=C", "--encoding=UTF8"]
        subprocess.run([*initdb, "data"], cwd=directory, check=True, stdout=subprocess.DEVNULL, **owner)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = ["-h", "127.0.0.1", "-p", str(probe.getsockname()[1])]
        log = Path(directory) / "log"
        with log.open("w") as errors:
            command = [str(binaries / "postgres"), "-D", "data", "-k", "", *address]
            server = subprocess.Popen(command, cwd=directory, stderr=errors, **owner)
        try:
            deadline = time.monotonic() + START_PATIENCE_S
            while "ready to accept connections" not in log.read_text():
                if server.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"PostgreSQL did not start: {log.read_text()}")
                time.sleep(0.05)
            yield f"postgresql://meridian@127.0.0.1:{address[-1]}/postgres"
        finally:
            server.send_signal(signal.SIGQUIT)
            server.wait()


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def script(name: str, *arguments: str) -> Any:
    """Runs a script of this directory, and returns the JSON that it writes. A wrong answer fails the script."""
    with tempfile.NamedTemporaryFile("r") as file:
        subprocess.run([sys.executable, BENCHES / name, *arguments, f"--json={file.name}"], check=True)
        return json.load(file)


def tsbs(run: Run, decimals: int) -> Result:
    arguments = [*run.shape(), f"--decimals={decimals}", f"--runs={run.sizes.queries}"]
    arguments += [f"--binaries={run.binaries}", f"--patience={run.sizes.patience_s}"]
    return {database: found["figures"] for database, found in script("peers/compare.py", *arguments).items()}


def joins(run: Run, *arguments: str) -> Result:
    """The peers keep their loaded data. Meridian's is loaded anew, so that the measured build has written its files."""
    programs = [f"--binary={run.binaries / 'meridian'}", f"--bench={run.binaries / 'bench'}"]
    found = script("peers/joins.py", *arguments, f"--scale={run.sizes.scale}", "--reload", *programs)
    return {DATABASE_NAMES[name]: {f"{query}, ms": ms for query, ms in own.items()} for name, own in found.items()}


def ingest(run: Run) -> Result:
    with tempfile.NamedTemporaryFile(suffix=".csv") as csv:
        subprocess.run([run.binaries / "bench", "generate", *run.shape()], check=True, stdout=csv)
        os.fsync(csv.fileno())

        def measure() -> Result:
            copy, sdk = run.on_node("ingest", *run.shape()), run.on_node("sdk-write", *run.shape())
            return {
                OURS: {"COPY, rows/s": copy["rate"], "SDK, rows/s": sdk["rate"]},
                DUCKDB: {"COPY, rows/s": copy["rows"] / duckdb_load_seconds(csv.name)},
            }

        return run.medians(measure)


def duckdb_load_seconds(csv: str) -> float:
    engine: Any = engines.DuckDb
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(engine(directory, None, None)) as database:
        return float(database.load(csv))


def inserts(run: Run) -> Result:
    def rates(on_server: Callable[..., Figures], *table: str) -> Figures:
        single = on_server("ingest", "--key", "--method=prepared", *run.shape(hours=1), *table)
        pipelines = on_server("ingest", "--key", "--method=pipeline", *run.shape(hours=4), *table)
        return {"single, rows/s": single["rate"], "pipelines, rows/s": pipelines["rate"]}

    return run.medians(lambda: {OURS: rates(run.on_node), POSTGRES: rates(run.on_postgres, "--plain")})


def keys(run: Run) -> Result:
    pgbench = ["pgbench", f"--scale={run.sizes.pgbench_scale}", f"--seconds={run.sizes.pgbench_seconds}"]
    ours, theirs = (
        {f"{name}, transactions/s": rate for name, rate in on_server(*pgbench).items()}
        for on_server in (run.on_node, run.on_postgres)
    )
    ours |= run.on_node("keys", f"--rows={run.sizes.key_rows}") | run.on_node("points", *run.shape(hours=3))
    return {OURS: ours, POSTGRES: theirs}


def backup(run: Run) -> Result:
    # The page shows no latencies of INSERTs during backups, so their phases are as short as they can be.
    found = run.bench(
        "backup", f"--binary={run.binaries / 'meridian'}", f"--rows={run.sizes.backup_rows}", "--seconds=1"
    )
    ours = {f"{way}, MB/s": found[f"{way}, rate"] for way in ("backup", "restore")}
    return {OURS: ours | {"size, MB": found["first backup"]}, page.CP: dict.fromkeys(ours, found["cp and sync, rate"])}


STEPS: dict[str, Callable[[Run], Result]] = {
    "tsbs": lambda run: tsbs(run, decimals=0),
    "decimals": lambda run: tsbs(run, decimals=2),
    "fleet": lambda run: joins(run, "fleet"),
    "index": lambda run: joins(run, "fleet", "--queries=find-trace", "--index=readings(trace)"),
    # One run of q5 takes ClickHouse more than a minute.
    "tpch": lambda run: joins(run, "tpch", "--peers=duckdb"),
    "ingest": ingest,
    "inserts": inserts,
    "keys": keys,
    "backup": backup,
    "restarts": lambda run: {OURS: script("restarts.py", str(run.binaries / "meridian"))},
}


def machine() -> str:
    cpu = re.search(r"model name\s*:\s*(.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    file_system = output("findmnt", "-fno", "FSTYPE", "-T", tempfile.gettempdir())
    return (
        f"{cpu[1] if cpu else platform.machine()}, {len(os.sched_getaffinity(0))} cores, {memory_gib:.0f} GiB of "
        f"memory, Linux {platform.release().split('-')[0]}, {file_system}"
    )


def peer_versions(run: Run) -> dict[str, str]:
    printing = "import chdb, duckdb; print(duckdb.__version__, chdb.engine_version)"
    versions = dict(zip((DUCKDB, CLICKHOUSE), output(sys.executable, "-c", printing).split(), strict=True))
    return versions | {POSTGRES: output(run.postgres_binaries / "postgres", "--version").split()[2]}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--only", metavar="STEP,STEP", help=f"repeat some of {', '.join(STEPS)}; none: only write the page")
    add("--smoke", action="store_true", help="try the steps at tiny sizes, and write into target/smoke, not into docs")
    add("--binaries", type=Path, default=environment.RELEASE, help="the directory of meridian and bench")
    add("--commit", default="HEAD", help="the commit that they were built from")
    add(
        "--postgres",
        type=Path,
        default=Path("/usr/lib/postgresql/15/bin"),
        help="the directory of PostgreSQL's programs",
    )
    arguments = parser.parse_args()
    arguments.steps = [] if arguments.only == "none" else arguments.only.split(",") if arguments.only else list(STEPS)
    if unknown := set(arguments.steps) - STEPS.keys():
        parser.error(f"no such step: {', '.join(sorted(unknown))}; there are {', '.join(STEPS)}")
    needed = [arguments.binaries / "meridian", arguments.binaries / "bench", arguments.postgres / "postgres"]
    if arguments.steps and (missing := [str(path) for path in needed if not path.exists()]):
        parser.error(f"not found: {', '.join(missing)}")
    return arguments


def measure_steps(arguments: argparse.Namespace, kept: page.Kept, store: Path) -> list[str]:
    """Adds the results to `kept` and to its file. Returns the steps that failed."""
    run = Run(arguments.binaries.resolve(), arguments.postgres.resolve(), SMOKE_SIZES if arguments.smoke else Sizes())
    commit = output("git", "-C", environment.ROOT, "rev-parse", "--short=8", f"{arguments.commit}^{{commit}}")
    here, peers = machine(), peer_versions(run)
    if (kept["machine"], kept["peers"]) != (here, peers):
        if arguments.only and kept["steps"]:
            sys.exit(f"{store} has figures of another machine or of other peers: run all steps, without --only")
        kept.update({"machine": here, "peers": peers, "steps": {}})
    # `bench pgbench` looks for pgbench on the path.
    os.environ["PATH"] = f"{run.postgres_binaries}{os.pathsep}{os.environ['PATH']}"
    failed = []
    for name in arguments.steps:
        print(f"== {name}", flush=True)
        started = time.monotonic()
        os.sync()
        try:
            with compare.alone([], run.sizes.patience_s):
                kept["steps"][name] = {"commit": commit, "result": STEPS[name](run)}
        except Exception:  # The other steps are still wanted.
            traceback.print_exc()
            failed.append(name)
        store.write_text(json.dumps(kept, indent=1) + "\n")
        print(
            f"== {name} {'FAILED after' if name in failed else 'took'} {time.monotonic() - started:.0f} s", flush=True
        )
    return failed


def main() -> None:
    arguments = parse_arguments()
    environment.enter()  # type: ignore[no-untyped-call]
    directory = SMOKE if arguments.smoke else DOCS
    if arguments.smoke:
        SMOKE.mkdir(exist_ok=True)
        shutil.copy(DOCS / "performance.md", SMOKE)
    store = directory / "performance.json"
    kept: page.Kept = json.loads(store.read_text()) if store.exists() else {"machine": "", "peers": {}, "steps": {}}
    failed = measure_steps(arguments, kept, store) if arguments.steps else []
    page.write(directory, kept)
    print(f"wrote {directory / 'performance.md'}")
    if failed:
        sys.exit(f"failed: {', '.join(failed)}. Repeat with --only {','.join(failed)}")


if __name__ == "__main__":
    main()
