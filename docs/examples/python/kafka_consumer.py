"""Counts the page views in the Kafka topic "clicks", and stores the totals in PostgreSQL. See ../README.md.

The arguments are properties of the consumer, such as bootstrap.servers=localhost:9092.
"""

import logging
import os
import signal
import sys
import time
from contextlib import closing

import phonond
import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition  # type: ignore[import]


def next_offset(source: str) -> int:
    try:
        counted = views.position(source)
    except phonond.SourceLostError:  # raised once, if the source has moved since this process last read it
        counted = views.position(source)
    return int(OFFSET_BEGINNING) if counted is None else int(counted) + 1


def on_assign(consumer: Consumer, partitions: list[TopicPartition]) -> None:
    """Resumes after the last counted click. Kafka's committed offsets may be ahead of it, so they only measure lag."""
    for each in partitions:
        each.offset = next_offset(f"{each.topic}/{each.partition}")
    consumer.assign(partitions)


def on_revoke(consumer: Consumer, partitions: list[TopicPartition]) -> None:
    """Flushes, so that the partitions' positions stand still when the next consumer asks for them."""
    try:
        views.flush()
    except phonond.PhononError as error:  # the next consumer reads those clicks again
        logging.warning("%s", error)


def consume(consumer: Consumer) -> None:
    """Joins the group, and counts clicks until something fails."""
    consumer.subscribe(["clicks"], on_assign=on_assign, on_revoke=on_revoke)
    while True:
        click = consumer.poll(1)
        if click is None:
            views.flush()  # tells an idle consumer that a source has gone back, as after a replay
        elif click.error():
            logging.warning("%s", click.error())
        else:
            source, page = f"{click.topic()}/{click.partition()}", (click.value() or b"").decode(errors="replace")
            try:
                views.add(page, {"n": 1}, source=source, position=click.offset())
            except phonond.TooLargeError as error:
                logging.warning("skipping click %s of %s: %s", click.offset(), source, error)


properties = {"group.id": "views", "auto.offset.reset": "earliest", **dict(arg.split("=", 1) for arg in sys.argv[1:])}
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
phonond.configure("redis://" + os.environ["NODES"])
with phonond.Aggregator("views", {"n": "sum"}, connect=lambda: psycopg.connect(os.environ["DSN"]),
                        table="views", key="page", every=2) as views:
    while True:
        try:
            with closing(Consumer(properties)) as consumer:
                consume(consumer)
        except phonond.PhononError as error:  # a lost or refused source, or the cluster is unavailable
            logging.warning("joining the group again, to resume from the positions: %s", error)
            time.sleep(1)
