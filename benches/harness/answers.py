"""Rows in one form for all databases, and their comparison. A time counts only if the answers agree."""

import math
from datetime import datetime
from decimal import Decimal
from itertools import repeat
from typing import Any

Cell = None | int | float | Decimal | str
Row = list[Cell]
# The rows of each query, by its name.
Answers = dict[str, list[Row]]

# Sums of floats differ by the order of their terms.
TOLERANCE = 1e-9


def check_same(
    ours: Answers, theirs: Answers, peer: str, is_ordered: bool = False, tolerance: float = TOLERANCE
) -> None:
    """Raises an error that names each query with other rows. A query that only one side has is skipped."""
    differences = []
    for name in sorted(ours.keys() & theirs.keys()):
        our_rows = ours[name] if is_ordered else sorted(ours[name], key=sort_key)
        their_rows = theirs[name] if is_ordered else sorted(theirs[name], key=sort_key)

        if len(our_rows) != len(their_rows):
            differences.append(f"{name}: {len(our_rows)} rows, but {len(their_rows)} in {peer}")
            continue
        for our_row, their_row in zip(our_rows, their_rows, strict=True):
            if not is_same_row(our_row, their_row, tolerance):
                differences.append(f"{name}: {our_row}, but {their_row} in {peer}")
                break

    if differences:
        raise RuntimeError("\n".join(["the answers differ", *differences]))


def is_same_row(ours: Row, theirs: Row, tolerance: float) -> bool:
    return len(ours) == len(theirs) and all(map(is_same_cell, ours, theirs, repeat(tolerance)))


def is_same_cell(ours: Cell, theirs: Cell, tolerance: float) -> bool:
    if ours is None or theirs is None or isinstance(ours, str) or isinstance(theirs, str):
        return ours == theirs
    if isinstance(ours, float) or isinstance(theirs, float):
        return math.isclose(ours, theirs, rel_tol=tolerance, abs_tol=tolerance)

    # A peer's quotient of decimals has fewer digits than PostgreSQL's.
    last_digit = Decimal(1).scaleb(int(Decimal(theirs).as_tuple().exponent))
    return abs(Decimal(ours) - theirs) < last_digit


def sort_key(row: Row) -> tuple[list[str], list[float]]:
    """Strings and times decide first, since numbers may differ in their last digits."""
    strings = [cell for cell in row if isinstance(cell, str)]
    numbers = [-math.inf if cell is None else float(cell) for cell in row if not isinstance(cell, str)]
    return strings, numbers


def to_cell(value: object) -> Cell:
    """A time becomes a string without a zone, since all sessions are in UTC."""
    if isinstance(value, datetime):
        return str(value.replace(tzinfo=None))
    if value is None or isinstance(value, int | float | Decimal):
        return value
    return str(value)


def arrow_rows(table: Any) -> list[Row]:
    columns = [column.to_pylist() for column in table.columns]
    return [list(map(to_cell, row)) for row in zip(*columns, strict=True)]
