"""pg_activity in a terminal, while one session waits for another: its three screens, and the cancel of a statement."""

import os
import pty
import subprocess
import sys
import termios
from concurrent.futures import ThreadPoolExecutor

import psycopg
from pgactivity.data import Data
from steps_test import psql, raised, step

psql("CREATE TABLE guarded (v int)")
holder, waiter = psycopg.connect(), psycopg.connect()
holder.execute("LOCK TABLE guarded IN EXCLUSIVE MODE")
waiting = ThreadPoolExecutor().submit(waiter.execute, "LOCK TABLE guarded IN SHARE MODE")
terminal, its_end = pty.openpty()
termios.tcsetwinsize(its_end, (40, 300))
program = subprocess.Popen(
    [sys.executable, "-m", "pgactivity", "--hide-queries-in-logs", "--refresh", "0.5"],
    stdin=its_end,
    stdout=its_end,
    stderr=its_end,
    env={**os.environ, "TERM": "xterm"},
)
os.close(its_end)


def screen(key: bytes, title: str, statement: str) -> str:
    os.write(terminal, key)
    shown = ""
    while statement not in shown.partition(title)[2]:
        try:
            shown += os.read(terminal, 65536).decode(errors="replace")
        except OSError as error:
            raise RuntimeError(shown[-1000:]) from error
    return statement


try:
    step("running", lambda: screen(b"", "RUNNING QUERIES", "IN SHARE MODE"))
    step("waiting", lambda: screen(b"2", "WAITING QUERIES", "IN SHARE MODE"))
    step("blocking", lambda: screen(b"3", "BLOCKING QUERIES", "IN EXCLUSIVE MODE"))
    data = Data.pg_connect(port=int(os.environ["PGPORT"]), user="meridian", database="app")
    step("sessions that wait", lambda: data.pg_get_server_information().waiting)
    step("cancel", lambda: (data.pg_cancel_backend(waiter.info.backend_pid), raised(waiting.result)))
finally:
    program.kill()
    holder.close()
