"""The adapter for Django. Add `aftercommit.django` to `INSTALLED_APPS`, and name the bus in `AFTERCOMMIT_BUS`."""

import pkgutil
from collections.abc import Iterator
from contextlib import contextmanager

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction

from .._bus import Bus
from .._database import Database, Parameters, Rows, postgres_url, sqlite_url, to_pyformat, unsupported

_LIBPQ_FAILED = 3


class Django(Database[None]):
    """Joins `transaction.atomic()` on the database with this alias."""

    is_implicit = True

    def __init__(self, using: str = DEFAULT_DB_ALIAS) -> None:
        self.using = using

    @property
    def url(self) -> str:
        connection = connections[self.using]
        keys = connection.settings_dict
        if connection.vendor == "sqlite":
            return sqlite_url(str(keys["NAME"]))
        if connection.vendor != "postgresql":
            raise unsupported(connection.vendor)
        server = {name: keys[name.upper()] for name in ("host", "port", "user", "password") if keys[name.upper()]}
        return postgres_url(keys["OPTIONS"] | server | {"dbname": keys["NAME"]})

    @contextmanager
    def transaction(self) -> Iterator[None]:
        connection = connections[self.using]
        try:
            with transaction.atomic(self.using):
                yield
        finally:
            # A worker's thread has no end of a request, at which Django would do this.
            is_pooled = bool(connection.settings_dict["OPTIONS"].get("pool"))
            if not connection.in_atomic_block and (is_pooled or connection.errors_occurred):
                connection.close()

    def in_transaction(self, db: None) -> bool:
        connection = connections[self.using]
        # The transaction around a TestCase does not count, or a test would pass where production fails.
        is_atomic = any(not getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)
        if not is_atomic or connection.needs_rollback:
            return False
        return connection.vendor == "sqlite" or connection.connection.info.transaction_status != _LIBPQ_FAILED

    def execute(self, db: None, sql: str, parameters: Parameters) -> Rows:
        with connections[self.using].cursor() as cursor:
            if parameters:
                cursor.execute(to_pyformat(sql), parameters)
            else:
                cursor.execute(sql)
            return cursor.fetchall() if cursor.description else []

    def close_thread(self) -> None:
        connections.close_all()


def configured() -> tuple[Bus[None], str]:
    """The bus that the setting `AFTERCOMMIT_BUS` names, and the alias of its database."""
    path = getattr(settings, "AFTERCOMMIT_BUS", None)
    bus = pkgutil.resolve_name(path) if path else None
    if not isinstance(bus, Bus) or not isinstance(bus.database, Django):
        raise ImproperlyConfigured('set AFTERCOMMIT_BUS to a Bus(Django()), as in "shop.events:bus"')
    return bus, bus.database.using
