"""pyarrow reads Parquet files of the table `every`, and writes files for COPY. Prints `ok`."""

import datetime
import io
import sys
import uuid
from decimal import Decimal

import psycopg
import pyarrow as pa
import pyarrow.parquet as pq

connection = psycopg.connect(f"postgresql://meridian@127.0.0.1:{sys.argv[1]}/meridian", autocommit=True)
KEY = uuid.UUID("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11")


def export(source: str, codec: str = "snappy", numerics: str = "text") -> pa.Table:
    options = f"FORMAT parquet, COMPRESSION {codec}, NUMERIC_AS {numerics}"
    with connection.cursor().copy(f"COPY {source} TO STDOUT ({options})") as copy:
        return pq.read_table(io.BytesIO(b"".join(copy)))


def encode(table: pa.Table, **options: object) -> bytes:
    file = io.BytesIO()
    pq.write_table(table, file, **options)
    return file.getvalue()


def load(name: str, data: bytes) -> None:
    with connection.cursor().copy(f"COPY {name} FROM STDIN (FORMAT parquet)") as copy:
        copy.write(data)


def rows(query: str) -> list[str]:
    return [row[0] for row in connection.execute(query)]


def check_codecs_and_pages() -> None:
    expected = rows("SELECT every::text FROM every ORDER BY id")
    for codec in ["none", "snappy", "gzip", "zstd", "lz4", "brotli"]:
        for version in ["1.0", "2.0"]:
            load("back", encode(export("every", codec), compression=codec, data_page_version=version))
            assert rows("SELECT back::text FROM back ORDER BY id") == expected, (codec, version)
            connection.execute("DELETE FROM back")


def check_our_types() -> None:
    row = export("(SELECT * FROM every WHERE id = 1)").to_pylist()[0]
    assert row["at"] == datetime.datetime(2024, 1, 5, 10, 0, 0, 123456, datetime.UTC)
    assert (row["key"], row["price"], row["free"], row["ints"]) == (KEY, Decimal("12.50"), "1.500", [1, None])
    assert export("(SELECT day FROM every WHERE id = 2)")["day"].cast(pa.int32()).to_pylist() == [-(2**31) + 1]
    means = export("(SELECT avg(i) FROM generate_series(9, 10) i)", numerics="decimal")
    assert means[0].to_pylist() == [Decimal("9.5")]


def check_foreign_types() -> None:
    parts = [pa.array([0], pa.timestamp("ms", "Europe/Berlin")), pa.array([float("nan")])]
    record = pa.StructArray.from_arrays([*parts, pa.array([KEY.bytes], pa.uuid())], ["at", "x", "key"])
    cases = [
        (pa.array([2**64 - 1], pa.uint64()), "numeric", "18446744073709551615"),
        (pa.array([1500], pa.timestamp("ns")), "timestamp", "1970-01-01 00:00:00.000002"),
        (pa.array([[1999]], pa.list_(pa.timestamp("ns"))), "timestamp[]", '{"1970-01-01 00:00:00.000002"}'),
        (pa.array([1999], pa.time64("ns")), "time", "00:00:00.000002"),
        (pa.array([1999], pa.duration("ns")), "interval", "00:00:00.000002"),
        (pa.array(["a"]).dictionary_encode(), "text", "a"),
        (pa.array([b"a"]), "text", "a"),
        (pa.array([[[1], None]]), "jsonb", "[[1], null]"),
        (pa.array([[(1, True)]], pa.map_(pa.int32(), pa.bool_())), "jsonb", '{"1": true}'),
        (record, "jsonb", f'{{"x": "NaN", "at": "1970-01-01T00:00:00+00:00", "key": "{KEY}"}}'),
    ]
    for index, (array, sql_type, expected) in enumerate(cases):
        connection.execute(f"CREATE TABLE t{index} (v {sql_type})")
        load(f"t{index}", encode(pa.table({"v": array})))
        assert rows(f"SELECT v::text FROM t{index}") == [expected], array.type
    far = pa.table({"wall": [datetime.datetime(9999, 12, 31)]})
    load("back", encode(far, use_deprecated_int96_timestamps=True, store_schema=False))
    assert rows("SELECT wall::text FROM back") == ["9999-12-31 00:00:00"]


def check_int96() -> None:
    times = pa.array([datetime.datetime(2024, 1, 1, 1)])
    table = pa.table({"at": times, "ats": pa.ListArray.from_arrays([0, 1], times)})
    connection.execute("SET timezone = 'America/New_York'")
    load("back", encode(table, use_deprecated_int96_timestamps=True, store_schema=False))
    connection.execute("RESET timezone")
    assert rows("SELECT at = '2024-01-01 01:00Z' AND ats[1] = at FROM back WHERE at IS NOT NULL") == [True]


def replace_in_footer(data: bytes, old: bytes, new: bytes) -> bytes:
    start = len(data) - 8 - int.from_bytes(data[-8:-4], "little")
    assert old in data[start:-8], data[start:]
    footer = data[start:-8].replace(old, new)
    return data[:start] + footer + len(footer).to_bytes(4, "little") + b"PAR1"


def check_times_of_day() -> None:
    data = encode(pa.table({"v": [datetime.time(12)]}), write_time_adjusted_to_utc=True)
    local = encode(pa.table({"v": [datetime.time(12)]}), write_time_adjusted_to_utc=False)
    connection.execute("CREATE TABLE clocks (v timetz)")
    connection.execute("SET timezone = 'Asia/Tokyo'")
    load("clocks", data)
    load("clocks", local)
    connection.execute("RESET timezone")
    assert rows("SELECT v::text FROM clocks ORDER BY 1") == ["12:00:00+00", "12:00:00+09"]


def check_wrong_footers() -> None:
    """Thrift writes a small number as its double, after a byte with the field's type and its distance in ids."""
    table = pa.table({"v": pa.array([7, 8], pa.int32())})
    connection.execute("CREATE TABLE footers (v int)")

    plain = encode(table, use_dictionary=False, write_statistics=False, compression="none")
    load("footers", replace_in_footer(plain, b"\x26\x08\x49", b"\x26\x08\x26\x00\x29"))

    data = encode(table, write_statistics=False, compression="none")
    metadata = pq.read_metadata(io.BytesIO(data))
    size, writer = metadata.row_group(0).column(0).total_compressed_size, metadata.created_by.encode()
    data = replace_in_footer(data, bytes([0x16, 2 * size]), bytes([0x16, 2 * (size - 13)]))
    load("footers", replace_in_footer(data, bytes([len(writer)]) + writer, b"\x0aparquet-mr"))
    assert rows("SELECT v::text FROM footers ORDER BY 1") == ["7", "7", "8", "8"]


def check_checksums() -> None:
    data = encode(pa.table({"note": ["original"]}), compression="none", write_page_checksum=True)
    try:
        load("back", data.replace(b"original", b"altered!"))
    except psycopg.errors.BadCopyFileFormat:
        return
    raise AssertionError("a page with a wrong checksum was read")


check_codecs_and_pages()
check_our_types()
check_foreign_types()
check_int96()
check_times_of_day()
check_wrong_footers()
check_checksums()
print("ok")
