"""psql on a terminal: TAB completes names, and the transaction around it commits. Prints `ok`."""

import os
import pty
import sys

child, terminal = pty.fork()
if child == 0:
    os.environ.update(PSQL_HISTORY=os.devnull, TERM="dumb")
    os.execvp("psql", ["psql", "-XAt", "-P", "pager=off", "-h", "127.0.0.1", "-p", sys.argv[1], "-U", "meridian"])

for typed, expected in [
    ("", "meridian="),
    ("CREATE TABLE conditions (temperature int);\n", "CREATE TABLE"),
    ("BEGIN;\n", "=*#"),
    ("INSERT INTO cond\t VALUES (20);\n", "INSERT 0 1"),
    ("UPDATE public.cond\t SET temp\t = 21 * 2;\n", "UPDATE 1"),
    ("SHOW client_enc\t;\n", "UTF8"),
    ("SET ROLE meri\t;\n", "=*#"),
    ("END;\n", "COMMIT"),
    ("TABLE cond\t;\n", "42"),
    ("SELECT temperature FROM conditions \\gdesc\n", "temperature|integer"),
]:
    os.write(terminal, typed.encode())
    seen = ""
    while not seen.endswith("# "):
        seen += os.read(terminal, 4096).decode()
    assert expected in seen, seen
print("ok")
