"""The cases that both packages run."""

import json
import tomllib
from datetime import UTC, datetime
from pathlib import Path

import pytest
from aftercommit._config import config_files
from shop import SECRET
from standardwebhooks import Webhook

SHARED = json.loads((Path(__file__).parents[2] / "package-cases.json").read_text())


def send(shop, request):
    messages = [
        {
            "inboxconsumer": request.get("inbox", request["to"]),
            "inboxid": message_id,
            "idempotencykey": f"key-{message_id}",
            "correlationid": "checkout",
            "attempt": 1,
            "lastattempt": False,
            "data": dict(zip(("name", "then"), data, strict=False)),
        }
        for message_id, *data in request["messages"]
    ]
    body = json.dumps(messages, ensure_ascii=False).encode()
    now = datetime.now(UTC)
    headers = {
        "Webhook-Id": "batch-1",
        "Webhook-Timestamp": str(int(now.timestamp())),
        "Webhook-Signature": Webhook(request.get("secret", SECRET)).sign("batch-1", now, body),
        "X-Aftercommit-Route": f"{request['to']}/job.requested/1",
    }
    return shop.driver.run(shop.bus.receive(headers, body))


@pytest.mark.parametrize("case", SHARED["cases"], ids=lambda case: case["name"])
def test_case(shop, case):
    if case.get("needs_postgres") and shop.bus.store.is_sqlite:
        pytest.skip("only PostgreSQL behaves so")
    for request in case["requests"]:
        if request.get("is_restored"):
            shop.rows("DELETE FROM inbox_messages")
        status, text = send(shop, request)
        assert status == request["status"], text
        assert request.get("text", "") in text
    assert shop.effects() == case.get("effects", [])
    assert shop.calls == case.get("calls", [])
    records = shop.rows("SELECT consumer_name, message_id, event_type FROM inbox_messages ORDER BY message_id")
    assert records == case.get("records", [])
    events = shop.rows("SELECT event_id, aggregate_id, correlation_id FROM outbox_events ORDER BY position")
    assert events == case.get("events", [])


def test_configs(shop):
    if shop.bus.store.is_sqlite:
        pytest.skip("the shared files are those for PostgreSQL")
    assert {name: tomllib.loads(text) for name, text in config_files(shop.bus).items()} == SHARED["configs"]
