"""`shovel.py` with pika."""

import datetime
import decimal

import pika
from pika.data import LongLong

from shovel import BODY, KEY, SECONDS, shown

HEADERS = {
    "aggregateId": "order-7", "key": KEY, "schemaVersion": 2, "text": "gr\u00fc\u00dfe", "bytes": b"\x00\xff",
    "large": LongLong(2**40), "flag": True, "nothing": None, "price": decimal.Decimal("19.99"),
    "at": datetime.datetime(2024, 2, 29, 12, 30, tzinfo=datetime.UTC),
    "list": [1, "a", None], "table": {"deep": {"er": False}},
}


class Client:
    def __init__(self, url):
        self.channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
        self.channel.confirm_delivery()
        self.channel.basic_qos(prefetch_count=1)

    def publish(self, to, id):
        exchange, routing_key = f"{to}.events", "order.created"
        properties = pika.BasicProperties(
            message_id=id, type="order.created", headers=HEADERS, content_type="application/octet-stream",
            correlation_id="basket-1", delivery_mode=2, priority=3, app_id="shop", timestamp=1_700_000_000)
        self.channel.basic_publish(exchange, routing_key, BODY, properties, mandatory=True)
        origin = {"original-destination": exchange, "original-routing-key": routing_key}
        return {**told(properties, BODY), "origin": origin}

    def first(self, at):
        for method, properties, body in self.channel.consume(at, inactivity_timeout=SECONDS):
            if method is None:
                raise TimeoutError(at)
            return method.delivery_tag, properties, body

    def look(self, at):
        _, properties, body = self.first(at)
        # Unsettled, it goes back to its place.
        self.channel.connection.close()
        return told(properties, body)

    def back(self, _, at, to, end):
        tag, properties, body = self.first(at)
        self.channel.basic_publish("", to, body, properties, mandatory=True)
        if end == "remove":
            self.channel.basic_ack(tag)
        self.channel.connection.close()
        return told(properties, body)


def told(properties, body):
    rest = {name: value for name, value in vars(properties).items() if value is not None and name != "headers"}
    return shown(sorted(properties.headers.items()), {**rest, "body": body})
