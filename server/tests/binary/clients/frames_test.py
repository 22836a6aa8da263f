"""Data frames in and out by pandas, polars and ADBC, and objects by SQLAlchemy's ORM. Prints `ok`."""

import datetime
import sys

import adbc_driver_postgresql.dbapi as adbc
import pandas
import polars
import pyarrow
import sqlalchemy
from sqlalchemy import orm

uri = f"postgresql://meridian@127.0.0.1:{sys.argv[1]}/meridian"
engine = sqlalchemy.create_engine(uri)
columns = {
    "time": [datetime.datetime(2024, 1, day, tzinfo=datetime.UTC) for day in (1, 2, 3)],
    "device": ["a", None, "ü"],
    "value": [1.5, None, -2.0],
    "count": [1, 2, 2**40],
    "ok": [True, False, True],
}


def check_pandas():
    frame = pandas.DataFrame(columns)
    frame.to_sql("frame", engine)
    frame[:1].to_sql("frame", engine, index=False, if_exists="replace")
    frame[1:].to_sql("frame", engine, index=False, if_exists="append", method="multi")
    for source in ["SELECT * FROM frame", "frame"]:
        pandas.testing.assert_frame_equal(pandas.read_sql(source, engine).sort_values("time", ignore_index=True), frame)


def check_adbc():
    table = pyarrow.table(columns)
    with adbc.connect(uri) as connection, connection.cursor() as cursor:
        assert cursor.adbc_ingest("arrow", table) == 3
        connection.commit()
        cursor.execute("SELECT * FROM arrow ORDER BY time")
        assert cursor.fetch_arrow_table().to_pydict() == columns
        cursor.execute("SELECT device FROM arrow WHERE count = $1", (1,))
        assert cursor.fetchall() == [("a",)]
        assert connection.adbc_get_table_schema("arrow").types == table.schema.types
        objects = connection.adbc_get_objects(catalog_filter="meridian", db_schema_filter="public", table_name_filter="arrow")
        [found] = objects.read_all().to_pylist()[0]["catalog_db_schemas"][0]["db_schema_tables"]
        names = {column["ordinal_position"]: column["column_name"] for column in found["table_columns"]}
        assert names == dict(enumerate(columns, 1))


def check_polars():
    frame = polars.DataFrame(columns)
    frame.write_database("polar", uri, engine="adbc")
    frame.write_database("polar", uri, engine="adbc", if_table_exists="replace")
    assert polars.read_database_uri("SELECT * FROM polar ORDER BY time", uri, engine="adbc").equals(frame)


class Base(orm.DeclarativeBase):
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class Site(Base):
    __tablename__ = "sites"
    name: orm.Mapped[str] = orm.mapped_column(unique=True)
    sensors: orm.Mapped[list["Sensor"]] = orm.relationship(cascade="all, delete")


class Sensor(Base):
    __tablename__ = "sensors"
    site: orm.Mapped[int] = orm.mapped_column(sqlalchemy.ForeignKey("sites.id"), index=True)
    added: orm.Mapped[datetime.datetime] = orm.mapped_column(server_default=sqlalchemy.func.now())


def check_orm():
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session:
        session.add_all([Site(name="roof", sensors=[Sensor(), Sensor()]), Site(name="cellar", sensors=[Sensor()])])
        session.commit()
        cellar, roof = session.query(Site).options(orm.joinedload(Site.sensors)).order_by(Site.name)
        roof.name = "attic"
        session.delete(cellar)
        session.commit()
        assert session.query(Site.name, sqlalchemy.func.count()).join(Sensor).group_by(Site.name).all() == [("attic", 2)]
    Base.metadata.drop_all(engine)


check_pandas()
check_adbc()
check_polars()
check_orm()
print("ok")
