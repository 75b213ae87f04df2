"""Finds the program that the wheel contains, and creates the tables with it."""

import os
import sqlite3
import subprocess
from importlib.metadata import files

from ._config import environment
from ._database import IN_MEMORY
from ._declarations import Declarations


def program() -> str:
    if path := os.environ.get("AFTERCOMMIT_PROGRAM"):
        return path
    for file in files("aftercommit") or []:
        if file.name == "aftercommit":
            return str(file.locate())
    raise FileNotFoundError("the installed package has no program; install its wheel, or set AFTERCOMMIT_PROGRAM")


async def migrate(bus: Declarations) -> None:
    store = bus.store
    if store.database.url != IN_MEMORY:
        variables = environment(bus)
        # A test must not reach the broker of the environment in which it runs.
        del variables["AFTERCOMMIT_BROKER_URL"]
        _output(["migrate"], variables)
        return
    # No other process can open this database.
    if await store.run("SELECT 1 FROM sqlite_schema WHERE name = 'outbox_events'"):
        return
    statement = ""
    for line in _output(["migrate", "--print", "sqlite"], {}).splitlines(keepends=True):
        statement += line
        if sqlite3.complete_statement(statement):
            await store.run(statement)
            statement = ""


def _output(arguments: list[str], variables: dict[str, str]) -> str:
    done = subprocess.run([program(), *arguments], env=variables, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"failed to create aftercommit's tables: {done.stderr.strip()}")
    return done.stdout
