"""A transactional inbox and outbox. Declare events and handlers on a `Bus`, and run its worker."""

from ._bus import AsyncBus, Bus
from ._database import AsyncDatabase, Database
from ._errors import DuplicateEventError, Refused, TransactionError
from ._events import Message

__all__ = [
    "AsyncBus",
    "AsyncDatabase",
    "Bus",
    "Database",
    "DuplicateEventError",
    "Message",
    "Refused",
    "TransactionError",
]
