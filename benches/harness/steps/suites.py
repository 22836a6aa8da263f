"""Queries on tuned tables beside the embedded peers, by wall time: a fleet, logs and TPC-H."""

import json
import re
import sys
import tempfile
from functools import partial
from pathlib import Path

from ..comparison import Outcome, compare
from ..databases import ClickHouse, Database, DuckDb
from ..meter import best_wall_s
from ..run import Run, Step, output
from ..shape import Section, Shape

# The values of `:1`, `:2`, ... that the specification of TPC-H validates its answers with. That of q11 depends on the
# scale.
PARAMETERS = {
    1: "90",
    2: "15,BRASS,EUROPE",
    3: "BUILDING,1995-03-15",
    4: "1993-07-01",
    5: "ASIA,1994-01-01",
    6: "1994-01-01,0.06,24",
    7: "FRANCE,GERMANY",
    8: "BRAZIL,AMERICA,ECONOMY ANODIZED STEEL",
    9: "green",
    10: "1993-10-01",
    11: "GERMANY,{fraction}",
    12: "MAIL,SHIP,1994-01-01",
    13: "special,requests",
    14: "1995-09-01",
    15: "1996-01-01",
    16: "Brand#45,MEDIUM POLISHED,49,14,23,45,19,3,36,9",
    17: "Brand#23,MED BOX",
    18: "300",
    19: "Brand#12,Brand#23,Brand#34,1,10,20",
    20: "forest,1994-01-01,CANADA",
    21: "SAUDI ARABIA",
    22: "13,31,23,29,30,18,17",
}
# The rows that the specification asks for. The templates have no LIMIT.
LIMITS = {2: 100, 3: 10, 10: 20, 18: 100, 21: 100}


def index(run: Run) -> None:
    shape = Shape(run.scale, "fleet")
    # An index that is created after the load would still be built during the queries.
    shape.sections.append(Section("schema", "index", "CREATE INDEX ON readings (trace)", ("@meridian",)))
    run.wanted = "find-trace"
    compare_times(run, shape)


def tpch(run: Run, *files: str) -> None:
    shape = Shape(run.scale, *files)
    for number, template in enumerate(json.loads(run.bench_output("tpch-queries")), 1):
        shape.sections.append(Section("query", f"q{number}", tpch_query(number, template, run.scale)))

    with tempfile.TemporaryDirectory() as directory:
        generator = Path(sys.executable).with_name("tpchgen-cli")
        output(generator, "parquet", f"--scale-factor={run.scale}", f"--output-dir={directory}", "--quiet")
        shape.sections += [Section("rows", file.stem, f"FROM '{file}'") for file in sorted(Path(directory).iterdir())]
        compare_times(run, shape)


def tpch_query(number: int, template: str, scale: float) -> str:
    values = PARAMETERS[number].format(fraction=f"{0.0001 / scale:.10f}").split(",")
    sql = re.sub(r":(\d+)", lambda found: values[int(found[1]) - 1], " ".join(template.split()))
    sql = sql.replace(":s", "").replace("day (3)", "day").rstrip(";")

    # A view that lasts for one query becomes its WITH query.
    sql = re.sub(r"create view (.*?) as (.*?); (.*); drop view .*", r"with \1 as (\2) \3", sql)
    return f"{sql} limit {LIMITS[number]}" if number in LIMITS else sql


def compare_times(run: Run, shape: Shape) -> None:
    """Rows are compared in their order, since every query with several rows sorts them."""
    databases = shape.asked(run.meridian(), DuckDb(), ClickHouse())
    with shape.generated() as files:
        compare(run, databases, partial(measure_database, run, shape, files), is_ordered=True)


def measure_database(run: Run, shape: Shape, files: dict[str, Path], database: Database) -> Outcome:
    shape.load(database, files)
    # The queries must not gain from what the load has left in memory.
    database.restart()
    shape.execute(database, "do")

    figures = {}
    answers = {}
    for query in shape.sections_of(database, "query"):
        if run.wants(query.name):
            figures[f"{query.name}, ms"] = 1000 * best_wall_s(database, query.text)
            answers[query.name] = database.ask(query.text)
    return figures, answers


STEPS: dict[str, Step] = {
    "fleet": lambda run: compare_times(run, Shape(run.scale, "fleet")),
    "index": index,
    "logs": lambda run: compare_times(run, Shape(run.scale, "logs")),
    "tpch": lambda run: tpch(run, "tpch"),
    "tpch-keyed": lambda run: tpch(run, "tpch", "tpch-keyed"),
}
