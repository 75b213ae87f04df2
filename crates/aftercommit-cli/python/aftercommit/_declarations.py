"""The decorators that declare events and handlers."""

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import Any, Literal, get_args, get_origin

from ._database import AsyncDatabase, Blocking
from ._events import EventType, Occurrence
from ._routes import Function, Route
from ._store import Store

DEFAULT_TIMEOUT = 30

# The package's guarantee depends on these keys of a config file.
_OWN_KEYS = {"batch_format", "consumer", "database", "on", "other_types", "secret", "topics", "verify"}


class External[**P, R]:
    """The function of an external handler. Calling it calls that function."""

    def __init__(self, function: Callable[P, R], set_commit: Callable[[Callable[..., Any]], None]) -> None:
        self._function = function
        self._set_commit = set_commit

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._function(*args, **kwargs)

    def commit[F: Callable[..., Any]](self, function: F) -> F:
        """Declare `function(event, result[, db][, message])`, which stores the call's result once."""
        self._set_commit(function)
        return function


class Declarations:
    """The events and handlers of a bus. The attributes are for the package's own modules."""

    def __init__(
        self,
        database: AsyncDatabase[Any],
        broker: str | None,
        schema: str,
        url_keys: Mapping[str, str],
        settings: dict[str, Any],
    ) -> None:
        self.store = Store(database, schema)
        self.is_async = not isinstance(database, Blocking)
        self.broker = broker
        self.url_keys = url_keys
        self.settings = _checked(settings)
        self.events: dict[type, EventType] = {}
        self.routes: dict[str, Route] = {}
        self.consumers: dict[str, dict[str, Any]] = {}
        self.ignored: dict[str, list[str]] = {}

    def event[E](
        self, topic: str, name: str, *, key: str | Callable[[Any], object] | None, version: int = 1
    ) -> Callable[[type[E]], type[E]]:
        """Declare a Pydantic model or a dataclass as the event type `name` of a topic.

        Events with the same `key` keep their order. It is a field's name or a function, or `None` for no order.
        """

        def declare(model: type[E]) -> type[E]:
            for other in self.events.values():
                is_clash = other.name == name and (other.version == version or other.topic != topic)
                if is_clash or other.model is model:
                    raise ValueError(f"{name} is already declared; give each class its own type or version")
            key_of = attrgetter(key) if isinstance(key, str) else key
            self.events[model] = EventType(model, topic, name, version, key_of)
            return model

        return declare

    def handler[F: Callable[..., Any]](self, consumer: str, *, timeout: float = DEFAULT_TIMEOUT) -> Callable[[F], F]:
        """Declare `function(event[, db][, message])`, whose writes commit once for each message.

        The first annotation selects the event type. With `list[Event]`, it gets batches, and no `message`.
        """

        def declare(function: F) -> F:
            handler = self._function(function, 1, {"db", "message"})
            annotation = handler.first_annotation()
            if get_origin(annotation) is list:
                handler = self._function(function, 1, {"db"})
                self._add(Route(consumer, self.type_of(get_args(annotation)[0]), "batch", handler, timeout))
            else:
                self._add(Route(consumer, self.type_of(annotation), "single", handler, timeout))
            return function

        return declare

    def external[**P, R](
        self, consumer: str, *, timeout: float = DEFAULT_TIMEOUT
    ) -> Callable[[Callable[P, R]], External[P, R]]:
        """Declare `function(event[, message])`, which runs outside any transaction, and at least once."""

        def declare(function: Callable[P, R]) -> External[P, R]:
            call = self._function(function, 1, {"message"})
            route = Route(consumer, self.type_of(call.first_annotation()), "external", call, timeout)
            self._add(route)

            def set_commit(commit: Callable[..., Any]) -> None:
                if route.commit is not None:
                    raise ValueError(f"{call.name} already has a commit function; call both from one")
                route.commit = self._function(commit, 2, {"db", "message"})

            return External(function, set_commit)

        return declare

    def cron[F: Callable[..., Any]](
        self,
        consumer: str,
        expression: str,
        *,
        zone: str,
        name: str | None = None,
        missed: Literal["latest", "all"] = "latest",
        timeout: float = DEFAULT_TIMEOUT,
    ) -> Callable[[F], F]:
        """Declare `function(at[, db][, message])` as a recurring job, by default under the function's name."""

        def declare(function: F) -> F:
            job = self._function(function, 1, {"db", "message"})
            event_type = EventType(Occurrence, f"{consumer}-recurring", f"{consumer}.{name or job.name}")
            recurring = {"cron": expression, "zone": zone, "missed": missed, "topic": event_type.topic}
            self._add(Route(consumer, event_type, "recurring", job, timeout, recurring=recurring))
            return function

        return declare

    def consumer(self, name: str, *, ignore: Iterable[str] = (), **settings: Any) -> None:
        """Set keys of a consumer's config file, and the event types that it acknowledges without a handler."""
        self.consumers.setdefault(name, {}).update(_checked(settings))
        self.ignored.setdefault(name, []).extend([ignore] if isinstance(ignore, str) else ignore)

    def type_of(self, model: Any) -> EventType:
        if model not in self.events:
            raise TypeError(f"expected an event type, but found {model!r}; declare its class with @bus.event")
        return self.events[model]

    def _function(self, function: Callable[..., Any], leading: int, offered: set[str]) -> Function:
        needs_db = "db" in offered and not self.store.database.is_implicit
        return Function(function, leading, offered, is_async=self.is_async, needs_db=needs_db)

    def _add(self, route: Route) -> None:
        if route.name in self.routes:
            raise ValueError(
                f"the consumer {route.consumer} already handles {route.event_type.name}; "
                "call both functions from one handler, or give this one its own consumer"
            )
        self.routes[route.name] = route
        self.consumer(route.consumer)


def _checked(settings: dict[str, Any]) -> dict[str, Any]:
    if own := sorted(settings.keys() & _OWN_KEYS):
        raise ValueError(f"the package sets `{own[0]}` itself; remove it")
    return settings
