"""The rows that writes.py sends: metrics of pods, and readings of devices. `protocol` is copy, lines or remote."""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import struct
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice
from zlib import crc32

# Yesterday, which no retention or compression policy reaches.
START = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=1)
START_MS = int(START.timestamp()) * 1000
POD_METRICS = [f"container_metric_{number:02}_total" for number in range(20)]
SCRAPE_S = 15
READING_S = 30


def pod_points(protocol: str, pods: range, rounds: int) -> Iterator[bytes]:
    """A fifth of the pods is replaced on the way. All points of a round have one time, as Telegraf's do, except that
    remote write spreads the pods over the round, as Prometheus does."""
    names = [label("__name__", name) if protocol == "remote" else name.encode() for name in POD_METRICS]
    for turn in range(rounds):
        now_ms, now = START_MS + 1000 * SCRAPE_S * turn, time_at(SCRAPE_S * turn)
        for pod in pods:
            is_replaced = pod % 5 == 0 and turn > pod // 5 % rounds
            job, node = f"app-{pod % 40}", f"node-{pod // 30}.example"
            name = pod_name(pod, is_replaced)
            values = zip(names, gauges(pod, turn, len(names)), strict=True)
            if protocol == "remote":
                stamp = b"\x10" + varint(now_ms + 1000 * SCRAPE_S * pods.index(pod) // len(pods))
                middle = label("job", job) + label("node", node) + label("pod", name) + b"\x12%c\t" % (9 + len(stamp))
                yield from (field(1, metric + middle + struct.pack("<d", value) + stamp) for metric, value in values)
            else:
                line = f"points,job={job},metric=%b,node={node},pod={name} value=%.2f {now_ms}\n"
                template = (line if protocol == "lines" else f"{now},%b,{job},{node},{name},%.2f\n").encode()
                yield from (template % pair for pair in values)


def pod_name(pod: int, is_replaced: bool) -> str:
    return f"app-{pod % 40}-{crc32(b'%d %d' % (pod, is_replaced)):08x}-{pod}"


def readings(protocol: str, devices: range, ticks: int, metrics: int) -> Iterator[bytes]:
    """One row of each device for each tick."""
    fields = "".join(f",m{number}=%.2f" if protocol == "lines" else ",%.2f" for number in range(metrics))
    for tick in range(ticks):
        line = f"points,device=device-%d job=%di{fields} {START_MS + 1000 * READING_S * tick}\n"
        template = (line if protocol == "lines" else f"{time_at(READING_S * tick)},device-%d,%d{fields}\n").encode()
        for device in devices:
            yield template % (device, crc32(b"%d %d" % (device, tick)) % 500_000, *gauges(device, tick, metrics))


def batches(protocol: str, rows: Iterator[bytes], batch_rows: int) -> list[bytes]:
    import pyarrow

    plain = iter(lambda: b"".join(islice(rows, batch_rows)), b"")
    if protocol != "remote":
        return list(plain)
    # Every second request overtakes the one before, as with several senders.
    bodies = [pyarrow.compress(batch, "snappy", asbytes=True) for batch in plain]
    return [bodies[number] for number in sorted(range(len(bodies)), key=lambda number: number ^ 1)]


def time_at(seconds: float) -> str:
    return str(START + timedelta(seconds=seconds))


def gauges(series: int, tick: int, count: int) -> list[float]:
    """Values with two decimals, which vary a little around a level of their series."""
    level, noise = crc32(b"%d" % series), crc32(b"%d %d" % (tick, series)) ** 2 >> 8
    return [((level >> number) % 90_000 + (noise >> number) % 37) / 100 for number in range(count)]


def label(name: str, value: str) -> bytes:
    return field(1, field(1, name.encode()) + field(2, value.encode()))


def field(number: int, contents: bytes) -> bytes:
    return b"%c%b%b" % (number << 3 | 2, varint(len(contents)), contents)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)
