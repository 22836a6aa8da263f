"""postgres_exporter: two scrapes without an error. Its port is FREE_PORT."""

import os
import subprocess
import time
from urllib.error import URLError
from urllib.request import ProxyHandler, build_opener

from steps_test import psql, step

psql("CREATE TABLE t (a int); INSERT INTO t VALUES (1)")
address = f"127.0.0.1:{os.environ['FREE_PORT']}"
source = "postgresql://{PGUSER}@{PGHOST}:{PGPORT}/{PGDATABASE}?sslmode=disable".format(**os.environ)
command = ["prometheus-postgres-exporter", f"--web.listen-address={address}", "--no-collector.bgwriter"]
exporter = subprocess.Popen(command, env={**os.environ, "DATA_SOURCE_NAME": source}, stderr=subprocess.PIPE, text=True)


def scrape():
    while exporter.poll() is None:
        try:
            return build_opener(ProxyHandler({})).open(f"http://{address}/metrics").read().decode().splitlines()
        except URLError:
            time.sleep(0.1)
    raise RuntimeError("the exporter has ended")


try:
    scrape()
    metrics = [line.rpartition(" ")[::2] for line in scrape() if line.startswith("pg_")]
finally:
    exporter.terminate()
step("state", lambda: [metric for metric in metrics if metric[0] in ("pg_up", "pg_exporter_last_scrape_error")])
for family in ["pg_settings_lock_timeout", "pg_stat_activity_count", "pg_locks_count", "pg_database_size_bytes"]:
    step(family, lambda family=family: any(name.startswith(family) and value != "NaN" for name, value in metrics))
step("errors", lambda: [line for line in exporter.stderr if "level=error" in line or "err=" in line])
