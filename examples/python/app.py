"""Reserves stock for each order, announces that, and then creates the order's parcel."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

from flask import Flask, abort
from inbox import Message, claim, receive

# The id is the same if the message is posted again after a restore, so consumers drop the repeated event.
APPEND = """
    INSERT INTO outbox_events (event_id, destination, event_type, routing_key, aggregate_id, payload)
    VALUES (:cause || ':' || :type, 'orders', :type, :type, :sku, :payload)
"""

app = Flask(__name__)


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    """Commits at the end of the block, and so before the response. An exception rolls back."""
    with closing(sqlite3.connect("shop.db", isolation_level=None, timeout=20)) as db:
        db.execute("BEGIN IMMEDIATE")
        yield db
        db.execute("COMMIT")


def receive_orders() -> list[Message]:
    messages = receive()
    for message in messages:
        if not isinstance(message.data, dict) or not {"orderId", "sku", "qty"} <= message.data.keys():
            # No retry can help, and this status dead-letters the message at once. A batch is split first.
            abort(422, "expected an object with orderId, sku and qty")
    return messages


@app.post("/orders")
def reserve() -> tuple[str, int]:
    messages = receive_orders()
    with transaction() as db:
        for message in claim(db, messages):
            order = message.data
            db.execute("INSERT INTO reservations (order_id, sku, qty) VALUES (:orderId, :sku, :qty)", order)
            event = {"type": "stock.reserved", "sku": order["sku"], "payload": json.dumps(order).encode()}
            db.execute(APPEND, event | {"cause": message.idempotency_key})
    return "", 204


@app.post("/reservations")
def ship() -> tuple[str, int]:
    messages = receive_orders()
    with transaction() as db:
        for message in claim(db, messages):
            db.execute("INSERT INTO parcels (order_id) VALUES (:orderId)", message.data)
    return "", 204
