"""`application.py package|plain psycopg|sqlalchemy single|batch CONFIG` inserts one row for each order."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import unquote

from aftercommit import Bus
from aftercommit.psycopg import Psycopg
from aftercommit.sqlalchemy import SQLAlchemy
from psycopg_pool import ConnectionPool
from pydantic import BaseModel
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session
from standardwebhooks import Webhook

side, driver, form, config = sys.argv[1:]
is_orm = driver == "sqlalchemy"
pool = ConnectionPool(os.environ["DATABASE_URL"], open=not is_orm)
engine = create_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql:"))


def statement(sql: str) -> Any:
    return text(sql.format(a=":a", b=":b")) if is_orm else sql.format(a="%(a)s", b="%(b)s")


INBOX = "INSERT INTO aftercommit.inbox_messages (consumer_name, message_id)"
CLAIM_ONE = statement(INBOX + " VALUES ({a}, {b}) ON CONFLICT DO NOTHING RETURNING 1")
CLAIM_ALL = statement(
    INBOX + " SELECT {a}, id FROM unnest(CAST({b} AS text[])) AS id ORDER BY id"
    " ON CONFLICT DO NOTHING RETURNING message_id"
)
INSERT_ONE = statement("INSERT INTO effects (order_id, sku) VALUES ({a}, {b})")
INSERT_ALL = statement(
    "INSERT INTO effects (order_id, sku) SELECT * FROM unnest(CAST({a} AS int8[]), CAST({b} AS text[]))"
)


class Order(BaseModel):
    id: int
    sku: str


def handle_one(order: Order, db: Any) -> None:
    db.execute(INSERT_ONE, {"a": order.id, "b": order.sku})


def handle_all(orders: list[Order], db: Any) -> None:
    db.execute(INSERT_ALL, {"a": [order.id for order in orders], "b": [order.sku for order in orders]})


def run_package() -> int:
    bus: Bus[Any] = Bus(SQLAlchemy(engine)) if is_orm else Bus(Psycopg(pool))
    bus.event("orders", "order.placed", key="sku")(Order)
    bus.handler("bench")(handle_one if form == "single" else handle_all)
    return bus.run()


@contextmanager
def transaction() -> Iterator[Any]:
    if is_orm:
        with Session(engine) as session, session.begin():
            yield session
    else:
        with pool.connection() as connection:
            yield connection


class Plain(BaseHTTPRequestHandler):
    """The protocol's page as it is, without validation."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    webhook = Webhook(os.environ["AFTERCOMMIT_SECRET"])

    def do_POST(self) -> None:
        raw = self.rfile.read(int(self.headers["content-length"]))
        self.webhook.verify(raw, dict(self.headers.items()), json_parse=False)
        body = json.loads(raw)
        with transaction() as db:
            if form == "single":
                consumer, message_id = map(unquote, self.headers["webhook-id"].split(":"))
                if db.execute(CLAIM_ONE, {"a": consumer, "b": message_id}).fetchone():
                    db.execute(INSERT_ONE, {"a": body["id"], "b": body["sku"]})
            else:
                rows = db.execute(CLAIM_ALL, {"a": body[0]["inboxconsumer"], "b": [item["inboxid"] for item in body]})
                claimed = {row[0] for row in rows.fetchall()}
                orders = [item["data"] for item in body if item["inboxid"] in claimed]
                db.execute(INSERT_ALL, {"a": [it["id"] for it in orders], "b": [it["sku"] for it in orders]})
        self.send_response_only(204)
        self.end_headers()


def run_plain() -> int:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Plain)
    Thread(target=server.serve_forever, daemon=True).start()
    variables = os.environ | {"HANDLER_URL": f"http://127.0.0.1:{server.server_port}/"}
    program = subprocess.Popen([os.environ["AFTERCOMMIT_PROGRAM"], "consume", "--config", config], env=variables)
    signal.signal(signal.SIGTERM, lambda *_: program.terminate())
    return program.wait()


with pool:
    sys.exit(run_package() if side == "package" else run_plain())
