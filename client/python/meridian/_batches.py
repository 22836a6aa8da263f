"""Converts the caller's data to Arrow batches, and batches to and from the bytes of messages."""

import sys

import pyarrow as pa

from ._json import with_json

BATCH_ROWS_MAX = 65_536
BATCH_BYTES_MAX = 8 << 20
# A slice of views or of a dictionary would be sent with all values that it shares with other slices.
PLAIN_TYPES = {pa.string_view(): pa.large_string(), pa.binary_view(): pa.large_binary()}


def encode(batch):
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batch.schema) as writer:
        writer.write(batch)
    return sink.getvalue().to_pybytes()


def decode(data):
    return pa.ipc.open_stream(data).read_next_batch()


def batches_of(data):
    """Yields the rows in batches that fit into a message."""
    for batch in _reader(data):
        for start in range(0, batch.num_rows, BATCH_ROWS_MAX):
            columns = [_plain(column) for column in batch.slice(start, BATCH_ROWS_MAX).columns]
            yield from _halves(pa.record_batch(columns, names=batch.schema.names))


def _reader(data):
    pandas = sys.modules.get("pandas")
    if pandas and isinstance(data, pandas.DataFrame):
        data = data.copy(deep=False)
        for position, (_, values) in enumerate(data.items()):
            if (converted := with_json(values)) is not values:
                data.isetitem(position, converted)
        # A named index, such as the time, is a column.
        data = pa.Table.from_pandas(data, preserve_index=all(name is not None for name in data.index.names))
    elif isinstance(data, list):
        # pyarrow would drop the keys that the first row lacks.
        names = dict.fromkeys(name for row in data for name in row)
        data = pa.table({name: with_json([row.get(name) for row in data]) for name in names})
    elif isinstance(data, dict):
        data = pa.table({name: with_json(values) for name, values in data.items()})
    return pa.RecordBatchReader.from_stream(data)


def _plain(column):
    if pa.types.is_dictionary(column.type):
        return _plain(column.dictionary).take(column.indices)
    return next((column.cast(plain) for view, plain in PLAIN_TYPES.items() if column.type == view), column)


def _halves(batch):
    if batch.nbytes <= BATCH_BYTES_MAX or batch.num_rows == 1:
        yield batch
        return
    yield from _halves(batch.slice(0, batch.num_rows // 2))
    yield from _halves(batch.slice(batch.num_rows // 2))
