"""Generated requests: metrics of pods, and readings of devices. `protocol` is copy, lines or remote."""

# The environment of the linter lacks the types of pyarrow.
# mypy: disable-error-code="import-untyped"

import functools
import struct
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice
from zlib import crc32

# Yesterday, which no retention or compression policy reaches.
START = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=1)
START_MS = int(START.timestamp()) * 1000
POD_METRICS = [f"container_metric_{number:02}_total" for number in range(20)]
SCRAPE_S = 15
READING_S = 30
# The table that each protocol's rows go to.
TABLES = {"copy": "points", "lines": "points", "remote": "prometheus"}


def create_readings(table: str, metrics: int = 3, has_key: bool = False) -> str:
    columns = ["time timestamptz NOT NULL", "device text NOT NULL", "job bigint"]
    columns += [f"m{number} float8" for number in range(metrics)]
    if has_key:
        columns.append("PRIMARY KEY (device, time)")
    return f"CREATE TABLE {table} ({', '.join(columns)})"


def readings(protocol: str, devices: range, ticks: int, metrics: int) -> Iterator[bytes]:
    """One row of each device for each tick."""
    for tick in range(ticks):
        if protocol == "lines":
            fields = "".join(f",m{number}=%.2f" for number in range(metrics))
            template = f"points,device=device-%d job=%di{fields} {START_MS + 1000 * READING_S * tick}\n".encode()
        else:
            template = f"{time_at(READING_S * tick)},device-%d,%d{',%.2f' * metrics}\n".encode()

        for device in devices:
            job = crc32(b"%d %d" % (device, tick)) % 500_000
            yield template % (device, job, *gauges(device, tick, metrics))


def pod_points(protocol: str, pods: range, rounds: int) -> Iterator[bytes]:
    """A fifth of the pods is replaced on the way. All points of a round have one time, as Telegraf's do."""
    name_labels = [label("__name__", metric) for metric in POD_METRICS]
    for turn in range(rounds):
        now = time_at(SCRAPE_S * turn)
        now_ms = START_MS + 1000 * SCRAPE_S * turn
        for pod in pods:
            job = f"app-{pod % 40}"
            node = f"node-{pod // 30}.example"
            name = pod_name(pod, is_replaced=pod % 5 == 0 and turn > pod // 5 % rounds)
            values = gauges(pod, turn, len(POD_METRICS))

            if protocol == "remote":
                # Prometheus spreads the pods over the round.
                scraped_ms = now_ms + 1000 * SCRAPE_S * pods.index(pod) // len(pods)
                labels = label("job", job) + label("node", node) + label("pod", name)
                for name_label, value in zip(name_labels, values, strict=True):
                    yield sample(name_label + labels, value, scraped_ms)
            elif protocol == "lines":
                for metric, value in zip(POD_METRICS, values, strict=True):
                    tags = f"job={job},metric={metric},node={node},pod={name}"
                    yield f"points,{tags} value={value:.2f} {now_ms}\n".encode()
            else:
                for metric, value in zip(POD_METRICS, values, strict=True):
                    yield f"{now},{metric},{job},{node},{name},{value:.2f}\n".encode()


def pod_name(pod: int, is_replaced: bool) -> str:
    return f"app-{pod % 40}-{crc32(b'%d %d' % (pod, is_replaced)):08x}-{pod}"


def batches(protocol: str, rows: Iterable[bytes], batch_rows: int) -> list[bytes]:
    import pyarrow

    remaining = iter(rows)
    plain = list(iter(lambda: b"".join(islice(remaining, batch_rows)), b""))
    if protocol != "remote":
        return plain

    # Every second request overtakes the one before, as with several senders.
    order = sorted(range(len(plain)), key=lambda number: number ^ 1)
    return [pyarrow.compress(plain[number], "snappy", asbytes=True) for number in order]


def time_at(seconds: float) -> str:
    return str(START + timedelta(seconds=seconds))


def gauges(series: int, tick: int, count: int) -> list[float]:
    """Values with two decimals, which vary a little around a level of their series."""
    level = crc32(b"%d" % series)
    noise = crc32(b"%d %d" % (tick, series)) ** 2 >> 8
    return [((level >> number) % 90_000 + (noise >> number) % 37) / 100 for number in range(count)]


def sample(labels: bytes, value: float, time_ms: int) -> bytes:
    """A series of remote write's Protobuf message, with one sample."""
    return field(1, labels + field(2, b"\x09" + struct.pack("<d", value) + b"\x10" + varint(time_ms)))


def label(name: str, value: str) -> bytes:
    return field(1, field(1, name.encode()) + field(2, value.encode()))


def field(number: int, contents: bytes) -> bytes:
    return b"%c%b%b" % (number << 3 | 2, varint(len(contents)), contents)


@functools.lru_cache(maxsize=4096)
def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)
