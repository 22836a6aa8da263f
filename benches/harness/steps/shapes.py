"""The shapes of applications beside their peers, by processor time."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from ..comparison import Outcome, compare
from ..databases import ClickHouse, Database, DuckDb, postgres
from ..meter import least_cpu_s, measuring, settle
from ..report.workloads import SHAPES
from ..run import Run, Step
from ..shape import Shape, transactions

# The databases compute moving deviations and slopes by different formulas.
TOLERANCE = 1e-6
NODE_MEMORY = "node.memory=2GiB"
POSTGRES_SETTINGS = [*postgres.TUNED, "work_mem=64MB", "random_page_cost=1.1"]
# Parallel workers and autovacuum would only add to PostgreSQL's processor time.
POSTGRES_SETTINGS += ["max_parallel_workers=0", "autovacuum=off"]


def measure_shape(run: Run, name: str) -> None:
    shape = Shape(run.scale, name)
    databases = shape.asked(run.meridian(NODE_MEMORY), DuckDb(), ClickHouse(), run.postgres(POSTGRES_SETTINGS))
    compare_costs(run, shape, databases)


def compare_costs(run: Run, shape: Shape, databases: Mapping[str, Database]) -> None:
    with shape.generated() as files:
        compare(run, databases, partial(measure_database, run, shape, files), tolerance=TOLERANCE)


def measure_database(run: Run, shape: Shape, files: dict[str, Path], database: Database) -> Outcome:
    shape.load(database, files)
    settle(database)

    figures = {}
    answers = {}
    for section in shape.sections_of(database, "query", "write", "do"):
        if section.kind == "do":
            write_cpu_s(database, section.text)
        elif section.kind == "write":
            # Later sections depend on a write, so it runs even if it is not wanted.
            text, _, check = section.text.partition("\n-- check\n")
            figures[f"{section.name}, ms"] = 1000 * write_cpu_s(database, text)
            if check:
                answers[section.name] = database.ask(check)
        elif run.wants(section.name):
            figures[f"{section.name}, ms"] = 1000 * least_cpu_s(database, section.text)
            answers[section.name] = database.ask(section.text)
    return figures, answers


def write_cpu_s(database: Database, text: str) -> float:
    """The cost includes the flushes and merges that follow."""
    with measuring(database) as cost:
        database.execute(*transactions(text))
        idle_shares = settle(database)
    return cost.without(idle_shares).cpu_s


STEPS: dict[str, Step] = {name: partial(measure_shape, name=name) for name in SHAPES}
