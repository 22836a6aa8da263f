"""A shape is a workload in a file of SQL: tables, rows and statements. benches/README.md has the format."""

import contextlib
import re
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .databases import Database, DuckDb
from .meter import apart

DIRECTORY = Path(__file__).parents[1] / "shapes"
# `u` draws a number below 1, and `pick` an integer below `n`. All rows end at the time of `ago(0)`, and larger scales
# begin earlier. So a query of the last hour has the same job at each scale.
MACROS = """
CREATE MACRO u(i, k) AS (hash(i::BIGINT * 1009 + k) % 1000000) / 1000000.0;
CREATE MACRO pick(i, k, n) AS floor(u(i, k) * n)::INT;
CREATE MACRO ago(ms) AS TIMESTAMP '2024-07-01' - to_milliseconds(ms::BIGINT)
"""


@dataclass(frozen=True)
class Section:
    kind: str
    name: str
    text: str
    markers: tuple[str, ...] = ()


class Shape:
    def __init__(self, scale: float, *files: str) -> None:
        self.scale = scale
        self.sections: list[Section] = []
        for file in files:
            _, *parts = re.split(r"(?m)^--: ", (DIRECTORY / f"{file}.sql").read_text())
            self.sections += map(self.parse_section, parts)
        self.peers = [peer for section in self.sections if section.kind == "peers" for peer in section.name.split()]

    def parse_section(self, part: str) -> Section:
        head, _, text = part.partition("\n")
        kind, *words = head.split()
        markers = tuple(word for word in words if word[0] in "@+-")
        name = " ".join(word for word in words if word not in markers)

        text = re.sub(r"\{(\d+)\}", lambda found: str(max(1, int(int(found[1]) * self.scale))), text)
        text = re.sub(r"\{for (\d+): ([^}]*)\}", lambda found: numbered(found[2], int(found[1])), text)
        return Section(kind, name, text.strip(), markers)

    def sections_of(self, database: Database, *kinds: str) -> list[Section]:
        """A section replaces an earlier one of its kind and name, and takes its place in the order."""
        chosen = {}
        for section in self.sections:
            if section.kind in kinds and self.applies(section, database.name.lower()):
                chosen[section.kind, section.name] = section
        return list(chosen.values())

    def applies(self, section: Section, database: str) -> bool:
        if f"@{database}" in section.markers or f"+{database}" in section.markers:
            return True
        if f"-{database}" in section.markers or any(marker[0] == "@" for marker in section.markers):
            return False
        return database == "meridian" or database in self.peers

    def asked(self, *databases: Database) -> dict[str, Database]:
        """The databases that have a query in this shape, by name."""
        return {database.name: database for database in databases if self.sections_of(database, "query")}

    def execute(self, database: Database, kind: str, name: str | None = None) -> None:
        for section in self.sections_of(database, kind):
            if name is None or section.name == name:
                database.execute(*transactions(section.text))

    @contextlib.contextmanager
    def generated(self) -> Iterator[dict[str, Path]]:
        """The CSV file of each table. Its rows are the same in each run."""
        with tempfile.TemporaryDirectory() as directory:
            yield apart(self.generate, Path(directory))

    def generate(self, directory: Path) -> dict[str, Path]:
        files = {}
        with DuckDb() as generator:
            generator.execute(f"SET VARIABLE scale = {self.scale}::double", MACROS)
            for section in self.sections:
                if section.kind == "macros":
                    generator.execute(section.text)
                elif section.kind == "rows":
                    files[section.name] = directory / f"{section.name}.csv"
                    generator.export(section.text, files[section.name])
        return files

    def load(self, database: Database, files: dict[str, Path]) -> None:
        self.execute(database, "schema")
        for table, file in files.items():
            database.load(table, file)
        self.execute(database, "loaded")


def transactions(text: str) -> list[str]:
    return text.split(";\n\n")


def numbered(template: str, count: int) -> str:
    return ", ".join(template.replace("#", str(number)) for number in range(count))
