"""The transcript of a program: one line for each step, also after a step has failed."""

import os
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path

URL = "postgresql+psycopg://{PGUSER}@{PGHOST}:{PGPORT}/{PGDATABASE}".format(**os.environ)


def step(name, work):
    try:
        print(f"{name}: {work()}", flush=True)
    except Exception as error:
        print(f"{name}: FAILED {error!r}", flush=True)


def run(*command, typed=None):
    """The output of a command that must succeed."""
    ended = subprocess.run(command, input=typed, capture_output=True, text=True)
    if ended.returncode != 0:
        raise RuntimeError(ended.stdout[-500:] + ended.stderr[-1000:])
    return ended.stdout


def python(*arguments):
    return run(sys.executable, *arguments)


def psql(script, database=os.environ["PGDATABASE"]):
    return run("psql", "-XAtq", "-vON_ERROR_STOP=1", database, typed=script)


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(textwrap.dedent(text))


def raised(work):
    """The class of the error that the work must raise."""
    try:
        work()
    except Exception as error:
        return type(error).__name__
    raise AssertionError("no error")


def expect(name: str, work: Callable[[], object], expected: object) -> None:
    """A step that PostgreSQL cannot judge, since it needs TimescaleDB."""
    step(name, lambda: found if (found := work()) == expected else f"FAILED {found!r} instead of {expected!r}")
