"""Backups, restores and the archive, as `bench` measures them."""

from ..report.figures import CP
from ..run import Run, Step

ROWS = 10_000_000


def backup(run: Run) -> None:
    # The page shows no latencies of INSERTs during backups, so their phases are as short as they can be.
    found = run.bench("backup", f"--binary={run.binary}", f"--rows={run.scaled(ROWS)}", "--seconds=1")
    for way in ("backup", "restore"):
        run.record(f"{way}, MB/s", found[f"{way}, rate"])
        run.record(f"{way}, MB/s", found["cp and sync, rate"], CP)
    run.record("size, MB", found["first backup"])


def archive(run: Run) -> None:
    sizes = [f"--rows={run.scaled(ROWS)}", f"--chunks={run.scaled(10_000)}", f"--period-ms={1000 * run.repeats(5)}"]
    run.record_all(run.bench("archive", f"--binary={run.binary}", *sizes))


STEPS: dict[str, Step] = {"backup": backup, "archive": archive}
