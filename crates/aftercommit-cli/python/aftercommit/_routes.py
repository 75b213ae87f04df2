"""A declared handler, and the call of its functions."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal, get_type_hints
from urllib.parse import quote

from ._events import EventType

ROUTE_HEADER = "x-aftercommit-route"


class Function:
    """A function of the application. After its leading arguments, it gets those of `offered` that it names."""

    def __init__(
        self, function: Callable[..., Any], leading: int, offered: set[str], *, is_async: bool, needs_db: bool
    ) -> None:
        self._function = function
        self._is_async = is_async
        self.name = function.__name__
        self._signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
        self._wanted = offered & set(list(self._signature.parameters)[leading:])
        if inspect.iscoroutinefunction(function) != is_async:
            raise TypeError(f"{self.name} does not fit its bus; use `def` with Bus, and `async def` with AsyncBus")
        if needs_db and "db" not in self._wanted:
            raise TypeError(f"{self.name} has no parameter `db`, and only writes through that happen once; add it")
        try:
            self._signature.bind(*range(leading), **dict.fromkeys(self._wanted))
        except TypeError as error:
            allowed = " and ".join(sorted(offered))
            raise TypeError(f"{self.name}: {error}; it takes {leading} arguments, and then {allowed}") from None

    def first_annotation(self) -> Any:
        first = next(iter(self._signature.parameters))
        return get_type_hints(self._function, format=Format.FORWARDREF).get(first)

    async def __call__(self, *leading: object, **offered: object) -> Any:
        result = self._function(*leading, **{name: offered[name] for name in self._wanted})
        return await finish(result, self._is_async, self.name)


async def finish(result: Any, is_async: bool, name: str) -> Any:
    """Return a function's result once its body has run. Otherwise its message would be acknowledged without effect."""
    if is_async:
        return await result
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"{name} has returned a {type(result).__name__}; use a plain function")
    return result


@dataclass
class Route:
    consumer: str
    event_type: EventType
    form: Literal["single", "batch", "external", "recurring"]
    function: Function
    timeout: float
    commit: Function | None = None
    recurring: dict[str, str] | None = None

    @property
    def name(self) -> str:
        """The value of `ROUTE_HEADER` in its requests."""
        parts = (self.consumer, self.event_type.name, str(self.event_type.version))
        return "/".join(quote(part, safe="") for part in parts)
