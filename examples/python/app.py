"""Reserves stock for each order, announces that, and then creates the order's parcel."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from flask import Flask, abort, request
from inbox import claim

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


def read_order() -> dict[str, Any]:
    order = request.get_json()
    if not isinstance(order, dict) or not {"orderId", "sku", "qty"} <= order.keys():
        # No retry can help, and this status dead-letters the message at once.
        abort(422, "expected an object with orderId, sku and qty")
    return order


@app.post("/orders")
def reserve() -> tuple[str, int]:
    order = read_order()
    with transaction() as db:
        if claim(db, request.headers["webhook-id"]):
            db.execute("INSERT INTO reservations (order_id, sku, qty) VALUES (:orderId, :sku, :qty)", order)
            payload = json.dumps(order).encode()
            event = {"type": "stock.reserved", "sku": order["sku"], "payload": payload}
            db.execute(APPEND, event | {"cause": request.headers["webhook-id"]})
    return "", 204


@app.post("/reservations")
def ship() -> tuple[str, int]:
    order = read_order()
    with transaction() as db:
        if claim(db, request.headers["webhook-id"]):
            db.execute("INSERT INTO parcels (order_id) VALUES (:orderId)", order)
    return "", 204
