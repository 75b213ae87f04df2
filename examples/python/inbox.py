"""Makes a message that aftercommit posts take effect once."""

import sqlite3
from urllib.parse import unquote

CLAIM = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES (?, ?) ON CONFLICT DO NOTHING"


def claim(db: sqlite3.Connection, webhook_id: str) -> bool:
    """Inserts the inbox record. Returns False for a duplicate, whose work must be skipped."""
    # A record that commits without the work would lose the message.
    if not db.in_transaction:
        raise RuntimeError("claim() needs an open transaction; run BEGIN IMMEDIATE first")
    consumer, message_id = map(unquote, webhook_id.split(":"))
    return db.execute(CLAIM, (consumer, message_id)).rowcount == 1
