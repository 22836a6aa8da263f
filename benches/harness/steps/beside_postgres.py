"""Routines and short statements on one node and on three, beside PostgreSQL, by processor time."""

from ..databases import SqlServer, Topology
from ..meter import settle, transaction_cpu_s
from ..report.figures import OURS, OURS_ON_THREE, POSTGRES
from ..run import Run, Step
from ..shape import Shape
from .shapes import NODE_MEMORY, POSTGRES_SETTINGS, compare_costs

SCRIPT_SECONDS = 3
# These scripts also run with four clients.
CONCURRENT = {"look-up by key", "INSERT with a key", "built-in script"}


def routines(run: Run) -> None:
    compare_costs(run, Shape(run.scale, "routines"), servers(run))


def statements(run: Run) -> None:
    shape = Shape(run.scale, "statements")
    for name, server in servers(run).items():
        with server:
            server.pgbench("--initialize", "--scale=2")
            shape.load(server, {})

            for script in shape.sections_of(server, "script"):
                if not run.wants(script.name):
                    continue
                run.record(f"{script.name}, ms", script_cpu_ms(run, server, script.text, 1), name)
                if script.name in CONCURRENT:
                    run.record(f"{script.name}, four clients, ms", script_cpu_ms(run, server, script.text, 4), name)


def script_cpu_ms(run: Run, server: SqlServer, script: str, clients: int) -> float:
    options = ["--protocol=prepared", f"--client={clients}"]
    scripts = [script] if script else []

    # The first transactions fill the caches.
    server.pgbench("--no-vacuum", "--transactions=20", *options, scripts=scripts)
    settle(server)

    cpu_s, _ = transaction_cpu_s(server, run.repeats(SCRIPT_SECONDS), *options, scripts=scripts)
    return 1000 * cpu_s


def servers(run: Run) -> dict[str, SqlServer]:
    return {
        OURS: run.meridian(NODE_MEMORY),
        OURS_ON_THREE: run.meridian(NODE_MEMORY, topology=Topology(both=3, replicas=2)),
        POSTGRES: run.postgres(POSTGRES_SETTINGS),
    }


STEPS: dict[str, Step] = {"routines": routines, "statements": statements}
