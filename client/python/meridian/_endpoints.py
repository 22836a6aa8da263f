"""The access nodes of a client, the retries over them, and their errors."""

import base64
import itertools
import random
import time
from urllib.parse import urlsplit

import grpc

from .v1 import database_pb2 as v1

OUTCOME_UNKNOWN = "08007"
NOT_CONNECTED = "08001"
READ_ONLY = "25006"
TRANSIENT = {NOT_CONNECTED, "40001", "40P01", "53300", "57P03"}
MESSAGE_BYTES_MAX = 32 << 20
# Servers forget an idle producer after a week, and would then apply its batch again.
RETRY_SECONDS_MAX = 24 * 3600
PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX = 0.02, 2.0
CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_reconnect_backoff_ms", 2000),
    # Pings during a call find a node that fell silent.
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 10000),
    ("grpc.http2.ping_timeout_ms", 10000),
    ("grpc.http2.max_pings_without_data", 0),
    # Like other database drivers, this one ignores the web proxy of the environment.
    ("grpc.enable_http_proxy", 0),
]


class Error(Exception):
    """An error with PostgreSQL's fields. After SQLSTATE 08007 the call may have been applied all the same."""

    def __init__(self, sqlstate: str, message: str, detail: str | None = None, hint: str | None = None):
        super().__init__(sqlstate, message)
        self.sqlstate, self.message, self.detail, self.hint = sqlstate, message, detail, hint

    def __str__(self):
        return f"{self.message} ({self.sqlstate})"


def error_of_report(report):
    return Error(report.sqlstate, report.message, report.detail or None, report.hint or None)


def error_of_call(call):
    for key, value in call.trailing_metadata() or ():
        if key == "meridian-error-bin":
            return error_of_report(v1.ErrorReport.FromString(value))
    # Only its text shows that a call never left. Any other failure may have followed the commit.
    if (call.details() or "").startswith("failed to connect to all addresses"):
        return Error(NOT_CONNECTED, call.details())
    return Error(OUTCOME_UNKNOWN, f"the call was interrupted: {call.details()}")


class Endpoints:
    def __init__(self, urls, user, password, database, tls, deadline, retry_for):
        self._channels = [_channel(url.strip(), tls) for url in urls.split(",")]
        self._current = 0
        self._metadata = [("authorization", "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode())]
        self._metadata.append(("database-bin", database.encode()))
        self._deadline = deadline
        self.retry_for = retry_for

    def close(self):
        for channel in self._channels:
            channel.close()

    def call(self, method, request, response_type):
        """Runs a call that may be repeated without harm."""

        def attempt(channel, *arguments):
            return response_type.FromString(channel.unary_unary(f"/meridian.v1.Database/{method}")(*arguments))

        # A standby rejects batches until it is promoted.
        return self._retry(attempt, request, TRANSIENT | {OUTCOME_UNKNOWN, READ_ONLY, "53200", "57P01"})

    def query(self, request):
        """Returns the running call and its first response."""

        def attempt(channel, *arguments):
            call = channel.unary_stream("/meridian.v1.Database/Query", None, v1.QueryResponse.FromString)(*arguments)
            try:
                return call, next(call)
            except KeyboardInterrupt:
                call.cancel()
                raise

        return self._retry(attempt, request, TRANSIENT)

    def _retry(self, attempt, request, retried):
        message = request.SerializeToString()
        if len(message) > MESSAGE_BYTES_MAX:
            raise Error("54000", f"a message of {len(message)} bytes exceeds the limit of {MESSAGE_BYTES_MAX}")
        # The wall clock also runs while the machine is suspended.
        started, pause, may_be_applied = time.time(), PAUSE_SECONDS_MIN, False
        for attempts in itertools.count(1):
            node = self._current
            timeout = None if self._deadline is None else started + self._deadline - time.time()
            try:
                return attempt(self._channels[node], message, timeout, self._metadata)
            except grpc.RpcError as call:
                error = error_of_call(call)
            may_be_applied |= error.sqlstate == OUTCOME_UNKNOWN
            if error.sqlstate in TRANSIENT | {OUTCOME_UNKNOWN} | (retried & {READ_ONLY}):
                self._current = (node + 1) % len(self._channels)
            if error.sqlstate not in retried or not self._has_time(attempts, time.time() + pause - started):
                raise Error(OUTCOME_UNKNOWN, error.message) if may_be_applied else error
            time.sleep(pause * random.uniform(0.5, 1))
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    def _has_time(self, attempts, seconds):
        """Each node gets one attempt, however short `retry_for` is."""
        if seconds >= RETRY_SECONDS_MAX or (self._deadline is not None and seconds >= self._deadline):
            return False
        return attempts < len(self._channels) or seconds < self.retry_for


def _channel(url, tls):
    if "@" in url:
        raise Error("22023", "credentials belong in `user` and `password`, not in the URL")
    parts = urlsplit(url)
    if parts.scheme == "https":
        return grpc.secure_channel(parts.netloc, grpc.ssl_channel_credentials(*tls), CHANNEL_OPTIONS)
    if parts.scheme != "http" or any(tls):
        raise Error("22023", f'cannot use "{url}": it must begin with https://, or without certificates with http://')
    return grpc.insecure_channel(parts.netloc, CHANNEL_OPTIONS)
