"""One wrapper for each database. A `with` statement starts it in a temporary directory, and leaves nothing behind."""

from .clickhouse import ClickHouse
from .database import Database
from .duckdb import DuckDb
from .meridian import Meridian, Topology
from .postgres import Postgres
from .sql_server import SqlServer
from .victoria import VictoriaMetrics

__all__ = ["ClickHouse", "Database", "DuckDb", "Meridian", "Postgres", "SqlServer", "Topology", "VictoriaMetrics"]
