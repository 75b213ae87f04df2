"""Derives the program's config files and environment from the declarations."""

import math
import os
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, parse_qsl, quote, urlencode, urlsplit

import tomli_w

from ._database import IN_MEMORY
from ._declarations import Declarations
from ._routes import ROUTE_HEADER, Route

# Each of these requests holds one of the application's connections.
_TRANSACTION_LANES = 4
_EXTERNAL_LANES = 16
_MAX_BATCH = 100
# Two thirds of a lease remain after a kill, and the call must end within them.
_LEASE_PER_TIMEOUT = 1.5


def config_files(bus: Declarations) -> dict[str, str]:
    """The text of each consumer's file, by its name. None has a URL or a secret."""
    return {f"{quote(name, safe='')}.toml": tomli_w.dumps(_config(bus, name)) for name in bus.consumers}


def write_configs(bus: Declarations, folder: Path) -> list[str]:
    """Write the files, and return the options that name them."""
    folder.mkdir(parents=True, exist_ok=True)
    options = []
    for name, text in config_files(bus).items():
        (folder / name).write_text(text)
        options += ["--config", str(folder / name)]
    return options


def environment(bus: Declarations) -> dict[str, str]:
    """The program's variables. They keep the passwords out of the process list."""
    database = bus.store.database.url
    if database == IN_MEMORY:
        raise ValueError("the program cannot open a database in memory; use a file")
    if bus.store.is_sqlite:
        own_broker = "sqlqueue:" + database.removeprefix("sqlite:") + "-queue"
    else:
        address, _, query = database.partition("?")
        keys = dict(parse_qsl(query)) | dict(bus.url_keys)
        database = f"{address}?{urlencode(keys, quote_via=quote)}"
        own_broker = database
    broker = bus.broker or os.environ.get("AFTERCOMMIT_BROKER_URL") or own_broker
    return os.environ | {
        "AFTERCOMMIT_DATABASE_URL": _with_schema(database, bus.store.schema),
        "AFTERCOMMIT_BROKER_URL": _with_schema(broker, bus.store.schema),
    }


def _with_schema(url: str, schema: str) -> str:
    if not url.startswith("postgres") or "schema" in parse_qs(urlsplit(url).query):
        return url
    return f"{url}{'&' if '?' in url else '?'}schema={schema}"


def _config(bus: Declarations, name: str) -> dict[str, Any]:
    routes = [route for route in bus.routes.values() if route.consumer == name]
    if not routes:
        raise ValueError(f"the consumer {name} has settings but no handler; correct its name, or import its module")
    topics = sorted({route.event_type.topic for route in routes})
    config: dict[str, Any] = {"consumer": name, "topics": topics, "secret": "${AFTERCOMMIT_SECRET}"}
    if not bus.store.is_sqlite:
        config["schema"] = bus.store.schema
    stated = bus.settings | bus.consumers[name]
    config |= {"relay": True, "batch_format": True} | _defaults(bus, routes, stated) | stated

    tables: dict[str, list[dict[str, Any]]] = {}
    for route in routes:
        tables.setdefault(route.event_type.name, []).append(_table(route))
        if route.recurring:
            config.setdefault("recurring", {})[route.event_type.name] = route.recurring
    for ignored in bus.ignored[name]:
        tables.setdefault(ignored, []).append({"sql": []})
    # An undeclared type may be one that a newer deployment handles, so it must wait as a dead letter.
    others = {event.name for event in bus.events.values() if event.topic in topics} - tables.keys()
    if others and "*" not in tables:
        config["other_types"] = sorted(others)
        tables["*"] = [{"sql": []}]
    return config | {"on": {key: items[0] if len(items) == 1 else items for key, items in tables.items()}}


def _defaults(bus: Declarations, routes: list[Route], stated: dict[str, Any]) -> dict[str, Any]:
    calls = [route for route in routes if route.form == "external"]
    has_only_calls = len(calls) == len(routes)
    defaults: dict[str, Any] = {"lanes": 1 if bus.store.is_sqlite else _TRANSACTION_LANES}
    if has_only_calls:
        defaults["lanes"] = _EXTERNAL_LANES
    if has_only_calls and not stated.keys() & {"ordered", "unordered"}:
        defaults["unordered"] = True
    elif any(route.event_type.key for route in routes) and not stated.get("unordered"):
        # Another producer may set no key, and the declared order must still hold.
        defaults["ordered_keyless"] = True
    if calls:
        defaults["lease"] = _duration(_LEASE_PER_TIMEOUT * max(route.timeout for route in calls))
    if any(route.form == "batch" for route in routes):
        defaults["max_batch"] = _MAX_BATCH
    return defaults


def _table(route: Route) -> dict[str, Any]:
    return {
        "post": "${AFTERCOMMIT_HANDLER_URL}",
        "version": route.event_type.version,
        "timeout": _duration(route.timeout),
        "external": route.form == "external",
        "headers": {ROUTE_HEADER: route.name},
    }


def _duration(seconds: float) -> str:
    return f"{math.ceil(seconds * 1000)}ms"
