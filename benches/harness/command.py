"""Measures the figures of docs/performance.md beside their peers, and writes the page's marked tables and its chart.

    cargo build --release --workspace --bins
    python3 benches/measure.py [--only STEP,STEP]

The first run installs DuckDB and ClickHouse's embedded engine into target/peers. PostgreSQL 15 with pgbench, and
victoria-metrics, must be installed. Servers listen on loopback, with their data in TMPDIR. Each step prints its
figures, and keeps them in docs/performance.json at once. The page describes the steps.
"""

import argparse
import json
import os
import platform
import re
import shutil
import signal
import sys
import tempfile
import textwrap
import time
from pathlib import Path

from peers import environment

from .databases.server import free_ports
from .meter import apart, wait_for_quiet_machine
from .report import page
from .report.figures import CLICKHOUSE, DUCKDB, POSTGRES, Kept, Result, describe
from .run import Run, output
from .steps import GROUPS, STEPS

DOCS = environment.ROOT / "docs"
SMOKE = environment.ROOT / "target" / "smoke"
SMOKE_SCALE = 0.01


def main() -> None:
    arguments = parse_arguments()
    environment.enter()  # type: ignore[no-untyped-call]
    os.environ["PATH"] = f"{arguments.postgres.resolve()}{os.pathsep}{os.environ['PATH']}"
    # The exception unwinds each process, which ends its servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    if arguments.scale is not None or arguments.set or arguments.queries:
        failed = [name for name in arguments.steps if try_step(name, arguments) is None]
    else:
        failed = publish(arguments)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}. Repeat with --only {','.join(failed)}")


def parse_arguments() -> argparse.Namespace:
    groups = [f"  {group:11} {', '.join(steps)}" for group, steps in GROUPS.items()]
    listing = "\n".join(textwrap.fill(group, 100, subsequent_indent=" " * 14) for group in groups)
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"groups and their steps:\n{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--only", metavar="STEP,STEP", help="some steps or groups; none: only write the page")
    add("--smoke", action="store_true", help="try the steps at tiny sizes, and write into target/smoke, not into docs")
    add("--binary", type=Path, help="meridian, with bench beside it (default: the release build)")
    add("--binaries", type=Path, default=environment.RELEASE, help="the directory of both, instead of --binary")
    add("--commit", default="HEAD", help="the commit that they were built from")
    add("--postgres", type=Path, default=Path("/usr/lib/postgresql/15/bin"), help="the directory of its programs")
    add("--port", type=int, default=25_000, help="servers take the free ports from this one on")

    add = parser.add_argument_group("experiments, whose figures are only printed").add_argument
    add("--scale", type=float, help="a factor on the number of rows")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of all nodes")
    add("--queries", default="", metavar="REGEX", help="only these queries of a shape, or loads of a cluster")

    arguments = parser.parse_args()
    arguments.binary = (arguments.binary or arguments.binaries / "meridian").absolute()
    arguments.steps = chosen_steps(arguments.only)
    if unknown := [name for name in arguments.steps if name not in STEPS]:
        parser.error(f"no such step: {', '.join(unknown)}; --help lists them")
    if arguments.scale is not None and arguments.scale <= 0:
        parser.error("--scale must be above 0")
    for program in (arguments.binary, arguments.postgres / "postgres"):
        if arguments.steps and not program.exists():
            parser.error(f"not found: {program}")
    return arguments


def chosen_steps(only: str | None) -> list[str]:
    if only is None:
        return list(STEPS)
    if only == "none":
        return []
    return [step for name in only.split(",") for step in GROUPS.get(name, [name])]


def publish(arguments: argparse.Namespace) -> list[str]:
    """Runs the steps, keeps their results, and writes the page. Returns the steps that failed."""
    directory = SMOKE if arguments.smoke else DOCS
    if arguments.smoke:
        SMOKE.mkdir(exist_ok=True)
        shutil.copy(DOCS / "performance.md", SMOKE)

    store = directory / "performance.json"
    kept: Kept = json.loads(store.read_text()) if store.exists() else Kept(peers={}, steps={})
    if arguments.steps:
        here = Kept(peers=peer_versions(), steps={})
        if kept["peers"] != here["peers"]:
            if arguments.only and kept["steps"]:
                sys.exit(f"{store} has figures of other peers: run all steps, or delete it")
            kept = here

    commit = output("git", "-C", environment.ROOT, "rev-parse", "--short=8", f"{arguments.commit}^{{commit}}")
    failed = []
    for name in arguments.steps:
        result = try_step(name, arguments)
        if result is None:
            failed.append(name)
            continue
        kept["steps"][name] = {"commit": commit, "machine": machine(), "result": result}
        store.write_text(json.dumps(kept, indent=1) + "\n")

    page.write(directory, kept)
    print(f"wrote {directory / 'performance.md'}")
    return failed


def try_step(name: str, arguments: argparse.Namespace) -> Result | None:
    """A step that fails prints its error and returns None, since the other steps are still wanted."""
    print(f"== {name}", flush=True)
    started = time.monotonic()
    if not arguments.smoke:
        os.sync()
        wait_for_quiet_machine()

    try:
        result = apart(run_step, name, arguments)
    except ChildProcessError:
        result = None
    print(f"== {name} {'FAILED after' if result is None else 'took'} {time.monotonic() - started:.0f} s", flush=True)
    return result


def run_step(name: str, arguments: argparse.Namespace) -> Result:
    scale = arguments.scale or (SMOKE_SCALE if arguments.smoke else 1)
    run = Run(arguments.binary, free_ports(arguments.port), arguments.smoke, scale, arguments.set, arguments.queries)
    try:
        STEPS[name](run)
    finally:
        print(describe(run.result()), flush=True)
    return run.result()


def machine() -> str:
    cpu = re.search(r"model name\s*:\s*(.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    file_system = output("findmnt", "-fno", "FSTYPE", "-T", tempfile.gettempdir())
    return (
        f"{cpu[1] if cpu else platform.machine()}, {len(os.sched_getaffinity(0))} cores, {memory_gib:.0f} GiB of "
        f"memory, Linux {platform.release().split('-')[0]}, {file_system}"
    )


def peer_versions() -> dict[str, str]:
    printing = "import chdb, duckdb; print(duckdb.__version__, chdb.engine_version)"
    duckdb, clickhouse = output(sys.executable, "-c", printing).split()
    return {DUCKDB: duckdb, CLICKHOUSE: clickhouse, POSTGRES: output("postgres", "--version").split()[2]}
