"""Gitea: its migrations twice, its doctor, and a repository with issues through its API. Its port is FREE_PORT."""

import base64
import json
import os
import subprocess
import time
from pathlib import Path
from urllib.error import URLError
from urllib.request import ProxyHandler, Request, build_opener

from steps_test import psql, run, step, write

env = os.environ
write(
    "app.ini",
    f"""
    I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = {os.geteuid() == 0}
    WORK_PATH = {Path.cwd()}
    [database]
    DB_TYPE = postgres
    HOST = {env["PGHOST"]}:{env["PGPORT"]}
    NAME = {env["PGDATABASE"]}
    USER = {env["PGUSER"]}
    DB_RETRIES = 1
    [server]
    HTTP_ADDR = 127.0.0.1
    HTTP_PORT = {env["FREE_PORT"]}
    OFFLINE_MODE = true
    DISABLE_SSH = true
    [security]
    INSTALL_LOCK = true
    [indexer]
    ISSUE_INDEXER_TYPE = db
    [cron.update_checker]
    ENABLED = false
    [log]
    LEVEL = Warn
    """,
)
GITEA = [f"{env['PROGRAMS']}/conda/bin/gitea", "--config", str(Path("app.ini").resolve())]
LOGIN = {"Authorization": f"Basic {base64.b64encode(b'ann:a-long-secret').decode()}"}


def complaints(log):
    """Gitea warns of each column that differs from its model. It has quarrels with PostgreSQL's defaults, too."""
    lines = [line for line in log.splitlines() if "[E]" in line or "[W]" in line]
    return [line[20:] for line in lines if "Slow SQL" not in line and "root user" not in line]


def call(path, body=None, method=None):
    headers = {**LOGIN, "Content-Type": "application/json"}
    request = Request(f"http://127.0.0.1:{env['FREE_PORT']}/{path}", body and json.dumps(body).encode(), headers)
    request.method = method or request.get_method()
    with build_opener(ProxyHandler({})).open(request) as answer:
        text = answer.read()
        return json.loads(text) if "json" in answer.headers.get("Content-Type", "") else answer.status


def await_server():
    while server.poll() is None:
        try:
            return call("api/healthz")["status"]
        except URLError:
            time.sleep(0.2)
    raise RuntimeError("the server has ended")


step("migrate", lambda: complaints(run(*GITEA, "migrate")))
step("migrate again", lambda: complaints(run(*GITEA, "migrate")))
step("tables", lambda: psql("SELECT count(*), count(DISTINCT tablename) FROM pg_indexes WHERE schemaname = 'public'"))
user = ["--username=ann", "--password=a-long-secret", "--email=ann@example.com", "--must-change-password=false"]
step("user", lambda: complaints(run(*GITEA, "admin", "user", "create", "--admin", *user)))
with open("web.log", "w") as log:
    server = subprocess.Popen([*GITEA, "web"], stdout=log, stderr=log)
try:
    step("health", await_server)
    repo = "api/v1/repos/ann/plant"
    step("repository", lambda: call("api/v1/user/repos", {"name": "plant", "auto_init": True})["full_name"])
    step("organization", lambda: call("api/v1/orgs", {"username": "works"})["name"])
    step("label", lambda: call(f"{repo}/labels", {"name": "leak", "color": "#ff0000"})["id"])
    step("milestone", lambda: call(f"{repo}/milestones", {"title": "spring"})["id"])
    for title in ["pump drips", "valve sticks"]:
        issue = {"title": title, "labels": [1], "milestone": 1, "assignees": ["ann"]}
        step(title, lambda issue=issue: call(f"{repo}/issues", issue)["number"])
    step("comment", lambda: call(f"{repo}/issues/1/comments", {"body": "like #2"})["body"])
    step("time", lambda: call(f"{repo}/issues/1/times", {"time": 60})["time"])
    step("close", lambda: call(f"{repo}/issues/2", {"state": "closed"}, "PATCH")["state"])
    step("progress", lambda: call(f"{repo}/milestones/1")["closed_issues"])
    step("search", lambda: [issue["title"] for issue in call("api/v1/repos/issues/search?q=pump&labels=leak")])
    step("heatmap", lambda: len(call("api/v1/users/ann/heatmap")) > 0)
    for page in ["ann", "ann/plant", "ann/plant/issues", "ann/plant/issues/1", "ann/plant/activity", "explore/repos"]:
        step(page, lambda page=page: call(page))
    step("delete", lambda: call(repo, method="DELETE"))
finally:
    server.terminate()
    server.wait()
step(
    "log", lambda: [line for line in complaints(Path("web.log").read_text()) if "[E]" in line and "cancel" not in line]
)
step("doctor", lambda: complaints(run(*GITEA, "doctor", "check", "--run", "check-db-consistency")))
step("recreate", lambda: complaints(run(*GITEA, "doctor", "recreate-table", "user")))
