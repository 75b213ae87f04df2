"""What the benchmark scripts share: servers, resource usage, rounds and reports."""

import argparse
import json
import math
import os
import subprocess
import sys
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any, NoReturn
from urllib.parse import urlsplit

import psycopg
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

type Database = psycopg.Connection[tuple[Any, ...]]
# The figures of one side in one round, by name.
type Run = dict[str, float]

RATE_UNIT = "1/s"
TIMEOUT_SECONDS = 900


@dataclass(frozen=True)
class Cell:
    """A figure's name and unit in the data file, and the threshold and goal of its ratio."""

    name: str
    unit: str
    required: float
    goal: float


def wait(what: str, condition: Callable[[], Any], interval: float = 0.01, timeout: int = TIMEOUT_SECONDS) -> Any:
    deadline = time.monotonic() + timeout
    while not (result := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out after {timeout} s waiting for {what}")
        time.sleep(interval)
    return result


def unique_name() -> str:
    return f"bench_{uuid.uuid4().hex[:12]}"


def scalar(database: Database, sql: str) -> Any:
    return next(database.execute(sql))[0]


@contextmanager
def new_database() -> Iterator[str]:
    """Yield the URL of an empty database."""
    shared = os.environ["AFTERCOMMIT_POSTGRES_URL"]
    name = unique_name()
    with psycopg.connect(shared, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        try:
            yield urlsplit(shared)._replace(path=f"/{name}").geturl()
        finally:
            # FORCE does not end a session that uses a replication slot.
            active = f"SELECT count(*) FROM pg_replication_slots WHERE database = '{name}' AND active"
            wait("the release of the replication slot", lambda: scalar(server, active) == 0, timeout=60)
            server.execute(f"DROP DATABASE {name} WITH (FORCE)")


def kafka_settings() -> dict[str, Any]:
    return {"bootstrap.servers": os.environ["BOOTSTRAP"], "log_level": 3}


@contextmanager
def new_topic(name: str, partitions: int) -> Iterator[None]:
    admin = AdminClient(kafka_settings())
    admin.create_topics([NewTopic(name, partitions)])[name].result()
    try:
        yield
    finally:
        admin.delete_topics([name])[name].result()


def request(method: str, url: str, body: object = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)) as reply:
        return str(reply.read().decode())


@contextmanager
def connector(worker: str, name: str, config: dict[str, str], *, create_paused: bool = True) -> Iterator[None]:
    """Run a connector. Resuming returns at once, whereas a running one could do work before its creation returns."""
    state = "PAUSED" if create_paused else "RUNNING"
    request("POST", f"{worker}/connectors", {"name": name, "config": config, "initial_state": state})
    url = f"{worker}/connectors/{name}"
    try:
        if create_paused:
            request("PUT", f"{url}/resume")
        yield
    except SystemExit:
        # A failed task shows only as a timeout here, and its status has the cause.
        print(request("GET", f"{url}/status"), file=sys.stderr)
        raise
    finally:
        request("DELETE", url)


@contextmanager
def running(command: list[str], variables: dict[str, str]) -> Iterator[int]:
    """Run aftercommit with only these environment variables, and yield the id of its process."""
    with subprocess.Popen(command, env=variables | {"RUST_LOG": "warn"}) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def session_cpu_seconds(database: Database) -> dict[int, float]:
    """Return the CPU time of the database's other sessions, including those of logical replication, by process."""
    sql = """SELECT pid FROM pg_stat_activity WHERE datname = current_database()
        AND backend_type IN ('client backend', 'walsender') AND pid <> pg_backend_pid()"""
    seconds = {}
    for (pid,) in database.execute(sql):
        # The session may have ended since the query.
        with suppress(FileNotFoundError, ProcessLookupError):
            seconds[pid] = cpu_seconds(pid)
    return seconds


def peak_mebibytes(pid: int) -> float:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) / 1024


def check_running(pid: int) -> None:
    if "State:\tZ" in Path(f"/proc/{pid}/status").read_text():
        sys.exit("the measured process exited before it had finished")


def alternate(sides: Mapping[str, Callable[[], Run]], rounds: int) -> dict[str, list[Run]]:
    """Run every side once in each round."""
    runs: dict[str, list[Run]] = {name: [] for name in sides}
    names = list(sides)
    for number in range(1, rounds + 1):
        # Reversed in even rounds, so that a drift of the machine affects all sides.
        for name in names if number % 2 else reversed(names):
            runs[name].append(sides[name]())
            print(f"round {number}: {name}: {runs[name][-1]['rate']:.0f} events/s", flush=True)
    return runs


def ratios(ours: list[Run], theirs: list[Run]) -> list[Run]:
    """Divide the figures within each round."""
    return [
        {figure: value / peer[figure] if peer[figure] else math.inf for figure, value in run.items()}
        for run, peer in zip(ours, theirs, strict=True)
    ]


def summary(runs: list[Run], figure: str) -> str:
    values = [run[figure] for run in runs]
    digits = 0 if median(values) >= 100 else 2 if median(values) >= 1 else 3
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def print_table(sides: dict[str, list[Run]], labels: dict[str, str]) -> None:
    print(f"\n{'median (range)':20}", *(f"{name:>24}" for name in sides))
    for figure, label in labels.items():
        print(f"{label:20}", *(f"{summary(runs, figure):>24}" for runs in sides.values()))


def print_verdicts(rounds: list[Run], cells: dict[str, Cell]) -> bool:
    """Compare the medians of the rounds' ratios with their thresholds, and return whether all are met."""
    passed = True
    for figure, cell in cells.items():
        ratio = median(run[figure] for run in rounds)
        is_minimum = cell.unit == RATE_UNIT
        sign = ">=" if is_minimum else "<="
        is_met = ratio >= cell.required if is_minimum else ratio <= cell.required
        bounds = f"required {sign} {cell.required}, goal {sign} {cell.goal}"
        print(f"{'PASS' if is_met else 'FAIL'}: {figure} {ratio:.3f}, {bounds}")
        passed &= is_met
    return passed


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Add the options of a benchmark whose results can be written, and parse the command line."""
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--program", metavar="FILE", help="the aftercommit program; default: a new release build")
    parser.add_argument("--write", metavar="FILE", help="merge the results into this Markdown file and its data file")
    options = parser.parse_args()
    options.recorder = Path(options.program).with_name("aftercommit-bench")
    if options.write and not options.recorder.exists():
        parser.error(f"--write needs {options.recorder}; omit --program to build it")
    return options


def data_row(cell: Cell, title: str, figure: str, ours: list[Run], theirs: list[Run]) -> dict[str, object]:
    pairs = [[run[figure], peer[figure]] for run, peer in zip(ours, theirs, strict=True)]
    bounds = {"required": cell.required, "goal": cell.goal}
    return {"cell": cell.name, "title": title, "unit": cell.unit, "pairs": pairs, **bounds}


def conclude(
    options: argparse.Namespace, cells: dict[str, Cell], title: Callable[[str], str], ours: list[Run], theirs: list[Run]
) -> NoReturn:
    """Print the verdicts, write the results if that is requested, and exit. `title` describes a figure."""
    passed = print_verdicts(ratios(ours, theirs), cells)
    if options.write:
        rows = json.dumps([data_row(cell, title(figure), figure, ours, theirs) for figure, cell in cells.items()])
        subprocess.run([str(options.recorder), "record", options.write], input=rows, text=True, check=True)
    sys.exit(0 if passed else 1)
