"""pgAdmin by its HTTP routes: the tabs of every object in the tree, the dashboard and the query tool."""

import importlib
import os
import re
import sys
import sysconfig
import time
from functools import partial
from pathlib import Path
from typing import Any

from steps_test import psql, step, write

psql(Path(__file__).with_name("described.sql").read_text())
write(
    "config_local.py",
    f"""
    DATA_DIR = {os.getcwd()!r}
    SERVER_MODE = UPGRADE_CHECK_ENABLED = AUTO_DISCOVER_SERVERS = LLM_ENABLED = SHOW_GRAVATAR_IMAGE = False
    MASTER_PASSWORD_REQUIRED = USE_OS_SECRET_STORAGE = WTF_CSRF_ENABLED = False
    """,
)
os.environ["PGADMIN_SERVER_MODE"] = "OFF"
sys.path[:0] = [f"{sysconfig.get_path('purelib')}/pgadmin4", os.getcwd()]
app = importlib.import_module("pgAdmin4").app
app.PGADMIN_INT_KEY = ""
client = app.test_client()
# The built-in objects in these differ by design, so the lists are only opened.
BUILT_IN = {"cast", "catalog", "extension", "language", "role", "tablespace"}
OPENED = {("database", "app"), ("role", "meridian"), ("tablespace", "pg_default"), ("language", "plpgsql")}
OPENED |= {("schema", "public")}
FIRST_USER_OID = 16384
TABS = ["obj", "sql", "stats", "dependency", "dependent"]


def call(path: str, body: Any = None, method: str = "POST") -> Any:
    response = client.open(path, method="GET" if body is None else method, json=body)
    if response.status_code != 200:
        raise RuntimeError(f"{path}: {response.text[:400]}")
    answer = response.get_json(force=True, silent=True)
    return answer["data"] if isinstance(answer, dict) and "success" in answer else answer


def has_route(kind: str, action: str) -> bool:
    rules = (rule for rule in app.url_map.iter_rules() if rule.rule.startswith(f"/browser/{kind}/{action}/"))
    views = (app.view_functions[rule.endpoint].view_class for rule in rules)
    return any(hasattr(view, view.operations[action][0]["get"]) for view in views)


def tab(kind: str, action: str, ids: str) -> Any:
    answer = call(f"/browser/{kind}/{action}/{ids}")
    if action == "sql" and kind not in BUILT_IN | {"database", "view", "mview", "rule"}:
        return " ".join(answer.split())
    return "shown"


def open_list(kind: str, ids: str) -> str:
    call(f"/browser/{kind}/obj/{ids}/")
    for node in sorted(call(f"/browser/{kind}/nodes/{ids}/"), key=lambda node: node["label"]):
        is_own = node["_id"] >= FIRST_USER_OID or node["_type"] == "column"
        if (is_own and kind not in BUILT_IN | {"database"}) or (kind, node["label"]) in OPENED:
            open_node(node, ids)
    return "listed"


def open_children(kind: str, ids: str) -> None:
    for child in call(f"/browser/{kind}/children/{ids}"):
        listed = child["_type"].removeprefix("coll-")
        if listed == "constraints":
            for constraint in call(f"/browser/constraints/nodes/{ids}/"):
                open_node(constraint, ids)
        elif kind != "trigger":  # Its child is its function, which the schema lists too.
            step(f"list of {listed}", partial(open_list, listed, ids))


def open_node(node: dict[str, Any], parent: str) -> None:
    kind, ids = node["_type"], f"{parent}/{node['_id']}"
    for action in filter(partial(has_route, kind), TABS):
        step(f"{kind} {node['label']} {action}", partial(tab, kind, action, ids))
    if node["inode"] and kind != "server":
        open_children(kind, ids)


def result(editor: int) -> Any:
    while (answer := call(f"/sqleditor/poll/{editor}"))["status"] == "Busy":
        time.sleep(0.05)
    shown = re.sub(r"PID \d+", "PID", answer["result"]) if isinstance(answer["result"], str) else answer["result"]
    return shown, [(sent["channel"], sent["payload"]) for sent in answer.get("notifies") or []]


def query(sql: str) -> Any:
    call("/sqleditor/query_tool/start/1", {"sql": sql})
    return result(1)


env = os.environ
login = {"host": env["PGHOST"], "port": int(env["PGPORT"]), "username": env["PGUSER"], "db": "app", "role": None}
login |= {"password": "", "connection_params": []}
server = call("/browser/server/obj/1/", {"name": "test", "connect_now": True, **login})["node"]["_id"]
database = psql("SELECT oid FROM pg_database WHERE datname = 'app'").strip()
step("refresh", lambda: call(f"/browser/server/nodes/1/{server}") or call(f"/browser/server/connect/1/{server}"))
step("statistics", partial(tab, "server", "stats", f"1/{server}"))
open_children("server", f"1/{server}")
catalog, view = psql("SELECT relnamespace, oid FROM pg_class WHERE relname = 'pg_tables'").strip().split("|")
for action in TABS[:2]:
    step(f"built-in view {action}", partial(tab, "view", action, f"1/{server}/{database}/{catalog}/{view}"))
for panel in ["activity", "locks", "prepared", "config", "replication_stats", "replication_slots"]:
    step(panel, lambda panel=panel: type(call(f"/dashboard/{panel}/{server}")).__name__)
charts = "session_stats,tps_stats,ti_stats,to_stats,bio_stats"
step("charts", lambda: sorted(call(f"/dashboard/dashboard_stats/{server}/{database}?chart_names={charts}")))
search = f"/search_objects/search/{server}/{database}?text=sites&type=all"
step("search", lambda: sorted((found["type"], found["name"]) for found in call(search)))
call(f"/sqleditor/initialize/sqleditor/1/1/{server}/{database}", {"dbname": "app"})
for sql in ["SELECT 1, ROW(1, 'a'), ARRAY[1.5]", "SELECT * FROM sites", "LISTEN news", "NOTIFY news, 'hello'"]:
    step(sql, partial(query, sql))
step("complete", lambda: sorted(call("/sqleditor/autocomplete/1", ["SELECT * FROM sit"] * 2)["result"]))
