"""The client, and the results of its calls."""

import dataclasses
import decimal
import os
import uuid

import grpc
import pyarrow as pa

from ._batches import batches_of, decode, encode
from ._endpoints import OUTCOME_UNKNOWN, Endpoints, Error, error_of_call, error_of_report
from ._frames import with_index_columns
from ._json import with_json
from .v1 import database_pb2 as v1


def connect(
    urls="http://127.0.0.1:5434",
    *,
    user="meridian",
    password="",
    database="meridian",
    root_certificates=None,
    certificate=None,
    key=None,
    deadline=None,
    retry_for=60.0,
):
    """Connects to a cluster and checks the credentials.

    `urls` names access nodes, separated by commas; https selects TLS. Certificates and key are PEM bytes. `deadline`
    limits each call and `retry_for` its retries, both in seconds.
    """
    endpoints = Endpoints(urls, user, password, database, (root_certificates, key, certificate), deadline, retry_for=0)
    try:
        endpoints.call("Describe", v1.DescribeRequest(), v1.DescribeResponse)
    except Error:
        endpoints.close()
        raise
    endpoints.retry_for = retry_for
    return Client(endpoints)


class Client:
    """A client of one cluster, which threads may share. Each call is one transaction."""

    def __init__(self, endpoints):
        self._endpoints = endpoints
        # Idle producers by process. They are reused, since the server keeps a record of each.
        self._producers = {}

    def query(self, sql, *parameters):
        """Runs SQL with values for $1, $2, ..., and returns the `Rows` of its last statement."""
        columns = {f"${number}": with_json([value]) for number, value in enumerate(parameters, 1)}
        request = v1.QueryRequest(sql=sql, parameters=encode(pa.table(columns)) if columns else b"")
        return Rows(*self._endpoints.query(request))

    def execute(self, sql, *parameters):
        """Runs SQL to its end. Returns the number of rows that its last statement changed or returned."""
        with self.query(sql, *parameters) as rows:
            for _ in rows:
                pass
            return rows.row_count

    def write(self, table, data, *, skip_bad_rows=False):
        """Inserts rows exactly once, and returns a `Report` when they are durable.

        `data` is a DataFrame, a pyarrow table, batch or reader, a dict of columns, or a list of dicts. Each batch of up
        to 65,536 rows is one transaction. A batch that fails raises `WriteError`, and the earlier ones stay.
        A frame's named index is a column. An unnamed index of times fills the table's time column.
        """
        report = Report()
        try:
            data = with_index_columns(data, table, self.query)
        except Error as error:
            raise WriteError(error.sqlstate, error.message, error.detail, error.hint, report) from None
        for batch in batches_of(data):
            try:
                response = self._ingest(v1.IngestRequest(table=table, rows=encode(batch), skip_bad_rows=skip_bad_rows))
            except Error as error:
                raise WriteError(error.sqlstate, error.message, error.detail, error.hint, report) from None
            first_row = report.rows_written + len(report.rejected)
            report.rejected += [Rejected(first_row + bad.row, error_of_report(bad.error)) for bad in response.rejected]
            report.rows_written += response.rows_written
        return report

    def _ingest(self, request):
        idle = self._producers.setdefault(os.getpid(), [])
        try:
            producer, sequence = idle.pop()
        except IndexError:
            producer, sequence = uuid.uuid4().hex, 1
        request.id.producer, request.id.sequence = producer, sequence
        try:
            return self._endpoints.call("Ingest", request, v1.IngestResponse)
        finally:
            idle.append((producer, sequence + 1))

    def close(self):
        self._endpoints.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Rows:
    """An iterator of pyarrow batches. Closing or dropping it cancels the statement."""

    def __init__(self, call, first):
        self._call = call
        self._first = decode(first.rows)
        self.schema = self._first.schema
        #: Rows that the statement returned or changed; None before its end.
        self.row_count = None

    def __iter__(self):
        return self

    def __next__(self):
        first, self._first = self._first, None
        if first is not None and first.num_rows:
            return first
        try:
            for response in self._call if self.row_count is None else ():
                if response.HasField("rows"):
                    return decode(response.rows)
                if response.HasField("row_count"):
                    self.row_count = response.row_count
        except grpc.RpcError as call:
            raise error_of_call(call) from None
        if self.row_count is None:
            raise Error(OUTCOME_UNKNOWN, "the result is incomplete")
        raise StopIteration

    def to_arrow(self):
        """The remaining rows as a pyarrow table."""
        return pa.Table.from_batches(self, self.schema)

    def to_pandas(self):
        """The remaining rows as a DataFrame. Numerics become Decimals, also those that Arrow holds as text."""
        frame = self.to_arrow().to_pandas()
        for position, field in enumerate(self.schema):
            if field.metadata[b"meridian.type"] == b"numeric":
                frame.isetitem(position, frame.iloc[:, position].map(decimal.Decimal, na_action="ignore"))
        return frame

    def close(self):
        self._call.cancel()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


@dataclasses.dataclass
class Rejected:
    """A skipped row, by its position in the data."""

    row: int
    error: Error


@dataclasses.dataclass
class Report:
    rows_written: int = 0
    rejected: list[Rejected] = dataclasses.field(default_factory=list)


class WriteError(Error):
    """A batch failed. `report` covers the rows before it."""

    def __init__(self, sqlstate, message, detail=None, hint=None, report=None):
        super().__init__(sqlstate, message, detail, hint)
        self.report = report
