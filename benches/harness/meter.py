"""Wall time and processor time. Other work on the same cores changes the latter far less."""

import contextlib
import multiprocessing
import re
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from .databases import Database, SqlServer

T = TypeVar("T")

# The share of the machine that others may take when a step begins, and how long the step waits for that.
BUSY_SHARE_MAX = 0.1
QUIET_PATIENCE_S = 45
# A node is idle below the first share of a core. A node that never gets there is idle below the second one.
IDLE_SHARE = 0.015
IDLE_SHARE_MAX = 0.1
IDLE_PATIENCE_S = 20
IDLE_TIMEOUT_S = 600
# Ratios divide by costs, so a cost is never zero.
COST_MIN_S = 1e-5


@dataclass
class Cost:
    wall_s: float = 0
    # Processor time of each node.
    node_s: list[float] = field(default_factory=list)

    @property
    def cpu_s(self) -> float:
        return max(sum(self.node_s), COST_MIN_S)

    def without(self, idle_shares: list[float]) -> "Cost":
        """Subtracts what the nodes would have taken without work."""
        pairs = zip(self.node_s, idle_shares, strict=True)
        return Cost(self.wall_s, [max(seconds - share * self.wall_s, COST_MIN_S) for seconds, share in pairs])


@contextlib.contextmanager
def measuring(database: Database) -> Iterator[Cost]:
    """The cost has its values when the block has ended."""
    cost = Cost()
    before = database.cpu_seconds()
    started = time.perf_counter()
    yield cost
    cost.wall_s = time.perf_counter() - started
    cost.node_s = [end - start for start, end in zip(before, database.cpu_seconds(), strict=True)]


def settle(database: Database) -> list[float]:
    """Waits for flushes and merges. Returns the share of a core that each node then takes."""
    started = time.monotonic()
    while (waited_s := time.monotonic() - started) < IDLE_TIMEOUT_S:
        with measuring(database) as cost:
            time.sleep(0.4)

        shares = [seconds / cost.wall_s for seconds in cost.node_s]
        if max(shares) < (IDLE_SHARE if waited_s < IDLE_PATIENCE_S else IDLE_SHARE_MAX):
            return shares
    raise RuntimeError(f"{database.name} does not become idle")


def wall_s(work: Callable[..., object], *arguments: object) -> float:
    started = time.perf_counter()
    # The answer is released after the clock is read.
    _answer = work(*arguments)
    return time.perf_counter() - started


def median_wall_s(database: Database, query: str, runs: int = 7) -> float:
    return statistics.median(wall_s(database.query, query) for _ in range(runs))


def best_wall_s(database: Database, query: str) -> float:
    """A short query is repeated for a fifth of a second, since the best of four runs is then mostly chance."""
    times: list[float] = []
    while len(times) < 4 or sum(times) < 0.2:
        times.append(wall_s(database.query, query))
    return min(times)


def least_cpu_s(database: Database, query: str) -> float:
    """The least of four runs. A costly query ends its runs after half a second."""
    costs: list[float] = []
    while len(costs) < 4 and sum(costs) < 0.5:
        with measuring(database) as cost:
            database.query(query)
        costs.append(cost.cpu_s)
    return min(costs)


def transaction_cpu_s(server: SqlServer, seconds: int, *options: str, scripts: Sequence[str] = ()) -> tuple[float, int]:
    """Runs pgbench. Returns the cost of a transaction without that of connecting, and the number of transactions."""
    with measuring(server) as connecting:
        server.pgbench("--no-vacuum", "--transactions=1", *options, scripts=["SELECT 1"])
    with measuring(server) as whole:
        report = server.pgbench("--no-vacuum", f"--time={seconds}", *options, scripts=scripts)

    count = int(re.findall(r"actually processed: (\d+)", report)[0])
    return max(whole.cpu_s - connecting.cpu_s, COST_MIN_S) / count, count


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


def apart(work: Callable[..., T], *arguments: object) -> T:
    """Calls a function in a process of its own, so that an embedded peer's memory and threads end with the call."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=lambda: sender.send(work(*arguments)))
    child.start()
    sender.close()
    try:
        result: T = receiver.recv()
        return result
    except EOFError:
        raise ChildProcessError("a measurement failed; its error stands above") from None
    except SystemExit:
        child.terminate()
        raise
    finally:
        child.join()


def wait_for_quiet_machine() -> None:
    for _ in range(QUIET_PATIENCE_S):
        idle_before, all_before = machine_ticks()
        time.sleep(1)
        idle_after, all_after = machine_ticks()

        busy_share = 1 - (idle_after - idle_before) / (all_after - all_before)
        if busy_share <= BUSY_SHARE_MAX:
            return
    print(f"NOT QUIET: others take {busy_share:.0%} of the machine", file=sys.stderr)


def machine_ticks() -> tuple[int, int]:
    """The idle time and the whole time of all cores."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().splitlines()[0].split()[1:]]
    return ticks[3] + ticks[4], sum(ticks)
