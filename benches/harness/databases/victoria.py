"""VictoriaMetrics, from the program on the path. It acknowledges without a sync, and checks no key."""

import json
import urllib.parse
from collections.abc import Iterable
from typing import Any

from ..answers import Row
from .server import HOST, Server, http_get, http_sender, read_metric


class VictoriaMetrics(Server):
    name = "VictoriaMetrics"

    def __init__(self, port: int) -> None:
        super().__init__()
        self.port = port

    def start(self) -> None:
        flags = [f"-httpListenAddr={HOST}:{self.port}", "-storageDataPath=data", "-memory.allowedBytes=3GB"]
        self.spawn(0, ["victoria-metrics", *flags])
        self.wait_for(lambda: http_get(self.port, "/health"))

    def query(self, text: str) -> Any:
        """`text` has the Unix time of the evaluation, a space, and an expression of PromQL."""
        time, expression = text.split(maxsplit=1)
        parameters = urllib.parse.urlencode({"query": expression, "time": time, "nocache": 1})
        return http_get(self.port, f"/api/v1/query?{parameters}")

    def rows(self, answer: Any) -> list[Row]:
        return [[float(series["value"][1])] for series in json.loads(answer)["data"]["result"]]

    def post(self, protocol: str, requests: Iterable[bytes], point_count: int) -> None:
        """The server answers before it has stored the points, so a load ends with a flush."""
        with http_sender(self.port, protocol) as send:
            for request in requests:
                send(request)

        http_get(self.port, "/internal/force_flush")
        self.wait_for(lambda: read_metric(self.port, "vm_rows_added_to_storage_total") == point_count)
