"""Compare a relay with Debezium's outbox event router, from the same outbox table into Kafka.

`cargo xtask bench router` starts the servers and runs this script.
docs/internals/benchmark-method.md describes the method.
"""

import argparse
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from harness import (
    RATE_UNIT,
    Cell,
    Database,
    Run,
    alternate,
    check_running,
    conclude,
    connector,
    cpu_seconds,
    kafka_settings,
    new_database,
    new_topic,
    parse_options,
    peak_mebibytes,
    print_table,
    ratios,
    running,
    scalar,
    session_cpu_seconds,
    wait,
)

CELLS = {
    "p50": Cell("router-latency", "ms", 1, 0.3),
    "p99": Cell("router-p99", "ms", 2, 0.5),
    "rate": Cell("router", RATE_UNIT, 0.8, 1.5),
    "cpu": Cell("router-cpu", "s", 0.6, 0.3),
    "memory": Cell("router-memory", "MiB", 0.05, 0.03),
}
LABELS = {
    "p50": "median latency ms",
    "p99": "p99 latency ms",
    "rate": "events/s",
    "cpu": "CPU s",
    "memory": "peak MiB",
    "database_cpu": "database CPU s",
    "wal": "WAL bytes per event",
}

PARTITIONS = 4
EVENTS_PER_INSERT = 1000
LATENCY_SAMPLES = 400
# Pauses are uniform up to this, which gives about 40 events a second at no fixed phase of either side's poll.
MAX_PAUSE_SECONDS = 0.05
WARM_UP_RUNS = 2
# The router publishes up to 8192 events at once, and the clock starts only after the first ones.
MIN_EVENTS = 20_000

INSERT = "INSERT INTO outbox_events (destination, event_type, aggregate_id, sequence, payload)"
BACKLOG = f"""{INSERT} SELECT %s, 'order.paid', 'order-' || n / 10, n %% 10 + 1, convert_to(repeat('x', 200), 'UTF8')
    FROM generate_series(%s::int, %s::int) AS n"""
SINGLE = f"{INSERT} VALUES (%s, 'order.paid', %s, 1, %s)"

ROUTER = {
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "plugin.name": "pgoutput",
    "snapshot.mode": "no_data",
    "publication.name": "outbox",
    "publication.autocreate.mode": "disabled",
    "table.include.list": "public.outbox_events",
    "transforms": "outbox",
    "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    "transforms.outbox.route.by.field": "destination",
    "transforms.outbox.route.topic.replacement": "${routedByValue}",
    "transforms.outbox.table.field.event.id": "event_id",
    "transforms.outbox.table.field.event.key": "aggregate_id",
    "transforms.outbox.table.fields.additional.placement": (
        "event_type:header:eventType,sequence:header:aggregateSequence"
    ),
}
TUNING = {
    "poll.interval.ms": "10",
    "max.batch.size": "8192",
    "max.queue.size": "32768",
    "producer.override.batch.size": "262144",
}


@dataclass(frozen=True)
class Outbox:
    """One run's database and topic, which have the same name."""

    name: str
    url: str
    database: Database
    reader: Consumer

    def ends(self) -> list[TopicPartition]:
        def end(partition: int) -> int:
            return int(self.reader.get_watermark_offsets(TopicPartition(self.name, partition), 20)[1])

        return [TopicPartition(self.name, partition, end(partition)) for partition in range(PARTITIONS)]

    def published(self) -> int:
        return sum(end.offset for end in self.ends())

    def wal_position(self) -> float:
        return float(scalar(self.database, "SELECT pg_current_wal_lsn() - '0/0'"))

    def receive(self) -> Any:
        record = self.reader.poll(30)
        if record is None:
            sys.exit("an event did not arrive within 30 s")
        if record.error():
            sys.exit(f"failed to read the topic: {record.error()}")
        return record


@dataclass(frozen=True)
class Side:
    # Publishes an outbox while the context is open, and gives the id of the process that does so.
    start: Callable[[Outbox], AbstractContextManager[int]]
    # The header in which it puts the event's id.
    id_header: str
    reads_wal: bool


def relay(program: str, outbox: Outbox) -> AbstractContextManager[int]:
    return running([program, "relay", "--database", outbox.url, "--broker", os.environ["AFTERCOMMIT_KAFKA_URL"]], {})


@contextmanager
def router(outbox: Outbox) -> Iterator[int]:
    server = outbox.database.info
    source = {
        "database.hostname": server.host,
        "database.port": str(server.port),
        "database.user": server.user,
        "database.password": server.password or "unused",
        "database.dbname": outbox.name,
        "slot.name": outbox.name,
        "topic.prefix": outbox.name,
    }
    with connector(os.environ["WORKER_URL"], outbox.name, ROUTER | TUNING | source, create_paused=False):
        yield int(os.environ["WORKER_PID"])


@contextmanager
def empty_outbox(program: str) -> Iterator[Outbox]:
    with new_database() as url, psycopg.connect(url, autocommit=True) as database:
        name = database.info.dbname
        subprocess.run([program, "migrate", "--database", url], env={}, check=True, stdout=subprocess.DEVNULL)
        with new_topic(name, PARTITIONS), closing(Consumer(kafka_settings() | {"group.id": name})) as reader:
            yield Outbox(name, url, database, reader)


def add_backlog(outbox: Outbox, events: int) -> None:
    for first in range(0, events, EVENTS_PER_INSERT):
        last = min(first + EVENTS_PER_INSERT, events) - 1
        outbox.database.execute(BACKLOG, [outbox.name, first, last])
    outbox.database.execute("VACUUM ANALYZE outbox_events")
    outbox.database.execute("CHECKPOINT")


def measure_backlog(outbox: Outbox, events: int, pid: int) -> Run:
    """Measure from the topic's first record until it has as many as the backlog."""

    def has(records: int) -> bool:
        check_running(pid)
        return outbox.published() >= records

    wait("the first record", partial(has, 1), 0.02, timeout=120)
    unmeasured = outbox.published()
    start = time.monotonic()
    start_cpu = cpu_seconds(pid)
    if unmeasured >= events:
        sys.exit("the backlog was published before the clock started; raise --events")
    wait("the last record", partial(has, events), 0.1, timeout=300)
    return {"rate": (events - unmeasured) / (time.monotonic() - start), "cpu": cpu_seconds(pid) - start_cpu}


def measure_latency(outbox: Outbox) -> Run:
    """Measure single events from before their INSERT until a consumer receives them."""

    def produce() -> None:
        for number in range(LATENCY_SAMPLES):
            outbox.database.execute(SINGLE, [outbox.name, f"late-{number}", repr(time.time()).encode()])
            time.sleep(random.uniform(0, MAX_PAUSE_SECONDS))

    outbox.reader.assign(outbox.ends())
    # Lets the consumer start fetching, and the side finish its work on the backlog.
    outbox.reader.poll(3)
    milliseconds = []
    with ThreadPoolExecutor(1) as executor:
        producer = executor.submit(produce)
        for _ in range(LATENCY_SAMPLES):
            record = outbox.receive()
            milliseconds.append(1000 * (time.time() - float(record.value())))
        producer.result()
    milliseconds.sort()
    return {"p50": milliseconds[LATENCY_SAMPLES // 2], "p99": milliseconds[LATENCY_SAMPLES * 99 // 100]}


def check_arrival(outbox: Outbox, id_header: str) -> None:
    """Compare ids, because a duplicate could hide a lost event from the count of records."""
    missing = {event_id.encode() for (event_id,) in outbox.database.execute("SELECT event_id FROM outbox_events")}
    records = outbox.published()
    outbox.reader.assign([TopicPartition(outbox.name, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    for _ in range(records):
        missing.discard(dict(outbox.receive().headers() or []).get(id_header))
    if missing:
        sys.exit(f"{len(missing)} events are missing from the topic")


def run(side: Side, program: str, events: int) -> Run:
    with empty_outbox(program) as outbox:
        if side.reads_wal:
            # A slot shows only the changes after its creation.
            outbox.database.execute("CREATE PUBLICATION outbox FOR TABLE outbox_events")
            outbox.database.execute("SELECT pg_create_logical_replication_slot(%s, 'pgoutput')", [outbox.name])
        add_backlog(outbox, events)
        wal_start = outbox.wal_position()
        with side.start(outbox) as pid:
            figures = measure_backlog(outbox, events, pid)
            figures["wal"] = (outbox.wal_position() - wal_start) / events
            # From the start of the sessions, because both sides read ahead of their first record.
            figures["database_cpu"] = sum(session_cpu_seconds(outbox.database).values())
            figures |= measure_latency(outbox)
            figures["memory"] = peak_mebibytes(pid)
        check_arrival(outbox, side.id_header)
        return figures


def title(figure: str, events: int) -> str:
    workload = "40 events a second" if CELLS[figure].unit == "ms" else f"{events} events"
    return f"{figure} of a relay ÷ Debezium's outbox router, {workload}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="cargo xtask bench router", description=__doc__, allow_abbrev=False)
    parser.add_argument("--events", type=int, default=100_000, help="size of the backlog; default: %(default)s")
    options = parse_options(parser)
    if options.events < MIN_EVENTS or options.rounds < 1:
        parser.error(f"a measurement needs at least {MIN_EVENTS} events and one round")

    sides = {
        "relay": Side(partial(relay, options.program), id_header="messageId", reads_wal=False),
        "router": Side(router, id_header="id", reads_wal=True),
    }
    measures = {name: partial(run, side, options.program, options.events) for name, side in sides.items()}
    for _ in range(WARM_UP_RUNS):
        print(f"warm-up of the router: {measures['router']()['rate']:.0f} events/s", flush=True)
    runs = alternate(measures, options.rounds)

    print_table(runs | {"relay / router": ratios(runs["relay"], runs["router"])}, LABELS)
    print("Every event arrived.")
    conclude(options, CELLS, partial(title, events=options.events), runs["relay"], runs["router"])


if __name__ == "__main__":
    main()
