"""SQLAlchemy's async engine on asyncpg, which reads every result in binary: reflection, the ORM and notifications."""

import asyncio
from pathlib import Path
from typing import Any

from sqlalchemy import ForeignKey, MetaData, func, inspect, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship, selectinload
from steps_test import URL, psql, step

psql(Path(__file__).with_name("described.sql").read_text())
engine = create_async_engine(URL.replace("psycopg", "asyncpg"))


class Base(DeclarativeBase):
    pass


class Sensor(Base):
    __tablename__ = "sensors"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(unique=True)
    samples: Mapped[list["Sample"]] = relationship(order_by="Sample.id")


class Sample(Base):
    __tablename__ = "samples"
    id: Mapped[int] = mapped_column(primary_key=True)
    sensor: Mapped[int] = mapped_column(ForeignKey("sensors.id"), index=True)
    value: Mapped[float]


async def write_and_read() -> Any:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with AsyncSession(engine) as session:
        session.add(Sensor(name="roof", samples=[Sample(value=value) for value in [1.5, 2.5]]))
        await session.commit()
        sensors = await session.stream_scalars(select(Sensor).options(selectinload(Sensor.samples)))
        return [(sensor.name, [sample.value for sample in sensor.samples]) async for sensor in sensors]


async def reflect() -> Any:
    metadata = MetaData()
    async with engine.connect() as connection:
        await connection.run_sync(metadata.reflect, views=True)
    return sorted(metadata.tables)


async def describe(kind: str) -> Any:
    async with engine.connect() as connection:
        return sorted((await connection.run_sync(lambda sync: getattr(inspect(sync), f"get_multi_{kind}")())).items())


async def records() -> Any:
    async with engine.connect() as connection:
        return await connection.scalar(text("SELECT array_agg(ROW(id, value) ORDER BY id) FROM samples"))


async def listen() -> str:
    payloads: asyncio.Queue[str] = asyncio.Queue()
    async with engine.connect() as listener:
        driver = (await listener.get_raw_connection()).driver_connection
        await driver.add_listener("news", lambda *notification: payloads.put_nowait(notification[-1]))
        async with engine.begin() as sender:
            await sender.execute(select(func.pg_notify("news", "hello")))
        return await payloads.get()


with asyncio.Runner() as runner:
    for work in [write_and_read, reflect, records, listen]:
        step(work.__name__, lambda work=work: runner.run(work()))
    for kind in ["columns", "indexes", "pk_constraint", "foreign_keys", "unique_constraints", "check_constraints"]:
        step(kind, lambda kind=kind: runner.run(describe(kind)))
    runner.run(engine.dispose())
