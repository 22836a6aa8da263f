"""The suites of joins.py: their tables, their rows as CSV files, and their queries in each database's words."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import dataclasses
import json
import pathlib
import re
import subprocess
import sys

HERE = pathlib.Path(__file__).parent

# The values of `:1`, `:2`, ... that the specification of TPC-H validates its answers with. That of q11 depends on the
# scale.
TPCH_PARAMETERS = {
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
TPCH_LIMITS = {2: 100, 3: 10, 10: 20, 18: 100, 21: 100}


@dataclasses.dataclass
class Suite:
    # The directory beside this file, with schema.sql and hypertables.sql.
    name: str
    scale: float
    # The directory that keeps the CSV files and the databases.
    directory: pathlib.Path
    # Hypertables, each with the columns that the peers sort it by.
    orders: dict[str, str]
    queries: dict[str, str]
    # For each peer, the queries that it gets in other words.
    variants: dict[str, dict[str, str]]
    # The file that makes the hypertables.
    layout: str = "hypertables.sql"

    def statements(self, file: str) -> list[str]:
        text = re.sub(r"(?m)^--.*$", "", (HERE / self.name / file).read_text())
        return [statement.strip() for statement in text.split(";") if statement.strip()]

    def tables(self) -> dict[str, str]:
        """Each table's CREATE TABLE."""
        return {statement.split()[2]: statement for statement in self.statements("schema.sql")}

    def query(self, name: str, database: str) -> str:
        return self.variants.get(database, {}).get(name, self.queries[name])

    def csv(self, table: str) -> pathlib.Path:
        """The table's rows below a line of names. All files are written when the first is asked for."""
        directory = self.directory / "csv"
        if not directory.exists():
            unfinished = self.directory / "csv.unfinished"
            unfinished.mkdir(exist_ok=True)
            (write_tpch if self.name == "tpch" else write_views)(self, unfinished)
            unfinished.rename(directory)
        return directory / f"{table}.csv"


def fleet(scale: float, directory: pathlib.Path) -> Suite:
    orders = {"readings": "device, time", "alarms": "device, time", "samples": "name, time"}
    variants = {peer: named_queries(f"fleet/{peer}.sql") for peer in ("duckdb", "clickhouse")}
    return Suite("fleet", scale, directory, orders, named_queries("fleet/queries.sql"), variants)


def logs(scale: float, directory: pathlib.Path) -> Suite:
    return Suite("logs", scale, directory, {"logs": "time"}, named_queries("logs/queries.sql"), {})


def named_queries(file: str) -> dict[str, str]:
    _, *parts = (HERE / file).read_text().split("-- name: ")
    return {name: sql.strip().rstrip(";") for name, _, sql in (part.partition("\n") for part in parts)}


def write_views(suite: Suite, directory: pathlib.Path) -> None:
    import duckdb

    with duckdb.connect() as connection:
        connection.execute(f"SET VARIABLE scale = {suite.scale}::double")
        for statement in suite.statements("data.sql"):
            connection.execute(statement)
        for table in suite.tables():
            connection.execute(f"COPY {table} TO '{directory / table}.csv' (HEADER)")


def tpch(scale: float, directory: pathlib.Path, bench: pathlib.Path) -> Suite:
    kept = directory.parent / "tpch-queries.json"
    if not kept.exists():
        if not bench.exists():
            sys.exit(f"the queries come from {bench}, which is missing: build it, or name another with --bench")
        kept.write_bytes(subprocess.run([bench, "tpch-queries"], check=True, stdout=subprocess.PIPE).stdout)
    templates = enumerate(json.loads(kept.read_text()), 1)
    queries = {f"q{number}": tpch_query(number, template, scale) for number, template in templates}
    # ClickHouse reads 0.06 and 0.01 as floats, and their sum is below 0.07.
    variants = {"clickhouse": {"q6": re.sub(r"0\.0\d", r"toDecimal64('\g<0>', 2)", queries["q6"])}}
    return Suite("tpch", scale, directory, {"orders": "o_orderdate", "lineitem": "l_shipdate"}, queries, variants)


def tpch_query(number: int, template: str, scale: float) -> str:
    """One statement that all three databases take."""
    values = TPCH_PARAMETERS[number].format(fraction=f"{0.0001 / scale:.10f}").split(",")
    sql = re.sub(r":(\d+)", lambda found: values[int(found[1]) - 1], " ".join(template.split()))
    sql = sql.replace(":s", "").replace("day (3)", "day").rstrip(";")
    # A view that lasts for one query becomes its WITH query.
    sql = re.sub(r"create view (.*?) as (.*?); (.*); drop view .*", r"with \1 as (\2) \3", sql)
    return f"{sql} limit {TPCH_LIMITS[number]}" if number in TPCH_LIMITS else sql


def write_tpch(suite: Suite, directory: pathlib.Path) -> None:
    generator = pathlib.Path(sys.executable).with_name("tpchgen-cli")
    options = ["--scale-factor", str(suite.scale), "--output-dir", str(directory), "--overwrite", "--quiet"]
    subprocess.run([str(generator), "csv", *options], check=True)
