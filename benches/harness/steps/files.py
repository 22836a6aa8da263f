"""Loading and exporting files, and exchanging Parquet with pyarrow, DuckDB and ClickHouse."""

# The environment of the linter lacks the types of pyarrow.
# mypy: disable-error-code="import-untyped"

import subprocess
from functools import partial
from itertools import product
from pathlib import Path

from ..databases import ClickHouse, DuckDb, Meridian
from ..meter import measuring, wall_s
from ..report.figures import DUCKDB
from ..run import Run, Step

CODECS = ["snappy", "zstd", "gzip", "lz4"]
START = "'2024-01-01'::timestamp with time zone"
READINGS = f"""SELECT {START} + to_seconds(i // 1000 * 60) AS time, 'device_' || i % 1000 AS device,
    round(random() * 100, 2) AS level, round(random() * 40, 1) AS temperature, (random() * 1e6)::bigint AS count,
    random() < 0.9 AS is_ok, ['north', 'south', 'east'][1 + i % 3] AS site FROM range({{}}) t (i)"""
COLUMNS = "device text, level float8, temperature float8, count bigint, is_ok bool, site text"
# Hexadecimal digits that no codec shrinks below half.
DIGITS = " || ".join(f"sha256((i * 4 + {part})::text)" for part in range(4))
NOISE = f"SELECT {START} + to_milliseconds(i) AS time, {DIGITS} AS note FROM range({{}}) t (i)"


def file_costs(run: Run) -> None:
    with run.meridian() as node, DuckDb() as peer:
        csv = peer.directory / "t.csv"
        parquet = peer.directory / "t.parquet"
        exported = peer.directory / "exported.parquet"
        peer.execute(f"CREATE TABLE t AS {READINGS.format(run.scaled(4_000_000))}", "CHECKPOINT")
        peer.execute(f"COPY t TO '{csv}'", f"COPY t TO '{parquet}'")

        for number in range(run.repeats(8)):
            # The two loads of CSV take turns at going first, since the first finds the last round's memory released.
            if number % 2 == 1:
                command_s = load_by_command(node, csv)
            create(node)
            with measuring(node) as of_csv:
                node.load("t", csv, "FORMAT csv, HEADER")
            if number % 2 == 0:
                command_s = load_by_command(node, csv)
            run.record("time of meridian load of CSV, over COPY", command_s / of_csv.wall_s)

            create(node)
            with measuring(node) as of_parquet:
                node.load("t", parquet, "FORMAT parquet")
            run.record("processor time of COPY, Parquet over CSV", of_parquet.cpu_s / of_csv.cpu_s)

            run.record("export, s", wall_s(export, node, exported))
            check_equal(peer, parquet, exported)
            run.record("export, s", wall_s(peer.execute, f"COPY t TO '{exported}'"), DUCKDB)


def large_file(run: Run) -> None:
    with run.meridian("node.memory=1GiB") as node, DuckDb() as peer:
        source = peer.directory / "large.parquet"
        exported = peer.directory / "exported.parquet"
        peer.execute(f"COPY ({NOISE.format(run.scaled(8_000_000))}) TO '{source}'")
        run.record("size of the file, GB", source.stat().st_size / 1e9)

        create(node, "note text")
        run.record("load, s", wall_s(node.load, "t", source, "FORMAT parquet"))
        run.record("export, s", wall_s(export, node, exported))
        check_equal(peer, source, exported)
        run.record("peak memory, MiB", node.memory_mib("VmHWM"))


def exchange(run: Run) -> None:
    """Each peer writes a file in each codec, which Meridian loads and exports again, and which that peer then reads."""
    import pyarrow.parquet as pq

    def by_pyarrow(version: str, source: Path, target: Path, codec: str) -> None:
        pq.write_table(pq.read_table(source), target, compression=codec, data_page_version=version)

    def by_duckdb(version: str, source: Path, target: Path, codec: str) -> None:
        duckdb.execute(f"COPY (FROM '{source}') TO '{target}' (COMPRESSION {codec}, PARQUET_VERSION {version})")

    def by_clickhouse(source: Path, target: Path, codec: str) -> None:
        settings = f"output_format_parquet_compression_method = '{codec}', engine_file_truncate_on_insert = 1"
        clickhouse.execute(f"INSERT INTO FUNCTION file('{target}') SELECT * FROM file('{source}') SETTINGS {settings}")

    peers = [partial(by_clickhouse)]
    peers += [partial(by_pyarrow, version) for version in ("1.0", "2.0")]
    peers += [partial(by_duckdb, version) for version in ("V1", "V2")]

    with run.meridian() as node, DuckDb() as duckdb, ClickHouse() as clickhouse:
        original = duckdb.directory / "original.parquet"
        theirs = duckdb.directory / "theirs.parquet"
        ours = duckdb.directory / "ours.parquet"
        duckdb.execute(f"COPY ({READINGS.format(run.scaled(40_000))}) TO '{original}'")

        for rewrite, codec in product(peers, CODECS):
            rewrite(original, theirs, codec)
            create(node)
            node.load("t", theirs, "FORMAT parquet")
            export(node, ours, codec)
            rewrite(ours, theirs, codec)
            check_equal(duckdb, original, theirs)
    run.record("files that came back with their rows", len(peers) * len(CODECS))


def create(node: Meridian, columns: str = COLUMNS) -> None:
    node.execute("DROP TABLE IF EXISTS t")
    node.execute(f"CREATE TABLE t (time timestamptz NOT NULL, {columns}) WITH (tsdb.hypertable)")


def load_by_command(node: Meridian, csv: Path) -> float:
    """Returns the seconds of `meridian load`, which infers the table."""
    node.execute("DROP TABLE IF EXISTS t")
    command = [str(node.binary), "load", str(csv), f"--to={node.url()}"]
    return wall_s(partial(subprocess.run, command, check=True, capture_output=True))


def export(node: Meridian, path: Path, codec: str = "snappy") -> None:
    statement = f"COPY t TO STDOUT (FORMAT parquet, COMPRESSION {codec})"
    with node.connection.cursor().copy(statement) as copy, path.open("wb") as file:
        file.writelines(copy)


def check_equal(duckdb: DuckDb, expected: Path, found: Path) -> None:
    fingerprint = "SELECT count(*), sum(hash(t)::hugeint) FROM '{}' t"
    if duckdb.ask(fingerprint.format(expected)) != duckdb.ask(fingerprint.format(found)):
        raise RuntimeError(f"{found.name} has other rows than {expected.name}")


STEPS: dict[str, Step] = {"file-costs": file_costs, "large-file": large_file, "exchange": exchange}
