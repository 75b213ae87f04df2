"""Compare a mirror with Debezium's JDBC sink, from the same Kafka topic into PostgreSQL.

`cargo xtask bench mirror` starts the servers and runs this script.
docs/internals/benchmark-method.md describes the method.
"""

import argparse
import json
import os
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

import psycopg
from confluent_kafka import Consumer, TopicPartition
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
    unique_name,
    wait,
)

EXAMPLE = Path(__file__).parents[2] / "examples/mirror"
CELLS = {
    "rate": Cell("mirror", RATE_UNIT, 2, 5),
    "cpu": Cell("mirror-cpu", "s", 0.25, 0.1),
    "memory": Cell("mirror-memory", "MiB", 0.1, 0.05),
}
LABELS = {"rate": "events/s", "cpu": "CPU s", "database_cpu": "database CPU s", "memory": "peak MiB"}
# The last events insert this many rows with negative ids, so that every partition ends with one.
LAST_ROWS = 100

WORKLOAD = """
CREATE FUNCTION put(key integer) RETURNS void LANGUAGE sql AS $$
    INSERT INTO products
    SELECT key, 'product ' || key, repeat(md5(at::text), 2), random() * 1e6, at, at, at, random() < 0.7
    FROM to_timestamp(1.5e9 + random() * 3e8) AS at
    ON CONFLICT (id) DO UPDATE SET (description, price, updated, in_stock)
        = (excluded.description, excluded.price, excluded.updated, excluded.in_stock)
$$;
CREATE PROCEDURE change(changes integer, keys integer) LANGUAGE plpgsql AS $$ DECLARE key integer; BEGIN
    WHILE changes > 0 LOOP
        key := ceil(random() * keys);
        CONTINUE WHEN NOT EXISTS (SELECT FROM products WHERE id = key);
        IF changes % 10 = 0 THEN DELETE FROM products WHERE id = key; ELSE PERFORM put(key); END IF;
        changes := changes - 1;
    END LOOP;
END $$;
SELECT setseed(0)"""


@dataclass(frozen=True)
class Topic:
    name: str
    events: int
    # Of the original's final rows.
    digest: str


def digest(database: Database, table: str) -> str:
    return str(scalar(database, f"SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM {table} AS t"))


def with_tables(url: str) -> Database:
    # Without sequential scans, polling costs the same at any table size.
    database = psycopg.connect(url, autocommit=True, options="-c TimeZone=UTC -c enable_seqscan=off -c jit=off")
    database.execute((EXAMPLE / "schema.sql").read_text())
    return database


@contextmanager
def captured_topic(events: int, partitions: int) -> Iterator[Topic]:
    """Have the example's connector publish a snapshot of half as many rows as events, and then changes."""
    prefix = unique_name()
    name = f"{prefix}.public.products"
    url = urlsplit(os.environ["ORIGINAL_URL"])
    config = json.loads((EXAMPLE / "connector.json").read_text())["config"] | {
        "database.port": str(url.port),
        "database.user": url.username,
        "database.dbname": url.path[1:],
        "topic.prefix": prefix,
        # The sink writes a string to no numeric column.
        "decimal.handling.mode": "precise",
    }
    rows = events // 2 - LAST_ROWS
    changes = events - events // 2
    with new_topic(name, partitions):
        with (
            with_tables(url.geturl()) as original,
            closing(Consumer(kafka_settings() | {"group.id": prefix})) as reader,
        ):

            def has(messages: int) -> bool:
                ends = (reader.get_watermark_offsets(TopicPartition(name, n))[1] for n in range(partitions))
                return bool(sum(ends) == messages)

            original.execute((EXAMPLE / "publication.sql").read_text())
            original.execute(f"{WORKLOAD}; SELECT put(generate_series(1, {rows}))")
            with connector(os.environ["SOURCE_WORKER_URL"], prefix, config):
                wait("the snapshot", partial(has, rows), 0.5)
                original.execute(f"CALL change({changes}, {rows}); SELECT put(generate_series(-{LAST_ROWS}, -1))")
                wait("the changes and tombstones", partial(has, events + changes // 10), 0.5)
            topic = Topic(name, events, digest(original, "products"))
        yield topic


@contextmanager
def empty_copy() -> Iterator[tuple[str, Database]]:
    with new_database() as url, with_tables(url) as copy:
        yield url, copy


def measure(topic: Topic, copy: Database, pid: int) -> Run:
    """Measure from the first visible row until the copy equals the original."""

    def count(condition: str) -> int:
        check_running(pid)
        return int(scalar(copy, f"SELECT count(*) FROM products_copy WHERE {condition}"))

    def end_if_equal() -> tuple[float, float] | None:
        end = time.monotonic(), cpu_seconds(pid)
        return end if digest(copy, "products_copy") == topic.digest else None

    unmeasured = wait("the first row", lambda: count("true"))
    start, start_cpu, sessions = time.monotonic(), cpu_seconds(pid), session_cpu_seconds(copy)
    wait("the last rows", lambda: count("id < 0") == LAST_ROWS, 0.02)
    end, end_cpu = wait("the copy to equal the original", end_if_equal)
    return {
        "rate": (topic.events - unmeasured) / (end - start),
        "cpu": end_cpu - start_cpu,
        "database_cpu": sum(used - sessions.get(session, 0) for session, used in session_cpu_seconds(copy).items()),
        "memory": peak_mebibytes(pid),
    }


def run_mirror(topic: Topic, program: str) -> Run:
    with empty_copy() as (url, copy), NamedTemporaryFile("w", suffix=".toml") as config:
        # A new consumer name starts at the beginning of the topic.
        config.write(f'consumer = "{copy.info.dbname}"\nsource = "{topic.name}"\nmirror = "products_copy"\n')
        config.flush()
        urls = {"AFTERCOMMIT_BROKER_URL": os.environ["AFTERCOMMIT_KAFKA_URL"], "AFTERCOMMIT_DATABASE_URL": url}
        with running([program, "consume", "--config", config.name], urls) as pid:
            return measure(topic, copy, pid)


def run_sink(topic: Topic, tasks: int) -> Run:
    with empty_copy() as (_, copy):
        config = {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
            "topics": topic.name,
            "tasks.max": str(tasks),
            "connection.url": f"jdbc:postgresql://{copy.info.host}:{copy.info.port}/{copy.info.dbname}",
            "connection.username": copy.info.user,
            "connection.password": copy.info.password or "unused",
            "collection.name.format": "products_copy",
            "insert.mode": "upsert",
            "primary.key.mode": "record_key",
            "delete.enabled": "true",
        }
        with connector(os.environ["SINK_WORKER_URL"], copy.info.dbname, config):
            return measure(topic, copy, int(os.environ["SINK_WORKER_PID"]))


def faster_sink(runs: dict[str, list[Run]]) -> str:
    sinks = (name for name in runs if name != "mirror")
    return max(sinks, key=lambda name: median(run["rate"] for run in runs[name]))


def main() -> None:
    parser = argparse.ArgumentParser(prog="cargo xtask bench mirror", description=__doc__, allow_abbrev=False)
    parser.add_argument("--events", type=int, default=100_000, help="default: %(default)s")
    parser.add_argument("--partitions", type=int, default=4, help="default: %(default)s")
    options = parse_options(parser)
    if options.events < 5000 or options.partitions < 1 or options.rounds < 1:
        parser.error("a measurement needs at least 5000 events, one partition and one round")

    with captured_topic(options.events, options.partitions) as topic:
        print(f"warm-up of the JDBC sink: {run_sink(topic, 1)['rate']:.0f} events/s", flush=True)
        sides = {"mirror": partial(run_mirror, topic, options.program)}
        sides |= {f"JDBC sink, tasks.max={tasks}": partial(run_sink, topic, tasks) for tasks in (1, options.partitions)}
        runs = alternate(sides, options.rounds)

    sink = faster_sink(runs)
    print_table(runs | {"mirror / faster sink": ratios(runs["mirror"], runs[sink])}, LABELS)
    print("Every copy equalled the original.")
    comparison = f"a mirror ÷ {sink}, {options.events} events"
    conclude(options, CELLS, lambda figure: f"{figure} of {comparison}", runs["mirror"], runs[sink])


if __name__ == "__main__":
    main()
