"""Change `products` at random, and publish each change as Debezium's PostgreSQL connector would.

The events are those of the connector's default settings, for a table with the default replica identity.
"""

import argparse
import base64
import json
import random
import sys
import time
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

import psycopg
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from psycopg.rows import dict_row

Record = dict[str, Any]
type Database = psycopg.Connection[Record]
# The id of a row, and its envelope or a tombstone.
Event = tuple[int, Record | None]

EPOCH = datetime(1970, 1, 1)
SCALE = 2
CHANGES_PER_TRANSACTION = 100
TEXTS = ["", "plain", "Müsli", "抹茶", "🍐", "O'Brien", 'a "quote"', "back\\slash", "two\nlines", " :id; -- "]

COLUMNS = ["name", "description", "price", "released", "updated", "checked", "in_stock"]
NAMES = ", ".join(COLUMNS)
VALUES = ", ".join(f"%({column})s" for column in COLUMNS)
INSERT = f"INSERT INTO products (id, {NAMES}) VALUES (%(id)s, {VALUES}) RETURNING *"
UPDATE = f"UPDATE products SET ({NAMES}) = ({VALUES}) WHERE id = %(id)s RETURNING *"


def field(name: str, kind: object) -> Record:
    return {"name": name, "type": kind}


def optional(name: str, kind: object) -> Record:
    return {"name": name, "type": ["null", kind], "default": None}


def logical(kind: str, name: str) -> Record:
    return {"type": kind, "connect.version": 1, "connect.name": name}


def record(namespace: str, name: str, fields: list[Record]) -> Record:
    names = {"name": name, "namespace": namespace, "connect.name": f"{namespace}.{name}"}
    return {"type": "record", "fields": fields} | names


TABLE = "shop.public.products"
KEY = record(TABLE, "Key", [field("id", "int")])
PRICE = logical("bytes", "org.apache.kafka.connect.data.Decimal") | {
    "logicalType": "decimal",
    "precision": 12,
    "scale": SCALE,
    "connect.parameters": {"scale": str(SCALE), "connect.decimal.precision": "12"},
}
ROW = [
    field("id", "int"),
    field("name", "string"),
    optional("description", "string"),
    optional("price", PRICE),
    optional("released", logical("int", "io.debezium.time.Date")),
    optional("updated", logical("long", "io.debezium.time.MicroTimestamp")),
    optional("checked", logical("string", "io.debezium.time.ZonedTimestamp")),
    field("in_stock", "boolean"),
]
SNAPSHOT = logical("string", "io.debezium.data.Enum") | {
    "connect.parameters": {"allowed": "true,last,false,incremental"},
    "connect.default": "false",
}
SOURCE = [
    *(field(name, "string") for name in ["version", "connector", "name"]),
    field("ts_ms", "long"),
    field("snapshot", [SNAPSHOT, "null"]) | {"default": "false"},
    field("db", "string"),
    optional("sequence", "string"),
    *(field(name, "string") for name in ["schema", "table"]),
    *(optional(name, "long") for name in ["txId", "lsn", "xmin"]),
]
TRANSACTION = [field("id", "string"), field("total_order", "long"), field("data_collection_order", "long")]
ENVELOPE = record(
    TABLE,
    "Envelope",
    [
        optional("before", record(TABLE, "Value", ROW)),
        optional("after", "Value"),
        field("source", record("io.debezium.connector.postgresql", "Source", SOURCE)),
        field("op", "string"),
        optional("ts_ms", "long"),
        optional("transaction", record("event", "block", TRANSACTION)),
    ],
)


def connect_value(value: object) -> object:
    """Return a column's value in the representation of its Debezium type."""
    if isinstance(value, datetime) and value.tzinfo:
        return value.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    if isinstance(value, datetime):
        return (value - EPOCH) // timedelta(microseconds=1)
    if isinstance(value, date):
        return (value - EPOCH.date()).days
    return value


def base64_decimal(value: Decimal) -> str:
    """Encode the unscaled value in the shortest two's complement, as Connect's JsonConverter does."""
    unscaled = int(value.scaleb(SCALE))
    length = max(unscaled, ~unscaled).bit_length() // 8 + 1
    return base64.b64encode(unscaled.to_bytes(length, "big", signed=True)).decode()


class Topic:
    """Publishes keys and values as JSON, or as Avro if there is a registry."""

    def __init__(self, bootstrap: str, name: str, partitions: int, registry: str | None) -> None:
        admin = AdminClient({"bootstrap.servers": bootstrap})
        try:
            admin.create_topics([NewTopic(name, partitions)])[name].result()
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise
        self.name = name
        self.errors: list[KafkaError] = []
        self.producer = Producer(
            {"bootstrap.servers": bootstrap, "enable.idempotence": True, "partitioner": "murmur2_random"}
        )
        self.serializers = {}
        if registry:
            client = SchemaRegistryClient({"url": registry})
            settings = {"subject.name.strategy": topic_subject_name_strategy}
            for part, schema in [(MessageField.KEY, KEY), (MessageField.VALUE, ENVELOPE)]:
                self.serializers[part] = AvroSerializer(client, json.dumps(schema), conf=settings)

    def serialize(self, part: MessageField, value: Record) -> bytes:
        if self.serializers:
            return bytes(self.serializers[part](value, SerializationContext(self.name, part)))
        return json.dumps(value, default=base64_decimal, ensure_ascii=False, separators=(",", ":")).encode()

    def publish(self, row_id: int, event: Record | None) -> None:
        key = self.serialize(MessageField.KEY, {"id": row_id})
        value = None if event is None else self.serialize(MessageField.VALUE, event)
        self.producer.produce(self.name, key=key, value=value, on_delivery=self.on_delivery)

    def on_delivery(self, error: KafkaError | None, _message: object) -> None:
        if error:
            self.errors.append(error)

    def flush(self) -> None:
        self.producer.flush()
        if self.errors:
            sys.exit(f"cannot publish to {self.name}: {self.errors[0]}; empty both tables and use a new topic")


def source(database: Database) -> Record:
    """Return the `source` block for the current transaction."""
    query = """SELECT current_database() AS db, txid_current() AS "txId",
                      (pg_current_wal_insert_lsn() - '0/0')::bigint AS lsn"""
    position: Record = next(database.execute(query))
    return position | {
        "version": "2.5.4.Final",
        "connector": "postgresql",
        "name": "shop",
        "ts_ms": time.time_ns() // 1_000_000,
        "snapshot": "false",
        "sequence": None,
        "schema": "public",
        "table": "products",
        "xmin": None,
    }


def envelope(op: str, row: Record, origin: Record) -> Record:
    values = {column: connect_value(value) for column, value in row.items()}
    before, after = (values, None) if op == "d" else (None, values)
    now = time.time_ns() // 1_000_000
    return {"before": before, "after": after, "source": origin, "op": op, "ts_ms": now, "transaction": None}


def random_row(rng: random.Random, row_id: int) -> Record:
    def instant() -> datetime:
        return EPOCH + timedelta(microseconds=rng.randint(-2 * 10**15, 4 * 10**15))

    limit = 10 ** rng.randint(0, 12) - 1
    nullable = {
        "description": rng.choice(TEXTS),
        "price": Decimal(rng.randint(-limit, limit)).scaleb(-SCALE),
        "released": instant().date(),
        "updated": instant(),
        "checked": instant().replace(tzinfo=UTC),
    }
    row = {"id": row_id, "name": f"{rng.choice(TEXTS)} {rng.randrange(10**6)}", "in_stock": rng.random() < 0.5}
    return row | {column: None if rng.random() < 0.1 else value for column, value in nullable.items()}


def snapshot(database: Database) -> Iterator[Event]:
    origin = source(database)
    rows = database.execute("SELECT * FROM products ORDER BY id").fetchall()
    for row in rows:
        yield row["id"], envelope("r", row, origin | {"snapshot": "last" if row is rows[-1] else "true"})


def change(database: Database, rng: random.Random, row_id: int) -> list[Event]:
    """Delete, update or insert the row, and return its events."""
    if rng.random() < 0.1 and database.execute("DELETE FROM products WHERE id = %s", [row_id]).rowcount:
        # Only the key is logged. Debezium fills the other required columns with empty values.
        before = dict.fromkeys(COLUMNS) | {"id": row_id, "name": "", "in_stock": False}
        return [(row_id, envelope("d", before, source(database))), (row_id, None)]
    values = random_row(rng, row_id)
    updated = database.execute(UPDATE, values).fetchone()
    row = updated or next(database.execute(INSERT, values))
    return [(row_id, envelope("u" if updated else "c", row, source(database)))]


def commit_and_publish(database: Database, topic: Topic, events: list[Event]) -> None:
    database.commit()
    for number, (row_id, value) in enumerate(events, 1):
        topic.publish(row_id, value)
        # A large snapshot would otherwise overflow the producer's queue.
        if number % 10_000 == 0:
            topic.flush()
    topic.flush()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--database", required=True, metavar="URL", help="PostgreSQL, with schema.sql applied")
    parser.add_argument("--bootstrap", required=True, metavar="HOST:PORT", help="a Kafka broker")
    parser.add_argument("--topic", default=TABLE, help="default: %(default)s")
    parser.add_argument("--partitions", type=int, default=4, help="of a new topic; default: %(default)s")
    parser.add_argument("--registry", metavar="URL", help="publish Avro with this Schema Registry, not JSON")
    parser.add_argument("--rows", type=int, default=1000, help="in the first snapshot; default: %(default)s")
    parser.add_argument("--changes", type=int, default=5000, help="after the snapshot; default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    options = parser.parse_args()

    rng = random.Random(options.seed)
    topic = Topic(options.bootstrap, options.topic, options.partitions, options.registry)
    with psycopg.connect(options.database, row_factory=dict_row) as database:
        if not database.execute("SELECT 1 FROM products LIMIT 1").fetchone():
            database.cursor().executemany(INSERT, [random_row(rng, row_id) for row_id in range(options.rows)])
        commit_and_publish(database, topic, list(snapshot(database)))
        for start in range(0, options.changes, CHANGES_PER_TRANSACTION):
            count = min(CHANGES_PER_TRANSACTION, options.changes - start)
            row_ids = [rng.randrange(2 * options.rows + 1) for _ in range(count)]
            commit_and_publish(database, topic, [event for n in row_ids for event in change(database, rng, n)])
    print(f"published a snapshot and {options.changes} changes to {options.topic}")


if __name__ == "__main__":
    main()
