#!/usr/bin/env python3
"""Measures loading and exporting files, and exchanges Parquet with pyarrow, DuckDB and ClickHouse.

    cargo build --release
    python3 benches/peers/files.py [STEP...]

The script starts its own node on loopback. Files and data go to TMPDIR; the step `large` needs 10 GB there.
"""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import environment
from servers import Meridian

Figures = Iterator[tuple[str, float]]
RUNS = 8
BLOCK_BYTES = 1 << 20
CODECS = ["snappy", "zstd", "gzip", "lz4"]
READINGS = """SELECT timestamptz '2024-01-01' + to_seconds(i // 1000 * 60) AS time, 'device_' || i % 1000 AS device,
    round(random() * 100, 2) AS level, round(random() * 40, 1) AS temperature, (random() * 1e6)::bigint AS count,
    random() < 0.9 AS is_ok, ['north', 'south', 'east'][1 + i % 3] AS site FROM range({rows}) t (i)"""
COLUMNS = """time timestamptz NOT NULL, device text, level float8, temperature float8, count bigint,
    is_ok bool, site text"""
# Hexadecimal digits that no codec shrinks below half.
NOISE = "SELECT timestamptz '2024-01-01' + to_milliseconds(i) AS time, {} AS note FROM range(8000000) t (i)".format(
    " || ".join(f"sha256((i * 4 + {part})::text)" for part in range(4))
)


def duckdb_rows(statement: str) -> list[tuple[object, ...]]:
    import duckdb

    duckdb.execute("SET timezone = 'UTC'; SET enable_progress_bar = false")
    return list(duckdb.execute(statement).fetchall())


def copy_in(node: Meridian, path: Path, options: str) -> None:
    with node.connections[0].cursor().copy(f"COPY t FROM STDIN ({options})") as copy, path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            copy.write(block)


def copy_out(node: Meridian, path: Path, codec: str = "snappy") -> None:
    statement = f"COPY t TO STDOUT (FORMAT parquet, COMPRESSION {codec})"
    with node.connections[0].cursor().copy(statement) as copy, path.open("wb") as file:
        file.writelines(copy)


def create(node: Meridian, columns: str = COLUMNS) -> None:
    node.execute("DROP TABLE IF EXISTS t", f"CREATE TABLE t ({columns}) WITH (tsdb.hypertable)")


def check_equal(expected: Path, found: Path) -> None:
    fingerprint = "SELECT count(*), sum(hash(t)::hugeint) FROM '{}' t"
    if duckdb_rows(fingerprint.format(expected)) != duckdb_rows(fingerprint.format(found)):
        raise RuntimeError(f"{found.name} has other rows than {expected.name}")


def seconds(work: Callable[[], object]) -> float:
    started = time.perf_counter()
    work()
    return time.perf_counter() - started


def exchange(node: Meridian, row_count: int) -> Figures:
    """Each peer writes a file in each codec, which is loaded and exported again, and then read by that peer."""
    import chdb
    import pyarrow.parquet as pq

    source, theirs, ours, back = (node.directory / f"{name}.parquet" for name in ["source", "theirs", "ours", "back"])
    duckdb_rows(f"COPY ({READINGS.format(rows=row_count // 100)}) TO '{source}'")

    def by_pyarrow(version: str, read: Path, written: Path, codec: str) -> None:
        pq.write_table(pq.read_table(read), written, compression=codec, data_page_version=version)

    def by_duckdb(version: str, read: Path, written: Path, codec: str) -> None:
        duckdb_rows(f"COPY (FROM '{read}') TO '{written}' (COMPRESSION {codec}, PARQUET_VERSION {version})")

    def by_clickhouse(read: Path, written: Path, codec: str) -> None:
        settings = f"output_format_parquet_compression_method = '{codec}'"
        written.write_bytes(chdb.query(f"SELECT * FROM file('{read}') SETTINGS {settings}", "Parquet").bytes())

    peers: list[Callable[[Path, Path, str], None]] = [by_clickhouse]
    peers += [partial(by_pyarrow, version) for version in ["1.0", "2.0"]]
    peers += [partial(by_duckdb, version) for version in ["V1", "V2"]]
    for rewrite in peers:
        for codec in CODECS:
            rewrite(source, theirs, codec)
            create(node)
            copy_in(node, theirs, "FORMAT parquet")
            copy_out(node, ours, codec)
            rewrite(ours, back, codec)
            check_equal(source, back)
    yield "files that came back with their rows", len(peers) * len(CODECS)


def costs(node: Meridian, row_count: int) -> Figures:
    """The same rows as CSV and as Parquet, by COPY and by `meridian load`, and their export beside DuckDB's."""
    csv, parquet, exported = (node.directory / name for name in ["t.csv", "t.parquet", "exported.parquet"])
    duckdb_rows(f"ATTACH '{node.directory}/peer.db' AS peer")
    duckdb_rows(f"CREATE TABLE peer.t AS {READINGS.format(rows=row_count)}")
    duckdb_rows(f"CHECKPOINT peer; COPY peer.t TO '{csv}'; COPY peer.t TO '{parquet}'")

    def timed(work: Callable[[], object]) -> tuple[float, float]:
        before = sum(node.cpu_seconds())
        return seconds(work), sum(node.cpu_seconds()) - before

    def load_csv() -> tuple[float, float]:
        node.execute("DROP TABLE IF EXISTS t")
        command = [str(node.binary), "load", str(csv), f"--to={node.url()}"]
        return timed(partial(subprocess.run, command, check=True, capture_output=True))

    def copy_csv() -> tuple[float, float]:
        create(node)
        return timed(partial(copy_in, node, csv, "FORMAT csv, HEADER"))

    ratios: dict[str, list[float]] = {}
    for run in range(RUNS):
        # The two take turns at going first, since that one finds the memory of the last run released.
        times = {work: work() for work in ([load_csv, copy_csv] if run % 2 else [copy_csv, load_csv])}
        (load_s, _), (csv_s, csv_cpu_s) = times[load_csv], times[copy_csv]
        create(node)
        _, parquet_cpu_s = timed(partial(copy_in, node, parquet, "FORMAT parquet"))
        export_s, _ = timed(partial(copy_out, node, exported))
        check_equal(parquet, exported)
        peer_s = seconds(partial(duckdb_rows, f"COPY peer.t TO '{exported}'"))
        for name, value in [
            ("COPY of CSV, seconds", csv_s),
            ("processor time of COPY, Parquet over CSV", parquet_cpu_s / csv_cpu_s),
            ("time of meridian load of CSV, over COPY", load_s / csv_s),
            ("time of an export, over DuckDB's", export_s / peer_s),
        ]:
            ratios.setdefault(name, []).append(value)
    yield from ((name, statistics.median(values)) for name, values in ratios.items())


def large(node: Meridian, _row_count: int) -> Figures:
    """A file of 2 GB passes both ways with `node.memory = 1GiB`."""
    source, exported = node.directory / "large.parquet", node.directory / "exported.parquet"
    duckdb_rows(f"COPY ({NOISE}) TO '{source}'")
    create(node, "time timestamptz NOT NULL, note text")
    yield "size of the file, GB", source.stat().st_size / 1e9
    yield "load, seconds", seconds(partial(copy_in, node, source, "FORMAT parquet"))
    yield "export, seconds", seconds(partial(copy_out, node, exported))
    check_equal(source, exported)
    yield "peak memory of the node, MiB", node.peak_memory_mib()


STEPS = {"exchange": exchange, "costs": costs, "large": large}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("steps", nargs="*", default=list(STEPS), metavar="STEP", help=f"default: {' '.join(STEPS)}")
    parser.add_argument("--binary", type=Path, default=environment.RELEASE / "meridian")
    parser.add_argument("--port", type=int, default=25_000, help="the first of four free ports")
    parser.add_argument("--rows", type=int, default=4_000_000)
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    environment.enter()  # type: ignore[no-untyped-call]
    for step in arguments.steps:
        print(f"== {step}: {STEPS[step].__doc__}", flush=True)
        with Meridian(arguments.port, arguments.binary.resolve(), ["node.memory=1GiB"] * (step == "large")) as node:
            for name, value in STEPS[step](node, arguments.rows):
                print(f"{name:50} {value:10,.2f}", flush=True)


if __name__ == "__main__":
    main()
