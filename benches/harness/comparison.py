"""Gives the same work to Meridian and its peers, one after the other, and compares their answers."""

from collections.abc import Callable, Mapping

from .answers import TOLERANCE, Answers, check_same
from .databases import Database
from .meter import apart
from .report.figures import OURS, Figures
from .run import Run

Outcome = tuple[Figures, Answers]


def compare(
    run: Run,
    databases: Mapping[str, Database],
    measure: Callable[[Database], Outcome],
    is_ordered: bool = False,
    tolerance: float = TOLERANCE,
) -> None:
    """Starts each database, calls `measure` with it, and records the figures under the database's key."""

    def start_and_measure(database: Database) -> Outcome:
        with database:
            return measure(database)

    answers = {}
    for name, database in databases.items():
        figures, answers[name] = apart(start_and_measure, database)
        run.record_all(figures, name)

    ours = answers.pop(OURS)
    for peer, theirs in answers.items():
        check_same(ours, theirs, peer, is_ordered, tolerance)
