"""Makes a message that aftercommit posts take effect once."""

import json
import os
import sqlite3
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from flask import abort, request
from standardwebhooks import Webhook, WebhookVerificationError

CLAIM = """
    INSERT INTO inbox_messages (consumer_name, message_id) SELECT ?, value FROM json_each(?) ORDER BY value
    ON CONFLICT DO NOTHING RETURNING message_id
"""

webhook = Webhook(os.environ["WEBHOOK_SECRET"])


@dataclass(frozen=True)
class Message:
    consumer: str
    id: str
    idempotency_key: str
    data: Any


def receive() -> list[Message]:
    """Verifies the request's signature, and returns its message or the messages of its batch."""
    try:
        webhook.verify(request.get_data(), dict(request.headers), json_parse=False)
    except WebhookVerificationError:
        abort(401, "wrong signature")
    body = request.get_json()
    webhook_id = request.headers["webhook-id"]
    # Only a batch's id has no colon. The id is signed, whereas a producer can choose the content type.
    if ":" not in webhook_id:
        return [Message(e["inboxconsumer"], e["inboxid"], e["idempotencykey"], e.get("data")) for e in body]
    consumer, message_id = map(unquote, webhook_id.split(":"))
    return [Message(consumer, message_id, webhook_id, body)]


def claim(db: sqlite3.Connection, messages: list[Message]) -> list[Message]:
    """Inserts the inbox records, and returns the messages that are not duplicates, in their order."""
    # A record that commits without the work would lose the message.
    if not db.in_transaction:
        raise RuntimeError("claim() needs an open transaction; run BEGIN IMMEDIATE first")
    ids = json.dumps([message.id for message in messages])
    claimed = {message_id for (message_id,) in db.execute(CLAIM, (messages[0].consumer, ids))}
    return [message for message in messages if message.id in claimed]
