"""Turns dicts into JSON. As Arrow's structs they would gain the keys of other rows, and no column would take them."""

import json
import math
from collections.abc import Iterable
from typing import Any


def has_dicts(values: Iterable[Any]) -> bool:
    """Whether a column has a dict, also within a list."""
    return any(isinstance(value, dict) or (isinstance(value, list) and has_dicts(value)) for value in values)


def to_json(value: Any) -> str | None:
    """A string is JSON already, as in a column without dicts. pandas marks a missing value with NaN."""
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return None
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, allow_nan=False)


def with_json(values: Any) -> Any:
    """A column as JSON if it has dicts, and otherwise as it is."""
    is_of_objects = isinstance(values, list | tuple) or str(getattr(values, "dtype", "")) == "object"
    return [to_json(value) for value in values] if is_of_objects and has_dicts(values) else values
