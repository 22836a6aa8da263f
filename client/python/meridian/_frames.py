"""Finds the columns for an index of a data frame that lacks names."""

import sys
from collections.abc import Callable
from typing import Any

from ._endpoints import Error

AMBIGUOUS_COLUMN = "42702"
TIME_KINDS = {"datetime64", "datetime", "date", "period"}
# The catalogs need no privilege on the table.
COLUMNS = """
SELECT a.attname::text AS name, t.typcategory = 'D' AND t.typname NOT IN ('time', 'timetz') AS is_time,
       d.column_name IS NOT NULL AS is_dimension
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN timescaledb_information.dimensions d ON d.hypertable_schema = n.nspname AND d.hypertable_name = c.relname
     AND d.column_name = a.attname AND d.dimension_number = 1
WHERE a.attrelid = $1::text::regclass AND a.attnum > 0 AND NOT a.attisdropped
"""


def with_index_columns(data: Any, table: str, query: Callable[[str, str], Any]) -> Any:
    """Turns the times and the named levels of such an index into columns. Other data is returned as it is."""
    pandas = sys.modules.get("pandas")
    if not (pandas and isinstance(data, pandas.DataFrame)) or None not in data.index.names:
        return data
    levels = [data.index.get_level_values(number) for number in range(data.index.nlevels)]
    named = [level for level in levels if level.name is not None and level.name not in data.columns]
    times = [level for level in levels if level.name is None and level.inferred_type in TIME_KINDS]
    if not named and not times:
        return data
    columns = query(COLUMNS, table).to_arrow().to_pylist()
    frame = data.reset_index(drop=True)
    for level in named:
        if any(column["name"] == level.name for column in columns):
            frame[level.name] = level
    times = [level for level in times if not any(level.equals(pandas.Index(values)) for _, values in frame.items())]
    targets = [column for column in columns if column["is_dimension"]]
    targets = targets or [column for column in columns if column["is_time"]]
    if not times or all(target["name"] in frame.columns for target in targets):
        return frame
    if len(times) > 1 or len(targets) > 1 or not targets[0]["is_time"]:
        hint = "Name the index with rename_axis, or discard it with reset_index(drop=True)."
        raise Error(AMBIGUOUS_COLUMN, f"the unnamed index of times fits no single column of {table}", None, hint)
    frame[targets[0]["name"]] = times[0].to_timestamp() if isinstance(times[0], pandas.PeriodIndex) else times[0]
    return frame
