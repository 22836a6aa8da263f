"""Runs the manual's retry loop while a data node and an access node are killed, and an answer is lost. Prints `ok`.

The arguments are the loop's source, a connection string, and the process ids of the two nodes."""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import psycopg

source, address, data_node, access_node = sys.argv[1:]
page: dict = {}
exec(source, page)
run_transaction = partial(page["run_transaction"], timeout=90)

# By the number of the transaction that meets them. Each fault is removed when it has happened.
victims = {5: int(data_node), 10: int(access_node)}
lost_answers = {15}


@contextmanager
def connect(number: int) -> Iterator[psycopg.Connection]:
    with psycopg.connect(address) as connection:
        yield connection

    if number in lost_answers:
        lost_answers.remove(number)
        raise psycopg.errors.TransactionResolutionUnknown("the answer to COMMIT was lost")


def add_reading(number: int, connection: psycopg.Connection) -> None:
    connection.execute("INSERT INTO conditions VALUES ('2024-03-01', 'roof', %s)", [number])

    if number in victims:
        os.kill(victims.pop(number), signal.SIGKILL)


for number in range(1, 21):
    run_transaction(partial(connect, number), partial(add_reading, number))

assert not victims and not lost_answers, (victims, lost_answers)

try:
    run_transaction(partial(connect, 0), lambda connection: connection.execute("SELECT 1 / 0"))
except psycopg.errors.DivisionByZero:
    print("ok")
