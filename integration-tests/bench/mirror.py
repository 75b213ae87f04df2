"""Compare a mirror with Debezium's JDBC sink, from the same Kafka topic into PostgreSQL.

`cargo xtask bench mirror` starts the servers and runs this script.
docs/internals/benchmark-method.md describes the method.
"""

import argparse
import json
import os
import subprocess
import sys
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import NamedTemporaryFile
from typing import Any, TypeAlias
from urllib.parse import urlsplit

import psycopg
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

Database: TypeAlias = psycopg.Connection[tuple[Any, ...]]

EXAMPLE = Path(__file__).parents[2] / "examples/mirror"
# For each figure of a run: its cell and unit in the data file, and the threshold and goal of its ratio.
CELLS = {
    "rate": ("mirror", "1/s", 2, 5),
    "cpu": ("mirror-cpu", "s", 0.25, 0.1),
    "memory": ("mirror-memory", "MiB", 0.1, 0.05),
}
TIMEOUT_SECONDS = 900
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


@dataclass(frozen=True)
class Run:
    rate: float
    cpu: float
    database_cpu: float
    memory: float


UNITS = {"rate": "events/s", "cpu": "CPU s", "database_cpu": "database CPU s", "memory": "peak MiB"}


def wait(what: str, condition: Callable[[], Any], interval: float = 0.01) -> Any:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out after {TIMEOUT_SECONDS} s waiting for {what}")
        time.sleep(interval)
    return result


def scalar(database: Database, sql: str) -> Any:
    return next(database.execute(sql))[0]


def digest(database: Database, table: str) -> str:
    return str(scalar(database, f"SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM {table} AS t"))


def with_tables(url: str) -> Database:
    # Without sequential scans, polling costs the same at any table size.
    database = psycopg.connect(url, autocommit=True, options="-c TimeZone=UTC -c enable_seqscan=off -c jit=off")
    database.execute((EXAMPLE / "schema.sql").read_text())
    return database


def request(method: str, url: str, body: object = None) -> None:
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.open(urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)).close()


@contextmanager
def connector(worker: str, name: str, config: dict[str, str]) -> Iterator[None]:
    # Resuming returns at once, whereas a running connector could write rows before its creation returns.
    request("POST", f"{worker}/connectors", {"name": name, "config": config, "initial_state": "PAUSED"})
    request("PUT", f"{worker}/connectors/{name}/resume")
    yield
    request("DELETE", f"{worker}/connectors/{name}")


@contextmanager
def captured_topic(events: int, partitions: int) -> Iterator[Topic]:
    """Have the example's connector publish a snapshot of half as many rows as events, and then changes."""
    prefix = f"bench_{uuid.uuid4().hex[:12]}"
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
    kafka = {"bootstrap.servers": os.environ["BOOTSTRAP"], "log_level": 3}
    admin = AdminClient(kafka)
    admin.create_topics([NewTopic(name, partitions)])[name].result()
    try:
        with with_tables(url.geturl()) as original, closing(Consumer(kafka | {"group.id": prefix})) as reader:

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
    finally:
        admin.delete_topics([name])[name].result()


@contextmanager
def empty_copy() -> Iterator[tuple[str, Database]]:
    shared = os.environ["AFTERCOMMIT_POSTGRES_URL"]
    name = f"bench_{uuid.uuid4().hex[:12]}"
    url = urlsplit(shared)._replace(path=f"/{name}").geturl()
    with psycopg.connect(shared, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        try:
            with with_tables(url) as copy:
                yield url, copy
        finally:
            server.execute(f"DROP DATABASE {name} WITH (FORCE)")


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def session_cpu_seconds(copy: Database) -> dict[int, float]:
    sql = """SELECT pid FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"""
    seconds = {}
    for (pid,) in copy.execute(sql):
        # The session may have ended since the query.
        with suppress(FileNotFoundError, ProcessLookupError):
            seconds[pid] = cpu_seconds(pid)
    return seconds


def measure(topic: Topic, copy: Database, pid: int) -> Run:
    """Measure from the first visible row until the copy equals the original."""

    def count(condition: str) -> int:
        if "State:\tZ" in Path(f"/proc/{pid}/status").read_text():
            sys.exit("the measured process exited before the copy was complete")
        return int(scalar(copy, f"SELECT count(*) FROM products_copy WHERE {condition}"))

    def end_if_equal() -> tuple[float, float] | None:
        end = time.monotonic(), cpu_seconds(pid)
        return end if digest(copy, "products_copy") == topic.digest else None

    unmeasured = wait("the first row", lambda: count("true"))
    start, start_cpu, sessions = time.monotonic(), cpu_seconds(pid), session_cpu_seconds(copy)
    wait("the last rows", lambda: count("id < 0") == LAST_ROWS, 0.02)
    end, end_cpu = wait("the copy to equal the original", end_if_equal)
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return Run(
        rate=(topic.events - unmeasured) / (end - start),
        cpu=end_cpu - start_cpu,
        database_cpu=sum(used - sessions.get(session, 0) for session, used in session_cpu_seconds(copy).items()),
        memory=int(status["VmHWM"].split()[0]) / 1024,
    )


def run_mirror(topic: Topic, program: str) -> Run:
    with empty_copy() as (url, copy), NamedTemporaryFile("w", suffix=".toml") as config:
        # A new consumer name starts at the beginning of the topic.
        config.write(f'consumer = "{copy.info.dbname}"\nsource = "{topic.name}"\nmirror = "products_copy"\n')
        config.flush()
        urls = {"AFTERCOMMIT_BROKER_URL": os.environ["AFTERCOMMIT_KAFKA_URL"], "AFTERCOMMIT_DATABASE_URL": url}
        with subprocess.Popen([program, "consume", "--config", config.name], env=urls | {"RUST_LOG": "warn"}) as mirror:
            try:
                return measure(topic, copy, mirror.pid)
            finally:
                mirror.terminate()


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


def summary(runs: list[Run], figure: str) -> str:
    values = [getattr(run, figure) for run in runs]
    digits = 0 if median(values) >= 100 else 2 if median(values) >= 1 else 3
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def faster_sink(runs: dict[str, list[Run]]) -> str:
    return max((name for name in runs if name != "mirror"), key=lambda name: median(run.rate for run in runs[name]))


def write(runs: dict[str, list[Run]], events: int, recorder: Path, page: str) -> None:
    sink = faster_sink(runs)
    rows = []
    for figure, (cell, unit, required, goal) in CELLS.items():
        title = f"{figure} of a mirror ÷ {sink}, {events} events"
        pairs = [[getattr(run, figure) for run in pair] for pair in zip(runs["mirror"], runs[sink], strict=True)]
        rows.append({"cell": cell, "title": title, "unit": unit, "pairs": pairs, "required": required, "goal": goal})
    subprocess.run([str(recorder), "record-mirror", page], input=json.dumps(rows), text=True, check=True)


def report(runs: dict[str, list[Run]]) -> bool:
    """Print the medians and ranges, and return whether the thresholds are met."""
    ratios = [
        Run(**{figure: getattr(mirror, figure) / getattr(sink, figure) for figure in UNITS})
        for mirror, sink in zip(runs["mirror"], runs[faster_sink(runs)], strict=True)
    ]
    print(f"\n{'median (range)':24}", *(f"{unit:>22}" for unit in UNITS.values()))
    for name, side in (runs | {"mirror / faster sink": ratios}).items():
        print(f"{name:24}", *(f"{summary(side, figure):>22}" for figure in UNITS))
    print("Every copy equalled the original.")
    passed = True
    for figure, (_, _, required, goal) in CELLS.items():
        ratio = median(getattr(run, figure) for run in ratios)
        sign, is_met = (">=", ratio >= required) if figure == "rate" else ("<=", ratio <= required)
        print(f"{'PASS' if is_met else 'FAIL'}: {figure} {ratio:.3f}, required {sign} {required}, goal {sign} {goal}")
        passed &= is_met
    return passed


def main() -> None:
    parser = argparse.ArgumentParser(prog="cargo xtask bench mirror", description=__doc__, allow_abbrev=False)
    parser.add_argument("--events", type=int, default=100_000, help="default: %(default)s")
    parser.add_argument("--partitions", type=int, default=4, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--program", metavar="FILE", help="the aftercommit program; default: a new release build")
    parser.add_argument("--write", metavar="FILE", help="merge the results into this Markdown file and its data file")
    options = parser.parse_args()
    if options.events < 5000 or options.partitions < 1 or options.rounds < 1:
        parser.error("a measurement needs at least 5000 events, one partition and one round")
    recorder = Path(options.program).with_name("aftercommit-bench")
    if options.write and not recorder.exists():
        parser.error(f"--write needs {recorder}; omit --program to build it")

    with captured_topic(options.events, options.partitions) as topic:
        print(f"warm-up of the JDBC sink: {run_sink(topic, 1).rate:.0f} events/s", flush=True)
        sides = {"mirror": partial(run_mirror, topic, options.program)}
        sides |= {f"JDBC sink, tasks.max={tasks}": partial(run_sink, topic, tasks) for tasks in (1, options.partitions)}
        runs: dict[str, list[Run]] = {name: [] for name in sides}
        for number in range(1, options.rounds + 1):
            # Reversed in even rounds, so that a drift of the machine affects all sides.
            for name in sides if number % 2 else reversed(sides):
                runs[name].append(sides[name]())
                print(f"round {number}: {name}: {runs[name][-1].rate:.0f} events/s", flush=True)
    passed = report(runs)
    if options.write:
        write(runs, options.events, recorder, options.write)
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
