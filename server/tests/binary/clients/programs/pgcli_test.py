"""pgcli without a terminal: its backslash commands, and the metadata from which it completes names."""

import os
from pathlib import Path

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial import PGSpecial
from prompt_toolkit.document import Document
from steps_test import psql, step

psql(Path(__file__).with_name("described.sql").read_text())
env, special, completer = os.environ, PGSpecial(), PGCompleter()
executor = PGExecute(env["PGDATABASE"], env["PGUSER"], "", env["PGHOST"], env["PGPORT"], "")


def answer(line):
    return [(list(rows or []), headers, status) for _, rows, headers, status, *_ in executor.run(line, special)]


for name, refresh in CompletionRefresher.refreshers.items():
    step(name, lambda refresh=refresh: refresh(completer, executor))
for typed in [
    "SELECT * FROM readi",
    "SELECT * FROM sites s WHERE s.",
    "SELECT * FROM readings JOIN ",
    "SELECT 1::app.",
]:
    step(typed, lambda typed=typed: [found.text for found in completer.get_completions(Document(typed), None)][:1])
LINES = r"""
    \d; \d sites; \d+ readings; \d names; \d sizes; \d lower_name; \d app.spot; \dt; \dv; \dm; \di; \ds;
    \df add; \df+ kept; \sf add; \dn app; \dT app.*; \dD app.*; \du reader; \dp sites; \ddp; \dE; \dx plpgsql; \db;
    SELECT name, tags, about FROM sites; UPDATE sites SET size = 2"""
for line in LINES.split(";"):
    step(line.strip(), lambda line=line: answer(line.strip()))
step("databases", lambda: env["PGDATABASE"] in str(answer(r"\l+")))
step("view", lambda: "sites" in executor.view_definition("names"))
step("function", lambda: executor.function_definition("add"))
