"""Verifies a request of the program, and runs its messages' handler."""

import logging
import os
from collections.abc import Callable, Mapping
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple

from standardwebhooks import Webhook, WebhookVerificationError

from ._cause import Cause
from ._declarations import Declarations
from ._errors import Refused, TransactionError
from ._events import Delivery
from ._routes import ROUTE_HEADER, Route
from ._store import Store

logger = logging.getLogger("aftercommit")


class Response(NamedTuple):
    """The status and the plain text to respond with."""

    status: int
    text: str = ""


class Request:
    """The messages of one request. They commit together or not at all."""

    def __init__(self, store: Store, route: Route, body: bytes) -> None:
        self._store = store
        self._route = route
        self._body = body
        self.is_claiming = False

    async def handle(self) -> None:
        route = self._route
        if route.form == "batch":
            await self._handle_batch()
            return
        messages = route.event_type.decode_request(self._body)
        if route.form == "external":
            for message in messages:
                await self._call(message)
            return
        self.is_claiming = True
        async with self._store.transaction() as db:
            for message in await self._claim(db, messages[0].consumer, messages, attrgetter("id")):
                event = message.data.at if route.form == "recurring" else message.data
                with Cause("transaction", message.consumer, message.id, message.correlation_id):
                    await route.function(event, db=db, message=message)

    async def _handle_batch(self) -> None:
        items = self._route.event_type.decode_batch(self._body)
        self.is_claiming = True
        async with self._store.transaction() as db:
            if claimed := await self._claim(db, items[0]["inboxconsumer"], items, itemgetter("inboxid")):
                await self._route.function([item["data"] for item in claimed], db=db)

    async def _call(self, message: Delivery[Any]) -> None:
        self.is_claiming = True
        if await self._store.has_record(message.consumer, message.id):
            return
        self.is_claiming = False
        with Cause("lease", message.consumer, message.id, message.correlation_id):
            result = await self._route.function(message.data, message=message)
        async with self._store.transaction() as db:
            if await self._claim(db, message.consumer, [message], attrgetter("id")) and self._route.commit:
                with Cause("transaction", message.consumer, message.id, message.correlation_id):
                    await self._route.commit(message.data, result, db=db, message=message)

    async def _claim[M](self, db: Any, consumer: str, messages: list[M], id_of: Callable[[M], str]) -> list[M]:
        """Return the messages that are no duplicates, in their order."""
        ids = [id_of(message) for message in messages]
        new_ids = await self._store.claim(db, consumer, self._route.event_type.name, ids)
        self.is_claiming = False
        claimed = []
        for message_id, message in zip(ids, messages, strict=True):
            if message_id in new_ids:
                # A copy within the batch is a duplicate too.
                new_ids.remove(message_id)
                claimed.append(message)
        return claimed


async def receive(bus: Declarations, secret: str, headers: Mapping[str, str], body: bytes) -> Response:
    headers = {name.lower(): value for name, value in headers.items()}
    try:
        Webhook(secret).verify(body, headers, json_parse=False)
    except WebhookVerificationError:
        return Response(401, "wrong signature")
    route = bus.routes.get(headers.get(ROUTE_HEADER, ""))
    if route is None:
        return Response(404, "this process has not declared the handler; import its module")
    request = Request(bus.store, route, body)
    try:
        await request.handle()
    except Refused as refusal:
        return Response(422, str(refusal))
    except Exception as error:
        logger.exception("%s has failed for the consumer %s", route.function.name, route.consumer)
        # A stale connection or a full pool is not the message's fault, and status 429 spends no attempt.
        is_unavailable = request.is_claiming and not isinstance(error, TransactionError)
        return Response(429 if is_unavailable else 500, f"{type(error).__name__}: {error}")
    return Response(204)


def shared_secret() -> str:
    """The secret of handlers that are mounted in an application."""
    if secret := os.environ.get("AFTERCOMMIT_SECRET"):
        return secret
    raise RuntimeError("AFTERCOMMIT_SECRET is not set; give the application and the worker the same secret")
