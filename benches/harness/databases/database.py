"""The interface of all databases. Its defaults are those of a database within this process."""

import abc
import contextlib
import tempfile
import time
from pathlib import Path
from typing import Any, Self

from ..answers import Row


class Database(abc.ABC):
    name: str

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
            cleanup.callback(self.stop)
            self.start()
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    @abc.abstractmethod
    def start(self) -> None: ...

    @abc.abstractmethod
    def stop(self) -> None: ...

    @abc.abstractmethod
    def query(self, text: str) -> Any:
        """The whole answer, in the form that costs the client least. Measurements time this call."""

    @abc.abstractmethod
    def rows(self, answer: Any) -> list[Row]: ...

    def load(self, table: str, csv: Path) -> None:
        """Loads a file without a header."""
        raise NotImplementedError

    def stored_bytes(self) -> int:
        raise NotImplementedError

    def restart(self) -> None:
        self.stop()
        self.start()

    def cpu_seconds(self) -> list[float]:
        """The processor time of each node so far."""
        return [time.process_time()]

    def execute(self, *statements: str) -> None:
        for statement in statements:
            self.query(statement)

    def ask(self, text: str) -> list[Row]:
        return self.rows(self.query(text))

    def integer(self, text: str) -> int:
        return int(self.ask(text)[0][0] or 0)
